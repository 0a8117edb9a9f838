//! Tests which origins speak, and where the frontier stands.

use clock::{Incarnation, Origin, RegionId, Time};
use node_protocol::slot::{Slot, SlotRange, SlotSet};

use super::{Claim, Matrix};
use crate::Seen;

fn region(id: u8) -> RegionId {
    RegionId::new(id).unwrap()
}

fn origin(id: u8, incarnation: u16) -> Origin {
    Origin::new(region(id), Incarnation::new(incarnation))
}

fn seen(pairs: &[(Origin, u64)]) -> Seen {
    pairs.iter().map(|(origin, time)| (*origin, Time::from_ntp64(*time))).collect()
}

fn two_regions() -> Matrix {
    let mut matrix = Matrix::new(origin(1, 0), Time::from_ntp64(1), [region(2)]);
    matrix.announce(origin(2, 0), Time::from_ntp64(1), &Claim::all());
    matrix
}

#[test]
fn frontier_of_a_single_region_is_its_own_watermark() {
    let matrix = Matrix::new(origin(1, 0), Time::from_ntp64(1), []);
    assert_eq!(matrix.frontier(&seen(&[(origin(1, 0), 50)]), None), Time::from_ntp64(50));
}

#[test]
fn frontier_is_the_least_of_all_rows_and_origins() {
    let mut matrix = two_regions();
    matrix.report(origin(2, 0), &seen(&[(origin(1, 0), 30), (origin(2, 0), 60)]));
    let own = seen(&[(origin(1, 0), 50), (origin(2, 0), 40)]);
    assert_eq!(matrix.frontier(&own, None), Time::from_ntp64(30));
}

#[test]
fn region_that_never_spoke_holds_the_frontier_at_zero() {
    let matrix = Matrix::new(origin(1, 0), Time::from_ntp64(1), [region(2)]);
    assert_eq!(matrix.frontier(&seen(&[(origin(1, 0), 50)]), None), Time::ZERO);
}

#[test]
fn silent_origin_counts_until_all_regions_agree_on_it() {
    let mut matrix = two_regions();
    assert!(matrix.announce(origin(2, 1), Time::from_ntp64(45), &Claim::all()));
    assert!(!matrix.announce(origin(2, 0), Time::from_ntp64(1), &Claim::all()));
    let own = seen(&[(origin(1, 0), 50), (origin(2, 0), 40), (origin(2, 1), 55)]);
    matrix.report(origin(2, 1), &seen(&[(origin(1, 0), 48), (origin(2, 0), 20), (origin(2, 1), 60)]));
    assert_eq!(matrix.frontier(&own, None), Time::from_ntp64(20));
    matrix.report(origin(2, 1), &seen(&[(origin(1, 0), 48), (origin(2, 0), 40), (origin(2, 1), 60)]));
    assert_eq!(matrix.frontier(&own, None), Time::from_ntp64(48));
}

#[test]
fn new_incarnation_is_seen_up_to_its_birth() {
    let mut matrix = two_regions();
    matrix.announce(origin(2, 1), Time::from_ntp64(45), &Claim::all());
    matrix.report(origin(2, 1), &seen(&[(origin(1, 0), 48)]));
    let own = seen(&[(origin(1, 0), 50)]);
    assert_eq!(matrix.frontier(&own, None), Time::from_ntp64(45));
}

#[test]
fn removed_region_does_not_hold_the_frontier_back() {
    let mut matrix = two_regions();
    let own = seen(&[(origin(1, 0), 50)]);
    assert_eq!(matrix.frontier(&own, None), Time::from_ntp64(1));
    matrix.set_member(region(2), false);
    assert_eq!(matrix.frontier(&own, None), Time::from_ntp64(50));
}

#[test]
fn removed_region_with_a_known_incarnation_stays_known() {
    let mut matrix = two_regions();
    matrix.announce(origin(2, 4), Time::from_ntp64(1), &Claim::all());
    matrix.set_member(region(2), false);
    assert!(matrix.has_left(region(2)) && matrix.knows(region(2)));
    assert!(!matrix.knows(region(3)));
}

#[test]
fn returning_region_speaks_only_in_a_younger_incarnation() {
    let mut matrix = two_regions();
    matrix.announce(origin(2, 4), Time::from_ntp64(1), &Claim::all());
    assert_eq!(matrix.youngest(region(2)), Some(Incarnation::new(4)));
    matrix.set_member(region(2), false);
    assert_eq!(matrix.youngest(region(2)), Some(Incarnation::new(4)));
    matrix.set_member(region(2), true);
    matrix.retire(region(2), Incarnation::new(4));
    // A newly founded region counts its incarnations from the first again, and its epoch may be anything.
    for incarnation in [0, 4] {
        assert!(!matrix.announce(origin(2, incarnation), Time::from_ntp64(9), &claim(99, 0..16_384)));
    }
    assert!(matrix.announce(origin(2, 5), Time::from_ntp64(9), &claim(1, 0..16_384)));
    assert_eq!(matrix.frontier(&seen(&[(origin(1, 0), 50)]), None), Time::from_ntp64(1), "no report yet");
}

fn slots(numbers: std::ops::Range<u16>) -> SlotSet {
    SlotRange::new(numbers).unwrap().iter().collect()
}

fn claim(epoch: u64, numbers: std::ops::Range<u16>) -> Claim {
    Claim { epoch, slots: slots(numbers).into() }
}

fn spoken_for(matrix: &Matrix, origin: Origin) -> Option<&SlotSet> {
    matrix.spoken_for(origin).map(|slots| &**slots)
}

#[test]
fn younger_of_two_claims_to_a_slot_holds_in_either_order() {
    let claims = [(origin(2, 1), claim(5, 0..200)), (origin(2, 2), claim(9, 100..300))];
    for order in [[0, 1], [1, 0]] {
        let mut matrix = two_regions();
        for index in order {
            let (origin, claim) = &claims[index];
            assert!(matrix.announce(*origin, Time::from_ntp64(7), claim));
        }
        assert_eq!(spoken_for(&matrix, origin(2, 1)), Some(&slots(0..100)));
        assert_eq!(spoken_for(&matrix, origin(2, 2)), Some(&slots(100..300)));
        // The region had one node before.
        assert!(matrix.speaks(origin(2, 0), Slot::new(300).unwrap()));
        assert!(matrix.has_ended(origin(2, 0), Slot::new(299).unwrap()));
        assert!(!matrix.announce(origin(2, 3), Time::from_ntp64(7), &claim(4, 120..130)));
        assert!(matrix.announce(origin(2, 2), Time::from_ntp64(7), &claim(8, 0..300)));
        assert_eq!(spoken_for(&matrix, origin(2, 2)), Some(&slots(100..300)));
    }
}

#[test]
fn slot_without_a_speaker_holds_back_the_frontier_of_its_owner() {
    let mut matrix = Matrix::new(origin(1, 0), Time::from_ntp64(1), [region(2)]);
    matrix.announce(origin(2, 1), Time::from_ntp64(1), &claim(5, 0..200));
    let row = seen(&[(origin(1, 0), 30), (origin(2, 1), 60)]);
    matrix.report(origin(2, 1), &row);
    let own = seen(&[(origin(1, 0), 50), (origin(2, 1), 40)]);
    assert_eq!(matrix.frontier(&own, Some(&slots(50..200))), Time::from_ntp64(30));
    assert_eq!(matrix.frontier(&own, Some(&slots(50..201))), Time::ZERO);
    matrix.announce(origin(2, 2), Time::from_ntp64(20), &claim(6, 200..300));
    assert_eq!(matrix.frontier(&own, Some(&slots(50..201))), Time::ZERO, "no report yet");
}

#[test]
fn row_says_nothing_about_speakers_for_other_slots() {
    let mut matrix = Matrix::new(origin(1, 0), Time::from_ntp64(1), [region(2)]);
    // The primaries of a region hear nothing of each other, since they own different slots.
    for (incarnation, numbers) in [(1, 0..8_000), (2, 8_000..16_384)] {
        matrix.announce(origin(2, incarnation), Time::from_ntp64(1), &claim(5, numbers));
        matrix.report(origin(2, incarnation), &seen(&[(origin(1, 0), 30), (origin(2, incarnation), 60)]));
    }
    let own = seen(&[(origin(1, 0), 50), (origin(2, 1), 55), (origin(2, 2), 55)]);
    assert_eq!(matrix.frontier(&own, None), Time::from_ntp64(30));
}

#[test]
fn report_does_not_count_for_slots_claimed_later() {
    let mut matrix = Matrix::new(origin(1, 0), Time::from_ntp64(1), [region(2)]);
    let row = seen(&[(origin(1, 0), 30), (origin(2, 1), 60)]);
    let own = seen(&[(origin(1, 0), 50), (origin(2, 1), 55)]);
    for (epoch, numbers) in [(5, 0..200), (6, 0..300)] {
        matrix.announce(origin(2, 1), Time::from_ntp64(1), &claim(epoch, numbers.clone()));
        assert_eq!(matrix.frontier(&own, Some(&slots(numbers.clone()))), Time::ZERO);
        matrix.report(origin(2, 1), &row);
        assert_eq!(matrix.frontier(&own, Some(&slots(numbers))), Time::from_ntp64(30));
    }
    matrix.announce(origin(2, 1), Time::from_ntp64(1), &claim(7, 0..100));
    assert_eq!(matrix.frontier(&own, Some(&slots(0..100))), Time::from_ntp64(30), "covered as well");
}

#[test]
fn primary_that_has_not_heard_of_a_slot_move_holds_the_frontier_of_the_new_owner_back() {
    let (mut matrix, own) = (two_regions(), seen(&[(origin(1, 0), 50), (origin(2, 0), 55)]));
    for (reported, frontier) in [(u64::MAX, 0), (45, 45)] {
        matrix.report(origin(2, 0), &seen(&[(origin(1, 0), reported), (origin(2, 0), 60)]));
        assert_eq!(matrix.frontier(&own, Some(&slots(0..100))), Time::from_ntp64(frontier));
    }
}

#[test]
fn other_primaries_of_the_own_region_do_not_hold_the_frontier_back() {
    let mut matrix = Matrix::new(origin(1, 0), Time::from_ntp64(1), [region(2)]);
    matrix.announce(origin(2, 0), Time::from_ntp64(1), &Claim::all());
    matrix.report(origin(2, 0), &seen(&[(origin(1, 0), 30), (origin(1, 1), 40), (origin(2, 0), 60)]));
    let own = seen(&[(origin(1, 0), 50), (origin(2, 0), 55)]);
    assert_eq!(matrix.frontier(&own, Some(&slots(0..100))), Time::from_ntp64(30));
}

#[test]
fn silent_origin_does_not_hold_the_frontier_back_between_several_primaries() {
    let mut matrix = Matrix::new(origin(1, 0), Time::from_ntp64(1), [region(2)]);
    for (incarnation, numbers) in [(1, 0..8_000), (2, 8_000..16_384)] {
        matrix.announce(origin(2, incarnation), Time::from_ntp64(1), &claim(5, numbers));
        let dead = u64::from(incarnation) * 10;
        let row = [(origin(1, 0), 30), (origin(2, 0), dead), (origin(2, 1), 60), (origin(2, 2), 60)];
        matrix.report(origin(2, incarnation), &seen(&row));
    }
    let own = seen(&[(origin(1, 0), 50), (origin(2, 0), 20), (origin(2, 1), 55), (origin(2, 2), 55)]);
    assert_eq!(matrix.frontier(&own, None), Time::from_ntp64(30));
}

#[test]
fn successor_holds_the_frontier_back_until_it_is_seen_beyond_its_birth() {
    let mut matrix = Matrix::new(origin(1, 1), Time::from_ntp64(40), [region(2)]);
    matrix.announce(origin(2, 0), Time::from_ntp64(1), &Claim::all());
    let (own, owned) = (seen(&[(origin(1, 0), 39), (origin(1, 1), 50), (origin(2, 0), 55)]), slots(0..100));
    for (successor, frontier) in [(40, 0), (45, 45)] {
        matrix.report(origin(2, 0), &seen(&[(origin(1, 0), 10), (origin(1, 1), successor), (origin(2, 0), 60)]));
        assert_eq!(matrix.frontier(&own, Some(&owned)), Time::from_ntp64(frontier));
    }
}

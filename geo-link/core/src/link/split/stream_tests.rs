//! Tests what the sender of a stream is told about the wishes of the owners.

use std::{sync::Arc, time::Duration};

use clock::{Incarnation, Now, Origin, RegionId, Time};
use node_protocol::slot::{Slot, SlotRange};
use node_store::{Claim, FeedItem, SeenTable};

use super::{Owner, Owners, Split, SplitEvent, SplitOptions};
use crate::{
    limits::{MESSAGE_WAIT_MAX, OWNERS_PATIENCE, PROTOCOL_VERSION, ROUND_INTERVAL},
    stream::{
        Ack, BodyWriter, Envelope, Extras, FrameKind, Hello, Inbox, Message, Packer, Parcel, Section, TimeRange,
        Unpacker, Want, Welcome,
    },
};

const START: Now = Now { wall: Time::from_unix_ms(1_800_000_000_000), monotonic: Duration::from_secs(100) };
/// The slots of the two owners.
const PARTS: [SlotRange; 2] =
    [SlotRange { first: slot(0), last: slot(8_191) }, SlotRange { first: slot(8_192), last: slot(16_383) }];

const fn slot(number: u16) -> Slot {
    match Slot::new(number) {
        Some(slot) => slot,
        None => panic!("invalid slot"),
    }
}

fn origin(region: u8) -> Origin {
    Origin::new(RegionId::new(region).unwrap(), Incarnation::FIRST)
}

fn after(milliseconds: u64) -> Now {
    let passed = Duration::from_millis(milliseconds);
    Now { wall: START.wall.after(passed), monotonic: START.monotonic + passed }
}

/// Returns a stream from region 1 to the two owners, both connected.
fn stream() -> Split {
    let mut split = Split::new(SplitOptions::new(origin(2).region()), START);
    let hello = Hello {
        version: PROTOCOL_VERSION,
        name: "a".to_owned(),
        origin: origin(1),
        birth: Time::ZERO,
        epoch: 1,
        claim: Claim::all(),
        complete: true,
        frame_bytes_max: 1 << 20,
        patience: Duration::ZERO,
        has_traces: false,
    };
    let frames = frames(|out| hello.put(out));
    split.handle_frame(START, frames[0].0, &frames[0].1).unwrap();
    let Some(SplitEvent::Greeted(hello)) = split.poll_event() else { panic!("the sender has greeted") };
    let owner = |slots: SlotRange| Owner { address: "owner".into(), slots: Arc::new(slots.iter().collect()) };
    split.admit(hello, START, Arc::new(Owners::new(PARTS.map(owner).into())));
    while let Some((branch, _)) = split.poll_dial(START) {
        assert!(split.handle_connected(START, branch));
    }
    split
}

fn frames(put: impl FnOnce(&mut Vec<u8>)) -> Vec<(FrameKind, Vec<u8>)> {
    let mut inbox = Inbox::new(1 << 24);
    put(inbox.buffer());
    std::iter::from_fn(|| inbox.next_frame().unwrap().map(|(kind, payload)| (kind, payload.to_vec()))).collect()
}

/// Returns the frames for an owner.
fn sent(split: &mut Split, now: Now, owner: usize) -> Vec<FrameKind> {
    let branch = split.branches().nth(owner).unwrap().id();
    frames(|out| split.poll_branch_transmit(now, branch, out)).into_iter().map(|(kind, _)| kind).collect()
}

/// Lets an owner say that it has seen everything up to this many milliseconds after the start.
fn says(split: &mut Split, now: Now, owner: usize, milliseconds: u64) {
    wants(split, now, owner, resume(milliseconds));
}

fn resume(milliseconds: u64) -> Want {
    let mut seen = SeenTable::new(SlotRange::ALL);
    seen.advance(&SlotRange::ALL, origin(1), after(milliseconds).wall);
    Want::Resume(seen)
}

fn wants(split: &mut Split, now: Now, owner: usize, want: Want) {
    let branch = split.branches().nth(owner).unwrap().id();
    let welcome = Welcome { origin: origin(2), birth: Time::ZERO, frame_bytes_max: 1 << 20, round: 1, want };
    for (kind, payload) in frames(|out| welcome.put(out)) {
        split.handle_branch_frame(now, branch, kind, &payload).unwrap();
    }
    split.work_branch(now, branch).unwrap();
}

/// Returns what the sender is told that the owners have seen.
fn told(split: &mut Split, now: Now) -> [Time; 2] {
    let all = frames(|out| split.poll_transmit(now, out));
    let (_, payload) = all.iter().find(|(kind, _)| *kind == FrameKind::Welcome).expect("the sender is welcomed");
    let Want::Resume(seen) = Welcome::read(payload).unwrap().want else { panic!("expected a resume") };
    PARTS.map(|part| seen.at(part.first, origin(1)))
}

/// Passes in a batch with an item of a slot and a watermark, `sequence` milliseconds after the start.
fn batch(split: &mut Split, sequence: u64, slot: Slot) {
    batch_with(split, sequence, &FeedItem::SlotBegin { slot, whole: false });
}

/// The same for any item.
fn batch_with(split: &mut Split, sequence: u64, item: &FeedItem<'_>) {
    let (now, mut body) = (after(sequence), BodyWriter::new());
    body.push(item);
    body.push(&FeedItem::Watermark { origin: origin(1), time: now.wall });
    let (kind, payload) = &frames(|out| _ = Packer::new().pack(&envelope(sequence), &mut body, out))[0];
    split.handle_frame(now, *kind, payload).unwrap();
    split.poll_batch(now).unwrap().unwrap();
}

fn envelope(sequence: u64) -> Envelope {
    let (sent, range) = (after(sequence).wall, TimeRange::EMPTY);
    Envelope {
        version: PROTOCOL_VERSION,
        origin: origin(1),
        epoch: 1,
        sequence,
        round: 1,
        sent,
        range,
        seen: None,
        dates: Vec::new(),
    }
}

/// Returns a stream with a message that follows an item for the second owner.
fn with_message() -> Split {
    let mut split = welcomed();
    announce(&mut split);
    (0..2).for_each(|owner| assert_eq!(sent(&mut split, after(1), owner), [FrameKind::Batch]));
    split
}

/// Passes in an item for the second owner, and a message.
fn announce(split: &mut Split) {
    batch(split, 1, PARTS[1].first);
    let parcel = Parcel::of(Message { is_sharded: false, channel: b"news", payload: b"changed" });
    split.handle_frame(after(1), FrameKind::Parcel, &frames(|out| parcel.put(out))[0].1).unwrap();
}

/// Returns a stream whose owners have both said what they want, and whose sender was told.
fn welcomed() -> Split {
    let mut split = stream();
    says(&mut split, START, 0, 1);
    assert_eq!(split.begin_round(START), None, "the other has not said what it wants");
    says(&mut split, START, 1, 2);
    assert_eq!(split.begin_round(START), Some((16_384, false)));
    assert_eq!(told(&mut split, START), [1, 2].map(|at| after(at).wall));
    for owner in [0, 1] {
        assert_eq!(sent(&mut split, START, owner), [FrameKind::Hello]);
    }
    split
}

#[test]
fn all_owners_are_asked_when_one_says_again_what_it_wants() {
    let mut split = welcomed();
    says(&mut split, after(1_000), 0, 900);
    assert_eq!(split.begin_round(after(1_000)), None, "the wish of the other owner is outdated");
    assert_eq!(sent(&mut split, after(1_000), 1), [FrameKind::Ask]);
    says(&mut split, after(1_001), 1, 950);
    assert_eq!(split.begin_round(after(1_001)), Some((16_384, false)));
    assert_eq!(told(&mut split, after(1_001)), [900, 950].map(|at| after(at).wall));
}

#[test]
fn section_goes_unopened_to_the_few_owners_of_its_slots() {
    let part = |index: u16| SlotRange::new(2_048 * index..2_048 * (index + 1)).unwrap();
    let owner = |index| Owner { address: "owner".into(), slots: Arc::new(part(index).iter().collect()) };
    let (mut split, now) = (stream(), after(1));
    split.arrange(START, Arc::new(Owners::new((0..8).map(owner).collect())));
    while let Some((branch, _)) = split.poll_dial(START) {
        assert!(split.handle_connected(START, branch));
    }
    (0..8).for_each(|owner| says(&mut split, START, owner, 1));
    assert!(split.begin_round(START).is_some());
    (0..8).for_each(|owner| _ = sent(&mut split, START, owner));
    // The first section has two owners, and the second one five. Each has an item for its first owner.
    let sections = [0..4_096, 6_144..16_384].map(|slots| {
        let (slots, mut body) = (SlotRange::new(slots).unwrap(), BodyWriter::new());
        body.push(&FeedItem::SlotBegin { slot: slots.first, whole: false });
        Section::of(slots, &mut body).unwrap()
    });
    let extras = Extras { fragment: &[], sections: &sections };
    let (kind, payload) =
        &frames(|out| _ = Packer::new().pack_with(&envelope(1), &mut BodyWriter::new(), extras, out))[0];
    split.handle_frame(now, *kind, payload).unwrap();
    split.poll_batch(now).unwrap().unwrap();
    let got = [0, 1, 2, 3, 4].map(|owner| {
        let branch = split.branches().nth(owner).unwrap().id();
        let (_, payload) = frames(|out| split.poll_branch_transmit(now, branch, out)).pop()?;
        let batch = Unpacker::new().unpack(&payload, 1 << 20).unwrap();
        Some((batch.sections.len(), batch.items().count()))
    });
    assert_eq!(got, [Some((1, 0)), Some((1, 0)), None, Some((0, 1)), None]);
}

#[test]
fn new_owner_is_greeted_with_the_latest_claim_of_the_sender() {
    let (mut split, now) = (welcomed(), after(3));
    let own = Arc::new(PARTS[0].iter().collect());
    batch_with(&mut split, 1, &FeedItem::Speaks { origin: origin(1), epoch: 7, slots: Arc::clone(&own) });
    split.arrange(now, Arc::new(Owners::new(vec![Owner { address: "successor".into(), slots: Claim::all().slots }])));
    let (branch, _) = split.poll_dial(now).unwrap();
    assert!(split.handle_connected(now, branch));
    let claim = Hello::read(&frames(|out| split.poll_branch_transmit(now, branch, out))[0].1).unwrap().claim;
    assert_eq!((claim.epoch, claim.slots), (7, own));
}

#[test]
fn rounds_keep_their_minimum_interval() {
    let mut split = welcomed();
    says(&mut split, after(1), 0, 3);
    says(&mut split, after(1), 1, 4);
    assert_eq!(split.begin_round(after(1)), None);
    let interval = u64::try_from(ROUND_INTERVAL.as_millis()).unwrap();
    assert_eq!(split.begin_round(after(interval)), Some((16_384, false)));
}

#[test]
fn owner_that_does_not_answer_is_left_out_until_it_does() {
    let mut split = welcomed();
    says(&mut split, after(1_000), 0, 900);
    assert_eq!(split.begin_round(after(1_000)), None);
    let patience = u64::try_from(OWNERS_PATIENCE.as_millis()).unwrap();
    assert_eq!(split.begin_round(after(1_000 + patience - 1)), None);
    assert_eq!(split.begin_round(after(1_000 + patience)), Some((8_192, false)));
    assert!(!split.branches().nth(1).unwrap().is_in());
    says(&mut split, after(2_000), 1, 950);
    assert_eq!(split.begin_round(after(2_000)), None, "the wish of the first owner is outdated");
    assert_eq!(sent(&mut split, after(2_000), 0), [FrameKind::Ask]);
    says(&mut split, after(2_001), 0, 1_900);
    assert_eq!(split.begin_round(after(2_001)), Some((16_384, false)));
}

#[test]
fn round_does_not_wait_for_a_disconnected_owner() {
    let mut split = welcomed();
    let lost = split.branches().nth(1).unwrap().id();
    split.handle_branch_lost(after(900), lost, 0);
    says(&mut split, after(1_000), 0, 900);
    assert_eq!(split.begin_round(after(1_000)), Some((8_192, false)));
}

#[test]
fn owner_without_records_gets_watermarks_at_intervals() {
    let mut split = stream();
    for owner in 0..2 {
        says(&mut split, START, owner, 0);
        sent(&mut split, START, owner);
    }
    split.begin_round(START).unwrap();
    let mut batches = [0; 2];
    for sequence in 1..=25 {
        let now = after(sequence);
        batch(&mut split, sequence, slot(0));
        (0..2).for_each(|owner| batches[owner] += sent(&mut split, now, owner).len());
    }
    assert_eq!(batches, [25, 2]);
    // The last watermarks do not wait for another batch.
    assert_eq!(split.poll_timeout(after(25), |_| true), after(41).monotonic);
    split.work_branch(after(41), split.branches[1].id()).unwrap();
    assert_eq!(sent(&mut split, after(41), 1), [FrameKind::Batch]);
}

#[test]
fn message_goes_to_one_owner_after_the_others_have_applied_the_writes_before_it() {
    let (mut split, now) = (with_message(), after(2));
    assert!(split.forward_parcel(now) && !split.forward_parcel(now));
    assert_eq!((sent(&mut split, now, 0), sent(&mut split, now, 1)), (vec![], vec![FrameKind::Batch; 2]));
    let (kind, payload) = &frames(|out| Ack { sequence: 1, ..Ack::default() }.put(out))[0];
    split.handle_branch_frame(now, split.branches[1].id(), *kind, payload).unwrap();
    assert!(split.forward_parcel(now));
    assert_eq!((sent(&mut split, now, 0), sent(&mut split, now, 1)), (vec![FrameKind::Parcel], vec![]));
    split.handle_branch_lost(now, split.branches[0].id(), 0);
    assert_eq!(split.take_dropped_messages(), 1, "the owner has not confirmed it");
}

#[test]
fn message_waits_although_an_owner_acknowledges_a_write_that_it_ignores() {
    let moved = resume(0).without(&[PARTS[1].first].into_iter().collect(), origin(1));
    for (want, goes) in [(resume(0), true), (moved, false)] {
        let (mut split, now) = (stream(), after(2));
        says(&mut split, START, 0, 0);
        wants(&mut split, START, 1, want);
        split.begin_round(START).unwrap();
        announce(&mut split);
        (0..2).for_each(|owner| _ = sent(&mut split, now, owner));
        let (kind, payload) = &frames(|out| Ack { sequence: 1, ..Ack::default() }.put(out))[0];
        split.handle_branch_frame(now, split.branches[1].id(), *kind, payload).unwrap();
        split.forward_parcel(now);
        assert_eq!(sent(&mut split, now, 0).contains(&FrameKind::Parcel), goes);
    }
}

#[test]
fn message_waits_for_an_unavailable_owner_for_a_limited_time() {
    let mut split = with_message();
    split.handle_branch_lost(after(2), split.branches[1].id(), 0);
    assert!(!split.forward_parcel(after(2)) && split.take_dropped_messages() == 0);
    assert!(!split.forward_parcel(after(2 + MESSAGE_WAIT_MAX.as_millis() as u64)));
    assert_eq!(split.take_dropped_messages(), 1);
}

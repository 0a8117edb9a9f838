//! A region is restamped while it holds collections and counters of the future.

use node_store::{Edit, Intake, Restamping, Shape, Store};

use super::{Link, node, read, replica_of, settle};
use crate::support::{at_ms, delete, origin, write};

const KEY: &[u8] = b"{t}key";
/// The time of a wrong clock, and that of the restamping.
const FUTURE_MS: u64 = 3_600_000;
const RESTAMPED_MS: u64 = 100;

#[test]
fn members_keep_their_values_and_unite_with_those_of_other_regions() {
    // The second collection is large, and travels in several pieces.
    for more in [0, 2_000] {
        let (us, eu) = regions();
        let bulk: Vec<_> = (0..more).map(|number| format!("x{number:04}")).collect();
        put(&us, 1, "old", &["a", "b", "c"]);
        settle(&[&us, &eu], 2);
        let replica = replica_of(&us);
        put(&us, FUTURE_MS, "future", &["b", "d"]);
        edit(&us, FUTURE_MS + 1, |edit| bulk.iter().for_each(|name| _ = edit.put(name.as_bytes(), b"future")));
        edit(&us, FUTURE_MS + 2, |edit| _ = edit.remove(b"c"));
        Link::new(&us, &replica, FUTURE_MS + 3).flow(FUTURE_MS + 3);
        put(&eu, 10, "eu", &["c", "e"]);

        let before = members(&us);
        let mut follow = follow_restamped(&us, &replica);
        assert_eq!(members(&us), before);
        while !follow.step(at_ms(RESTAMPED_MS), 1, || assert!(members(&replica).is_none_or(|it| Some(it) == before))) {}
        follow.intake.drop_replaced(&replica);
        assert_eq!(members(&replica), before);
        assert!([&us, &replica].iter().all(|store| store.ahead(at_ms(RESTAMPED_MS).wall).is_none()));

        put(&eu, 200, "eu", &["d"]);
        settle(&[&us, &eu], 201);
        follow.flow(203);
        let named = ["a=old", "b=future", "d=eu", "e=eu"].map(str::to_owned);
        let expected: Vec<_> = named.into_iter().chain(bulk.iter().map(|name| format!("{name}=future"))).collect();
        [&us, &eu, &replica].iter().for_each(|store| assert_eq!(members(store).as_ref(), Some(&expected)));
    }
}

#[test]
fn a_delete_of_the_future_ends_the_older_members_and_no_later_one() {
    let (us, eu) = regions();
    put(&eu, 1, "old", &["a"]);
    settle(&[&us, &eu], 2);
    delete(&us, KEY, at_ms(FUTURE_MS));
    put(&us, FUTURE_MS + 1, "future", &["b"]);
    restamp(&us);
    put(&eu, 200, "eu", &["c"]);
    settle(&[&us, &eu], 201);
    [&us, &eu].iter().for_each(|store| assert_eq!(members(store).unwrap(), ["b=future", "c=eu"]));
}

#[test]
fn members_that_were_removed_in_the_future_are_forgotten_in_time() {
    let (us, eu) = regions();
    put(&us, 1, "old", &["a", "b"]);
    edit(&us, FUTURE_MS, |edit| _ = edit.remove(b"b"));
    restamp(&us);
    assert!(us.settings().tombstone_bytes() > 0);
    [200, 300].into_iter().for_each(|ms| settle(&[&us, &eu], ms));
    assert_eq!((members(&us).unwrap(), us.settings().tombstone_bytes()), (vec!["a=old".to_owned()], 0));
}

#[test]
fn changes_are_not_served_before_their_creation() {
    let [us, eu, asia] = [1, 2, 3].map(|id| node(id, 3, 100));
    settle(&[&us, &eu, &asia], 0);
    let mut onward = Link::new(&asia, &us, 1);
    put(&eu, 2, "eu", &["a", "b"]);
    Link::new(&eu, &asia, 3).flow(3);
    put(&asia, 4, "asia", &["c"]);
    onward.flow(5);
    edit(&us, FUTURE_MS, |edit| _ = edit.remove(b"b"));
    restamp(&us);
    assert_eq!(members(&us), None);
    settle(&[&us, &eu, &asia], 200);
    [&us, &eu, &asia].iter().for_each(|store| assert_eq!(members(store).unwrap(), ["a=eu", "c=asia"]));
}

#[test]
fn increments_of_the_future_add_up_with_those_that_have_not_arrived() {
    // The region's share of the counter begins before its clock is wrong, or after.
    for earlier in [0, 1] {
        let (us, eu) = regions();
        (0..earlier).for_each(|_| add(&us, 1, 1));
        add(&eu, 1, 10);
        settle(&[&us, &eu], 2);
        [0, 1, 5_000].into_iter().for_each(|ms| add(&us, FUTURE_MS + ms, 100));
        add(&eu, 10, 1_000);
        restamp(&us);
        assert_eq!(number(&us), earlier + 310);
        add(&us, 200, 10_000);
        settle(&[&us, &eu], 201);
        assert_eq!([&us, &eu].map(number), [earlier + 11_310; 2]);
    }
}

#[test]
fn a_reset_of_the_future_keeps_its_increments_and_ends_the_older_ones() {
    let (us, eu) = regions();
    add(&eu, 1, 1);
    write(&us, KEY, b"10", None, at_ms(FUTURE_MS));
    add(&us, FUTURE_MS + 1, 100);
    restamp(&us);
    settle(&[&us, &eu], 200);
    add(&eu, 300, 1_000);
    settle(&[&us, &eu], 301);
    assert_eq!([&us, &eu].map(number), [1_110; 2]);
}

fn regions() -> (Store, Store) {
    let (us, eu) = (node(1, 2, 100), node(2, 2, 100));
    settle(&[&us, &eu], 0);
    (us, eu)
}

fn restamp(store: &Store) -> Restamping {
    let restamping = Restamping { origin: origin(1, 1), birth: at_ms(RESTAMPED_MS).wall };
    assert_eq!(store.restamp(restamping, restamping.birth).records, 1);
    restamping
}

/// Restamps a primary, and connects its replica again.
fn follow_restamped<'s>(primary: &'s Store, replica: &'s Store) -> Link<'s> {
    let restamping = restamp(primary);
    replica.follow(restamping.origin, restamping.birth);
    replica.follow_restamped(restamping);
    Link { intake: Intake::of_restamped(restamping), ..Link::new(primary, replica, RESTAMPED_MS) }
}

fn edit(store: &Store, ms: u64, change: impl FnOnce(&mut Edit<'_>)) {
    let at = store.address(KEY);
    store.lock(store.stripe_of(at.slot)).edit(at, KEY, (Shape::Hash, false), at_ms(ms).wall, change).unwrap();
}

fn put(store: &Store, ms: u64, value: &str, names: &[&str]) {
    edit(store, ms, |edit| names.iter().for_each(|name| _ = edit.put(name.as_bytes(), value.as_bytes())));
}

/// Returns the members that a client reads, sorted, as `name=value`.
fn members(store: &Store) -> Option<Vec<String>> {
    let at = store.address(KEY);
    let mut stripe = store.lock(store.stripe_of(at.slot));
    let view = stripe.view(at, KEY, Shape::Hash, false, at_ms(0).wall).unwrap()?;
    let mut members: Vec<_> =
        view.iter().map(|(name, value)| format!("{}={}", name.escape_ascii(), value.escape_ascii())).collect();
    members.sort();
    Some(members)
}

fn add(store: &Store, ms: u64, amount: i64) {
    let (at, [amount, sum]) = (store.address(KEY), [amount, number(store) + amount].map(|it| it.to_string()));
    let numbers = (amount.as_bytes(), sum.as_bytes());
    store.lock(store.stripe_of(at.slot)).increment(at, KEY, numbers, None, at_ms(ms).wall).unwrap();
}

fn number(store: &Store) -> i64 {
    read(store, KEY, 0).map_or(0, |value| String::from_utf8(value).unwrap().parse().unwrap())
}

//! No key is lost without a reason, and no receiver shows a state that its sender never had.

mod changes;
mod collections;
mod copies;
mod evictions;
mod expiries;
mod fields;
mod flushes;
mod incarnations;
mod lifetimes;
mod owners;
mod recreations;
mod relays;
mod removals;
mod restamps;
mod strangers;
mod streams;

use clock::{Incarnation, Now, Origin, Time};
use node_commands::{Call, execute};
use node_protocol::{
    command_table::resolve,
    database::Database,
    resp::{ArgsBuf, Protocol, Reply},
    slot::{Slot, SlotSet},
};
use node_store::{
    Asker, Asking, Changes, Claim, Computed, EvictionPolicy, Feed, FeedItem, Intake, Kind, Polled, Scope, Seen, Store,
    StoreOptions, keyspace::Keyspace,
};

use crate::support::{at_ms, options, origin, parcel::Parcel, region};

/// Returns the only node of region `id`, among regions 1 to `regions`.
fn node(id: u8, regions: u8, log_records: usize) -> Store {
    let peers = (1..=regions).filter(|peer| *peer != id).map(region).collect();
    Store::new(&StoreOptions { origin: origin(id, 0), peers, ..options(2, 2 * log_records) })
}

/// Returns an empty replica of a node.
fn replica_of(primary: &Store) -> Store {
    let unborn = Origin::new(primary.origin().region(), Incarnation::UNBORN);
    let replica = Store::new(&StoreOptions { origin: unborn, ..options(2, 1_000) });
    replica.follow(primary.origin(), Time::ZERO);
    replica
}

/// A feed and its intake.
struct Link<'s> {
    from: &'s Store,
    to: &'s Store,
    feed: Feed,
    intake: Intake,
    /// The number of values that were sent.
    values: usize,
}

impl<'s> Link<'s> {
    /// Connects two regions, or a primary and its replica.
    fn new(from: &'s Store, to: &'s Store, ms: u64) -> Self {
        let (scope, intake) = if from.origin().region() == to.origin().region() {
            (Scope::Everything, Intake::default())
        } else {
            for (one, other) in [(from, to), (to, from)] {
                one.update_matrix(|matrix| matrix.announce(other.origin(), Time::ZERO, &Claim::all()));
            }
            (Scope::Region(from.origin().region()), Intake::of_region(None).sent_by(from.origin().region()))
        };
        Self { from, to, feed: Feed::resume(from, scope, to.origin(), to.seen_table(at_ms(ms))), intake, values: 0 }
    }

    /// Sends one batch of about this many bytes, and calls `look` whenever a reader could. Returns whether everything
    /// is sent.
    fn step(&mut self, now: Now, bytes: usize, mut look: impl FnMut()) -> bool {
        let mut batch = Vec::new();
        let polled = self.feed.poll(self.from, now, bytes, |item| batch.push_mut(Parcel::of(item)).bytes());
        let is_value =
            |item: &FeedItem<'_>| matches!(item, FeedItem::Record { record, .. } if record.state.kind() == Kind::Value);
        self.values += batch.iter().filter(|parcel| is_value(&parcel.item())).count();
        let mut take =
            |items: &[FeedItem<'_>]| self.intake.take_change(self.to, items, &Seen::new(), now).map(|()| look());
        let mut changes = Changes::default();
        batch.iter().for_each(|parcel| changes.add(self.to, parcel.item(), &mut take).unwrap());
        changes.end(self.to, &mut take).unwrap();
        polled == Polled::Drained
    }

    /// Sends everything, and reports what the sender has seen.
    fn flow(&mut self, ms: u64) {
        while !self.step(at_ms(ms), 64 * 1024, || {}) {}
        let seen = self.from.seen_minima(at_ms(ms));
        self.to.update_matrix(|matrix| matrix.report(self.from.origin(), &seen));
    }
}

/// Lets regions exchange everything, and forget what all have seen.
fn settle(regions: &[&Store], ms: u64) {
    let pairs = regions.iter().flat_map(|from| regions.iter().map(move |to| (*from, *to)));
    let mut links: Vec<_> =
        pairs.filter(|(from, to)| from.origin() != to.origin()).map(|(from, to)| Link::new(from, to, ms)).collect();
    // After a change of the speakers, forgetting waits for a later report.
    for ms in [ms, ms + 1] {
        (0..3).for_each(|_| links.iter_mut().for_each(|link| link.flow(ms)));
        regions.iter().for_each(|store| tend(store, ms));
    }
}

/// Lets two regions exchange everything. Only the first one then forgets what both have seen.
fn settle_first(us: &Store, eu: &Store, ms: u64) {
    let mut links = [Link::new(us, eu, ms), Link::new(eu, us, ms)];
    for ms in [ms, ms + 1] {
        (0..3).for_each(|_| links.iter_mut().for_each(|link| link.flow(ms)));
        tend(us, ms);
    }
}

/// Evicts a key, which has to be the only one of its stripe.
fn evict(store: &Store, key: &str, ms: u64) {
    store.settings().set_policy(EvictionPolicy::AllKeysRandom);
    store.lock(store.stripe_of(store.address(key.as_bytes()).slot)).evict_one(at_ms(ms).wall);
    assert_eq!(run(store, &format!("EXISTS {key}"), ms), [":0"]);
}

/// Returns the sorted members of the set `{t}k`.
fn members(store: &Store, ms: u64) -> Vec<String> {
    let mut members = run(store, "SMEMBERS {t}k", ms);
    members.sort_unstable();
    members
}

/// Lets a region ask another one for what it lacks, and sends the answers.
fn ask(asking: &Store, asked: &Store, ms: u64) {
    let mut link = Link::new(asked, asking, ms);
    link.feed.send_again(Asker::new(at_ms(0).wall).poll(asking, asked.origin().region(), |_| true, at_ms(ms).wall));
    link.flow(ms);
}

/// Sends all slots to another region, whatever that has seen.
fn send_all(from: &Store, to: &Store, ms: u64) {
    let mut link = Link::new(from, to, ms);
    link.feed = Feed::clone_all(from, Scope::Region(from.origin().region()), to.origin());
    link.flow(ms);
}

/// Returns the slot of the keys with the tag `{t}`.
fn the_slot() -> SlotSet {
    [Slot::of(b"t")].into_iter().collect()
}

/// Does the periodic work of a node.
fn tend(store: &Store, ms: u64) {
    store.advance_frontier(at_ms(ms));
    for index in 0..store.stripes() {
        let mut stripe = store.lock(index);
        stripe.tend_fills(at_ms(ms).wall);
        stripe.sweep(at_ms(ms).wall, usize::MAX);
        while stripe.collect(100) {}
    }
}

/// Returns the lines of a reply, without lengths.
fn run(store: &Store, line: &str, ms: u64) -> Vec<String> {
    let (args, mut out) = (line.split(' ').collect::<ArgsBuf>(), Vec::new());
    let (args, keyspace) = (args.as_args(), &mut Keyspace::new(store, at_ms(ms)));
    let reply = &mut Reply::new(&mut out, Protocol::Resp2);
    let mut call = Call { args, keyspace, reply, value_bytes_max: 1 << 20, random: 1, database: Database::FIRST };
    execute(resolve(args).unwrap().id, &mut call).unwrap().unwrap();
    String::from_utf8(out).unwrap().lines().filter(|line| !line.starts_with(['$', '*'])).map(str::to_owned).collect()
}

/// Returns what a client reads.
fn read(store: &Store, key: &[u8], ms: u64) -> Option<Vec<u8>> {
    let at = store.address(key);
    store.lock(store.stripe_of(at.slot)).peek(at, key, at_ms(ms).wall).map(|found| found.value.to_vec())
}

/// Stores a fill, as a reader does after a miss.
fn fill(store: &Store, key: &[u8], ms: u64) {
    let (at, now) = (store.address(key), at_ms(ms).wall);
    let mut stripe = store.lock(store.stripe_of(at.slot));
    let token = stripe.look_up(at, key, Asking { timeout: None, lead: 0.0 }, now).token.expect("the key is absent");
    let computed = Computed { value: Some(b"row"), fresh_until: None, stale_ms: 0 };
    assert_eq!(stripe.fill(at, key, token, computed, now), Ok(true));
}

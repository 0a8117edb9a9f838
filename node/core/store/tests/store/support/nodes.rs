//! Nodes that take commands, and links between them that a test moves step by step.

use std::sync::LazyLock;

use clock::{Incarnation, Now, Origin, Time};
use node_commands::{Call, CommandError, execute, note_keys_read};
use node_protocol::{
    command_table::resolve,
    database::Database,
    resp::{ArgsBuf, Protocol, Reply},
    slot::{Slot, SlotRange, SlotSet},
};
use node_store::{
    Asker, Asking, Changes, Claim, Computed, Digest, Digests, Feed, FeedItem, Intake, Kind, Polled, ScanPosition,
    Scope, Sections, Seen, Store, StoreOptions, keyspace::Keyspace,
};

use super::{at_ms, options, origin, parcel::Parcel, region, seeds::variable};

/// Returns the only node of region `id`, among regions 1 to `regions`.
pub(crate) fn node(id: u8, regions: u8, log_records: usize) -> Store {
    let peers = (1..=regions).filter(|peer| *peer != id).map(region).collect();
    Store::new(&StoreOptions { origin: origin(id, 0), peers, ..options(2, 2 * log_records) })
}

/// Returns an empty replica of a node.
pub(crate) fn replica_of(primary: &Store) -> Store {
    replica_among(primary, 0)
}

/// The same, for a replica that knows how many regions there are.
pub(crate) fn replica_among(primary: &Store, regions: u8) -> Store {
    let peers = (1..=regions).map(region).filter(|peer| *peer != primary.origin().region()).collect();
    let unborn = Origin::new(primary.origin().region(), Incarnation::UNBORN);
    let replica = Store::new(&StoreOptions { origin: unborn, peers, ..options(2, 1_000) });
    replica.follow(primary.origin(), Time::ZERO);
    replica
}

/// A key whose items are printed.
pub(crate) static WATCHED: LazyLock<Option<String>> = LazyLock::new(|| variable("MERIDIAN_TEST_KEY"));

/// A feed and its intake.
pub(crate) struct Link<'s> {
    pub(crate) from: &'s Store,
    pub(crate) to: &'s Store,
    pub(crate) feed: Feed,
    pub(crate) intake: Intake,
    /// The number of values that were sent.
    pub(crate) values: usize,
}

impl<'s> Link<'s> {
    /// Connects two regions, or a primary and its replica.
    pub(crate) fn new(from: &'s Store, to: &'s Store, ms: u64) -> Self {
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
    pub(crate) fn step(&mut self, now: Now, bytes: usize, look: impl FnMut()) -> bool {
        let (batch, is_all) = self.send(now, bytes);
        self.deliver(&batch, now, look);
        is_all
    }

    /// The first half of a [step](Self::step).
    pub(crate) fn send(&mut self, now: Now, bytes: usize) -> (Vec<Parcel>, bool) {
        let mut batch = Vec::new();
        let polled = self.feed.poll(self.from, now, bytes, |item| batch.push_mut(Parcel::of(item)).bytes());
        (batch, polled == Polled::Drained)
    }

    /// The second half.
    pub(crate) fn deliver(&mut self, batch: &[Parcel], now: Now, mut look: impl FnMut()) {
        if let Some(watched) = &*WATCHED {
            let of_key = batch.iter().map(Parcel::item).filter(|item| {
                item.key() == Some(watched.as_bytes())
                    || item.key().is_none() && item.slot() == Some(Slot::of(watched.as_bytes()))
            });
            of_key.for_each(|item| println!("{:?} -> {:?}: {item:?}", self.from.origin(), self.to.origin()));
        }
        let is_value =
            |item: &FeedItem<'_>| matches!(item, FeedItem::Record { record, .. } if record.state.kind() == Kind::Value);
        self.values += batch.iter().filter(|parcel| is_value(&parcel.item())).count();
        let mut take =
            |items: &[FeedItem<'_>]| self.intake.take_change(self.to, items, &Seen::new(), now).map(|()| look());
        let mut changes = Changes::default();
        batch.iter().for_each(|parcel| changes.add(self.to, parcel.item(), &mut take).unwrap());
        changes.end(self.to, &mut take).unwrap();
        self.intake.end_batch(self.to, now).unwrap();
    }

    /// Lets the receiver ask for what it lacks, and sends the answers.
    pub(crate) fn ask(&mut self, ms: u64) {
        let (mut asker, region) = (Asker::new(at_ms(0).wall), self.from.origin().region());
        (0..3).for_each(|_| self.feed.send_again(asker.poll(self.to, region, |_| true, at_ms(ms).wall)));
        self.flow(ms);
    }

    /// Sends everything, and reports what the sender has seen.
    pub(crate) fn flow(&mut self, ms: u64) {
        while !self.step(at_ms(ms), 64 * 1024, || {}) {}
        self.report(ms);
    }

    /// Reports what the sender has seen.
    pub(crate) fn report(&self, ms: u64) {
        let seen = self.from.seen_minima(at_ms(ms));
        self.to.update_matrix(|matrix| matrix.report(self.from.origin(), &seen));
    }
}

/// Connects each of some regions to each other.
pub(crate) fn links<'s>(regions: &[&'s Store], ms: u64) -> Vec<Link<'s>> {
    let pairs = regions.iter().flat_map(|from| regions.iter().map(move |to| (*from, *to)));
    pairs.filter(|(from, to)| from.origin() != to.origin()).map(|(from, to)| Link::new(from, to, ms)).collect()
}

/// Lets regions exchange everything, and forget what all have seen.
pub(crate) fn settle(regions: &[&Store], ms: u64) {
    let mut links = links(regions, ms);
    // After a change of the speakers, forgetting waits for a later report.
    for ms in [ms, ms + 1] {
        (0..3).for_each(|_| links.iter_mut().for_each(|link| link.flow(ms)));
        regions.iter().for_each(|store| tend(store, ms));
    }
}

/// Lets two regions exchange everything. Only the first one then forgets what both have seen.
pub(crate) fn settle_first(us: &Store, eu: &Store, ms: u64) {
    let mut links = [Link::new(us, eu, ms), Link::new(eu, us, ms)];
    for ms in [ms, ms + 1] {
        (0..3).for_each(|_| links.iter_mut().for_each(|link| link.flow(ms)));
        tend(us, ms);
    }
}

/// Evicts a key, if a node has it. Returns whether it had.
pub(crate) fn try_to_evict(store: &Store, key: &str, ms: u64) -> bool {
    let at = store.address(key.as_bytes());
    store.lock(store.stripe_of(at.slot)).evict_key(at, key.as_bytes(), at_ms(ms).wall)
}

pub(crate) fn evict(store: &Store, key: &str, ms: u64) {
    assert!(try_to_evict(store, key, ms));
    assert_eq!(run(store, &format!("EXISTS {key}"), ms), [":0"]);
}

/// Makes a node forget all removals, deletes and evictions, as if it had no room for them.
pub(crate) fn forget_early(store: &Store, ms: u64) {
    store.settings().set_tombstone_budget(0);
    tend(store, ms);
    store.settings().set_tombstone_budget(usize::MAX);
}

/// Lets regions exchange everything, and get what they ask for. Returns the time after that.
pub(crate) fn settle_and_ask(regions: &[&Store], mut ms: u64) -> u64 {
    for _ in 0..2 {
        let mut links = links(regions, ms);
        for _ in 0..2 {
            links.iter_mut().for_each(|link| link.flow(ms));
            links.iter_mut().for_each(|link| link.ask(ms));
            // Another link is the first to ask next time.
            links.reverse();
            ms += 3_500;
        }
    }
    settle(regions, ms);
    // A node that has just given up a missing write tells the others.
    links(regions, ms + 1).iter_mut().for_each(|link| link.flow(ms + 1));
    ms + 2
}

/// Returns the sorted members of the set `{t}k`.
pub(crate) fn members(store: &Store, ms: u64) -> Vec<String> {
    let mut members = run(store, "SMEMBERS {t}k", ms);
    members.sort_unstable();
    members
}

/// Lets a region ask another one for what it lacks, and sends the answers.
pub(crate) fn ask(asking: &Store, asked: &Store, ms: u64) {
    Link::new(asked, asking, ms).ask(ms);
}

/// Sends all slots to another region, whatever that has seen.
pub(crate) fn send_all(from: &Store, to: &Store, ms: u64) {
    let mut link = Link::new(from, to, ms);
    link.feed = Feed::clone_all(from, Scope::Region(from.origin().region()), to.origin());
    link.flow(ms);
}

/// Returns the digest of all keys, as of a time.
pub(crate) fn digest(store: &Store, has_stamps: bool, ms: u64) -> Digest {
    let walk = Digests { slots: SlotRange::ALL, sections: Sections::Buckets(1), at: at_ms(ms).wall, has_stamps };
    walk.step(store, (SlotRange::ALL.first, ScanPosition::default())).digests[0]
}

/// Returns the slot of the keys with the tag `{t}`.
pub(crate) fn the_slot() -> SlotSet {
    [Slot::of(b"t")].into_iter().collect()
}

/// Does the periodic work of a node.
pub(crate) fn tend(store: &Store, ms: u64) {
    store.advance_frontier(at_ms(ms));
    for index in 0..store.stripes() {
        let mut stripe = store.lock(index);
        stripe.tend_fills(at_ms(ms).wall);
        stripe.sweep(at_ms(ms).wall, usize::MAX);
        while stripe.collect(100) {}
    }
}

/// Returns the lines of a reply, without lengths.
pub(crate) fn run(store: &Store, line: &str, ms: u64) -> Vec<String> {
    run_in(&mut Keyspace::new(store, at_ms(ms)), line)
}

/// Runs commands as one transaction. Returns the lines of the first reply.
pub(crate) fn transact(store: &Store, lines: &[&str], ms: u64) -> Vec<String> {
    let keyspace = &mut Keyspace::new(store, at_ms(ms));
    keyspace.hold_all();
    let mut replies: Vec<_> = lines.iter().map(|line| run_in(keyspace, line)).collect();
    replies.swap_remove(0)
}

fn run_in(keyspace: &mut Keyspace<'_>, line: &str) -> Vec<String> {
    let (args, mut out) = (line.split(' ').collect::<ArgsBuf>(), Vec::new());
    let (args, is_inner) = (args.as_args(), keyspace.is_holding());
    let reply = &mut Reply::new(&mut out, Protocol::Resp2);
    let mut call = Call { args, keyspace, reply, value_bytes_max: 1 << 20, random: 1, database: Database::FIRST };
    let command = resolve(args).unwrap();
    match execute(command.id, &mut call).unwrap() {
        // That depends on what other regions have written.
        Err(CommandError::NotAnInteger) => return Vec::new(),
        done => done.unwrap(),
    }
    if is_inner {
        note_keys_read(command, args, keyspace);
    }
    String::from_utf8_lossy(&out).lines().filter(|line| !line.starts_with(['$', '*'])).map(str::to_owned).collect()
}

/// Returns what a client reads.
pub(crate) fn read(store: &Store, key: &[u8], ms: u64) -> Option<Vec<u8>> {
    let at = store.address(key);
    store.lock(store.stripe_of(at.slot)).peek(at, key, at_ms(ms).wall).map(|found| found.value.to_vec())
}

/// Stores a fill, as a reader does after a miss.
pub(crate) fn fill(store: &Store, key: &[u8], ms: u64) {
    let (at, now) = (store.address(key), at_ms(ms).wall);
    let mut stripe = store.lock(store.stripe_of(at.slot));
    let token = stripe.look_up(at, key, Asking { timeout: None, lead: 0.0 }, now).token.expect("the key is absent");
    let computed = Computed { value: Some(b"row"), fresh_until: None, stale_ms: 0 };
    assert_eq!(stripe.fill(at, key, token, computed, now), Ok(true));
}

//! Measures the longest time for which each kind of work holds a stripe, while values change their sizes, are evicted
//! and expire, and in the life of collections with a million members.
//!
//! A machine interrupts any program now and then, for longer than these holds. But the store is deterministic: the same
//! steps run several times, and each step counts with its shortest time. What remains is the store's own.

#![allow(clippy::disallowed_methods, reason = "it measures time")]

#[path = "../tests/store/support/parcel.rs"]
mod parcel;

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use clock::{Incarnation, Now, Origin, RegionId, Time};
use mimalloc::MiMalloc;
use node_store::{
    Changes, Edit, EvictionPolicy, Expiry, Feed, FeedItem, Intake, Polled, Scope, Seen, Shape, Store, StoreOptions,
    Stripe,
    limits::{COLLECT_ITEMS, FEED_BYTES_PER_HOLD, MOVED_PER_HOLD, SWEEP_VISITS},
    types::{list, list::End},
};
use parcel::Parcel;
use rand::{SeedableRng, seq::SliceRandom};
use rand_pcg::Pcg64Mcg;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

const KEYS: usize = 2_000_000;
const MEMBERS: u64 = 1_000_000;
const RUNS: usize = 3;
const NOON: Time = Time::from_unix_ms(1_800_000_000_000);
const LATER: Time = Time::from_unix_ms(1_800_000_060_000);

fn main() {
    if !std::env::args().any(|argument| argument == "collections") {
        report("strings", Run::of_strings);
    }
    for shape in Shape::ALL {
        report(&format!("{shape:?}"), || Run::of_collection(shape));
    }
    report("fields", Run::of_fields);
}

fn report(name: &str, run: impl Fn() -> Holds) {
    let mut shortest = run();
    for _ in 1..RUNS {
        for (times, again) in shortest.values_mut().zip(run().into_values()) {
            assert_eq!(times.len(), again.len(), "the store is deterministic");
            times.iter_mut().zip(again).for_each(|(time, again)| *time = again.min(*time));
        }
    }
    println!("\n{name:<10}{:>10}{:>10}{:>10}{:>10}", "holds", "median", "p99.9", "longest");
    for (work, mut times) in shortest {
        times.sort_unstable();
        let [median, rare, longest] = [500, 999, 1_000].map(|share| times[(times.len() - 1) * share / 1_000]);
        println!("{work:<10}{:>10}{median:>10.1?}{rare:>10.1?}{longest:>10.1?}", times.len());
    }
}

/// The times of all holds, by their kind of work.
type Holds = BTreeMap<&'static str, Vec<Duration>>;

struct Run {
    store: Store,
    holds: Holds,
}

impl Run {
    /// Starts the only node of one of two regions.
    fn new(own: RegionId, peer: RegionId) -> Self {
        let (origin, peers) = (Origin::new(own, Incarnation::FIRST), vec![peer]);
        let options = StoreOptions { origin, start: NOON, peers, stripes: 64, log_records: 1 << 20, hash_seed: 7 };
        let store = Store::new(&options);
        store.settings().set_policy(EvictionPolicy::AllKeysS3Fifo);
        store.settings().set_max_memory(usize::MAX);
        store.settings().set_tombstone_budget(usize::MAX);
        Self { store, holds: Holds::new() }
    }

    fn of_strings() -> Holds {
        let mut run = Self::new(RegionId::MIN, RegionId::MAX);
        let mut keys: Vec<_> = (0..KEYS).map(|number| format!("key:{number:012}").into_bytes()).collect();
        for length in [100, 1_000, 60] {
            keys.shuffle(&mut Pcg64Mcg::seed_from_u64(length as u64));
            let (value, expiry) = (vec![b'v'; length], Some(Expiry::at_unix_ms(NOON.unix_ms() + 1_000)));
            for key in &keys[KEYS / 20..] {
                let at = run.store.address(key);
                run.hold("write", run.store.stripe_of(at.slot), |stripe| stripe.write(at, key, &value, expiry, NOON))
                    .expect("the heap has room");
            }
            run.until_done("compact", Stripe::compact);
        }
        for stripe in (0..64).cycle().take(run.store.settings().used_bytes() / MOVED_PER_HOLD) {
            run.hold("move", stripe, |stripe| stripe.renew(MOVED_PER_HOLD));
        }
        for stripe in (0..64).cycle().take(KEYS / 2) {
            run.hold("evict", stripe, |stripe| stripe.evict_one(NOON));
        }
        run.store.settings().set_frontier(LATER);
        run.until_done("forget", |stripe| stripe.collect(COLLECT_ITEMS));
        run.until_done("expire", |stripe| !stripe.sweep(LATER, SWEEP_VISITS).complete);
        run.until_done("tickets", Stripe::tend_queues);
        run.holds
    }

    fn of_collection(shape: Shape) -> Holds {
        let mut run = Self::new(RegionId::MIN, RegionId::MAX);
        let ([from, to], name) = ([b"{k}from", b"{k}dest"], |number: u64| format!("member:{number:012}"));
        let ([from_at, at], expiry) =
            ([from, to].map(|key| run.store.address(key)), Expiry::at_unix_ms(NOON.unix_ms() + 9));
        let index = run.store.stripe_of(at.slot);
        for number in 0..MEMBERS {
            let (name, value) = (name(number), number.reverse_bits().to_be_bytes());
            let add = |edit: &mut Edit<'_>| match shape {
                Shape::List => list::push(edit, End::Right, [name.as_bytes()]),
                _ => _ = edit.put(&name, if shape == Shape::Set { &[] } else { &value }),
            };
            run.hold("grow", index, |stripe| stripe.edit(from_at, from, (shape, false), NOON, add)).unwrap();
        }
        run.hold("rename", index, |stripe| {
            let stamp = stripe.peek(from_at, from, NOON).unwrap().stamp;
            stripe.make_way_for_members(at, to, (shape, Some(expiry)), stamp, NOON).unwrap();
            let members = stripe.take_members(from_at, from, NOON).unwrap();
            stripe.put_members(at, to, members);
        });
        let ends: [(_, fn(&mut Stripe, _, _)); 3] = [
            ("delete", |stripe, at, key| assert_eq!(stripe.delete(at, key, NOON), Ok(true))),
            ("evict", |stripe, _, _| _ = stripe.evict_one(NOON)),
            ("expire", |stripe, at, key| assert!(stripe.peek(at, key, LATER).is_none())),
        ];
        for (kind, end) in ends {
            let copy = run.copy();
            copy.settings().set_frontier(LATER);
            run.time(kind, || end(&mut copy.lock(index), at, to));
            while run.time("free", || copy.lock(index).collect(COLLECT_ITEMS)) {}
            assert!(copy.settings().used_bytes() < MEMBERS as usize, "{kind} has freed the members");
        }
        for name in (1..MEMBERS).map(name) {
            let remove = |edit: &mut Edit<'_>| list::pop(edit, End::Left, |_| ()).is_some();
            let remove =
                |edit: &mut Edit<'_>| if shape == Shape::List { remove(edit) } else { edit.remove(name.as_bytes()) };
            assert_eq!(run.hold("shrink", index, |stripe| stripe.edit(at, to, (shape, false), NOON, remove)), Ok(true));
        }
        run.store.settings().set_tombstone_budget(0);
        run.until_done("forget", |stripe| stripe.collect(COLLECT_ITEMS));
        run.holds
    }

    /// Lets all fields of a hash but one expire at once.
    fn of_fields() -> Holds {
        let (mut run, key) = (Self::new(RegionId::MIN, RegionId::MAX), b"hash");
        let (at, soon) = (run.store.address(key), Expiry::at_unix_ms(NOON.unix_ms() + 9));
        let index = run.store.stripe_of(at.slot);
        for number in 0..=MEMBERS {
            let (name, expiry) = (format!("member:{number:012}"), (number > 0).then_some(soon));
            let add = |edit: &mut Edit<'_>| edit.put_field(name.as_bytes(), &number.to_be_bytes(), expiry);
            run.hold("grow", index, |stripe| stripe.edit(at, key, (Shape::Hash, false), NOON, add)).unwrap();
        }
        let count = |stripe: &mut Stripe| stripe.view(at, key, Shape::Hash, true, LATER).map(|it| it.unwrap().len());
        assert_eq!(run.hold("count", index, count), Ok(1));
        run.store.lock(index).sweep(LATER, usize::MAX);
        run.until_done("expire", |stripe| stripe.collect(COLLECT_ITEMS));
        assert_eq!(run.store.counters().expired_fields, MEMBERS);
        run.store.settings().set_tombstone_budget(0);
        run.until_done("forget", |stripe| stripe.collect(COLLECT_ITEMS));
        run.holds
    }

    /// Returns the store of another region that has got everything.
    fn copy(&mut self) -> Store {
        let (copy, now) =
            (Self::new(RegionId::MAX, RegionId::MIN).store, Now { wall: NOON, monotonic: Duration::ZERO });
        let (mut feed, mut intake) =
            (Feed::clone_all(&self.store, Scope::Everything, copy.origin()), Intake::default());
        loop {
            let (mut batch, began) = (Vec::new(), Instant::now());
            let polled =
                feed.poll(&self.store, now, FEED_BYTES_PER_HOLD, |item| batch.push_mut(Parcel::of(item)).bytes());
            // Other batches take a hold for each slot.
            if batch.len() > 1
                && batch
                    .iter()
                    .all(|parcel| matches!(parcel.item(), FeedItem::Piece { .. } | FeedItem::SlotSeen { .. }))
            {
                self.holds.entry("send").or_default().push(began.elapsed());
            }
            let mut take =
                |items: &[FeedItem<'_>]| self.time("receive", || intake.take_change(&copy, items, &Seen::new(), now));
            let mut changes = Changes::default();
            batch.iter().for_each(|parcel| changes.add(&copy, parcel.item(), &mut take).unwrap());
            changes.end(&copy, &mut take).unwrap();
            if polled == Polled::Drained {
                return copy;
            }
        }
    }

    fn hold<T>(&mut self, kind: &'static str, stripe: usize, work: impl FnOnce(&mut Stripe) -> T) -> T {
        let began = Instant::now();
        let (done, time) = (work(&mut self.store.lock(stripe)), began.elapsed());
        self.holds.entry(kind).or_default().push(time);
        done
    }

    fn time<T>(&mut self, kind: &'static str, work: impl FnOnce() -> T) -> T {
        let began = Instant::now();
        let (done, time) = (work(), began.elapsed());
        self.holds.entry(kind).or_default().push(time);
        done
    }

    /// Goes from stripe to stripe while `work` says that there is more.
    fn until_done(&mut self, kind: &'static str, work: impl Fn(&mut Stripe) -> bool) {
        let mut stripes = Vec::from_iter(0..self.store.stripes());
        while !stripes.is_empty() {
            stripes.retain(|stripe| self.hold(kind, *stripe, &work));
        }
    }
}

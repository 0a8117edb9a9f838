//! Simulates regions in one thread, in virtual time, from one seed: real stores, feeds, senders and receivers, and a
//! network that delays data, cuts connections and leaves them half open. Meanwhile clients write, clocks are wrong, and
//! regions restart empty.
//!
//! The simulation checks that:
//!
//! - at all times, a region has all writes that it claims to have `seen`;
//! - a region that claims to be complete has everything that the others had when it started;
//! - once the network works and writes have stopped, all regions hold the same data, are complete, and have a lag of at
//!   most a heartbeat plus the latency, even if one link stays cut and there is a way around it;
//! - a run is determined by its seed.
//!
//! A failure prints its seed. `SEED=n cargo test -p meridian-geo-link-core --test simulation` runs only that seed, and
//! `SEEDS=n` runs that many seeds.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use clock::{Incarnation, Now, Offset, Origin, RegionId, Stamp, Time};
use geo_link_core::{
    limits::{BUSY_RECORDS, FRAME_BYTES_MAX, IDLE_AFTER, WATERMARKS_INTERVAL},
    link::{Incoming, Links, RefillOptions, fill, handle_sender_event},
    stream::{
        Applied, BodyError, Inbox, Next, Receiver, ReceiverEvent, ReceiverOptions, ReceivingEnd, Sender, SenderEvent,
        SenderOptions, SendingEnd, Sink, Source, StreamEnd, Want,
    },
};
use node_core::store::{Feed, FeedItem, Store, StoreOptions};
use rand::{Rng, RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

const NAMES: [&str; 3] = ["a", "b", "c"];
const STEP: Duration = Duration::from_millis(1);
/// The latency in one direction.
const WAY: Duration = Duration::from_millis(20);
const HEARTBEAT: Duration = Duration::from_millis(50);
const IDLE_HEARTBEAT: Duration = Duration::from_millis(500);
const KEYS: u32 = 200;
/// Keys below this number are never deleted, so that their stamps can always be read.
const LASTING: u32 = 100;

/// A region, with everything that a node keeps around its store.
struct Region {
    index: usize,
    incarnation: u16,
    /// The error of its clock: within the tolerance (`offset`), and beyond it (`ahead`).
    offset: Offset,
    ahead: Duration,
    store: Store,
    born: Now,
    /// Streams are identified by the index of their wire.
    links: Links<usize>,
    senders: BTreeMap<usize, Outgoing>,
    /// The stamps of this incarnation's writes to lasting keys.
    written: Vec<(u32, Stamp)>,
    /// The stamps of the lasting keys that every other region held when this incarnation began. The region must have
    /// them once it is complete.
    owed: Vec<(u32, Stamp)>,
}

struct Outgoing {
    end: SendingEnd,
    wire: Option<usize>,
    inbox: Inbox,
}

/// A connection: both directions, and the receiving end.
struct Wire {
    from: usize,
    to: usize,
    there: VecDeque<(Duration, Vec<u8>)>,
    back: VecDeque<(Duration, Vec<u8>)>,
    end: ReceivingEnd,
    inbox: Inbox,
    stream: Incoming,
    is_open: bool,
}

struct World {
    random: Pcg64Mcg,
    now: Duration,
    regions: Vec<Region>,
    wires: Vec<Wire>,
    cut: Vec<(usize, usize)>,
    log_records: usize,
    /// Whether senders ask for further welcomes at random.
    asks: bool,
}

fn region_id(index: usize) -> RegionId {
    RegionId::new(index as u8 + 1).unwrap()
}

impl Region {
    fn new(index: usize, incarnation: u16, offset: Offset, count: usize, log_records: usize, now: Duration) -> Self {
        let born = Now { wall: wall(now, offset), monotonic: now };
        let origin = Origin::new(region_id(index), Incarnation::new(incarnation));
        let others = (0..count).filter(|other| *other != index);
        let store = Store::new(&StoreOptions {
            origin,
            start: born.wall,
            peers: others.clone().map(region_id).collect(),
            stripes: 2,
            log_records,
            hash_seed: 1,
        });
        let options =
            SenderOptions { idle_heartbeat: IDLE_HEARTBEAT, ..SenderOptions::new(NAMES[index], origin, born.wall) };
        let outgoing = |_| Outgoing {
            end: SendingEnd::new(Sender::new(options.clone())),
            wire: None,
            inbox: Inbox::new(FRAME_BYTES_MAX),
        };
        Self {
            index,
            incarnation,
            offset,
            ahead: Duration::ZERO,
            links: Links::new(&store, others.clone().map(region_id), RefillOptions::default(), HEARTBEAT, born),
            store,
            born,
            senders: others.map(|other| (other, outgoing(other))).collect(),
            written: Vec::new(),
            owed: Vec::new(),
        }
    }

    fn now(&self, now: Duration) -> Now {
        Now { wall: wall(now, self.offset).after(self.ahead), monotonic: now }
    }

    fn write(&mut self, key: u32, delete: bool, value: u32, now: Duration) {
        let (name, now) = (key.to_string(), self.now(now).wall);
        let at = self.store.address(name.as_bytes());
        let mut stripe = self.store.lock(self.store.stripe_of(at.slot));
        if delete && key >= LASTING {
            stripe.delete(at, name.as_bytes(), now).unwrap();
        } else {
            let stamp = stripe.write(at, name.as_bytes(), value.to_string().as_bytes(), None, now).unwrap();
            if key < LASTING {
                self.written.push((key, stamp));
            }
        }
    }

    fn read(&self, key: u32, now: Duration) -> Option<(Stamp, Vec<u8>)> {
        let name = key.to_string();
        let at = self.store.address(name.as_bytes());
        let mut stripe = self.store.lock(self.store.stripe_of(at.slot));
        stripe.peek(at, name.as_bytes(), self.now(now).wall).map(|found| (found.stamp, found.value.to_vec()))
    }
}

fn wall(now: Duration, offset: Offset) -> Time {
    Time::from_unix_ms(1_800_000_000_000).after(now).shifted(offset)
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Pcg64Mcg::seed_from_u64(seed);
        let count = random.random_range(2..=3);
        let log_records = [64, 100_000][random.random_range(0..2)];
        let now = Duration::from_secs(1);
        let regions = (0..count)
            .map(|index| {
                let offset = Offset::from_nanos(random.random_range(-100_000_000..100_000_000));
                Region::new(index, 0, offset, count, log_records, now)
            })
            .collect();
        Self { random, now, regions, wires: Vec::new(), cut: Vec::new(), log_records, asks: true }
    }

    fn step(&mut self) {
        self.now += STEP;
        for index in 0..self.regions.len() {
            for to in 0..self.regions.len() {
                if index != to {
                    self.drive_sender(index, to);
                }
            }
        }
        for wire in 0..self.wires.len() {
            if self.wires[wire].is_open {
                self.drive_receiver(wire);
            }
        }
    }

    /// Runs for some time. Returns how many batches each link has sent in it.
    fn batches_in(&mut self, time: Duration) -> Vec<u64> {
        let sent = |world: &Self| -> Vec<_> {
            world.regions.iter().flat_map(|region| region.senders.values()).map(|link| link.end.sender.sent()).collect()
        };
        let before = sent(self);
        (0..time.div_duration_f64(STEP) as u32).for_each(|_| self.step());
        sent(self).into_iter().zip(before).map(|(after, before)| after - before).collect()
    }

    /// Runs one turn of an outgoing link.
    fn drive_sender(&mut self, from: usize, to: usize) {
        let is_cut = self.cut.contains(&(from, to));
        let region = &mut self.regions[from];
        let now = region.now(self.now);
        let link = region.senders.get_mut(&to).unwrap();
        if link.end.sender.poll_dial(now) {
            link.end.sender.dial(now);
            if is_cut {
                return link.end.handle_lost(now, self.random.next_u64());
            }
            link.end.sender.set_complete(region.links.has_everything(&region.store));
            link.end.handle_connected(now);
            link.inbox = Inbox::new(FRAME_BYTES_MAX);
            link.wire = Some(self.wires.len());
            let peer = &self.regions[to];
            let options = ReceiverOptions::new(peer.store.origin(), peer.born.wall);
            self.wires.push(Wire {
                from,
                to,
                there: VecDeque::new(),
                back: VecDeque::new(),
                end: ReceivingEnd::new(Receiver::new(options, peer.now(self.now))),
                inbox: Inbox::new(FRAME_BYTES_MAX),
                stream: Incoming::new(None),
                is_open: true,
            });
        }
        let region = &mut self.regions[from];
        let link = region.senders.get_mut(&to).unwrap();
        let Some(wire) = link.wire.map(|wire| &mut self.wires[wire]) else { return };
        take_due(&mut wire.back, self.now, link.inbox.buffer());
        if self.asks && self.random.random_ratio(1, 400) {
            link.end.sender.ask();
        }
        let (mut writes, mut bytes) = (Writes { store: &region.store, links: &mut region.links, to }, Vec::new());
        link.end.listen(&region.store, now);
        let worked = link.end.turn(&mut writes, &mut link.inbox, Some(&mut bytes), now);
        if worked.is_err() || !wire.is_open {
            link.wire = None;
            wire.is_open = false;
            return link.end.handle_lost(now, self.random.next_u64());
        }
        if !bytes.is_empty() {
            wire.there.push_back((self.now + WAY, bytes));
        }
    }

    /// Runs one turn of an incoming link.
    fn drive_receiver(&mut self, index: usize) {
        let wire = &mut self.wires[index];
        let region = &mut self.regions[wire.to];
        let now = region.now(self.now);
        let (links, stream, from) = (&mut region.links, &mut wire.stream, wire.from);
        let mut applying = Applying { store: &region.store, links, stream, index, from, displaced: Vec::new() };
        let mut bytes = Vec::new();
        take_due(&mut wire.there, self.now, wire.inbox.buffer());
        loop {
            match wire.end.step(&mut applying, &mut wire.inbox, Some(&mut bytes), now) {
                Ok(Next::Rest) => break,
                Ok(_) => {}
                Err(end) => {
                    assert!(!matches!(end, StreamEnd::Malformed(_) | StreamEnd::Full(_)), "{end}");
                    wire.end.close(Some(&end), now, &mut bytes);
                    wire.is_open = false;
                    break;
                }
            }
        }
        let displaced = applying.displaced;
        if !bytes.is_empty() {
            wire.back.push_back((self.now + WAY, bytes));
        }
        if !wire.is_open
            && let Some(id) = wire.stream.id()
        {
            region.links.lost(id);
        }
        displaced.into_iter().for_each(|wire| self.lose(wire));
    }

    fn cut_off(&mut self, way: (usize, usize)) {
        self.cut.push(way);
        for wire in 0..self.wires.len() {
            if (self.wires[wire].from, self.wires[wire].to) == way {
                self.lose(wire);
            }
        }
    }

    fn lose(&mut self, index: usize) {
        let wire = &mut self.wires[index];
        if std::mem::take(&mut wire.is_open)
            && let Some(id) = wire.stream.id()
        {
            self.regions[wire.to].links.lost(id);
        }
    }

    /// Performs a random action.
    fn chaos(&mut self) {
        let count = self.regions.len();
        let from = self.random.random_range(0..count);
        let to = (from + self.random.random_range(1..count)) % count;
        match self.random.random_range(0..100) {
            // Overruns the log while a link may be cut.
            0..4 => {
                for key in 0..KEYS {
                    let value = self.random.random();
                    self.regions[from].write(key, false, value, self.now);
                }
            }
            4..10 => {
                self.cut_off((from, to));
            }
            10..18 => self.cut.clear(),
            // Leaves the connection half open: the sender notices, the receiver does not.
            18..20 => {
                let link = self.regions[from].senders.get_mut(&to).unwrap();
                if link.wire.take().is_some() {
                    let now = self.regions[from].now(self.now);
                    let entropy = self.random.next_u64();
                    self.regions[from].senders.get_mut(&to).unwrap().end.handle_lost(now, entropy);
                }
            }
            20 => self.restart(from),
            // Sets a clock ahead, beyond the tolerance, or corrects it.
            21..23 => self.regions[from].ahead = Duration::from_millis(1_500),
            23..27 => self.regions[from].ahead = Duration::ZERO,
            _ => {
                for _ in 0..self.random.random_range(1..20) {
                    let (key, value) = (self.random.random_range(0..KEYS), self.random.random());
                    let delete = self.random.random_ratio(1, 4);
                    self.regions[from].write(key, delete, value, self.now);
                }
            }
        }
    }

    /// Writes so much in one step that the links of a region become busy.
    fn keep_busy(&mut self, index: usize) {
        for _ in 0..2 * BUSY_RECORDS {
            let (key, value) = (self.random.random_range(0..KEYS), self.random.random());
            self.regions[index].write(key, false, value, self.now);
        }
    }

    /// Restarts a region: it loses its data and begins its next incarnation.
    fn restart(&mut self, index: usize) {
        for wire in 0..self.wires.len() {
            if self.wires[wire].from == index || self.wires[wire].to == index {
                self.lose(wire);
            }
        }
        let Region { incarnation, offset, .. } = self.regions[index];
        // Advances the time so that all stamps of the earlier incarnation lie in the past.
        self.now += Duration::from_millis(10);
        self.regions[index] =
            Region::new(index, incarnation + 1, offset, self.regions.len(), self.log_records, self.now);
        // Regions that were still empty at a restart owe one another nothing.
        self.regions.iter_mut().for_each(|region| region.owed.clear());
        let others = || self.regions.iter().filter(|region| region.index != index);
        let held = |key| others().map(|region| region.read(key, self.now).map(|(stamp, _)| stamp)).min().flatten();
        self.regions[index].owed = (0..LASTING).filter_map(|key| Some((key, held(key)?))).collect();
    }

    /// Checks that each region has the writes that it claims to have seen and, if it claims to be complete, those that
    /// all others held.
    fn check_claims(&self) {
        for region in &self.regions {
            for (key, stamp) in region.owed.iter().filter(|_| region.links.is_complete()) {
                let held = region.read(*key, self.now).map(|(stamp, _)| stamp);
                assert!(held >= Some(*stamp), "{} is complete without key {key}", region.index);
            }
            let minima = region.store.seen_minima(region.now(self.now));
            for other in &self.regions {
                let seen = minima.at(other.store.origin());
                for (key, stamp) in other.written.iter().filter(|(_, stamp)| stamp.time <= seen) {
                    let held = region.read(*key, self.now).map(|(stamp, _)| stamp);
                    assert!(held >= Some(*stamp), "{} has not seen key {key} of {}", region.index, other.index);
                }
            }
        }
    }

    fn differences(&self) -> usize {
        let same = |key: &u32| {
            let first = self.regions[0].read(*key, self.now);
            self.regions[1..].iter().all(|region| region.read(*key, self.now) == first)
        };
        (0..KEYS).filter(|key| !same(key)).count()
    }

    fn is_settled(&self) -> bool {
        let is_near = |region: &Region| {
            let now = region.now(self.now);
            let minima = region.store.seen_minima(now);
            // The limit is a heartbeat, the latency, some steps, and the difference between the clocks; around a cut
            // link it is doubled.
            let ways = if self.cut.is_empty() { 1 } else { 2 };
            let most = ways * (HEARTBEAT + WAY + 5 * STEP) + Duration::from_millis(200);
            let others = (0..self.regions.len()).filter(|other| *other != region.index);
            let lag = |other| region.links.lag(&region.store, &minima, region_id(other), region.born, now);
            others.map(lag).all(|lag| lag <= most)
        };
        self.regions.iter().all(|region| region.links.is_complete() && is_near(region)) && self.differences() == 0
    }

    /// Returns everything that clients can read.
    fn digest(&self) -> Vec<Option<(Stamp, Vec<u8>)>> {
        self.regions.iter().flat_map(|region| (0..KEYS).map(|key| region.read(key, self.now))).collect()
    }
}

/// The writes of a region, for another one.
struct Writes<'a> {
    store: &'a Store,
    links: &'a mut Links<usize>,
    to: usize,
}

impl Source for Writes<'_> {
    fn begin_feed(&mut self, want: Want, consumer: Origin) -> Option<Feed> {
        want.feed(self.store, consumer)
    }

    fn handle_event(&mut self, event: SenderEvent, sender: &mut Sender) {
        handle_sender_event(&event, region_id(self.to), sender, self.store);
    }

    fn report(&mut self, sender: &mut Sender, now: Now) -> Duration {
        sender.set_row(self.links.row(self.store, now));
        HEARTBEAT
    }

    fn fill(&mut self, feed: &mut Feed, sender: &mut Sender, now: Now) {
        fill(feed, sender, self.store, now);
    }
}

/// A region that applies what arrives on a wire.
struct Applying<'a> {
    store: &'a Store,
    links: &'a mut Links<usize>,
    stream: &'a mut Incoming,
    /// The index of the wire.
    index: usize,
    from: usize,
    /// The wires whose streams this one replaces.
    displaced: Vec<usize>,
}

impl Sink for Applying<'_> {
    fn handle_event(&mut self, event: ReceiverEvent, receiver: &mut Receiver, now: Now) {
        let Self { store, links, stream, index, from, displaced } = self;
        stream.handle_event(&event, receiver, store, links, now);
        if let ReceiverEvent::Greeted(hello) = event {
            match links.admit(store, (NAMES[*from], region_id(*from)), &hello, *index, now) {
                Ok(welcomed) => {
                    displaced.extend(welcomed.displaced.iter().map(|former| former.end));
                    stream.admitted(receiver, store, (welcomed.id, welcomed.wish), &hello.claim.slots, now);
                }
                Err(refusal) => receiver.refuse(refusal),
            }
        }
    }

    fn apply<'i>(
        &mut self,
        items: impl Iterator<Item = Result<FeedItem<'i>, BodyError>>,
        receiver: &mut Receiver,
        now: Now,
    ) -> Result<(), StreamEnd> {
        let (id, matrix) = (self.stream.id().unwrap(), self.store.matrix());
        for item in items {
            let item = self.stream.vet(receiver, self.store, &matrix, item.unwrap())?;
            let claim = self.stream.take(receiver, self.store, &item, now)?;
            claim.iter().for_each(|claim| self.links.claimed(self.store, id, claim));
        }
        Ok(())
    }

    fn applied(&mut self, applied: Applied) {
        self.stream.applied(applied, self.store, self.links);
    }

    fn answer(&mut self, receiver: &mut Receiver, now: Now) -> Result<(), StreamEnd> {
        self.stream.poll_wish(receiver, self.store, self.links, now);
        self.stream.tell_row(receiver, self.store, self.links, now);
        Ok(())
    }
}

fn take_due(queue: &mut VecDeque<(Duration, Vec<u8>)>, now: Duration, buffer: &mut Vec<u8>) {
    while let Some((_, bytes)) = queue.pop_front_if(|(due, _)| *due <= now) {
        buffer.extend_from_slice(&bytes);
    }
}

/// Runs a seed. Returns what clients can read at the end.
fn run(seed: u64) -> Vec<Option<(Stamp, Vec<u8>)>> {
    let mut world = World::new(seed);
    for turn in 0..1_500 {
        if world.random.random_ratio(1, 5) {
            world.chaos();
        }
        if seed % 2 == 1 && turn % 200 < 100 {
            world.keep_busy(0);
        }
        world.step();
        if turn % 50 == 0 {
            world.check_claims();
        }
    }
    world.cut.clear();
    if world.regions.len() == 3 && world.random.random_ratio(1, 3) {
        // One direction stays cut, so its records have to be relayed.
        world.cut_off((0, 2));
    }
    world.regions.iter_mut().for_each(|region| region.ahead = Duration::ZERO);
    // Time for the longest back-off, a silent half-open connection, and the refill's patience.
    let mut left = 20_000;
    while !world.is_settled() {
        for _ in 0..50 {
            world.step();
        }
        left -= 50;
        assert!(left > 0, "not settled: {} keys differ", world.differences());
    }
    world.check_claims();
    world.digest()
}

#[test]
fn regions_converge_after_random_failures() {
    let seeds = match std::env::var("SEED") {
        Ok(seed) => vec![seed.parse().unwrap()],
        Err(_) => (0..std::env::var("SEEDS").map_or(24, |count| count.parse().unwrap())).collect(),
    };
    for seed in seeds {
        let outcome = std::panic::catch_unwind(|| run(seed));
        if let Err(panic) = outcome {
            eprintln!("seed {seed}; SEED={seed} cargo test -p meridian-geo-link-core --test simulation");
            std::panic::resume_unwind(panic);
        }
    }
}

#[test]
fn heartbeats_slow_down_without_writes_and_one_write_restores_them_in_all_regions() {
    for seed in 0..4 {
        let mut world = World { asks: false, ..World::new(seed) };
        world.batches_in(2 * IDLE_AFTER);
        assert!(world.batches_in(4 * IDLE_HEARTBEAT).iter().all(|batches| *batches == 4), "seed {seed}");
        world.batches_in(IDLE_HEARTBEAT / 5);
        world.regions[0].write(1, false, 7, world.now);
        world.batches_in(WAY + 2 * STEP);
        assert_eq!(world.differences(), 0, "seed {seed}");
        assert!(world.batches_in(4 * HEARTBEAT).iter().all(|batches| *batches >= 3), "seed {seed}");
        assert!(world.is_settled(), "seed {seed}");
    }
}

#[test]
fn busy_link_sends_records_at_once_and_new_watermarks_at_intervals() {
    let mut world = World { asks: false, ..World::new(1) };
    world.batches_in(IDLE_AFTER / 2);
    let seen = |world: &World| {
        let [source, peer, ..] = &world.regions[..] else { unreachable!() };
        peer.store.seen_minima(peer.now(world.now)).at(source.store.origin())
    };
    let mut times: Vec<_> = (0..300)
        .map(|_| {
            world.keep_busy(0);
            world.step();
            world.check_claims();
            seen(&world)
        })
        .skip(100)
        .collect();
    times.dedup();
    assert!(times.len() >= 10 && times.is_sorted_by(|one, next| next.since(*one).abs_diff(WATERMARKS_INTERVAL) < STEP));
    let last = world.regions[0].store.last_stamp();
    world.batches_in(WAY + 2 * STEP);
    assert!(world.differences() == 0 && seen(&world) >= last, "the end of the writes is reported at once");
}

#[test]
fn run_is_determined_by_its_seed() {
    assert!(run(7) == run(7), "two runs of one seed differ");
}

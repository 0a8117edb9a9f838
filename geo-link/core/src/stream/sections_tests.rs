//! Tests streams whose batches have sections, between two stores with real threads.

use std::{thread, time::Duration};

use clock::{Incarnation, Now, Origin, RegionId, Stamp, Time};
use node_protocol::slot::{Slot, SlotRange};
use node_store::{Crew, Feed, FeedItem, Intake, Record, Scope, SeenTable, State, Store, StoreOptions};

use crate::{
    limits::{FRAME_BYTES_MAX, FRAME_OVERHEAD_MAX, LARGE_ITEM_BYTES, PROTOCOL_VERSION, SECTIONS_SINCE},
    link::fill,
    stream::{
        BodyError, BodyWriter, Envelope, Extras, Inbox, Malformed, Packer, Receiver, ReceiverEvent, ReceiverOptions,
        Section, Sender, SenderOptions, TimeRange, Unpacker, Want,
    },
};

const START: Now = Now { wall: Time::from_unix_ms(1_800_000_000_000), monotonic: Duration::from_secs(100) };
/// What one thread takes for a batch.
const QUICK: Duration = Duration::from_micros(500);
const KEYS: usize = 20_000;

#[test]
fn backlog_arrives_whole_in_sections_before_its_watermark() {
    // With the short log, the keys come in scans.
    for log_records in [1 << 16, 64] {
        let mut link = Link::new(log_records, options(), FRAME_BYTES_MAX);
        link.write(0..KEYS, 100);
        link.drain(QUICK);
        assert!(link.in_sections > KEYS / 2, "{} items were in sections", link.in_sections);
        link.assert_has(0..KEYS, 100);
        assert_eq!(link.intake.tally().applied, KEYS as u64);
        assert_eq!(link.intake.tally().stale, 0, "nothing is sent twice");
    }
}

#[test]
fn stream_that_keeps_up_goes_back_to_one_thread() {
    let mut link = Link::new(1 << 16, options(), FRAME_BYTES_MAX);
    link.write(0..KEYS, 100);
    link.drain(QUICK);
    link.write(0..100, 99);
    link.drain(Duration::from_millis(1));
    link.in_sections = 0;
    for round in 0..20 {
        link.write(0..100, round);
        link.drain(Duration::from_millis(1));
        link.assert_has(0..100, round);
    }
    assert_eq!(link.in_sections, 0);
}

#[test]
fn surge_makes_batches_wait_until_they_are_large_enough_for_sections() {
    for (each_ms, is_surge) in [(100, false), (400, true)] {
        let (mut link, mut written) = (Link::new(1 << 16, options(), FRAME_BYTES_MAX), 0);
        for _ in 0..100 {
            link.now = link.now.after(Duration::from_millis(1));
            link.write(written..written + each_ms, 10);
            written += each_ms;
            link.sender.handle_news(link.now);
            while link.sender.poll_items(link.now) {
                fill(&mut link.feed, &mut link.sender, &link.from, link.now, |_, seen| seen);
                link.exchange();
            }
        }
        assert!(if is_surge { link.in_sections > written / 2 } else { link.in_sections == 0 }, "{}", link.in_sections);
        link.drain(QUICK);
        link.assert_has(0..written, 10);
    }
}

#[test]
fn thin_link_and_older_peer_get_no_sections() {
    let older = SenderOptions { versions: 3..=SECTIONS_SINCE - 1, ..options() };
    for (options, pause) in [(options(), Duration::from_millis(50)), (older, QUICK)] {
        let mut link = Link::new(1 << 16, options, FRAME_BYTES_MAX);
        link.write(0..KEYS, 100);
        link.drain(pause);
        link.assert_has(0..KEYS, 100);
        assert_eq!(link.in_sections, 0);
    }
}

#[test]
fn sections_that_exceed_a_frame_together_are_sent_apart() {
    let (always, length) = (SenderOptions { sections_from: 0, ..options() }, 300_000);
    let mut link = Link::new(1 << 16, always, FRAME_OVERHEAD_MAX / 2 + length + 1_000);
    link.write(0..40, length);
    link.drain(QUICK);
    link.assert_has(0..40, length);
    assert!(link.in_sections >= 40);
}

#[test]
fn large_value_in_a_section_is_overtaken() {
    let options = SenderOptions { sections_from: 0, large_item_bytes: Some(LARGE_ITEM_BYTES), ..options() };
    let (mut link, mut random) = (Link::new(1 << 16, options, FRAME_BYTES_MAX), 1_u64);
    let noise =
        (0..1 << 20).map(|_| (random = random.wrapping_mul(6_364_136_223_846_793_005) + 1, random >> 56).1 as u8);
    write(&link.from, b"large", &noise.collect::<Vec<_>>(), link.now);
    link.write(0..10, 100);
    // The large value can fill the first poll. Its fragments take sixteen batches.
    (0..3).for_each(|_| link.turn(QUICK));
    assert!((0..10).all(|key| length_at(&link.to, key.to_string().as_bytes()) == Some(100)));
    assert_eq!(length_at(&link.to, b"large"), None);
    link.drain(QUICK);
    assert_eq!(length_at(&link.to, b"large"), Some(1 << 20));
}

#[test]
fn section_with_an_item_of_other_slots_is_refused() {
    let (slot, watermark) = (Slot::of(b"key").number(), FeedItem::Watermark { origin: origin(1), time: START.wall });
    for (slots, item) in [(0..slot, delete()), (slot + 1..16_384, delete()), (0..16_384, watermark)] {
        let section = section(slots, &item).open().unwrap();
        assert_eq!(section.items().next(), Some(Err(BodyError::Section)));
    }
    assert_eq!(section(slot..slot + 1, &delete()).open().unwrap().items().next(), Some(Ok(delete())));
}

#[test]
fn sections_that_overlap_or_are_too_large_together_are_refused() {
    let [low, high] = [0..9, 9..99].map(|slots| section(slots, &delete()));
    let raw_bytes = 2 * low.summary().raw_bytes + 9;
    let unpack = |sections: &[Section], raw_bytes_max| {
        Unpacker::new().unpack(&payload(PROTOCOL_VERSION, sections), raw_bytes_max).map(|batch| batch.envelope.range)
    };
    let both = [low.clone(), high.clone()];
    assert_eq!(unpack(&both, raw_bytes), Ok(TimeRange { first: START.wall, last: START.wall }), "a hold sees them");
    assert!(matches!(unpack(&both, raw_bytes - 1), Err(Malformed::RawLength(_))));
    assert_eq!(unpack(&[high, low.clone()], raw_bytes), Err(Malformed::Slots));
    assert_eq!(unpack(&[low, section(8..99, &delete())], raw_bytes), Err(Malformed::Slots));
    assert!(Unpacker::new().unpack(&payload(SECTIONS_SINCE - 1, &both), raw_bytes).is_err());
}

#[test]
fn changed_section_is_refused_or_reads_the_same() {
    let whole = payload(PROTOCOL_VERSION, &[section(0..16_384, &delete())]);
    for (place, bit) in (0..whole.len()).flat_map(|place| (0..8).map(move |bit| (place, bit))) {
        let mut changed = whole.clone();
        changed[place] ^= 1 << bit;
        let Ok(batch) = Unpacker::new().unpack(&changed, 1 << 20) else { continue };
        for section in batch.sections.iter().flat_map(Section::open) {
            assert!(section.items().flatten().all(|item| item == delete()));
        }
    }
}

/// Starts its threads for each run.
struct Threads;

impl Crew for Threads {
    fn threads(&self) -> usize {
        4
    }

    fn run(&self, threads: usize, work: &(dyn Fn() + Sync)) {
        thread::scope(|scope| (0..threads).for_each(|_| _ = scope.spawn(work)));
    }
}

struct Link {
    now: Now,
    from: Store,
    to: Store,
    feed: Feed,
    sender: Sender,
    receiver: Receiver,
    intake: Intake,
    frame_bytes_max: usize,
    /// The number of items that have arrived in sections.
    in_sections: usize,
}

impl Link {
    fn new(log_records: usize, options: SenderOptions, frame_bytes_max: usize) -> Self {
        let [from, to] = [(1, 2, 16), (2, 1, 4)].map(|(own, peer, stripes)| {
            let (origin, start, peers) = (origin(own), Time::ZERO, vec![origin(peer).region()]);
            let store = Store::new(&StoreOptions { origin, start, peers, stripes, log_records, hash_seed: 1 });
            store.set_crew(Threads);
            store
        });
        let feed = Feed::resume(&from, Scope::Region(origin(1).region()), origin(2), SeenTable::new(SlotRange::ALL));
        let receiver = ReceiverOptions { frame_bytes_max, ..ReceiverOptions::new(origin(2), Time::ZERO) };
        let (mut sender, receiver) = (Sender::new(options), Receiver::new(receiver, START));
        sender.dial(START);
        sender.handle_connected(START);
        let intake = Intake::of_region(None);
        let mut link = Self { now: START, from, to, feed, sender, receiver, intake, frame_bytes_max, in_sections: 0 };
        link.exchange();
        link
    }

    fn write(&mut self, keys: std::ops::Range<usize>, length: usize) {
        keys.for_each(|key| write(&self.from, key.to_string().as_bytes(), &vec![b'v'; length], self.now));
    }

    /// Sends batches with this pause before each, until the receiver has a watermark beyond all writes.
    fn drain(&mut self, pause: Duration) {
        let written = (0..self.from.stripes()).map(|index| self.from.lock(index).issued()).max().unwrap();
        for _ in 0..1_000 {
            self.turn(pause);
            if self.to.seen_table(self.now).minima().at(origin(1)) >= written {
                return;
            }
        }
        panic!("no watermark has come");
    }

    fn turn(&mut self, pause: Duration) {
        self.now = self.now.after(pause);
        if self.sender.takes_items() {
            self.sender.hurry(self.now);
            fill(&mut self.feed, &mut self.sender, &self.from, self.now, |_, seen| seen);
        }
        self.exchange();
    }

    /// Passes on what each end has to send.
    fn exchange(&mut self) {
        let (now, mut inbox) = (self.now, Inbox::new(self.frame_bytes_max));
        self.sender.poll_transmit(now, inbox.buffer());
        while let Some((kind, payload)) = inbox.next_frame().unwrap() {
            self.receiver.handle_frame(now, kind, payload).unwrap();
            if let Some(ReceiverEvent::Greeted(_)) = self.receiver.poll_event() {
                self.receiver.welcome(now, Want::Resume(SeenTable::new(SlotRange::ALL)));
            }
            let Some(mut batch) = self.receiver.poll_batch(now) else { continue };
            let sections = batch.take_sections(usize::MAX);
            self.in_sections += sections.iter().map(|section| section.summary().count).sum::<usize>();
            self.receiver.take_sections(&sections, &mut self.intake, &self.to, now, &|item| Ok(item)).unwrap();
            for item in batch.items() {
                self.intake.take(&self.to, &item.unwrap(), self.receiver.sender_seen(), now).unwrap();
            }
            self.receiver.applied(now, batch);
        }
        self.receiver.poll_transmit(now, inbox.buffer());
        while let Some((kind, payload)) = inbox.next_frame().unwrap() {
            self.sender.handle_frame(now, kind, payload).unwrap();
        }
    }

    fn assert_has(&self, keys: std::ops::Range<usize>, length: usize) {
        keys.for_each(|key| assert_eq!(length_at(&self.to, key.to_string().as_bytes()), Some(length), "key {key}"));
    }
}

fn origin(region: u8) -> Origin {
    Origin::new(RegionId::new(region).unwrap(), Incarnation::FIRST)
}

fn options() -> SenderOptions {
    SenderOptions::new("a", origin(1), Time::ZERO)
}

fn write(store: &Store, key: &[u8], value: &[u8], now: Now) {
    let at = store.address(key);
    store.lock(store.stripe_of(at.slot)).write(at, key, value, None, now.wall).unwrap();
}

fn length_at(store: &Store, key: &[u8]) -> Option<usize> {
    let at = store.address(key);
    store.lock(store.stripe_of(at.slot)).peek(at, key, START.wall).map(|found| found.value.len())
}

fn delete() -> FeedItem<'static> {
    let record = Record { key: b"key", stamp: Stamp { time: START.wall, origin: origin(1) }, state: State::Tombstone };
    FeedItem::Record { slot: Slot::of(b"key"), record }
}

fn section(slots: std::ops::Range<u16>, item: &FeedItem<'_>) -> Section {
    let mut body = BodyWriter::new();
    body.push(item);
    Section::of(SlotRange::new(slots).unwrap(), &mut body).unwrap()
}

/// Returns the payload of a batch that has only these sections.
fn payload(version: u16, sections: &[Section]) -> Vec<u8> {
    let (origin, sent, range) = (origin(1), START.wall, TimeRange::EMPTY);
    let envelope =
        Envelope { version, origin, epoch: 1, sequence: 1, round: 1, sent, range, seen: None, dates: Vec::new() };
    let mut inbox = Inbox::new(1 << 20);
    Packer::new().pack_with(&envelope, &mut BodyWriter::new(), Extras { fragment: &[], sections }, inbox.buffer());
    inbox.next_frame().unwrap().unwrap().1.to_vec()
}

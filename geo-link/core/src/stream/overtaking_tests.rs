//! Tests of overtaking, with both ends of a stream and a line of limited rate between them.

use std::{collections::VecDeque, time::Duration};

use clock::{Incarnation, Now, Origin, RegionId, Stamp, Time};
use node_protocol::slot::{Slot, SlotRange};
use node_store::{FeedItem, Flush, Polled, Record, SeenTable, State};

use crate::{
    limits::{FRAME_BYTES_MAX, LARGE_ITEM_BYTES},
    stream::{Inbox, Message, Parcel, Receiver, ReceiverEvent, ReceiverOptions, Sender, SenderOptions, Want},
};

const MS: Duration = Duration::from_millis(1);
const START: Now = Now { wall: Time::from_unix_ms(1_800_000_000_000), monotonic: Duration::ZERO };
const DELAY: Duration = Duration::from_millis(50);
/// 10 Mbit/s.
const THIN: u32 = 1_250_000;

fn origin(region: u8) -> Origin {
    Origin::new(RegionId::new(region).unwrap(), Incarnation::FIRST)
}

fn noise(bytes: usize) -> Vec<u8> {
    (0..bytes as u64).map(|place| xxhash_rust::xxh3::xxh3_64(&place.to_le_bytes()) as u8).collect()
}

struct Link {
    now: Now,
    sender: Sender,
    receiver: Receiver,
    bytes_per_second: u32,
    delay: Duration,
    /// When the line has sent all that it was given.
    free: Duration,
    /// Frames on their way to the receiver and to the sender, each with the time of its arrival.
    ways: [VecDeque<(Duration, Vec<u8>)>; 2],
    /// What has arrived, and when: keys, `flush`, `watermark` and `message`.
    arrived: Vec<(String, Duration)>,
}

impl Link {
    fn new(bytes_per_second: u32) -> Self {
        let options = SenderOptions::new("a", origin(1), START.wall);
        let mut sender = Sender::new(SenderOptions { large_item_bytes: Some(LARGE_ITEM_BYTES), ..options });
        sender.handle_connected(START);
        let receiver = Receiver::new(ReceiverOptions::new(origin(2), START.wall), START);
        let (ways, arrived) = Default::default();
        let mut link =
            Self { now: START, sender, receiver, bytes_per_second, delay: DELAY, free: Duration::ZERO, ways, arrived };
        link.run(3 * DELAY);
        link.write(&[]);
        link.run(3 * DELAY);
        link.arrived.clear();
        link
    }

    /// Sends these records and a watermark, as one poll of a feed does.
    fn write(&mut self, records: &[(&str, &[u8])]) {
        while !self.sender.takes_items() {
            self.run(MS);
        }
        let stamp = Stamp { time: self.now.wall, origin: origin(1) };
        for (key, bytes) in records {
            let record = Record { key: key.as_bytes(), stamp, state: State::Value { bytes, expiry: None } };
            self.sender.push(&match *key {
                "flush" => FeedItem::Flush { slots: SlotRange::ALL, flush: Flush { database: None, stamp } },
                _ => FeedItem::Record { slot: Slot::of(record.key), record },
            });
        }
        self.sender.push(&FeedItem::Watermark { origin: stamp.origin, time: stamp.time });
        self.sender.fed(self.now, Polled::Drained);
    }

    /// Sends a large record, and a small one every 100 ms until that has arrived. Returns how long they have taken.
    fn transfer(&mut self, bytes: usize) -> (Duration, Vec<Duration>) {
        self.arrived.clear();
        let (began, mut written) = (self.now.monotonic, Vec::new());
        self.write(&[("large", &noise(bytes))]);
        while !self.arrived.iter().any(|(name, _)| name == "large") {
            assert!(written.len() < 300, "the large record does not arrive");
            self.run(100 * MS);
            let key = format!("small{}", written.len());
            self.write(&[(&key, b"value")]);
            written.push((key, self.now.monotonic));
        }
        self.run(1_000 * MS);
        assert!(self.arrival("watermark") >= self.arrival("large"));
        (self.arrival("large") - began, written.iter().map(|(key, at)| self.arrival(key) - *at).collect())
    }

    fn run(&mut self, time: Duration) {
        for _ in 0..time.as_millis() {
            let (now, mut has_sent) = (self.now, true);
            while has_sent {
                let mut out = Vec::new();
                has_sent = self.sender.poll_transmit(now, &mut out).is_some();
                let takes = Duration::from_secs(out.len() as u64) / self.bytes_per_second;
                self.free = self.free.max(now.monotonic) + takes;
                self.ways[0].push_back((self.free + self.delay, out));
            }
            self.receive();
            let (mut out, mut inbox) = (Vec::new(), self.inbox(1));
            self.receiver.poll_transmit(now, &mut out);
            self.ways[1].push_back((now.monotonic + self.delay, out));
            while let Some((kind, payload)) = inbox.next_frame().unwrap() {
                self.sender.handle_frame(now, kind, payload).unwrap();
            }
            self.now = now.after(MS);
        }
    }

    fn inbox(&mut self, way: usize) -> Inbox {
        let mut inbox = Inbox::new(FRAME_BYTES_MAX);
        while let Some((_, bytes)) = self.ways[way].pop_front_if(|(at, _)| *at <= self.now.monotonic) {
            inbox.buffer().extend(bytes);
        }
        inbox
    }

    fn receive(&mut self) {
        let (now, mut inbox) = (self.now, self.inbox(0));
        while let Some((kind, payload)) = inbox.next_frame().unwrap() {
            self.receiver.handle_frame(now, kind, payload).unwrap();
            if let Some(ReceiverEvent::Greeted(_)) = self.receiver.poll_event() {
                self.welcome();
            }
            if let Some(batch) = self.receiver.poll_batch(now) {
                for item in batch.items().map(Result::unwrap) {
                    self.receiver.check(&item).unwrap();
                    let name = match item {
                        FeedItem::Record { record, .. } => String::from_utf8_lossy(record.key).into_owned(),
                        FeedItem::Flush { .. } => "flush".to_owned(),
                        _ => "watermark".to_owned(),
                    };
                    self.arrived.push((name, now.monotonic));
                }
                self.receiver.applied(now, batch);
            }
            self.arrived.extend(self.receiver.poll_parcel(now).map(|_| ("message".to_owned(), now.monotonic)));
        }
    }

    fn welcome(&mut self) {
        self.receiver.welcome(self.now, Want::Resume(SeenTable::new(SlotRange::ALL)));
    }

    fn order(&self) -> String {
        self.arrived.iter().map(|(name, _)| &**name).collect::<Vec<_>>().join(" ")
    }

    fn arrival(&self, name: &str) -> Duration {
        self.arrived.iter().find(|(it, _)| it == name).unwrap().1
    }
}

#[test]
fn small_records_pass_a_large_one_on_a_thin_link_which_stays_busy() {
    let mut link = Link::new(THIN);
    let (took, waits) = link.transfer(5 * THIN as usize);
    assert!(took < 5_500 * MS, "{took:?}");
    // The first fragments leave before the rate is known.
    assert!(waits.iter().all(|wait| *wait < DELAY + 250 * MS), "{waits:?}");
    assert!(waits[5..].iter().all(|wait| *wait < DELAY + 100 * MS), "{waits:?}");
}

#[test]
fn large_records_soon_take_one_trip_on_a_wide_link() {
    let mut link = Link::new(100 * THIN);
    let took = [500_000; 2].map(|bytes| link.transfer(bytes).0);
    assert!(took[0] < 3 * DELAY + 10 * MS && took[1] < DELAY + 10 * MS, "{took:?}");
}

#[test]
fn one_transfer_is_enough_to_notice_that_a_link_has_become_thin() {
    let mut link = Link::new(1_000 * THIN);
    (0..4).for_each(|_| _ = link.transfer(3_000_000));
    link.bytes_per_second = THIN;
    let [_, (took, waits)] = [3_000_000; 2].map(|bytes| link.transfer(bytes));
    assert!(took < 2_700 * MS && waits.iter().all(|wait| *wait < DELAY + 100 * MS), "{took:?} {waits:?}");
}

#[test]
fn longer_route_is_not_taken_for_a_queue_for_long() {
    let mut link = Link::new(100 * THIN);
    // No round trip of the new route is known when the transfer begins.
    link.delay = 5 * DELAY;
    let (took, _) = link.transfer(8_000_000);
    assert!(took < 20 * 2 * link.delay, "{took:?}");
}

#[test]
fn slots_flushes_watermarks_and_messages_keep_their_order() {
    let (mut link, large) = (Link::new(THIN), noise(1_000_000));
    link.write(&[("{a}before", b"1"), ("{a}large", &large), ("beside", b"2")]);
    link.run(10 * MS);
    link.write(&[("{a}after", b"3"), ("other", b"4")]);
    link.sender.post(Parcel::of(Message { is_sharded: false, channel: b"channel", payload: b"5" }));
    link.run(10 * MS);
    link.write(&[("flush", b""), ("last", b"6")]);
    link.run(2_000 * MS);
    assert_eq!(
        link.order(),
        "beside other {a}before {a}large watermark {a}after watermark flush last watermark message"
    );
}

#[test]
fn fragments_of_an_earlier_round_are_dropped() {
    let (mut link, large) = (Link::new(THIN), noise(1_000_000));
    link.write(&[("dropped", &large)]);
    link.run(200 * MS);
    link.welcome();
    link.run(2 * DELAY);
    link.write(&[("again", &large[1..])]);
    link.run(2_000 * MS);
    assert_eq!(link.order(), "again watermark");
}

#[test]
fn first_body_leaves_whole_when_too_much_waits_behind_it() {
    let (mut link, large) = (Link::new(THIN), noise(3_000_000));
    let counts = ["first", "second", "third", "fourth"].map(|key| {
        link.write(&[(key, &large)]);
        link.sender.poll_transmit(link.now, &mut Vec::new()).map_or(0, |packed| packed.count)
    });
    assert_eq!(counts, [0, 0, 0, 2]);
}

//! Tests of overtaking, with both ends of a stream and a line of limited rate between them.

use std::{collections::VecDeque, time::Duration};

use clock::{Incarnation, Now, Origin, RegionId, Stamp, Time};
use node_core::{
    slot::{Slot, SlotRange},
    store::{FeedItem, Flush, Polled, Record, SeenTable, State},
};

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
        let mut link = Self { now: START, sender, receiver, bytes_per_second, free: Duration::ZERO, ways, arrived };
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

    fn run(&mut self, time: Duration) {
        for _ in 0..time.as_millis() {
            let (now, mut has_sent) = (self.now, true);
            while has_sent {
                let mut out = Vec::new();
                has_sent = self.sender.poll_transmit(now, &mut out).is_some();
                let takes = Duration::from_secs(out.len() as u64) / self.bytes_per_second;
                self.free = self.free.max(now.monotonic) + takes;
                self.ways[0].push_back((self.free + DELAY, out));
            }
            self.receive();
            let (mut out, mut inbox) = (Vec::new(), self.inbox(1));
            self.receiver.poll_transmit(now, &mut out);
            self.ways[1].push_back((now.monotonic + DELAY, out));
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
    let (mut link, large) = (Link::new(THIN), noise(5 * THIN as usize));
    let (began, mut written) = (link.now.monotonic, Vec::new());
    link.write(&[("large", &large)]);
    for number in 0..60 {
        link.run(100 * MS);
        written.push((format!("small{number}"), link.now.monotonic));
        link.write(&[(&written[number].0, b"value")]);
    }
    link.run(200 * MS);
    let longest = written.iter().map(|(key, at)| link.arrival(key) - *at).max().unwrap();
    assert!(longest < DELAY + 100 * MS, "{longest:?}");
    assert!(link.arrival("large") - began < 5_500 * MS, "{:?}", link.arrival("large") - began);
    assert!(link.arrival("watermark") >= link.arrival("large"));
}

#[test]
fn large_records_soon_take_one_trip_on_a_wide_link() {
    let (mut link, large, mut took) = (Link::new(100 * THIN), noise(500_000), Duration::ZERO);
    for number in 0..3 {
        let (key, began) = (format!("large{number}"), link.now.monotonic);
        link.write(&[(&key, &large)]);
        link.run(1_000 * MS);
        took = link.arrival(&key) - began;
    }
    assert!(took < DELAY + 10 * MS, "{took:?}");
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

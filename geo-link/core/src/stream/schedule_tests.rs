//! When the sending end of a link sends what, with a real store and feed. The peer acknowledges each batch at once.

use std::time::Duration;

use clock::{Incarnation, Now, Origin, RegionId, Stamp, Time};
use node_protocol::slot::{Slot, SlotRange};
use node_store::{Feed, FeedItem, Intake, Polled, Record, Seen, SeenTable, State, Store, StoreOptions};

use crate::{
    limits::{BUSY_RECORDS, FRAME_BYTES_MAX, IDLE_AFTER, WATERMARKS_INTERVAL},
    link::{fill, handle_sender_event},
    stream::{
        Ack, FrameKind, Inbox, Sender, SenderEvent, SenderOptions, SendingEnd, Source, Unpacker, Want, Welcome,
        schedule::{Schedule, next_stretch},
    },
};

const START: Now = Now { wall: Time::from_unix_ms(1_800_000_000_000), monotonic: Duration::from_secs(1) };
const STEP: Duration = Duration::from_millis(1);
const HEARTBEAT: Duration = Duration::from_millis(50);
const IDLE_HEARTBEAT: Duration = Duration::from_millis(500);

#[test]
fn heartbeats_slow_down_without_writes_and_one_write_of_any_region_restores_them() {
    for is_own in [true, false] {
        let mut link = Link::new();
        link.batches_in(2 * IDLE_AFTER);
        assert_eq!(link.batches_in(4 * IDLE_HEARTBEAT), 4);
        link.batches_in(IDLE_HEARTBEAT / 5);
        if is_own {
            link.write(1);
        } else {
            let (stamp, state) = (Stamp { time: link.now.wall, origin: origin(2) }, State::Tombstone);
            let item = FeedItem::Record { slot: Slot::of(b"k"), record: Record { key: b"k", stamp, state } };
            Intake::of_region(None).take(&link.store, &item, &Seen::new(), link.now).unwrap();
        }
        link.batches_in(STEP);
        assert_eq!(link.unsent, []);
        assert!(link.batches_in(4 * HEARTBEAT) >= 3, "own write: {is_own}");
    }
}

#[test]
fn busy_link_sends_records_at_once_and_new_watermarks_at_intervals() {
    let mut link = Link::new();
    link.batches_in(IDLE_AFTER / 2);
    let mut times: Vec<_> = (0..300)
        .map(|_| {
            link.write(2 * BUSY_RECORDS);
            link.batches_in(STEP);
            assert_eq!(link.unsent, []);
            link.watermark
        })
        .skip(100)
        .collect();
    times.dedup();
    assert!(times.len() >= 10 && times.is_sorted_by(|one, next| next.since(*one).abs_diff(WATERMARKS_INTERVAL) < STEP));
    link.batches_in(2 * STEP);
    assert!(link.watermark >= link.store.last_stamp(), "the end of the writes is reported at once");
}

#[test]
fn slow_writes_share_a_watermark_and_the_last_one_gets_a_heartbeat() {
    let options = SenderOptions { watermark_delay: 10 * STEP, ..SenderOptions::new("a", origin(1), START.wall) };
    let mut schedule = Schedule::new(&options, Duration::ZERO);
    schedule.note_polled(START, Polled::Drained, 0);
    let repeats = [1, 5, 9, 13, 17].map(|ms| {
        let now = START.after(ms * STEP);
        let repeats = schedule.is_between_watermarks(now);
        schedule.note_change(now);
        schedule.note_polled(now, Polled::Drained, 1);
        repeats
    });
    assert_eq!(repeats, [false, true, true, false, true]);
    assert_eq!(schedule.due(), START.monotonic + 13 * STEP + WATERMARKS_INTERVAL);
    schedule.hurry(START.after(18 * STEP));
    assert!(!schedule.is_between_watermarks(START.after(18 * STEP)), "a client waits");
}

#[test]
fn first_waiting_client_gets_a_batch_at_once_and_later_ones_share_one() {
    let options = SenderOptions::new("a", origin(1), START.wall);
    let (mut schedule, [first, second]) =
        (Schedule::new(&options, START.monotonic), [1, 2].map(|it| START.after(STEP / 4 * it)));
    schedule.note_polled(START, Polled::Drained, 1);
    schedule.handle_awaited(first);
    assert_eq!(schedule.due(), first.monotonic);
    schedule.note_polled(first, Polled::Drained, 0);
    schedule.handle_awaited(second);
    assert_eq!(schedule.due(), first.monotonic + options.batch_delay);
}

#[test]
fn stretch_rises_quickly_while_workers_wait_and_falls_slowly() {
    let mut stretch = 1;
    let stretches = [0, 3, 20, 20, 20, 20, 3, 0, 0].map(|percent| {
        stretch = next_stretch(stretch, percent * STEP, 100 * STEP);
        stretch
    });
    assert_eq!(stretches, [1, 1, 2, 4, 8, 8, 8, 7, 6]);
}

#[test]
fn stretch_delays_only_busy_streams_for_which_no_client_waits() {
    for (records, is_awaited, expected) in [(BUSY_RECORDS, false, 20), (BUSY_RECORDS, true, 80), (1, false, 80)] {
        let mut link = Link::new();
        link.batches_in(IDLE_AFTER / 2);
        link.store.settings().set_batch_stretch(4);
        let mut step = || {
            link.write(records);
            if is_awaited {
                link.end.sender.handle_awaited(link.now);
            }
            link.batches_in(STEP)
        };
        let batches: Vec<_> = (0..160).map(|_| step()).collect();
        assert_eq!(batches[80..].iter().sum::<u64>(), expected, "{records} records, awaited: {is_awaited}");
        link.batches_in(5 * STEP);
        assert_eq!(link.unsent, []);
    }
}

#[test]
fn busy_link_does_not_lock_a_stripe_without_news() {
    let link = Link::new();
    let (store, at) = (&link.store, link.store.address(b"k"));
    let mut feed = Want::Resume(SeenTable::new(SlotRange::ALL)).feed(store, origin(2)).unwrap();
    while feed.poll(store, START, usize::MAX, |_| 1) == Polled::More {}
    store.lock(store.stripe_of(at.slot)).write(at, b"k", b"v", None, START.wall).unwrap();
    let (sent, keys) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        let _other = store.lock(1 - store.stripe_of(at.slot));
        scope.spawn(|| {
            feed.poll_records(store, START, usize::MAX, |it| sent.send(it.key().is_some()).map_or(0, |()| 1))
        });
        assert_eq!([(); 2].map(|()| keys.recv_timeout(Duration::from_secs(60))), [Ok(true), Ok(false)]);
    });
}

struct Link {
    now: Now,
    store: Store,
    end: SendingEnd,
    answers: Inbox,
    unpacker: Unpacker,
    /// The writes that no batch has carried yet.
    unsent: Vec<Stamp>,
    /// The latest watermark that was sent.
    watermark: Time,
}

impl Link {
    fn new() -> Self {
        let (start, peers) = (START.wall, vec![origin(2).region()]);
        let store =
            Store::new(&StoreOptions { origin: origin(1), start, peers, stripes: 2, log_records: 1_000, hash_seed: 1 });
        let options = SenderOptions { idle_heartbeat: IDLE_HEARTBEAT, ..SenderOptions::new("a", origin(1), start) };
        let (mut end, mut answers) = (SendingEnd::new(Sender::new(options)), Inbox::new(FRAME_BYTES_MAX));
        end.sender.dial(START);
        end.handle_connected(START);
        let want = Want::Clone(SeenTable::new(SlotRange::ALL));
        Welcome { origin: origin(2), birth: start, frame_bytes_max: 1 << 28, round: 1, want }.put(answers.buffer());
        Self { now: START, store, end, answers, unpacker: Unpacker::new(), unsent: Vec::new(), watermark: Time::ZERO }
    }

    fn write(&mut self, keys: usize) {
        // A write that is overwritten would never be sent.
        for key in (self.unsent.len()..).take(keys).map(|key| key.to_string().into_bytes()) {
            let at = self.store.address(&key);
            let mut stripe = self.store.lock(self.store.stripe_of(at.slot));
            self.unsent.push(stripe.write(at, &key, b"v", None, self.now.wall).unwrap());
        }
    }

    /// Runs for some time. Returns how many batches were sent in it.
    fn batches_in(&mut self, time: Duration) -> u64 {
        let (before, mut sent) = (self.end.sender.sent(), Inbox::new(FRAME_BYTES_MAX));
        for _ in 0..time.as_nanos() / STEP.as_nanos() {
            self.now = self.now.after(STEP);
            self.end.listen(&self.store, self.now);
            self.end.turn(&mut Writes(&self.store), &mut self.answers, Some(sent.buffer()), self.now).unwrap();
            while let Some((kind, payload)) = sent.next_frame().unwrap() {
                if kind == FrameKind::Batch {
                    let batch = self.unpacker.unpack(payload, FRAME_BYTES_MAX).unwrap();
                    batch.items().for_each(|item| self.receive(&item.unwrap()));
                    Ack { sequence: self.end.sender.sent(), ..Ack::default() }.put(self.answers.buffer());
                }
            }
        }
        self.end.sender.sent() - before
    }

    fn receive(&mut self, item: &FeedItem<'_>) {
        match item {
            FeedItem::Record { record, .. } => {
                let place = self.unsent.iter().position(|stamp| *stamp == record.stamp);
                place.into_iter().for_each(|place| _ = self.unsent.remove(place));
            }
            FeedItem::Watermark { origin, time } if *origin == self.store.origin() => {
                assert!(self.unsent.iter().all(|stamp| stamp.time > *time), "a watermark passes an unsent record");
                self.watermark = *time;
            }
            _ => {}
        }
    }
}

struct Writes<'a>(&'a Store);

impl Source for Writes<'_> {
    fn begin_feed(&mut self, want: Want, consumer: Origin) -> Option<Feed> {
        want.feed(self.0, consumer)
    }

    fn handle_event(&mut self, event: SenderEvent, sender: &mut Sender) {
        handle_sender_event(&event, origin(2).region(), sender, self.0);
    }

    fn report(&mut self, _: &mut Sender, _: Now) -> Duration {
        HEARTBEAT
    }

    fn fill(&mut self, feed: &mut Feed, sender: &mut Sender, now: Now) {
        fill(feed, sender, self.0, now, |_, seen| seen);
    }
}

fn origin(region: u8) -> Origin {
    Origin::new(RegionId::new(region).unwrap(), Incarnation::FIRST)
}

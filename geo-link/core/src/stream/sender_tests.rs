//! Tests of the sending end of a link: greeting, sending, waiting and timeouts.

use std::{collections::BTreeSet, time::Duration};

use clock::{Incarnation, Now, Origin, RegionId, Stamp, Time};
use node_protocol::slot::{Slot, SlotRange};
use node_store::{FeedItem, Polled, Record, Seen, SeenTable, State};

use super::{Phase, Sender, SenderEvent, SenderOptions, StreamEnd};
use crate::{
    limits::{LAST_LOOK, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN},
    stream::{Ack, Batch, Echo, FrameKind, Hello, Inbox, Malformed, Refusal, Unpacker, Want, Welcome},
};

const MS: Duration = Duration::from_millis(1);
const START: Now = Now { wall: Time::from_unix_ms(1_800_000_000_000), monotonic: Duration::from_secs(100) };

fn origin(region: u8) -> Origin {
    Origin::new(RegionId::new(region).unwrap(), Incarnation::FIRST)
}

fn sender() -> Sender {
    Sender::new(SenderOptions::new("a", origin(1), START.wall))
}

fn frame(put: impl FnOnce(&mut Vec<u8>)) -> (FrameKind, Vec<u8>) {
    let mut inbox = Inbox::new(1 << 24);
    put(inbox.buffer());
    let (kind, payload) = inbox.next_frame().unwrap().unwrap();
    (kind, payload.to_vec())
}

fn receive(sender: &mut Sender, now: Now, put: impl FnOnce(&mut Vec<u8>)) -> Result<(), Malformed> {
    let (kind, payload) = frame(put);
    sender.handle_frame(now, kind, &payload)
}

fn welcome(sender: &mut Sender, now: Now, want: Want) {
    let welcome = Welcome { origin: origin(2), birth: START.wall, frame_bytes_max: 1 << 28, round: 1, want };
    receive(sender, now, |out| welcome.put(out)).unwrap();
}

fn acknowledge(sender: &mut Sender, now: Now, sequence: u64) -> Result<(), Malformed> {
    receive(sender, now, |out| Ack { sequence, ..Ack::default() }.put(out))
}

fn connect(sender: &mut Sender, now: Now) {
    sender.dial(now);
    sender.handle_connected(now);
}

fn streaming(now: Now) -> Sender {
    let mut sender = sender();
    connect(&mut sender, now);
    welcome(&mut sender, now, Want::Clone(SeenTable::new(SlotRange::ALL)));
    drain_events(&mut sender);
    sender.poll_transmit(now, &mut Vec::new());
    sender
}

fn drain_events(sender: &mut Sender) -> Vec<SenderEvent> {
    std::iter::from_fn(|| sender.poll_event()).collect()
}

fn ended(sender: &mut Sender) -> Option<StreamEnd> {
    drain_events(sender).into_iter().find_map(|event| match event {
        SenderEvent::Ended(end) => Some(end),
        _ => None,
    })
}

/// Acts as a feed that contains only one record with `value`.
fn feed(sender: &mut Sender, now: Now, value: &[u8]) {
    let stamp = Stamp { time: now.wall, origin: origin(1) };
    let record = Record { key: b"key", stamp, state: State::Value { bytes: value, expiry: None } };
    sender.push(&FeedItem::Record { slot: Slot::of(b"key"), record });
    sender.fed(now, Polled::Drained);
}

fn sent(sender: &mut Sender, now: Now) -> Option<Batch> {
    let mut out = Vec::new();
    sender.poll_transmit(now, &mut out)?;
    let (_, payload) = frame(|buffer| buffer.extend_from_slice(&out));
    Some(Unpacker::new().unpack(&payload, 1 << 28).unwrap())
}

#[test]
fn first_write_after_a_pause_is_sent_at_once_and_the_next_after_the_delay() {
    let mut sender = streaming(START);
    assert!(sender.poll_items(START));
    sender.fed(START, Polled::Drained);
    sender.poll_transmit(START, &mut Vec::new());
    let idle = START.after(20 * MS);
    assert!(!sender.poll_items(idle) && sender.wants_news());
    sender.handle_news(idle);
    assert!(sender.poll_items(idle) && !sender.wants_news());
    feed(&mut sender, idle, b"1");
    assert_eq!(sent(&mut sender, idle).unwrap().items().count(), 1);
    let soon = idle.after(MS / 4);
    sender.handle_news(soon);
    assert!(!sender.poll_items(soon));
    assert_eq!(sender.poll_timeout(true), Some((idle.monotonic) + MS));
    assert!(sender.poll_items(idle.after(MS)));
}

#[test]
fn hurry_sends_the_next_batch_without_delay_and_asks_for_its_answer() {
    let mut sender = streaming(START);
    sender.fed(START, Polled::Drained);
    sender.poll_transmit(START, &mut Vec::new());
    let soon = START.after(MS / 4);
    assert!(!sender.poll_items(soon));
    sender.hurry(soon);
    assert!(sender.poll_items(soon) && !sender.wants_news());
    let mut items_of_batches = |polled| {
        sender.push(&FeedItem::Watermark { origin: origin(1), time: soon.wall });
        sender.fed(soon, polled);
        let (mut inbox, mut unpacker) = (Inbox::new(1 << 20), Unpacker::new());
        sender.poll_transmit(soon, inbox.buffer());
        let next = || Some(unpacker.unpack(inbox.next_frame().unwrap()?.1, 1 << 20).unwrap().packed.count);
        std::iter::from_fn(next).collect::<Vec<_>>()
    };
    assert_eq!([Polled::More, Polled::Drained, Polled::Drained].map(&mut items_of_batches), [&[1][..], &[1, 0], &[1]]);
    assert!(!sender.poll_items(soon.after(MS)));
}

#[test]
fn irrelevant_news_waits_for_the_heartbeat() {
    let mut sender = streaming(START);
    sender.fed(START, Polled::Drained);
    sender.poll_transmit(START, &mut Vec::new());
    let heartbeat = Duration::from_millis(50);
    for elapsed in [10, 20, 30] {
        let now = START.after(elapsed * MS);
        sender.handle_news(now);
        assert!(sender.poll_items(now));
        sender.fed(now, Polled::Idle);
        assert!(sent(&mut sender, now).is_none());
        assert!(sender.wants_news());
        assert_eq!(sender.poll_timeout(true), Some(START.monotonic + heartbeat));
    }
    assert!(sender.poll_items(START.after(heartbeat)));
}

#[test]
fn idle_link_sends_heartbeats() {
    let mut sender = streaming(START);
    sender.fed(START, Polled::Drained);
    sender.poll_transmit(START, &mut Vec::new());
    let heartbeat = Duration::from_millis(50);
    assert!(!sender.poll_items(START.after(heartbeat - MS)));
    assert_eq!(sender.poll_timeout(true), Some(START.monotonic + heartbeat));
    assert!(sender.poll_items(START.after(heartbeat)));
}

#[test]
fn heartbeats_are_empty_while_nothing_is_wanted() {
    let mut sender = sender();
    connect(&mut sender, START);
    welcome(&mut sender, START, Want::Later);
    assert_eq!(sender.phase(), Phase::Waiting);
    sender.poll_transmit(START, &mut Vec::new());
    let later = START.after(100 * MS);
    sender.handle_timeout(later);
    assert!(!sender.poll_items(later));
    assert_eq!(sent(&mut sender, later).unwrap().items().count(), 0);
    welcome(&mut sender, later, Want::Clone(SeenTable::new(SlotRange::ALL)));
    assert_eq!(sender.phase(), Phase::Streaming);
    let wanted = |event: &SenderEvent| matches!(event, SenderEvent::Wanted(Want::Clone(_)));
    assert!(drain_events(&mut sender).iter().any(wanted));
}

#[test]
fn full_window_stops_the_feed_until_batches_are_acknowledged() {
    let mut sender = streaming(START);
    // Pseudorandom bytes do not compress.
    let value: Vec<u8> =
        (0..1_u64 << 17).flat_map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(23).to_le_bytes()).collect();
    let mut batches = 0;
    while sender.poll_items(START) {
        feed(&mut sender, START, &value);
        assert!(sender.poll_transmit(START, &mut Vec::new()).is_some());
        sender.handle_news(START.after(MS));
        sender.hurry(START);
        batches += 1;
        assert!(batches < 1_000, "the window never fills");
    }
    assert!(sender.in_flight_bytes() >= 32 << 20);
    acknowledge(&mut sender, START, batches / 2).unwrap();
    assert!(sender.poll_items(START));
    let unsent = sender.sent() + 1;
    assert_eq!(acknowledge(&mut sender, START, unsent), Err(Malformed::Acknowledgement(unsent)));
}

#[test]
fn sender_that_has_to_wait_sends_no_heartbeat_into_a_full_window() {
    let mut sender = Sender::new(SenderOptions { window_bytes: 1, ..SenderOptions::new("a", origin(1), START.wall) });
    connect(&mut sender, START);
    welcome(&mut sender, START, Want::Later);
    sender.poll_transmit(START, &mut Vec::new());
    let beats = |sender: &mut Sender, ms: u32| {
        sender.handle_timeout(START.after(ms * MS));
        sent(sender, START.after(ms * MS)).is_some()
    };
    assert_eq!([100, 200, 300].map(|ms| beats(&mut sender, ms)), [true, false, false]);
    assert!(sender.poll_timeout(true) > Some(START.monotonic + 300 * MS), "no timer is overdue");
    acknowledge(&mut sender, START.after(350 * MS), 1).unwrap();
    assert!(beats(&mut sender, 400));
}

#[test]
fn silent_peer_times_out_but_one_that_answers_does_not() {
    let mut sender = streaming(START);
    let seconds = |n| START.after(Duration::from_secs(n));
    sender.handle_timeout(seconds(4));
    assert_eq!(ended(&mut sender), None);
    acknowledge(&mut sender, seconds(4), 0).unwrap();
    sender.handle_timeout(seconds(8));
    assert_eq!(ended(&mut sender), None);
    sender.handle_timeout(seconds(8).after(1_000 * MS - LAST_LOOK));
    sender.handle_timeout(seconds(9));
    assert_eq!(ended(&mut sender), Some(StreamEnd::Silent));
}

#[test]
fn sender_that_has_stalled_reads_before_it_takes_its_peer_for_silent() {
    let (mut sender, late) = (streaming(START), START.after(20_000 * MS));
    sender.handle_timeout(late);
    assert_eq!((ended(&mut sender), sender.poll_timeout(false)), (None, Some(late.monotonic + LAST_LOOK)));
    acknowledge(&mut sender, late, 0).unwrap();
    sender.handle_timeout(late.after(LAST_LOOK));
    assert_eq!(ended(&mut sender), None);
}

#[test]
fn connection_after_a_stall_is_patient_until_a_watermark_has_arrived() {
    let (mut sender, now) = (streaming(START), START.after(8_000 * MS));
    let patience_of_next = |sender: &mut Sender| {
        sender.handle_lost(now, 0);
        connect(sender, now);
        let (_, hello) = frame(|out| _ = sender.poll_transmit(now, out));
        welcome(sender, now, Want::Resume(SeenTable::new(SlotRange::ALL)));
        Hello::read(&hello).unwrap().patience
    };
    assert_eq!(patience_of_next(&mut sender), 16_000 * MS);
    assert_eq!(sender.poll_timeout(false), Some(now.monotonic + 16_000 * MS - LAST_LOOK));
    sender.push(&FeedItem::Watermark { origin: origin(1), time: now.wall });
    sender.fed(now, Polled::Drained);
    assert!(sent(&mut sender, now).is_some());
    acknowledge(&mut sender, now, 1).unwrap();
    assert_eq!(sender.poll_timeout(false), Some(now.monotonic + 5_000 * MS - LAST_LOOK));
    assert_eq!(patience_of_next(&mut sender), Duration::ZERO);
}

#[test]
fn withheld_sender_stays_connected_and_answers_the_welcome_afterwards() {
    let (mut sender, later) = (sender(), START.after(100 * MS));
    let is_wanted = |sender: &mut Sender| drain_events(sender).iter().any(|it| matches!(it, SenderEvent::Wanted(_)));
    sender.set_withheld(true, START);
    connect(&mut sender, START);
    welcome(&mut sender, START, Want::Resume(SeenTable::new(SlotRange::ALL)));
    sender.poll_transmit(START, &mut Vec::new());
    sender.handle_timeout(later);
    assert!(sent(&mut sender, later).is_some() && !is_wanted(&mut sender) && !sender.poll_items(later));
    sender.set_withheld(false, later);
    assert!(is_wanted(&mut sender) && sender.poll_items(later));
}

#[test]
fn feed_that_searches_for_long_keeps_its_connection_alive() {
    let mut sender = streaming(START);
    let sends = [500, 1_000, 1_500, 2_000].map(|ms| {
        sender.fed(START.after(ms * MS), Polled::More);
        sent(&mut sender, START.after(ms * MS)).is_some()
    });
    assert_eq!(sends, [false, true, false, true]);
}

#[test]
fn reconnect_pauses_double_with_jitter_until_a_batch_is_acknowledged() {
    let mut sender = sender();
    assert!(sender.poll_dial(START));
    let mut pause = |entropy| {
        sender.dial(START);
        sender.handle_lost(START, entropy);
        sender.poll_timeout(true).unwrap() - START.monotonic
    };
    assert_eq!(pause(0), 25 * MS);
    assert_eq!(pause(0), 50 * MS);
    let jittered = pause(u64::MAX / 3);
    assert!(jittered >= 100 * MS && jittered < 200 * MS, "{jittered:?}");
    for _ in 0..40 {
        assert!(pause(u64::MAX) <= Duration::from_secs(5));
    }
    connect(&mut sender, START);
    welcome(&mut sender, START, Want::Clone(SeenTable::new(SlotRange::ALL)));
    feed(&mut sender, START, b"1");
    sender.poll_transmit(START, &mut Vec::new());
    acknowledge(&mut sender, START, 1).unwrap();
    sender.handle_lost(START, 0);
    assert_eq!(sender.poll_timeout(true).unwrap() - START.monotonic, 25 * MS);
}

#[test]
fn acknowledgement_measures_the_peers_clock_and_reports_its_progress() {
    let mut sender = streaming(START);
    feed(&mut sender, START, b"1");
    let asked = sent(&mut sender, START).unwrap().envelope.sent;
    let ahead = |time: Time| time.after(300 * MS);
    let received = ahead(START.wall.after(40 * MS));
    let seen: Seen = [(origin(1), START.wall)].into_iter().collect();
    let echo = Some(Echo { asked, received, answered: received });
    let ack = Ack { sequence: 1, held: true, echo, seen: Some(seen.clone()), deaf: BTreeSet::new() };
    receive(&mut sender, START.after(80 * MS), |out| ack.put(out)).unwrap();
    let estimate = sender.estimate().unwrap();
    assert!(estimate.offset.magnitude().abs_diff(300 * MS) < MS && estimate.rtt.abs_diff(80 * MS) < MS);
    assert!(sender.is_held() && sender.in_flight_bytes() == 0);
    let events = drain_events(&mut sender);
    assert!(events.iter().any(|event| matches!(event, SenderEvent::Held(true))));
    let reported = |event: &SenderEvent| matches!(event, SenderEvent::Reported { seen: row, .. } if *row == seen);
    assert!(events.iter().any(reported));
}

#[test]
fn refusal_ends_the_connection_and_gives_the_reason() {
    let mut sender = sender();
    connect(&mut sender, START);
    receive(&mut sender, START, |out| Refusal::Superseded(origin(1)).put(out)).unwrap();
    let events = drain_events(&mut sender);
    assert!(matches!(events[..], [SenderEvent::Refused(Refusal::Superseded(_)), SenderEvent::Ended(_)]));
    sender.handle_lost(START, 0);
    assert_eq!(sender.phase(), Phase::Down);
}

/// Connects the sender again and returns the version of its greeting.
fn greeting(sender: &mut Sender, now: Now) -> u16 {
    connect(sender, now);
    let mut out = Vec::new();
    sender.poll_transmit(now, &mut out);
    Hello::read(&out[5..]).unwrap().version
}

#[test]
fn older_peer_is_greeted_again_at_once_in_its_version_and_later_in_the_latest() {
    let mut sender = sender();
    assert_eq!(greeting(&mut sender, START), PROTOCOL_VERSION);
    receive(&mut sender, START, |out| Refusal::Version(PROTOCOL_VERSION_MIN).put(out)).unwrap();
    assert!(matches!(drain_events(&mut sender)[..], [SenderEvent::Ended(StreamEnd::OlderVersion(_))]));
    sender.handle_lost(START, 0);
    assert!(sender.poll_dial(START));
    assert_eq!(greeting(&mut sender, START), PROTOCOL_VERSION_MIN);
    sender.handle_lost(START, 0);
    assert_eq!(greeting(&mut sender, START), PROTOCOL_VERSION);
}

#[test]
fn speak_at_most_applies_to_the_next_connection_only() {
    let mut sender = sender();
    sender.limit_version(PROTOCOL_VERSION_MIN);
    assert_eq!(greeting(&mut sender, START), PROTOCOL_VERSION_MIN);
    sender.handle_lost(START, 0);
    assert_eq!(greeting(&mut sender, START), PROTOCOL_VERSION);
}

#[test]
fn refusal_with_an_unsupported_version_causes_no_second_greeting() {
    for theirs in [PROTOCOL_VERSION_MIN - 1, PROTOCOL_VERSION, PROTOCOL_VERSION + 1] {
        let mut sender = sender();
        greeting(&mut sender, START);
        receive(&mut sender, START, |out| Refusal::Version(theirs).put(out)).unwrap();
        let events = drain_events(&mut sender);
        assert!(matches!(events[..], [SenderEvent::Refused(Refusal::Version(_)), SenderEvent::Ended(_)]));
        sender.handle_lost(START, 0);
        assert!(!sender.poll_dial(START), "the usual pause applies");
    }
}

#[test]
fn batch_that_exceeds_the_peers_limit_is_not_sent() {
    let mut sender = sender();
    connect(&mut sender, START);
    let welcome = Welcome {
        origin: origin(2),
        birth: START.wall,
        frame_bytes_max: 1 << 20,
        round: 1,
        want: Want::Clone(SeenTable::new(SlotRange::ALL)),
    };
    receive(&mut sender, START, |out| welcome.put(out)).unwrap();
    drain_events(&mut sender);
    feed(&mut sender, START, &vec![0; 1 << 20]);
    sender.poll_transmit(START, &mut Vec::new());
    assert!(matches!(ended(&mut sender), Some(StreamEnd::TooLarge(_))));
}

#[test]
fn sender_asks_once_and_answers_the_next_welcome_with_a_new_feed() {
    let mut sender = streaming(START);
    feed(&mut sender, START, b"of the old feed");
    sender.ask();
    sender.ask();
    let mut out = Vec::new();
    sender.poll_transmit(START, &mut out);
    let (kind, _) = frame(|bytes| *bytes = out.clone());
    assert_eq!(kind, FrameKind::Ask);
    feed(&mut sender, START, b"of the old feed too");
    let again = Welcome {
        origin: origin(2),
        birth: START.wall,
        frame_bytes_max: 1 << 28,
        round: 2,
        want: Want::Resume(SeenTable::new(SlotRange::ALL)),
    };
    receive(&mut sender, START, |out| again.put(out)).unwrap();
    assert!(matches!(drain_events(&mut sender)[..], [SenderEvent::Wanted(Want::Resume(_))]));
    out.clear();
    assert!(sender.poll_transmit(START, &mut out).is_none(), "items of the old feed are dropped");
    feed(&mut sender, START, b"of the new one");
    sender.poll_transmit(START, &mut out).unwrap();
    let (_, payload) = frame(|bytes| *bytes = out.clone());
    assert_eq!(Unpacker::new().unpack(&payload, 1 << 20).unwrap().envelope.round, 2);
}

#[test]
fn each_connection_has_its_own_epoch_and_numbering() {
    let mut sender = streaming(START);
    feed(&mut sender, START, b"1");
    let first = sent(&mut sender, START).unwrap().envelope;
    sender.handle_lost(START, 0);
    connect(&mut sender, START);
    welcome(&mut sender, START, Want::Clone(SeenTable::new(SlotRange::ALL)));
    sender.poll_transmit(START, &mut Vec::new());
    feed(&mut sender, START, b"2");
    let second = sent(&mut sender, START).unwrap().envelope;
    assert_eq!((first.epoch, first.sequence), (1, 1));
    assert_eq!((second.epoch, second.sequence), (2, 1));
}

#[test]
fn frames_out_of_place_are_malformed() {
    let mut sender = sender();
    connect(&mut sender, START);
    assert!(acknowledge(&mut sender, START, 0).is_err());
    assert!(sender.handle_frame(START, FrameKind::Batch, &[]).is_err());
    assert!(sender.handle_frame(START, FrameKind::Hello, &[]).is_err());
    assert!(sender.handle_frame(START, FrameKind::Welcome, &[1, 2, 3]).is_err());
}

#[test]
fn stream_is_busy_only_while_many_own_records_follow_closely() {
    let mut sender = streaming(START);
    let polls = [(10, 6, 1), (12, 6, 1), (14, 5, 1), (16, 40, 1), (30, 40, 1), (31, 40, 1), (32, 0, 1), (33, 40, 3)];
    let is_busy = polls.map(|(at, records, region)| {
        let stamp = Stamp { time: START.wall, origin: origin(region) };
        let record = Record { key: b"key", stamp, state: State::Value { bytes: b"", expiry: None } };
        for _ in 0..records {
            sender.push(&FeedItem::Record { slot: Slot::of(b"key"), record });
        }
        sender.fed(START.after(at * MS), Polled::Drained);
        sender.is_busy()
    });
    assert_eq!(is_busy, [false, true, false, true, false, true, false, false]);
}

#[test]
fn idle_streams_send_their_heartbeats_together() {
    for begun in [3, 31] {
        let mut sender = streaming(START);
        sender.fed(START.after(begun * MS), Polled::Drained);
        assert_eq!(sender.poll_timeout(true), Some(START.monotonic + 50 * MS));
    }
}

//! Tests of messages between a sender and a receiver: what is sent, when it is delivered, and what is counted.

use std::time::Duration;

use clock::{Incarnation, Now, Origin, RegionId, Time};
use node_protocol::slot::SlotRange;
use node_store::{FeedItem, Polled, SeenTable};
use proptest::prelude::{any, proptest};

use super::{Behind, Departures};
use crate::{
    limits::{INTEREST_CHANNELS_MAX, MESSAGE_BYTES_MAX, MESSAGE_HOLD, MESSAGE_WAIT_MAX, PROTOCOL_VERSION},
    stream::{Inbox, Interest, Message, Parcel, Receiver, ReceiverOptions, Sender, SenderOptions, Want},
};

const NOW: Now = Now { wall: Time::from_unix_ms(1_800_000_000_000), monotonic: Duration::from_secs(100) };

fn origin(region: u8) -> Origin {
    Origin::new(RegionId::new(region).unwrap(), Incarnation::FIRST)
}

fn message<'a>(channel: &'a str, payload: &'a [u8]) -> Message<'a> {
    Message { is_sharded: false, channel: channel.as_bytes(), payload }
}

struct Link {
    departures: Departures,
    sender: Sender,
    receiver: Receiver,
}

impl Link {
    /// Returns a link whose receiver has a subscriber of `news`.
    fn of_version(version: u16) -> Self {
        let options = SenderOptions { versions: version..=version, ..SenderOptions::new("a", origin(1), Time::ZERO) };
        let receiver = Receiver::new(ReceiverOptions::new(origin(2), Time::ZERO), NOW);
        let mut link = Self { departures: Departures::default(), sender: Sender::new(options), receiver };
        let mut interest = Interest::default();
        interest.add_channel(b"news", false, None);
        link.receiver.set_interest(interest.into());
        link.sender.handle_connected(NOW);
        link.forth();
        link.welcome();
        link.back();
        link
    }

    fn welcome(&mut self) {
        self.receiver.welcome(NOW, Want::Resume(SeenTable::new(SlotRange::ALL)));
    }

    fn publish(&mut self, payload: &str) {
        self.departures.push(message("news", payload.as_bytes()), Behind::Shard, NOW);
    }

    /// Polls the feed with this result, while `meanwhile` happens. Returns the number of messages sent.
    fn poll(&mut self, polled: Polled, meanwhile: impl FnOnce(&mut Self)) -> usize {
        let waiting = self.departures.waiting();
        if polled == Polled::Drained {
            self.sender.push(&FeedItem::Watermark { origin: origin(1), time: NOW.wall });
        }
        self.sender.fed(NOW, polled);
        meanwhile(self);
        self.departures.send(waiting, &mut self.sender, NOW).0
    }

    /// Carries frames to the receiver. Returns the payloads that it delivers.
    fn forth(&mut self) -> Vec<String> {
        let mut inbox = Inbox::new(1 << 24);
        self.sender.poll_transmit(NOW, inbox.buffer());
        while let Some((kind, payload)) = inbox.next_frame().unwrap() {
            self.receiver.handle_frame(NOW, kind, payload).unwrap();
            if let Some(batch) = self.receiver.poll_batch(NOW) {
                batch.items().for_each(|item| self.receiver.check(&item.unwrap()).unwrap());
                self.receiver.applied(NOW, batch);
            }
        }
        let parcels: Vec<_> = std::iter::from_fn(|| self.receiver.poll_parcel(NOW)).collect();
        parcels.iter().flat_map(Parcel::messages).map(|it| String::from_utf8_lossy(it.payload).into_owned()).collect()
    }

    /// Lets the receiver want a further channel, which has had a subscriber since some time.
    fn subscribe(&mut self, channel: &str, since: Time) {
        let mut interest = self.receiver.interest().clone();
        interest.add_channel(channel.as_bytes(), false, Some(since));
        self.receiver.set_interest(interest.into());
        self.back();
    }

    fn back(&mut self) {
        let mut inbox = Inbox::new(1 << 24);
        self.receiver.poll_transmit(NOW, inbox.buffer());
        while let Some((kind, payload)) = inbox.next_frame().unwrap() {
            self.sender.handle_frame(NOW, kind, payload).unwrap();
        }
        self.departures.follow(&mut self.sender, NOW);
    }
}

#[test]
fn message_leaves_after_a_poll_that_began_later_and_has_drained_the_feed() {
    let mut link = Link::of_version(PROTOCOL_VERSION);
    link.publish("1");
    assert_eq!(link.poll(Polled::More, |link| link.publish("2")), 0);
    assert_eq!(link.poll(Polled::Drained, |link| link.publish("3")), 2);
    assert_eq!(link.forth(), ["1", "2"]);
    assert!(!link.sender.wants_news(), "another poll is due");
    assert_eq!(link.poll(Polled::Drained, |link| link.sender.ask()), 0, "the feed lacks slots");
}

#[test]
fn message_that_is_later_than_its_subscription_is_sent_when_that_becomes_known() {
    let mut link = Link::of_version(PROTOCOL_VERSION);
    link.poll(Polled::Drained, |_| {});
    link.forth();
    link.back();
    let earlier = Now { wall: NOW.wall.before(Duration::from_secs(1)), ..NOW };
    for (channel, payload, now) in [("reply", "early", earlier), ("other", "unwanted", NOW), ("reply", "answer", NOW)] {
        link.departures.push(message(channel, payload.as_bytes()), Behind::Shard, now);
    }
    link.subscribe("reply", NOW.wall);
    link.subscribe("further", NOW.wall);
    link.poll(Polled::Drained, |_| {});
    assert_eq!((link.forth(), link.departures.take_dropped()), (vec!["answer".to_owned()], 0));
}

#[test]
fn message_that_went_before_its_subscription_became_known_is_counted() {
    let mut link = Link::of_version(PROTOCOL_VERSION);
    for channel in ["reply", "reply", "other"] {
        link.departures.push(message(channel, b""), Behind::Shard, NOW);
    }
    link.departures.follow(&mut link.sender, NOW.after(2 * MESSAGE_HOLD));
    link.subscribe("reply", NOW.wall);
    assert_eq!((link.departures.waiting(), link.departures.take_dropped()), (0, 2));
}

#[test]
fn message_behind_the_region_waits_for_a_confirmed_fence_that_began_later_and_holds_back_the_rest() {
    let mut link = Link::of_version(PROTOCOL_VERSION);
    let fenced = |link: &mut Link, payload| link.departures.push(message("news", payload), Behind::Region, NOW);
    link.departures.push(message("unwanted", b"0"), Behind::Region, NOW);
    link.publish("1");
    assert!(!link.departures.begin_fence());
    fenced(&mut link, b"2");
    link.publish("3");
    assert!(link.departures.begin_fence());
    fenced(&mut link, b"4");
    assert!(!link.departures.begin_fence(), "one is running");
    assert_eq!(link.poll(Polled::Drained, |_| ()), 1);
    assert_eq!(link.forth(), ["1"]);
    link.departures.end_fence(true);
    assert_eq!(link.poll(Polled::Drained, |_| ()), 2);
    assert_eq!(link.forth(), ["2", "3"]);
    assert!(link.departures.begin_fence());
    link.departures.end_fence(false);
    assert_eq!(link.poll(Polled::Drained, |_| ()), 0);
}

#[test]
fn message_behind_a_batch_that_was_ignored_waits_for_the_next_round() {
    let mut link = Link::of_version(PROTOCOL_VERSION);
    link.poll(Polled::Drained, |_| ());
    link.forth();
    link.publish("1");
    link.poll(Polled::Drained, |_| ());
    link.welcome();
    assert_eq!(link.forth(), [""; 0]);
    link.back();
    link.poll(Polled::Drained, |_| ());
    assert_eq!(link.forth(), ["1"]);
}

#[test]
fn only_a_region_of_this_version_with_a_subscriber_gets_a_message() {
    let (mut new, mut old) = (Link::of_version(PROTOCOL_VERSION), Link::of_version(4));
    assert!(!new.departures.push(message("other", b""), Behind::Shard, NOW));
    assert!(!new.departures.push(Message { is_sharded: true, ..message("news", b"") }, Behind::Shard, NOW));
    old.publish("1");
    for link in [&mut new, &mut old] {
        assert_eq!((link.departures.waiting(), link.departures.take_dropped()), (0, 0));
    }
}

#[test]
fn each_message_that_may_be_lost_is_counted_once() {
    let mut link = Link::of_version(PROTOCOL_VERSION);
    for payload in ["confirmed", "in flight"] {
        link.publish(payload);
        link.poll(Polled::Drained, |_| ());
        link.forth();
        link.receiver.set_held_downstream(payload == "in flight");
        link.back();
    }
    link.publish("waiting");
    link.departures.handle_lost();
    link.publish("not connected");
    link.departures.push(message("other", b""), Behind::Shard, NOW);
    assert_eq!((link.departures.take_dropped(), link.departures.waiting()), (3, 0));
}

#[test]
fn waiting_messages_are_bounded_in_size_and_time() {
    let (mut link, large) = (Link::of_version(PROTOCOL_VERSION), vec![0; MESSAGE_BYTES_MAX]);
    for payload in [&large[..], &large[4..], &large[4..]] {
        link.departures.push(message("news", payload), Behind::Shard, NOW);
    }
    assert_eq!((link.departures.take_dropped(), link.departures.waiting()), (2, 1));
    link.departures.follow(&mut link.sender, Now { monotonic: NOW.monotonic + 2 * MESSAGE_WAIT_MAX, ..NOW });
    assert_eq!((link.departures.take_dropped(), link.departures.waiting()), (1, 0));
}

#[test]
fn region_with_too_many_subscriptions_wants_everything() {
    let mut interest = Interest::default();
    interest.add_pattern(b"n*", None);
    (0..INTEREST_CHANNELS_MAX).for_each(|number| interest.add_channel(&number.to_be_bytes(), true, Some(NOW.wall)));
    let mut frame = Vec::new();
    interest.put(&mut frame, PROTOCOL_VERSION);
    assert_eq!(Interest::read(&frame[5..]).as_ref(), Ok(&interest));
    assert!(interest.wants(message("news", b"")) && !interest.wants(message("other", b"")));
    interest.add_channel(b"one more", false, None);
    assert!(interest.wants(message("other", b"")) && interest.names() == 0);
}

proptest! {
    #[test]
    fn parcel_is_read_whole_or_not_at_all(is_sharded: bool, channel: Vec<u8>, payload: Vec<u8>, cut in any::<usize>()) {
        let (sent, mut frame) = (Message { is_sharded, channel: &channel, payload: &payload }, Vec::new());
        Parcel::of(sent).put(&mut frame);
        assert!(Parcel::read(&frame[5..]).unwrap().messages().eq([sent]));
        assert!(Parcel::read(&frame[5..6 + cut % (frame.len() - 6)]).is_err());
    }
}

//! Tests of single rules of slot transfers, each in the smallest case that shows it. The crate `simulation` tests all
//! rules together, in regions with random faults.

use std::time::Duration;

use clock::{RegionId, Time};
use node_protocol::slot::{SLOTS, Slot, SlotSet};

use super::{
    Following, MayNotGive, Offer, OfferReply, SlotOverride, Transfers,
    limits::{REPLICAS_AWAY_MAX, REPLICAS_MAX},
};
use crate::{Addresses, ClusterMap, Epoch, FoundShard, Founder, Id, MapCommand, NodeId, Run, ShardId};

const NOW: Duration = Duration::from_secs(100);
/// A replica that has everything.
const FOLLOWS: Following = Following { is_online: true, as_of: NOW };
/// A connected replica that is missing the slots taken at `NOW`.
const LAGS: Following = Following { is_online: true, as_of: Duration::from_secs(99) };
/// A replica that is not connected.
const AWAY: Following = Following { is_online: false, ..LAGS };

/// Two shards of two nodes each, and a slot that moves from the first to the second.
struct Region {
    map: ClusterMap,
    giver: Transfers,
    taker: Transfers,
    since: Epoch,
}

fn node(number: u8) -> NodeId {
    NodeId(Id::from_bytes([number; Id::BYTES]))
}

fn slot() -> Slot {
    Slot::new(1).expect("a slot")
}

fn slots() -> SlotSet {
    [slot()].into_iter().collect()
}

fn founded() -> ClusterMap {
    let addresses = Addresses { host: "host".into(), port: 1, tls_port: 0, bus_port: 2 };
    let founder = |number| Founder { id: node(number), run: Run(1), addresses: addresses.clone() };
    let shard = |first: u8, slots: SlotSet| FoundShard {
        label: node(first).0,
        nodes: vec![founder(first), founder(first + 1)],
        slots,
        weight: 100,
    };
    let half = |lower: bool| Slot::all().filter(|slot| (slot.number() < SLOTS / 2) == lower).collect();
    let mut map = ClusterMap::new();
    let shards = vec![shard(0, half(true)), shard(2, half(false))];
    map.apply(&MapCommand::Found { region: RegionId::MIN, shards, at: Time::ZERO }).expect("the founding is valid");
    map
}

impl Region {
    /// Returns a region in which the slot has arrived and its move is prepared.
    fn prepared() -> (Self, Epoch) {
        let mut region = Self {
            map: founded(),
            giver: Transfers::new(node(0), Run(1)),
            taker: Transfers::new(node(2), Run(1)),
            since: Epoch(0),
        };
        region.apply(&MapCommand::Move { slots: slots(), to: ShardId(1) });
        region.since = region.map.epoch();
        region.arrives();
        let at = region.prepares();
        (region, at)
    }

    fn apply(&mut self, command: &MapCommand) {
        let former = self.map.clone();
        self.map.apply(command).expect("the command is valid");
        self.giver.follow(&former, &self.map);
        self.taker.follow(&former, &self.map);
    }

    fn arrives(&mut self) {
        let feed = self.taker.begin_feed(node(0), self.since, &slots()).expect("the slot was not taken");
        self.taker.finish_feed(node(0), self.since, feed);
    }

    fn prepares(&mut self) -> Epoch {
        let (from, to) = (ShardId(0), ShardId(1));
        self.apply(&MapCommand::Prepare { slots: slots(), from, to, since: self.since });
        self.map.epoch()
    }

    fn gives(&mut self, at: Epoch) -> Offer {
        self.giver.give(&self.map, at).expect("the slot may be given")
    }

    fn takes(&mut self, offer: &Offer) -> OfferReply {
        self.taker.take(&self.map, offer)
    }

    fn promotes(&mut self, shard: u16, to: u8, former: u8) {
        let former = (node(former), Run(1));
        self.apply(&MapCommand::Promote {
            shard: ShardId(shard),
            node: node(to),
            run: Run(1),
            former,
            has_all: false,
            at: Time::ZERO,
        });
    }

    fn keeping(&self) -> (SlotOverride, SlotOverride) {
        (self.giver.keeping(slot()), self.taker.keeping(slot()))
    }
}

#[test]
fn given_slot_is_served_by_neither_node_until_the_target_takes_it() {
    let (mut region, at) = Region::prepared();
    assert_eq!(region.keeping(), (SlotOverride::Plain, SlotOverride::Plain));
    let offer = region.gives(at);
    assert_eq!(region.keeping(), (SlotOverride::Given, SlotOverride::Plain));
    assert_eq!(region.takes(&offer), OfferReply::Taken);
    assert!(region.taker.is_unconfirmed());
    region.giver.answered(at, OfferReply::Taken);
    assert_eq!(region.keeping(), (SlotOverride::Gone, SlotOverride::Taken));
    assert!(region.taker.own(&region.map).contains(slot()) && !region.giver.own(&region.map).contains(slot()));
    let report = region.taker.settle(&region.map, NOW, &[FOLLOWS]);
    assert_eq!(report, [MapCommand::Moved { prepared: at }]);
    region.apply(&report[0]);
    assert_eq!((region.keeping(), region.taker.is_unconfirmed()), ((SlotOverride::Plain, SlotOverride::Plain), false));
    assert!(region.taker.settle(&region.map, NOW, &[FOLLOWS]).is_empty());
}

#[test]
fn repeated_offer_is_harmless_even_after_the_move_is_settled() {
    let (mut region, at) = Region::prepared();
    let offer = region.gives(at);
    assert_eq!([region.takes(&offer), region.takes(&offer)], [OfferReply::Taken; 2]);
    region.apply(&MapCommand::Moved { prepared: at });
    // Not a refusal, since the giver would then take back slots that the target serves.
    assert_eq!(region.takes(&offer), OfferReply::AskTheMap);
}

#[test]
fn offer_to_former_process_is_not_refused_by_the_next() {
    let (mut region, at) = Region::prepared();
    let offer = region.gives(at);
    let mut next = Transfers::new(node(2), Run(2));
    assert_eq!(next.take(&region.map, &offer), OfferReply::AskTheMap);
}

#[test]
fn refused_slot_is_never_taken_and_the_map_records_it() {
    let (mut region, at) = Region::prepared();
    // A feed begins again, which clears the records that had arrived.
    let feed = region.taker.begin_feed(node(0), region.since, &slots()).expect("the slot was not taken");
    let offer = region.gives(at);
    assert_eq!(region.takes(&offer), OfferReply::Refused);
    region.taker.finish_feed(node(0), region.since, feed);
    assert_eq!(region.takes(&offer), OfferReply::Refused);
    region.giver.answered(at, OfferReply::Refused);
    assert_eq!(region.keeping(), (SlotOverride::Plain, SlotOverride::Plain));
    assert_eq!(region.giver.give(&region.map, at), Err(MayNotGive));
    let report = [MapCommand::Unprepare { prepared: at }];
    assert_eq!(
        (region.giver.settle(&region.map, NOW, &[FOLLOWS]), region.taker.settle(&region.map, NOW, &[FOLLOWS])),
        (report.to_vec(), report.to_vec())
    );
    region.apply(&report[0]);
    assert!(region.giver.returning().is_empty(), "no other node has served the slot");
    let at = region.prepares();
    let offer = region.gives(at);
    assert_eq!(region.takes(&offer), OfferReply::Taken);
}

#[test]
fn given_slot_cannot_be_withdrawn_nor_withdrawn_slot_given() {
    let (mut region, at) = Region::prepared();
    region.gives(at);
    assert!(!region.giver.withdraw(at) && region.giver.has_given(at));
    let (mut region, at) = Region::prepared();
    assert!(region.giver.withdraw(at));
    assert_eq!(region.giver.give(&region.map, at), Err(MayNotGive));
    assert_eq!(region.giver.settle(&region.map, NOW, &[FOLLOWS]), [MapCommand::Unprepare { prepared: at }]);
}

#[test]
fn only_slots_completed_by_the_latest_feed_are_taken() {
    let (mut region, at) = Region::prepared();
    let former = region.taker.begin_feed(node(0), region.since, &slots()).expect("the slot was not taken");
    region.taker.begin_feed(node(0), region.since, &slots()).expect("the slot was not taken");
    // The former connection reports its completion late.
    region.taker.finish_feed(node(0), region.since, former);
    let offer = region.gives(at);
    assert_eq!(region.takes(&offer), OfferReply::Refused);
}

#[test]
fn new_feed_invalidates_earlier_feeds_of_its_slots() {
    let (mut region, _) = Region::prepared();
    let (since, heir) = (region.since, node(1));
    let former = region.taker.begin_feed(node(0), since, &slots()).expect("the slot was not taken");
    region.taker.finish_feed(node(0), since, former);
    assert!(region.taker.brings(node(0), since, former));
    let anew = region.taker.begin_feed(node(0), since, &slots()).expect("the slot was not taken");
    assert!(!region.taker.brings(node(0), since, former) && region.taker.brings(node(0), since, anew));
    // The giver is replaced, and its successor connects before the giver's connection has ended.
    let some: SlotSet = slots().iter().take(1).collect();
    let later = Epoch(since.0 + 1);
    let by_heir = region.taker.begin_feed(heir, later, &some).expect("the slot was not taken");
    assert!(!region.taker.brings(node(0), since, anew) && region.taker.brings(heir, later, by_heir));
}

#[test]
fn feed_of_taken_slots_does_not_begin_again() {
    let (mut region, at) = Region::prepared();
    let offer = region.gives(at);
    region.takes(&offer);
    assert_eq!(region.taker.begin_feed(node(0), region.since, &slots()), None);
    // The sender may not have heard of the transfer, and connects once more.
    region.apply(&MapCommand::Moved { prepared: at });
    assert_eq!(region.taker.begin_feed(node(0), region.since, &slots()), None);
}

#[test]
fn target_settles_move_in_doubt_whether_it_has_taken_the_slot_or_not() {
    let (mut region, at) = Region::prepared();
    let offer = region.gives(at);
    assert_eq!(region.takes(&offer), OfferReply::Taken);
    region.promotes(0, 1, 0);
    assert_eq!(region.taker.settle(&region.map, NOW, &[FOLLOWS]), [MapCommand::Moved { prepared: at }]);

    let (mut region, at) = Region::prepared();
    let offer = region.gives(at);
    let mut heir = Transfers::new(node(1), Run(1));
    let former = region.map.clone();
    region.promotes(0, 1, 0);
    heir.follow(&former, &region.map);
    assert!(heir.settle(&region.map, NOW, &[FOLLOWS]).is_empty() && heir.give(&region.map, at) == Err(MayNotGive));
    let report = region.taker.settle(&region.map, NOW, &[FOLLOWS]);
    assert_eq!(report, [MapCommand::Unprepare { prepared: at }]);
    // The offer arrives after all.
    assert_eq!(region.takes(&offer), OfferReply::Refused);
    let former = region.map.clone();
    region.apply(&report[0]);
    heir.follow(&former, &region.map);
    assert_eq!(heir.keeping(slot()), SlotOverride::Returning);
    heir.returned(&slots());
    assert_eq!(heir.keeping(slot()), SlotOverride::Plain);
}

#[test]
fn slot_given_to_replaced_primary_returns_once_the_clock_has_moved() {
    let (mut region, at) = Region::prepared();
    let offer = region.gives(at);
    assert_eq!(region.takes(&offer), OfferReply::Taken);
    region.promotes(1, 3, 2);
    assert_eq!(region.keeping(), (SlotOverride::Returning, SlotOverride::Plain));
    region.giver.answered(at, OfferReply::Taken);
    assert_eq!(region.giver.returning(), &slots());
    region.giver.returned(&slots());
    assert_eq!(region.keeping(), (SlotOverride::Plain, SlotOverride::Plain));
}

#[test]
fn primary_does_not_resign_after_taking_slots_nor_take_while_resigning() {
    let (mut region, at) = Region::prepared();
    let offer = region.gives(at);
    assert!(region.taker.resigns());
    assert_eq!(region.takes(&offer), OfferReply::Refused);
    region.taker.stays();

    let (mut region, at) = Region::prepared();
    let offer = region.gives(at);
    region.takes(&offer);
    assert!(!region.taker.resigns());
}

#[test]
fn primary_does_not_resign_after_giving_slots_nor_give_while_resigning() {
    let (mut region, at) = Region::prepared();
    let offer = region.gives(at);
    region.takes(&offer);
    region.giver.answered(at, OfferReply::Taken);
    assert!(!region.giver.resigns());
    region.apply(&MapCommand::Moved { prepared: at });
    assert!(region.giver.resigns());

    let (mut region, at) = Region::prepared();
    assert!(region.giver.resigns());
    assert_eq!(region.giver.give(&region.map, at), Err(MayNotGive));
    region.giver.stays();
    region.gives(at);
}

#[test]
fn move_is_confirmed_once_a_connected_replica_has_the_slots() {
    let (mut region, at) = Region::prepared();
    let offer = region.gives(at);
    region.takes(&offer);
    let moved = [MapCommand::Moved { prepared: at }];
    for replicas in [vec![], vec![LAGS], vec![AWAY], vec![LAGS, AWAY]] {
        for now in [NOW, NOW + REPLICAS_MAX, NOW + REPLICAS_AWAY_MAX / 2] {
            assert_eq!(region.taker.settle(&region.map, now, &replicas), [], "{replicas:?} at {now:?}");
        }
    }
    assert_eq!(region.taker.replicas_needed_as_of(), Some(NOW));
    assert_eq!(region.taker.settle(&region.map, NOW, &[FOLLOWS, AWAY]), moved);
    // Another connected replica gets some time to catch up.
    assert_eq!(region.taker.settle(&region.map, NOW, &[FOLLOWS, LAGS]), []);
    assert_eq!(region.taker.settle(&region.map, NOW + REPLICAS_MAX, &[FOLLOWS, LAGS]), moved);
}

#[test]
fn unreplicated_slot_returns_to_owner_when_its_new_primary_is_replaced() {
    let (mut region, at) = Region::prepared();
    let offer = region.gives(at);
    assert_eq!(region.takes(&offer), OfferReply::Taken);
    region.giver.answered(at, OfferReply::Taken);
    assert_eq!(region.taker.settle(&region.map, NOW + REPLICAS_MAX, &[AWAY]), []);
    region.promotes(1, 3, 2);
    assert_eq!(region.map.owner(slot()), Some(ShardId(0)));
    assert_eq!(region.giver.keeping(slot()), SlotOverride::Returning);
}

#[test]
fn slots_are_taken_if_a_replica_is_connected_or_none_is_expected() {
    let (mut region, at) = Region::prepared();
    assert!(region.taker.may_take(&region.map, NOW, &[LAGS, AWAY]));
    assert!(!region.taker.may_take(&region.map, NOW, &[AWAY]));
    // A replica that this primary has never fed is expected too.
    assert!(!region.taker.may_take(&region.map, NOW + REPLICAS_AWAY_MAX / 2, &[]));
    let gone = NOW + REPLICAS_AWAY_MAX;
    assert!(region.taker.may_take(&region.map, gone, &[AWAY]));
    let offer = region.gives(at);
    region.takes(&offer);
    assert_eq!(region.taker.settle(&region.map, gone, &[AWAY]), [MapCommand::Moved { prepared: at }]);
    // The replica has been back since.
    let back = Following { is_online: false, as_of: gone };
    assert!(!region.taker.may_take(&region.map, gone, &[back]));
}

#[test]
fn shard_without_replicas_does_not_wait() {
    let (mut region, at) = Region::prepared();
    region.apply(&MapCommand::RemoveNode { node: node(3) });
    assert!(region.taker.may_take(&region.map, NOW, &[]));
    let offer = region.gives(at);
    region.takes(&offer);
    assert_eq!(region.taker.settle(&region.map, NOW, &[]), [MapCommand::Moved { prepared: at }]);
}

#[test]
fn move_in_doubt_waits_only_briefly_for_replicas() {
    let (mut region, at) = Region::prepared();
    let offer = region.gives(at);
    region.takes(&offer);
    region.promotes(0, 1, 0);
    assert_eq!(region.taker.settle(&region.map, NOW, &[AWAY]), []);
    assert_eq!(region.taker.settle(&region.map, NOW + REPLICAS_MAX, &[AWAY]), [MapCommand::Moved { prepared: at }]);
}

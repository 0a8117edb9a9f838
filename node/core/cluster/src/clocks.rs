//! The clocks of a region as one node sees them, to detect that its own clock is wrong.
//!
//! Stamps from a clock that is far ahead would win over later writes: in the node's own region at the next failover,
//! and in all other regions at once. Stamps from a clock that is far behind would lose. So each node regularly asks
//! its [partners](Clocks::partners) for their time, from which [`Skew`] computes the offset. A node takes no writes
//! while its clock certainly differs by more than the allowed drift from most of the nodes that answer, itself included
//! ([`is_outvoted`]). It resumes by itself when the clocks agree again.
//!
//! Each node judges itself by its own measurements. That needs no reports, and no other node can stop it from writing.
//! Two nodes that disagree both continue: neither is a majority, and neither can tell which clock is right.
//! Measurements older than [`CLOCK_OFFSET_FRESH`] do not count, so a node that is gone has no vote.

use std::{collections::BTreeMap, time::Duration};

use clock::{Estimate, Exchange, ExchangeError, Skew, is_outvoted};

use super::{
    id::NodeId,
    map::{ClusterMap, Node},
};
use crate::limits::{CLOCK_OFFSET_FRESH, CLOCK_PARTNERS_MAX};

/// The clock measurements of one node; see the module documentation.
#[derive(Debug, Default)]
pub struct Clocks {
    others: BTreeMap<NodeId, Measured>,
}

#[derive(Debug)]
struct Measured {
    skew: Skew,
    /// When the clock was last measured, in monotonic time.
    at: Duration,
}

impl Clocks {
    /// Returns the nodes that `me` asks: those with the next ids. Ids are random, so that is a fair sample.
    pub fn partners(map: &ClusterMap, me: NodeId) -> impl Iterator<Item = (NodeId, &Node)> {
        let after = map.nodes().filter(move |(id, _)| *id > me);
        after.chain(map.nodes().take_while(move |(id, _)| *id < me)).take(CLOCK_PARTNERS_MAX)
    }

    /// Records an exchange of times with another node, which ended at `at` in monotonic time.
    ///
    /// # Errors
    /// Returns [`ExchangeError`] and changes nothing if the exchange is not usable.
    pub fn handle_exchange(&mut self, node: NodeId, exchange: Exchange, at: Duration) -> Result<(), ExchangeError> {
        let mut skew = self.others.remove(&node).map_or_else(Skew::new, |measured| measured.skew);
        let outcome = skew.record(exchange, at).map(drop);
        self.others.insert(node, Measured { skew, at });
        outcome
    }

    /// Forgets nodes that have left the map.
    pub fn keep(&mut self, map: &ClusterMap) {
        self.others.retain(|node, _| map.node(*node).is_some());
    }

    /// Returns the recent estimates of the other nodes' clocks at `now`.
    pub fn estimates(&self, now: Duration) -> impl Iterator<Item = (NodeId, Estimate)> {
        let fresh = move |measured: &Measured| now < measured.at + CLOCK_OFFSET_FRESH;
        let others = self.others.iter().filter(move |(_, measured)| fresh(measured));
        others.filter_map(|(node, measured)| Some((*node, measured.skew.estimate()?)))
    }

    /// Returns whether this node must take no writes at `now` because its own clock is wrong.
    pub fn is_outvoted(&self, now: Duration, max_drift: Duration) -> bool {
        is_outvoted(self.estimates(now).map(|(_, estimate)| estimate), max_drift)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clock::{Exchange, Offset, RegionId, Time};
    use node_protocol::slot::SlotSet;

    use super::Clocks;
    use crate::{Addresses, ClusterMap, FoundShard, Founder, Id, MapCommand, NodeId, Run, limits::CLOCK_OFFSET_FRESH};

    const DRIFT: Duration = Duration::from_millis(500);

    fn node(number: u8) -> NodeId {
        NodeId(Id::from_bytes([number; Id::BYTES]))
    }

    /// Records an exchange with a node whose clock is off by `ms` milliseconds.
    fn tells(clocks: &mut Clocks, number: u8, ms: i64, at: Duration) {
        let asked = Time::from_unix_ms(1_800_000_000_000);
        let theirs = asked.after(Duration::from_millis(1)).shifted(Offset::from_nanos(ms * 1_000_000));
        let returned = asked.after(Duration::from_millis(2));
        let exchange = Exchange { asked, received: theirs, answered: theirs, returned };
        clocks.handle_exchange(node(number), exchange, at).expect("the exchange is usable");
    }

    #[test]
    fn node_asks_all_others_in_a_small_region_and_the_next_ones_in_a_large_region() {
        let partners = |size, me| {
            let addresses = |port| Addresses { host: "node".into(), port, tls_port: 0, bus_port: 0 };
            let nodes =
                (0..size).map(|number| Founder { id: node(number), run: Run(1), addresses: addresses(number.into()) });
            let shards =
                vec![FoundShard { label: node(0).0, nodes: nodes.collect(), slots: SlotSet::all(), weight: 100 }];
            let mut map = ClusterMap::new();
            map.apply(&MapCommand::Found { region: RegionId::MIN, shards, at: Time::ZERO }).expect("it is valid");
            Vec::from_iter(Clocks::partners(&map, node(me)).map(|(id, _)| id))
        };
        assert_eq!(partners(4, 1), [2, 3, 0].map(node));
        assert_eq!(partners(100, 89), Vec::from_iter((90..100).chain(0..22).map(node)));
    }

    #[test]
    fn clock_is_outvoted_while_most_nodes_disagree() {
        let (mut clocks, now) = (Clocks::default(), Duration::from_secs(1));
        tells(&mut clocks, 1, 2_000, now);
        assert!(!clocks.is_outvoted(now, DRIFT), "one of two is not a majority");
        tells(&mut clocks, 2, 2_000, now);
        assert!(clocks.is_outvoted(now, DRIFT));
        tells(&mut clocks, 3, 0, now);
        assert!(!clocks.is_outvoted(now, DRIFT), "two of four are not a majority");
        tells(&mut clocks, 3, 2_000, now);
        assert!(clocks.is_outvoted(now, DRIFT));
        for number in 1..=3 {
            tells(&mut clocks, number, 400, now);
        }
        assert!(!clocks.is_outvoted(now, DRIFT));
    }

    #[test]
    fn silent_node_has_no_vote() {
        let (mut clocks, now) = (Clocks::default(), Duration::from_secs(1));
        (1..=2).for_each(|number| tells(&mut clocks, number, -900, now));
        assert!(clocks.is_outvoted(now, DRIFT));
        tells(&mut clocks, 1, -900, now + CLOCK_OFFSET_FRESH);
        assert!(!clocks.is_outvoted(now + CLOCK_OFFSET_FRESH, DRIFT));
        clocks.keep(&ClusterMap::new());
        assert_eq!(clocks.estimates(now).count(), 0);
    }
}

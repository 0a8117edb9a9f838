//! The gateways that a node knows, and the choice of one for each stream.
//!
//! Gateways are not members of the cluster: nodes do not agree on them, and nodes may know different ones. Each gateway
//! attaches to each node of its region, and repeats that several times a second. A node does not use a gateway that has
//! been silent for [`GATEWAY_SILENCE_MAX`]. So a new gateway needs no registration, and a node notices within a second
//! that one is gone.
//!
//! A gateway that is stopped tells the nodes. One that vanishes without notice is [lost](Gateways::lost) until it
//! returns: streams use the other gateways, and operators can see that one is missing.
//!
//! # The choice
//! The stream of a primary to a region goes through the gateway with the greatest hash of (node, region, gateway):
//! rendezvous hashing (Thaler and Ravishankar, 1998). This spreads streams without any coordination. When a gateway
//! fails, only its own streams move, and when it returns, only those come back.
//!
//! After a failed connection, a gateway is *put aside* for [`GATEWAY_RETRY_AFTER`]: for all regions if the gateway
//! itself was not reached, for one region if the gateway did not reach that one. It is then the last choice but still a
//! choice, since there may be no other gateway. The dialling side pauses between attempts anyway.
//!
//! # Moving streams
//! When a better gateway appears, a working stream stays where it is until that gateway has been there for
//! [`GATEWAY_SETTLED`], so that streams do not follow a gateway that comes and goes. [`Gateways::suitability`] says
//! when to move.
//!
//! # Names
//! A gateway is identified by the name in its configuration file, so one that restarts gets its former streams back.
//! Each start is an *instance*. If two processes use the same name, the node keeps the one that it knows and still
//! hears, and refuses the other with a reason. A restarted gateway is accepted at once if its former instance could not
//! be reached, otherwise as soon as that instance is forgotten.
//!
//! # Methods
//! Input: [`handle_attach`](Gateways::handle_attach), [`handle_failed_connection`](Gateways::handle_failed_connection).
//! Queries, each for a given time: [`ranked`](Gateways::ranked), [`suitability`](Gateways::suitability),
//! [`live`](Gateways::live). There is no timer: queries skip silent gateways, and the next attachment removes them.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use clock::RegionId;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

use super::NodeId;
use crate::limits::{
    GATEWAY_PEERS_MAX, GATEWAY_REMEMBERED, GATEWAY_RETRY_AFTER, GATEWAY_SETTLED, GATEWAY_SILENCE_MAX,
    GATEWAY_TEXT_BYTES_MAX, GATEWAYS_MAX,
};

/// What a gateway tells a node about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    /// The gateway's region.
    pub region: RegionId,
    /// The gateway's name, unique within its region.
    pub name: String,
    /// Identifies this start of the gateway: drawn at random.
    pub instance: u64,
    /// Where nodes reach the gateway: `HOST:PORT`.
    pub address: String,
    /// The regions that the gateway leads to.
    pub peers: Vec<RegionId>,
    /// The id under which the gateway can vote in its region's Raft group: see
    /// [`choose_witness`](super::choose_witness). Gateways of version 0.1.0 have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub voter: Option<NodeId>,
    /// Whether the gateway is shutting down and should be forgotten. Nodes of version 0.1.0 take this for an ordinary
    /// attachment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leaves: bool,
}

/// Why a node refuses a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttachRefused {
    /// The attachment has an empty or overlong text, or too many peers.
    #[error("its description is empty or too long")]
    Malformed,
    /// The gateway belongs to another region.
    #[error("it is a gateway of region {0}, which is not this one")]
    Region(RegionId),
    /// Another gateway with that name is attached.
    #[error("another gateway with that name is attached")]
    Name,
    /// The greatest allowed number of gateways is attached.
    #[error("the greatest allowed number of gateways is attached")]
    Full,
}

/// Whether a stream should stay at its gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suitability {
    /// The stream is at the right gateway.
    Right,
    /// Another gateway is better and has settled: move the stream when convenient.
    Outranked,
    /// The gateway is silent or has restarted: close the stream.
    Gone,
}

/// The gateways that a node knows; see the module documentation.
#[derive(Clone, Debug)]
pub struct Gateways {
    node: NodeId,
    region: RegionId,
    known: BTreeMap<String, Known>,
    lost: BTreeMap<String, LostGateway>,
}

/// A gateway that vanished without notice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostGateway {
    /// Where the gateway was reached.
    pub address: String,
    /// When the node last heard from the gateway.
    pub heard: Duration,
}

/// A gateway that the node knows.
#[derive(Clone, Debug)]
struct Known {
    attachment: Attachment,
    /// Since when the gateway has been attached without interruption.
    since: Duration,
    heard: Duration,
    /// Until when the gateway is put aside.
    aside: Option<Duration>,
    /// Until when the gateway is put aside for each region.
    aside_for: BTreeMap<RegionId, Duration>,
}

impl Gateways {
    /// Returns the state of a node in this region that knows no gateways yet.
    pub const fn new(node: NodeId, region: RegionId) -> Self {
        Self { node, region, known: BTreeMap::new(), lost: BTreeMap::new() }
    }

    /// Records an attachment. Returns whether it changes anything.
    ///
    /// # Errors
    /// Returns [`AttachRefused`] and changes nothing if the gateway is refused.
    pub fn handle_attach(&mut self, now: Duration, attachment: Attachment) -> Result<bool, AttachRefused> {
        self.check(&attachment)?;
        self.note_lost(now);
        if attachment.leaves {
            let is_it = |known: &Known| known.attachment.instance == attachment.instance;
            let is_known = self.known.get(&attachment.name).is_some_and(is_it);
            return Ok(is_known && self.known.remove(&attachment.name).is_some());
        }
        if let Some(known) = self.known.get_mut(&attachment.name) {
            if known.attachment.instance == attachment.instance {
                known.heard = now;
                let is_news = known.attachment != attachment;
                known.attachment = attachment;
                return Ok(is_news);
            }
            if !known.is_aside(now) {
                return Err(AttachRefused::Name);
            }
        } else if self.known.len() >= GATEWAYS_MAX {
            return Err(AttachRefused::Full);
        }
        self.lost.remove(&attachment.name);
        let known = Known { since: now, heard: now, aside: None, aside_for: BTreeMap::new(), attachment };
        self.known.insert(known.attachment.name.clone(), known);
        Ok(true)
    }

    /// Records a failed connection: the gateway itself was not reached, or it did not reach `region`.
    pub fn handle_failed_connection(&mut self, now: Duration, gateway: &Attachment, region: Option<RegionId>) {
        let known = self.known.get_mut(&gateway.name);
        let Some(known) = known.filter(|known| known.attachment.instance == gateway.instance) else { return };
        let until = now + GATEWAY_RETRY_AFTER;
        match region {
            None => known.aside = Some(until),
            // Bounded: only regions that the gateway leads to are recorded.
            Some(region) if known.attachment.peers.contains(&region) => _ = known.aside_for.insert(region, until),
            Some(_) => {}
        }
    }

    /// Returns the gateways that lead to this region, best first; those that are put aside come last.
    pub fn ranked(&self, now: Duration, region: RegionId) -> Vec<&Attachment> {
        let mut leading: Vec<&Known> = self.leading(now, region).collect();
        leading.sort_by_cached_key(|known| (known.is_aside_for(now, region), Reverse(self.weight(region, known))));
        leading.into_iter().map(|known| &known.attachment).collect()
    }

    /// Returns whether a stream to this region should stay at this gateway.
    pub fn suitability(&self, now: Duration, region: RegionId, gateway: &Attachment) -> Suitability {
        let mut leading = self.leading(now, region);
        let is_it =
            |known: &&Known| known.attachment.name == gateway.name && known.attachment.instance == gateway.instance;
        let Some(own) = leading.find(is_it) else { return Suitability::Gone };
        let own = self.weight(region, own);
        let is_better = |known: &Known| {
            now >= known.since + GATEWAY_SETTLED && !known.is_aside_for(now, region) && self.weight(region, known) > own
        };
        if self.leading(now, region).any(is_better) { Suitability::Outranked } else { Suitability::Right }
    }

    /// Returns all live gateways by name, each with whether it is put aside.
    pub fn live(&self, now: Duration) -> impl Iterator<Item = (&Attachment, bool)> {
        let live = self.known.values().filter(move |known| known.is_live(now));
        live.map(move |known| (&known.attachment, known.is_aside(now)))
    }

    /// Returns the gateways that vanished without notice and have not returned, by name. Each is kept for
    /// [`GATEWAY_REMEMBERED`].
    pub fn lost(&mut self, now: Duration) -> &BTreeMap<String, LostGateway> {
        self.note_lost(now);
        &self.lost
    }

    fn note_lost(&mut self, now: Duration) {
        let gone = self.known.extract_if(.., |_, known| !known.is_live(now));
        self.lost.extend(
            gone.map(|(name, known)| (name, LostGateway { address: known.attachment.address, heard: known.heard })),
        );
        self.lost.retain(|_, lost| now < lost.heard + GATEWAY_REMEMBERED);
        while self.lost.len() > GATEWAYS_MAX {
            let oldest = self.lost.iter().min_by_key(|(_, lost)| lost.heard).map(|(name, _)| name.clone());
            oldest.and_then(|name| self.lost.remove(&name));
        }
    }

    /// Returns the gateways that can vote in the region's Raft group, and where they are reached.
    pub fn voters(&self, now: Duration) -> BTreeMap<NodeId, String> {
        self.live(now).filter_map(|(gateway, _)| Some((gateway.voter?, gateway.address.clone()))).collect()
    }

    fn check(&self, attachment: &Attachment) -> Result<(), AttachRefused> {
        let is_text = |text: &str| !text.is_empty() && text.len() <= GATEWAY_TEXT_BYTES_MAX;
        if !is_text(&attachment.name) || !is_text(&attachment.address) || attachment.peers.len() > GATEWAY_PEERS_MAX {
            return Err(AttachRefused::Malformed);
        }
        if attachment.region == self.region { Ok(()) } else { Err(AttachRefused::Region(attachment.region)) }
    }

    fn leading(&self, now: Duration, region: RegionId) -> impl Iterator<Item = &Known> {
        self.known.values().filter(move |known| known.is_live(now) && known.attachment.peers.contains(&region))
    }

    /// Returns the rank of a gateway for a region: greater is better, and names break ties.
    fn weight<'a>(&self, region: RegionId, known: &'a Known) -> (u64, &'a str) {
        let name = known.attachment.name.as_str();
        let mut hash = Xxh3Default::new();
        hash.update(self.node.0.as_bytes());
        hash.update(&[region.number()]);
        hash.update(name.as_bytes());
        (hash.digest(), name)
    }
}

impl Known {
    fn is_live(&self, now: Duration) -> bool {
        now < self.heard + GATEWAY_SILENCE_MAX
    }

    fn is_aside(&self, now: Duration) -> bool {
        self.aside.is_some_and(|until| now < until)
    }

    fn is_aside_for(&self, now: Duration, region: RegionId) -> bool {
        self.is_aside(now) || self.aside_for.get(&region).is_some_and(|until| now < *until)
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, time::Duration};

    use clock::RegionId;

    use super::{AttachRefused, Attachment, Gateways, Suitability};
    use crate::{
        Id, NodeId,
        limits::{
            GATEWAY_PEERS_MAX, GATEWAY_REMEMBERED, GATEWAY_RETRY_AFTER, GATEWAY_SETTLED, GATEWAY_SILENCE_MAX,
            GATEWAYS_MAX,
        },
    };

    const REGION: RegionId = RegionId::MIN;

    fn region(number: u8) -> RegionId {
        RegionId::new(number).unwrap()
    }

    fn gateway(name: &str) -> Attachment {
        Attachment {
            region: REGION,
            name: name.to_owned(),
            instance: 1,
            voter: None,
            address: format!("{name}:17203"),
            peers: vec![region(2), region(3)],
            leaves: false,
        }
    }

    fn node(number: u8) -> NodeId {
        NodeId(Id::from_bytes([number; Id::BYTES]))
    }

    /// Returns the state of a node that heard from gateways with these names at `now`.
    fn knowing(number: u8, names: &[&str], now: Duration) -> Gateways {
        let mut gateways = Gateways::new(node(number), REGION);
        names.iter().for_each(|name| assert_eq!(gateways.handle_attach(now, gateway(name)), Ok(true)));
        gateways
    }

    fn names<'a>(ranked: &[&'a Attachment]) -> Vec<&'a str> {
        ranked.iter().map(|attachment| attachment.name.as_str()).collect()
    }

    /// Returns the chosen gateway of each of many streams.
    fn choices(names: &[&str]) -> BTreeMap<(u8, u8), String> {
        let stream = |number, to| {
            let gateways = knowing(number, names, Duration::ZERO);
            let ranked = gateways.ranked(Duration::ZERO, region(to));
            ((number, to), ranked[0].name.clone())
        };
        (0..=255).flat_map(|number| [2, 3].map(|to| stream(number, to))).collect()
    }

    #[test]
    fn choice_does_not_depend_on_order_of_attachment() {
        assert_eq!(choices(&["a", "b", "c"]), choices(&["c", "a", "b"]));
    }

    #[test]
    fn streams_are_spread_over_gateways() {
        let choices = choices(&["a", "b", "c"]);
        for name in ["a", "b", "c"] {
            let share = choices.values().filter(|chosen| *chosen == name).count();
            assert!((512 / 4..512 / 2).contains(&share), "{name} has {share} of 512");
        }
    }

    #[test]
    fn gateway_failure_moves_only_its_own_streams_until_it_returns() {
        let (with, without) = (choices(&["a", "b", "c"]), choices(&["a", "c"]));
        for (stream, chosen) in &with {
            assert_eq!(chosen != "b", *chosen == without[stream], "{stream:?}");
        }
        // The node that still runs keeps the same order of all gateways.
        let mut gateways = knowing(7, &["a", "b", "c"], Duration::ZERO);
        let before: Vec<String> =
            names(&gateways.ranked(Duration::ZERO, region(2))).into_iter().map(Into::into).collect();
        let later = GATEWAY_SILENCE_MAX;
        before[1..].iter().for_each(|name| assert_eq!(gateways.handle_attach(later, gateway(name)), Ok(true)));
        assert_eq!(names(&gateways.ranked(later, region(2))), before[1..]);
        assert_eq!(gateways.handle_attach(later, gateway(&before[0])), Ok(true));
        assert_eq!(names(&gateways.ranked(later, region(2))), before);
    }

    #[test]
    fn only_silent_gateway_is_forgotten() {
        let mut gateways = knowing(1, &["a", "b"], Duration::ZERO);
        let half = GATEWAY_SILENCE_MAX / 2;
        assert_eq!(gateways.handle_attach(half, gateway("a")), Ok(false));
        assert_eq!(gateways.live(GATEWAY_SILENCE_MAX - Duration::from_nanos(1)).count(), 2);
        assert_eq!(names(&gateways.ranked(GATEWAY_SILENCE_MAX, region(2))), ["a"]);
        assert_eq!(gateways.suitability(GATEWAY_SILENCE_MAX, region(2), &gateway("b")), Suitability::Gone);
        assert_eq!(gateways.live(half + GATEWAY_SILENCE_MAX).count(), 0);
    }

    #[test]
    fn unreached_gateway_is_last_choice_for_a_while() {
        let now = Duration::from_secs(9);
        let mut gateways = knowing(1, &["a", "b", "c"], now);
        let of = |gateways: &Gateways, to, at| -> Vec<String> {
            gateways.ranked(at, region(to)).iter().map(|attachment| attachment.name.clone()).collect()
        };
        let [two, three] = [2, 3].map(|to| of(&gateways, to, now));
        // The gateway does not reach one region, but may still lead to the other.
        gateways.handle_failed_connection(now, &gateway(&two[0]), Some(region(2)));
        assert_eq!(of(&gateways, 2, now), [&two[1..], &two[..1]].concat());
        assert_eq!(of(&gateways, 3, now), three);
        let (later, mut at) = (now + GATEWAY_RETRY_AFTER, now);
        while at < later {
            two.iter().for_each(|name| assert_eq!(gateways.handle_attach(at, gateway(name)), Ok(false)));
            assert_eq!(of(&gateways, 2, at)[2], two[0]);
            at += GATEWAY_SILENCE_MAX / 2;
        }
        two.iter().for_each(|name| assert_eq!(gateways.handle_attach(later, gateway(name)), Ok(false)));
        assert_eq!(of(&gateways, 2, later), two);
        // The gateway itself is not reached. Among gateways that are put aside, the best still comes first.
        gateways.handle_failed_connection(later, &gateway(&three[0]), None);
        gateways.handle_failed_connection(later, &gateway(&three[1]), None);
        assert_eq!(of(&gateways, 3, later), [&three[2], &three[0], &three[1]].map(Clone::clone));
        assert!(gateways.live(later).filter(|(_, aside)| *aside).count() == 2);
        // Neither a region that the gateway does not lead to nor another instance of the gateway is recorded.
        gateways.handle_failed_connection(later, &gateway("a"), Some(region(9)));
        gateways.handle_failed_connection(later, &Attachment { instance: 2, ..gateway(&three[2]) }, None);
        assert_eq!(of(&gateways, 3, later)[0], three[2]);
    }

    #[test]
    fn stream_stays_until_better_gateway_has_settled() {
        let mut gateways = knowing(1, &["a", "b"], Duration::ZERO);
        let best = gateways.ranked(Duration::ZERO, region(2))[0].clone();
        let other = gateway(if best.name == "a" { "b" } else { "a" });
        let attach = |gateways: &mut Gateways, at| {
            assert_eq!(gateways.handle_attach(at, best.clone()), Ok(false));
            assert_eq!(gateways.handle_attach(at, other.clone()), Ok(false));
        };
        let (mut now, step) = (Duration::ZERO, GATEWAY_SILENCE_MAX / 4);
        while now < GATEWAY_SETTLED {
            attach(&mut gateways, now);
            assert_eq!(gateways.suitability(now, region(2), &best), Suitability::Right);
            assert_eq!(gateways.suitability(now, region(2), &other), Suitability::Right);
            now += step;
        }
        attach(&mut gateways, now);
        assert_eq!(gateways.suitability(now, region(2), &best), Suitability::Right);
        assert_eq!(gateways.suitability(now, region(2), &other), Suitability::Outranked);
        gateways.handle_failed_connection(now, &best, Some(region(2)));
        assert_eq!(gateways.suitability(now, region(2), &other), Suitability::Right);
        assert_eq!(gateways.suitability(now, region(9), &other), Suitability::Gone);
    }

    #[test]
    fn known_gateway_keeps_its_name_until_it_is_gone() {
        let mut gateways = knowing(1, &["a"], Duration::ZERO);
        let other = Attachment { instance: 2, address: "elsewhere:1".to_owned(), ..gateway("a") };
        let now = GATEWAY_SILENCE_MAX / 2;
        assert_eq!(gateways.handle_attach(now, other.clone()), Err(AttachRefused::Name));
        assert_eq!(gateways.ranked(now, region(2)), [&gateway("a")]);
        // A gateway that was not reached is replaced at once, and its streams are closed.
        gateways.handle_failed_connection(now, &gateway("a"), None);
        assert_eq!(gateways.handle_attach(now, other.clone()), Ok(true));
        assert_eq!(gateways.ranked(now, region(2)), [&other]);
        assert_eq!(gateways.suitability(now, region(2), &gateway("a")), Suitability::Gone);
        assert_eq!(gateways.handle_attach(now, gateway("a")), Err(AttachRefused::Name));
        assert_eq!(gateways.handle_attach(now + GATEWAY_SILENCE_MAX, gateway("a")), Ok(true));
    }

    #[test]
    fn vanished_gateway_is_lost_until_it_returns() {
        let mut gateways = knowing(1, &["a", "b", "c"], Duration::ZERO);
        assert_eq!(gateways.handle_attach(Duration::ZERO, Attachment { leaves: true, ..gateway("a") }), Ok(true));
        // Another instance cannot sign off for this one.
        assert_eq!(
            gateways.handle_attach(Duration::ZERO, Attachment { leaves: true, instance: 2, ..gateway("b") }),
            Ok(false)
        );
        assert_eq!(names(&gateways.ranked(Duration::ZERO, region(2))).len(), 2);
        assert!(gateways.lost(Duration::ZERO).is_empty());
        let later = GATEWAY_SILENCE_MAX;
        assert_eq!(gateways.lost(later).keys().collect::<Vec<_>>(), ["b", "c"]);
        assert_eq!(gateways.handle_attach(later, Attachment { instance: 3, ..gateway("c") }), Ok(true));
        assert_eq!(gateways.lost(later).keys().collect::<Vec<_>>(), ["b"]);
        assert_eq!(gateways.lost(GATEWAY_REMEMBERED).keys().collect::<Vec<_>>(), ["c"], "b is forgotten");
    }

    #[test]
    fn gateway_may_change_its_attachment() {
        let mut gateways = knowing(1, &["a"], Duration::ZERO);
        let moved = Attachment { address: "elsewhere:1".to_owned(), peers: vec![region(3)], ..gateway("a") };
        assert_eq!(gateways.handle_attach(Duration::ZERO, moved.clone()), Ok(true));
        assert_eq!(gateways.ranked(Duration::ZERO, region(3)), [&moved]);
        assert!(gateways.ranked(Duration::ZERO, region(2)).is_empty());
    }

    #[test]
    fn excess_and_malformed_gateways_are_refused() {
        let mut gateways = Gateways::new(node(1), REGION);
        for number in 0..GATEWAYS_MAX {
            assert_eq!(gateways.handle_attach(Duration::ZERO, gateway(&number.to_string())), Ok(true));
        }
        assert_eq!(gateways.handle_attach(Duration::ZERO, gateway("one-more")), Err(AttachRefused::Full));
        assert_eq!(gateways.handle_attach(Duration::ZERO, gateway("0")), Ok(false));
        let base = gateway("0");
        for malformed in [
            Attachment { name: String::new(), ..base.clone() },
            Attachment { name: "x".repeat(1_000), ..base.clone() },
            Attachment { address: "x".repeat(1_000), ..base.clone() },
            Attachment { peers: vec![region(2); GATEWAY_PEERS_MAX + 1], ..base.clone() },
        ] {
            assert_eq!(gateways.handle_attach(Duration::ZERO, malformed), Err(AttachRefused::Malformed));
        }
        let foreign = Attachment { region: region(2), ..base };
        assert_eq!(gateways.handle_attach(Duration::ZERO, foreign), Err(AttachRefused::Region(region(2))));
        assert_eq!(gateways.handle_attach(GATEWAY_SILENCE_MAX, gateway("one-more")), Ok(true));
        assert_eq!(gateways.live(GATEWAY_SILENCE_MAX).count(), 1);
    }
}

//! Changes that operators have made to the set of other regions, on top of the configuration files.
//!
//! The configuration files of nodes and gateways list the other regions. Regions come and go while these processes run,
//! and all processes must agree on them, including one that restarts with an old file. So a change is stored with the
//! region's agreed state (the map in a cluster, otherwise the state directory of the single node) and *overrides* the
//! file in both directions: a region that was added exists whether the file lists it or not, and one that was removed
//! does not. The files are changed rather than replaced because they differ: those of nodes have no addresses, which
//! only gateways need.
//!
//! # A region that returns begins a new incarnation
//! A region that was removed does not hold back the frontier of the others, so data that it has missed may be
//! forgotten. Its incarnations until then are [retired](Peer::retired): when it connects with one of those
//! incarnations, it is told that it is superseded, and continues in a younger one. So no region is assumed to have seen
//! or sent anything from before its removal. Data that it still holds is harmless: the floors of the others lie above
//! everything that was forgotten without it.

use std::collections::BTreeMap;

use clock::{Incarnation, RegionId};
use serde::{Deserialize, Serialize};

use super::orders::LinkOrders;
use crate::limits::{REGION_ADDRESSES_MAX, REGION_TEXT_BYTES_MAX};

/// Another region.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peer {
    /// The region's name, which its certificate must contain.
    pub name: String,
    /// The region's number.
    pub id: RegionId,
    /// Where the region's gateways are dialled: `HOST:PORT`, resolved at every attempt; any of them will do. Empty in
    /// processes that do not dial.
    pub addrs: Vec<String>,
    /// The region's last incarnation when it was removed, if it ever was. Connections with this incarnation or an older
    /// one are refused.
    #[serde(default)]
    pub retired: Option<Incarnation>,
    /// Operators' settings for the links with the region.
    #[serde(default, skip_serializing_if = "LinkOrders::is_none")]
    pub orders: LinkOrders,
}

impl Peer {
    /// Returns a region that was never removed, with no special settings for its links.
    pub fn new(name: &str, id: RegionId, addrs: Vec<String>) -> Self {
        Self { name: name.to_owned(), id, addrs, retired: None, orders: LinkOrders::default() }
    }
}

/// A change to the set of other regions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RegionChange {
    /// Adds a region with this name and these addresses, or replaces its entry.
    Add(Peer),
    /// Removes a region.
    Remove {
        /// The region.
        region: RegionId,
        /// The region's last incarnation, as far as it is known.
        last: Option<Incarnation>,
    },
}

/// Why a change is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum RegionRefused {
    /// The change names the region itself.
    #[error("region {0} is this one")]
    Own(RegionId),
    /// Another region has that name.
    #[error("region {0} already has the name {1}")]
    Name(RegionId, String),
    /// A text is empty or too long, or there are too many addresses.
    #[error("a region has texts of 1 to {REGION_TEXT_BYTES_MAX} bytes, and at most {REGION_ADDRESSES_MAX} addresses")]
    Malformed,
}

/// The changes to the set of other regions; see the module documentation. Bounded, since there are at most 63 regions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Regions(BTreeMap<RegionId, RegionEntry>);

/// The last change of one region.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct RegionEntry {
    /// `None` if the region was removed.
    peer: Option<Peer>,
    retired: Option<Incarnation>,
}

impl Regions {
    /// Returns an empty set of changes.
    pub const fn new() -> Self {
        Self(BTreeMap::new())
    }

    /// Applies a change in the region `own`.
    ///
    /// # Errors
    /// Returns [`RegionRefused`] and changes nothing if the change is not valid.
    pub fn apply(&mut self, own: RegionId, change: &RegionChange) -> Result<(), RegionRefused> {
        match change {
            RegionChange::Add(peer) => self.add(own, peer),
            RegionChange::Remove { region, .. } if *region == own => Err(RegionRefused::Own(own)),
            RegionChange::Remove { region, last } => {
                let said = self.0.entry(*region).or_default();
                said.peer = None;
                said.retired = youngest(said.retired, *last);
                Ok(())
            }
        }
    }

    /// Returns the entry of a region that was added, if there is one.
    pub fn said(&self, region: RegionId) -> Option<&Peer> {
        self.0.get(&region)?.peer.as_ref()
    }

    /// Returns the regions that are removed.
    pub fn removed(&self) -> impl Iterator<Item = RegionId> {
        self.0.iter().filter(|(_, said)| said.peer.is_none()).map(|(region, _)| *region)
    }

    /// Returns the other regions, with these changes applied to those in the configuration file.
    pub fn over(&self, configured: &[Peer]) -> Vec<Peer> {
        let added =
            |peer: &Peer| self.0.values().filter_map(|said| said.peer.as_ref()).any(|said| said.name == peer.name);
        let stays = |peer: &&Peer| !self.0.contains_key(&peer.id) && !added(peer);
        let mut peers: Vec<Peer> = configured.iter().filter(stays).cloned().collect();
        for said in self.0.values() {
            let Some(mut peer) = said.peer.clone() else { continue };
            peer.retired = said.retired;
            if peer.addrs.is_empty()
                && let Some(configured) = configured.iter().find(|configured| configured.id == peer.id)
            {
                peer.addrs.clone_from(&configured.addrs);
            }
            peers.push(peer);
        }
        peers.sort_by_key(|peer| peer.id);
        peers
    }

    fn add(&mut self, own: RegionId, peer: &Peer) -> Result<(), RegionRefused> {
        let is_text = |text: &String| (1..=REGION_TEXT_BYTES_MAX).contains(&text.len());
        let mut texts =
            [&peer.name].into_iter().chain(&peer.addrs).chain(peer.orders.paused.iter().map(|paused| &paused.by));
        if peer.addrs.len() > REGION_ADDRESSES_MAX || !texts.all(is_text) {
            return Err(RegionRefused::Malformed);
        }
        if peer.id == own {
            return Err(RegionRefused::Own(own));
        }
        let others = self.0.values().filter_map(|said| said.peer.as_ref()).filter(|other| other.id != peer.id);
        if let Some(other) = others.clone().find(|other| other.name == peer.name) {
            return Err(RegionRefused::Name(other.id, other.name.clone()));
        }
        let said = self.0.entry(peer.id).or_default();
        said.retired = youngest(said.retired, peer.retired);
        said.peer = Some(peer.clone());
        Ok(())
    }
}

fn youngest(one: Option<Incarnation>, other: Option<Incarnation>) -> Option<Incarnation> {
    match (one, other) {
        (Some(one), Some(other)) => Some(if other.is_after(one) { other } else { one }),
        (one, other) => one.or(other),
    }
}

#[cfg(test)]
mod tests {
    use clock::{Incarnation, RegionId, Time};

    use super::{Peer, RegionChange, RegionRefused, Regions};
    use crate::{
        LinkOrders, Paused,
        limits::{REGION_ADDRESSES_MAX, REGION_TEXT_BYTES_MAX},
    };

    fn region(id: u8) -> RegionId {
        RegionId::new(id).unwrap()
    }

    fn peer(id: u8, name: &str, addrs: &[&str]) -> Peer {
        Peer::new(name, region(id), addrs.iter().map(|addr| (*addr).to_owned()).collect())
    }

    fn remove(id: u8, last: u16) -> RegionChange {
        RegionChange::Remove { region: region(id), last: Some(Incarnation::new(last)) }
    }

    #[test]
    fn changes_override_the_file_in_both_directions() {
        let configured = [peer(2, "b", &["b:1"]), peer(3, "c", &["c:1"])];
        let mut regions = Regions::new();
        assert_eq!(regions.over(&configured), configured);
        regions.apply(region(1), &RegionChange::Add(peer(4, "d", &["d:1"]))).unwrap();
        regions.apply(region(1), &remove(2, 0)).unwrap();
        assert_eq!(regions.over(&configured), [peer(3, "c", &["c:1"]), peer(4, "d", &["d:1"])]);
        // The change applies whatever the file says later.
        assert_eq!(regions.over(&[peer(4, "d", &[])]), [peer(4, "d", &["d:1"])]);
        regions.apply(region(1), &RegionChange::Add(peer(3, "c", &["c:2"]))).unwrap();
        assert_eq!(regions.over(&configured)[0], peer(3, "c", &["c:2"]), "it has another address");
    }

    #[test]
    fn region_added_without_addresses_uses_those_of_the_file() {
        let mut regions = Regions::new();
        regions.apply(region(1), &RegionChange::Add(peer(3, "c", &[]))).unwrap();
        assert_eq!(regions.over(&[peer(3, "c", &["c:1"])]), [peer(3, "c", &["c:1"])]);
        assert_eq!(regions.over(&[]), [peer(3, "c", &[])]);
    }

    #[test]
    fn incarnations_of_removed_region_stay_retired() {
        let mut regions = Regions::new();
        regions.apply(region(1), &remove(2, 7)).unwrap();
        regions.apply(region(1), &RegionChange::Add(peer(2, "b", &[]))).unwrap();
        assert_eq!(regions.over(&[])[0].retired, Some(Incarnation::new(7)));
        regions.apply(region(1), &remove(2, 5)).unwrap();
        regions.apply(region(1), &RegionChange::Remove { region: region(2), last: None }).unwrap();
        regions.apply(region(1), &RegionChange::Add(peer(2, "b", &[]))).unwrap();
        assert_eq!(regions.over(&[])[0].retired, Some(Incarnation::new(7)));
    }

    #[test]
    fn link_orders_follow_the_region_and_keep_addresses_of_the_file() {
        let configured = [peer(2, "b", &["b:1"])];
        let mut regions = Regions::new();
        let paused = Some(Paused { since: Time::from_unix_ms(9), by: "operator".to_owned() });
        let mut said = peer(2, "b", &[]);
        said.orders = LinkOrders { paused, bytes_per_second: Some(7) };
        regions.apply(region(1), &RegionChange::Add(said.clone())).unwrap();
        assert_eq!(regions.said(region(2)), Some(&said));
        assert_eq!(regions.over(&configured), [Peer { addrs: vec!["b:1".to_owned()], ..said }]);
        regions.apply(region(1), &RegionChange::Add(peer(2, "b", &[]))).unwrap();
        assert_eq!(regions.over(&configured), configured);
    }

    #[test]
    fn invalid_change_is_refused_and_changes_nothing() {
        let mut regions = Regions::new();
        regions.apply(region(1), &RegionChange::Add(peer(2, "b", &[]))).unwrap();
        let before = regions.clone();
        let long = "x".repeat(REGION_TEXT_BYTES_MAX + 1);
        let many = vec!["x"; REGION_ADDRESSES_MAX + 1];
        for (change, refused) in [
            (RegionChange::Add(peer(1, "a", &[])), RegionRefused::Own(region(1))),
            (remove(1, 0), RegionRefused::Own(region(1))),
            (RegionChange::Add(peer(3, "b", &[])), RegionRefused::Name(region(2), "b".to_owned())),
            (RegionChange::Add(peer(3, "", &[])), RegionRefused::Malformed),
            (RegionChange::Add(peer(3, &long, &[])), RegionRefused::Malformed),
            (RegionChange::Add(peer(3, "c", &[&long])), RegionRefused::Malformed),
            (RegionChange::Add(peer(3, "c", &many)), RegionRefused::Malformed),
        ] {
            assert_eq!(regions.apply(region(1), &change), Err(refused));
            assert_eq!(regions, before);
        }
    }
}

//! The nodes of a cluster, as `CLUSTER NODES` lists them.

use std::ops::RangeInclusive;

use anyhow::{Context, Result, ensure};
use node_protocol::slot::Slot;

use crate::{Node, Region, until};

/// A node of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedNode {
    /// The id of the node in the cluster.
    pub id: String,
    /// Where clients connect.
    pub addr: String,
    /// Whether the node is a primary. Otherwise it is a replica.
    pub is_primary: bool,
    /// Whether the cluster considers the node failed.
    pub has_failed: bool,
    /// The id of the primary that the node follows.
    pub follows: Option<String>,
    /// The slots that the node owns, without slots that are being moved.
    pub slots: Vec<RangeInclusive<u16>>,
}

impl ListedNode {
    /// Returns whether the node owns a slot.
    pub fn owns(&self, slot: u16) -> bool {
        self.slots.iter().any(|range| range.contains(&slot))
    }

    fn parse(line: &str) -> Result<Self> {
        let mut words = line.split(' ');
        let mut word = |what: &str| words.next().with_context(|| format!("no {what} in {line:?}"));
        let id = word("id")?.to_owned();
        let addr = word("address")?.split('@').next().unwrap_or_default().to_owned();
        let flags: Vec<_> = word("flags")?.split(',').collect();
        let follows = Some(word("primary")?).filter(|id| *id != "-").map(str::to_owned);
        // Four fields about the connection come before the slots.
        let slots = words.skip(4).filter(|word| !word.starts_with('[')).map(range).collect::<Result<_>>()?;
        let has = |flag: &str| flags.contains(&flag);
        Ok(Self { id, addr, is_primary: has("master"), has_failed: has("fail"), follows, slots })
    }
}

fn range(text: &str) -> Result<RangeInclusive<u16>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    Ok(first.parse()?..=last.parse()?)
}

/// Returns the nodes of a cluster as this node knows them, sorted by id.
///
/// # Errors
/// If the node does not answer, or not in the format of Redis.
pub fn members(node: &Node) -> Result<Vec<ListedNode>> {
    let text: String = node.run(&["CLUSTER", "NODES"])?;
    let mut members = text.lines().map(ListedNode::parse).collect::<Result<Vec<_>>>()?;
    members.sort_by(|one, other| one.id.cmp(&other.id));
    Ok(members)
}

/// Waits until the members that a node knows meet a condition, and returns them.
///
/// # Errors
/// If they do not by the deadline; the error has the members that the node knows.
pub fn until_members(node: &Node, what: &str, is_true: impl Fn(&[ListedNode]) -> bool) -> Result<Vec<ListedNode>> {
    until(what, || {
        let members = members(node)?;
        ensure!(is_true(&members), "{} knows {members:?}", node.name);
        Ok(Some(members))
    })
}

/// Waits until a node is a replica whose link to its primary is up.
///
/// # Errors
/// If it is not by the deadline; the error has what the node says.
pub fn until_follows(node: &Node) -> Result<()> {
    until(&format!("{} follows a primary", node.name), || {
        let text: String = node.run(&["INFO", "replication"])?;
        let follows = ["role:slave", "master_link_status:up"].iter().all(|line| text.contains(line));
        ensure!(follows, "it says {text:?}");
        Ok(Some(()))
    })
}

/// Waits until a primary feeds this replica. From then on the primary can hand over to it.
///
/// # Errors
/// If it does not by the deadline; the error has what the primary says.
pub fn until_feeds(primary: &Node, replica: &Node) -> Result<()> {
    let port = replica.addr.rsplit(':').next().unwrap_or_default();
    let line = format!("port={port},state=online");
    until(&format!("{} feeds {}", primary.name, replica.name), || {
        let text: String = primary.run(&["INFO", "replication"])?;
        ensure!(text.contains(&line), "it says {text:?}");
        Ok(Some(()))
    })
}

/// Finds a key in a slot that this member owns.
///
/// # Errors
/// If the member owns no slot.
pub fn key_of(member: &ListedNode, prefix: &str) -> Result<String> {
    let mut keys = (0..SLOTS).map(|index| format!("{prefix}:{index}"));
    keys.find(|key| member.owns(Slot::of(key.as_bytes()).number())).with_context(|| format!("{member:?} owns no slot"))
}

/// More than enough keys to find one in the slots of a given primary.
const SLOTS: usize = 16_384;

/// Returns the replica of a primary, once it is fed.
pub fn replica_of<'r>(region: &'r Region, primary: &Node) -> Result<&'r Node> {
    let line = format!("master_port:{}\r", primary.addr.rsplit(':').next().unwrap_or_default());
    let follows = |node: &&Node| node.run::<String>(&["INFO", "replication"]).is_ok_and(|info| info.contains(&line));
    let replica = until("the primary has a replica", || Ok(region.nodes.iter().find(follows)))?;
    until_feeds(primary, replica).map(|()| replica)
}

#[cfg(test)]
mod tests {
    use super::ListedNode;

    #[test]
    fn moving_slots_are_not_listed_as_owned() {
        let line = "abc 127.0.0.1:8001@8701 myself,master - 0 0 1 connected 0-5 7 [8->-def] [9-<-def]";
        let member = ListedNode::parse(line).unwrap();
        assert_eq!((member.addr.as_str(), member.is_primary, member.follows), ("127.0.0.1:8001", true, None));
        assert_eq!(member.slots, [0..=5, 7..=7]);
    }
}

//! Formats nodes and shards, in the same way for every plan and for the status.

use node_cluster::{Addresses, ClusterMap, NodeId};
use serde_json::{Value, json};

use super::limits;
use crate::terminal::{Line, Style};

/// How many digits of a node's id a table shows.
const DIGITS: usize = 8;

/// Returns the width of a column with these texts: `least`, or more if one of them needs it.
pub(super) fn width(least: usize, texts: impl Iterator<Item = impl AsRef<str>>) -> usize {
    texts.map(|text| text.as_ref().len() + 2).fold(least, usize::max)
}

/// Returns the width of the column of addresses.
pub(super) fn address_width<'a>(nodes: impl Iterator<Item = &'a Addresses>) -> usize {
    width(23, nodes.map(Addresses::redis))
}

/// Returns the column heads for [`row`], and for the slots, which the caller adds.
pub(super) fn head(address_width: usize) -> Line {
    let line = Line::default().left(Style::Dim, 8, "  shard").left(Style::Dim, 9, "role").left(Style::Dim, 10, "node");
    line.left(Style::Dim, address_width, "redis").right(Style::Dim, 8, "slots")
}

/// Returns the row of a node, without its slots.
pub(super) fn row(shard: &str, role: &str, node: NodeId, addresses: &Addresses, address_width: usize) -> Line {
    let line = Line::default().left(Style::Bold, 8, &format!("  {shard}")).left(Style::Plain, 9, role);
    line.left(Style::Plain, 10, &short(node)).left(Style::Plain, address_width, &addresses.redis())
}

/// Returns the first digits of a node's id.
pub(super) fn short(node: NodeId) -> String {
    node.to_string().chars().take(DIGITS).collect()
}

/// Returns the first digits of a node's id, and its address if the map has it.
pub(super) fn name(map: &ClusterMap, node: NodeId) -> String {
    match map.node(node) {
        Some(known) => format!("{} ({})", short(node), known.addresses.redis()),
        None => short(node),
    }
}

/// Describes a node for a program.
pub(super) fn node_json(node: NodeId, addresses: &Addresses) -> Value {
    json!({ "id": node.to_string(), "addr": addresses.redis(), "bus": addresses.bus() })
}

/// Returns a number of things with the right form of the word.
pub(super) fn count(number: usize, one: &str, many: &str) -> String {
    if number == 1 { format!("1 {one}") } else { format!("{number} {many}") }
}

/// Why a text does not identify a node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum FindError {
    /// No node matches.
    #[error(
        "there is no node {0}: give its id, the first {min} digits of it or more, or its address",
        min = limits::ID_DIGITS_MIN
    )]
    NoMatch(String),
    /// Several nodes match.
    #[error("there are {1} nodes whose id begins with {0}: give more of it")]
    Several(String, usize),
}

/// Finds a node by its id, the first digits of its id, or one of its addresses.
pub(super) fn find(map: &ClusterMap, text: &str) -> Result<NodeId, FindError> {
    find_among(map, text, |_| true)
}

/// Finds a node like [`find`], among those for which `counts` holds.
pub(super) fn find_among(map: &ClusterMap, text: &str, counts: impl Fn(NodeId) -> bool) -> Result<NodeId, FindError> {
    let begins = |id: &NodeId| text.len() >= limits::ID_DIGITS_MIN && id.to_string().starts_with(&text.to_lowercase());
    let is_at = |addresses: &Addresses| addresses.redis() == text || addresses.bus() == text;
    let found = map.nodes().filter(|(id, node)| begins(id) || is_at(&node.addresses)).map(|(id, _)| id);
    match found.filter(|id| counts(*id)).collect::<Vec<_>>()[..] {
        [node] => Ok(node),
        [] => Err(FindError::NoMatch(text.to_owned())),
        ref several => Err(FindError::Several(text.to_owned(), several.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::{FindError, find};
    use crate::cluster::{testing::founder, tests::cluster};

    #[test]
    fn a_node_is_found_by_id_first_digits_or_address() {
        let map = cluster(2, 0);
        let [first, second] = [founder(0, "127.0.0.1"), founder(1, "127.0.0.1")];
        for text in [second.id.to_string(), second.id.to_string()[..8].to_owned(), second.addresses.redis()] {
            assert_eq!(find(&map, &text), Ok(second.id), "{text}");
        }
        assert_eq!(find(&map, &first.addresses.bus()), Ok(first.id));
        // All ids here begin with the same digits. Three digits are too few in any case.
        assert_eq!(find(&map, "aaaa"), Err(FindError::Several("aaaa".to_owned(), 2)));
        assert_eq!(find(&map, "aaa"), Err(FindError::NoMatch("aaa".to_owned())));
        assert!(find(&map, "").is_err());
    }
}

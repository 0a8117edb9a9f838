//! The lists of the console that name keys. Each has the contents of a command.

use std::{collections::BTreeSet, fmt::Write as _};

use clock::Stamp;
use node_protocol::database::Database;
use node_store::Conflict;
use serde_json::{Value, json};

use crate::{parts::slowlog, server::Server};

/// A list of keys. Each entry has `key`, `db`, and the `figure` by which the list is sorted, the greatest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyList {
    /// By requests per second.
    Hot,
    /// By bytes.
    Large,
    /// By the time at which they were found, in milliseconds since 1970.
    Conflicts,
    /// The slow log, by the same time. `key` is the whole command.
    Slow,
}

impl KeyList {
    /// The entries of a list. Policy: the others are left out.
    pub const ENTRIES_MAX: usize = 10;

    /// All lists.
    pub const ALL: [Self; 4] = [Self::Hot, Self::Large, Self::Conflicts, Self::Slow];

    /// Returns the list of this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|list| list.name() == name)
    }

    /// Returns its name in routes and on the bus.
    pub const fn name(self) -> &'static str {
        ["hot", "large", "conflicts", "slow"][self as usize]
    }

    /// Returns the command that shows the same.
    pub const fn command(self) -> [&'static str; 2] {
        [["HOTKEYS", "GET"], ["CACHE", "LARGEST"], ["REGION", "CONFLICTS"], ["SLOWLOG", "GET"]][self as usize]
    }

    /// Returns the entries of one node. May wait for stripes.
    pub fn of(self, server: &Server) -> Vec<Value> {
        match self {
            Self::Hot => {
                let top = server.hot_keys.top();
                let busy = top.iter().filter(|hot| hot.per_second >= PER_SECOND_MIN);
                busy.take(Self::ENTRIES_MAX).map(|hot| entry(&hot.key, hot.per_second.into())).collect()
            }
            // The primary has the same keys.
            Self::Large if server.cluster.is_replica() => Vec::new(),
            Self::Large => largest(server).iter().rev().map(|(bytes, key)| entry(key, *bytes as u64)).collect(),
            Self::Conflicts => {
                server.store.ledger().latest(Self::ENTRIES_MAX).iter().map(|one| conflict(server, one)).collect()
            }
            Self::Slow => server.slowlog.latest(Self::ENTRIES_MAX).iter().map(slow).collect(),
        }
    }
}

fn largest(server: &Server) -> BTreeSet<(usize, Vec<u8>)> {
    let (now, mut largest) = (server.clock.now().wall, BTreeSet::<(usize, Vec<u8>)>::new());
    let mut offer = |key: &[u8], bytes| {
        if largest.len() < KeyList::ENTRIES_MAX || largest.first().is_some_and(|(least, _)| bytes > *least) {
            largest.insert((bytes, key[..key.len().min(2 * NAME_BYTES_MAX)].to_vec()));
        }
        if largest.len() > KeyList::ENTRIES_MAX {
            largest.pop_first();
        }
    };
    for index in 0..server.store.stripes() {
        let mut next = Some(0);
        while let Some(from) = next {
            next = server.store.lock(index).scan_large(from, now, &mut offer);
        }
    }
    largest
}

fn conflict(server: &Server, conflict: &Conflict) -> Value {
    let region = |stamp: Stamp| {
        let (region, own) = (stamp.origin.region(), &server.config.region);
        let own = (own.id == region).then(|| own.name.to_string());
        own.or_else(|| server.regions.name(region)).unwrap_or_else(|| region.to_string())
    };
    let mut entry = entry(&conflict.key, conflict.found.unix_ms());
    entry["kind"] = conflict.clash.name().into();
    entry["winner"] = region(conflict.winner).into();
    entry["loser"] = region(conflict.loser).into();
    entry
}

fn slow(call: &slowlog::Entry) -> Value {
    let command = printable(&call.arguments.join(&b' '));
    json!({ "key": command, "db": 0, "figure": call.unix_seconds * 1_000, "seconds": call.took.as_secs_f64() })
}

fn entry(stored: &[u8], figure: u64) -> Value {
    let (database, name) = Database::split(stored);
    json!({ "key": printable(name), "db": database.number(), "figure": figure })
}

/// Returns the beginning of a name as text, with escapes for control characters and for bytes that are not UTF-8.
fn printable(name: &[u8]) -> String {
    let mut text = String::new();
    for chunk in name[..name.len().min(NAME_BYTES_MAX)].utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\'' | '"' => text.push(character),
                _ => text.extend(character.escape_debug()),
            }
        }
        // Writing to a string cannot fail.
        _ = write!(text, "{}", chunk.invalid().escape_ascii());
    }
    if name.len() > NAME_BYTES_MAX {
        text.push('…');
    }
    text
}

/// The rate of a hot key: three samples in a second. Any key may have one or two by chance. Policy: others are left
/// out.
const PER_SECOND_MIN: u32 = 150;

/// The bytes of a name that are shown. Policy: an ellipsis stands for the rest.
const NAME_BYTES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::printable;

    #[test]
    fn any_name_becomes_short_visible_text() {
        assert_eq!(printable("<b>'é'</b>".as_bytes()), "<b>'é'</b>");
        assert_eq!(printable(b"a\n\xff\\"), r"a\n\xff\\");
        assert_eq!(printable("a\u{202e}b".as_bytes()), r"a\u{202e}b");
        assert_eq!(printable(&[b'k'; 1_000]), "k".repeat(256) + "…");
    }
}

//! Decides what each change of the source requires at the target. It does no I/O.
//!
//! A changed key is stale, and is copied again. Two kinds of commands are repeated at the target instead: a plain SET,
//! which says all about its key, and an edit of a large key, which would be expensive to copy. An edit is only repeated
//! if the target has the key as it was just before, so the position of the source is known for each copy of a large key.
//! If anything is in doubt, the key is stale.

use std::{
    collections::{HashMap, HashSet},
    rc::Rc,
};

use node_protocol::{
    command_table,
    command_table::{Command, CommandId, Group},
    number::parse_i64,
    resp::{Args, ArgsBuf},
};
use rdb::payload;

use super::limits::{EXPIRY_MARGIN_MS, LARGE_BYTES, REMEMBERED_KEYS_MAX};

/// A key of a database.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    pub(crate) database: u64,
    pub(crate) name: Vec<u8>,
}

/// A place in the changes that a server sends to its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    /// The replication id.
    pub(crate) history: Rc<str>,
    /// The number of bytes before the place.
    pub(crate) offset: u64,
}

/// What a key holds.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) payload: Vec<u8>,
    /// Whether the payload was written for the target, and not by a source.
    pub(crate) is_translated: bool,
    /// In milliseconds since the Unix epoch.
    pub(crate) expiry_ms: Option<u64>,
    /// Where the source was when it had this state, if that is known.
    pub(crate) position: Option<Position>,
}

/// The keys that have to be copied again.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    pub(crate) stale: HashSet<Key>,
    pub(crate) stale_large: HashSet<Key>,
    /// Whether any key may be stale, so that both sides have to be compared.
    pub(crate) has_gap: bool,
    /// While a comparison wants to know: all keys that have changed.
    pub(crate) changed: Option<HashSet<Key>>,
    /// Commands of which only the source knows the keys, each with its database.
    pub(crate) unknown: Vec<(u64, ArgsBuf)>,
    /// Whether libraries of functions have changed.
    pub(crate) has_new_libraries: bool,
    large: HashMap<Key, Large>,
}

#[derive(Debug)]
struct Large {
    /// The position of its last copy, if edits may be repeated on that.
    position: Option<Position>,
    expiry_ms: Option<u64>,
}

impl Backlog {
    /// Notes that a key has to be copied again.
    pub(crate) fn note_change(&mut self, key: Key) {
        self.note_touched(&key);
        if self.large.contains_key(&key) { &mut self.stale_large } else { &mut self.stale }.insert(key);
    }

    /// Notes that any key may have changed.
    pub(crate) fn note_gap(&mut self) {
        self.has_gap = true;
        self.large.clear();
    }

    /// Notes what the target has got for a key. `None` if it lacks the key now.
    pub(crate) fn note_copy(&mut self, key: &Key, state: Option<&State>) {
        match state.filter(|state| state.payload.len() >= LARGE_BYTES && self.large.len() < REMEMBERED_KEYS_MAX) {
            Some(State { expiry_ms, position, payload, .. }) => {
                // A field may expire at the target while a command for it is on its way.
                let position = position.clone().filter(|_| !payload::has_expiring_fields(payload));
                self.large.insert(key.clone(), Large { position, expiry_ms: *expiry_ms });
            }
            None if self.large.is_empty() => {}
            None => _ = self.large.remove(key),
        }
    }

    /// Notes a command that ends at a position. Returns its key if the target has to execute it, before any stale key is
    /// copied. If that fails, the key is stale.
    pub(crate) fn note_command(&mut self, database: u64, args: Args<'_>, at: &Position, now_ms: u64) -> Option<Key> {
        let key = |name: &[u8]| Key { database, name: name.to_vec() };
        let Ok(command) = command_table::resolve(args) else {
            let name = args.get(0)?.to_ascii_lowercase();
            if name.contains(&b'.') {
                // The commands of modules name their key first.
                self.note_change(key(args.get(1)?));
            } else if !matches!(&name[..], b"replconf" | b"replping") {
                self.unknown.push((database, args.iter().collect()));
            }
            return None;
        };
        let mut keys: Vec<_> = command.keys_of(args).map(key).collect();
        match command.id {
            CommandId::Flushall | CommandId::Flushdb | CommandId::Swapdb => self.note_gap(),
            CommandId::Move => keys.push(Key { database: number(&args[2])?, ..key(&args[1]) }),
            CommandId::Copy => {
                let option = args.from(3).iter().skip_while(|word| !word.eq_ignore_ascii_case(b"db")).nth(1);
                keys = vec![Key { database: option.and_then(number).unwrap_or(database), ..key(&args[2]) }];
            }
            CommandId::Set if args.len() == 3 || args.len() == 5 && args[3].eq_ignore_ascii_case(b"pxat") => {
                self.note_copy(&keys[0], None);
                self.note_touched(&keys[0]);
                return keys.pop();
            }
            CommandId::Ping | CommandId::Multi | CommandId::Exec | CommandId::Replconf => return None,
            _ if command.group == Group::Pubsub || command.name.starts_with("script|") => return None,
            _ if command.name.starts_with("function|") => self.has_new_libraries = true,
            _ if keys.is_empty() => self.unknown.push((database, args.iter().collect())),
            _ if keys.len() == 1 && is_edit(command) => return self.note_edit(keys.pop()?, command, args, at, now_ms),
            // The destination of ZUNIONSTORE and its like.
            _ if matches!(command.keys, [_, sources] if sources.flags.contains(&"RO")) => keys.truncate(1),
            _ => {}
        }
        keys.into_iter().for_each(|key| self.note_change(key));
        None
    }

    fn note_edit(&mut self, key: Key, command: &Command, args: Args<'_>, at: &Position, now_ms: u64) -> Option<Key> {
        self.note_touched(&key);
        if let Some(Large { position: Some(copied), expiry_ms }) = self.large.get_mut(&key)
            && copied.history == at.history
        {
            if at.offset <= copied.offset {
                return None;
            }
            if expiry_ms.is_none_or(|ms| ms > now_ms + EXPIRY_MARGIN_MS) && !self.stale_large.contains(&key) {
                if command.id == CommandId::Pexpireat {
                    let new = number(&args[2]).unwrap_or(0);
                    // With a condition, the command may leave the expiry as it is.
                    *expiry_ms = Some(expiry_ms.filter(|_| args.len() > 3).map_or(new, |old| old.min(new)));
                }
                return Some(key);
            }
        }
        self.note_change(key);
        None
    }

    fn note_touched(&mut self, key: &Key) {
        if let Some(changed) = &mut self.changed {
            changed.insert(key.clone());
        }
    }
}

/// Returns whether a command changes a part of its key, and gives no field an expiry.
fn is_edit(command: &Command) -> bool {
    use CommandId as C;
    if matches!(command.id, C::Hexpire | C::Hexpireat | C::Hpexpire | C::Hpexpireat | C::Hsetex | C::Hgetex) {
        return false;
    }
    matches!(command.group, Group::Hash | Group::List | Group::Set | Group::SortedSet | Group::Stream | Group::Bitmap)
        || matches!(command.id, CommandId::Append | CommandId::Setrange | CommandId::Geoadd | CommandId::Pexpireat)
}

fn number(text: &[u8]) -> Option<u64> {
    parse_i64(text)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use node_protocol::resp::ArgsBuf;

    use super::{Backlog, Key, LARGE_BYTES, Position, State};

    #[test]
    fn commands_make_the_keys_stale_that_they_write() {
        for (command, expected) in [
            ("INCR a", "0:a"),
            ("SET a 1 KEEPTTL", "0:a"),
            ("RENAME a b", "0:a 0:b"),
            ("ZUNIONSTORE a 2 b c", "0:a"),
            ("MOVE a 3", "0:a 3:a"),
            ("COPY a b REPLACE DB 4", "4:b"),
            ("XGROUP CREATE a group 0", "0:a"),
            ("JSON.SET a $ 1", "0:a"),
            ("SPUBLISH a text", ""),
            ("REPLCONF GETACK *", ""),
        ] {
            let mut backlog = Backlog::default();
            assert!(!is_repeated(&mut backlog, command, at("h", 1)), "{command}");
            let mut stale: Vec<_> =
                backlog.stale.iter().map(|key| format!("{}:{}", key.database, key.name.escape_ascii())).collect();
            stale.sort();
            assert_eq!(stale.join(" "), expected, "{command}");
        }
    }

    #[test]
    fn no_command_that_may_write_is_skipped() {
        let mut backlog = Backlog::default();
        for command in ["PING", "MULTI", "REPLCONF GETACK *", "CLUSTER FLUSHSLOT 7", "NEWDEL 1 a", "FUNCTION DELETE a"]
        {
            assert!(!is_repeated(&mut backlog, command, at("h", 1)), "{command}");
        }
        let unknown: Vec<_> = backlog.unknown.iter().map(|(_, args)| args.as_args()[0].to_vec()).collect();
        assert_eq!(unknown, [&b"CLUSTER"[..], b"NEWDEL"]);
        assert!(backlog.has_new_libraries && backlog.stale.is_empty());
    }

    #[test]
    fn edit_of_a_large_key_is_repeated_only_if_its_copy_lacks_it() {
        let mut backlog = with_large_key();
        assert!(!is_repeated(&mut backlog, "RPUSH large x", at("h", 100)));
        assert!(is_repeated(&mut backlog, "RPUSH large x", at("h", 101)));
        assert!(backlog.stale_large.is_empty());
    }

    #[test]
    fn large_key_is_stale_after_any_doubt() {
        for (doubt, history) in [
            ("RPUSH large x", "other"),
            ("PEXPIREAT large 5", "h"),
            ("HPEXPIREAT large 4000000000000 FIELDS 1 a", "h"),
            ("DEL large", "h"),
        ] {
            let mut backlog = with_large_key();
            is_repeated(&mut backlog, doubt, at(history, 101));
            assert!(!is_repeated(&mut backlog, "RPUSH large x", at("h", 102)), "{doubt}");
            assert_eq!(backlog.stale_large.len(), 1, "{doubt}");
        }
    }

    fn with_large_key() -> Backlog {
        let mut backlog = Backlog::default();
        let state = State {
            payload: vec![0; LARGE_BYTES],
            is_translated: false,
            expiry_ms: None,
            position: Some(at("h", 100)),
        };
        backlog.note_copy(&Key { database: 0, name: b"large".into() }, Some(&state));
        backlog
    }

    fn is_repeated(backlog: &mut Backlog, command: &str, at: Position) -> bool {
        let args: ArgsBuf = command.split(' ').map(str::as_bytes).collect();
        backlog.note_command(0, args.as_args(), &at, 0).is_some()
    }

    fn at(history: &str, offset: u64) -> Position {
        Position { history: history.into(), offset }
    }
}

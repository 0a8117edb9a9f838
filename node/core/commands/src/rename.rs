//! Moving or copying a value to another key or another database: RENAME, RENAMENX, COPY, MOVE.
//!
//! ```text
//! RENAME key newkey                                moves the value and its expiry, and overwrites `newkey`
//! RENAMENX key newkey                              only if `newkey` is absent
//! COPY source destination [DB n] [REPLACE]         leaves the source unchanged
//! MOVE key db                                      only if the key is absent in the other database
//! ```
//!
//! Both keys are held, so no client in this region sees the value twice or not at all. For the other regions this is a
//! write of one key and a delete of the other, which may arrive at different times unless they share a slot.

use node_protocol::{database::Database, resp::Args};
use node_store::{
    Class,
    keyspace::{Copied, Keyspace},
};

use super::{Call, CommandError, Done, integer};

const SAME_OBJECT: CommandError = CommandError::Other("source and destination objects are the same");

/// `RENAME key newkey`
///
/// # Errors
/// [`CommandError::NoSuchKey`]; nothing changed. [`CommandError::HeapFull`]; the value may be under both keys.
pub fn rename(call: &mut Call<'_, '_, '_>) -> Done {
    move_value(call, false)?;
    call.reply.ok();
    Ok(())
}

/// `RENAMENX key newkey`
///
/// # Errors
/// As for RENAME.
pub fn renamenx(call: &mut Call<'_, '_, '_>) -> Done {
    let moved = move_value(call, true)?;
    call.reply.integer(i64::from(moved));
    Ok(())
}

/// `COPY source destination [DB n] [REPLACE]`
///
/// # Errors
/// [`CommandError::Syntax`], a database that does not exist, the same key twice, [`CommandError::HeapFull`]; nothing
/// changed.
pub fn copy(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    let (database, replace) = parse_copy(args.from(3))?;
    let source = &args[1];
    let destination = match database {
        Some(database) => &*database.stored(Database::split(&args[2]).1),
        None => &args[2],
    };
    if source == destination {
        return Err(SAME_OBJECT);
    }
    call.keyspace.hold([source, destination].into_iter());
    let copied = match take_copy(call.keyspace, source) {
        Some(taken) if replace || !is_present(call.keyspace, destination) => {
            call.keyspace.with(destination, |mut key| key.unannounced(|key| key.put(&taken)))?;
            notify(call.keyspace, None, (destination, "copy_to"));
            true
        }
        _ => false,
    };
    call.reply.integer(i64::from(copied));
    Ok(())
}

/// `MOVE key db`
///
/// # Errors
/// A database that does not exist, or that the key is in; nothing changed. [`CommandError::HeapFull`]; the value may be
/// in both.
pub fn move_to(call: &mut Call<'_, '_, '_>) -> Done {
    let from = &call.args[1];
    let to = parse_database(&call.args[2])?.stored(Database::split(from).1);
    if from == to {
        return Err(SAME_OBJECT);
    }
    call.keyspace.hold([from, &to].into_iter());
    let moved = is_present(call.keyspace, from) && !is_present(call.keyspace, &to);
    if moved {
        move_present(call.keyspace, from, &to)?;
        notify(call.keyspace, Some((from, "move_from")), (&to, "move_to"));
    }
    call.reply.integer(i64::from(moved));
    Ok(())
}

/// Returns whether the value was moved to the new key.
fn move_value(call: &mut Call<'_, '_, '_>, only_if_absent: bool) -> Result<bool, CommandError> {
    let args = call.args;
    let (from, to) = (&args[1], &args[2]);
    call.keyspace.hold([from, to].into_iter());
    if !is_present(call.keyspace, from) {
        return Err(CommandError::NoSuchKey);
    }
    let is_moved = from != to && !(only_if_absent && is_present(call.keyspace, to));
    if is_moved {
        move_present(call.keyspace, from, to)?;
        notify(call.keyspace, Some((from, "rename_from")), (to, "rename_to"));
    }
    Ok(is_moved)
}

/// Writes the value of one key to another, and deletes the first. The members of a large collection are not copied.
fn move_present(keyspace: &mut Keyspace<'_>, from: &[u8], to: &[u8]) -> Done {
    let Some(large) = keyspace.with(from, |mut key| key.probe_large()) else {
        let taken = take_copy(keyspace, from).ok_or(CommandError::NoSuchKey)?;
        keyspace.with(to, |mut key| key.unannounced(|key| key.put(&taken)))?;
        return Ok(keyspace.with(from, |mut key| key.drain()).map(drop)?);
    };
    keyspace.with(to, |mut key| key.unannounced(|key| key.make_way_for(large)))?;
    let taken = keyspace.with(from, |mut key| key.take_members());
    keyspace.with(to, |mut key| match taken {
        Ok(members) => {
            key.put_members(members);
            Ok(())
        }
        Err(full) => key.delete().and(Err(full)),
    })?;
    Ok(())
}

/// Reports the events of both keys. As in Redis, the destination is new even if it had a value.
fn notify(keyspace: &mut Keyspace<'_>, from: Option<(&[u8], &'static str)>, to: (&[u8], &'static str)) {
    keyspace.with(to.0, |key| key.notify(Class::New, "new"));
    for (key, event) in from.into_iter().chain([to]) {
        keyspace.with(key, |key| key.notify(Class::Generic, event));
    }
}

fn take_copy(keyspace: &mut Keyspace<'_>, key: &[u8]) -> Option<Copied> {
    keyspace.with(key, |mut key| key.inspect().and_then(|_| key.copy()))
}

fn is_present(keyspace: &mut Keyspace<'_>, key: &[u8]) -> bool {
    keyspace.with(key, |mut key| key.probe().is_some())
}

/// Returns the database of the copy, if the client names one, and whether the copy may replace an existing value.
fn parse_copy(options: Args<'_>) -> Result<(Option<Database>, bool), CommandError> {
    let (mut options, mut replace, mut database) = (options.iter(), false, None);
    while let Some(option) = options.next() {
        if option.eq_ignore_ascii_case(b"replace") {
            replace = true;
        } else if option.eq_ignore_ascii_case(b"db") {
            database = Some(parse_database(options.next().ok_or(CommandError::Syntax)?)?);
        } else {
            return Err(CommandError::Syntax);
        }
    }
    Ok((database, replace))
}

/// Parses the number of a database as a client gives it.
///
/// # Errors
/// Not an integer, or no such database.
pub fn parse_database(text: &[u8]) -> Result<Database, CommandError> {
    let number = integer(text)?;
    if i32::try_from(number).is_err() {
        return Err(CommandError::Other("value is out of range, value must between -2147483648 and 2147483647"));
    }
    Database::new(number).ok_or(CommandError::Other("DB index is out of range"))
}

#[cfg(test)]
mod tests {
    use node_protocol::database::Database;

    use crate::testing::Server;

    #[test]
    fn value_moves_with_its_expiry() {
        Server::new().gives(&[
            ("SET a 1 EX 10", "OK"),
            ("SET b 2", "OK"),
            ("RENAME a b", "OK"),
            ("MGET a b", "[nil, '1']"),
            ("TTL b", "10"),
            ("RENAMENX b c", "1"),
            ("TTL c", "10"),
            ("SET d 4", "OK"),
            ("RENAMENX c d", "0"),
            ("MGET c d", "['1', '4']"),
            ("RENAME d c", "OK"),
            ("TTL c", "-1"),
        ]);
    }

    #[test]
    fn renaming_needs_a_source_and_to_the_same_key_changes_nothing() {
        let mut server = Server::new();
        server.gives(&[
            ("RENAME a b", "-ERR no such key"),
            ("RENAMENX a a", "-ERR no such key"),
            ("SET a 1", "OK"),
            ("RENAME a a", "OK"),
            ("RENAMENX a a", "0"),
            ("GET a", "'1'"),
        ]);
        assert_eq!(server.writes(), 1);
    }

    #[test]
    fn copy_has_the_value_and_its_expiry() {
        Server::new().gives(&[
            ("COPY a b", "0"),
            ("SET a 1 EX 10", "OK"),
            ("COPY a b", "1"),
            ("MGET a b", "['1', '1']"),
            ("TTL b", "10"),
            ("SET a 2", "OK"),
            ("COPY a b DB 0", "0"),
            ("COPY a b db 0 REPLACE replace", "1"),
            ("GET b", "'2'"),
            ("TTL b", "-1"),
        ]);
    }

    #[test]
    fn values_move_between_databases() {
        let mut server = Server::new();
        server.gives(&[("SET a 1 EX 10", "OK"), ("MOVE a 0", "-ERR source and destination objects are the same")]);
        server.gives(&[("MOVE a 1", "1"), ("EXISTS a", "0"), ("COPY a b DB 1", "0"), ("MOVE a 1", "0")]);
        server.database = Database::new(1).unwrap();
        server.gives(&[("GET a", "'1'"), ("TTL a", "10"), ("COPY a a DB 0", "1"), ("COPY a a DB 0", "0")]);
        server.gives(&[("SET a 2", "OK"), ("COPY a a DB 0 REPLACE", "1"), ("MOVE a 0", "0"), ("COPY a b", "1")]);
        server.database = Database::FIRST;
        server.gives(&[("MGET a b", "['2', nil]"), ("DBSIZE", "1")]);
    }

    #[test]
    fn databases_of_copies_are_checked() {
        for (options, error) in [
            ("DB 16", "-ERR DB index is out of range"),
            ("DB -1", "-ERR DB index is out of range"),
            ("DB x", "-ERR value is not an integer or out of range"),
            ("DB 99999999999", "-ERR value is out of range, value must between -2147483648 and 2147483647"),
            ("DB", "-ERR syntax error"),
            ("REPLACE x", "-ERR syntax error"),
        ] {
            Server::new().gives(&[(&format!("COPY a b {options}"), error)]);
        }
        Server::new().gives(&[("COPY a a", "-ERR source and destination objects are the same")]);
    }
}

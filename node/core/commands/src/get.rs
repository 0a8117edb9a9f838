//! Reading values, including two commands that read and then change: GET, MGET, GETDEL, GETEX.
//!
//! ```text
//! GET key                                          the value, or null
//! MGET key [key …]                                 the value or null for each key
//! GETDEL key                                       as GET, then deletes the key
//! GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]   as GET, then changes the expiry
//! ```
//!
//! These corner cases are those of Redis 7.0: GETEX checks the number of its option only if the key exists, so `GETEX
//! absent EX x` replies null and not an error. An expiry in the past deletes the key. GETDEL of an absent key, unlike
//! DEL, writes nothing: it returns a value once, and here there was none.
//!
//! Commands that change a key reply with a copy of its value, after the change, so that a reply never precedes an
//! error.

use node_protocol::resp::Repeats;
use node_store::{Class, Expiry};

use super::{Call, CommandError, Done, expire::ExpiryForm};

/// `GET key`
///
/// # Errors
/// [`CommandError::WrongType`].
pub fn get(call: &mut Call<'_, '_, '_>) -> Done {
    Ok(call.keyspace.with(&call.args[1], |key| key.read_string_into(call.reply))?)
}

/// `MGET key [key …]`
///
/// # Errors
/// None: a key of another type counts as absent.
pub fn mget(call: &mut Call<'_, '_, '_>) -> Done {
    let keys = call.args.from(1);
    call.reply.array(keys.len());
    let mut repeats = Repeats::of(call.reply);
    for (key, at) in keys.iter().zip(call.keyspace.hold(keys.iter())) {
        if call.reply.is_too_large() {
            break;
        }
        call.keyspace.with_at(key, at, |mut key| {
            call.reply.bulk_or_null(key.read_string().ok().flatten().map(|found| found.value));
        });
        repeats.note(call.reply, key);
    }
    Ok(())
}

/// `GETDEL key`
///
/// # Errors
/// [`CommandError::WrongType`], [`CommandError::HeapFull`]; nothing changed.
pub fn getdel(call: &mut Call<'_, '_, '_>) -> Done {
    let value = call.keyspace.with(&call.args[1], |mut key| {
        let value = key.read_string()?.map(|found| found.value.to_vec());
        if value.is_some() {
            key.del_read()?;
        }
        Ok::<_, CommandError>(value)
    })?;
    call.reply.bulk_or_null(value.as_deref());
    Ok(())
}

/// `GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]`
///
/// # Errors
/// [`CommandError::Syntax`]; for an existing key also another type, or an expiry that is not an integer or out of
/// range; nothing changed.
pub fn getex(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, now) = (call.args, call.keyspace.now());
    let Some(change) = Change::parse(args.from(2))? else { return get(call) };
    let value = call.keyspace.with(&args[1], |mut key| {
        let Some(found) = key.read_string()? else { return Ok(None) };
        let expiry = change.resolve(now.unix_ms())?;
        let (unchanged, value) = (found.expiry == expiry, found.value.to_vec());
        if expiry.is_some_and(|expiry| expiry.is_in_the_past(now.unix_ms())) {
            key.del()?;
        } else if !(unchanged && expiry.is_none()) {
            key.set_expiry(expiry)?;
            key.notify(Class::Generic, if expiry.is_some() { "expire" } else { "persist" });
        }
        Ok::<_, CommandError>(Some(value))
    })?;
    call.reply.bulk_or_null(value.as_deref());
    Ok(())
}

/// The change that GETEX makes to the expiry of a value.
#[derive(Clone, Copy)]
enum Change<'a> {
    Persist,
    End(ExpiryForm, &'a [u8]),
}

impl<'a> Change<'a> {
    /// Returns `None` if there is no option. As in Redis the same option may be repeated; then the last one counts.
    fn parse(options: node_protocol::resp::Args<'a>) -> Result<Option<Self>, CommandError> {
        let (mut options, mut change) = (options.iter(), None);
        while let Some(option) = options.next() {
            change = Some(match (ExpiryForm::from_option(option), change) {
                (Some(form), None) => Change::End(form, options.next().ok_or(CommandError::Syntax)?),
                (Some(form), Some(Change::End(other, _))) if form == other => {
                    Change::End(form, options.next().ok_or(CommandError::Syntax)?)
                }
                (None, None | Some(Change::Persist)) if option.eq_ignore_ascii_case(b"persist") => Change::Persist,
                _ => return Err(CommandError::Syntax),
            });
        }
        Ok(change)
    }

    fn resolve(self, now_ms: u64) -> Result<Option<Expiry>, CommandError> {
        match self {
            Self::Persist => Ok(None),
            Self::End(form, number) => form.positive(number, "getex", now_ms).map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::Server;

    #[test]
    fn get_distinguishes_absent_from_empty() {
        Server::new().gives(&[("GET k", "nil"), ("SET k ''", "OK"), ("GET k", "''"), ("MGET k l k", "['', nil, '']")]);
    }

    #[test]
    fn getdel_returns_a_value_once() {
        let mut server = Server::new();
        server.gives(&[("SET k v", "OK"), ("GETDEL k", "'v'"), ("GETDEL k", "nil"), ("EXISTS k", "0")]);
        assert_eq!(server.writes(), 2, "GETDEL of an absent key writes nothing");
    }

    #[test]
    fn getex_changes_only_the_expiry() {
        let mut server = Server::new();
        server.gives(&[
            ("SET k v", "OK"),
            ("GETEX k EX 10", "'v'"),
            ("TTL k", "10"),
            ("GETEX k", "'v'"),
            ("PTTL k", "10000"),
            ("GETEX k px 20 PX 30", "'v'"),
            ("PTTL k", "30"),
            ("GETEX k PERSIST persist", "'v'"),
            ("TTL k", "-1"),
            ("GETEX k EXAT 1", "'v'"),
            ("EXISTS k", "0"),
        ]);
    }

    #[test]
    fn getex_that_changes_nothing_writes_nothing() {
        let mut server = Server::new();
        server.gives(&[("SET k v", "OK"), ("GETEX k", "'v'"), ("GETEX k PERSIST", "'v'"), ("GETEX l EX 1", "nil")]);
        assert_eq!(server.writes(), 1);
    }

    #[test]
    fn getex_checks_the_number_only_if_the_key_exists() {
        Server::new().gives(&[
            ("GETEX k EX x", "nil"),
            ("GETEX k EX 0", "nil"),
            ("SET k v", "OK"),
            ("GETEX k EX x", "-ERR value is not an integer or out of range"),
            ("GETEX k EX 0", "-ERR invalid expire time in 'getex' command"),
            ("GETEX k PX 9223372036854775807", "-ERR invalid expire time in 'getex' command"),
        ]);
    }

    #[test]
    fn getex_takes_one_option() {
        for options in ["EX", "EX 1 PX 1", "EX 1 PERSIST", "PERSIST EX 1", "KEEPTTL", "GET", "NX", "1"] {
            Server::new().gives(&[(&format!("GETEX k {options}"), "-ERR syntax error")]);
        }
    }
}

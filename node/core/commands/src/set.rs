//! Writing a value: SET and the older commands SETNX, SETEX, PSETEX and GETSET.
//!
//! ```text
//! SET key value [NX | XX | IFEQ v | IFNE v | IFDEQ d | IFDNE d] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]
//! SETNX key value               only if the key is absent
//! SETEX key seconds value       with an expiry
//! PSETEX key milliseconds value
//! GETSET key value              replies with the old value
//! ```
//!
//! A write removes the expiry of the old value unless KEEPTTL is given. An expiry in the past turns the write into a
//! delete: the other regions have to receive the tombstone. Options may be in any order and in upper or lower case. If
//! an option is repeated, it counts once, or its last value counts, as in Redis 7.0.

use clock::Now;
use node_protocol::resp::Args;
use node_store::{Class, Expiry, HeapFull, keyspace::Key};

use super::{Call, CommandError, Done, condition::Condition, expire::ExpiryForm};

/// `SET key value [options]`
///
/// # Errors
/// [`CommandError::Syntax`], an expiry that is not an integer or out of range, [`CommandError::HeapFull`], with GET
/// also [`CommandError::WrongType`]; nothing changed.
pub fn set(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, now) = (call.args, call.keyspace.now());
    if args.len() == 3 {
        // The most common form.
        let (key, value) = (&args[1], &args[2]);
        call.keyspace.with(key, |mut key| write(&mut key, value, None))?;
        call.reply.ok();
        return Ok(());
    }
    let options = Options::parse(args.from(3))?;
    let ending = options.ending.resolve("set", now)?;
    let (old, stored) = call.keyspace.with(&args[1], |mut key| {
        let old = if options.get { Some(key.read_string()?.map(|found| found.value.to_vec())) } else { None };
        let stored = match (options.condition, ending) {
            (None, Ending::Never) if options.get => key.set_read(&args[2], None).map(|()| true)?,
            _ => store(key, &args[2], options.condition, ending, now)?,
        };
        Ok::<_, CommandError>((old, stored))
    })?;
    match old {
        Some(old) => call.reply.bulk_or_null(old.as_deref()),
        None if stored => call.reply.ok(),
        None => call.reply.null(),
    }
    Ok(())
}

/// `SETNX key value`
///
/// # Errors
/// [`CommandError::HeapFull`]; nothing changed.
pub fn setnx(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, now) = (call.args, call.keyspace.now());
    let (key, value) = (&args[1], &args[2]);
    let stored =
        call.keyspace.with(key, |key| store(key, value, Some(Condition::Exists(false)), Ending::Never, now))?;
    call.reply.integer(i64::from(stored));
    Ok(())
}

/// `SETEX key seconds value`
///
/// # Errors
/// As for SET.
pub fn setex(call: &mut Call<'_, '_, '_>) -> Done {
    set_with_end(call, ExpiryForm::InSeconds, "setex")
}

/// `PSETEX key milliseconds value`
///
/// # Errors
/// As for SET.
pub fn psetex(call: &mut Call<'_, '_, '_>) -> Done {
    set_with_end(call, ExpiryForm::InMilliseconds, "psetex")
}

/// `GETSET key value`
///
/// # Errors
/// [`CommandError::WrongType`], [`CommandError::HeapFull`]; nothing changed.
pub fn getset(call: &mut Call<'_, '_, '_>) -> Done {
    let old = call.keyspace.with(&call.args[1], |mut key| {
        let old = key.read_string()?.map(|found| found.value.to_vec());
        key.set_read(&call.args[2], None)?;
        Ok::<_, CommandError>(old)
    })?;
    call.reply.bulk_or_null(old.as_deref());
    Ok(())
}

fn set_with_end(call: &mut Call<'_, '_, '_>, form: ExpiryForm, command: &'static str) -> Done {
    let (args, now) = (call.args, call.keyspace.now());
    let expiry = form.positive(&args[2], command, now.unix_ms())?;
    let (key, value) = (&args[1], &args[3]);
    call.keyspace.with(key, |mut key| write(&mut key, value, Some(expiry)))?;
    call.reply.ok();
    Ok(())
}

/// Writes `value` if the condition holds. Returns whether it was written.
pub(super) fn store(
    mut key: Key<'_>,
    value: &[u8],
    condition: Option<Condition<'_>>,
    ending: Ending,
    now: Now,
) -> Result<bool, CommandError> {
    if let Some(condition) = condition
        && !condition.holds(&mut key)?
    {
        return Ok(false);
    }
    let expiry = match ending {
        Ending::Never => None,
        Ending::Kept => key.probe().and_then(|present| present.expiry),
        Ending::At(expiry) => Some(expiry),
    };
    if expiry.is_some_and(|expiry| expiry.is_in_the_past(now.unix_ms())) {
        key.del()?;
    } else if ending == Ending::Kept {
        key.set_string(value, expiry)?;
        key.notify(Class::String, "set");
    } else {
        write(&mut key, value, expiry)?;
    }
    Ok(true)
}

/// Sets a key. If that restarts a counter which the client has read, the increments that have not arrived stay.
#[inline(always)]
fn write(key: &mut Key<'_>, value: &[u8], expiry: Option<Expiry>) -> Result<(), HeapFull> {
    if value == b"0" && key.was_read() { key.set_read(value, expiry) } else { key.set(value, expiry) }
}

/// The expiry of the written value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Never,
    /// The expiry of the old value.
    Kept,
    At(Expiry),
}

/// An [`Ending`] in the form in which the client specified it.
#[derive(Clone, Copy)]
pub(super) enum GivenEnding<'a> {
    Never,
    Kept,
    At(ExpiryForm, &'a [u8]),
}

impl GivenEnding<'_> {
    pub(super) fn resolve(self, command: &'static str, now: Now) -> Result<Ending, CommandError> {
        Ok(match self {
            Self::Never => Ending::Never,
            Self::Kept => Ending::Kept,
            Self::At(form, number) => Ending::At(form.positive(number, command, now.unix_ms())?),
        })
    }
}

/// The options of SET.
pub(super) struct Options<'a> {
    pub(super) condition: Option<Condition<'a>>,
    pub(super) get: bool,
    pub(super) ending: GivenEnding<'a>,
}

impl<'a> Options<'a> {
    pub(super) fn parse(options: Args<'a>) -> Result<Self, CommandError> {
        let mut parsed = Self { condition: None, get: false, ending: GivenEnding::Never };
        let mut options = options.iter();
        while let Some(option) = options.next() {
            if let Some(form) = ExpiryForm::from_option(option) {
                let same = matches!(parsed.ending, GivenEnding::At(other, _) if other == form);
                if !same && !matches!(parsed.ending, GivenEnding::Never) {
                    return Err(CommandError::Syntax);
                }
                parsed.ending = GivenEnding::At(form, options.next().ok_or(CommandError::Syntax)?);
            } else if !parsed.take_flag(option) {
                let condition = options.next().and_then(|operand| Condition::comparing(option, operand));
                parsed.condition = Some(condition.filter(|_| parsed.condition.is_none()).ok_or(CommandError::Syntax)?);
            }
        }
        Ok(parsed)
    }

    /// Returns whether the option is a flag that goes with the earlier ones.
    fn take_flag(&mut self, option: &[u8]) -> bool {
        let is = |name: &[u8]| option.eq_ignore_ascii_case(name);
        let exists = Condition::Exists(is(b"xx"));
        if (is(b"nx") || is(b"xx")) && self.condition.is_none_or(|earlier| earlier == exists) {
            self.condition = Some(exists);
        } else if is(b"get") {
            self.get = true;
        } else if is(b"keepttl") && !matches!(self.ending, GivenEnding::At(..)) {
            self.ending = GivenEnding::Kept;
        } else {
            return false;
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::Server;

    #[test]
    fn set_writes_only_if_its_condition_holds() {
        let mut server = Server::new();
        server.gives(&[
            ("SET k 1 XX", "nil"),
            ("SET k 1 nx", "OK"),
            ("SET k 2 NX", "nil"),
            ("SET k 3 xx", "OK"),
            ("GET k", "'3'"),
            ("SETNX k 4", "0"),
            ("SETNX l 4", "1"),
        ]);
        assert_eq!(server.writes(), 3);
    }

    #[test]
    fn get_option_replies_the_old_value_even_without_a_write() {
        Server::new().gives(&[
            ("SET k 1 GET", "nil"),
            ("SET k 2 GET", "'1'"),
            ("SET k 3 NX GET", "'2'"),
            ("SET l 1 XX GET", "nil"),
            ("EXISTS l", "0"),
            ("SET l 1 NX GET", "nil"),
            ("GETSET l 2", "'1'"),
            ("GETSET m 2", "nil"),
            ("MGET k l m", "['2', '2', '2']"),
        ]);
    }

    #[test]
    fn write_removes_the_expiry_unless_keepttl_is_given() {
        Server::new().gives(&[
            ("SET k v EX 10", "OK"),
            ("SET k v KEEPTTL keepttl", "OK"),
            ("TTL k", "10"),
            ("SET k v", "OK"),
            ("TTL k", "-1"),
            ("SET k v KEEPTTL", "OK"),
            ("TTL k", "-1"),
            ("SET k v PX 1500 PX 2500", "OK"),
            ("PTTL k", "2500"),
            ("GETSET k v", "'v'"),
            ("TTL k", "-1"),
            ("SETEX k 10 v", "OK"),
            ("TTL k", "10"),
            ("PSETEX k 10 v", "OK"),
            ("PTTL k", "10"),
            ("SET k v PXAT 9223372036854775807", "OK"),
            ("PEXPIRETIME k", "9223372036854775807"),
        ]);
    }

    #[test]
    fn expiry_in_the_past_deletes() {
        let mut server = Server::new();
        server.gives(&[("SET k v", "OK"), ("SET k w GET EXAT 1", "'v'"), ("EXISTS k", "0"), ("DBSIZE", "0")]);
        assert_eq!(server.writes(), 2, "the delete is sent to the other regions");
    }

    #[test]
    fn value_exists_until_its_last_millisecond_is_over() {
        let mut server = Server::new();
        server.gives(&[("SET k v PX 100", "OK")]);
        server.wait_ms(100);
        server.gives(&[("GET k", "'v'"), ("PTTL k", "0")]);
        server.wait_ms(1);
        server.gives(&[("GET k", "nil"), ("SET k v XX", "nil"), ("SET k w KEEPTTL", "OK"), ("TTL k", "-1")]);
    }

    #[test]
    fn mutually_exclusive_options_are_refused() {
        for options in [
            "NX XX",
            "XX NX",
            "EX",
            "EX 1 PX 1",
            "PX 1 PXAT 2",
            "EX 1 KEEPTTL",
            "KEEPTTL EX 1",
            "PERSIST",
            "EX 1 EX",
            "nxx",
            "''",
        ] {
            Server::new().gives(&[(&format!("SET k v {options}"), "-ERR syntax error"), ("EXISTS k", "0")]);
        }
    }

    #[test]
    fn expiries_have_to_be_positive_and_fit_into_64_bits() {
        for end in ["EX 0", "EX -1", "PX 0", "EX 9223372036854775807", "PX 9223372036854775807", "EXAT -1", "PXAT 0"] {
            Server::new().gives(&[(&format!("SET k v {end}"), "-ERR invalid expire time in 'set' command")]);
        }
        Server::new().gives(&[
            ("SET k v EX 1.5", "-ERR value is not an integer or out of range"),
            ("SETEX k 0 v", "-ERR invalid expire time in 'setex' command"),
            ("PSETEX k -1 v", "-ERR invalid expire time in 'psetex' command"),
            ("PSETEX k x v", "-ERR value is not an integer or out of range"),
            ("DBSIZE", "0"),
        ]);
    }
}

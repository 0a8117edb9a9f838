//! Setting the expiry of values: EXPIRE, PEXPIRE, EXPIREAT, PEXPIREAT; and the forms of an expiry, which SET and GETEX
//! use too.
//!
//! ```text
//! EXPIRE key seconds [NX | XX | GT | LT]         from now
//! PEXPIRE key milliseconds [NX | XX | GT | LT]
//! EXPIREAT key seconds [NX | XX | GT | LT]       since the Unix epoch
//! PEXPIREAT key milliseconds [NX | XX | GT | LT]
//! ```
//!
//! NX requires a value without an expiry, XX one with an expiry. GT requires that the new expiry is later than the
//! current one, LT that it is earlier; a value without an expiry counts as the latest of all. XX can be combined with
//! GT or LT.
//!
//! All forms are converted to an absolute wall time. The new expiry is a part of the life that the client sees: it has
//! no effect if another region has deleted or replaced the value in the meantime. An expiry in the past deletes the
//! key: the other regions get a tombstone, not a value that each of them would have to expire by its own clock. Without
//! a condition they get it even if the key is absent here, as for DEL: this region may have evicted it.

use node_protocol::resp::Args;
use node_store::{Class, Expiry};

use super::{Call, CommandError, Done, integer};

/// The four forms in which a client specifies an expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpiryForm {
    /// EX, EXPIRE, SETEX.
    InSeconds,
    /// PX, PEXPIRE, PSETEX.
    InMilliseconds,
    /// EXAT, EXPIREAT.
    AtSecond,
    /// PXAT, PEXPIREAT.
    AtMillisecond,
}

impl ExpiryForm {
    /// Returns the form for an option of SET or GETEX; upper and lower case are equivalent.
    pub(super) fn from_option(option: &[u8]) -> Option<Self> {
        let forms: [(&[u8], Self); 4] = [
            (b"ex", Self::InSeconds),
            (b"px", Self::InMilliseconds),
            (b"exat", Self::AtSecond),
            (b"pxat", Self::AtMillisecond),
        ];
        forms.iter().find(|(name, _)| option.eq_ignore_ascii_case(name)).map(|(_, form)| *form)
    }

    /// Returns the expiry for `number` at `now_ms`. A time before the epoch counts as the epoch, which has passed.
    ///
    /// # Errors
    /// [`CommandError::InvalidExpiry`] if the expiry cannot be represented.
    pub(super) fn resolve(self, number: i64, command: &'static str, now_ms: u64) -> Result<Expiry, CommandError> {
        let unit = if matches!(self, Self::InSeconds | Self::AtSecond) { 1_000 } else { 1 };
        let relative = matches!(self, Self::InSeconds | Self::InMilliseconds);
        let ms = number
            .checked_mul(unit)
            .and_then(|ms| ms.checked_add_unsigned(if relative { now_ms } else { 0 }))
            .ok_or(CommandError::InvalidExpiry(command))?;
        Ok(Expiry::at_unix_ms(u64::try_from(ms).unwrap_or(0)))
    }

    /// Returns the expiry for `text` at `now_ms`, by the rules of SET and GETEX, which accept only positive numbers.
    ///
    /// # Errors
    /// [`CommandError::NotAnInteger`], [`CommandError::InvalidExpiry`].
    pub(super) fn positive(self, text: &[u8], command: &'static str, now_ms: u64) -> Result<Expiry, CommandError> {
        let number = integer(text)?;
        if number <= 0 {
            return Err(CommandError::InvalidExpiry(command));
        }
        self.resolve(number, command, now_ms)
    }
}

/// `EXPIRE key seconds [NX | XX | GT | LT]`
///
/// # Errors
/// Incompatible options, an expiry that is not an integer or out of range, [`CommandError::HeapFull`]; nothing changed.
pub fn expire(call: &mut Call<'_, '_, '_>) -> Done {
    change_end(call, ExpiryForm::InSeconds, "expire")
}

/// `PEXPIRE key milliseconds [NX | XX | GT | LT]`
///
/// # Errors
/// As for EXPIRE.
pub fn pexpire(call: &mut Call<'_, '_, '_>) -> Done {
    change_end(call, ExpiryForm::InMilliseconds, "pexpire")
}

/// `EXPIREAT key seconds [NX | XX | GT | LT]`
///
/// # Errors
/// As for EXPIRE.
pub fn expireat(call: &mut Call<'_, '_, '_>) -> Done {
    change_end(call, ExpiryForm::AtSecond, "expireat")
}

/// `PEXPIREAT key milliseconds [NX | XX | GT | LT]`
///
/// # Errors
/// As for EXPIRE.
pub fn pexpireat(call: &mut Call<'_, '_, '_>) -> Done {
    change_end(call, ExpiryForm::AtMillisecond, "pexpireat")
}

fn change_end(call: &mut Call<'_, '_, '_>, form: ExpiryForm, command: &'static str) -> Done {
    let (args, now) = (call.args, call.keyspace.now());
    let conditions = Conditions::parse(args.from(3))?;
    let expiry = form.resolve(integer(&args[2])?, command, now.unix_ms())?;
    let is_delete = expiry.is_in_the_past(now.unix_ms());
    let changed = call.keyspace.with(&args[1], |mut key| {
        match key.expiry_to_change() {
            Some(held) if conditions.allow(held, expiry) => {}
            None if is_delete && args.len() == 3 => return Ok(key.del()?),
            _ => return Ok(false),
        }
        if is_delete {
            key.del()?;
        } else {
            key.set_expiry(Some(expiry))?;
            key.notify(Class::Generic, "expire");
        }
        Ok::<_, CommandError>(true)
    })?;
    call.reply.integer(i64::from(changed));
    Ok(())
}

/// The conditions on the current expiry for EXPIRE to change it.
#[derive(Clone, Copy, Default)]
pub(super) struct Conditions {
    never_ends: bool,
    ends: bool,
    expires_earlier: bool,
    expires_later: bool,
}

impl Conditions {
    pub(super) fn parse(options: Args<'_>) -> Result<Self, CommandError> {
        let mut parsed = Self::default();
        for option in options.iter() {
            let flag = match option.to_ascii_lowercase().as_slice() {
                b"nx" => &mut parsed.never_ends,
                b"xx" => &mut parsed.ends,
                b"gt" => &mut parsed.expires_earlier,
                b"lt" => &mut parsed.expires_later,
                _ => return Err(CommandError::UnsupportedOption(String::from_utf8_lossy(option).into_owned())),
            };
            *flag = true;
        }
        if parsed.never_ends && (parsed.ends || parsed.expires_earlier || parsed.expires_later) {
            return Err(CommandError::Other("NX and XX, GT or LT options at the same time are not compatible"));
        }
        if parsed.expires_earlier && parsed.expires_later {
            return Err(CommandError::Other("GT and LT options at the same time are not compatible"));
        }
        Ok(parsed)
    }

    pub(super) fn allow(self, held: Option<Expiry>, new: Expiry) -> bool {
        !(self.never_ends && held.is_some()
            || self.ends && held.is_none()
            || self.expires_earlier && held.is_none_or(|held| new <= held)
            || self.expires_later && held.is_some_and(|held| new >= held))
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::Server;

    #[test]
    fn expiries_are_relative_to_now_or_to_the_epoch() {
        let mut server = Server::new();
        server.gives(&[
            ("SET k v", "OK"),
            ("EXPIRE k 10", "1"),
            ("PTTL k", "10000"),
            ("PEXPIRE k 10", "1"),
            ("PTTL k", "10"),
            ("EXPIREAT k 4000000000", "1"),
            ("PEXPIRETIME k", "4000000000000"),
            ("PEXPIREAT k 4000000000001", "1"),
            ("PEXPIRETIME k", "4000000000001"),
            ("GET k", "'v'"),
            ("EXPIRE l 10", "0"),
        ]);
        assert_eq!(server.writes(), 5, "each change is a write; an absent key causes none");
    }

    #[test]
    fn expiry_in_the_past_deletes() {
        for command in ["EXPIRE k 0", "EXPIRE k -1", "PEXPIRE k -9223372036854775808", "EXPIREAT k 1", "PEXPIREAT k 0"]
        {
            let mut server = Server::new();
            server.gives(&[("SET k v", "OK"), (command, "1"), ("EXISTS k", "0"), ("DBSIZE", "0")]);
            assert_eq!(server.writes(), 2, "one delete is sent to the other regions");
            server.gives(&[(&format!("{command} XX"), "0"), (command, "0")]);
            assert_eq!(server.writes(), 3, "so is that of an absent key, unless it has a condition");
        }
    }

    #[test]
    fn conditions_are_checked_against_the_current_expiry() {
        Server::new().gives(&[
            ("SET k v", "OK"),
            ("EXPIRE k 10 XX", "0"),
            ("EXPIRE k 10 GT", "0"),
            ("EXPIRE k 10 xx gt", "0"),
            ("EXPIRE k 10 NX nx", "1"),
            ("EXPIRE k 20 NX", "0"),
            ("EXPIRE k 10 GT", "0"),
            ("EXPIRE k 10 LT", "0"),
            ("EXPIRE k 20 XX LT", "0"),
            ("EXPIRE k 20 XX GT", "1"),
            ("EXPIRE k 15 LT", "1"),
            ("TTL k", "15"),
            ("EXPIRE k -1 GT", "0"),
            ("PERSIST k", "1"),
            ("EXPIRE k 30 XX LT", "0"),
            ("EXPIRE k 30 LT", "1"),
            ("EXPIRE k -1 LT", "1"),
            ("EXISTS k", "0"),
        ]);
    }

    #[test]
    fn failed_condition_writes_nothing() {
        let mut server = Server::new();
        server.gives(&[("SET k v", "OK"), ("EXPIRE k 10 XX", "0"), ("EXPIRE k -1 GT", "0"), ("GET k", "'v'")]);
        assert_eq!(server.writes(), 1);
    }

    #[test]
    fn options_are_checked_before_the_number_and_the_number_before_the_key() {
        let with_nx = "-ERR NX and XX, GT or LT options at the same time are not compatible";
        Server::new().gives(&[
            ("EXPIRE k x foo", "-ERR Unsupported option foo"),
            ("EXPIRE k 1 nx xx", with_nx),
            ("EXPIRE k 1 GT nx", with_nx),
            ("EXPIRE k 1 GT LT", "-ERR GT and LT options at the same time are not compatible"),
            ("EXPIRE k x", "-ERR value is not an integer or out of range"),
            ("EXPIRE k 9223372036854775", "-ERR invalid expire time in 'expire' command"),
            ("EXPIRE k -9223372036854775808", "-ERR invalid expire time in 'expire' command"),
            ("PEXPIRE k 9223372036854775807", "-ERR invalid expire time in 'pexpire' command"),
            ("EXPIREAT k 9223372036854775807", "-ERR invalid expire time in 'expireat' command"),
            ("PEXPIREAT k 9223372036854775807", "0"),
        ]);
    }
}

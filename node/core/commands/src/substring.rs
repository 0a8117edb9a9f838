//! Values as byte strings: STRLEN, GETRANGE (formerly SUBSTR), SETRANGE, APPEND.
//!
//! ```text
//! STRLEN key                    length in bytes, 0 if the key is absent
//! GETRANGE key start end        the bytes from `start` to `end`, inclusive; negative numbers count from the end
//! SETRANGE key offset part      overwrites the bytes at `offset`; extends the value with zeros if necessary
//! APPEND key part               adds bytes at the end
//! ```
//!
//! A command that changes a part of a value keeps its expiry. Only that part travels to other regions, as a
//! [`Patch`].
//!
//! These corner cases are those of Redis 7.0: a negative `end` before the first byte selects the first byte, not
//! nothing, unless `start` is also negative and after `end`; and SETRANGE with an empty part changes nothing, whatever
//! the offset.

use node_protocol::limits::VALUE_BYTES_MAX;
use node_store::{Class, Patch};

use super::{Call, CommandError, Done, integer};

/// `STRLEN key`
///
/// # Errors
/// [`CommandError::WrongType`].
pub fn strlen(call: &mut Call<'_, '_, '_>) -> Done {
    let length = call
        .keyspace
        .with(&call.args[1], |mut key| key.read_string().map(|found| found.map_or(0, |found| found.value.len())))?;
    call.reply.count(length);
    Ok(())
}

/// `GETRANGE key start end`, and `SUBSTR`, its former name.
///
/// # Errors
/// [`CommandError::NotAnInteger`], even if the key is absent; [`CommandError::WrongType`].
pub fn getrange(call: &mut Call<'_, '_, '_>) -> Done {
    let (start, end) = (integer(&call.args[2])?, integer(&call.args[3])?);
    call.keyspace.with(&call.args[1], |mut key| {
        let value = key.read_string()?.map_or(&[][..], |found| found.value);
        call.reply.bulk(part(value, start, end));
        Ok(())
    })
}

/// `SETRANGE key offset part`
///
/// # Errors
/// [`CommandError::NotAnInteger`], [`CommandError::OffsetOutOfRange`], [`CommandError::TooLong`],
/// [`CommandError::WrongType`], [`CommandError::HeapFull`]; nothing changed.
pub fn setrange(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    let (key, part) = (&args[1], &args[3]);
    let offset = usize::try_from(integer(&args[2])?).map_err(|_| CommandError::OffsetOutOfRange)?;
    let bytes_max = value_bytes_max(call);
    let length = call.keyspace.with(key, |mut key| {
        let length = key.string_length()?;
        if part.is_empty() {
            return Ok(length);
        }
        if offset.saturating_add(part.len()) > bytes_max {
            return Err(CommandError::TooLong);
        }
        if !key.patch_string(&Patch::Bits(8 * offset..8 * (offset + part.len()), part))? {
            key.overwrite_string(offset, part)?;
        }
        key.notify(Class::String, "setrange");
        Ok(key.string_length()?.max(offset + part.len()))
    })?;
    call.reply.count(length);
    Ok(())
}

/// `APPEND key part`
///
/// # Errors
/// [`CommandError::WrongType`], [`CommandError::TooLong`], [`CommandError::HeapFull`]; nothing changed.
pub fn append(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    let (key, part, bytes_max) = (&args[1], &args[2], value_bytes_max(call));
    let length = call.keyspace.with(key, |mut key| {
        let end = key.string_length()?;
        if end + part.len() > bytes_max {
            return Err(CommandError::TooLong);
        }
        if !key.patch_string(&Patch::Append(part))? {
            key.overwrite_string(end, part)?;
        }
        key.notify(Class::String, "append");
        // A string that waits for its older part may still be hidden.
        Ok(key.string_length()?.max(part.len()))
    })?;
    call.reply.count(length);
    Ok(())
}

/// Returns the greatest length of a value that the command may create, in bytes.
fn value_bytes_max(call: &Call<'_, '_, '_>) -> usize {
    call.value_bytes_max.min(VALUE_BYTES_MAX)
}

/// Returns the part of `value` that GETRANGE selects.
fn part(value: &[u8], start: i64, end: i64) -> &[u8] {
    if start < 0 && end < 0 && start > end {
        return &[];
    }
    // A value is far shorter than `i64::MAX`, so the sum cannot overflow: it adds numbers of different signs.
    let length = value.len() as i64;
    let from_start = |index: i64| if index < 0 { (length + index).max(0) } else { index };
    let (start, end) = (from_start(start), from_start(end).min(length - 1));
    if start > end { &[] } else { &value[start as usize..=end as usize] }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::part;
    use crate::testing::Server;

    #[test]
    fn getrange_counts_from_both_ends() {
        let mut server = Server::new();
        server.gives(&[("SET k hello", "OK"), ("STRLEN k", "5"), ("STRLEN l", "0")]);
        for (range, found) in [
            ("0 -1", "'hello'"),
            ("1 3", "'ell'"),
            ("-3 -2", "'ll'"),
            ("-2 -3", "''"),
            ("3 1", "''"),
            ("-100 100", "'hello'"),
            ("5 10", "''"),
            ("0 -100", "'h'"),
            ("-100 -90", "'h'"),
            ("-9223372036854775808 9223372036854775807", "'hello'"),
            ("0 x", "-ERR value is not an integer or out of range"),
            ("x 0", "-ERR value is not an integer or out of range"),
        ] {
            server.gives(&[(&format!("GETRANGE k {range}"), found), (&format!("SUBSTR k {range}"), found)]);
        }
        server.gives(&[("GETRANGE l 0 -1", "''"), ("GETRANGE l 0 x", "-ERR value is not an integer or out of range")]);
    }

    #[test]
    fn setrange_fills_gaps_with_zeros_and_keeps_the_expiry() {
        Server::new().gives(&[
            ("SETRANGE k 3 ab", "5"),
            ("GET k", "'\\x00\\x00\\x00ab'"),
            ("SET k hello EX 10", "OK"),
            ("SETRANGE k 1 EY", "5"),
            ("SETRANGE k 5 !", "6"),
            ("GET k", "'hEYlo!'"),
            ("TTL k", "10"),
        ]);
    }

    #[test]
    fn setrange_of_an_empty_part_changes_nothing() {
        let mut server = Server::new();
        server.gives(&[
            ("SETRANGE k 10 ''", "0"),
            ("EXISTS k", "0"),
            ("SET k abc", "OK"),
            ("SETRANGE k 9223372036854775807 ''", "3"),
            ("SETRANGE k -1 ''", "-ERR offset is out of range"),
            ("SETRANGE k x ''", "-ERR value is not an integer or out of range"),
        ]);
        assert_eq!(server.writes(), 1);
    }

    #[test]
    fn append_creates_an_absent_key_and_keeps_the_expiry() {
        Server::new().gives(&[
            ("APPEND k ''", "0"),
            ("EXISTS k", "1"),
            ("APPEND k ab", "2"),
            ("EXPIRE k 10", "1"),
            ("APPEND k cd", "4"),
            ("GET k", "'abcd'"),
            ("TTL k", "10"),
        ]);
    }

    #[test]
    fn values_do_not_grow_beyond_the_limit() {
        let too_long = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)";
        let mut server = Server::new();
        server.value_bytes_max = 10;
        server.gives(&[
            ("SETRANGE k 9 x", "10"),
            ("SETRANGE k 10 x", too_long),
            ("SETRANGE l 10 x", too_long),
            ("SETRANGE k 9223372036854775807 x", too_long),
            ("APPEND k x", too_long),
            ("APPEND k ''", "10"),
            ("STRLEN k", "10"),
            ("EXISTS l", "0"),
        ]);
    }

    proptest! {
        #[test]
        fn part_selects_range(
            value in proptest::collection::vec(any::<u8>(), 0..20),
            start: i64,
            end: i64,
            small in 0..40_i64
        ) {
            part(&value, start, end);
            let (start, length) = (small - 20, value.len() as i64);
            let expected: Vec<u8> = (0..length)
                .filter(|index| *index >= if start < 0 { length + start } else { start })
                .map(|index| value[index as usize])
                .collect();
            prop_assert_eq!(part(&value, start, -1), expected);
        }
    }
}

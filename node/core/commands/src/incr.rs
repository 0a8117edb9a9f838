//! Numbers: INCR, DECR, INCRBY, DECRBY, INCRBYFLOAT.
//!
//! ```text
//! INCR key                  INCRBY key increment
//! DECR key                  DECRBY key decrement
//! INCRBYFLOAT key increment
//! ```
//!
//! An absent key counts as zero, and the value keeps its expiry. The increments of all regions add up.
//! [`number`] defines which spellings are numbers, and how sums of floats are written.

use std::cell::Cell;

use node_protocol::{number, number::Float};
use node_store::{Class, Found};

use super::{Call, CommandError, Done, integer};

/// `INCR key`
///
/// # Errors
/// [`CommandError::NotAnInteger`], [`CommandError::Overflow`], [`CommandError::WrongType`],
/// [`CommandError::HeapFull`]; nothing changed.
pub fn incr(call: &mut Call<'_, '_, '_>) -> Done {
    add(call, 1)
}

/// `DECR key`
///
/// # Errors
/// As for INCR.
pub fn decr(call: &mut Call<'_, '_, '_>) -> Done {
    add(call, -1)
}

/// `INCRBY key increment`
///
/// # Errors
/// As for INCR.
pub fn incrby(call: &mut Call<'_, '_, '_>) -> Done {
    let increment = integer(&call.args[2])?;
    add(call, increment)
}

/// `DECRBY key decrement`
///
/// # Errors
/// As for INCR. The smallest integer cannot be subtracted, since it cannot be negated.
pub fn decrby(call: &mut Call<'_, '_, '_>) -> Done {
    let decrement = integer(&call.args[2])?;
    add(call, decrement.checked_neg().ok_or(CommandError::Other("decrement would overflow"))?)
}

/// `INCRBYFLOAT key increment`
///
/// # Errors
/// [`CommandError::NotAFloat`], [`CommandError::NotFinite`], [`CommandError::WrongType`],
/// [`CommandError::HeapFull`]; nothing changed.
pub fn incrbyfloat(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    let float = |text: &[u8]| Float::parse(text).ok_or(CommandError::NotAFloat);
    let sum = call.keyspace.with(&call.args[1], |mut key| {
        let found = key.peek_string()?;
        let expiry = found.and_then(|found| found.expiry);
        let value = float(found.map_or(b"0", |found| found.value))?;
        let amount = float(&args[2])?;
        let sum = value.checked_add(amount).ok_or(CommandError::NotFinite)?.to_string();
        let stored = key.add_to_string(amount.to_string().as_bytes(), sum.as_bytes(), expiry)?;
        key.notify(Class::String, "incrbyfloat");
        Ok::<_, CommandError>(stored.unwrap_or_else(|| sum.into_bytes().into()))
    })?;
    call.reply.bulk(&sum);
    Ok(())
}

fn add(call: &mut Call<'_, '_, '_>, increment: i64) -> Done {
    let sum = call.keyspace.with(&call.args[1], |mut key| {
        let [amount, text] = &mut [itoa::Buffer::new(); 2];
        let (amount, sum) = (amount.format(increment).as_bytes(), Cell::new(0));
        let add_to = |value: i64| value.checked_add(increment).map(|total| sum.set(total));
        let stored = match key.add_to_counter(amount, &|value| number::parse_i64(value).and_then(add_to).is_some()) {
            Some(stored) => Some(stored?),
            None => {
                let found = key.peek_string()?;
                let expiry = found.and_then(|found| found.expiry);
                add_to(value(found)?).ok_or(CommandError::Overflow)?;
                key.add_to_string(amount, text.format(sum.get()).as_bytes(), expiry)?
            }
        };
        key.notify(Class::String, "incrby");
        Ok::<_, CommandError>(stored.and_then(|stored| number::parse_i64(&stored)).unwrap_or(sum.get()))
    })?;
    call.reply.integer(sum);
    Ok(())
}

fn value(found: Option<Found<'_>>) -> Result<i64, CommandError> {
    found.map_or(Ok(0), |found| integer(found.value))
}

#[cfg(test)]
mod tests {
    use crate::testing::Server;

    #[test]
    fn counting_begins_at_zero_and_keeps_the_expiry() {
        Server::new().gives(&[
            ("INCR k", "1"),
            ("INCRBY k 41", "42"),
            ("EXPIRE k 10", "1"),
            ("DECR k", "41"),
            ("DECRBY k -1", "42"),
            ("GET k", "'42'"),
            ("TTL k", "10"),
            ("INCRBYFLOAT k 0.5", "'42.5'"),
            ("TTL k", "10"),
            ("DECR l", "-1"),
            ("INCRBYFLOAT m 1.0e2", "'100'"),
            ("INCRBYFLOAT hex 0x10", "'16'"),
            ("INCRBYFLOAT hex -0x1.8p3", "'4'"),
            ("INCR m", "101"),
        ]);
    }

    #[test]
    fn sums_stay_within_64_bits() {
        let overflow = "-ERR increment or decrement would overflow";
        Server::new().gives(&[
            ("SET k 9223372036854775807", "OK"),
            ("INCR k", overflow),
            ("INCRBY k 1", overflow),
            ("DECRBY k -1", overflow),
            ("DECRBY k -9223372036854775808", "-ERR decrement would overflow"),
            ("INCRBY k -9223372036854775808", "-1"),
            ("DECRBY k 9223372036854775807", "-9223372036854775808"),
            ("DECR k", overflow),
            ("GET k", "'-9223372036854775808'"),
        ]);
    }

    #[test]
    fn values_that_are_not_numbers_stay_unchanged() {
        let mut server = Server::new();
        for value in ["abc", "''", "1.5", "+1", "01", "-0", "9223372036854775808", "1a"] {
            server.gives(&[
                (&format!("SET k {value}"), "OK"),
                ("INCR k", "-ERR value is not an integer or out of range"),
                ("DECRBY k 1", "-ERR value is not an integer or out of range"),
                (&format!("INCRBY l {value}"), "-ERR value is not an integer or out of range"),
            ]);
        }
        for value in ["abc", "''", "nan", "1a"] {
            server.gives(&[
                (&format!("SET k {value}"), "OK"),
                ("INCRBYFLOAT k 1", "-ERR value is not a valid float"),
                (&format!("INCRBYFLOAT l {value}"), "-ERR value is not a valid float"),
            ]);
        }
        server.gives(&[("EXISTS l", "0"), ("INCRBYFLOAT l inf", "-ERR increment would produce NaN or Infinity")]);
    }
}

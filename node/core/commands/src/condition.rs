//! Conditions on the value of a key, and the commands that delete by them: DELIFEQ and DELEX. SET has them too.
//!
//! A condition is checked in the client's region. A write that follows is like any other.

use node_store::keyspace::Key;
use xxhash_rust::xxh3::xxh3_64;

use super::{Call, CommandError, Done, key, members::is};

/// A condition on a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition<'a> {
    /// XX, or NX: whether there has to be a value.
    Exists(bool),
    /// IFEQ, or IFNE: whether the value has to be this one.
    Equals(bool, &'a [u8]),
    /// IFDEQ, or IFDNE: whether the value has to have this digest.
    HasDigest(bool, &'a [u8]),
}

impl<'a> Condition<'a> {
    /// Returns the condition of an option that has an operand.
    pub(super) fn comparing(option: &[u8], operand: &'a [u8]) -> Option<Self> {
        let all = [
            ("ifeq", Self::Equals(true, operand)),
            ("ifne", Self::Equals(false, operand)),
            ("ifdeq", Self::HasDigest(true, operand)),
            ("ifdne", Self::HasDigest(false, operand)),
        ];
        all.into_iter().find_map(|(name, condition)| is(option, name).then_some(condition))
    }

    /// Returns whether the condition holds. An absent value equals nothing.
    pub(super) fn holds(self, key: &mut Key<'_>) -> Result<bool, CommandError> {
        Ok(match self {
            Self::Exists(wanted) => key.probe().is_some() == wanted,
            Self::Equals(wanted, value) => key.peek_string()?.is_some_and(|found| found.value == value) == wanted,
            Self::HasDigest(wanted, digest) => {
                let held = key.peek_string()?.map(|found| digest_of(found.value));
                if held.as_ref().is_some_and(|held| held.len() != digest.len()) {
                    return Err(CommandError::Other("must be exactly 16 hexadecimal characters"));
                }
                held.is_some_and(|held| is(digest, &held)) == wanted
            }
        })
    }
}

/// `DIGEST key`
pub(super) fn digest(call: &mut Call<'_, '_, '_>) -> Done {
    let digest =
        call.keyspace.with(&call.args[1], |mut key| key.read_string().map(|it| it.map(|it| digest_of(it.value))))?;
    call.reply.bulk_or_null(digest.as_ref().map(String::as_bytes));
    Ok(())
}

/// `DELIFEQ key value`
pub(super) fn delifeq(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    delete_if(call, Condition::Equals(true, &args[2]))
}

/// `DELEX key [IFEQ value | IFNE value | IFDEQ digest | IFDNE digest]`
pub(super) fn delex(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    let condition = match args.len() {
        2 => return key::del(call),
        4 => Condition::comparing(&args[2], &args[3]),
        _ => return Err(CommandError::WrongArity("delex")),
    };
    let condition = condition.ok_or(CommandError::Other("Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"))?;
    delete_if(call, condition).map_err(|error| match error {
        CommandError::WrongType(_) => CommandError::Other("Key should be of string type if conditions are specified"),
        other => other,
    })
}

fn delete_if(call: &mut Call<'_, '_, '_>, condition: Condition<'_>) -> Done {
    call.keyspace.with(&call.args[1], |mut key| {
        call.reply.integer((key.probe().is_some() && condition.holds(&mut key)? && key.del_read()?).into());
        Ok(())
    })
}

fn digest_of(value: &[u8]) -> String {
    format!("{:016x}", xxh3_64(value))
}

#[cfg(test)]
mod tests {
    use crate::testing::Server;

    /// The digest is what Redis 8.8 replies.
    #[test]
    fn values_are_replaced_and_deleted_by_their_bytes_or_their_digest() {
        Server::new().gives(&[
            ("SET k 1 IFEQ 1", "nil"),
            ("SET k 2 IFNE 1", "OK"),
            ("SET k 3 IFEQ 2 GET", "'2'"),
            ("DIGEST k", "'7324dc1e7e9474f0'"),
            ("SET k 4 IFDNE 7324DC1E7E9474F0", "nil"),
            ("DELEX k IFDEQ 7324", "-ERR must be exactly 16 hexadecimal characters"),
            ("DELEX k IFNE 3", "0"),
            ("DELIFEQ k 2", "0"),
            ("DELEX k IFDEQ 7324dc1e7e9474f0", "1"),
            ("RPUSH k a", "1"),
            ("DELEX k IFEQ a", "-ERR Key should be of string type if conditions are specified"),
            ("DELEX k", "1"),
        ]);
    }

    #[test]
    fn a_condition_that_fails_deletes_nothing_in_other_regions() {
        let mut server = Server::new();
        server.gives(&[("DELIFEQ k 1", "0"), ("DELEX k IFNE 1", "0"), ("MSETEX 1 k 1 XX", "0")]);
        assert_eq!(server.writes(), 0);
    }
}

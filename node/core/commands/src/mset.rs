//! Writing several values at once: MSET, MSETNX and MSETEX.
//!
//! ```text
//! MSET key value [key value …]      always writes
//! MSETNX key value [key value …]    writes all, or none if any of the keys exists
//! MSETEX count key value … [NX | XX] [expiry]    with the options of SET; writes all or none
//! ```
//!
//! All stripes are held from the first check to the last write, so no client in this region sees a part of the changes.
//! Readers at replicas and in other regions see the keys of one slot change together, and different slots separately.

use node_protocol::resp::Args;
use node_store::keyspace::Keyspace;

use super::{
    Call, CommandError, Done,
    condition::Condition,
    members::at_least,
    set::{self, Options},
};

/// `MSET key value [key value …]`
///
/// # Errors
/// [`CommandError::WrongArity`] if a key has no value. [`CommandError::HeapFull`]; the keys before it are written.
pub fn mset(call: &mut Call<'_, '_, '_>) -> Done {
    let pairs = Pairs::parse(call.args, "mset")?;
    pairs.write(call.keyspace)?;
    call.reply.ok();
    Ok(())
}

/// `MSETNX key value [key value …]`
///
/// # Errors
/// As for MSET.
pub fn msetnx(call: &mut Call<'_, '_, '_>) -> Done {
    let pairs = Pairs::parse(call.args, "msetnx")?;
    call.keyspace.hold(pairs.keys());
    let taken = pairs.keys().any(|key| call.keyspace.with(key, |mut key| key.probe().is_some()));
    if !taken {
        pairs.write(call.keyspace)?;
    }
    call.reply.integer(i64::from(!taken));
    Ok(())
}

/// `MSETEX numkeys key value [key value …] [NX|XX] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL]`
pub(super) fn msetex(call: &mut Call<'_, '_, '_>) -> Done {
    let (rest, now) = (call.args.from(2), call.keyspace.now());
    let words = at_least(1, &call.args[1], "invalid numkeys value or out of range")?.saturating_mul(2);
    let Options { condition, get, ending } = Options::parse(rest.from(words))?;
    if words > rest.len() || get || !matches!(condition, None | Some(Condition::Exists(_))) {
        return Err(CommandError::Syntax);
    }
    let (pairs, ending) = (Pairs(rest.until(words)), ending.resolve("msetex", now)?);
    call.keyspace.hold(pairs.keys());
    let holds = |condition: Condition<'_>| {
        pairs.keys().all(|key| call.keyspace.with(key, |mut key| condition.holds(&mut key)) == Ok(true))
    };
    let is_written = condition.is_none_or(holds);
    for (key, value) in pairs.keys().zip(pairs.values()).filter(|_| is_written) {
        call.keyspace.with(key, |key| set::store(key, value, None, ending, now))?;
    }
    call.reply.integer(is_written.into());
    Ok(())
}

/// Alternating keys and values.
struct Pairs<'a>(Args<'a>);

impl<'a> Pairs<'a> {
    fn parse(args: Args<'a>, command: &'static str) -> Result<Self, CommandError> {
        let pairs = args.from(1);
        if pairs.len().is_multiple_of(2) { Ok(Self(pairs)) } else { Err(CommandError::WrongArity(command)) }
    }

    fn keys(&self) -> impl Iterator<Item = &'a [u8]> + Clone + use<'a> {
        self.0.iter().step_by(2)
    }

    fn values(&self) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        self.0.from(1).iter().step_by(2)
    }

    /// Writes all pairs. A key that is given twice gets its last value.
    fn write(&self, keyspace: &mut Keyspace<'_>) -> Result<(), CommandError> {
        for ((key, value), at) in self.keys().zip(self.values()).zip(keyspace.hold(self.keys())) {
            keyspace.with_at(key, at, |mut key| key.set(value, None))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::Server;

    #[test]
    fn repeated_keys_get_their_last_value() {
        Server::new().gives(&[
            ("SET a 0 EX 10", "OK"),
            ("MSET a 1 b 2 a 3", "OK"),
            ("MGET a b c", "['3', '2', nil]"),
            ("TTL a", "-1"),
        ]);
    }

    #[test]
    fn msetnx_is_all_or_nothing() {
        let mut server = Server::new();
        server.gives(&[
            ("MSETNX a 1 b 2 a 3", "1"),
            ("MSETNX c 1 b 2", "0"),
            ("MGET a b c", "['3', '2', nil]"),
            ("SET d 1 PX 1", "OK"),
        ]);
        server.wait_ms(2);
        server.gives(&[("MSETNX d 2 e 2", "1")]);
    }

    #[test]
    fn keys_without_a_value_are_refused() {
        Server::new().gives(&[
            ("MSET a 1 b", "-ERR wrong number of arguments for 'mset' command"),
            ("MSETNX a 1 b", "-ERR wrong number of arguments for 'msetnx' command"),
            ("DBSIZE", "0"),
        ]);
    }
}

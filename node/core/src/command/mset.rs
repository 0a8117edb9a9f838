//! Writing several values at once: MSET and MSETNX.
//!
//! ```text
//! MSET key value [key value …]      always writes
//! MSETNX key value [key value …]    writes all, or none if any of the keys exists
//! ```
//!
//! All stripes are held from the first check to the last write, so no client in this region sees a part of the changes.
//! Readers at replicas and in other regions see the keys of one slot change together, and different slots separately.

use super::{Call, CommandError, Done};
use crate::{keyspace::Keyspace, resp::Args};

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

    /// Writes all pairs. A key that is given twice gets its last value.
    fn write(&self, keyspace: &mut Keyspace<'_>) -> Result<(), CommandError> {
        for ((key, value), at) in self.keys().zip(self.0.from(1).iter().step_by(2)).zip(keyspace.hold(self.keys())) {
            keyspace.with_at(key, at, |mut key| key.set_string(value, None))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::command::testing::Server;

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

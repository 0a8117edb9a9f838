//! Commands on the whole keyspace: DBSIZE, RANDOMKEY, FLUSHDB, FLUSHALL. (SCAN and KEYS have their own file.)
//!
//! ```text
//! DBSIZE                          number of values, including expired ones that were not found yet
//! RANDOMKEY                       a key, or null
//! FLUSHDB [ASYNC | SYNC]          drops everything in this database, here and in every region
//! FLUSHALL [ASYNC | SYNC]         drops everything in all databases
//! ```
//!
//! A flush has one stamp. It takes effect on every write under that stamp, including writes that are still in transit
//! from other regions, and leaves no tombstones. ASYNC and SYNC are accepted and have the same effect: the keys are
//! gone at once, and their memory is released in the background.
//!
//! DBSIZE and RANDOMKEY cover the slots that the node owns. They lock one stripe after the other. Writes in between
//! may be counted or not.

use std::collections::BTreeSet;

use node_protocol::{database::Database, resp::Reply, slot::Slot};

use super::{Call, CommandError, Done};
use crate::limits::LARGEST_KEYS_MAX;

/// `DBSIZE`
///
/// # Errors
/// None.
pub fn dbsize(call: &mut Call<'_, '_, '_>) -> Done {
    call.reply.count(call.keyspace.owned_shares()[call.database.number()].values);
    Ok(())
}

/// `RANDOMKEY`
///
/// First a stripe is chosen, weighted by its number of values. If all its values have expired, the next stripe with a
/// value is used.
///
/// # Errors
/// None.
pub fn randomkey(call: &mut Call<'_, '_, '_>) -> Done {
    let (now, mut values) = (call.keyspace.now().wall, Vec::with_capacity(call.keyspace.store().stripes()));
    let (database, owned) = (call.database, call.keyspace.store().owned());
    let is_owned = |key: &[u8]| owned.as_ref().is_none_or(|owned| owned.contains(Slot::of(key)));
    call.keyspace.on_every_stripe(|stripe| values.push(stripe.census().of(database).values as u64));
    let total = values.iter().sum::<u64>().max(1);
    // The part of the random number that did not choose the stripe chooses the key in the stripe.
    let (mut rest, random) = (call.random % total, call.random / total);
    let drawn = values.iter().position(|count| {
        let here = rest < *count;
        rest = rest.saturating_sub(*count);
        here
    });
    let drawn = drawn.unwrap_or(0);
    for index in (drawn..values.len()).chain(0..drawn).filter(|index| values[*index] > 0) {
        let replied = call.keyspace.on_stripe(index, |stripe| {
            let key = stripe.random_key(random, now, |key| database.name_of(key).is_some() && is_owned(key));
            key.map(|key| call.reply.bulk(Database::split(key).1)).is_some()
        });
        if replied {
            return Ok(());
        }
    }
    call.reply.null();
    Ok(())
}

/// `FLUSHALL [ASYNC | SYNC]`
///
/// # Errors
/// [`CommandError::Syntax`]; nothing changed.
pub fn flushall(call: &mut Call<'_, '_, '_>) -> Done {
    check_mode(call)?;
    call.keyspace.flush(None);
    call.reply.ok();
    Ok(())
}

/// `FLUSHDB [ASYNC | SYNC]`
///
/// # Errors
/// [`CommandError::Syntax`]; nothing changed.
pub fn flushdb(call: &mut Call<'_, '_, '_>) -> Done {
    check_mode(call)?;
    call.keyspace.flush(Some(call.database));
    call.reply.ok();
    Ok(())
}

/// `CACHE LARGEST [count]`: the keys of this node that take most memory, among those over 2 KiB.
///
/// # Errors
/// A count that is out of range.
pub fn largest(call: &mut Call<'_, '_, '_>) -> Done {
    if call.args.len() > 3 {
        return Err(CommandError::Syntax);
    }
    let count = usize::try_from(call.args.get(2).map_or(Ok(10), super::integer)?).ok();
    let count = count.filter(|count| *count <= LARGEST_KEYS_MAX).ok_or(CommandError::NotAnInteger)?;
    let (now, mut largest) = (call.keyspace.now().wall, BTreeSet::<(usize, Vec<u8>)>::new());
    let mut offer = |key: &[u8], bytes| {
        if largest.len() < count || largest.first().is_some_and(|(least, _)| bytes > *least) {
            largest.insert((bytes, key.to_vec()));
        }
        if largest.len() > count {
            largest.pop_first();
        }
    };
    for index in 0..call.keyspace.store().stripes() {
        let mut next = Some(0);
        while let Some(from) = next {
            next = call.keyspace.on_stripe(index, |stripe| stripe.scan_large(from, now, &mut offer));
        }
    }
    call.reply.array(largest.len());
    largest.iter().rev().for_each(|(bytes, key)| write_key_figure(key, "bytes", *bytes, call.reply));
    Ok(())
}

/// Writes a map with the name of a stored key, its database, and a figure about it.
pub fn write_key_figure(key: &[u8], figure: &str, value: usize, reply: &mut Reply<'_>) {
    let (database, name) = Database::split(key);
    reply.map(3);
    reply.text("key");
    reply.bulk(name);
    reply.text("db");
    reply.count(database.number());
    reply.text(figure);
    reply.count(value);
}

/// Checks the only option of a flush.
fn check_mode(call: &Call<'_, '_, '_>) -> Done {
    let options = call.args.from(1);
    let known =
        options.iter().all(|option| option.eq_ignore_ascii_case(b"async") || option.eq_ignore_ascii_case(b"sync"));
    if options.len() > 1 || !known { Err(CommandError::Syntax) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use node_protocol::database::Database;

    use crate::testing::Server;

    #[test]
    fn flush_leaves_no_keys() {
        for command in ["FLUSHALL", "FLUSHDB", "flushall sync", "FLUSHDB ASYNC"] {
            let mut server = Server::new();
            server.gives(&[("MSET a 1 b 2", "OK"), (command, "OK"), ("DBSIZE", "0"), ("MGET a b", "[nil, nil]")]);
            server.gives(&[("SET a 3", "OK"), ("GET a", "'3'"), ("DBSIZE", "1")]);
        }
        for command in ["FLUSHALL x", "FLUSHALL ASYNC SYNC", "FLUSHDB ''"] {
            let mut server = Server::new();
            server.gives(&[("SET a 1", "OK"), (command, "-ERR syntax error"), ("DBSIZE", "1")]);
        }
    }

    #[test]
    fn flush_of_one_database_leaves_the_others() {
        let mut server = Server::new();
        let one = Database::new(1).unwrap();
        server.gives(&[("MSET a 1 b 2", "OK"), ("MOVE b 1", "1"), ("SET b 3", "OK"), ("DBSIZE", "2")]);
        server.database = one;
        server.gives(&[("DBSIZE", "1"), ("RANDOMKEY", "'b'"), ("FLUSHDB", "OK"), ("DBSIZE", "0"), ("SET c 1", "OK")]);
        server.database = Database::FIRST;
        server.gives(&[("MGET a b", "['1', '3']"), ("FLUSHDB", "OK"), ("DBSIZE", "0"), ("RANDOMKEY", "nil")]);
        server.database = one;
        server.gives(&[("GET c", "'1'"), ("FLUSHALL", "OK"), ("DBSIZE", "0")]);
    }

    #[test]
    fn dbsize_counts_expired_values_until_they_are_found() {
        let mut server = Server::new();
        server.gives(&[("DBSIZE", "0"), ("SET a 1 PX 5", "OK"), ("SET b 1", "OK"), ("DEL c", "0"), ("DBSIZE", "2")]);
        server.wait_ms(6);
        server.gives(&[("DBSIZE", "2"), ("GET a", "nil"), ("DBSIZE", "1")]);
    }

    #[test]
    fn random_keys_exist() {
        let mut server = Server::new();
        server.gives(&[("RANDOMKEY", "nil"), ("SET a 1 PX 5", "OK"), ("SET b 1 PX 5", "OK"), ("SET c 1", "OK")]);
        server.wait_ms(6);
        server.gives(&[("DEL d", "0")]);
        for _ in 0..50 {
            server.gives(&[("RANDOMKEY", "'c'")]);
        }
        server.gives(&[("DEL c", "1"), ("RANDOMKEY", "nil")]);
    }

    #[test]
    fn random_keys_are_nearly_equally_likely() {
        let mut server = Server::new();
        let keys = 50;
        for key in 0..keys {
            server.gives(&[(&format!("SET {key} v"), "OK")]);
        }
        let mut drawn: HashMap<String, u32> = HashMap::new();
        for _ in 0..keys * 100 {
            *drawn.entry(server.send("RANDOMKEY")).or_default() += 1;
        }
        assert_eq!(drawn.len(), keys);
        assert!(drawn.values().all(|times| (50..200).contains(times)), "{drawn:?}");
    }
}

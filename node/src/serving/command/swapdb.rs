//! SWAPDB. [`node_commands::swap`] has the exchange itself.

use node_commands::swap;

use super::{Context, Done, go_aside};
use crate::limits::SWAP_AT_ONCE_KEYS;

/// `SWAPDB index1 index2`
///
/// With many keys, the exchange begins [aside](crate::serving::aside), where no other command is under way. That worker
/// also carries it out.
pub(super) fn swapdb(call: Context<'_, '_, '_>) -> Done {
    let (databases, swap) = (swap::parse(call.args)?, &call.worker.server.swap);
    let keys: usize = call.keyspace.owned_shares().iter().map(|share| share.values).sum();
    let is_gradual = keys > SWAP_AT_ONCE_KEYS && !call.keyspace.is_holding();
    if is_gradual && call.worker.has_aside() {
        return Err(go_aside(call.session));
    }
    swap.begin(databases, call.keyspace)?;
    if !(is_gradual && call.worker.is_aside()) {
        swap.finish(call.keyspace)?;
    }
    call.reply.ok();
    Ok(())
}

#[cfg(test)]
mod tests {
    use node_protocol::database::Database;
    use node_store::keyspace::Keyspace;

    use crate::serving::{
        execute::Flow,
        testing::{Client, lone_worker},
    };

    #[test]
    fn databases_are_exchanged_with_their_expiries() {
        let worker = lone_worker();
        Client::of(&worker).gives(&[
            ("SET both 1 EX 1000", "+OK"),
            ("MOVE both 1", ":1"),
            ("MSET both 2 one 3", "+OK"),
            ("SWAPDB 0 1", "+OK"),
            ("MGET both one", "*2 $1 1 $-1"),
            ("PERSIST both", ":1"),
            ("DBSIZE", ":1"),
            ("SWAPDB 1 1", "+OK"),
            ("SWAPDB 1 0", "+OK"),
            ("MGET both one", "*2 $1 2 $1 3"),
            ("TTL both", ":-1"),
            ("SWAPDB x 0", "-ERR invalid first DB index"),
            ("SWAPDB 44 99999999999", "-ERR invalid second DB index"),
            ("SWAPDB -1 0", "-ERR DB index is out of range"),
            ("SWAPDB 0 16", "-ERR DB index is out of range"),
        ]);
    }

    #[test]
    fn every_way_to_a_key_sees_an_exchange_that_has_only_begun() {
        let worker = lone_worker();
        let (server, mut caller, mut watcher) = (&worker.server, Client::of(&worker), Client::of(&worker));
        caller.gives(&[("SELECT 1", "+OK"), ("MSET a 1 b 2 c 3 d 4 e 5 f 6", "+OK"), ("SELECT 0", "+OK")]);
        watcher.gives(&[("WATCH e", "+OK"), ("MULTI", "+OK")]);
        let keyspace = || Keyspace::new(&server.store, server.clock.now());
        server.swap.begin([Database::FIRST, Database::new(1).unwrap()], &mut keyspace()).unwrap();

        caller.gives(&[("MGET a b", "*2 $1 1 $1 2"), ("SET a 7", "+OK")]);
        caller.gives(&[("MULTI", "+OK"), ("GET c", "+QUEUED"), ("EXEC", "*1 $1 3")]);
        caller.gives(&[("EVAL return(redis.call('get','d')) 0", "$1 4")]);
        watcher.gives(&[("EXEC", "*-1")]);
        assert_eq!(caller.turn("DBSIZE").1, Flow::Wait);
        assert_eq!(caller.turn("EVAL return(redis.call('randomkey')) 0").1, Flow::Wait);

        server.swap.finish(&mut keyspace()).unwrap();
        caller.gives(&[("DBSIZE", ":6"), ("MGET a f", "*2 $1 7 $1 6"), ("SELECT 1", "+OK"), ("DBSIZE", ":0")]);
    }
}

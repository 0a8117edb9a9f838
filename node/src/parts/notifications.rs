//! Keyspace notifications: publishes the [events](node_store::Events) of the store on channels.
//!
//! A subscriber at the port of a node gets the events of that node's shard, as in Redis Cluster. One at a proxy port
//! gets those of the whole region. They never leave the region: the others report a change when it arrives there.

use std::{cell::LazyCell, sync::Arc};

use clock::OsClock;
use config::EventClasses;
use node_store::{Class, Store};

use crate::parts::{
    channels::{Audience, Channels, Message},
    cluster::Cluster,
};

/// Sets the events that a store reports.
pub fn configure(store: &Store, classes: &EventClasses) {
    store.events().set_classes(classes.as_str().parse().unwrap_or_default());
}

/// Publishes the events of a store from this call on.
pub(crate) fn listen(store: &Store, channels: &Arc<Channels>, cluster: &Arc<Cluster>, clock: &Arc<OsClock>) {
    // The cluster leads back to the store.
    let (channels, cluster, clock) = (channels.clone(), Arc::downgrade(cluster), clock.clone());
    store.events().listen(move |event| {
        let Some(cluster) = cluster.upgrade() else { return };
        let now = clock.now().monotonic;
        // A miss concerns one node alone.
        let shard = cluster.shard().filter(|_| event.class != Class::Miss);
        event.announce(|channel, payload| {
            let message = Message { audience: Audience::All, channel, payload };
            channels.deliver(message, now);
            let frames = [Audience::Proxied, Audience::All]
                .map(|audience| LazyCell::new(move || Message { audience, ..message }.frame()));
            cluster.broadcast(|_, node| Some(frames[usize::from(Some(node.shard) == shard)].clone()));
        });
    });
}

#[cfg(test)]
mod tests {
    use config::EventClasses;
    use node_protocol::slot::Slot;
    use node_store::{Classes, Eviction};

    use crate::serving::testing::{Client, lone_worker};

    /// Returns the channel and the payload of each message that a subscriber of a pattern has got.
    fn mail(client: &Client<'_>) -> Vec<(String, String)> {
        let mail = String::from_utf8(client.session.client.take_mail().unwrap_or_default().joined()).unwrap();
        let lines: Vec<_> = mail.lines().collect();
        lines.chunks(9).map(|lines| (lines[6].to_owned(), lines[8].to_owned())).collect()
    }

    /// The expected events are those of Valkey 9.1. For an expiry in the past they are those of Redis 8.8.
    #[test]
    fn commands_report_the_events_of_redis_in_its_order() {
        let worker = lone_worker();
        let (mut client, mut listener) = (Client::of(&worker), Client::of(&worker));
        client.gives(&[("CONFIG SET notify-keyspace-events KAnm", "+OK"), ("SELECT 7", "+OK")]);
        listener.raw("PSUBSCRIBE *");
        for (request, expected) in [
            ("SET a 1 EX 100", "a new, a set, a expire"),
            ("SET a 2 KEEPTTL", "a set"),
            ("SET a 3 NX", ""),
            ("PERSIST a", "a persist"),
            ("PERSIST a", ""),
            ("INCR a", "a incrby"),
            ("APPEND a 0", "a append"),
            ("MGET a b", "b keymiss"),
            ("TTL b", "b keymiss"),
            ("RENAME a b", "b new, a rename_from, b rename_to"),
            ("COPY b a", "a new, a copy_to"),
            ("DEL a b c", "a del, b del"),
            ("RPUSH l 1 2", "l new, l rpush"),
            ("LPOP l 0", ""),
            ("LMOVE l m LEFT RIGHT", "m new, m rpush, l lpop"),
            ("LTRIM l 0 -1", "l ltrim"),
            ("BRPOP l 0", "l rpop, l del"),
            ("SORT m STORE l", "l new, l sortstore"),
            ("SADD s 1", "s new, s sadd"),
            ("SADD s 1", ""),
            ("SMOVE s t 1", "s srem, s del, t new, t sadd"),
            ("SINTERSTORE l s t", "s keymiss, l del"),
            ("ZADD z 1 x", "z new, z zadd"),
            ("ZADD z 1 x", ""),
            ("ZINCRBY z 1 x", "z zincr"),
            ("ZUNIONSTORE t 1 z", "t zunionstore"),
            ("ZPOPMAX z", "z zpopmax, z del"),
            ("HSETEX h EX 0 FIELDS 1 f 1", "h new, h hset, h hdel, h del"),
            ("HSET h f 1 g 2", "h new, h hset"),
            ("HSETEX h EX 0 FIELDS 1 f 1", "h hset, h hdel"),
            ("EXPIRE h 0", "h del"),
            ("SETBIT b 0 0", "b new, b setbit"),
            ("SETBIT b 0 0", ""),
            ("LPUSH b 1", ""),
            ("EVAL return(redis.call('GETDEL','b')) 0", "b del"),
            ("FLUSHDB", ""),
        ] {
            client.raw(request);
            let events = mail(&listener).into_iter().map(|(channel, event)| format!("{channel} {event}"));
            assert_eq!(events.collect::<Vec<_>>().join(", ").replace("__keyspace@7__:", ""), expected, "{request}");
        }
    }

    #[test]
    fn value_that_has_expired_is_reported_once_before_its_key_is_new_again() {
        let worker = lone_worker();
        let (mut client, mut listener) = (Client::of(&worker), Client::of(&worker));
        client.gives(&[("CONFIG SET notify-keyspace-events Exn", "+OK")]);
        listener.raw("PSUBSCRIBE *");
        for request in ["SET k 1", "INCR k", "SADD k 1"] {
            client.raw("PSETEX k 1 1");
            let end = worker.server.clock.now().wall.unix_ms() + 1;
            while worker.server.clock.now().wall.unix_ms() <= end {
                std::thread::yield_now();
            }
            mail(&listener);
            client.raw(request);
            let channels: Vec<_> = mail(&listener).into_iter().map(|(channel, _)| channel).collect();
            assert_eq!(channels, ["__keyevent@0__:expired", "__keyevent@0__:new"], "{request}");
        }
    }

    #[test]
    fn each_evicted_key_is_reported_once_in_its_database() {
        let worker = lone_worker();
        let (mut client, mut listener) = (Client::of(&worker), Client::of(&worker));
        let settings = "CONFIG SET notify-keyspace-events Egxe maxmemory-policy allkeys-random";
        client.gives(&[(settings, "+OK"), ("SELECT 3", "+OK"), ("SADD set 1", ":1"), ("SET string 1", "+OK")]);
        listener.raw("PSUBSCRIBE *");
        let store = &worker.server.store;
        for key in ["set", "string"] {
            let mut stripe = store.lock(store.stripe_of(Slot::of(key.as_bytes())));
            while stripe.evict_one(worker.server.clock.now().wall) == Eviction::Dropped {}
        }
        client.gives(&[("DBSIZE", ":0")]);
        let mut events = mail(&listener);
        events.sort();
        assert_eq!(events, ["set", "string"].map(|key| ("__keyevent@3__:evicted".to_owned(), key.to_owned())));
    }

    #[test]
    fn classes_are_shown_as_redis_shows_them_and_the_file_takes_the_same_letters() {
        for (given, shown) in [("", ""), ("EKg", "gKE"), ("KA", "AK"), ("mEnA", "AnEm"), ("g$lshzxetd", "A")] {
            assert_eq!(given.parse::<Classes>().unwrap().to_string(), shown);
        }
        for letter in (' '..='~').map(String::from) {
            assert_eq!(letter.parse::<Classes>().is_ok(), letter.parse::<EventClasses>().is_ok(), "{letter}");
        }
    }
}

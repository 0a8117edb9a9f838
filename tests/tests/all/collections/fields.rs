//! The expiry of fields: what clients are told of it, and how it passes a cut and a failover.

use anyhow::{Result, ensure};
use meridian_tests::{
    LoneNode, Node, Region, fail_over, info, is_missing, python, until, until_feeds, verify, with_lab,
};

use crate::wire::Wire;

fn wires<const N: usize>(node: &LoneNode) -> Result<[Wire; N]> {
    node.connect()?;
    let wires: Result<Vec<_>> = (0..N).map(|_| Wire::connect(&format!("127.0.0.1:{}", node.port))).collect();
    Ok(wires?.try_into().ok().expect("there are as many as asked for"))
}

#[test]
fn fields_have_the_events_of_redis() -> Result<()> {
    let node = LoneNode::start(&[], "")?;
    let [mut writer, mut listener] = wires(&node)?;
    writer.ask("CONFIG SET notify-keyspace-events Kghx")?;
    listener.ask("PSUBSCRIBE *")?;
    for (request, events) in [
        ("HSETEX h FIELDS 4 a 1 b 2 c 3 d 4", "hset"),
        ("HEXPIRE h 100 FIELDS 2 a b", "hexpire"),
        ("HEXPIRE h 100 NX FIELDS 2 a x", ""),
        ("HPERSIST h FIELDS 1 a", "hpersist"),
        ("HGETEX h PERSIST FIELDS 2 a b", "hpersist"),
        ("HGETEX h PERSIST FIELDS 2 a b", ""),
        ("HEXPIRE h 0 FIELDS 1 a", "hdel"),
        ("HGETDEL h FIELDS 1 b", "hdel"),
        ("HGETEX h PX 1 FIELDS 1 c", "hexpire hexpired"),
        ("HSETEX h PX 1 FIELDS 1 d 5", "hset hexpire hexpired del"),
        ("HSET h a 1", "hset"),
        ("HGETEX h EXAT 1 FIELDS 1 a", "hdel del"),
    ] {
        writer.ask(request)?;
        for event in events.split_whitespace() {
            let message = listener.receive()?.1;
            ensure!(message.ends_with(&format!(" {event}")), "{request} causes {message}");
        }
    }
    ensure!(info(&mut node.connect()?, "expired_subkeys")? == 2.0);
    Ok(())
}

#[test]
fn expiry_of_a_field_aborts_a_transaction_and_invalidates_copies() -> Result<()> {
    let node = LoneNode::start(&[], "")?;
    let [mut writer, mut reader] = wires(&node)?;
    reader.ask("HELLO 3")?;
    reader.ask("CLIENT TRACKING ON")?;
    // The field may expire before it is watched.
    until("a field is watched before it expires", || {
        writer.ask("HSET h a 1 b 2")?;
        writer.ask("EVAL return~redis.call('HPEXPIRE',KEYS[1],200,'FIELDS',1,'a') 1 h")?;
        writer.ask("WATCH h")?;
        reader.send(&["HLEN h"])?;
        let length =
            std::iter::repeat_with(|| reader.receive()).find(|it| !matches!(it, Ok((_, it)) if it.starts_with('>')));
        let is_in_time = length.transpose()?.is_some_and(|(_, length)| length == ":2");
        if !is_in_time {
            writer.ask("UNWATCH")?;
        }
        Ok(is_in_time.then_some(()))
    })?;
    ensure!(reader.receive()?.1 == ">2 $10 invalidate *1 $1 h");
    writer.ask("MULTI")?;
    writer.ask("HLEN h")?;
    ensure!(writer.ask("EXEC")? == "*-1");
    Ok(())
}

/// Caches a hash in the client, and waits until the expiry of a field has ended that copy.
const CACHING_CLIENT: &str = "
import sys, time, redis, redis.cache
port = int(sys.argv[1])
cached = redis.Redis(host='127.0.0.1', port=port, protocol=3, cache_config=redis.cache.CacheConfig())
plain = redis.Redis(host='127.0.0.1', port=port)
assert plain.eval('return redis.REDIS_VERSION', 0).decode() == plain.info()['redis_version']
plain.hset('h', mapping={'a': 1, 'b': 2})
assert all(cached.hgetall('h') == {b'a': b'1', b'b': b'2'} for _ in range(5))
assert plain.info('commandstats')['cmdstat_hgetall']['calls'] == 1
assert plain.hpexpire('h', 20, 'a') == [1]
for _ in range(3000):
    if cached.hgetall('h') == {b'b': b'2'}:
        sys.exit(0)
    time.sleep(0.01)
sys.exit('the copy has stayed')
";

#[test]
fn cache_of_redis_py_accepts_the_server_and_follows_a_field() -> Result<()> {
    let mut probe = python();
    probe.args(["-c", "import redis.cache"]);
    if is_missing(probe, "Python with redis 5.1 or later (pip install redis)") {
        return Ok(());
    }
    let node = LoneNode::start(&[], "")?;
    node.connect()?;
    let ended = python().args(["-c", CACHING_CLIENT, &node.port.to_string()]).output()?;
    ensure!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
    Ok(())
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn expiries_merge_after_a_cut_and_a_failover() {
    const BULK: usize = 5_000;
    let arguments =
        ["--regions=us-east,eu-west", "--primaries=1", "--replicas=1", "--node-set=cluster.proxy=127.0.0.1:0"];
    with_lab(&arguments, |lab| {
        let [east, west] = &lab.regions[..] else { panic!("two regions") };
        let proxy = |region: &Region| Wire::connect(&lab.proxy_of(&region.nodes[0])?);
        lab.until_caught_up()?;
        let (mut here, mut there) = (proxy(east)?, proxy(west)?);
        let bulk: String = (0..BULK).map(|field| format!(" {field}")).collect();
        let fields = ["deleted", "replaced", "extended", "hidden", "count"];
        let pairs = fields.map(str::to_owned).into_iter().chain((0..BULK).map(|field| field.to_string()));
        here.ask(&format!("HSET h{}", pairs.map(|field| format!(" {field} 10")).collect::<String>()))?;
        until("the hash has arrived", || Ok((there.ask("HLEN h")? == format!(":{}", BULK + 5)).then_some(())))?;

        lab.wan.partition(&["us-east"])?;
        for request in ["HDEL h deleted", "HSET h replaced new", "HPEXPIRE h 1 FIELDS 1 extended", "HINCRBY h count 1"]
        {
            here.ask(request)?;
        }
        here.ask(&format!("HPEXPIRE h 1 FIELDS {BULK}{bulk}"))?;
        let (primary, heir) = roles(east)?;
        ensure!(primary.run::<u8>(&["WAIT", "1", "25000"])? == 1);
        until("the fields have expired", || {
            Ok((info(&mut primary.connect()?, "expired_subkeys")? > BULK as f64).then_some(()))
        })?;
        there.ask("HSET h hidden old")?;
        there.ask("HINCRBY h count 2")?;
        ensure!(there.ask("HEXPIREAT h 4000000000 FIELDS 4 deleted replaced extended count")? == "*4 :1 :1 :1 :1");
        fail_over(lab, east, heir)?;
        here.ask("HSETEX h PX 1 FIELDS 1 hidden new")?;
        lab.wan.heal()?;

        let reads = [format!("HMGET h {}", fields.join(" ")), format!("HEXPIRETIME h FIELDS 5 {}", fields.join(" "))];
        let expected = ["*5 $-1 $3 new $2 10 $-1 $2 13", "*5 :-2 :-1 :4000000000 :-2 :4000000000"];
        for node in lab.regions.iter().flat_map(|region| &region.nodes) {
            let mut wire = Wire::connect(&node.addr)?;
            wire.ask("READONLY")?;
            until(&format!("{} has merged the hash", node.name), || {
                let got = [wire.ask(&reads[0])?, wire.ask(&reads[1])?];
                ensure!(got == expected && wire.ask("HLEN h")? == ":3", "{got:?}");
                Ok(Some(()))
            })?;
        }
        let said = verify(&lab.regions, &[])?;
        ensure!(said.verified()?.agree, "{said:?}");
        lab.check_no_counted_loss()
    });
}

/// Returns the only primary of a region, and a replica that it feeds.
fn roles(region: &Region) -> Result<(&Node, &Node)> {
    let primary = region.primaries()?[0];
    let follows = |node: &&Node| node.run::<String>(&["INFO", "replication"]).is_ok_and(|it| it.contains("role:slave"));
    let replica = until("the primary has a replica", || Ok(region.nodes.iter().find(follows)))?;
    until_feeds(primary, replica).map(|()| (primary, replica))
}

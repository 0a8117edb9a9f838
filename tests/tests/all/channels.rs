//! Messages reach the subscribers at every node of a region, and the proxy port shows all clients and commands.

use anyhow::{Result, ensure};
use meridian_tests::{Release, fail_over, until, until_feeds, with_lab, with_released_lab};

use crate::wire::Wire;

/// More than a queue of the bus would hold if it counted messages as it counts gossip.
const MESSAGES: usize = 2_000;
const REGION: [&str; 4] =
    ["--regions=us-east", "--primaries=1", "--replicas=2", "--node-set=cluster.proxy=127.0.0.1:0"];

fn named(address: &str, name: &str, request: &str) -> Result<Wire> {
    let mut wire = Wire::connect(address)?;
    ensure!(wire.ask(&format!("CLIENT SETNAME {name}"))? == "+OK" && !wire.ask(request)?.starts_with('-'));
    Ok(wire)
}

#[test]
fn subscribers_at_all_nodes_get_messages_in_order_through_a_failover_and_are_listed_together() {
    with_lab(&REGION, |lab| {
        let region = &lab.regions[0];
        let [first, second, third] = &region.nodes[..] else { panic!("three nodes") };
        [second, third].into_iter().try_for_each(|replica| until_feeds(first, replica))?;
        let mut plain = named(&first.addr, "plain", "SUBSCRIBE news")?;
        let mut pattern = named(&lab.proxy_of(second)?, "pattern", "PSUBSCRIBE n*")?;
        let mut sharded = named(&third.addr, "sharded", "SSUBSCRIBE news")?;
        let mut writer = named(&lab.proxy_of(third)?, "writer", "PING")?;
        let mut expect = |payload: &str| {
            let tail = format!("$4 news ${} {payload}", payload.len());
            ensure!(plain.receive()?.1 == format!("*3 $7 message {tail}"));
            ensure!(pattern.receive()?.1 == format!("*4 $8 pmessage $2 n* {tail}"));
            Ok(())
        };
        let payloads: Vec<_> = (0..MESSAGES).map(|number| number.to_string()).chain(["x".repeat(2 << 20)]).collect();
        payloads.iter().try_for_each(|payload| writer.send(&[&format!("PUBLISH news {payload}")]))?;
        payloads.iter().try_for_each(|payload| writer.receive().and_then(|_| expect(payload)))?;

        fail_over(lab, region, second)?;
        let script = "EVAL redis.call('SPUBLISH','news',ARGV[1]) 1 key script";
        writer.send(&["MULTI", "SET key 1", "PUBLISH news queued", script, "EXEC"])?;
        (0..5).try_for_each(|_| writer.receive().map(drop))?;
        expect("queued")?;
        ensure!(sharded.receive()?.1 == "*3 $8 smessage $4 news $6 script");

        for (request, reply) in [
            ("PUBSUB NUMSUB news none", "*4 $4 news :1 $4 none :0"),
            ("PUBSUB CHANNELS n*", "*1 $4 news"),
            ("PUBSUB NUMPAT", ":1"),
        ] {
            ensure!(writer.ask(request)? == reply, "{request}");
        }
        let list = writer.ask("CLIENT LIST")?;
        let line = |name| list.lines().find(|line| line.contains(&format!(" name={name} ")));
        ensure!(["plain", "pattern", "sharded", "writer"].into_iter().all(|name| line(name).is_some()), "{list}");
        // The first transaction runs at the proxy's node, the second at the owner of its key.
        for (request, reply) in [("ECHO 1", "$1 1"), ("GET key", "$1 1")] {
            writer.send(&["MULTI", "PUBSUB NUMSUB news", request, "CLIENT LIST TYPE pubsub", "EXEC", "PING"])?;
            (0..4).try_for_each(|_| writer.receive().map(drop))?;
            let replies = writer.receive()?.1;
            ensure!(replies.starts_with(&format!("*3 *2 $4 news :1 {reply} $")), "{replies}");
            ensure!(replies.matches(" name=").count() == 3 && writer.receive()?.1 == "+PONG", "{replies}");
        }
        let mut killer = named(&lab.proxy_of(first)?, "killer", "WATCH key")?;
        ensure!(writer.ask("SET key 1")? == "+OK" && killer.ask("MULTI")? == "+OK");
        ensure!(killer.ask("CLIENT KILL TYPE pubsub")? == "+QUEUED" && killer.ask("EXEC")? == "*-1");
        let id = line("pattern").and_then(|line| line.split(' ').find_map(|field| field.strip_prefix("id=")));
        ensure!(writer.ask("MULTI")? == "+OK");
        writer.ask(&format!("CLIENT KILL ID {}", id.unwrap_or_default()))?;
        ensure!(writer.ask("EXEC")? == "*1 :1" && pattern.receive().is_err());
        ensure!(writer.ask("CLIENT KILL TYPE normal")?.starts_with(':') && writer.ask("GET key")? == "$1 1");
        killer = named(&lab.proxy_of(first)?, "killer", "PING")?;
        ensure!(killer.ask("CLIENT KILL TYPE normal SKIPME no")?.starts_with(':'));
        ensure!(killer.receive().is_err() && writer.receive().is_err());
        writer = Wire::connect(&lab.proxy_of(third)?)?;

        lab.regions[0].nodes[0].kill()?;
        until(
            "the failed node is left out",
            || Ok((writer.ask("PUBSUB NUMSUB news")? == "*2 $4 news :0").then_some(())),
        )
    });
}

#[test]
fn monitor_at_a_proxy_port_shows_each_command_of_the_region_once() {
    with_lab(&["--regions=us-east", "--primaries=2", "--replicas=1", REGION[3]], |lab| {
        let nodes = &lab.regions[0].nodes;
        let mut monitor = named(&lab.proxy_of(&nodes[0])?, "monitor", "MONITOR")?;
        let mut next =
            || Ok::<_, anyhow::Error>(monitor.receive()?.1.split_once(' ').unwrap_or_default().1.replace('"', ""));
        let mut client = Wire::connect(&lab.proxy_of(&nodes[3])?)?;
        let mut clients = nodes.iter().map(|node| Wire::connect(&node.addr)).collect::<Result<Vec<_>>>()?;
        for (place, client) in clients.iter_mut().enumerate() {
            let mut near = Wire::connect(&nodes[0].addr)?;
            until("the node shows its commands", || {
                client.ask(&format!("ECHO {place}"))?;
                near.ask("ECHO end")?;
                let mut has_shown = false;
                loop {
                    match next()? {
                        line if line.ends_with("ECHO end") => return Ok(has_shown.then_some(())),
                        line => has_shown |= line.ends_with(&format!("ECHO {place}")),
                    }
                }
            })?;
        }
        let script = "EVAL redis.call('get',KEYS[1]) 1 a";
        let requests = ["SELECT 3", "MSET a 1 b 2", "GET b", "MULTI", "INCR a", "EXEC", "DBSIZE", script, "PING"];
        requests.iter().try_for_each(|request| client.ask(request).map(drop))?;
        let lines = std::iter::repeat_with(next).filter(|line| !line.as_ref().is_ok_and(|line| line.contains("ECHO")));
        let mut lines = lines.take(requests.len() + 1).collect::<Result<Vec<_>>>()?;
        lines.retain(|line| line != "[3 lua] get a");
        ensure!(lines.iter().map(|line| line.split_once("] ").unwrap_or_default().1).eq(requests), "{lines:?}");
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn proxy_beside_the_previous_release_lists_subscriptions_and_spares_its_own_connections() {
    with_released_lab(Release::Second, &["--regions=us-east", "--primaries=1", REGION[3]], |lab, builds| {
        builds.new.roll(lab, 0, 1)?;
        let [old, new] = &lab.regions[0].nodes[..] else { panic!("two nodes") };
        let mut subscriber = named(&new.addr, "subscriber", "SUBSCRIBE news")?;
        let (mut bystander, mut client) =
            (named(&old.addr, "old", "PING")?, named(&lab.proxy_of(new)?, "new", "GET k")?);
        ensure!(client.ask("PUBSUB NUMSUB news")? == "*2 $4 news :1" && client.ask("PUBSUB NUMPAT")? == ":0");
        let accepted = |wire: &mut Wire| {
            let info = wire.ask("INFO stats")?;
            Ok::<_, anyhow::Error>(
                info.split(' ').find(|it| it.starts_with("total_connections_received")).map(str::to_owned),
            )
        };
        let before = accepted(&mut bystander)?;
        ensure!(client.ask("CLIENT KILL USER default")?.starts_with(':') && subscriber.receive().is_err());
        ensure!(client.ask("GET k")? == "$-1" && before.is_some() && accepted(&mut bystander)? == before);
        let id = bystander.ask("CLIENT ID")?.replace(':', "");
        ensure!(client.ask(&format!("CLIENT KILL ID {id}"))? == ":1" && bystander.receive().is_err());
        Ok(())
    });
}

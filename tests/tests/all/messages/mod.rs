//! Published messages cross regions: in order, behind the writes of their node, and only to regions with a subscriber.

use anyhow::{Context, Result, ensure};
use meridian_tests::{
    Node, Region, Release, fail_over, is_missing, key_of, kill, members, node_js, of_one_node, operate, until,
    with_lab, with_released_lab,
};
use node_protocol::slot::SLOTS;

use crate::wire::Wire;

const PROXIES: &str = "--node-set=cluster.proxy=127.0.0.1:0";
const ROUNDS: usize = 300;

struct Subscriber(Wire);

impl Subscriber {
    fn at(address: &str, request: &str) -> Result<Self> {
        let mut wire = Wire::connect(address)?;
        ensure!(!wire.ask(request)?.starts_with('-'));
        Ok(Self(wire))
    }

    fn next(&mut self) -> Result<String> {
        Ok(self.0.receive()?.1.rsplit(' ').next().unwrap_or_default().to_owned())
    }

    /// Repeats a request that publishes until its message arrives, and takes all messages up to then.
    fn until_reached(&mut self, publisher: &mut Wire, request: &str) -> Result<()> {
        until("the subscription is known", || {
            publisher.ask(&format!("{request} probe"))?;
            self.0.send(&["PING end"])?;
            let mut has_arrived = false;
            loop {
                match &*self.next()? {
                    "end" => return Ok(has_arrived.then_some(())),
                    payload => has_arrived |= payload == "probe",
                }
            }
        })?;
        publisher.ask(&format!("{request} last"))?;
        loop {
            match &*self.next()? {
                "last" => return Ok(()),
                payload => ensure!(payload == "probe", "{payload}"),
            }
        }
    }
}

fn messages(node: &Node, from: &Region, to: &Region, outcome: &str) -> Result<f64> {
    node.metric(&format!(
        r#"meridian_link_messages_total{{from="{}",to="{}",outcome="{outcome}"}}"#,
        from.name, to.name
    ))
}

fn keys(name: &str) -> Vec<String> {
    (0..ROUNDS).map(|number| format!("{name}:{number}")).collect()
}

/// Writes keys of many slots and announces each. Checks that the messages keep their order, and that they are true.
fn check_announced_writes(
    publisher: &mut Wire,
    subscriber: &mut Subscriber,
    reader: &mut Wire,
    keys: &[String],
) -> Result<()> {
    subscriber.until_reached(publisher, "PUBLISH news")?;
    // Large values take longer than the messages behind them.
    let value = "x".repeat(20_000);
    for keys in keys.chunks(20) {
        keys.iter()
            .try_for_each(|key| publisher.send(&[&format!("SET {key} {value}"), &format!("PUBLISH news {key}")]))?;
        for key in keys {
            ensure!(subscriber.next()? == *key, "the message about {key} is not the next one");
            ensure!(reader.ask(&format!("EXISTS {key}"))? == ":1", "the message has overtaken {key}");
        }
        (0..2 * keys.len()).try_for_each(|_| publisher.receive().map(drop))?;
    }
    Ok(())
}

#[test]
fn lone_regions_get_what_they_listen_to_and_a_cut_drops_and_counts() {
    let rule = "--prefix=local:,reach=nothing";
    with_lab(&of_one_node(&["--regions=us-east,eu-west,ap-south", "--wan=none", rule]), |lab| {
        let [here, there, deaf] = &lab.regions[..] else { panic!("three regions") };
        let (node, far) = (&here.nodes[0], &there.nodes[0].addr);
        let (mut publisher, mut reader) = (Wire::connect(&node.addr)?, Wire::connect(far)?);
        let mut subscriber = Subscriber::at(far, "PSUBSCRIBE *")?;
        ensure!(publisher.ask("CONFIG SET notify-keyspace-events KEA")? == "+OK");
        check_announced_writes(&mut publisher, &mut subscriber, &mut reader, &keys("key"))?;
        publisher.ask("PUBLISH local:news secret")?;
        publisher.ask("SPUBLISH news sharded")?;
        subscriber.until_reached(&mut publisher, "PUBLISH news")?;
        Subscriber::at(far, "SSUBSCRIBE shard")?.until_reached(&mut publisher, "SPUBLISH shard")?;
        ensure!(messages(node, here, deaf, "sent")? + messages(node, here, deaf, "dropped")? == 0.0);
        ensure!(messages(node, here, there, "dropped")? == 0.0);

        lab.wan.change(&here.name, &there.name, &serde_json::json!({ "state": "reset" }))?;
        until("the link is down", || Ok(node.status()?.links.out.iter().any(|link| !link.up).then_some(())))?;
        let before = messages(node, here, there, "dropped")?;
        (0..10).try_for_each(|_| publisher.ask("PUBLISH news lost").map(drop))?;
        ensure!(messages(node, here, there, "dropped")? == before + 10.0);
        lab.wan.change(&here.name, &there.name, &serde_json::json!({ "state": "up" }))?;
        subscriber.until_reached(&mut publisher, "PUBLISH news")
    });
}

#[test]
fn message_at_a_replica_follows_the_writes_of_all_shards_to_all_shards_abroad_through_failovers() {
    with_lab(&["--regions=us-east,eu-west", "--wan=none", PROXIES], |lab| {
        let [here, there] = &lab.regions[..] else { panic!("two regions") };
        // The first shard here then has slots of both shards there.
        operate(lab, &there.nodes[0].name, &["rebalance", "--weight=0=30", "--yes"])?;
        let (replica, heir) = (replica_of_first_shard(here)?, replica_of_first_shard(there)?);
        let mut publisher = Wire::connect(&lab.proxy_of(replica)?)?;
        let far = lab.proxy_of(heir)?;
        let (mut subscriber, mut reader) = (Subscriber::at(&far, "SUBSCRIBE news")?, Wire::connect(&far)?);
        let mut check = |name| check_announced_writes(&mut publisher, &mut subscriber, &mut reader, &keys(name));
        check("before")?;
        fail_over(lab, here, replica)?;
        check("promoted")?;
        let victim = members(heir)?.into_iter().find(|member| member.is_primary && member.owns(SLOTS / 8));
        let victim = there.nodes.iter().find(|node| victim.as_ref().is_some_and(|victim| victim.addr == node.addr));
        kill(victim.context("the shard has no primary")?.pid)?;
        check("killed")?;
        until("the messages for the dead node are counted", || {
            let counts = there.nodes.iter().filter_map(|node| node.metric("meridian_messages_dropped_total").ok());
            Ok((counts.sum::<f64>() >= ROUNDS as f64 / 4.0).then_some(()))
        })
    });
}

#[test]
fn message_of_a_proxy_port_waits_for_a_slow_shard_and_not_for_a_region_that_is_cut_off() {
    let regions = "--regions=us-east,eu-west,ap-south";
    with_lab(&[regions, "--primaries=2", "--replicas=0", "--wan=none", PROXIES], |lab| {
        let [here, there, cut] = &lab.regions[..] else { panic!("three regions") };
        let far = lab.proxy_of(there)?;
        let (mut publisher, mut reader) = (Wire::connect(&lab.proxy_of(here)?)?, Wire::connect(&far)?);
        let mut subscriber = Subscriber::at(&far, "SUBSCRIBE news")?;
        subscriber.until_reached(&mut publisher, "PUBLISH news")?;
        let mut unreached = Subscriber::at(&cut.addr, "SUBSCRIBE other news")?;
        unreached.next()?;
        unreached.until_reached(&mut publisher, "PUBLISH other")?;
        lab.wan.change(&here.name, &cut.name, &serde_json::json!({ "state": "blackhole" }))?;
        let other = members(here)?.into_iter().find(|member| member.addr != here.addr).context("only one shard")?;
        let key = key_of(&other, "large")?;
        // The other shard takes a while to send this.
        publisher.ask(&format!("SETRANGE {key} {} x", 8 << 20))?;
        publisher.ask("PUBLISH news written")?;
        ensure!(subscriber.next()? == "written");
        ensure!(reader.ask(&format!("EXISTS {key}"))? == ":1", "the message has overtaken the write");
        Ok(())
    });
}

fn replica_of_first_shard(region: &Region) -> Result<&Node> {
    region.nodes_of_role("replica").next().context("the region has no replica")
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_of_the_previous_release_gets_writes_and_no_messages() {
    with_released_lab(Release::Second, &of_one_node(&["--regions=us-east,eu-west", "--wan=none"]), |lab, builds| {
        builds.new.replace(&mut lab.regions[1])?;
        lab.until_settled("before")?;
        let [old, new] = &lab.regions[..] else { panic!("two regions") };
        let mut subscriber = Subscriber::at(&new.nodes[0].addr, "SUBSCRIBE news")?;
        subscriber.until_reached(&mut Wire::connect(&new.nodes[0].addr)?, "PUBLISH news")?;
        lab.until_settled("after")?;
        ensure!(messages(&new.nodes[0], new, old, "sent")? + messages(&new.nodes[0], new, old, "dropped")? == 0.0);
        ensure!(old.nodes[0].metric(r#"meridian_link_refused_total{reason="malformed"}"#)? == 0.0);
        Ok(())
    });
}

#[test]
fn chat_on_socket_io_reaches_the_users_of_three_regions() {
    let mut probe = node_js();
    probe.args(["-e", "require('socket.io'); require('@socket.io/redis-adapter'); require('redis'); require('ws')"]);
    if is_missing(probe, "socket.io") {
        return;
    }
    with_lab(&["--regions=us-east,eu-west,ap-south", "--primaries=1", "--replicas=1", PROXIES], |lab| {
        let proxies = lab.regions.iter().enumerate().map(|(place, region)| lab.proxy_of(&region.nodes[place % 2]));
        let mut chat = node_js();
        let output = chat.args(["-e", include_str!("chat.js")]).args(proxies.collect::<Result<Vec<_>>>()?).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    });
}

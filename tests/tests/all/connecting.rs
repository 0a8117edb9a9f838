//! The ways to a cluster for clients that know none: proxy ports, with and without TLS, Sentinel, and Unix sockets.

use std::{fs, os::unix::fs::PermissionsExt as _};

use anyhow::{Context, Result, ensure};
use meridian_tests::{
    Driven, Lab, LoneNode, Node, fail_over, is_missing, node_js, program, python, until, with_deployment, with_lab,
};
use redis::Commands;

use crate::wire::Wire;

const LAB: [&str; 4] = ["--regions=a", "--primaries=2", "--replicas=1", "--node-set=cluster.proxy=127.0.0.1:0"];

#[test]
fn proxy_port_of_a_replica_is_one_server_with_all_keys() {
    with_lab(&LAB, |lab| {
        let region = &lab.regions[0];
        let proxy = lab.proxy_of(region.nodes_of_role("replica").next().context("no replica")?)?;
        let (mut reader, mut writer) = (Wire::connect(&proxy)?, Wire::connect(&lab.proxy_of(&region.nodes[0])?)?);
        ensure!(reader.ask("ROLE")?.contains("master") && reader.ask("INFO replication")?.contains("role:master"));
        ensure!(reader.ask("HELLO 3")?.contains("master"));

        ensure!(reader.ask("CONFIG SET slowlog-log-slower-than 0")? == "+OK");
        for node in &region.nodes {
            ensure!(node.run::<Vec<String>>(&["CONFIG", "GET", "slowlog-log-slower-than"])?[1] == "0");
        }
        ["SET a first", "SET b second"].iter().try_for_each(|request| writer.ask(request).map(drop))?;
        let slow = reader.ask("SLOWLOG GET -1")?;
        ensure!(slow.contains("first") && slow.contains("second"), "{slow}");

        // The connections of other nodes take no place of a client.
        let other = region.primaries()?.into_iter().find(|node| node.addr != region.addr).context("one shard")?;
        ensure!(reader.ask("CONFIG SET maxclients 1")? == "+OK");
        other.until_result(&["PING"], &"PONG".to_owned())?;
        ensure!(reader.ask("CONFIG SET maxclients 100")? == "+OK");

        ensure!(reader.ask("CLIENT TRACKING ON")? == "+OK");
        for (turn, key) in ["a", "b", "a", "b"].into_iter().enumerate() {
            if turn == 2 {
                region.nodes_of_role("replica").try_for_each(|heir| fail_over(lab, region, heir))?;
            }
            // The node says that all keys have changed whenever it begins to follow a primary.
            until(&format!("{key} is invalidated"), || {
                reader.send(&[&format!("GET {key}")])?;
                while reader.receive()?.1.starts_with('>') {}
                writer.ask(&format!("SET {key} {turn}"))?;
                Ok(reader.receive()?.1.ends_with(&format!("invalidate *1 $1 {key}")).then_some(()))
            })?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn glide_and_caching_clients_use_a_replica_and_its_unix_socket() {
    if lacks_python("glide_sync") {
        return;
    }
    with_lab(&LAB, |lab| {
        let (folder, region) = (lab.dir.path().to_owned(), &mut lab.regions[0]);
        let place = region.nodes.iter().position(|node| node.role == "replica").context("no replica")?;
        let (node, socket) = (&mut region.nodes[place], folder.join("socket"));
        let file = folder.join(format!("{}.toml", node.name));
        fs::write(&file, fs::read_to_string(&file)?.replace("[node]\n", "[node]\nunixsocket = 'socket'\n"))?;
        // The second start finds the socket of a process that was killed.
        (0..2).try_for_each(|_| node.kill().and_then(|()| node.restart()))?;
        let proxy = lab.proxy_of(&lab.regions[0].nodes[place])?;
        let output = python().arg(program("connecting/standalone.py")).arg(proxy).arg(socket).output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    });
}

#[test]
fn unix_socket_has_its_permissions_and_is_not_taken_from_a_running_node() -> Result<()> {
    let node = LoneNode::start(&[], "[node]\nunixsocket = 'socket'\nunixsocketperm = 760")?;
    let path = node.dir.path().join("socket");
    node.connect()?.set::<_, _, ()>("key", "value")?;
    ensure!(fs::metadata(&path)?.permissions().mode() & 0o777 == 0o760);
    let mut second = LoneNode::start(&[], &format!("[node]\nunixsocket = '{}'", path.display()))?;
    ensure!(!second.process.until_ended()?.success());
    let mut client = redis::Client::open(format!("unix://{}", path.display()))?.get_connection()?;
    ensure!(client.get::<_, String>("key")? == "value");
    Ok(())
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn clients_of_sentinel_find_a_region_and_follow_a_failover() {
    let mut probe = node_js();
    probe.args(["-e", "require('ioredis'); require('redis')"]);
    if lacks_python("redis") || is_missing(probe, "ioredis and node-redis") {
        return;
    }
    with_lab(&[&LAB[..], &["--node-set=sentinel.listen=127.0.0.1:0"]].concat(), |lab| {
        let sentinels = lab.regions[0].nodes.iter().map(|node| sentinel_of(lab, node)).collect::<Result<Vec<_>>>()?;
        let mut commands = [python(), node_js(), node_js()];
        commands[0].arg(program("connecting/sentinel.py"));
        commands[1].arg(program("connecting/sentinel.js")).arg("ioredis");
        commands[2].arg(program("connecting/sentinel.js")).arg("node-redis");
        let log = |number| lab.dir.path().join(format!("client-{number}.log"));
        let start = |(number, command): (usize, &mut std::process::Command)| {
            Driven::start(command.args(&sentinels), &log(number))
        };
        let mut clients = commands.iter_mut().enumerate().map(start).collect::<Result<Vec<_>>>()?;
        clients[1].until("MSET a 1 b 2", "OK")?;
        clients[1].until("WAIT 1 0", "1")?;
        clients.iter_mut().try_for_each(|client| client.until("EXISTS a b", "2"))?;

        let mut listener = Wire::connect(&sentinels[3])?;
        let named = lab.proxy_of(&lab.regions[0].nodes[0])?;
        let (host, port) = named.split_once(':').context("no port")?;
        ensure!(listener.ask("SENTINEL get-master-addr-by-name mymaster")?.ends_with(port));
        ensure!(listener.ask("SENTINEL get-master-addr-by-name other")? == "*-1");
        ensure!(listener.ask("GET a")?.starts_with("-ERR"));
        listener.ask("SUBSCRIBE +switch-master")?;
        lab.regions[0].nodes[0].kill()?;
        let message = listener.receive()?.1;
        ensure!(message.contains(&format!("mymaster {host} {port} {host} ")), "{message}");
        for client in &mut clients {
            client.until("EXISTS a b", "2")?;
            client.until("ZADD {b}once 1 member", "0")?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn deployment_without_plain_ports_serves_the_client_of_the_failover_page_and_waits_after_a_rebalance() {
    if lacks_python("redis.multidb.client") {
        return;
    }
    with_deployment(8, |deployment| {
        let printed = deployment.run("meridian config new us-east=10.0.1.1 eu-west=10.0.2.1,10.0.2.2,10.0.2.3")?;
        let only_tls = "sed -i -E 's/^(listen|proxy) = .*:6[34]79.$/\\1 = \"off\"/' meridian/*/node-*/node.toml";
        deployment.run(only_tls)?;
        deployment.carry_out(&printed)?;
        let page = include_str!("../../../docs/failover.md");
        let example =
            page.split("```python\n").nth(1).and_then(|rest| rest.split("```").next()).context("no example")?;
        let looping = "import sys\nfor line in sys.stdin:\n try: print(eval(line), flush=True)\n \
                       except Exception as error: print(repr(error), flush=True)";
        let mut command = python();
        command.current_dir(deployment.path("..")).args(["-c", &deployment.local(&format!("{example}{looping}"))]);
        let mut client = Driven::start(&mut command, &deployment.path("client.log"))?;
        client.until("cache.mset({n: n for n in range(100)})", "True")?;

        let printed = deployment.run("meridian config add-node eu-west=10.0.2.4,10.0.2.5")?;
        deployment.run(only_tls)?;
        deployment.carry_out(&printed)?;
        let at_proxy = "redis-cli --tls --cacert meridian/clients-ca.pem -h 10.0.2.3 -p 8479 --user app \
                        --pass $(cat meridian/eu-west/passwords/app) --no-auth-warning";
        let waits = format!("printf 'MSET 1 1 2 2 3 3 4 4\\nREGION WAIT 1 5000\\n' | {at_proxy} | xargs");
        deployment.until_says(&waits, 0, &["OK 1"])?;

        let reads_all = "sum(map(int, cache.mget(range(100))))";
        deployment.kill(&["eu-west/node-1"])?;
        client.until(reads_all, "4950")?;
        deployment.kill(&["eu-west/node-2", "eu-west/node-3"])?;
        client.until(reads_all, "4950")
    });
}

fn lacks_python(module: &str) -> bool {
    let mut probe = python();
    probe.args(["-c", &format!("import {module}")]);
    is_missing(probe, module)
}

/// Returns the address of a node's port for Sentinel, which the node has chosen and logged.
fn sentinel_of(lab: &Lab, node: &Node) -> Result<String> {
    let log = fs::read_to_string(lab.dir.path().join(format!("{}.log", node.name)))?;
    let rest = log.split_once(" sentinel=").and_then(|(_, rest)| rest.split_whitespace().next());
    Ok(rest.context("the log names no such port")?.to_owned())
}

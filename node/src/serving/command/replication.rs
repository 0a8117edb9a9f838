//! ROLE, WAIT, and the replication section of INFO: what a primary knows about its replicas, and a replica about
//! itself.
//!
//! Offsets count changes in the log, because records are states and have no byte offsets. The offset of a primary is
//! the number of changes in its log. The offset that a primary reports for a replica is the number of those changes
//! that the replica has. A replica reports the offset of its own log, which starts at a different number.
//!
//! WAIT waits for everything that this node has stamped so far, for any client. That includes the client's own last
//! write, which is all that Redis promises.

use node_cluster::{Follower, NodeId};
use node_protocol::command_table::CommandId;

use super::{Context, Done, Failure, Question};
use crate::{
    parts::cluster::Cluster,
    server::{Server, memory},
};

/// `WAIT numreplicas timeout`, after the wait is over. In a transaction it does not wait, as in Redis.
pub(super) fn wait(call: Context<'_, '_, '_>) -> Done {
    let (question, _) = Question::parse(CommandId::Wait, call.args)?;
    let waiting = call.session.wait.take_confirmation();
    if call.server().cluster.is_replica() {
        return Err(Failure::text("ERR WAIT cannot be used with replica instances."));
    }
    let reached = waiting.map_or(0, |mut waiting| waiting.reached(&call.worker.server));
    if reached >= question.enough().max(1) {
        call.session.cluster.awaits_replicas = false;
    }
    call.reply.count(reached);
    Ok(())
}

/// `WAITAOF numlocal numreplicas timeout`. No node has an append-only file, so there is nothing to wait for.
pub(super) fn waitaof(call: Context<'_, '_, '_>) -> Done {
    let [local, replicas, timeout] = [1, 2, 3].map(|index| node_protocol::number::parse_i64(&call.args[index]));
    let (local, _) = local.zip(replicas).ok_or(Failure::NOT_AN_INTEGER)?;
    let refusal = match timeout {
        _ if !(0..=1).contains(&local) => "ERR value is out of range, value must between 0 and 1",
        None => "ERR timeout is not an integer or out of range",
        Some(..0) => "ERR timeout is negative",
        _ if local == 1 => "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.",
        _ => {
            call.reply.array(2);
            (0..2).for_each(|_| call.reply.integer(0));
            return Ok(());
        }
    };
    Err(Failure::text(refusal))
}

/// A replica with the fields that INFO and ROLE show.
struct Shown {
    host: String,
    port: u16,
    follower: Follower,
}

fn replicas(cluster: &Cluster) -> Vec<Shown> {
    let (map, followers) =
        (cluster.map(), cluster.replication().map(|shared| shared.followers.all()).unwrap_or_default());
    let shown = |(id, follower): (NodeId, Follower)| {
        let addresses = &map.node(id)?.addresses;
        Some(Shown { host: addresses.host.clone(), port: addresses.port, follower })
    };
    followers.into_iter().filter_map(shown).collect()
}

/// Returns the host and port of this node's primary, if this node is a replica and its client sees that.
/// The proxy port takes writes at every node.
fn primary(cluster: &Cluster, sees_cluster: bool) -> Option<(String, u16)> {
    let map = cluster.map();
    let (_, shard) = map.shard_of(cluster.me).filter(|(_, shard)| sees_cluster && shard.primary != cluster.me)?;
    map.node(shard.primary).map(|node| (node.addresses.host.clone(), node.addresses.port))
}

/// `ROLE`
pub(super) fn role(call: Context<'_, '_, '_>) -> Done {
    let server = &call.worker.server;
    let offset = call.keyspace.log_end().cast_signed();
    if let Some((host, port)) = primary(&server.cluster, call.session.sees(&server.cluster)) {
        call.reply.array(5);
        call.reply.text("slave");
        call.reply.text(&host);
        call.reply.integer(port.into());
        call.reply.text(if is_synced(server) { "connected" } else { "sync" });
        call.reply.integer(offset);
        return Ok(());
    }
    let replicas = replicas(&server.cluster);
    call.reply.array(3);
    call.reply.text("master");
    call.reply.integer(offset);
    call.reply.array(replicas.len());
    for replica in replicas {
        call.reply.array(3);
        call.reply.text(&replica.host);
        call.reply.text(&replica.port.to_string());
        call.reply.text(&replica.follower.offset.to_string());
    }
    Ok(())
}

fn is_synced(server: &Server) -> bool {
    let shared = server.cluster.replication();
    shared.is_some_and(|shared| shared.progress.holds() && !shared.progress.is_behind())
}

/// Returns the lines of INFO replication, in the order of Redis. `offset` is the end of the log.
pub(super) fn info(server: &Server, sees_cluster: bool, offset: u64) -> Vec<(String, String)> {
    let mut lines = Lines(Vec::new());

    if let Some((host, port)) = primary(&server.cluster, sees_cluster) {
        let is_synced = is_synced(server);
        lines.put("role", "slave");
        lines.put("master_host", host);
        lines.put("master_port", port);
        lines.put("master_link_status", if is_synced { "up" } else { "down" });
        lines.put("master_last_io_seconds_ago", 0);
        lines.put("master_sync_in_progress", u8::from(!is_synced));
        lines.put("slave_read_repl_offset", offset);
        lines.put("slave_repl_offset", offset);
        lines.put("slave_priority", 100);
        lines.put("slave_read_only", 1);
        lines.put("replica_announced", 1);
    } else {
        lines.put("role", "master");
    }
    let replicas = replicas(&server.cluster);
    lines.put("connected_slaves", replicas.iter().filter(|replica| replica.follower.is_online).count());
    let needed = server.config.cluster.min_replicas_to_write;
    let now = server.clock.now().monotonic;
    if needed > 0
        && let Some(shared) = server.cluster.replication()
    {
        let good = shared.followers.lock().online(now, server.config.cluster.min_replicas_max_lag);
        lines.put("min_slaves_good_slaves", good);
    }
    let online = replicas.iter().filter(|replica| replica.follower.is_online);
    for (index, Shown { host, port, follower }) in online.enumerate() {
        let (at, lag) = (follower.offset, now.saturating_sub(follower.heard).as_secs());
        lines.put(&format!("slave{index}"), format!("ip={host},port={port},state=online,offset={at},lag={lag}"));
    }
    lines.put("master_failover_state", "no-failover");
    lines.put("master_replid", history(server, sees_cluster));
    lines.put("master_replid2", "0".repeat(40));
    lines.put("master_repl_offset", offset);
    lines.put("second_repl_offset", -1);
    lines.put("repl_backlog_active", u8::from(server.cluster.replication().is_some()));
    let log_records = memory::log_records(&server.config.memory);
    lines.put("repl_backlog_size", log_records);
    lines.put("repl_backlog_first_byte_offset", offset.saturating_sub(log_records) + 1);
    lines.put("repl_backlog_histlen", offset.min(log_records));
    lines.0
}

/// Returns the replication id. As in Redis, a promotion changes it, so tools notice that writes may be lost. At the
/// proxy port, a promotion in any shard does.
fn history(server: &Server, sees_cluster: bool) -> String {
    let promoted = server.cluster.map().shards().filter(|_| !sees_cluster).map(|(_, shard)| shard.since.0).max();
    format!("{:.28}{:08x}{:04x}", server.run_id, promoted.unwrap_or(0) as u32, server.store.origin().bits())
}

struct Lines(Vec<(String, String)>);

impl Lines {
    fn put(&mut self, name: &str, value: impl ToString) {
        self.0.push((name.to_owned(), value.to_string()));
    }
}

#[cfg(test)]
mod tests {
    use crate::serving::testing::{Client, lone_worker};

    #[test]
    fn waitaof_says_at_once_that_no_node_has_an_append_only_file() {
        Client::of(&lone_worker()).gives(&[
            ("WAITAOF 0 1 0", "*2 :0 :0"),
            ("WAITAOF 1 0 0", "-ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled."),
            ("WAITAOF 0 0 -1", "-ERR timeout is negative"),
        ]);
    }
}

//! Follows one shard of a source by its keyspace events, for servers that accept no replicas.
//!
//! Events name only keys. There are none for FLUSHALL, FLUSHDB and SWAPDB, nor for deliveries and acknowledgements in
//! streams. Those of a time without a connection are lost, and a failover has none, so a comparison follows both.

use std::collections::VecDeque;

use anyhow::{Context as _, Result, bail, ensure};
use node_protocol::resp::Value;
use tokio::time::{Instant, sleep_until};

use super::{
    backlog::Key,
    health::Run,
    limits::{MARK_EVERY, MARKS_MAX},
    report::say,
    servers::{Request, Servers, accepted, field, text},
    wire::{Change, Changes, Wire, pass_on, reconnect},
};

/// See the module documentation.
pub(crate) struct Listener {
    /// Pinned to the shard.
    servers: Servers,
    /// The name of the shard in marks.
    slot: u16,
    wire: Wire,
    /// The [`history`] of the server at the subscription.
    history: String,
    run: Run,
    needs_events: bool,
}

impl Listener {
    /// Subscribes at the primary of a shard. Fails if events are needed, and it is known to send none.
    pub(crate) async fn open(mut servers: Servers, slot: u16, needs_events: bool) -> Result<Self> {
        let open = async |servers: &mut Servers| subscribe(servers, needs_events).await;
        let (wire, history) = match open(&mut servers).await {
            Err(failure) if failure.is::<NoPrimary>() => reconnect(&mut servers, failure, open).await?,
            opened => opened?,
        };
        Ok(Self { run: Run::of(&mut servers).await?, servers, slot, wire, history, needs_events })
    }

    /// Passes on changes until it fails for good.
    pub(crate) async fn run(mut self, changes: Changes) -> Result<()> {
        let needs_events = self.needs_events;
        loop {
            let Err(failure) = self.follow(&changes).await;
            let open = async |servers: &mut Servers| subscribe(servers, needs_events).await;
            let heard = self.wire.close().await;
            (self.wire, self.history) = reconnect(&mut self.servers, failure, open).await?;
            self.run.resume(&mut self.servers, heard.elapsed(), None).await?;
            say(&format!("resumed {}", self.servers.primary(0)));
            pass_on(&changes, vec![Change::Gap]).await;
        }
    }

    async fn follow(&mut self, changes: &Changes) -> Result<!> {
        // When each PING was sent. Its reply comes after the events of all earlier changes.
        let (mut pings, mut next_ping) = (VecDeque::new(), Instant::now());
        loop {
            let mut batch = Vec::new();
            while let Some((reply, _)) = self.wire.value()? {
                let Value::Array(mut parts) = accepted(reply)? else { bail!("the server sends no events") };
                match &mut parts[..] {
                    // Reading a deleted key causes this event.
                    [_, _, Value::Bulk(channel), _] if channel.ends_with(b":keymiss") => {}
                    [_, _, channel, Value::Bulk(name)] => {
                        let database = database_of(&text(channel)).context("an event names no database")?;
                        batch.push(Change::Key(Key { database, name: std::mem::take(name) }));
                    }
                    _ => batch.extend(pings.pop_front().map(|time| Change::Mark(self.slot, time))),
                }
            }
            if batch.iter().any(|change| matches!(change, Change::Mark(..))) {
                ensure!(history(&mut self.servers).await? == self.history, "the server has another history");
            }
            pass_on(changes, batch).await;
            if Instant::now() >= next_ping {
                next_ping = Instant::now() + MARK_EVERY;
                if pings.len() < MARKS_MAX {
                    pings.push_back(Instant::now());
                    self.wire.send(&["PING"]).await?;
                }
            }
            tokio::select! {
                filled = self.wire.fill() => filled?,
                () = sleep_until(next_ping) => {}
            }
        }
    }
}

/// A node of a cluster has become a replica.
#[derive(Debug, thiserror::Error)]
#[error("the server is no longer a primary")]
struct NoPrimary;

/// Returns a name for the series of changes at the primary. It is another one after a failover.
async fn history(servers: &mut Servers) -> Result<String> {
    let info = servers.info(0, &["replication"]).await?;
    ensure!(!servers.is_cluster || field(&info, "role") != Some("slave"), NoPrimary);
    Ok(format!("{} {:?}", servers.primary(0), field(&info, "master_replid")))
}

/// Returns the connection with the events, and the [`history`] from before the first one.
async fn subscribe(servers: &mut Servers, needs_events: bool) -> Result<(Wire, String)> {
    let history = history(servers).await?;
    let mut wire = Wire::open(servers).await?;
    if needs_events {
        check_setting(servers).await?;
    }
    wire.send(&["PSUBSCRIBE", "__keyevent@*"]).await?;
    loop {
        if let Some((reply, _)) = wire.value()? {
            return accepted(reply).map(|_| (wire, history)).context("cannot subscribe to keyspace events");
        }
        wire.fill().await?;
    }
}

async fn check_setting(servers: &mut Servers) -> Result<()> {
    let reply = servers.ask_one(Request::at(0, 0).and(&[b"CONFIG", b"GET", b"notify-keyspace-events"])).await?;
    let address = servers.primary(0);
    match reply {
        Value::Array(pair) if pair.len() == 2 => {
            let letters = text(&pair[1]);
            ensure!(
                letters.contains('E') && letters.contains('A'),
                "{address} does not report all changes; run `CONFIG SET notify-keyspace-events {letters}EA` on every \
                 node, or use --once"
            );
        }
        _ => say(&format!("cannot read the settings of {address}: make sure that notify-keyspace-events has E and A")),
    }
    Ok(())
}

/// Reads the number in `__keyevent@0__:set`.
fn database_of(channel: &str) -> Option<u64> {
    channel.strip_prefix("__keyevent@")?.split_once("__")?.0.parse().ok()
}

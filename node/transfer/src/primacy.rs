//! Checks that a single server has the latest writes: it may be a replica, or a primary that Sentinel has replaced.
//!
//! A cluster needs none of this, since it names its primaries.

use std::cell::Cell;

use anyhow::{Result, bail, ensure};
use node_protocol::resp::Value;
use tokio::time::{Instant, sleep, timeout};

use super::{
    keys,
    limits::{ATTEMPT_PAUSE, HELLO_MAX, MARK_EVERY, OUTAGE_MAX, PROBE_MAX},
    report::say,
    servers::{Request, Servers, field, text},
    wire::Wire,
};

/// The channel on which each Sentinel names the primary, every two seconds.
const HELLO: &str = "__sentinel__:hello";

/// What is known about a source since the start.
#[derive(Debug)]
pub(crate) struct Primacy {
    /// Whether a Sentinel has been seen. It stays set: after a failover, Sentinel leaves the old primary for a moment.
    has_sentinel: Cell<bool>,
    /// Whether the user vouches for a source that cannot be checked.
    is_trusted: bool,
}

impl Primacy {
    /// Fails if the source is no server with current keys.
    pub(crate) async fn begin(source: &mut Servers, is_trusted: bool) -> Result<Self> {
        let info = source.info(0, &["server", "replication"]).await?;
        ensure!(!info.contains("_mode:sentinel"), "{} is a Sentinel; name its primary", source.seed);
        let primacy = Self { has_sentinel: Cell::new(has_sentinel(source).await?), is_trusted };
        primacy.confirm(source).await?;
        Ok(primacy)
    }

    /// Looks for a Sentinel until there is one. `source` needs a connection of its own.
    pub(crate) async fn watch(&self, mut source: Servers) {
        if source.is_cluster {
            return;
        }
        while !self.has_sentinel.get() {
            sleep(MARK_EVERY).await;
            // The connections that follow the source report its failures.
            self.has_sentinel.set(has_sentinel(&mut source).await.unwrap_or(false));
        }
        say(&format!("Sentinel watches {}: the switch waits for it to name the primary", source.seed));
    }

    /// Returns when the source has all writes from before the call. Fails if they go to another server.
    pub(crate) async fn confirm(&self, source: &mut Servers) -> Result<()> {
        let info = source.info(0, &["server", "replication"]).await?;
        if source.is_cluster {
            Ok(())
        } else if field(&info, "role") == Some("slave") {
            until_level(source, &info).await?.map_or(Ok(()), |doubt| self.accept(&doubt))
        } else if self.has_sentinel.get() || has_sentinel(source).await? {
            ensure_named(source, &info).await?.map_or(Ok(()), |doubt| self.accept(&doubt))
        } else {
            Ok(())
        }
    }

    fn accept(&self, doubt: &str) -> Result<()> {
        ensure!(self.is_trusted, "{doubt}; name the primary, or pass --trust-source if this server has all writes");
        say(&format!("warning: {doubt}"));
        Ok(())
    }
}

/// Waits until a replica has what its primary has now. Returns the reason if that cannot be found out.
async fn until_level(source: &mut Servers, info: &str) -> Result<Option<String>> {
    let is_cut_off = field(info, "master_link_status") == Some("down");
    ensure!(!is_cut_off, "{} is a replica without its primary, and may lack keys; name the primary", source.seed);
    let [host, port] = ["master_host", "master_port"].map(|name| field(info, name).unwrap_or_default());
    let (start, mut kept) = (Instant::now(), None);
    loop {
        if kept.is_none() {
            kept = probe(source, host, port).await.and_then(|info| keys::position(&info));
        }
        let Some(wanted) = kept else {
            return Ok(Some(format!("{} is a replica, and its primary cannot be asked whether it lags", source.seed)));
        };
        let reached = keys::position(&source.info(0, &["replication"]).await?);
        // Offsets of two histories cannot be compared, and either server may be about to change its history.
        let reached = reached.filter(|reached| reached.history == wanted.history);
        if reached.as_ref().is_some_and(|reached| reached.offset >= wanted.offset) {
            return Ok(None);
        }
        kept = reached.and(Some(wanted));
        ensure!(start.elapsed() < OUTAGE_MAX, "{} is a replica, and lags behind its primary", source.seed);
        sleep(ATTEMPT_PAUSE).await;
    }
}

async fn has_sentinel(source: &mut Servers) -> Result<bool> {
    let reply = source.ask_one(Request::at(0, 0).and(&[b"PUBSUB", b"NUMSUB", HELLO.as_bytes()])).await?;
    Ok(matches!(reply, Value::Array(parts) if matches!(parts[..], [_, Value::Integer(1..)])))
}

/// Fails if the next word of a Sentinel names another primary than the server with this INFO. Returns the reason if
/// that cannot be found out.
async fn ensure_named(source: &mut Servers, info: &str) -> Result<Option<String>> {
    let hello = timeout(HELLO_MAX, next_hello(source)).await.unwrap_or(Ok(String::new()))?;
    let [.., host, port, _epoch] = hello.split(',').collect::<Vec<_>>()[..] else {
        return Ok(Some(format!("no Sentinel confirms that {} is still the primary", source.seed)));
    };
    match probe(source, host, port).await {
        Some(named) if field(&named, "run_id") != field(info, "run_id") => bail!(
            "Sentinel has replaced {} by {host}:{port}, so the target may lack changes. Run the command again with that \
             server and --overwrite",
            source.seed
        ),
        Some(_) => Ok(None),
        None => Ok(Some(format!("Sentinel names {host}:{port} as the primary, which cannot be reached from here"))),
    }
}

/// Returns the next message of a Sentinel; nothing if the server refuses to pass it on.
async fn next_hello(source: &mut Servers) -> Result<String> {
    let mut wire = Wire::open(source).await?;
    wire.send(&["SUBSCRIBE", HELLO]).await?;
    loop {
        match wire.value()? {
            Some((Value::Array(parts), _)) if parts.first().is_some_and(|kind| text(kind) == "message") => {
                return Ok(parts.last().map(text).unwrap_or_default());
            }
            Some((Value::Error(_), _)) => return Ok(String::new()),
            Some(_) => {}
            None => wire.fill().await?,
        }
    }
}

/// Returns the INFO of a server that the source has named, if that takes the same login.
async fn probe(source: &Servers, host: &str, port: &str) -> Option<String> {
    let address = if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
    let ask =
        async { Servers::connect(source.dialler.clone(), address).await?.info(0, &["server", "replication"]).await };
    timeout(PROBE_MAX, ask).await.ok()?.ok()
}

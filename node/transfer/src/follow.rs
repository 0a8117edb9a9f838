//! Keeps a target equal to a running source: copies it, applies its changes, compares both, and ends at a signal.
//!
//! One loop does all writes, so those of a key keep their order. Long jobs, such as a comparison, go in steps, and apply
//! the waiting changes after each.

use std::{
    cell::Cell,
    collections::{HashMap, HashSet},
    future::pending,
    process::ExitCode,
    time::Duration,
};

use anyhow::{Result, bail, ensure};
use futures_util::future::try_join_all;
use node_protocol::resp::{ArgsBuf, Value};
use operator::terminal::grouped;
use rdb::payload;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::mpsc::{Receiver, channel},
    time::{Instant, timeout},
};

use super::{
    backlog::{Backlog, Key},
    compare::{compare, until_equal},
    events::Listener,
    keys::{self, States, Target},
    limits::{BATCH_KEYS, LARGE_PAUSE_FACTOR, MARK_EVERY, REMEMBERED_KEYS_MAX, VALUE_BYTES_MAX, WAITING_BATCHES_MAX},
    listing::{Listing, count},
    primacy::Primacy,
    replica::{Refused, Replica},
    report::say,
    servers::{Request, Servers, bulk},
    wire::Change,
};

/// How a source is followed.
#[derive(Debug)]
pub(crate) struct Options {
    /// Whether PSYNC is not even tried.
    pub(crate) scans: bool,
    /// Whether to end after the first comparison.
    pub(crate) ends: bool,
    /// For a source that is no region.
    pub(crate) primacy: Option<Primacy>,
}

/// The loop: see the module documentation.
pub(crate) struct Follower {
    pub(crate) source: Servers,
    pub(crate) target: Target,
    pub(crate) backlog: Backlog,
    changes: Receiver<Vec<Change>>,
    is_replica: bool,
    /// The nodes of the shards that are followed.
    followed: HashSet<String>,
    /// For the slot that each of these shards had at first: the time before which all its changes have arrived.
    marks: HashMap<u16, Option<Instant>>,
    /// The target has all changes before this time. `None` during the first copy.
    applied: Option<Instant>,
    /// When a connection to the source was last made again. What it returns counts once changes from after that arrive.
    reconnected: Option<Instant>,
    /// When large keys may be copied again.
    large_from: Instant,
    /// Without PSYNC: the streams with groups, which change without events. They are copied again at the end.
    pub(crate) streams: HashSet<Key>,
}

/// Follows a source until the target may take its place.
pub(crate) async fn run(source: Servers, target: Target, options: Options) -> Result<ExitCode> {
    let (shards, (sender, changes)) = (source.shards(), channel(WAITING_BATCHES_MAX));
    let (mut replicas, mut listeners) = (Vec::new(), Vec::new());
    if !options.scans {
        say(&format!("asking {} for a full copy", source.seed));
        match try_join_all(shards.iter().map(|slot| Replica::open(source.pinned(*slot), *slot))).await {
            Ok(opened) => replicas = opened,
            Err(error) if error.is::<Refused>() => say(&format!("PSYNC is refused: {error}")),
            Err(error) => return Err(error),
        }
    }
    if replicas.is_empty() {
        listeners =
            try_join_all(shards.iter().map(|slot| Listener::open(source.pinned(*slot), *slot, !options.ends))).await?;
        say("copying with SCAN and keyspace events; FLUSHALL, FLUSHDB and SWAPDB may be missed");
    }
    let mut follower = Follower {
        followed: shards.iter().flat_map(|slot| source.nodes(*slot)).cloned().collect(),
        source,
        target,
        backlog: Backlog::default(),
        changes,
        is_replica: !replicas.is_empty(),
        marks: shards.into_iter().map(|slot| (slot, None)).collect(),
        applied: None,
        reconnected: None,
        large_from: Instant::now(),
        streams: HashSet::new(),
    };
    let replicas = try_join_all(replicas.into_iter().map(|replica| replica.run(sender.clone())));
    let listeners = try_join_all(listeners.into_iter().map(|listener| listener.run(sender.clone())));
    let (is_ready, ends) = (Cell::new(false), Cell::new(options.ends));
    let (primacy, watched) = (options.primacy.as_ref(), follower.source.another());
    let sentinels = async {
        if let Some(primacy) = primacy {
            primacy.watch(watched).await;
        }
        pending().await
    };
    tokio::select! {
        code = follower.run(primacy, &is_ready, &ends) => code,
        never = sentinels => never,
        Err(error) = replicas => Err(error),
        Err(error) = listeners => Err(error),
        Err(error) = watch_signals(&is_ready, &ends) => Err(error),
    }
}

/// The first signal after the target is ready lets the loop end. Any other is an error.
async fn watch_signals(is_ready: &Cell<bool>, ends: &Cell<bool>) -> Result<()> {
    let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    loop {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        if !is_ready.get() || ends.replace(true) {
            bail!("interrupted: the target may lack keys or changes");
        }
    }
}

impl Follower {
    async fn run(&mut self, primacy: Option<&Primacy>, is_ready: &Cell<bool>, ends: &Cell<bool>) -> Result<ExitCode> {
        if !self.is_replica {
            self.copy_by_scan().await?;
        }
        self.backlog.has_gap = true;
        loop {
            if self.backlog.has_gap {
                self.settle().await?;
                is_ready.set(true);
                if !ends.get() {
                    self.target.report.show_gaps();
                    say("ready to switch: stop the writers, press Ctrl-C, and start them with the target's address");
                }
            }
            if ends.get() {
                if let Some(primacy) = primacy {
                    primacy.confirm(&mut self.source).await?;
                }
                return self.finish().await;
            }
            self.step(MARK_EVERY).await?;
            self.show_progress("following");
        }
    }

    async fn copy_by_scan(&mut self) -> Result<()> {
        let (mut listing, mut count) = (Listing::begin(&mut self.source).await?, 0);
        while let Some(keys) = listing.next(&mut self.source).await? {
            count += keys.len() as u64;
            self.copy(keys, false).await?;
            self.step(Duration::ZERO).await?;
            self.target
                .report
                .progress(|_| format!("copying: {} of about {} keys", grouped(count), grouped(listing.total)));
        }
        Ok(())
    }

    /// Catches up and compares, until no changes were missed or lost meanwhile.
    async fn settle(&mut self) -> Result<()> {
        self.catch_up().await?;
        while self.target.may_have_lost().await? | std::mem::take(&mut self.backlog.has_gap) {
            compare(self).await?;
        }
        self.target.copy_libraries(&mut self.source).await
    }

    /// Returns whether the numbers of keys show that the target has lost some, or has missed a flush.
    async fn counts_differ(&mut self) -> Result<bool> {
        let (ours, theirs) = tokio::try_join!(count(&mut self.source), count(&mut self.target.servers))?;
        // Each side removes expired keys at a pace of its own.
        let has_lost =
            theirs.lasting() + self.target.report.missed() < ours.lasting() && self.target.report.evicted == 0;
        Ok(has_lost || !self.is_replica && ours.total() * 2 < theirs.total())
    }

    async fn finish(&mut self) -> Result<ExitCode> {
        std::mem::take(&mut self.streams).into_iter().for_each(|key| self.backlog.note_change(key));
        self.catch_up().await?;
        if self.source.is_proxy || self.target.servers.is_proxy {
            until_equal(self).await?;
        }
        self.backlog.has_gap |= self.counts_differ().await?;
        self.settle().await?;
        self.source.refresh().await;
        let is_followed = |slot| self.source.nodes(slot).iter().any(|node| self.followed.contains(node));
        ensure!(self.source.shards().into_iter().all(is_followed), "the source has got a shard that was not followed");
        Ok(self.target.report.finish(if self.target.report.is_whole() {
            "all changes up to now are copied"
        } else {
            "all other changes up to now are copied"
        }))
    }

    /// Returns when the target has all changes from before the call.
    pub(crate) async fn catch_up(&mut self) -> Result<()> {
        let now = Some(Instant::now());
        while self.applied < now {
            if self.arrived() >= now {
                self.large_from = Instant::now();
            }
            self.step(MARK_EVERY).await?;
            self.show_progress("catching up");
        }
        Ok(())
    }

    /// Applies the changes that wait, or that arrive within a time.
    pub(crate) async fn step(&mut self, patience: Duration) -> Result<()> {
        let mut batches = Vec::new();
        if !(patience.is_zero() && self.changes.is_empty()) {
            // A full copy goes chunk by chunk, so that the next one is read while the target works.
            let count = if self.is_replica && self.applied.is_none() { 1 } else { WAITING_BATCHES_MAX };
            _ = timeout(patience, self.changes.recv_many(&mut batches, count)).await;
        }
        let (mut repeated, now_ms) = (Vec::new(), keys::now_ms());
        for change in batches.into_iter().flatten() {
            match change {
                Change::Copy(chunk) => {
                    self.repeat(std::mem::take(&mut repeated)).await;
                    let states = chunk.store(&mut self.target).await?;
                    self.note_copies(&states);
                }
                Change::Command { database, args, at } => {
                    if let Some(key) = self.backlog.note_command(database, args.as_args(), &at, now_ms) {
                        repeated.push((Request::on(&key).and(&args.as_args().iter().collect::<Vec<_>>()), key));
                    }
                }
                Change::Key(key) => self.backlog.note_change(key),
                Change::Dropped(what) => self.target.report.note_dropped(what.to_owned()),
                Change::Gap => self.backlog.note_gap(),
                Change::Mark(slot, time) => _ = self.marks.insert(slot, Some(time)),
            }
        }
        self.repeat(repeated).await;
        self.find_unknown_keys().await?;
        if self.arrived() < self.reconnected {
            return Ok(());
        }
        if std::mem::take(&mut self.backlog.has_new_libraries) {
            self.target.copy_libraries(&mut self.source).await?;
        }
        self.copy_stale().await
    }

    /// Asks the source for the keys of commands that are not known here. One without any may have changed all.
    async fn find_unknown_keys(&mut self) -> Result<()> {
        let unknown = std::mem::take(&mut self.backlog.unknown);
        let request = |(_, args): &(u64, ArgsBuf)| {
            Request::at(0, 0)
                .and(&[&b"COMMAND"[..], b"GETKEYS"].into_iter().chain(args.as_args().iter()).collect::<Vec<_>>())
        };
        let replies = self.source.ask(&unknown.iter().map(request).collect::<Vec<_>>()).await?.into_iter().flatten();
        for ((database, args), reply) in unknown.into_iter().zip(replies) {
            match reply {
                Value::Array(names) if !names.is_empty() => {
                    names
                        .into_iter()
                        .filter_map(bulk)
                        .for_each(|name| self.backlog.note_change(Key { database, name }));
                }
                _ if self.backlog.has_gap => self.backlog.note_gap(),
                _ => {
                    say(&format!("{} may have changed any key: comparing again", args.as_args()[0].escape_ascii()));
                    self.backlog.note_gap();
                }
            }
        }
        Ok(())
    }

    /// Sends commands of the source to the target, once.
    async fn repeat(&mut self, commands: Vec<(Request, Key)>) {
        let outcomes = self.target.servers.send(&commands.iter().map(|(request, _)| request).collect::<Vec<_>>()).await;
        for ((_, key), outcome) in commands.into_iter().zip(outcomes) {
            match outcome.as_deref() {
                Err(_) | Ok([Value::Error(_)]) => self.backlog.note_change(key),
                Ok(_) => self.target.report.forget_missed(&key),
            }
        }
    }

    async fn copy_stale(&mut self) -> Result<()> {
        let stale: Vec<_> = std::mem::take(&mut self.backlog.stale).into_iter().collect();
        for keys in stale.chunks(BATCH_KEYS) {
            self.copy(keys.to_vec(), false).await?;
        }
        let start = Instant::now();
        if start >= self.large_from {
            for key in std::mem::take(&mut self.backlog.stale_large) {
                self.copy(vec![key], self.is_replica).await?;
            }
            self.large_from = Instant::now() + start.elapsed() * LARGE_PAUSE_FACTOR;
        }
        if self.backlog.stale.is_empty() && self.backlog.stale_large.is_empty() {
            self.applied = self.arrived();
        }
        Ok(())
    }

    async fn copy(&mut self, keys: Vec<Key>, with_position: bool) -> Result<()> {
        let breaks = self.source.breaks;
        let mut states = keys::fetch(&mut self.source, keys, with_position).await?;
        self.reconnected = (self.source.breaks != breaks).then(Instant::now).or(self.reconnected);
        if self.arrived() < self.reconnected {
            // The source may have restarted empty.
            states.into_iter().for_each(|(key, _)| self.backlog.note_change(key));
            return Ok(());
        }
        self.target.store(&mut states).await?;
        self.note_copies(&states);
        Ok(())
    }

    fn note_copies(&mut self, states: &States) {
        for (key, state) in states {
            self.backlog.note_copy(key, state.as_ref());
            if self.is_replica {
                continue;
            }
            if !state.as_ref().is_some_and(|state| has_groups(&state.payload)) {
                self.streams.remove(key);
            } else if self.streams.len() < REMEMBERED_KEYS_MAX {
                self.streams.insert(key.clone());
            }
        }
    }

    /// Returns the time before which the changes of all shards have arrived.
    fn arrived(&self) -> Option<Instant> {
        self.marks.values().copied().min().flatten()
    }

    /// Shows what is being done and the lag, if it is time for that.
    pub(crate) fn show_progress(&mut self, doing: &str) {
        self.target.report.progress(|report| match self.applied {
            Some(applied) => format!("{doing}: {} ms behind", grouped(applied.elapsed().as_millis() as u64)),
            None => format!("copying: {} keys", grouped(report.copied)),
        });
    }
}

fn has_groups(dumped: &[u8]) -> bool {
    payload::is_stream(dumped)
        && matches!(payload::restore(dumped, VALUE_BYTES_MAX), Ok(rdb::Value::Stream(it)) if !it.groups.is_empty())
}

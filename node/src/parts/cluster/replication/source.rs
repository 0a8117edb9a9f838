//! The sending end of a feed: a primary that feeds a replica or another shard, or a replica that returns records.
//!
//! In addition to what every stream does, this end remembers the watermark of each batch that ended in one. When the
//! other end acknowledges the batch, it has everything up to that watermark.

use std::{collections::VecDeque, io, time::Duration};

use bus::BusStream;
use clock::{Now, Origin};
use config::NodeConfig;
use geo_link::ends::{
    Dialler, Disconnect, Local, {self},
};
use geo_link_core::{
    limits::{SMALL_FRAME_BYTES_MAX, STRETCHED_DELAY_MAX},
    stream::{Packed, Phase, Sender, SenderEvent, SenderOptions, Source, StreamEnd, Want},
};
use node_cluster::{Epoch, Opening, Purpose, Settled, feeds::Outflow};
use node_store::{Claim, Feed, FeedItem};
use tokio_util::sync::CancellationToken;

use super::{Followers, Shared, Target};
use crate::limits::{
    FAREWELL, FEED_ANSWER_DELAY, FEED_IDLE_ANSWER_DELAY, FEED_RECONNECT_MAX, FEED_SILENCE_MAX, FRONTIER_INTERVAL,
};

/// Keeps a connection until everything was sent or `ending` is cancelled.
pub(super) async fn serve(shared: &Shared, target: Target, ending: &CancellationToken) {
    let mut feeding = Feeding {
        shared,
        outflow: Outflow::new(target),
        settled: VecDeque::new(),
        watermark: None,
        hurried: Duration::ZERO,
        is_repeated: false,
    };
    let end = ends::send(&mut feeding, Sender::new(options(shared)), shared.local(), ending).await;
    if end == StreamEnd::Done {
        let slots = feeding.outflow.finish_return(shared);
        shared.returned.notify_waiters();
        if slots > 0 {
            tracing::info!(slots, "returned records that the primary lacked");
        }
    }
}

impl Shared {
    /// Returns what the ends of streams need of this node.
    pub(super) fn local(&self) -> Local<'_> {
        Local { store: &self.store, clock: &self.clock, news: &self.news, farewell: FAREWELL }
    }
}

/// The intervals of links, as far as feeds inside a region can afford them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Intervals {
    batch_delay: Duration,
    idle_heartbeat: Duration,
    pub(super) idle_answer_delay: Duration,
}

impl Intervals {
    pub(super) fn of(NodeConfig { gateway, cluster, .. }: &NodeConfig) -> Self {
        // A replica counts as away after either time without an answer.
        let silence_max = cluster.lease.min(cluster.min_replicas_max_lag);
        Self {
            batch_delay: gateway.batch_delay.min(STRETCHED_DELAY_MAX),
            idle_heartbeat: gateway.idle_heartbeat.min(silence_max / 2),
            idle_answer_delay: FEED_IDLE_ANSWER_DELAY.min(silence_max / 4),
        }
    }
}

fn options(shared: &Shared) -> SenderOptions {
    let origin = shared.store.origin();
    let birth = shared.store.matrix().birth(origin);
    SenderOptions {
        batch_delay: shared.intervals.batch_delay,
        idle_heartbeat: shared.intervals.idle_heartbeat,
        // The other end would not answer more of them.
        watermark_delay: FEED_ANSWER_DELAY,
        reconnect_max: FEED_RECONNECT_MAX,
        timeout: FEED_SILENCE_MAX,
        // Within a region, processor time is scarcer than bandwidth.
        compresses: false,
        ..SenderOptions::new("node", origin, birth)
    }
}

struct Feeding<'a> {
    shared: &'a Shared,
    outflow: Outflow,
    /// The batches that ended in a watermark, by their numbers on this connection.
    settled: VecDeque<(u64, Settled)>,
    /// The watermark of the batch that is being filled, if it has one.
    watermark: Option<Settled>,
    /// The latest moment that a task has waited for, as far as this end knows.
    hurried: Duration,
    /// A connection was lost or refused before.
    is_repeated: bool,
}

impl Feeding<'_> {
    /// Returns where tasks say what they wait for.
    fn waiting(&self) -> &Followers {
        self.shared.followers_with(&self.outflow.target).unwrap_or(&self.shared.followers)
    }

    /// Records what the other end has applied.
    fn note_acknowledged(&mut self, sender: &Sender, now: Now) -> Result<(), StreamEnd> {
        if sender.phase() != Phase::Streaming {
            return Ok(());
        }
        let acknowledged = sender.acknowledged();
        self.outflow.handle_acknowledged(acknowledged);
        while let Some((_, settled)) = self.settled.pop_front_if(|(batch, _)| *batch <= acknowledged) {
            match self.shared.followers_with(&self.outflow.target) {
                Some(known) => {
                    known.acknowledged(self.outflow.target.node, self.outflow.target.since(), settled, now.monotonic)
                }
                None => return Err(StreamEnd::Done),
            }
        }
        Ok(())
    }
}

impl Dialler for Feeding<'_> {
    type Stream = BusStream;

    async fn connect(&mut self, sender: &mut Sender) -> Result<BusStream, Disconnect> {
        let Epoch(epoch) = loop {
            // Subscribe first, then check.
            let changed = self.shared.drops.changed();
            match self.outflow.connect(self.shared.drops.now()) {
                Some(epoch) => break epoch,
                None => changed.await,
            }
        };
        let (shared, target) = (self.shared, &self.outflow.target);
        (self.settled, self.watermark) = (VecDeque::new(), None);
        sender.set_claim(Claim { epoch, ..shared.store.claim() });
        let opening = Opening::Feed { from: shared.me, purpose: target.purpose.clone() };
        let first = rmp_serde::to_vec_named(&opening).map_err(io::Error::other)?;
        let connected = shared.bus.peer(target.address.clone()).connect_by_version(&first).await;
        let (stream, version) = connected.map_err(|error| Disconnect::Dial(error.to_string()))?;
        sender.limit_version(version.feeds());
        Ok(stream)
    }

    async fn woken(&mut self) {
        let waiting = self.waiting();
        // Subscribe first, then check.
        let (wants, dropped) = (waiting.wants(), self.shared.drops.changed());
        if waiting.wanted() > self.hurried {
            return;
        }
        tokio::select! {
            () = wants => {}
            () = dropped => {}
        }
    }

    fn lost(&mut self, lost: &Disconnect) {
        let Target { node, address, purpose } = &self.outflow.target;
        if let Some(known) = self.shared.followers_with(&self.outflow.target) {
            known.lost(*node, self.outflow.target.since());
        }
        match lost {
            Disconnect::End(StreamEnd::Shutdown | StreamEnd::Done) => return,
            Disconnect::End(StreamEnd::Dropped) => {
                tracing::debug!(%address, "slots were dropped: the feed starts again")
            }
            Disconnect::End(StreamEnd::Merging) => tracing::debug!(%address, "the feed waits for a merge"),
            // A node that restarts is away for a moment, so only the first failure is logged as information.
            lost if self.is_repeated => tracing::debug!(error = %lost, %address, "still not connected"),
            lost => tracing::info!(error = %lost, %address, purpose = super::purpose_name(purpose), "not connected"),
        }
        self.is_repeated = true;
    }
}

impl Source for Feeding<'_> {
    fn begin_feed(&mut self, want: Want, consumer: Origin) -> Option<Feed> {
        let store = &self.shared.store;
        let (is_clone, seen) = match want {
            Want::Clone(seen) => (true, seen),
            Want::Resume(seen) => (false, seen),
            Want::Later => return None,
        };
        let target = &self.outflow.target;
        if let Some(known) = self.shared.followers_with(target) {
            known.lock().connected(target.node, target.since(), self.shared.clock.now().monotonic);
        }
        let feed = self.outflow.begin_feed(store, consumer, (is_clone, seen), self.shared);
        let Target { address, purpose, .. } = &self.outflow.target;
        let scans = feed.slots_waiting();
        tracing::info!(%address, purpose = super::purpose_name(purpose), scans, "sending missing records");
        Some(feed)
    }

    /// Ignores all events: the map says which node has which role, and the agent compares clocks.
    fn handle_event(&mut self, _: SenderEvent, _: &mut Sender) {}

    fn prepare(&mut self, sender: &mut Sender, now: Now) -> Result<(), StreamEnd> {
        if self.outflow.is_ended_by(self.shared.drops.now()) {
            return Err(StreamEnd::Dropped);
        }
        let is_merging = self.shared.is_merging();
        if is_merging && sender.phase() == Phase::Streaming {
            return Err(StreamEnd::Merging);
        }
        sender.set_withheld(is_merging, now);
        self.note_acknowledged(sender, now)?;
        let wanted = self.waiting().wanted();
        if wanted > self.hurried {
            self.hurried = wanted;
            sender.hurry(now);
        }
        Ok(())
    }

    fn report(&mut self, sender: &mut Sender, _: Now) -> Duration {
        sender.set_row(self.outflow.report(&self.shared.store));
        FRONTIER_INTERVAL
    }

    fn fill(&mut self, feed: &mut Feed, sender: &mut Sender, now: Now) {
        let store = &self.shared.store;
        sender.prepare(feed, store, now);
        let (room, position, is_between) = (sender.room(), feed.position(), sender.is_between_watermarks(now));
        let (polled, settled) =
            self.outflow.fill(feed, store, now, room, is_between, |item: &FeedItem<'_>| sender.push(item));
        if feed.position() != position || self.outflow.target.purpose != Purpose::Follow {
            sender.note_change(now);
        }
        self.outflow.poll_news(store).into_iter().for_each(|report| sender.set_row(report));
        sender.fed(now, polled);
        self.watermark = settled;
    }

    fn finish(&mut self, sender: &Sender, _: Option<&Feed>, sent: Option<Packed>, _: Now) {
        if sent.is_some() {
            self.outflow.handle_sent(sender.sent());
            self.settled.extend(self.watermark.take().map(|settled| (sender.sent(), settled)));
        }
    }

    /// The other end says only once what it wants, and then sends short answers.
    fn frame_bytes_max(&self) -> usize {
        SMALL_FRAME_BYTES_MAX
    }
}

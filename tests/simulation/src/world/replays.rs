//! Repeats batches and records that have already arrived.
//!
//! The *bytes* of a batch that arrive again, on the same connection or a later one, are refused: a batch has a number,
//! and the epoch of its connection. The connection ends, and nothing is applied. TLS prevents third parties from
//! repeating bytes; this test shows that the protocol does not depend on that.
//!
//! *Items* can be applied twice. A node may still be applying a batch when a new connection has already replaced the
//! old one. So from time to time everything that arrived on a connection since its welcome is applied again, in the
//! same order, at any later moment. This is valid as long as the node lives and owns the same slots, because a stream
//! ends as soon as it does not. A removal ends the streams of its region, too. So the additions that a full node has
//! passed over cannot come afterwards.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use clock::RegionId;
use geo_link_core::{
    limits::FRAME_BYTES_MAX,
    stream::{FrameKind, Inbox},
};
use node_cluster::{Run, ShardIncarnation};
use node_protocol::slot::SlotSet;
use node_store::{Changes, FeedItem, Intake, Seen};
use rand::RngExt;
use sim_wan::model::ConnectionId;

use super::{EndId, Event, World, pressure::Pressure};
use crate::{Broken, parcel::Parcel, region::Process};

/// The pause between two replays.
pub(super) const EVERY: Duration = Duration::from_millis(150);
/// One of this many chunks with batches is followed by an earlier chunk.
const ECHOED: u32 = 300;
/// How many items of a connection are kept, at most. If there are more, none are kept.
const ITEMS_MAX: usize = 400;
/// How many ended connections, and how many chunks per link, are kept.
const KEPT: usize = 8;

/// The data that may be repeated.
#[derive(Debug, Default)]
pub(super) struct Replays {
    /// The items of connections that have ended.
    ended: VecDeque<Heard>,
    /// Chunks with batches, by sending and receiving region.
    chunks: BTreeMap<(usize, usize), VecDeque<Vec<u8>>>,
}

/// The items that a slot owner received on a connection since its welcome.
#[derive(Clone, Debug)]
pub(super) struct Heard {
    from: RegionId,
    at: (usize, usize),
    by: (Run, Option<ShardIncarnation>),
    owned: Option<Arc<SlotSet>>,
    about: SlotSet,
    saw: Seen,
    parcels: Vec<Parcel>,
    is_too_long: bool,
}

impl Heard {
    /// Starts to record, after a welcome at a node for these slots.
    pub(super) fn new(from: RegionId, at: (usize, usize), process: &Process, about: SlotSet) -> Self {
        let (by, owned) = ((process.node.run, process.speaks), process.store.owned());
        Self { from, at, by, owned, about, saw: Seen::new(), parcels: Vec::new(), is_too_long: false }
    }

    /// Records an item that was applied.
    pub(super) fn note(&mut self, item: &FeedItem<'_>, saw: &Seen) {
        self.is_too_long |= self.parcels.len() == ITEMS_MAX;
        if self.is_too_long {
            self.parcels.clear();
        } else {
            self.parcels.push(Parcel::of(item));
            self.saw.join(saw);
        }
    }

    /// Returns whether the items may still be applied: the process is in the same incarnation, and owns the same slots.
    fn is_valid(&self, process: &Process) -> bool {
        let owned = process.store.owned();
        process.is_up
            && !process.is_stopped
            && self.by == (process.node.run, process.speaks)
            && self.owned.as_ref().map(Arc::as_ptr) == owned.as_ref().map(Arc::as_ptr)
    }
}

impl World {
    /// Keeps the items of a connection that has ended.
    pub(super) fn keep_heard(&mut self, heard: Option<Heard>) {
        let ended = &mut self.replays.ended;
        ended.extend(heard.filter(|heard| !heard.parcels.is_empty()));
        ended.drain(..ended.len().saturating_sub(KEPT));
    }

    /// Applies the items of a connection again, unless faults are suspended.
    pub(super) fn replay(&mut self) {
        if self.are_faults_suspended {
            return;
        }
        self.after(EVERY, Event::Replay);
        let current = self.incoming.values().filter_map(|end| end.heard());
        let all: Vec<&Heard> = current.chain(&self.replays.ended).filter(|heard| !heard.parcels.is_empty()).collect();
        if all.is_empty() {
            return;
        }
        let heard = all[self.random.random_range(0..all.len())];
        let (region, index) = heard.at;
        let process = &self.regions[region].processes[index];
        let may_be_new = self.regions[region].make.pressure.is_some_and(Pressure::fills);
        if !heard.is_valid(process) || may_be_new && process.store.matrix().has_left(heard.from) {
            return;
        }
        let (now, count) = (process.clock.at(self.now), heard.parcels.len());
        let (mut intake, mut changes) =
            (Intake::of_region(Some(heard.about.clone())).sent_by(heard.from), Changes::default());
        let mut take = |change: &[FeedItem<'_>]| {
            intake.take_change(&process.store, change, &heard.saw, now).map(|()| process.view_after(change, now))
        };
        for parcel in &heard.parcels {
            let item = match parcel.item() {
                FeedItem::Watermark { origin, .. } if self.options.broken == Some(Broken::ReplaysClaimMore) => {
                    FeedItem::Watermark { origin, time: now.wall }
                }
                item => item,
            };
            changes.add(&process.store, item, &mut take).expect("the heap has room");
        }
        changes.end(&process.store, take).expect("the heap has room");
        drop(changes);
        self.note(|| format!("{count} items are applied again at {index} of {region}"));
    }

    /// Returns bytes to repeat to a gateway, if any.
    pub(super) fn echo(&mut self, connection: ConnectionId, bytes: &[u8]) -> Option<Vec<u8>> {
        let wire = self.wires.get(&connection)?;
        let regions = (self.gateways[wire.through].region, self.gateways[wire.to].region);
        if self.are_faults_suspended || !self.options.is_stormy || !has_batch(bytes) {
            return None;
        }
        let chunks = self.replays.chunks.entry(regions).or_default();
        if self.random.random_ratio(1, ECHOED) {
            // The same chunk, or an earlier one of any stream.
            let before = chunks.get(self.random.random_range(0..KEPT));
            return Some(before.map_or_else(|| bytes.to_vec(), Vec::clone));
        }
        if chunks.len() < KEPT {
            chunks.push_back(bytes.to_vec());
        } else if self.random.random_ratio(1, ECHOED) {
            chunks[self.random.random_range(0..KEPT)] = bytes.to_vec();
        }
        None
    }

    /// Delivers bytes a second time, and checks that they are refused.
    pub(super) fn bytes_again_to_split(&mut self, connection: ConnectionId, bytes: &[u8]) {
        self.note(|| format!("{} bytes are repeated on {connection}", bytes.len()));
        self.faults += 1;
        let split = |world: &Self| world.wires.get(&connection).and_then(|wire| wire.split);
        let Some(id) = split(self) else { return };
        self.bytes_to_split(connection, bytes);
        // Whether all bytes were processed.
        let is_done = |id: &EndId| {
            self.splits.get(id).is_some_and(|it| !self.gateways[it.gateway].is_stopped && it.split.wants_frames())
        };
        if split(self) == Some(id) && is_done(&id) {
            let wrong = format!("a repeated batch was accepted on {connection}");
            self.wrong.get_or_insert(wrong);
        }
    }
}

fn has_batch(bytes: &[u8]) -> bool {
    let mut inbox = Inbox::new(FRAME_BYTES_MAX);
    inbox.buffer().extend_from_slice(bytes);
    while let Ok(Some((kind, _))) = inbox.next_frame() {
        if kind == FrameKind::Batch {
            return true;
        }
    }
    false
}

//! Runs the audit: computes the checksums of all slots at each instant, sends them to every peer, and reports
//! differences. The rules are in [`geo_link_core::link::Auditor`].
//!
//! Computing a checksum takes about 200 ns per entry, once per interval, in steps between which links get a turn.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use clock::{Now, RegionId, Time};
use geo_link_core::{
    link::{Auditor, Checksums, audit_is_conclusive, next_audit},
    stream::Audit,
};
use node_protocol::slot::{Slot, SlotRange};
use node_store::{Digest, Digests, ScanPosition, Sections, Store};
use tokio::{
    sync::watch,
    task::yield_now,
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use crate::{limits::SLOTS_NAMED_MAX, region::Region};

/// The checksums of this node, and their comparison with those of all peers.
pub(crate) struct Audits {
    auditor: Mutex<Auditor>,
    ours: watch::Sender<Option<Arc<Checksums>>>,
}

impl Audits {
    pub(crate) fn new() -> Self {
        Self { auditor: Mutex::default(), ours: watch::Sender::new(None) }
    }

    /// Returns a receiver for the audits to send to peers.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Arc<Checksums>>> {
        self.ours.subscribe()
    }

    /// Removes a peer.
    pub(crate) fn forget(&self, region: RegionId) {
        self.auditor().forget(region);
    }

    fn auditor(&self) -> MutexGuard<'_, Auditor> {
        self.auditor.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Region {
    /// Returns whether so few of a region's writes are missing here that an audit is conclusive.
    pub(crate) fn is_current(&self, from: RegionId, now: Now) -> bool {
        audit_is_conclusive(self.lag(from, now), self.options.audit_interval)
    }

    /// Handles the audit of a peer that speaks this version of the protocol.
    pub(crate) fn audited(&self, from: RegionId, theirs: &Audit, version: u16, now: Now) {
        let is_current = self.is_current(from, now);
        self.audits.auditor().heard(from, theirs, version, is_current);
        self.show_audit(from);
    }

    /// Stores a new audit of this node, and publishes it to the links.
    fn took(&self, ours: Checksums, now: Now) {
        self.audits.ours.send_replace(Some(Arc::new(ours.clone())));
        self.audits.auditor().took(ours, |from| self.is_current(from, now));
        self.peers.all().iter().for_each(|peer| self.show_audit(peer.peer.id));
    }

    fn show_audit(&self, from: RegionId) {
        let Some(peer) = self.peers.of(from) else { return };
        let auditor = self.audits.auditor();
        let slots: Vec<_> = auditor.differing(from).collect();
        peer.metrics.r#in.compared(auditor.compared(from));
        drop(auditor);
        let mut before = 0;
        peer.update_in(|status| before = std::mem::replace(&mut status.slots_differing, slots.len()));
        if slots.len() > before {
            let some: Vec<_> = slots.iter().take(SLOTS_NAMED_MAX).map(|slot| slot.number()).collect();
            tracing::warn!(
                from = peer.peer.name,
                slots = slots.len(),
                ?some,
                "the data of some slots differs from the peer's: see `meridian region verify`"
            );
        }
    }
}

/// Audits the slots of this node at each interval, until `ending`. A zero interval disables the audit.
pub(crate) async fn run(region: &Region, ending: &CancellationToken) {
    let interval = region.options.audit_interval;
    if interval.is_zero() {
        return ending.cancelled().await;
    }
    loop {
        let now = region.now();
        let (pause, at) = next_audit(now.wall, interval);
        tokio::select! {
            () = ending.cancelled() => return,
            () = sleep_until(Instant::now() + pause) => {}
        }
        tokio::select! {
            () = ending.cancelled() => return,
            ours = checksums(&region.store, at) => region.took(ours, region.now()),
        }
    }
}

/// Computes the checksums of all slots that the node owns.
async fn checksums(store: &Store, at: Time) -> Checksums {
    let unstamped = audit(store, at, false).await;
    let stamped = if store.settings().has_older_region() { Some(audit(store, at, true).await) } else { None };
    Checksums { unstamped, stamped }
}

async fn audit(store: &Store, at: Time, has_stamps: bool) -> Audit {
    let ranges = store.owned().map_or_else(|| vec![SlotRange::ALL], |owned| owned.ranges().to_vec());
    let mut sums: BTreeMap<Slot, Digest> = BTreeMap::new();
    for slots in ranges {
        let digests = Digests { slots: slots.clone(), sections: Sections::Slots(1), at, has_stamps };
        let mut next = Some((slots.first, ScanPosition::default()));
        while let Some(from) = next {
            let portion = digests.step(store, from);
            let sections = portion.digests.into_iter().zip(portion.first..);
            for (slot, digest) in sections.filter_map(|(digest, section)| Some((slots.at(section)?, digest))) {
                sums.entry(slot).or_default().add(digest);
            }
            next = portion.next;
            yield_now().await;
        }
    }
    Audit::new(at, sums)
}

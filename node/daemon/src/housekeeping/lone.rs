//! The decisions that a lone node takes itself, with its state directory in place of a Raft group.
//!
//! Each is on disk before it takes effect: a change to the other regions, the move of a home, and a new incarnation.

use std::sync::Arc;

use clock::{Origin, State, limits::MARK_ABOVE_STAMPS};
use meridian_node::{
    parts::regions::OperatorRequest,
    server::{Server, links::Links},
};
use node_cluster::{RegionChange, homes::HomeChange, limits::RESTAMP_DRIFTS};
use node_store::{Ahead, Restamping};
use tokio::sync::mpsc;

use super::disk::Disk;
use crate::state::StateDirError;

/// See the module documentation.
pub(super) struct Lone {
    server: Arc<Server>,
    disk: Option<Arc<Disk>>,
    requests: Option<mpsc::Receiver<OperatorRequest>>,
}

impl Lone {
    pub(super) fn new(server: Arc<Server>, disk: Option<Arc<Disk>>) -> Self {
        Self { requests: server.regions.take_requests(), server, disk }
    }

    /// Carries out the requests of operators, and begins a new incarnation if other regions refuse the present one.
    pub(super) fn decide(&mut self) {
        self.rejoin();
        while let Some(request) = self.requests.as_mut().and_then(|requests| requests.try_recv().ok()) {
            match request {
                OperatorRequest::Change(change) => self.change_regions(&change),
                OperatorRequest::Restamp => self.restamp(),
                OperatorRequest::Homes(change) => self.change_homes(&change),
            }
        }
    }

    /// Adds, removes or changes another region, after the change is on disk.
    fn change_regions(&self, change: &RegionChange) {
        let Some(disk) = &self.disk else { return };
        let mut next = self.server.regions.changes();
        if let Err(refused) = next.apply(self.server.config.region.id, change) {
            let change = crate::logging::words::change(change);
            tracing::warn!(%refused, change, "the other regions stay as they are");
            return;
        }
        if let Err(error) = disk.lock().dir.write_regions(&next) {
            let change = crate::logging::words::change(change);
            tracing::error!(%error, change, "cannot persist the change to the other regions, so they stay as they are");
            return;
        }

        if let Some(peers) = self.server.regions.follow(&next) {
            self.server.set_peers(&peers);
        }
    }

    /// Changes the titles of homes. A node without a directory learns them from other regions after a start.
    fn change_homes(&self, change: &HomeChange) {
        let (former, mut next) = (self.server.homes.titles(), self.server.homes.titles());
        if let Err(error) = next.apply(change) {
            return tracing::warn!(%error, "cannot move a home");
        }
        if next == former {
            return;
        }
        if let Some(Err(error)) = self.disk.as_ref().map(|disk| disk.lock().dir.write_titles(&next)) {
            return tracing::error!(%error, "cannot persist the move of a home, so it stays where it is");
        }
        self.server.homes.follow(&next);
        tracing::info!("a home has moved");
    }

    /// Continues in a younger incarnation, in which records from the future get new stamps.
    fn restamp(&self) {
        // Stops the links first, so that no records arrive and the new stamps are above all that did.
        self.server.links.stop();
        match self.begin_restamped_incarnation() {
            Ok(Ahead { records, slots, .. }) => {
                let origin = self.server.store.origin();
                tracing::warn!(records, slots, %origin, "records from the future were restamped");
            }
            Err(error) => tracing::error!(%error, "cannot persist a new incarnation, so nothing is restamped"),
        }
        self.start_links();
    }

    fn begin_restamped_incarnation(&self) -> Result<Ahead, StateDirError> {
        let (server, Some(disk)) = (&self.server, &self.disk) else { return Ok(Ahead::default()) };
        let present = server.clock.now().wall.after(server.config.clock.max_drift.saturating_mul(RESTAMP_DRIFTS));
        let mut kept = disk.lock();
        let former = kept.dir.state();
        // New stamps are slightly above that time, and must not be above the mark.
        let state = State { mark: former.mark.max(present.after(MARK_ABOVE_STAMPS)), ..former.next_incarnation() };
        kept.write(server, state)?;
        drop(kept);
        let origin = Origin::new(server.config.region.id, state.incarnation);
        let ahead = server.store.restamp(Restamping { origin, birth: present }, present);
        server.mark.allow_going_back();
        disk.lock().keep_mark(server);
        Ok(ahead)
    }

    /// Continues in a younger incarnation, with all data, if that is [due](node_cluster::Rejoin).
    fn rejoin(&self) {
        let (server, own) = (&self.server, self.server.store.origin());
        // The links may be refused before the start has stored them.
        let Some(_) = server.links.streams() else { return };
        let next = server.links.rejoin().poll_incarnation(server.clock.now().monotonic, own.incarnation());
        let Some(incarnation) = next else { return };
        if let Some(mut kept) = self.disk.as_deref().map(Disk::lock) {
            let state = State { incarnation, ..kept.dir.state() };
            if let Err(error) = kept.write(server, state) {
                return tracing::error!(%error, "cannot persist a new incarnation, so peers still refuse this node");
            }
        }
        let origin = Origin::new(own.region(), incarnation);
        server.links.stop();
        server.store.outlive(origin);
        tracing::warn!(former = %own, %origin, "other regions know a later incarnation: this node begins a new one");
        self.start_links();
    }

    fn start_links(&self) {
        if let Err(error) = Links::start(&self.server) {
            tracing::error!(error = format!("{error:#}"), "cannot continue without links");
            self.server.stopping.cancel();
        }
    }
}

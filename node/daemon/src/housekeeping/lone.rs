//! The decisions that a lone node takes itself, with its state directory in place of a Raft group.
//!
//! Each is on disk before it takes effect: a change to the other regions, and a new life.

use clock::{Origin, State, limits::MARK_ABOVE_STAMPS};
use meridian_node::{links::Links, regions::OperatorRequest};
use node_core::{
    cluster::RegionChange,
    limits::RESTAMP_DRIFTS,
    store::{Ahead, Restamping},
};

use super::Housekeeping;
use crate::state::StateDirError;

impl Housekeeping {
    pub(super) fn carry_out_requests(&mut self) {
        while let Some(request) = self.requests.as_mut().and_then(|requests| requests.try_recv().ok()) {
            match request {
                OperatorRequest::Change(change) => self.change_regions(&change),
                OperatorRequest::Restamp => self.restamp(),
            }
        }
    }

    /// Adds, removes or changes another region, after the change is on disk.
    fn change_regions(&mut self, change: &RegionChange) {
        let Some(dir) = &self.dir else { return };
        let mut next = self.server.regions.changes();
        if let Err(refused) = next.apply(self.server.config.region.id, change) {
            tracing::warn!(%refused, ?change, "the other regions stay as they are");
            return;
        }
        if let Err(error) = dir.write_regions(&next) {
            tracing::error!(%error, ?change, "cannot persist the change to the other regions, so they stay as they \
                                              are");
            return;
        }

        if let Some(peers) = self.server.regions.follow(&next) {
            self.server.set_peers(&peers);
        }
    }

    /// Continues in a younger life, in which records from the future get new stamps.
    fn restamp(&mut self) {
        // Stops the links first, so that no records arrive and the new stamps are above all that did.
        self.server.links.stop();
        match self.begin_restamped_life() {
            Ok(Ahead { records, slots, .. }) => {
                let origin = self.server.store.origin();
                tracing::warn!(records, slots, %origin, "records from the future were restamped");
            }
            Err(error) => tracing::error!(%error, "cannot persist a new life, so nothing is restamped"),
        }
        if let Err(error) = Links::start(&self.server) {
            tracing::error!(error = format!("{error:#}"), "cannot continue without links");
            self.server.stopping.cancel();
        }
    }

    fn begin_restamped_life(&mut self) -> Result<Ahead, StateDirError> {
        let Some(dir) = &mut self.dir else { return Ok(Ahead::default()) };
        let server = &self.server;
        let present = server.clock.now().wall.after(server.config.clock.max_drift.saturating_mul(RESTAMP_DRIFTS));
        // New stamps are slightly above that time, and must not be above the mark.
        let state = State { mark: dir.state().mark.max(present.after(MARK_ABOVE_STAMPS)), ..dir.state().next_life() };
        dir.write(state)?;
        self.marks.persisted(state.mark);
        server.mark.advance(self.marks.mark());
        let life = Origin::new(server.config.region.id, state.incarnation);
        let ahead = server.store.restamp(Restamping { life, birth: present }, present);
        server.mark.allow_going_back();
        self.keep_mark();
        Ok(ahead)
    }

    /// Persists a younger life of this region that a peer knows, so that the next start uses an even younger one.
    pub(super) fn note_superseded(&mut self) {
        let (Some(by), Some(dir)) = (self.server.links.superseded_by(), &mut self.dir) else { return };
        if let Err(error) = dir.write(State { incarnation: by.incarnation(), ..dir.state() }) {
            tracing::error!(%error, "cannot persist the younger life of this region");
        }
    }
}

//! The state machine of the Raft group: the cluster map, and the members of the group.
//!
//! The map is kept in memory and written as a snapshot from time to time. Entries after the snapshot are in the log,
//! and are applied again at the start. A command that the map refuses has an outcome like any other. Each applied
//! command publishes the new map.

use std::{io, sync::Arc};

use futures_util::{Stream, TryStreamExt};
use node_cluster::{ClusterMap, Refused};
use openraft::{
    EntryPayload, OptionalSend, RaftSnapshotBuilder,
    storage::{EntryResponder, RaftStateMachine},
};
use tokio::sync::watch;

use super::{
    super::{
        format,
        types::{Applied, Entry, LogId, Membership, Proposal, Snapshot, SnapshotMeta, Types},
    },
    Disk,
    journal::Kept,
};

/// The map after the entries that were applied.
#[derive(Clone, Debug)]
pub(crate) struct MapMachine {
    disk: Disk,
    applied: Option<LogId>,
    membership: Membership,
    map: Arc<ClusterMap>,
    published: watch::Sender<Arc<ClusterMap>>,
}

impl MapMachine {
    /// Restores the state of the latest snapshot.
    pub(crate) async fn open(disk: Disk, published: watch::Sender<Arc<ClusterMap>>) -> io::Result<Self> {
        let mut machine =
            Self { disk, applied: None, membership: Membership::default(), map: Arc::default(), published };
        if let Some(kept) = machine.kept() {
            let map = format::decode(&kept.map).map_err(io::Error::other)?;
            machine.become_snapshot(&kept.meta, map);
        }
        Ok(machine)
    }

    fn kept(&self) -> Option<Arc<Kept>> {
        self.disk.look(super::Journal::snapshot)
    }

    fn become_snapshot(&mut self, meta: &SnapshotMeta, map: ClusterMap) {
        (self.applied, self.membership) = (meta.last_log_id, meta.last_membership.clone());
        self.map = Arc::new(map);
        self.publish();
    }

    /// Applies an entry that is decided.
    pub(super) async fn carry_out(&mut self, entry: Entry) -> io::Result<Applied> {
        // A leader that is the only voter decides alone, possibly before the entry is on its disk.
        self.disk.promises().until_has_own(&entry.log_id).await?;
        if !format::knows(&entry) {
            return Err(io::Error::other("a later version wrote this entry: upgrade this node to that version"));
        }
        Ok(self.apply_entry(entry))
    }

    fn apply_entry(&mut self, entry: Entry) -> Applied {
        self.applied = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => None,
            EntryPayload::Membership(membership) => {
                self.membership = Membership::new(Some(entry.log_id), membership);
                None
            }
            EntryPayload::Normal(Proposal { term: Some(term), .. }) if term != entry.log_id.leader_id.term => {
                Some(Err(Refused::Outdated))
            }
            EntryPayload::Normal(Proposal { command, .. }) => {
                let outcome = Arc::make_mut(&mut self.map).apply(&command);
                self.publish();
                Some(outcome)
            }
        }
    }

    fn publish(&self) {
        self.published.send_replace(self.map.clone());
    }

    fn keep(&self, kept: Kept) -> io::Result<()> {
        self.disk.change(|journal| journal.keep(kept))
    }
}

impl RaftSnapshotBuilder<Types> for MapMachine {
    type SnapshotData = Vec<u8>;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let meta = SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() };
        let map = format::encode(&*self.map).map_err(io::Error::other)?;
        self.keep(Kept { meta: meta.clone(), map: map.clone() })?;
        Ok(Snapshot { meta, snapshot: map })
    }
}

impl RaftStateMachine<Types> for MapMachine {
    type SnapshotBuilder = Self;
    type SnapshotData = Vec<u8>;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, Membership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            let applied = self.carry_out(entry).await?;
            if let Some(responder) = responder {
                responder.send(applied);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Vec<u8>) -> io::Result<()> {
        let map = format::decode(&snapshot).map_err(io::Error::other)?;
        self.become_snapshot(meta, map);
        self.keep(Kept { meta: meta.clone(), map: snapshot })
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.kept().map(|kept| Snapshot { meta: kept.meta.clone(), snapshot: kept.map.clone() }))
    }
}

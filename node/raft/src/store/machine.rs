//! The state machine of the Raft group: the cluster map, and the members of the group.
//!
//! The map is kept in memory and written as a snapshot from time to time. Entries after the snapshot are in the log,
//! and are applied again at the start. A command that the map refuses has an outcome like any other. Each applied
//! command publishes the new map.

use std::sync::Arc;

use node_cluster::{ClusterMap, Refused};
use openraft::{AnyError, EntryPayload, OptionalSend, RaftSnapshotBuilder, StorageIOError, storage::RaftStateMachine};
use tokio::sync::watch;

use super::{
    super::{
        format,
        types::{
            Applied, Entry, LogId, Membership, Number, Proposal, RaftNode, Snapshot, SnapshotMeta, StorageError, Types,
        },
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
    pub(crate) async fn open(disk: Disk, published: watch::Sender<Arc<ClusterMap>>) -> Result<Self, StorageError> {
        let mut machine =
            Self { disk, applied: None, membership: Membership::default(), map: Arc::default(), published };
        if let Some(kept) = machine.kept() {
            let map = format::decode(&kept.map).map_err(|error| unreadable(&kept.meta, &error))?;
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

    fn keep(&self, kept: Kept) -> Result<(), StorageError> {
        self.disk.change(|journal| journal.keep(kept))
    }
}

impl RaftSnapshotBuilder<Types> for MapMachine {
    async fn build_snapshot(&mut self) -> Result<Snapshot, StorageError> {
        let meta = SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
            snapshot_id: self.applied.map_or_else(String::new, |applied| applied.to_string()),
        };
        let map = format::encode(&*self.map)
            .map_err(|error| StorageIOError::write_snapshot(Some(meta.signature()), AnyError::new(&error)))?;
        self.keep(Kept { meta: meta.clone(), map: map.clone() })?;
        Ok(Snapshot { meta, snapshot: Box::new(map) })
    }
}

impl RaftStateMachine<Types> for MapMachine {
    type SnapshotBuilder = Self;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId>, openraft::StoredMembership<Number, RaftNode>), StorageError> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Applied>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<_> = entries.into_iter().collect();
        // A leader that is the only voter decides alone, possibly before the entries are on its disk.
        self.disk.promises().until_has_own(&entries).await?;
        if let Some(entry) = entries.iter().find(|entry| !format::knows(entry)) {
            let error = AnyError::error("a later version wrote this entry: upgrade this node to that version");
            return Err(StorageIOError::apply(entry.log_id, error).into());
        }
        Ok(entries.into_iter().map(|entry| self.apply_entry(entry)).collect())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Vec<u8>>, StorageError> {
        Ok(Box::default())
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: Box<Vec<u8>>) -> Result<(), StorageError> {
        let map = format::decode(&snapshot).map_err(|error| unreadable(meta, &error))?;
        self.become_snapshot(meta, map);
        self.keep(Kept { meta: meta.clone(), map: *snapshot })
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, StorageError> {
        Ok(self.kept().map(|kept| Snapshot { meta: kept.meta.clone(), snapshot: Box::new(kept.map.clone()) }))
    }
}

fn unreadable(meta: &SnapshotMeta, error: &rmp_serde::decode::Error) -> StorageError {
    StorageIOError::read_snapshot(Some(meta.signature()), AnyError::new(error)).into()
}

//! openraft's own test suite for storage, and tests that everything is still there after the file was opened again.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use node_cluster::{ClusterMap, Id, MapCommand, NodeId, Refused, ShardId};
use openraft::{
    EntryPayload, RaftLogReader, RaftSnapshotBuilder, StorageError,
    storage::{RaftLogStorage, RaftLogStorageExt, RaftStateMachine},
    testing::log::{StoreBuilder, Suite},
};
use redb::{BackendError, StorageBackend, backends::InMemoryBackend};
use tempfile::TempDir;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::{Disk, LOG, LogStore, META, MapMachine, StoreError, journal::Kept, key};
use crate::{
    FILE,
    types::{Entry, LeaderId, LogId, Proposal, Types, Vote},
};

#[tokio::test]
#[ignore = "slow; runs with --include-ignored"]
async fn store_passes_the_suite_of_openraft() {
    Suite::test_all(Builder).await.unwrap();
}

struct Builder;

impl StoreBuilder<Types, LogStore, MapMachine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, MapMachine), StorageError<Types>> {
        let folder = tempfile::tempdir().unwrap();
        let disk = open(&folder, 1).await.unwrap();
        let machine = MapMachine::open(disk.clone(), watch::Sender::default()).await.unwrap();
        Ok((folder, LogStore::new(disk), machine))
    }
}

#[tokio::test]
async fn written_state_is_there_after_the_file_is_reopened() {
    let folder = tempfile::tempdir().unwrap();
    let (vote, closed) = (Vote::new(3, 1), CancellationToken::new());
    {
        let disk = Disk::open(folder.path(), Duration::ZERO, node(1), closed.clone()).await.unwrap();
        let mut log = LogStore::new(disk.clone());
        log.save_vote(&vote).await.unwrap();
        log.blocking_append((1..=9).map(blank)).await.unwrap();
        log.save_committed(Some(id(9))).await.unwrap();
        let mut machine = MapMachine::open(disk, watch::Sender::default()).await.unwrap();
        for index in 1..=5 {
            machine.carry_out(blank(index)).await.unwrap();
        }
        machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
        log.purge(id(4)).await.unwrap();
        log.truncate_after(Some(id(7))).await.unwrap();
    }
    closed.cancelled().await;
    let disk = open(&folder, 1).await.unwrap();
    let mut log = LogStore::new(disk.clone());
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    assert_eq!(log.read_committed().await.unwrap(), Some(id(9)));
    let state = log.get_log_state().await.unwrap();
    assert_eq!((state.last_purged_log_id, state.last_log_id), (Some(id(4)), Some(id(7))));
    let entries = log.try_get_log_entries(..).await.unwrap();
    assert_eq!(entries.iter().map(|entry| entry.log_id.index).collect::<Vec<_>>(), [5, 6, 7]);
    let (sender, receiver) = watch::channel(Arc::new(ClusterMap::new()));
    let mut machine = MapMachine::open(disk, sender).await.unwrap();
    assert_eq!(machine.applied_state().await.unwrap().0, Some(id(5)));
    assert!(receiver.has_changed().unwrap());
}

#[tokio::test]
async fn an_older_snapshot_does_not_replace_a_newer_one() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = MapMachine::open(open(&folder, 1).await.unwrap(), watch::Sender::default()).await.unwrap();
    machine.carry_out(blank(1)).await.unwrap();
    let mut overtaken = machine.get_snapshot_builder().await;
    machine.carry_out(blank(2)).await.unwrap();
    machine.get_snapshot_builder().await.build_snapshot().await.unwrap();
    overtaken.build_snapshot().await.unwrap();
    let current = machine.get_current_snapshot().await.unwrap().unwrap();
    assert_eq!(current.meta.last_log_id, Some(id(2)));
}

#[tokio::test]
async fn the_file_of_another_node_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let closed = CancellationToken::new();
    drop(Disk::open(folder.path(), Duration::ZERO, node(1), closed.clone()).await.unwrap());
    closed.cancelled().await;
    assert!(matches!(open(&folder, 2).await, Err(StoreError::OtherNode(owner)) if owner == node(1)));
}

#[tokio::test]
async fn an_invalid_file_is_an_error_and_stays_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join(FILE);
    std::fs::write(&path, "no database").unwrap();
    assert!(open(&folder, 1).await.is_err());
    assert_eq!(std::fs::read(&path).unwrap(), b"no database");
}

#[tokio::test]
async fn only_promises_wait_for_the_disk() {
    let folder = tempfile::tempdir().unwrap();
    let delay = Duration::from_millis(300);
    let disk = Disk::open(folder.path(), delay, node(1), CancellationToken::new()).await.unwrap();
    let (promises, mut log) = (disk.promises(), LogStore::new(disk));
    log.save_vote(&Vote::new(3, 1)).await.unwrap();
    log.blocking_append([blank(1)]).await.unwrap();
    // The first write cannot have finished yet.
    assert!(!promises.has(&id(1)));
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote::new(3, 1)));
    promises.until_voted().await.unwrap();
    assert!(promises.until_has(&id(1)).await.unwrap());
    assert!(promises.pace() >= delay);
    // An entry that was replaced never reaches the disk.
    log.truncate_after(None).await.unwrap();
    assert!(!promises.until_has(&id(1)).await.unwrap());
}

#[tokio::test]
async fn file_of_version_0_1_0_opens() {
    let folder = tempfile::tempdir().unwrap();
    let (vote, entries) = (Vote::new_committed(3, 1), [blank(5), blank(6)]);
    let meta = openraft::SnapshotMeta { last_log_id: Some(id(5)), ..Default::default() };
    {
        // Version 0.1.0 wrote structs as lists, and no format.
        let database = redb::Database::create(folder.path().join(FILE)).unwrap();
        let transaction = database.begin_write().unwrap();
        {
            let mut log = transaction.open_table(LOG).unwrap();
            for entry in &entries {
                log.insert(entry.log_id.index, &*rmp_serde::to_vec(entry).unwrap()).unwrap();
            }
            let map = rmp_serde::to_vec(&ClusterMap::new()).unwrap();
            let kept = Kept { meta, map };
            let mut table = transaction.open_table(META).unwrap();
            for (key, value) in [
                (key::NODE, rmp_serde::to_vec(&node(1)).unwrap()),
                (key::VOTE, rmp_serde::to_vec(&vote).unwrap()),
                (key::PURGED, rmp_serde::to_vec(&id(4)).unwrap()),
                (key::COMMITTED, rmp_serde::to_vec(&Some(id(6))).unwrap()),
                (key::SNAPSHOT, rmp_serde::to_vec(&kept).unwrap()),
            ] {
                table.insert(key, &*value).unwrap();
            }
        }
        transaction.commit().unwrap();
    }
    let disk = open(&folder, 1).await.unwrap();
    let mut log = LogStore::new(disk.clone());
    assert_eq!(log.read_vote().await.unwrap(), Some(vote));
    assert_eq!(log.read_committed().await.unwrap(), Some(id(6)));
    assert_eq!(log.get_log_state().await.unwrap().last_purged_log_id, Some(id(4)));
    assert_eq!(log.try_get_log_entries(..).await.unwrap(), entries);
    let mut machine = MapMachine::open(disk, watch::Sender::default()).await.unwrap();
    assert_eq!(machine.applied_state().await.unwrap().0, Some(id(5)));
}

#[tokio::test]
async fn entry_of_a_later_version_is_not_applied() {
    let folder = tempfile::tempdir().unwrap();
    let mut machine = MapMachine::open(open(&folder, 1).await.unwrap(), watch::Sender::default()).await.unwrap();
    let command = MapCommand::SetWeight { shard: ShardId(0), weight: 1 };
    let known = Proposal::new(command, None);
    let later = Proposal { format: known.format + 1, ..known.clone() };
    let entry = |index, proposal| Entry { log_id: id(index), payload: EntryPayload::Normal(proposal) };
    assert_eq!(machine.carry_out(entry(1, known)).await.unwrap(), Some(Err(Refused::NotFounded)));
    assert!(machine.carry_out(entry(2, later)).await.is_err());
}

#[tokio::test]
async fn file_of_a_later_version_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let closed = CancellationToken::new();
    drop(Disk::open(folder.path(), Duration::ZERO, node(1), closed.clone()).await.unwrap());
    closed.cancelled().await;
    {
        let database = redb::Database::create(folder.path().join(FILE)).unwrap();
        let transaction = database.begin_write().unwrap();
        super::set(&transaction, key::FORMAT, &99_u32).unwrap();
        transaction.commit().unwrap();
    }
    assert!(matches!(open(&folder, 1).await, Err(StoreError::Newer(99))));
}

/// Returns a file on a disk that can become full.
pub(crate) fn on_a_disk_that_fills(node: NodeId, closed: CancellationToken, is_full: Arc<AtomicBool>) -> Disk {
    let backend = Fills { disk: InMemoryBackend::new(), is_full };
    Disk::over(redb::Database::builder().create_with_backend(backend).unwrap(), Duration::ZERO, node, closed).unwrap()
}

#[derive(Debug)]
struct Fills {
    disk: InMemoryBackend,
    is_full: Arc<AtomicBool>,
}

impl Fills {
    fn check(&self) -> io::Result<()> {
        if self.is_full.load(Relaxed) { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }
}

impl StorageBackend for Fills {
    fn len(&self) -> Result<u64, BackendError> {
        self.disk.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.disk.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        self.check()?;
        self.disk.set_len(len)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.check()?;
        self.disk.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.check()?;
        self.disk.write(offset, data)
    }
}

async fn open(folder: &TempDir, number: u8) -> Result<Disk, StoreError> {
    Disk::open(folder.path(), Duration::ZERO, node(number), CancellationToken::new()).await
}

fn node(number: u8) -> NodeId {
    NodeId(Id::from_bytes([number; Id::BYTES]))
}

fn id(index: u64) -> LogId {
    LogId::new(LeaderId { term: 1, node_id: 1 }, index)
}

fn blank(index: u64) -> Entry {
    Entry { log_id: id(index), payload: EntryPayload::Blank }
}

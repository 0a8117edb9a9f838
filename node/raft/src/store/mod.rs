//! The persistent state of Raft: one redb file, `raft.redb` in the state directory.
//!
//! The file has two tables:
//! - `log`: the entries by their index
//! - `meta`: the vote; the last purged and the last committed entry; the latest snapshot; the members that were given
//!   up for lost; the node that owns the file; the format of the file
//!
//! # A slow disk delays promises and nothing else
//! openraft awaits its storage inside its core. If it waited there for the disk, then for the duration of every write a
//! leader would send no heartbeats and a voter would not answer. So a write changes the [`Journal`] in memory and
//! returns, and a separate thread writes the changes to the disk, in order ([`writer`]). A promise that depends on a
//! write waits for the disk just before it would leave this node ([`Promises`]):
//!
//! | promise | condition: on the disk | given in |
//! |---|---|---|
//! | "I vote for you" | the vote | [`ControlPlane::answer`](super::ControlPlane::answer) |
//! | "I have these entries" | the entries, and the vote before them | the same |
//! | "I have this snapshot" | the snapshot | the same |
//! | "these are new entries" of a leader | the entries | [`Client`](super::network) |
//! | "I lead" | the leader's vote for itself | [`leadership`](super::leadership) |
//! | "your command is carried out" | the leader's entry | [`MapMachine`] |
//!
//! An entry leaves its leader only when it is on the leader's disk. So the leader has every entry that a follower has,
//! and a leader that crashes loses only entries that no other node has seen.
//!
//! Changes that no promise depends on, such as the committed index, are written with the next write. If one is lost,
//! the map is slightly old until the node hears the leader, and a node with an old map is wrong only about other nodes.
//!
//! # When the disk fails
//! The first write that fails is the last. From then on every call and every wait returns its error. openraft
//! responds by ending its core, and [`ControlPlane::failure`](super::ControlPlane::failure) reports that. This is
//! intended: a node that cannot keep its promises must not make any. The process should then stop; until it does, it
//! serves clients under its current lease.

mod journal;
mod log;
mod machine;
#[cfg(test)]
pub(super) mod tests;
mod writer;

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use node_cluster::NodeId;
use redb::{Database, ReadableDatabase, ReadableTable, TableDefinition, WriteTransaction, backends::InMemoryBackend};
use serde::{Serialize, de::DeserializeOwned};
use tokio::{sync::watch, task::spawn_blocking};
use tokio_util::sync::CancellationToken;

use self::journal::{Journal, Write};
pub(super) use self::{log::LogStore, machine::MapMachine};
use super::{
    format,
    limits::{CACHE_BYTES, DISK_STUCK_AFTER},
    types::{Entry, LogId, Number, Vote},
};
use crate::FILE;

const LOG: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("log");
const META: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("meta");

/// The keys of the table `meta`.
mod key {
    pub(super) const NODE: &str = "node";
    pub(super) const FORMAT: &str = "format";
    pub(super) const VOTE: &str = "vote";
    pub(super) const PURGED: &str = "purged";
    pub(super) const COMMITTED: &str = "committed";
    pub(super) const SNAPSHOT: &str = "snapshot";
    pub(super) const LOST: &str = "lost";
}

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The file or the disk failed.
    #[error(transparent)]
    File(#[from] redb::Error),
    /// A value cannot be encoded.
    #[error("its content cannot be encoded: {0}")]
    Encode(#[from] rmp_serde::encode::Error),
    /// The content is not in the format of this version.
    #[error("its content cannot be decoded: {0}")]
    Decode(#[from] rmp_serde::decode::Error),
    /// A later version wrote the file.
    #[error("it has format {0}; this version reads up to {max}: start the version that wrote it", max = format::FILE)]
    Newer(u32),
    /// The file belongs to another node.
    #[error("it belongs to node {0}: was the directory copied? Give this node its own directory")]
    OtherNode(NodeId),
    /// The task that reads the file was interrupted.
    #[error("reading it was interrupted: {0}")]
    CutShort(#[from] tokio::task::JoinError),
    /// The writer thread cannot start.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
}

/// Converts each of redb's errors for `?`.
macro_rules! from_redb {
    ($($error:ident),*) => {$(
        impl From<redb::$error> for StoreError {
            fn from(error: redb::$error) -> Self {
                Self::File(error.into())
            }
        }
    )*};
}
from_redb!(CommitError, DatabaseError, SetDurabilityError, StorageError, TableError, TransactionError);

/// The open file. All clones share it; when the last one is dropped, pending changes are written and the file is
/// closed.
#[derive(Clone, Debug)]
pub(super) struct Disk(Arc<Open>);

#[derive(Debug)]
struct Open(Promises);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.shared.lock().is_closing = true;
        self.0.shared.work.notify_one();
    }
}

/// Tells what is on the disk, and waits until something is. Does not keep the file open.
#[derive(Clone, Debug)]
pub(super) struct Promises {
    me: Number,
    shared: Arc<Shared>,
}

/// The state that the writer thread shares with the rest.
#[derive(Debug)]
struct Shared {
    pending: Mutex<Pending>,
    /// Wakes the writer.
    work: Condvar,
    done: watch::Sender<Done>,
}

#[derive(Debug)]
struct Pending {
    journal: Journal,
    is_closing: bool,
}

/// The progress of the writer.
#[derive(Clone, Debug, Default)]
struct Done {
    /// The last write that is on the disk.
    upto: Write,
    /// When the current write began, if there is one.
    since: Option<Instant>,
    /// How long writes take: the duration of the last one, or a slowly decreasing value after a longer one.
    pace: Duration,
    /// Why nothing is written any more, once a write has failed.
    failure: Option<Arc<StoreError>>,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Pending> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Disk {
    /// Opens the file of `node` in its state directory, or creates it. `closed` is cancelled when the last clone is
    /// gone and the file may be opened again. Each write to the disk takes `delay` longer.
    pub(super) async fn open(
        dir: &Path,
        delay: Duration,
        node: NodeId,
        closed: CancellationToken,
    ) -> Result<Self, StoreError> {
        let path = file_in(dir);
        spawn_blocking(move || {
            let database = Database::builder().set_cache_size(CACHE_BYTES).create(path)?;
            Self::over(database, delay, node, closed)
        })
        .await?
    }

    /// Creates a file in memory, for a member that never returns under the same id.
    pub(super) async fn in_memory(node: NodeId, closed: CancellationToken) -> Result<Self, StoreError> {
        spawn_blocking(move || {
            let database = Database::builder().create_with_backend(InMemoryBackend::new())?;
            Self::over(database, Duration::ZERO, node, closed)
        })
        .await?
    }

    /// Takes over a database that is already open.
    fn over(database: Database, delay: Duration, node: NodeId, closed: CancellationToken) -> Result<Self, StoreError> {
        claim(&database, node)?;
        let pending = Mutex::new(Pending { journal: read(&database)?, is_closing: false });
        let shared = Arc::new(Shared { pending, work: Condvar::new(), done: watch::Sender::default() });
        writer::start(shared.clone(), database, delay, closed.drop_guard()).map_err(StoreError::Thread)?;
        Ok(Self(Arc::new(Open(Promises { me: node.raft_number(), shared }))))
    }

    /// Returns the handle that tells what is on the disk.
    pub(super) fn promises(&self) -> Promises {
        self.0.0.clone()
    }

    fn look<T>(&self, look: impl FnOnce(&Journal) -> T) -> T {
        look(&self.0.0.shared.lock().journal)
    }

    /// Changes the journal. The writer thread brings the change to the disk.
    fn change(&self, change: impl FnOnce(&mut Journal)) -> io::Result<()> {
        self.0.0.change(change)
    }
}

impl Promises {
    fn change(&self, change: impl FnOnce(&mut Journal)) -> io::Result<()> {
        if let Some(error) = self.failure() {
            return Err(error);
        }
        let mut pending = self.shared.lock();
        change(&mut pending.journal);
        if pending.journal.is_urgent() {
            self.shared.work.notify_one();
        }
        Ok(())
    }

    /// Returns why nothing is written any more, if a write has failed.
    pub(super) fn failure(&self) -> Option<io::Error> {
        self.shared.done.borrow().failure.clone().map(io::Error::other)
    }

    /// Returns how long a write takes at present.
    pub(super) fn pace(&self) -> Duration {
        let done = self.shared.done.borrow();
        done.pace.max(done.since.map_or(Duration::ZERO, |since| since.elapsed()))
    }

    /// Returns whether a write takes so long that it may never end. Such a node must not lead, since it could decide
    /// nothing.
    pub(super) fn is_stuck(&self) -> bool {
        let since = self.shared.done.borrow().since;
        since.is_some_and(|since| since.elapsed() >= DISK_STUCK_AFTER)
    }

    /// Returns how many changes are not on the disk yet.
    pub(super) fn waiting(&self) -> usize {
        self.shared.lock().journal.waiting()
    }

    /// Returns the id of the last entry of the log.
    pub(super) fn last_entry(&self) -> Option<LogId> {
        self.shared.lock().journal.last()
    }

    /// Gives members up for lost: this node ignores their messages from then on.
    ///
    /// # Errors
    /// If the disk has failed.
    pub(super) fn give_up(&self, lost: impl IntoIterator<Item = Number>) -> io::Result<()> {
        self.change(|journal| journal.give_up(lost))
    }

    /// Returns the members that were given up for lost.
    pub(super) fn lost(&self) -> BTreeSet<Number> {
        self.shared.lock().journal.lost().clone()
    }

    /// Writes a vote before Raft casts it, so that no candidate has to wait for the disk then.
    ///
    /// # Errors
    /// If the disk has failed.
    pub(super) fn prepare_vote(&self, vote: Vote) -> io::Result<()> {
        self.change(|journal| journal.promise(vote))
    }

    /// Waits until the latest vote of this node is on the disk.
    ///
    /// # Errors
    /// If the disk fails.
    pub(super) async fn until_voted(&self) -> io::Result<()> {
        let write = self.shared.lock().journal.voted_in();
        self.until_written(write).await
    }

    /// Waits until all changes made before this call are on the disk.
    ///
    /// # Errors
    /// If the disk fails.
    pub(super) async fn until_all_written(&self) -> io::Result<()> {
        let write = self.shared.lock().journal.all_written_in();
        self.until_written(write).await
    }

    /// Returns whether an entry of the log is on the disk.
    pub(super) fn has(&self, entry: &LogId) -> bool {
        let write = self.shared.lock().journal.written_in(entry);
        write.is_some_and(|write| write <= self.shared.done.borrow().upto)
    }

    /// Waits until an entry of the log is written. Returns whether it is on the disk: another entry may have replaced
    /// it.
    ///
    /// # Errors
    /// If the disk fails.
    pub(super) async fn until_has(&self, entry: &LogId) -> io::Result<bool> {
        let write = self.shared.lock().journal.written_in(entry);
        let Some(write) = write else { return Ok(false) };
        self.until_written(write).await?;
        Ok(self.has(entry))
    }

    /// Waits until an entry is on the disk, if this node has appended it as a leader. Entries of other leaders are on
    /// the disks of those.
    async fn until_has_own(&self, entry: &LogId) -> io::Result<()> {
        if entry.leader_id.node_id == self.me {
            self.until_has(entry).await?;
        }
        Ok(())
    }

    async fn until_written(&self, write: Write) -> io::Result<()> {
        let mut done = self.shared.done.subscribe();
        if done.borrow().upto >= write {
            return Ok(());
        }
        self.shared.lock().journal.hurry(write);
        self.shared.work.notify_one();
        let ended = done.wait_for(|done| done.upto >= write || done.failure.is_some()).await;
        let done = ended.expect("`self.shared` holds the sender");
        done.failure.clone().filter(|_| done.upto < write).map(io::Error::other).map_or(Ok(()), Err)
    }
}

/// Creates the tables, and makes `node` the owner of the file if it has none.
fn claim(database: &Database, node: NodeId) -> Result<(), StoreError> {
    let transaction = database.begin_write()?;
    transaction.open_table(LOG)?;
    let (owner, written) = {
        let meta = transaction.open_table(META)?;
        (get::<NodeId>(&meta, key::NODE)?, get::<u32>(&meta, key::FORMAT)?)
    };
    match (owner, written) {
        (Some(owner), _) if owner != node => return Err(StoreError::OtherNode(owner)),
        (_, Some(written)) if written > format::FILE => return Err(StoreError::Newer(written)),
        (Some(_), Some(format::FILE)) => return Ok(transaction.abort()?),
        _ => {}
    }
    set(&transaction, key::NODE, &node)?;
    set(&transaction, key::FORMAT, &format::FILE)?;
    Ok(transaction.commit()?)
}

fn read(database: &Database) -> Result<Journal, StoreError> {
    let transaction = database.begin_read()?;
    let (meta, log) = (transaction.open_table(META)?, transaction.open_table(LOG)?);
    let mut entries = Vec::new();
    for found in log.range(..)? {
        let (_, value) = found?;
        let entry: Entry = format::decode(value.value())?;
        entries.push((entry.log_id, value.value().to_vec()));
    }
    let committed = get::<Option<LogId>>(&meta, key::COMMITTED)?.flatten();
    let (vote, purged, snapshot) = (get(&meta, key::VOTE)?, get(&meta, key::PURGED)?, get(&meta, key::SNAPSHOT)?);
    let lost = get(&meta, key::LOST)?.unwrap_or_default();
    Ok(Journal::read(vote, committed, purged, snapshot, entries).without(lost))
}

fn get<T: DeserializeOwned>(
    table: &impl ReadableTable<&'static str, &'static [u8]>,
    key: &'static str,
) -> Result<Option<T>, StoreError> {
    Ok(table.get(key)?.map(|value| format::decode(value.value())).transpose()?)
}

fn set(transaction: &WriteTransaction, key: &'static str, value: &impl Serialize) -> Result<(), StoreError> {
    transaction.open_table(META)?.insert(key, format::encode(value)?.as_slice())?;
    Ok(())
}

/// Returns the path of the file in a state directory.
pub(crate) fn file_in(dir: &Path) -> PathBuf {
    dir.join(FILE)
}

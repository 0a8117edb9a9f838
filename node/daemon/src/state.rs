//! The state directory: what a node must remember over a restart. Only one process may use it.
//!
//! - `state` is one line, the clock's [`State`]: the current incarnation and a mark. No stamp above the mark was
//!   issued.
//! - `node-id` is the node's id in its cluster, 40 hexadecimal digits, drawn when it is first needed. It lasts as long
//!   as the votes of the node, which are in `raft.redb`. A node that has lost its votes must never vote under the same
//!   id again, so it gets a new id.
//! - `former-node-ids` has the ids before that.
//! - `run` counts the node's starts.
//! - `regions` has the changes that operators made to the other regions, as JSON, in a region of one node.
//! - `homes` has the moves of homes, as JSON, in a region of one node.
//! - `libraries` has the libraries of functions, as MessagePack.
//! - `users` has the changes that commands made to the users, as MessagePack. Only its owner may read it.
//! - `settings` has the settings of the region, as MessagePack.
//! - `snapshot` is a copy of the data, if one was saved: see `snapshots`.
//! - `lock` is empty. An operating system lock on it keeps out a second process, which would issue stamps under the
//!   same origin.
//!
//! A cluster node keeps further data in files of its own.
//!
//! A node starts with an empty memory, so it takes the next incarnation at each start, and persists it before its first
//! write ([`StateDir::open`]). A missing state file means a first start; a broken one is an error, never a first start.
//!
//! Each write goes to a new file, which is synced and then renamed over the old one. So a reader finds either the old
//! or the new file, complete.
//!
//! The mark moves five times a second, and overwriting it in place takes half the processor time. That is as safe,
//! since the line keeps its length and lies within one sector. It needs no free space, so it does not notice a full
//! disk. So the file is still replaced every [`REPLACE_INTERVAL`]: a node has to know before a failover needs the disk.

use std::{
    fs::{
        File, TryLockError, {self},
    },
    io::{
        Write, {self},
    },
    os::unix::fs::{FileExt, OpenOptionsExt},
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use clock::{State, StateError, limits::STATE_BYTES_MAX};
use node_acl::Saved;
use node_cluster::{Id, NodeId, ParseIdError, Regions, Run, Texts, homes::Titles, limits::LIBRARY_BYTES_MAX};

const STATE: &str = "state";
const NODE_ID: &str = "node-id";
const FORMER_NODE_IDS: &str = "former-node-ids";
const RUN: &str = "run";
const REGIONS: &str = "regions";
const HOMES: &str = "homes";
const LIBRARIES: &str = "libraries";
const USERS: &str = "users";
const SETTINGS: &str = "settings";
const LOCK: &str = "lock";

/// Why a state directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateDirError {
    /// The file of users cannot be decoded.
    #[error("{path} is broken ({error}); delete it to start with the configured users, and those of other nodes")]
    BrokenUsers {
        /// The file.
        path: PathBuf,
        /// The error.
        error: rmp_serde::decode::Error,
    },
    /// The file of settings cannot be decoded.
    #[error("{path} is broken ({error}); delete it to start with the configured settings, and those of other nodes")]
    BrokenSettings {
        /// The file.
        path: PathBuf,
        /// The error.
        error: rmp_serde::decode::Error,
    },
    /// The directory cannot be created, read or written.
    #[error("cannot use the state directory {path}: {error}")]
    Io {
        /// The path of the failed operation.
        path: PathBuf,
        /// The error.
        error: io::Error,
    },
    /// Another process uses the directory.
    #[error("the state directory {0} is in use by another process")]
    InUse(PathBuf),
    /// The state file does not have the format of this build.
    #[error("{path}: {error}; restore it, or remove it if this region may start as if it had never run")]
    Broken {
        /// The file.
        path: PathBuf,
        /// What is wrong with the file.
        error: StateError,
    },
    /// The file that counts the node's starts does not hold a number.
    #[error(
        "{path} does not hold a number; restore it, or remove the directory if this node may join its cluster as a \
         new node"
    )]
    BrokenRun {
        /// The file.
        path: PathBuf,
    },
    /// The file with the operators' changes to the other regions does not have the format of this build.
    #[error("{path}: {error}; restore it, or remove it if the node's configuration file has all other regions")]
    BrokenRegions {
        /// The file.
        path: PathBuf,
        /// What is wrong with the file.
        error: serde_json::Error,
    },
    /// The file of the moves of homes cannot be understood.
    #[error("{path}: {error}; restore it, or remove it if another region knows where the homes are")]
    BrokenHomes {
        /// The file.
        path: PathBuf,
        /// What is wrong with the file.
        error: serde_json::Error,
    },
    /// The file of the node's id does not hold an id.
    #[error("{path}: {error}; restore it, or remove the directory if this node may join its cluster as a new node")]
    BrokenNodeId {
        /// The file.
        path: PathBuf,
        /// What is wrong with the file.
        error: ParseIdError,
    },
}

/// A state directory. It stays locked for this process until dropped.
#[derive(Debug)]
pub(crate) struct StateDir {
    path: PathBuf,
    /// An artificial delay of each write.
    delay: Duration,
    /// How long a write of the state takes: the last one, or a little less than the longest before it.
    pace: Duration,
    state: State,
    /// When the state file was replaced, unless a write has failed since.
    replaced: Option<Instant>,
    lock: File,
}

impl Drop for StateDir {
    /// Unlocks explicitly. Closing the file is not enough: a child that this process has just forked holds it open
    /// until it executes its program.
    fn drop(&mut self) {
        _ = self.lock.unlock();
    }
}

impl StateDir {
    /// Locks the directory, creates it if necessary, and begins the next incarnation in it. Each write is delayed by
    /// `delay`.
    ///
    /// # Errors
    /// [`StateDirError`]; then the state file is unchanged.
    pub(crate) fn open(path: &Path, delay: Duration) -> Result<Self, StateDirError> {
        let failed = |error| StateDirError::Io { path: path.to_owned(), error };
        fs::create_dir_all(path).map_err(failed)?;
        let lock = File::options().create(true).truncate(false).write(true).open(path.join(LOCK)).map_err(failed)?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => StateDirError::InUse(path.to_owned()),
            TryLockError::Error(error) => failed(error),
        })?;
        let state = read(&path.join(STATE))?.map_or(State::FIRST, State::next_incarnation);
        let mut dir = Self { path: path.to_owned(), delay, pace: Duration::ZERO, state, replaced: None, lock };
        dir.write(state)?;
        Ok(dir)
    }

    /// Returns the path of the directory.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the id of this node in its cluster. It is the id from the last call, or one from `draw` if there is none
    /// or if the votes under the old id are lost.
    ///
    /// # Errors
    /// [`StateDirError`]; a broken file does not count as a first start, and stays as it is.
    pub(crate) fn node_id(&self, draw: impl FnOnce() -> Id) -> Result<NodeId, StateDirError> {
        let path = self.path.join(NODE_ID);
        if let Some(content) = read_at_most(&path, NODE_ID_BYTES_MAX)? {
            let id = std::str::from_utf8(&content).map_err(|_| ParseIdError).and_then(|text| text.trim_end().parse());
            let id = id.map_err(|error| StateDirError::BrokenNodeId { path, error })?;
            if self.has_votes()? {
                return Ok(id);
            }
            // This comes first: if the process dies here, the next start repeats it.
            self.record_former(id)?;
        }
        let id = NodeId(draw());
        self.replace(NODE_ID, format!("{id}\n").as_bytes())?;
        Ok(id)
    }

    fn has_votes(&self) -> Result<bool, StateDirError> {
        let path = self.path.join(raft::FILE);
        match fs::metadata(&path) {
            Ok(file) => Ok(file.len() > 0),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(StateDirError::Io { path, error }),
        }
    }

    fn record_former(&self, id: NodeId) -> Result<(), StateDirError> {
        let mut former = former_node_ids(&self.path);
        former.retain(|known| *known != id);
        former.insert(0, id);
        former.truncate(FORMER_NODE_IDS_MAX);
        self.replace(FORMER_NODE_IDS, former.iter().map(|id| format!("{id}\n")).collect::<String>().as_bytes())
    }

    /// Counts this start of the node and returns its number. It is greater than all before it, whatever the clock says.
    ///
    /// # Errors
    /// [`StateDirError`]; then the start is not counted.
    pub(crate) fn next_run(&self) -> Result<Run, StateDirError> {
        let path = self.path.join(RUN);
        let content = read_at_most(&path, RUN_BYTES_MAX)?;
        let last =
            content.map_or(Some(0), |content| std::str::from_utf8(&content).ok()?.trim_end().parse::<u64>().ok());
        let next = last.and_then(|last| last.checked_add(1)).ok_or(StateDirError::BrokenRun { path })?;
        self.replace(RUN, format!("{next}\n").as_bytes())?;
        Ok(Run(next))
    }

    /// Returns the changes that operators made to the other regions; none if there is no such file.
    ///
    /// # Errors
    /// [`StateDirError`]; a broken file does not count as missing, and stays as it is.
    pub(crate) fn regions(&self) -> Result<Regions, StateDirError> {
        let path = self.path.join(REGIONS);
        let Some(content) = read_at_most(&path, REGIONS_BYTES_MAX)? else { return Ok(Regions::new()) };
        serde_json::from_slice(&content).map_err(|error| StateDirError::BrokenRegions { path, error })
    }

    /// Persists the changes that operators made to the other regions.
    ///
    /// # Errors
    /// [`StateDirError`]; then either the old or the new content is on disk.
    pub(crate) fn write_regions(&self, regions: &Regions) -> Result<(), StateDirError> {
        let broken = |error| StateDirError::BrokenRegions { path: self.path.join(REGIONS), error };
        self.replace(REGIONS, &serde_json::to_vec_pretty(regions).map_err(broken)?)
    }

    /// Returns the moves of homes.
    ///
    /// # Errors
    /// [`StateDirError`] if the file exists but cannot be read.
    pub(crate) fn titles(&self) -> Result<Titles, StateDirError> {
        let path = self.path.join(HOMES);
        let Some(content) = read_at_most(&path, HOMES_BYTES_MAX)? else { return Ok(Titles::default()) };
        serde_json::from_slice(&content).map_err(|error| StateDirError::BrokenHomes { path, error })
    }

    /// Persists the moves of homes.
    ///
    /// # Errors
    /// [`StateDirError`]; then either the old or the new content is on disk.
    pub(crate) fn write_titles(&self, titles: &Titles) -> Result<(), StateDirError> {
        let broken = |error| StateDirError::BrokenHomes { path: self.path.join(HOMES), error };
        self.replace(HOMES, &serde_json::to_vec(titles).map_err(broken)?)
    }

    /// Returns the libraries of functions; none if there is no such file, or if it cannot be read. The node starts
    /// without them then: another node may have them, and clients load them again.
    pub(crate) fn libraries(&self) -> Texts {
        let content = read_at_most(&self.path.join(LIBRARIES), 2 * LIBRARY_BYTES_MAX);
        let content = content.map_err(|error| error.to_string());
        let read = content.and_then(|content| {
            content.map(|content| rmp_serde::from_slice(&content)).transpose().map_err(|error| error.to_string())
        });
        read.unwrap_or_else(|error| {
            tracing::error!(%error, "cannot read the libraries of functions: this node starts without them");
            None
        })
        .unwrap_or_default()
    }

    /// Persists the libraries of functions.
    ///
    /// # Errors
    /// [`StateDirError::Io`]; then either the old or the new content is on disk.
    pub(crate) fn write_libraries(&self, libraries: &Texts) -> Result<(), StateDirError> {
        let failed = |error| StateDirError::Io { path: self.path.join(LIBRARIES), error: io::Error::other(error) };
        self.replace(LIBRARIES, &rmp_serde::to_vec_named(libraries).map_err(failed)?)
    }

    /// Returns what was persisted of the users; nothing if there is no such file.
    ///
    /// # Errors
    /// [`StateDirError`]; a broken file does not count as missing, since that would give permissions back.
    pub(crate) fn users(&self) -> Result<Saved, StateDirError> {
        let path = self.path.join(USERS);
        let Some(content) = read_at_most(&path, USERS_BYTES_MAX)? else { return Ok(Saved::default()) };
        rmp_serde::from_slice(&content).map_err(|error| StateDirError::BrokenUsers { path, error })
    }

    /// Persists the users.
    ///
    /// # Errors
    /// [`StateDirError::Io`]; then either the old or the new content is on disk.
    pub(crate) fn write_users(&self, users: &Saved) -> Result<(), StateDirError> {
        let failed = |error| StateDirError::Io { path: self.path.join(USERS), error: io::Error::other(error) };
        self.replace(USERS, &rmp_serde::to_vec_named(users).map_err(failed)?)
    }

    /// Returns the settings of the region; none if there is no such file.
    ///
    /// # Errors
    /// [`StateDirError`]; a broken file does not count as missing, since a lower limit of memory would evict keys.
    pub(crate) fn settings(&self) -> Result<Texts, StateDirError> {
        let path = self.path.join(SETTINGS);
        let Some(content) = read_at_most(&path, USERS_BYTES_MAX)? else { return Ok(Texts::default()) };
        rmp_serde::from_slice(&content).map_err(|error| StateDirError::BrokenSettings { path, error })
    }

    /// Persists the settings of the region, if there ever were any.
    ///
    /// # Errors
    /// [`StateDirError::Io`]; then either the old or the new content is on disk.
    pub(crate) fn write_settings(&self, settings: &Texts) -> Result<(), StateDirError> {
        let failed = |error| StateDirError::Io { path: self.path.join(SETTINGS), error: io::Error::other(error) };
        if settings.is_empty() {
            Ok(())
        } else {
            self.replace(SETTINGS, &rmp_serde::to_vec_named(settings).map_err(failed)?)
        }
    }

    /// Returns the state that was written last.
    pub(crate) const fn state(&self) -> State {
        self.state
    }

    /// Persists the state, so that it survives a crash of this process and of this machine.
    ///
    /// # Errors
    /// [`StateDirError::Io`]; then either the old or the new state is on disk.
    pub(crate) fn write(&mut self, state: State) -> Result<(), StateDirError> {
        let began = Instant::now();
        let is_recent = |replaced: &Instant| began < *replaced + REPLACE_INTERVAL;
        let recent = self.replaced.take().filter(is_recent).filter(|_| state.incarnation == self.state.incarnation);
        let recent = recent.filter(|_| self.overwrite(state).is_ok());
        if recent.is_none() {
            self.replace(STATE, state.encode().as_bytes())?;
        }
        self.replaced = recent.or(Some(began));
        self.pace = began.elapsed().max(self.pace * 3 / 4);
        self.state = state;
        Ok(())
    }

    /// Returns how much further ahead of the clock the mark has to be on this disk, so that the clock does not reach it
    /// while the next mark is written. This is the time of two writes, since one may have just begun. It is negligible
    /// on a fast disk.
    ///
    /// A disk slower than [`PACE_MAX`] does not keep up, and a primary on it hands over. With a mark further ahead, a
    /// node that restarts quickly would issue stamps too far in the future.
    pub(crate) fn mark_lead(&self) -> Duration {
        2 * self.pace.min(PACE_MAX)
    }

    /// Writes a state over one of the same incarnation, which has the same length.
    fn overwrite(&self, state: State) -> io::Result<()> {
        let file = File::options().write(true).open(self.path.join(STATE))?;
        file.write_all_at(state.encode().as_bytes(), 0)?;
        thread::sleep(self.delay);
        file.sync_data()
    }

    /// Replaces a file, so that a reader finds either the old or the new content, complete.
    fn replace(&self, name: &str, content: &[u8]) -> Result<(), StateDirError> {
        let new = self.path.join(format!("{name}.new"));
        let failed = |error| StateDirError::Io { path: new.clone(), error };
        let mode = if name == USERS { 0o600 } else { 0o666 };
        let mut file = File::options().write(true).create(true).truncate(true).mode(mode).open(&new).map_err(failed)?;
        file.write_all(content).map_err(failed)?;
        thread::sleep(self.delay);
        file.sync_data().map_err(failed)?;
        fs::rename(&new, self.path.join(name)).map_err(failed)?;
        // The rename is durable only after the directory is synced.
        File::open(&self.path).and_then(|dir| dir.sync_all()).map_err(failed)
    }
}

/// Returns the ids that the node of this state directory had before it lost its votes, the latest first. A broken file
/// counts as empty: the node then waits for an operator to let it join.
pub(crate) fn former_node_ids(dir: &Path) -> Vec<NodeId> {
    let content = read_at_most(&dir.join(FORMER_NODE_IDS), FORMER_NODE_IDS_MAX * NODE_ID_BYTES_MAX).ok().flatten();
    let text = content.and_then(|content| String::from_utf8(content).ok()).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

/// Removes the former ids, after the node has joined under its present one.
///
/// # Errors
/// Any error of the file system.
pub(crate) fn forget_former_node_ids(dir: &Path) -> io::Result<()> {
    fs::remove_file(dir.join(FORMER_NODE_IDS))
}

/// The slowest write for which the mark is put further ahead.
const PACE_MAX: Duration = Duration::from_secs(1);

/// How long the state file is overwritten in place before it is replaced again.
const REPLACE_INTERVAL: Duration = Duration::from_secs(5);

/// How many former ids are kept. An operator has to remove the nodes of older ids by hand.
const FORMER_NODE_IDS_MAX: usize = 8;

/// More than an id and its line break need.
const NODE_ID_BYTES_MAX: usize = 64;

/// More than the changes to all regions need.
const REGIONS_BYTES_MAX: usize = 4 * 1024 * 1024;

/// More than a million moved homes need.
const HOMES_BYTES_MAX: usize = 1 << 30;

/// More than the changes to users need, with the digests of a file of 100,000 users.
const USERS_BYTES_MAX: usize = 32 << 20;

/// More than a number and its line break need.
const RUN_BYTES_MAX: usize = 32;

fn read(path: &Path) -> Result<Option<State>, StateDirError> {
    let Some(content) = read_at_most(path, STATE_BYTES_MAX)? else { return Ok(None) };
    let broken = |error| StateDirError::Broken { path: path.to_owned(), error };
    State::decode(&content).map(Some).map_err(broken)
}

/// Returns the file's content, cut off one byte after `most`; `None` if there is no such file.
fn read_at_most(path: &Path, most: usize) -> Result<Option<Vec<u8>>, StateDirError> {
    let failed = |error| StateDirError::Io { path: path.to_owned(), error };
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(error)),
    };
    let mut content = Vec::new();
    io::Read::read_to_end(&mut io::Read::take(file, most as u64 + 1), &mut content).map_err(failed)?;
    Ok(Some(content))
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::MetadataExt, time::Instant};

    use clock::{Incarnation, RegionId, State, Time};
    use node_cluster::{Id, NodeId, RegionChange, Regions};

    use super::{REPLACE_INTERVAL, StateDir, StateDirError, former_node_ids};

    fn open(folder: &tempfile::TempDir) -> Result<StateDir, StateDirError> {
        StateDir::open(folder.path(), std::time::Duration::ZERO)
    }

    #[test]
    fn every_start_is_a_new_incarnation_above_the_old_mark() {
        let folder = tempfile::tempdir().unwrap();
        let mark = Time::from_unix_ms(1_800_000_000_000);
        let mut dir = open(&folder).unwrap();
        assert_eq!(dir.state(), State::FIRST);
        dir.write(State { mark, ..dir.state() }).unwrap();
        drop(dir);
        let dir = open(&folder).unwrap();
        assert_eq!(dir.state(), State { mark, incarnation: State::FIRST.incarnation.next() });
    }

    #[test]
    fn state_file_is_exact_after_shorter_lines_and_after_its_removal() {
        let (folder, mut state) = (tempfile::tempdir().unwrap(), State::FIRST);
        let (mut dir, file) = (open(&folder).unwrap(), folder.path().join("state"));
        for (step, number) in [(1, 1_000), (2, 1_000), (3, 7), (4, 7), (5, 7)] {
            if step == 5 {
                fs::remove_file(&file).unwrap();
            }
            (state.mark, state.incarnation) = (Time::from_unix_ms(step), Incarnation::new(number));
            dir.write(state).unwrap();
            assert_eq!(fs::read_to_string(&file).unwrap(), state.encode());
        }
    }

    #[test]
    fn mark_is_overwritten_in_place_until_the_file_is_due_to_be_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let mut dir = open(&folder).unwrap();
        let opened = fs::File::open(folder.path().join("state")).unwrap();
        for (replaced, links) in [(Instant::now() + REPLACE_INTERVAL, 1), (Instant::now() - REPLACE_INTERVAL, 0)] {
            dir.replaced = Some(replaced);
            dir.write(State::FIRST).unwrap();
            assert_eq!(opened.metadata().unwrap().nlink(), links);
        }
    }

    #[test]
    fn every_start_has_a_greater_number_than_the_one_before() {
        let folder = tempfile::tempdir().unwrap();
        let starts = (0..3).map(|_| open(&folder).unwrap().next_run().unwrap().0);
        assert_eq!(starts.collect::<Vec<_>>(), [1, 2, 3]);
        fs::write(folder.path().join("run"), "many").unwrap();
        assert!(matches!(open(&folder).unwrap().next_run(), Err(StateDirError::BrokenRun { .. })));
    }

    #[test]
    fn mark_lead_covers_two_disk_writes() {
        let folder = tempfile::tempdir().unwrap();
        let delay = std::time::Duration::from_millis(50);
        let dir = StateDir::open(folder.path(), delay).unwrap();
        assert!(dir.mark_lead() >= 2 * delay && dir.mark_lead() <= 2 * super::PACE_MAX);
    }

    #[test]
    fn second_process_cannot_open_the_directory() {
        let folder = tempfile::tempdir().unwrap();
        let _first = open(&folder).unwrap();
        assert!(matches!(open(&folder), Err(StateDirError::InUse(_))));
    }

    #[test]
    fn broken_state_file_is_not_a_first_start() {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("state"), "nonsense").unwrap();
        assert!(matches!(open(&folder), Err(StateDirError::Broken { .. })));
        assert_eq!(fs::read(folder.path().join("state")).unwrap(), b"nonsense");
    }

    #[test]
    fn region_changes_survive_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let dir = open(&folder).unwrap();
        let mut regions = dir.regions().unwrap();
        assert_eq!(regions, Regions::new());
        let [own, other] = [1, 2].map(|id| RegionId::new(id).unwrap());
        regions.apply(own, &RegionChange::Remove { region: other, last: None }).unwrap();
        dir.write_regions(&regions).unwrap();
        drop(dir);
        let dir = open(&folder).unwrap();
        assert_eq!(dir.regions().unwrap(), regions);
        fs::write(folder.path().join("regions"), "nonsense").unwrap();
        assert!(matches!(dir.regions(), Err(StateDirError::BrokenRegions { .. })));
    }

    #[test]
    fn node_keeps_its_id() {
        let folder = tempfile::tempdir().unwrap();
        let drawn = Id::from_bytes([7; Id::BYTES]);
        let dir = open(&folder).unwrap();
        assert_eq!(dir.node_id(|| drawn).unwrap(), NodeId(drawn));
        fs::write(folder.path().join("raft.redb"), "votes").unwrap();
        drop(dir);
        let dir = open(&folder).unwrap();
        assert_eq!(dir.node_id(|| panic!("it has an id")).unwrap(), NodeId(drawn));
        assert_eq!(fs::read_to_string(folder.path().join("node-id")).unwrap(), format!("{drawn}\n"));
    }

    #[test]
    fn node_that_lost_its_votes_gets_a_new_id() {
        let folder = tempfile::tempdir().unwrap();
        let [first, second, third] = [1, 2, 3].map(|number| NodeId(Id::from_bytes([number; Id::BYTES])));
        let dir = open(&folder).unwrap();
        assert_eq!(dir.node_id(|| first.0).unwrap(), first);
        assert_eq!(former_node_ids(folder.path()), []);
        // The file of the votes is missing first, then empty.
        assert_eq!(dir.node_id(|| second.0).unwrap(), second);
        fs::write(folder.path().join("raft.redb"), "").unwrap();
        assert_eq!(dir.node_id(|| third.0).unwrap(), third);
        assert_eq!(former_node_ids(folder.path()), [second, first]);
        fs::write(folder.path().join("raft.redb"), "votes").unwrap();
        assert_eq!(dir.node_id(|| panic!("it has an id")).unwrap(), third);
    }

    #[test]
    fn broken_id_file_is_not_a_first_start() {
        let folder = tempfile::tempdir().unwrap();
        let dir = open(&folder).unwrap();
        for broken in [&b""[..], b"nonsense", b"\xff", &[b'1'; 4_096]] {
            fs::write(folder.path().join("node-id"), broken).unwrap();
            let read = dir.node_id(|| panic!("it has an id"));
            assert!(matches!(read, Err(StateDirError::BrokenNodeId { .. })));
            assert_eq!(fs::read(folder.path().join("node-id")).unwrap(), broken);
        }
    }
}

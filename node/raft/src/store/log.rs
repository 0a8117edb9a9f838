//! openraft's interface to the log and the vote. It uses the journal, so openraft never waits for the disk.

use std::{fmt::Debug, io, ops::RangeBounds};

use openraft::{
    LogState, OptionalSend, RaftLogReader,
    storage::{IOFlushed, RaftLogStorage},
};

use super::{
    super::{
        format,
        limits::ENTRIES_BYTES_MAX,
        types::{Entry, LogId, Types, Vote},
    },
    Disk,
};

/// The log of this node. openraft writes through one value and reads through its clones.
#[derive(Clone, Debug)]
pub(crate) struct LogStore(Disk);

impl LogStore {
    pub(crate) const fn new(disk: Disk) -> Self {
        Self(disk)
    }

    /// Returns the entries of a range, up to `bytes_max` in total, but at least one.
    fn read(&self, range: impl RangeBounds<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let entries = self.0.look(|journal| journal.entries(range, bytes_max));
        entries.iter().map(|bytes| format::decode(bytes).map_err(io::Error::other)).collect()
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<Entry>> {
        self.read(range, usize::MAX)
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.0.look(super::Journal::vote))
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start..end, ENTRIES_BYTES_MAX)
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let (last_purged_log_id, last_log_id) = self.0.look(|journal| (journal.purged(), journal.last()));
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.0.change(|journal| journal.save_vote(*vote))
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.0.change(|journal| journal.save_committed(committed))
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.0.look(super::Journal::committed))
    }

    /// Reports the entries as flushed at once, so that a member on a slow disk still answers its leader. Promises that
    /// depend on the disk wait elsewhere (see the top of `store`).
    async fn append<I>(&mut self, entries: I, flushed: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let encode = |entry: Entry| Ok((entry.log_id, format::encode(&entry)?));
        let entries = entries.into_iter().map(encode).collect::<Result<Vec<_>, rmp_serde::encode::Error>>();
        let entries = entries.map_err(io::Error::other)?;
        self.0.change(|journal| journal.append(entries))?;
        flushed.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        self.0.change(|journal| journal.truncate(last.map_or(0, |last| last.index + 1)))
    }

    async fn purge(&mut self, upto: LogId) -> io::Result<()> {
        self.0.change(|journal| journal.purge(upto))
    }
}

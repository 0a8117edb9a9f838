//! The thread that writes the journal to the disk.
//!
//! It takes all waiting changes, writes them in one transaction, and announces when that is on the disk. So on a disk
//! of any speed a change is safe after at most two writes: the current one, and the next. The thread ends when the last
//! [`Disk`](super::Disk) is gone and nothing waits, or at the first error.

use std::{
    io,
    sync::{Arc, PoisonError},
    thread,
    time::{Duration, Instant},
};

use redb::{Database, Durability, WriteTransaction};
use tokio_util::sync::DropGuard;

use super::{
    LOG, Shared, StoreError,
    journal::{Change, Write},
    key, set,
};

/// Starts the writer thread. It owns the database, and drops `closed` after closing it. To wait for its end, wait for
/// `closed`.
pub(super) fn start(shared: Arc<Shared>, database: Database, delay: Duration, closed: DropGuard) -> io::Result<()> {
    let body = move || {
        run(&shared, &database, delay);
        drop(database);
        drop(closed);
    };
    thread::Builder::new().name("raft-disk".to_owned()).spawn(body).map(drop)
}

fn run(shared: &Shared, database: &Database, delay: Duration) {
    while let Some((number, changes)) = next(shared) {
        let began = Instant::now();
        shared.done.send_modify(|done| done.since = Some(began));
        let outcome = write(database, &changes, delay).map_err(Arc::new);
        let took = began.elapsed();
        shared.done.send_modify(|done| {
            done.since = None;
            done.pace = took.max(done.pace * 3 / 4);
            match &outcome {
                Ok(()) => done.upto = number,
                Err(error) => done.failure = Some(error.clone()),
            }
        });
        if outcome.is_err() {
            return;
        }
    }
}

/// Waits for changes to write; returns `None` at the end.
fn next(shared: &Shared) -> Option<(Write, Vec<Change>)> {
    let pending = shared.lock();
    let waits = |pending: &mut super::Pending| !pending.is_closing && !pending.journal.is_urgent();
    let mut pending = shared.work.wait_while(pending, waits).unwrap_or_else(PoisonError::into_inner);
    pending.journal.take()
}

fn write(database: &Database, changes: &[Change], delay: Duration) -> Result<(), StoreError> {
    let mut transaction = database.begin_write()?;
    transaction.set_durability(Durability::Immediate)?;
    for change in changes {
        make(&transaction, change)?;
    }
    thread::sleep(delay);
    Ok(transaction.commit()?)
}

fn make(transaction: &WriteTransaction, change: &Change) -> Result<(), StoreError> {
    let log = || transaction.open_table(LOG);
    match change {
        Change::Vote(vote) => set(transaction, key::VOTE, vote)?,
        Change::Committed(committed) => set(transaction, key::COMMITTED, committed)?,
        Change::Append(index, bytes) => drop(log()?.insert(index, &**bytes)?),
        Change::Truncate(since) => log()?.retain_in(*since.., |_, _| false)?,
        Change::Purge(upto) => {
            set(transaction, key::PURGED, upto)?;
            log()?.retain_in(..=upto.index, |_, _| false)?;
        }
        Change::Snapshot(kept) => set(transaction, key::SNAPSHOT, &**kept)?,
        Change::Lost(lost) => set(transaction, key::LOST, lost)?,
    }
    Ok(())
}

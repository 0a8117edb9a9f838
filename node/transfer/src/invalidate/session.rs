//! A session: follows the log from the confirmed position until something fails. It has three loops:
//!
//! - `apply` reads the log and deletes keys. It waits for no other region.
//! - `confirm` writes the ledger, and waits until all that was applied before is safe.
//! - `watch` tells the database that position, measures the lag, and checks the tables.
//!
//! The primaries of the region stay the same for a session. A new one may lack deletes that were acknowledged.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeSet, VecDeque},
    mem,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, bail};
use tokio::{
    sync::{Mutex, Notify},
    time::{Instant, sleep, timeout},
};

use super::{
    Job,
    address::Address,
    changes::{Batch, Changes, Lsn, Relation, is_visible},
    ledger::{self, Ledger},
    limits::{CHECK_EVERY, MARKS_MAX, SILENCE_MAX, TICK, UNSAFE_DELETES_MAX},
    postgres::{Input, Output, Postgres, Refusal},
    region::{self, Primaries},
    setup::{self, Catalog, Slot},
};
use crate::servers::Servers;

/// Why a session has ended.
pub(super) enum End {
    /// Another copy has the slot.
    Taken,
    Failed(anyhow::Error),
}

struct Session<'j> {
    job: &'j Job,
    /// The identifier of the database's server and its standbys.
    system: String,
    primaries: Primaries,
    catalog: RefCell<Catalog>,
    /// For each rule: the words of its shape when it was last checked.
    shapes: Mutex<Vec<BTreeSet<String>>>,
    /// What has to be written to the ledger.
    unwritten: RefCell<Ledger>,
    orders: Cell<u64>,
    applied: Cell<Progress>,
    /// How much of that is safe.
    safe: Cell<Progress>,
    became_safe: Notify,
    /// Where the log ended at some times, until that is safe. So the lag also holds through a failover.
    marks: RefCell<VecDeque<(Lsn, Instant)>>,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Progress {
    position: Lsn,
    deletes: u64,
}

/// The connection for what `apply` has to ask, and the latest snapshot that it has taken.
struct Questions(Postgres, String);

impl From<anyhow::Error> for End {
    fn from(error: anyhow::Error) -> Self {
        if Refusal::has_code(&error, "55006") { Self::Taken } else { Self::Failed(error) }
    }
}

pub(super) async fn run(job: &Job, address: &Address, servers: &mut Servers) -> Result<!, End> {
    let (name, mut database) = (&job.name, Postgres::connect(address, false).await?);
    let (mut log, system) = take_slot(job, address, &mut database).await?;
    servers.refresh().await;
    let (primaries, ledger) = (Primaries::of(servers).await?, Ledger::read(servers, name).await?);
    // Only now can no other copy move the slot.
    let confirmed = setup::slot(&mut database, name).await?.context("the slot is gone")?.confirmed;
    let end = database.row("SELECT pg_current_wal_flush_lsn()").await?.value(0)?;
    let known = ledger.position(&system);
    let (alone, present) = (ledger.alone(&system), primaries.name());
    let is_whole =
        known.is_some_and(|known| (confirmed..=end).contains(&known)) && alone.is_none_or(|it| it == present);
    if !is_whole && (job.status.has_begun() || !ledger.is_empty()) {
        tracing::warn!(slot = %confirmed, "changes may have been missed: all keys of the rules end");
        job.status.note_gap();
    }
    let start = Progress { position: confirmed, deletes: 0 };
    let session = Session {
        shapes: job
            .rules
            .iter()
            .map(|rule| if is_whole { ledger.shape(rule) } else { BTreeSet::new() })
            .collect::<Vec<_>>()
            .into(),
        catalog: RefCell::default(),
        unwritten: RefCell::default(),
        orders: Cell::new(0),
        applied: start.into(),
        safe: start.into(),
        became_safe: Notify::new(),
        marks: RefCell::default(),
        job,
        system,
        primaries,
    };
    session.read_catalog(&mut database).await?;
    let (mut questions, mut waiting) =
        (Questions(Postgres::connect(address, false).await?, String::new()), servers.another());
    tracing::info!(position = %confirmed, "following the log");
    job.status.note_following();
    let Err(error) = tokio::select! {
        failure = session.apply(&mut log.input, &mut questions, servers) => failure,
        failure = session.confirm(&mut waiting, alone.is_some()) => failure,
        failure = session.watch(&mut database, &mut log.output) => failure,
    };
    // The log is read with the publications of its time, so a slot cannot pass a time without one.
    if Refusal::has_code(&error, "42704") {
        drop(log);
        sleep(TICK).await;
        setup::drop_slot(&mut Postgres::connect(address, false).await?, name).await?;
    }
    Err(End::Failed(error))
}

/// Makes the database ready, and begins the stream of its log. Also returns the identifier of the server.
async fn take_slot(job: &Job, address: &Address, database: &mut Postgres) -> Result<(Postgres, String), End> {
    let (name, is_first) = (&job.name, !job.status.has_begun());
    setup::check_server(database).await?;
    let mut slot = setup::slot(database, name).await?;
    while slot.as_ref().is_some_and(|slot| slot.is_active) && !is_first {
        job.status.note_standing_by();
        sleep(TICK).await;
        slot = setup::slot(database, name).await?;
    }
    let mut log = Postgres::connect(address, true).await.with_context(|| {
        format!("cannot read the log; the user may need ALTER ROLE \"{}\" REPLICATION;", address.user)
    })?;
    let catalog = Catalog::read(database, job, &[]).await?;
    if is_first && !catalog.problems.is_empty() {
        let lines: String = catalog.problems.iter().map(|problem| format!("\n  {problem}")).collect();
        return Err(anyhow!("the database is not ready for these rules:{lines}").into());
    } else if is_first {
        setup::warn_of_disk(database).await?;
    }
    if let Some(Slot { is_lost: true, .. }) = slot {
        setup::drop_slot(database, name).await?;
    }
    if slot.is_none_or(|slot| slot.is_lost) {
        setup::create_slot(database, name).await?;
    }
    let system = log.row("IDENTIFY_SYSTEM").await?.text(0).to_owned();
    let options = format!("proto_version '1', publication_names '{name}', messages 'true'");
    log.rows(&format!("START_REPLICATION SLOT \"{name}\" LOGICAL 0/0 ({options})")).await?;
    Ok((log, system))
}

impl Session<'_> {
    async fn apply(&self, log: &mut Input, questions: &mut Questions, servers: &mut Servers) -> Result<!> {
        let mut changes = Changes::new(&self.job.rules);
        loop {
            let mut next = Some(timeout(SILENCE_MAX, log.next()).await.context("the log is silent")??);
            while let Some((kind, message)) = next {
                match kind {
                    b'd' => {
                        if let Some(relation) = changes.handle(&message)? {
                            self.bind(relation, &mut changes, questions).await?;
                        }
                    }
                    b'c' | b'C' => bail!("the database has ended the stream of its log"),
                    _ => {}
                }
                next = log.buffered()?;
            }
            self.carry_out(changes.poll_batch(), questions, servers).await?;
            while self.applied.get().deletes - self.safe.get().deletes > UNSAFE_DELETES_MAX {
                self.became_safe.notified().await;
            }
        }
    }

    async fn bind(&self, relation: Relation, changes: &mut Changes<'_>, questions: &mut Questions) -> Result<()> {
        let (id, is_known) = (relation.id, |id| self.catalog.borrow().relations.contains_key(&id));
        if !is_known(id) {
            // It may be a partition that this very transaction has created.
            questions.until_visible(changes.transaction().as_slice()).await?;
            self.read_catalog(&mut questions.0).await?;
        }
        if !is_known(id) && !setup::exists(&mut questions.0, id).await? {
            // Nobody can tell any more whose partition it was.
            let shapes = self.catalog.borrow().shapes.clone();
            (0..shapes.len()).filter(|rule| shapes[*rule].is_partitioned).for_each(|rule| self.order_sweep(rule));
        }
        changes.bind(relation, self.catalog.borrow().relations.get(&id).map_or(&[], Vec::as_slice));
        Ok(())
    }

    async fn carry_out(&self, mut batch: Batch, questions: &mut Questions, servers: &mut Servers) -> Result<()> {
        let deletes = (batch.keys.len() + batch.named.len()) as u64;
        if deletes > 0 || !batch.sweeps.is_empty() {
            questions.until_visible(&batch.transactions).await?;
            region::delete(servers, &batch.keys).await?.map_or(Ok(()), |refusal| bail!(refusal))?;
            // Any user of the database can name a key, and must not stop the log with that.
            batch.named.retain(|key| *key != ledger::key(&self.job.name));
            if let Some(refusal) = region::delete(servers, &batch.named).await? {
                tracing::debug!(refusal, "a message has named a key that stays");
                self.job.status.note_refused();
            }
            self.primaries.check_known(servers)?;
            if !batch.sweeps.is_empty() {
                // TRUNCATE also changes the shape, and one sweep is enough for both.
                self.read_catalog(&mut questions.0).await?;
            }
            batch.sweeps.into_iter().for_each(|rule| self.order_sweep(rule));
            self.job.status.note_deletes(deletes);
        }
        let before = self.applied.get();
        self.applied.set(Progress { position: before.position.max(batch.reached), deletes: before.deletes + deletes });
        Ok(())
    }

    /// `is_marked` says whether the ledger names primaries that are alone with deletes.
    async fn confirm(&self, servers: &mut Servers, mut is_marked: bool) -> Result<!> {
        // The deletes that another region has.
        let mut shared = 0;
        self.unwritten.borrow_mut().set_alone(&self.system, is_marked.then(|| self.primaries.name()));
        loop {
            let (applied, safe, next) = (self.applied.get(), self.safe.get(), Instant::now() + TICK);
            let mut fields = self.unwritten.borrow().clone();
            if applied != safe || !fields.is_empty() || is_marked {
                fields.set_position(&self.system, applied.position);
                self.primaries.check(servers).await?;
                // A region that is full takes deletes, but no ledger.
                let refusal = fields.write(servers, &self.job.name).await?.err();
                let is_alone = self.primaries.until_safe(servers, true).await?;
                shared = if is_alone { shared } else { applied.deletes };
                let needs_mark = is_alone && (is_marked || applied.deletes > shared);
                let is_recorded = refusal.is_none() && (is_marked || !needs_mark);
                if refusal.is_none() {
                    self.unwritten.borrow_mut().forget(&fields);
                }
                if mem::replace(&mut is_marked, needs_mark) != needs_mark {
                    self.unwritten.borrow_mut().set_alone(&self.system, needs_mark.then(|| self.primaries.name()));
                }
                self.safe.set(Progress { position: if is_recorded { applied } else { safe }.position, ..applied });
                self.job.status.note_ledger(refusal.map(|error| format!("{error:#}")));
                self.became_safe.notify_one();
                self.pass_marks();
            }
            if self.applied.get().deletes - applied.deletes < UNSAFE_DELETES_MAX / 8 {
                tokio::time::sleep_until(next).await;
            }
        }
    }

    async fn watch(&self, database: &mut Postgres, log: &mut Output) -> Result<!> {
        let (Job { name, status, .. }, mut check) = (self.job, Instant::now() + CHECK_EVERY);
        let sql = format!(
            "SELECT pg_current_wal_flush_lsn(), pg_current_wal_flush_lsn() - restart_lsn
             FROM pg_replication_slots WHERE slot_name = '{name}'"
        );
        loop {
            let (now, row) = (Instant::now(), database.row(&sql).await?);
            status.note_retained(row.value(1).unwrap_or_default());
            if self.marks.borrow().len() < MARKS_MAX {
                self.marks.borrow_mut().push_back((row.value(0)?, now));
            }
            self.pass_marks();
            log.confirm(self.safe.get().position).await?;
            if now >= check {
                self.read_catalog(database).await?;
                check = now + CHECK_EVERY;
            }
            sleep(TICK).await;
        }
    }

    fn pass_marks(&self) {
        let position = self.safe.get().position;
        while let Some((_, at)) = self.marks.borrow_mut().pop_front_if(|(end, _)| *end <= position) {
            self.job.status.note_current(at.into_std());
        }
    }

    /// Takes over the present state of the tables. The keys of a rule end if its rows may have changed with that.
    async fn read_catalog(&self, database: &mut Postgres) -> Result<()> {
        let mut shapes = self.shapes.lock().await;
        let (mut catalog, mut ending) = (Catalog::read(database, self.job, &shapes).await?, Vec::new());
        self.job.status.note_problems(&catalog.problems);
        for (index, (shape, known)) in catalog.shapes.iter_mut().zip(shapes.iter_mut()).enumerate() {
            let is_gone = shape.words.is_empty();
            if let Some(former) = self.catalog.borrow().shapes.get(index).filter(|_| is_gone) {
                shape.kinds.clone_from(&former.kinds);
            }
            if shape.words != *known {
                self.unwritten.borrow_mut().set_shape(&self.job.rules[index], shape);
                known.clone_from(&shape.words);
                ending.extend((shape.differs || is_gone).then_some(index));
            }
        }
        self.catalog.replace(catalog);
        ending.into_iter().for_each(|index| self.order_sweep(index));
        Ok(())
    }

    fn order_sweep(&self, index: usize) {
        self.orders.update(|count| count + 1);
        let kinds = &self.catalog.borrow().shapes[index].kinds;
        self.unwritten.borrow_mut().order(&self.job.rules[index], kinds, self.orders.get());
    }
}

impl Questions {
    /// Waits until readers see what these transactions have done. A commit is in the log before that, for as long as a
    /// synchronous standby takes; a reader would fill the old row again.
    async fn until_visible(&mut self, transactions: &[u32]) -> Result<()> {
        let mut pause = Duration::ZERO;
        while !transactions.iter().all(|transaction| is_visible(*transaction, &self.1)) {
            if !pause.is_zero() {
                sleep(pause).await;
            }
            self.0.row("SELECT pg_current_snapshot()").await?.text(0).clone_into(&mut self.1);
            pause = (2 * pause).clamp(Duration::from_millis(1), TICK);
        }
        Ok(())
    }
}

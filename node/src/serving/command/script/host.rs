//! The node as a script sees it: its commands, its log, and the end that others may put to it.
//!
//! The node never ends a script that has written. If the lease expires, or the slot is about to move, the script runs
//! on by the routing of its turn: those changes wait for the turn, and feeds wait for the stripes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    thread,
    time::Duration,
};

use clock::Now;
use node_acl::Request;
use node_cluster::{Access, Route};
use node_commands::scan;
use node_protocol::{
    command_table::{Command, CommandId, Flags, Rejection, identify, resolve},
    database::Database,
    resp::{Args, ArgsBuf, Protocol, Reply},
    slot::Slot,
};
use node_store::{StripeSet, keyspace::Keyspace};
use script::{LogLevel, ScriptFlags};

use super::Given;
use crate::{
    limits::{SCRIPT_ARGUMENTS_MANY, SCRIPT_LONG, SCRIPT_MEMORY_MAX, SCRIPT_STRIPE_MAX, TURN_PAUSE},
    parts::{
        failure::Failure,
        scripts::{LongRun, Reach},
    },
    serving::{
        call,
        command::{
            Context, {self},
        },
        execute::{LONG_KEY, has_longer_key},
        monitor::Source,
        session::Session,
        transaction,
        worker::Worker,
    },
};

const NON_LOCAL: Failure = Failure::text("ERR Script attempted to access a non local key in a cluster node");
const OTHER_SLOT: Failure = Failure::text("ERR Script attempted to access keys that do not hash to the same slot");
const OTHER_SHARD: Failure = Failure::text(
    "ERR Script attempted to access a non local key in a cluster node: it belongs to another shard. Give all keys of \
     the script the same {hash tag} and name one in KEYS, or run the region as one shard.",
);
const OTHER_SHARDS: Failure = Failure::text(
    "ERR Script attempted a command on the keys of several shards. Send it to the proxy outside a script.",
);
const KEYS_IN_USE: Failure = Failure::text(
    "ERR Script accessed a key that KEYS does not name while another client was using it. Its next call locks \
     all keys.",
);

/// What a script may do.
pub(super) struct Rights {
    /// Whether it was called by a command that only reads, or says so itself.
    reads_only: bool,
    /// Why this node takes no writes now.
    refusal: Option<Failure>,
    /// Whether memory is full, so that commands which need some are refused.
    is_full: bool,
    /// Whether it may touch keys of several slots of this node.
    crosses_slots: bool,
}

impl Rights {
    /// Determines what a script may do.
    ///
    /// # Errors
    /// A script whose first line names its flags is refused as a whole if it may write but cannot.
    pub(super) fn new(
        worker: &Worker,
        session: &mut Session,
        flags: ScriptFlags,
        reads_only: bool,
        is_full: bool,
    ) -> Result<Self, Failure> {
        // A transaction may run several scripts.
        let refusal = session.refusal.clone();
        if flags.has_header {
            if flags.no_cluster && session.sees(&worker.server.cluster) && !session.is_node() {
                return Err(Failure::text("ERR Can not run script on cluster, 'no-cluster' flag is set."));
            }
            if !flags.no_writes {
                if reads_only {
                    return Err(Failure::text("ERR Can not execute a script with write flag using *_ro command."));
                }
                if let Some(refusal) = refusal {
                    return Err(refusal);
                }
            }
            if is_full && !flags.allow_oom && !flags.no_writes {
                return Err(Failure::text(
                    "OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'",
                ));
            }
        }
        Ok(Self {
            reads_only: reads_only || flags.no_writes,
            refusal,
            is_full: is_full && !flags.allow_oom,
            crosses_slots: flags.allow_cross_slot_keys || session.is_through_proxy(),
        })
    }

    fn check(&self, command: &Command) -> Result<(), Failure> {
        // WAIT answers at once, as in a transaction.
        if command.is(Flags::NOSCRIPT) && !matches!(command.id, CommandId::Wait | CommandId::Waitaof)
            || transaction::locks_by_itself(command)
        {
            return Err(Failure::text("ERR This Redis command is not allowed from script"));
        }
        if self.reads_only && command.has_effect() {
            return Err(Failure::text("ERR Write commands are not allowed from read-only scripts."));
        }
        if !command.is(Flags::WRITE) {
            return Ok(());
        }
        if self.is_full && command.is(Flags::DENYOOM) {
            return Err(Failure::text("OOM command not allowed when used memory > 'maxmemory'."));
        }
        self.refusal.clone().map_or(Ok(()), Err)
    }
}

/// How a run of a script ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It touched only the keys that it was given.
    Stayed,
    /// It touched others.
    Strayed,
    /// It touched others that were not held, and has to run again. It has changed nothing.
    StartOver,
    /// It takes long, and has to run again aside. It has changed nothing.
    TooLong,
    /// It may take long and is about to write, so it has to run again aside. It has changed nothing.
    Risky,
    /// It needs all keys while SWAPDB is carried out, and has to run again after that. It has changed nothing.
    BesideSwap,
}

/// The host of one run of a script.
pub(super) struct Host<'h, 's> {
    worker: &'h Worker,
    session: &'h mut Session,
    keyspace: &'h mut Keyspace<'s>,
    rights: &'h Rights,
    request: Args<'h>,
    /// The stripes of the keys that the script was given, as bits.
    declared: StripeSet,
    /// The slot of all keys that the script may touch, in a cluster. Set by the first key.
    slot: Option<Slot>,
    /// Whether the script may run again with all stripes: it is not part of a transaction.
    may_start_over: bool,
    outcome: Outcome,
    has_written: bool,
    /// Whether earlier runs say nothing about how long this one takes.
    is_unpredictable: bool,
    /// Whether it has listed keys, so that its time grows with the data.
    has_listed: bool,
    /// The database of the client, which SELECT in a script does not change for it.
    database: Database,
    /// When the run began, in ticks of the worker's clock.
    began: u64,
    long: Option<Arc<LongRun>>,
}

impl<'h, 's> Host<'h, 's> {
    pub(super) fn new(
        worker: &'h Worker,
        session: &'h mut Session,
        keyspace: &'h mut Keyspace<'s>,
        given: &Given<'_>,
        rights: &'h Rights,
        (request, reach, may_start_over): (Args<'h>, Reach, bool),
    ) -> Self {
        Self {
            declared: keyspace.stripes_of(given.keys.iter()),
            slot: given.keys.get(0).map(Slot::of),
            database: session.database,
            began: worker.ticks.raw(),
            outcome: Outcome::Stayed,
            has_written: false,
            is_unpredictable: reach == Reach::Unknown || request.len() > SCRIPT_ARGUMENTS_MANY,
            has_listed: false,
            long: None,
            worker,
            session,
            keyspace,
            rights,
            request,
            may_start_over,
        }
    }

    /// Returns how the run ended.
    pub(super) fn outcome(&self) -> Outcome {
        self.outcome
    }

    /// Returns whether the run has taken long, or would have with more keys.
    pub(super) fn is_long(&self) -> bool {
        self.long.is_some() || self.outcome == Outcome::TooLong || self.has_listed && self.has_written
    }

    /// Returns whether the run can still begin again aside.
    const fn may_go_aside(&self) -> bool {
        self.worker.has_aside() && self.may_start_over && !self.has_written
    }

    /// Returns whether the run was given up.
    const fn is_void(&self) -> bool {
        !matches!(self.outcome, Outcome::Stayed | Outcome::Strayed)
    }

    /// Calls a command and appends its reply. Returns an error, and appends nothing, if the script may not call it.
    fn execute(&mut self, args: Args<'_>, protocol: Protocol, reply: &mut Vec<u8>) -> Result<(), Failure> {
        let command = resolve(args).map_err(|rejection| match rejection {
            Rejection::WrongArity(_) => Failure::text("ERR Wrong number of args calling Redis command from script"),
            _ => Failure::text("ERR Unknown Redis command called from script"),
        })?;
        let stored: ArgsBuf;
        let args = if self.session.database.is_first() || command.keys.is_empty() {
            args
        } else {
            stored = self.session.database.request(command, args);
            stored.as_args()
        };
        let key_bytes_max = self.worker.server.parameters.key_bytes_max();
        if args.extent() > key_bytes_max && has_longer_key(command, args, key_bytes_max) {
            return Err(LONG_KEY);
        }
        let allowed =
            self.rights.check(command).and_then(|()| self.worker.server.check_in_script(self.session, command, args));
        let allowed = allowed.and_then(|()| self.worker.admit_homed_in_script(self.session, command, args));
        allowed.inspect_err(|failure| self.worker.note_inner_refusal(command, failure))?;
        if (command.is(Flags::ALL_KEYS) || command.is(Flags::PATTERNS))
            && self.worker.server.swap.is_running()
            && self.may_start_over
            && !self.has_written
        {
            self.outcome = Outcome::BesideSwap;
            return Err(KEYS_IN_USE);
        }
        self.reach(command, args)?;
        self.has_listed |= matches!(command.id, CommandId::Keys | CommandId::Scan);
        if command.has_effect() && !self.has_written {
            if (self.is_unpredictable || self.has_listed) && self.may_go_aside() {
                self.outcome = Outcome::Risky;
                return Err(KEYS_IN_USE);
            }
            if let Some(long) = &self.long {
                if long.is_killed.load(Relaxed) {
                    return Err(Failure::text("ERR Script killed by user with SCRIPT KILL..."));
                }
                long.has_written.store(true, Relaxed);
            }
            self.has_written = true;
        }
        let (worker, reply) = (self.worker, &mut Reply::new(reply, protocol).up_to(SCRIPT_MEMORY_MAX));
        worker.server.show(self.session, command, args, Source::Script);
        call::inner(command, Context { worker, session: self.session, args, keyspace: self.keyspace, reply });
        if reply.is_too_large() {
            reply.truncate(0);
            return Err(Failure::text("ERR the reply is larger than the memory of a script"));
        }
        Ok(())
    }

    /// Makes sure that the script may touch what a command touches, and that it is held.
    fn reach(&mut self, command: &Command, args: Args<'_>) -> Result<(), Failure> {
        if command.is(Flags::ALL_KEYS) && self.session.is_through_proxy() {
            // A client of the proxy means the keys of the whole region.
            let (wanted, owned) = (scan::slots_of(command.id, args), self.keyspace.store().owned());
            if owned.is_some_and(|owned| !wanted.iter().all(|slot| owned.contains(slot))) {
                return Err(OTHER_SHARDS);
            }
        }
        if transaction::may_touch_any_key(command) {
            self.stray(StripeSet::ALL, self.keyspace.holds_all())?;
        }
        for key in command.keys_of(args) {
            if self.worker.server.cluster.is_enabled {
                self.check_slot(Slot::of(key), command)?;
            }
            let stripe = self.keyspace.stripes_of([key].into_iter());
            if !stripe.meets(self.declared) {
                self.stray(stripe, self.keyspace.holds(key))?;
            }
        }
        Ok(())
    }

    /// Checks a key against the slots of this node and of the script.
    fn check_slot(&mut self, slot: Slot, command: &Command) -> Result<(), Failure> {
        if self.slot == Some(slot) {
            return Ok(());
        }
        let writes = command.is(Flags::WRITE);
        let access =
            Access { writes, readonly_session: self.session.cluster.readonly, leased: true, ..Access::default() };
        if self.worker.script_routing.borrow().route(slot, access) != Route::Here {
            return Err(if self.session.is_through_proxy() { OTHER_SHARD } else { NON_LOCAL });
        }
        if self.slot.is_some() && !self.rights.crosses_slots {
            return Err(OTHER_SLOT);
        }
        self.slot.get_or_insert(slot);
        Ok(())
    }

    /// Makes sure that these stripes, which are not those of the declared keys, are held.
    fn stray(&mut self, stripes: StripeSet, is_held: bool) -> Result<(), Failure> {
        if self.outcome == Outcome::Stayed {
            self.outcome = Outcome::Strayed;
        }
        if is_held {
            return Ok(());
        }
        if !self.keyspace.is_holding() {
            self.keyspace.hold_all();
        } else if self.may_start_over && !self.has_written {
            self.outcome = Outcome::StartOver;
            return Err(KEYS_IN_USE);
        } else if !self.keyspace.hold_more(stripes) && !self.wait_for(stripes) {
            return Err(KEYS_IN_USE);
        }
        if let Some(long) = &self.long {
            long.stripes.add(self.keyspace.stripes_held());
        }
        Ok(())
    }

    /// Waits for stripes that others hold, and locks them. Returns `false` if those seem to wait for this script.
    #[cold]
    fn wait_for(&mut self, stripes: StripeSet) -> bool {
        let (worker, server) = (self.worker, &self.worker.server);
        let mut since = server.clock.now();
        let run = self.announce(since, worker.ticks.delta_as_nanos(self.began, worker.ticks.raw())).clone();
        run.waits.store(true, Relaxed);
        let is_held = loop {
            thread::sleep(TURN_PAUSE);
            if self.keyspace.hold_more(stripes) {
                break true;
            }
            let now = server.clock.now();
            if server.scripts.is_working_in(stripes) {
                since = now;
            } else if now.monotonic >= since.monotonic + SCRIPT_STRIPE_MAX {
                break false;
            }
        };
        run.waits.store(false, Relaxed);
        is_held
    }

    /// Announces that the script has been running for long.
    fn announce(&mut self, now: Now, nanos: u64) -> &Arc<LongRun> {
        let (worker, request) = (self.worker, self.request);
        self.long.get_or_insert_with(|| {
            let is_function = resolve(request).is_ok_and(|c| matches!(c.id, CommandId::Fcall | CommandId::FcallRo));
            let run = Arc::new(LongRun {
                since: now.monotonic.saturating_sub(Duration::from_nanos(nanos)),
                request: request.iter().map(<[u8]>::to_vec).collect(),
                function: is_function.then(|| command::utf8(&request[1]).into_owned()),
                stripes: self.keyspace.stripes_held().into(),
                has_written: AtomicBool::new(self.has_written),
                is_killed: AtomicBool::new(false),
                waits: AtomicBool::new(false),
            });
            worker.server.scripts.begin_long(run.clone());
            run
        })
    }
}

/// The host of a library while it registers its functions: it has no commands.
pub(super) struct Loading;

impl script::Host for Loading {
    fn call(&mut self, _args: Args<'_>, protocol: Protocol, reply: &mut Vec<u8>) {
        Reply::new(reply, protocol).error("ERR This Redis command is not allowed from script");
    }

    fn log(&mut self, level: LogLevel, message: &[u8]) {
        log(level, message);
    }

    fn is_killed(&mut self) -> bool {
        // The interpreter itself limits the time of loading.
        false
    }

    fn may_call(&mut self, args: Args<'_>) -> Option<bool> {
        identify(args).ok().map(|_| false)
    }
}

fn log(level: LogLevel, message: &[u8]) {
    let message = command::utf8(message);
    match level {
        LogLevel::Debug => tracing::debug!(?message, "a script logs"),
        LogLevel::Verbose | LogLevel::Notice => tracing::info!(?message, "a script logs"),
        LogLevel::Warning => tracing::warn!(?message, "a script logs"),
    }
}

impl script::Host for Host<'_, '_> {
    fn call(&mut self, args: Args<'_>, protocol: Protocol, reply: &mut Vec<u8>) {
        let done = if self.is_void() { Err(KEYS_IN_USE) } else { self.execute(args, protocol, reply) };
        if let Err(failure) = done {
            Reply::new(reply, protocol).error(failure);
        }
    }

    fn log(&mut self, level: LogLevel, message: &[u8]) {
        log(level, message);
    }

    fn is_killed(&mut self) -> bool {
        if self.is_void() {
            return true;
        }
        let (worker, ticks) = (self.worker, self.worker.ticks.raw());
        let nanos = worker.ticks.delta_as_nanos(self.began, ticks);
        if nanos < SCRIPT_LONG.as_nanos() as u64 {
            return false;
        }
        if self.may_go_aside() {
            self.outcome = Outcome::TooLong;
            return true;
        }
        let server = &worker.server;
        let is_killed = self.announce(server.clock.now(), nanos).is_killed.load(Relaxed);
        !self.has_written && (is_killed || server.stopping.is_cancelled())
    }

    fn may_call(&mut self, args: Args<'_>) -> Option<bool> {
        let (command, database) = (identify(args).ok()?, self.session.database);
        let Some(user) = self.session.login.of_script() else { return Some(true) };
        if !command.takes(args.len()) {
            return Some(user.may_run(command.id));
        }
        let stored = if database.is_first() { args.into() } else { database.request(command, args) };
        Some(user.check(&Request { command, args: stored.as_args(), database }).is_ok())
    }
}

impl Drop for Host<'_, '_> {
    fn drop(&mut self) {
        self.session.database = self.database;
        if let Some(long) = &self.long {
            self.worker.server.scripts.end_long(long);
        }
    }
}

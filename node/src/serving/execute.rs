//! The path of a request from the parser to the [call](super::call) of its command: whether it may run yet.
//!
//! Clients can see the order of the checks, so it is that of Redis, with additions:
//! 1. The command is unknown or malformed.
//! 2. The client is not authenticated, lacks a permission, or only listens to a channel.
//! 3. A key is too long (Meridian only).
//! 4. The keys have their home in another region (Meridian only), or belong to another node.
//! 5. This node is still loading its data.
//! 6. A script has been running for long, and holds the keys.
//! 7. The node is out of memory.
//! 8. The region is read-only (Meridian only).
//! 9. The primary has too few replicas.
//! 10. The clock of the primary disagrees with most of the region (Meridian only).
//! 11. The command is not allowed inside a transaction.
//! 12. The disk has failed.
//! 13. Clients are paused.
//!
//! A refused request changes nothing, except that an open transaction can no longer be executed. A script may turn out
//! to write nothing, so it runs even if writes are refused, and each of its writes gets the reason.
//!
//! From here on a request names its keys as they are stored: in a database other than 0, with a prefix.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use clock::Now;
use node_protocol::{
    command_table,
    command_table::{Command, CommandId, Flags, Group, Rejection},
    resp::{Args, ArgsBuf, Reply, request::is_http},
};
use node_store::{
    StripeSet,
    keyspace::{Keyspace, KnownKey},
};

use super::{
    call,
    homes::InForce,
    routed::Routed,
    session::{Replies, Session},
    wait::{Asked, Reason},
    worker::Worker,
};
use crate::{
    limits::TURN_MAX,
    parts::{
        clients::Limit,
        failure::Failure,
        hot_keys,
        pause::Paused,
        scripts::Obstacle,
        stats::{Run, SHORT_NANOS_MAX},
        tracking,
    },
    serving::{
        command::{
            Confirmation, {self},
        },
        login::ON_BEHALF,
        transaction,
    },
};

/// Differs from Redis's text, by which proxies and clients recognize a replica.
const FOLLOWS_ONLY: &str = "READONLY This region only follows the others and takes no writes (node.read_only).";

pub(super) const LONG_KEY: Failure = Failure::text("ERR key is longer than max-key-len");

/// Each key would have to be written again, and other nodes and regions would see the exchange key by key.
pub(super) const NO_SWAP: &str = "ERR SWAPDB is only possible on a single node without links to other regions";

/// Returns the error for writes while the clock is outvoted.
fn outvoted(max_drift: Duration) -> String {
    format!(
        "CLUSTERDOWN The clock of this node disagrees with most of its region by more than max_drift ({max_drift:?})"
    )
}

/// What a connection does after a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flow {
    /// Continues with the next request.
    Next,
    /// Closes once the reply is written.
    Close,
    /// Waits until this same request may run: see [`wait`](super::wait).
    Wait,
    /// Forwards the requests that have collected for other nodes, then repeats this one.
    Forward,
}

/// One turn of a connection. The clocks are read at its start.
pub(crate) struct Turn<'w> {
    pub(super) now: Now,
    routed: Routed<'w>,
    pub(super) homes: InForce,
    /// When the last command ended, or the turn began.
    pub(super) ticks: u64,
    /// Whether the persisted mark covers a write of this turn.
    covered: bool,
    /// From how many nanoseconds on a command is recorded by name.
    pub(super) note_from_nanos: u64,
    pub(super) is_monitored: bool,
    key_bytes_max: usize,
    /// The bytes of replies beyond which the client is closed.
    pub(super) output_bytes_max: usize,
    /// What that becomes if a reply repeats much data.
    pub(super) repeating_bytes_max: usize,
    /// The bytes of replies after which the turn ends.
    pub(super) flush_bytes: usize,
    /// How long the calls that were recorded on their own have taken, in nanoseconds.
    spent_nanos: u64,
    /// The calls that are not recorded yet.
    pub(super) run: Run<'w>,
    _changes: tracking::Batch<'w>,
}

impl Turn<'_> {
    /// Counts the time of a call. A turn that is long ends after this call.
    pub(super) const fn spend(&mut self, nanos: u64) {
        self.spent_nanos += nanos;
        if self.is_long() {
            self.flush_bytes = 0;
        }
    }

    /// Returns whether other connections have waited for long enough.
    pub(super) const fn is_long(&self) -> bool {
        self.spent_nanos >= TURN_MAX.as_nanos() as u64
    }
}

impl Worker {
    /// Reads the clocks for the requests that a connection is about to execute.
    #[inline]
    pub(crate) fn begin_turn(&self, session: &mut Session) -> Turn<'_> {
        self.server.follow_users(session);
        let now = self.server.clock.now();
        session.client.note_active(now.monotonic);
        self.stats.turns.add(1);
        let note_from_nanos = self.server.parameters.note_from_nanos();
        let [reply_bytes_max, repeating_bytes_max] = self.server.clients.reply_bytes_max(&session.client);
        let long = if note_from_nanos > SHORT_NANOS_MAX { self.long_ticks } else { 0 };
        Turn {
            now,
            routed: Routed::begin(self, now.monotonic),
            // After the turn has begun, so that a move of a home can wait for it.
            homes: self.homes_in_force(session),
            ticks: self.ticks.raw(),
            covered: self.server.mark.covers(now.wall),
            note_from_nanos,
            is_monitored: self.server.monitors.are_any(),
            key_bytes_max: self.server.parameters.key_bytes_max(),
            output_bytes_max: reply_bytes_max.min(self.server.parameters.output_bytes_max()),
            repeating_bytes_max,
            flush_bytes: self.flush_bytes,
            spent_nanos: 0,
            run: Run::new(&self.stats, &self.ticks, long),
            _changes: tracking::Batch::begin(&self.server.tracking, &self.server.clients),
        }
    }

    /// Executes a request, and appends its reply to `output`.
    #[inline(always)]
    pub(crate) fn execute(
        &self,
        session: &mut Session,
        args: Args<'_>,
        known: KnownKey<'_>,
        output: &mut Vec<u8>,
        turn: &mut Turn<'_>,
    ) -> Flow {
        let start = output.len();
        let command = match command_table::resolve(args) {
            Ok(command) => command,
            Err(_) if session.has_run() => return Flow::Forward,
            Err(_) if is_http(args) => return Flow::Close,
            Err(_) if is_on_behalf(session, args) => return self.execute_on_behalf(session, args, output, turn),
            // Redis takes any word after DEBUG for an argument, so the permission is checked first.
            Err(Rejection::UnknownSubcommand(debug))
                if debug.id == CommandId::Debug
                    && let Err(denial) = self.server.check(session, debug, args) =>
            {
                return self.turn_away(session, debug, Admission::No(denial), output);
            }
            Err(Rejection::WrongArity(exec)) if exec.id == CommandId::Exec && transaction::is_open(session) => {
                let failure = Failure::text("wrong number of arguments for 'exec' command");
                return self.turn_away(session, exec, Admission::No(failure), output);
            }
            Err(rejection) => {
                rejection.write(args, &mut Reply::new(output, session.protocol));
                return self.finish_refused(session, None, output, start);
            }
        };
        let stored: ArgsBuf;
        let database = transaction::database(session);
        let (args, known) = if database.is_first() || command.keys.is_empty() {
            (args, known)
        } else {
            stored = database.request(command, args);
            (stored.as_args(), None)
        };
        let unsampled = self.unsampled.get().checked_sub(1);
        self.unsampled.set(unsampled.unwrap_or_else(|| self.sample(session, command, args, turn)));
        // A request that waits is checked again, and then still follows its redirection.
        let asking = session.cluster.asking;
        let wait = |session: &mut Session| {
            session.cluster.asking = asking;
            Flow::Wait
        };
        let admission = self.admit(session, command, args, known, turn);
        if !matches!(admission, Admission::Yes) {
            let flow = self.turn_away(session, command, admission, output);
            return if flow == Flow::Wait { wait(session) } else { flow };
        }
        if session.transaction.is_some() && transaction::queues(session, command) {
            transaction::queue(self, session, command, args, &mut Reply::new(output, session.protocol));
        } else if call::from_connection(self, session, command, args, known, output, turn) == Flow::Wait {
            return wait(session);
        }
        self.finish(session, output, start, turn.output_bytes_max)
    }

    /// Executes or queues a script that a proxy forwards for a user.
    #[cold]
    #[inline(never)]
    fn execute_on_behalf(
        &self,
        session: &mut Session,
        args: Args<'_>,
        output: &mut Vec<u8>,
        turn: &mut Turn<'_>,
    ) -> Flow {
        let (user, start) = (self.server.user_of(&args[1]), output.len());
        if user.is_none() {
            Reply::new(output, session.protocol).error("NOPERM The node that has the keys does not know this user");
            return self.finish_refused(session, None, output, start);
        }
        transaction::run_scripts_as(session, &user);
        session.login.on_behalf = user;
        let flow = self.execute(session, args.from(2), None, output, turn);
        session.login.on_behalf = None;
        flow
    }

    /// Deals with a request that does not run here and now.
    #[cold]
    fn turn_away(
        &self,
        session: &mut Session,
        command: &'static Command,
        admission: Admission,
        output: &mut Vec<u8>,
    ) -> Flow {
        match admission {
            Admission::Yes | Admission::Later => Flow::Wait,
            Admission::Forwarded => Flow::Next,
            Admission::BehindRun => Flow::Forward,
            Admission::No(_) if session.has_run() => Flow::Forward,
            Admission::No(failure) => {
                let start = output.len();
                let failure =
                    if command.id == CommandId::Exec { transaction::abort(session, &failure) } else { failure };
                Reply::new(output, session.protocol).error(failure);
                self.finish_refused(session, Some(command), output, start)
            }
        }
    }

    /// Counts a request for the hot keys, and some for the usage by prefix. Returns how many to skip.
    #[cold]
    fn sample(&self, session: &Session, command: &Command, args: Args<'_>, turn: &Turn<'_>) -> u32 {
        const ONE_IN: u32 = 4;
        let is_served = || session.is_authenticated() && turn.routed.serves(command.keys_of(args), false);
        // A long script may hold the keys.
        if rand::random_ratio(1, ONE_IN) && !self.server.scripts.is_any_long() && is_served() {
            self.server.note_usage(command, args, f64::from(ONE_IN * hot_keys::SAMPLE), turn.now);
        }
        self.server.hot_keys.count(self.index, command.keys_of(args).filter(|_| session.is_authenticated()))
    }

    /// Decides whether a command may run.
    #[inline(always)]
    fn admit(
        &self,
        session: &mut Session,
        command: &'static Command,
        args: Args<'_>,
        known: KnownKey<'_>,
        turn: &Turn<'_>,
    ) -> Admission {
        if !session.login.is_free
            && !session.login.shortcut.allows(command, &args)
            && let Err(denial) = self.server.check(session, command, args)
        {
            return Admission::No(denial);
        }
        if session.only_listens()
            && let Some(refusal) = command::refusal_to_subscriber(command)
        {
            return Admission::No(refusal);
        }
        // Keys are part of the request, so only few requests need the second check.
        if args.extent() > turn.key_bytes_max && has_longer_key(command, args, turn.key_bytes_max) {
            return Admission::No(LONG_KEY);
        }
        let is_exec = command.id == CommandId::Exec;
        let flags = if is_exec { command.flags.with(transaction::queued_flags(session)) } else { command.flags };
        let is = |flag| flags.contains(flag);
        let writes = is(Flags::WRITE);
        let routed = &turn.routed;
        // The readers of a replica may run scripts there that only read.
        let scripted = is(Flags::NO_MANDATORY_KEYS)
            && !command.is(Flags::READONLY)
            && !(session.cluster.readonly && routed.is_replica());
        if (turn.homes.may_concern(command, args, known) || session.homebound.is_some())
            && let Some(admitted) = self.admit_homed(turn.homes.table.as_deref(), session, (command, args), routed)
        {
            return admitted;
        }
        if session.proxied.is_some()
            && let Some(admitted) = self.admit_proxied(session, command, args, writes || scripted, routed)
        {
            return admitted;
        }
        match routed.admit(session, command, args, known, writes || scripted) {
            Admission::Yes => {}
            other => return other,
        }
        if routed.is_loading()
            && let Some(obstacle) = self.while_loading(session, command, flags, turn.now.monotonic)
        {
            return obstacle;
        }
        if self.server.scripts.is_any_long()
            && let Some(obstacle) = self.beside_scripts(session, command, args, turn.now)
        {
            return obstacle;
        }
        if self.server.swap.is_running()
            && let Some(obstacle) = self.beside_swap(session, command, args, turn.now)
        {
            return obstacle;
        }
        if is(Flags::DENYOOM) && self.server.store.make_room(turn.now.wall).is_err() {
            return Admission::No(Failure::text("OOM command not allowed when used memory > 'maxmemory'."));
        }
        if is(Flags::NO_MANDATORY_KEYS) {
            routed.share_with_scripts(self);
            self.script_homes.borrow_mut().clone_from(&turn.homes.table);
            session.refusal = if routed.is_replica() {
                Some(Failure::text("READONLY You can't write against a read only replica."))
            } else {
                self.refusal(command, turn)
            };
        }
        if writes && let Some(refusal) = self.refusal(command, turn) {
            return Admission::No(refusal);
        }
        if session.transaction.is_some() && transaction::is_open(session) {
            if command.is(Flags::NO_MULTI) {
                return Admission::No(Failure::text("ERR Command not allowed inside a transaction"));
            }
            if transaction::queues(session, command) {
                // Queuing a command requires neither the end of a pause nor the clock.
                return Admission::Yes;
            }
        }
        if (writes || scripted) && !turn.covered {
            // The disk has failed, or the clock has jumped ahead.
            match self.server.mark.refusal() {
                None => return Admission::Later,
                Some(why) if writes => return Admission::No(Failure::from(why)),
                Some(why) => session.refusal = Some(Failure::from(why)),
            }
        }
        if !command.has_only_first_key && Confirmation::is_for(command) && self.must_wait(session, command, args) {
            return delayed(session, Reason::Asked);
        }
        if !self.server.pause.is_any() {
            return Admission::Yes;
        }
        match self.server.pause.scope() {
            Paused::Nothing => Admission::Yes,
            Paused::Writes
                if !writes
                    && !command.has_effect()
                    && (!scripted || command::only_reads(self, session, command, args)) =>
            {
                Admission::Yes
            }
            // Otherwise no client could end the pause.
            _ if command.id == CommandId::ClientUnpause => Admission::Yes,
            _ => delayed(session, Reason::Pause),
        }
    }

    /// Returns why this node takes no writes of clients at present.
    #[inline(always)]
    fn refusal(&self, command: &Command, turn: &Turn<'_>) -> Option<Failure> {
        // Repairs by an operator write data that comes from another region. Fills are not writes, and may be lost.
        let is_fill = command.group == Group::Cache;
        if self.server.parameters.read_only.load(Relaxed) && !command.is(Flags::ADMIN) && !is_fill {
            return Some(Failure::text(FOLLOWS_ONLY));
        }
        if command.id == CommandId::Swapdb && (self.server.cluster.is_enabled || !self.server.regions.all().is_empty())
        {
            return Some(Failure::text(NO_SWAP));
        }
        let routed = &turn.routed;
        if routed.lacks_replicas() && !is_fill {
            return Some(Failure::text("NOREPLICAS Not enough good replicas to write."));
        }
        routed.is_outvoted().then(|| Failure::from(outvoted(self.server.config.clock.max_drift)))
    }

    /// Returns what a request with these `flags` does while this node lacks data, at `now` in monotonic time.
    #[cold]
    fn while_loading(
        &self,
        session: &mut Session,
        command: &Command,
        flags: Flags,
        now: Duration,
    ) -> Option<Admission> {
        let refused = || Admission::No(Failure::text("LOADING Redis is loading the dataset in memory"));
        let (cluster, of_data) = (&self.server.cluster, [Flags::READONLY, Flags::WRITE, Flags::NO_MANDATORY_KEYS]);
        let needs_data = !command.keys.is_empty() || of_data.into_iter().any(|flag| flags.contains(flag));
        if let Some(until) = self.server.snapshots.merge.held().filter(|_| needs_data) {
            Some(if now < until { delayed(session, Reason::Data) } else { refused() })
        } else if session.proxied.is_some() {
            // A client of the proxy does not read this node's data here.
            None
        } else if cluster.lacks_data() {
            (!command.is(Flags::LOADING)).then(refused)
        } else {
            let waits = needs_data && cluster.is_behind();
            waits.then(|| if cluster.stays_behind(now) { refused() } else { delayed(session, Reason::Data) })
        }
    }

    /// Returns what a request does if a script that has been running for long holds what it needs.
    #[cold]
    fn beside_scripts(&self, session: &mut Session, command: &Command, args: Args<'_>, now: Now) -> Option<Admission> {
        if command.is(Flags::ALLOW_BUSY) || transaction::queues(session, command) || self.is_aside() {
            return None;
        }
        let keyspace = Keyspace::new(&self.server.store, now);
        // An eviction may need any stripe.
        let is_script = command.is(Flags::NO_MANDATORY_KEYS);
        let may_evict = (is_script || command.is(Flags::DENYOOM)) && self.server.store.is_full();
        let stays = is_script && command::stays_with_its_keys(self, command, args);
        let needs_all = may_evict || transaction::may_touch_any_key(command) && !stays;
        let stripes = if needs_all { StripeSet::ALL } else { keyspace.stripes_of(command.keys_of(args)) };
        let busy_after = Duration::from_millis(self.server.parameters.busy_ms.load(Relaxed));
        Some(match self.server.scripts.obstacle(stripes, now.monotonic, busy_after)? {
            Obstacle::Wait => delayed(session, Reason::Script),
            Obstacle::Busy(failure) => Admission::No(failure),
        })
    }

    /// Prepares the keys of a request while SWAPDB is carried out. A request that needs all keys waits for the end.
    #[cold]
    fn beside_swap(&self, session: &mut Session, command: &Command, args: Args<'_>, now: Now) -> Option<Admission> {
        if transaction::queues(session, command) {
            return None;
        }
        let needs_all = |command: &Command| {
            command.is(Flags::ALL_KEYS) || command.is(Flags::PATTERNS) || command.group == Group::Region
        };
        let is_exec = command.id == CommandId::Exec;
        if needs_all(command) || is_exec && transaction::queued(session).any(|(command, _)| needs_all(command)) {
            return Some(delayed(session, Reason::Swap));
        }
        let prepared = self.server.swap.prepare(command, args, &mut Keyspace::new(&self.server.store, now));
        prepared.err().map(|error| Admission::No(error.into()))
    }

    /// Returns whether WAIT, or a similar command, still has something to wait for.
    #[cold]
    fn must_wait(&self, session: &mut Session, command: &Command, args: Args<'_>) -> bool {
        // Read again, because the turn may have begun long before the writes that the command waits for.
        let now = self.server.clock.now().monotonic;
        let begin = |session: &Session| Confirmation::begin(&self.server, session, command, args, now).map(Box::new);
        let Some(mut confirmation) = session.wait.take_confirmation().or_else(|| begin(session)) else { return false };
        let is_over = confirmation.is_over(&self.server, now);
        // The command replies with what it has reached.
        session.wait.asked = Some(Asked::Confirmation(confirmation));
        !is_over
    }

    /// Completes a refused request, whose reply begins at `start`.
    #[cold]
    fn finish_refused(
        &self,
        session: &mut Session,
        command: Option<&'static Command>,
        output: &mut Vec<u8>,
        start: usize,
    ) -> Flow {
        if let Some(command) = command {
            self.stats.note_rejected(command.id);
        }
        self.server.stats.note_error(&output[start..]);
        transaction::spoil(session);
        (session.wait.asked, session.wait.shown_in) = (None, None);
        self.finish(session, output, start, self.server.parameters.output_bytes_max())
    }

    /// Completes any request, whose reply begins at `start`.
    #[inline(always)]
    fn finish(&self, session: &mut Session, output: &mut Vec<u8>, start: usize, bytes_max: usize) -> Flow {
        if session.replies != Replies::On {
            output.truncate(start);
            session.replies = session.replies.after_command();
        }
        if session.closing {
            return Flow::Close;
        }
        if output.len() > bytes_max {
            output.truncate(start);
            // Several such requests within a second would add up in the resident set.
            output.shrink_to_fit();
            crate::machine::allocator::give_back();
            let is_own = bytes_max >= self.server.parameters.output_bytes_max();
            if is_own {
                _ = session.client.close_at(Limit::Output)
            } else {
                self.server.clients.evict(&session.client)
            }
            return Flow::Close;
        }
        Flow::Next
    }
}

/// Returns whether a request is a script that a proxy forwards for a user.
#[cold]
fn is_on_behalf(session: &Session, args: Args<'_>) -> bool {
    let is_script = || command_table::resolve(args.from(2)).is_ok_and(|command| command.is(Flags::NO_MANDATORY_KEYS));
    session.is_node() && args.len() > 2 && args[0] == *ON_BEHALF.as_bytes() && is_script()
}

pub(super) const fn delayed(session: &mut Session, why: Reason) -> Admission {
    session.wait.reason = why;
    Admission::Later
}

/// Returns whether a key of the request is longer than `most` bytes.
#[cold]
pub(super) fn has_longer_key(command: &Command, args: Args<'_>, most: usize) -> bool {
    command.keys_of(args).any(|key| key.len() > most)
}

/// The decision whether a request may run.
pub(super) enum Admission {
    Yes,
    /// Not yet.
    Later,
    /// Not here: the request has joined the run of forwarded requests.
    Forwarded,
    /// Only after the run of forwarded requests is carried out.
    BehindRun,
    No(Failure),
}

//! The call of a command that may run. Connections, transactions and scripts all come through [`call`]:
//!
//! 1. If SWAPDB is being carried out, the keys of the command are exchanged.
//! 2. A client that tracks is noted as a reader of the keys.
//! 3. The command is executed. If it fails, the error replaces what it has written of its reply.
//! 4. The call is recorded in the statistics and the slow log.
//!
//! Whether a command may run is decided before: by [`execute`](super::execute) for a request, and by its host for a
//! command of a script.

use std::{sync::atomic::Ordering::Relaxed, time::Duration};

use clock::Now;
use node_protocol::{
    command_table::{Command, CommandId, Flags, Group},
    resp::{Args, Reply},
};
use node_store::keyspace::{Keyspace, KnownKey};

use super::{
    execute::{Flow, Turn},
    reads::note_reads,
    session::{Replies, Session},
    stand_in,
    worker::Worker,
};
use crate::{
    parts::{clients::Client, failure::Failure},
    server::Server,
    serving::{
        command::{
            Context, {self},
        },
        monitor::Source,
        transaction,
    },
};

/// Where a call comes from.
enum Caller<'t, 'w> {
    /// A request in this turn of a connection. Its keys were exchanged when it was admitted.
    Connection(&'t mut Turn<'w>),
    /// A transaction or a script, at this tick of the worker's clock. Such a call cannot wait.
    Inner { began: u64 },
}

/// Calls the command of a request, and appends its reply to `output`. Returns [`Flow::Wait`] if it has none yet.
#[inline(always)]
pub(super) fn from_connection(
    worker: &Worker,
    session: &mut Session,
    command: &'static Command,
    args: Args<'_>,
    known: KnownKey<'_>,
    output: &mut Vec<u8>,
    turn: &mut Turn<'_>,
) -> Flow {
    session.client.note_command(command.id);
    // Before the call, since the command may be one that reports the statistics.
    turn.run.begin(command.id);
    if turn.is_monitored {
        worker.server.show_request(session, command, args, Source::Client);
    }
    let keyspace = &mut Keyspace::of_request(&worker.server.store, turn.now, session.client.id, known);
    let (issued, mut loan) = (session.buffered.is_some().then(|| stand_in::begin(keyspace, &args[1])), None);
    let reply =
        Reply::new(output, session.protocol).up_to(turn.output_bytes_max).repeating_up_to(turn.repeating_bytes_max);
    let reply = &mut reply.lending_to((command.id == CommandId::Get).then_some(&mut loan));
    let flow = call(command, Context { worker, session, args, keyspace, reply }, Caller::Connection(turn));
    turn.output_bytes_max = reply.bytes_max();
    if let Some(issued) = issued {
        stand_in::end(keyspace, &args[1], issued, &mut session.buffered);
    }
    if loan.is_some() {
        // Nothing can follow the value in this turn.
        (session.loan, turn.flush_bytes) = (loan.filter(|_| session.replies == Replies::On), 0);
    }
    flow
}

/// Calls a command of a transaction or a script, and writes its reply or its error.
pub(crate) fn inner(command: &'static Command, context: Context<'_, '_, '_>) {
    let began = context.worker.ticks.raw();
    call(command, context, Caller::Inner { began });
}

// Inlined, so that each caller keeps only its own branches.
#[inline(always)]
fn call(command: &'static Command, context: Context<'_, '_, '_>, caller: Caller<'_, '_>) -> Flow {
    let Context { worker, session, args, keyspace, reply } = context;
    let (start, is_inner) = (reply.buffered(), matches!(caller, Caller::Inner { .. }));
    if is_inner && let Err(error) = worker.server.swap.prepare(command, args, keyspace) {
        reply.error(error);
        return Flow::Next;
    }
    let tracks = session.tracking.is_some();
    if tracks {
        note_reads(&worker.server, session, command, args, keyspace);
    }
    let mut has_failed = false;
    if let Err(failure) = command::execute(command, Context { worker, session, args, keyspace, reply }) {
        if is_inner {
            worker.note_inner_error(command, &failure);
        } else if matches!(failure, Failure::Waits) {
            session.wait.shown_in = worker.server.monitors.period();
            return Flow::Wait;
        }
        has_failed = true;
        reply.truncate(start);
        reply.error(failure);
    }
    match caller {
        Caller::Connection(turn) => {
            if tracks && !transaction::is_open(session) && command.group != Group::Connection {
                session.caching = None;
            }
            worker.note_request(session, command, args, (reply, start), turn);
        }
        Caller::Inner { began } => {
            node_commands::note_keys_read(command, args, keyspace);
            worker.note_inner_call(session, command, args, began, has_failed);
        }
    }
    Flow::Next
}

impl Worker {
    /// Records the call of a request, which has just ended. Its reply begins at `start`.
    #[inline(always)]
    fn note_request(
        &self,
        session: &Session,
        command: &'static Command,
        args: Args<'_>,
        (reply, start): (&Reply<'_>, usize),
        turn: &mut Turn<'_>,
    ) {
        // A script may return an error without failing.
        let failed = reply.is_error_at(start);
        let (began, ended) = (turn.ticks, self.ticks.raw());
        turn.ticks = ended;
        // Commands on keys never report the statistics, so their calls can be counted later, in batches.
        if failed || command.keys.is_empty() || !turn.run.takes(ended.saturating_sub(began)) {
            let nanos = self.ticks.delta_as_nanos(began, ended);
            self.stats.note_call(command.id, nanos, failed);
            if failed || nanos >= turn.note_from_nanos {
                self.note(session, command, args, nanos, failed.then(|| reply.since(start)), turn);
            }
            turn.spend(nanos);
        }
    }

    /// Records a command of a transaction or a script, which `began` at this tick and has just ended.
    fn note_inner_call(&self, session: &Session, command: &'static Command, args: Args<'_>, began: u64, failed: bool) {
        let nanos = self.ticks.delta_as_nanos(began, self.ticks.raw());
        self.stats.note_call(command.id, nanos, failed);
        if nanos >= self.server.parameters.note_from_nanos() {
            note_slow(&self.server, &session.client, command, args, nanos, self.server.clock.now());
        }
    }

    /// Records a command that a script was not allowed to call.
    pub(crate) fn note_inner_refusal(&self, command: &Command, failure: &Failure) {
        self.stats.note_rejected(command.id);
        self.note_inner_error(command, failure);
    }

    fn note_inner_error(&self, command: &Command, failure: &Failure) {
        let text = failure.to_string();
        self.note_error(command, text.as_bytes());
        self.counted_error.set(Some(text));
    }

    /// Counts an error, unless a script passes on that of its last command.
    fn note_error(&self, command: &Command, error: &[u8]) {
        let counted = self.counted_error.take().filter(|_| command.is(Flags::NO_MANDATORY_KEYS));
        if counted.is_none_or(|counted| !error.strip_prefix(b"-").unwrap_or(error).starts_with(counted.as_bytes())) {
            self.server.stats.note_error(error);
        }
    }

    /// Records a call that was slow, or failed with this reply.
    #[cold]
    fn note(
        &self,
        session: &Session,
        command: &'static Command,
        args: Args<'_>,
        nanos: u64,
        failure: Option<&[u8]>,
        turn: &Turn<'_>,
    ) {
        if let Some(failure) = failure {
            self.note_error(command, failure);
        }
        if nanos >= turn.note_from_nanos {
            note_slow(&self.server, &session.client, command, args, nanos, turn.now);
        }
    }
}

/// Records a command that took long, in the slow log and the latency monitor, each with its own threshold.
#[cold]
fn note_slow(server: &Server, client: &Client, command: &'static Command, args: Args<'_>, nanos: u64, now: Now) {
    let (took, parameters) = (Duration::from_nanos(nanos), &server.parameters);
    if parameters.latency_from().is_some_and(|least| took >= least) {
        let event = if command.is(Flags::FAST) { "fast-command" } else { "command" };
        server.latency.note(event, now, took);
    }
    if parameters.slowlog_from().is_some_and(|least| took >= least) && !command.is(Flags::SKIP_SLOWLOG) {
        server.slowlog.note(client, (command, args), took, now, parameters.slowlog_max.load(Relaxed) as usize);
    }
}

//! EVAL, EVALSHA, SCRIPT: Lua scripts.
//!
//! ```text
//! EVAL script numkeys [key …] [arg …]           runs a script, and remembers it by its digest
//! EVALSHA sha1 numkeys [key …] [arg …]          runs a script that the node knows
//! EVAL_RO, EVALSHA_RO                           the same, but writes are refused
//! SCRIPT LOAD | EXISTS | FLUSH | KILL | DEBUG
//! ```
//!
//! The crate `script` interprets Lua, [`host`] executes the commands of scripts, and [`crate::parts::scripts`] knows
//! the scripts. As in Redis, a script is known to the node that it was sent to; clients send it again when they get
//! NOSCRIPT, for example after a failover.

pub(super) mod functions;
mod host;
mod runtime;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use node_protocol::{
    command_table::{Command, CommandId, Flags, resolve},
    database::Database,
    number,
    resp::{Args, ArgsBuf},
};
use script::{Library, ScriptError};

pub(crate) use self::runtime::Runtime;
use self::{
    host::{Host, Outcome, Rights},
    runtime::Program,
};
use super::{Context, Done, Failure};
use crate::{
    limits::SCRIPT_ARGUMENTS_MANY,
    parts::scripts::{Reach, Unkillable},
    serving::{homes::ASK_HOME, proxy::is_redirection, session::Session, transaction, wait::Reason, worker::Worker},
};

const NO_SCRIPT: Failure = Failure::text("NOSCRIPT No matching script. Please use EVAL.");

impl From<ScriptError> for Failure {
    fn from(error: ScriptError) -> Self {
        error.to_string().into()
    }
}

/// The keys and the other arguments of a request.
struct Given<'a> {
    /// The keys as they are stored.
    keys: Args<'a>,
    arguments: Args<'a>,
}

impl<'a> Given<'a> {
    /// Splits the arguments from the count on.
    fn parse(args: Args<'a>) -> Result<Self, Failure> {
        let count = number::parse_i64(&args[2]).ok_or(Failure::NOT_AN_INTEGER)?;
        if count > (args.len() - 3) as i64 {
            return Err(Failure::text("ERR Number of keys can't be greater than number of args"));
        }
        let count = usize::try_from(count).map_err(|_| Failure::text("ERR Number of keys can't be negative"))?;
        Ok(Self { keys: args.from(3).until(count), arguments: args.from(3 + count) })
    }
}

/// `EVAL script numkeys [key …] [arg …]`, and EVAL_RO.
pub(super) fn eval(call: Context<'_, '_, '_>) -> Done {
    let given = Given::parse(call.args)?;
    let mut runtime = call.worker.scripts.borrow_mut();
    let known = runtime.with_text(&call.worker.server.scripts, &call.args[1])?;
    run(call, &mut runtime, &Program::Script(known), &given)
}

/// `EVALSHA sha1 numkeys [key …] [arg …]`, and EVALSHA_RO.
pub(super) fn evalsha(call: Context<'_, '_, '_>) -> Done {
    let given = Given::parse(call.args)?;
    let mut runtime = call.worker.scripts.borrow_mut();
    let known = runtime.with_digest(&call.worker.server.scripts, &call.args[1]).ok_or(NO_SCRIPT)?;
    run(call, &mut runtime, &Program::Script(known), &given)
}

/// Runs a program once, or a second time with all stripes if it turns out to need them.
fn run(call: Context<'_, '_, '_>, runtime: &mut Runtime, program: &Program, given: &Given<'_>) -> Done {
    let Context { worker, session, args, keyspace, reply } = call;
    if worker.has_aside() && !keyspace.is_holding() && program.may_be_long() {
        return Err(go_aside(session));
    }
    let names: ArgsBuf;
    let named = if session.database.is_first() {
        given.keys
    } else {
        names = given.keys.iter().map(|key| Database::split(key).1).collect();
        names.as_args()
    };
    let was_holding = keyspace.is_holding();
    if program.flags().allow_cross_slot_keys && !was_holding && worker.script_routing.borrow().holds() {
        // It might meet a slot that is changing hands after it has written.
        return Err(Failure::Waits);
    }
    let is_full = if was_holding {
        worker.server.store.is_full()
    } else {
        worker.server.store.make_room(keyspace.now().wall).is_err()
    };
    let reads_only = resolve(args).is_ok_and(|command| command.is(Flags::READONLY));
    let rights = Rights::new(worker, session, program.flags(), reads_only, is_full)?;
    let mut reach = program.reached().get();
    loop {
        if !was_holding {
            match reach {
                Reach::Keys => _ = keyspace.hold(given.keys.iter()),
                Reach::Unknown | Reach::Anything => keyspace.hold_all(),
            }
            if worker.is_aside() {
                worker.server.scripts.narrow_reservation(keyspace.stripes_held());
            }
        }
        let start = reply.buffered();
        worker.counted_error.set(None);
        let mut host = Host::new(worker, session, keyspace, given, &rights, (args, reach, !was_holding));
        let done = runtime.run(program, (named, given.arguments), &mut host, reply);
        let outcome = host.outcome();
        program.reached().note_length(host.is_long());
        drop(host);
        match outcome {
            Outcome::Stayed => program.reached().note(Reach::Keys),
            Outcome::Strayed | Outcome::StartOver => program.reached().note(Reach::Anything),
            Outcome::TooLong | Outcome::Risky | Outcome::BesideSwap => {}
        }
        if matches!(outcome, Outcome::Stayed | Outcome::Strayed) {
            if (done.is_err() || reply.is_error_at(start))
                && (session.is_node() || session.is_visitor)
                && let Some(error) = disguised(&done, reply.since(start))
            {
                reply.truncate(start);
                return Err(error);
            }
            return Ok(done?);
        }
        reply.truncate(start);
        if outcome == Outcome::BesideSwap {
            session.wait.reason = Reason::Swap;
            return Err(Failure::Waits);
        }
        // Beside a long script, this worker would block on the other stripes.
        if outcome != Outcome::StartOver || worker.has_aside() && worker.server.scripts.is_any_long() {
            return Err(go_aside(session));
        }
        keyspace.release();
        reach = Reach::Anything;
    }
}

/// Returns the error of a script with another code, if the node that has forwarded it would otherwise repeat it.
#[cold]
fn disguised(done: &Result<(), ScriptError>, reply: &[u8]) -> Option<Failure> {
    let written = || String::from_utf8_lossy(reply[1..].trim_ascii_end()).into_owned();
    let text = done.as_ref().map_or_else(ToString::to_string, |()| written());
    (is_redirection(text.as_bytes()) || text.starts_with(ASK_HOME)).then(|| format!("ERR {text}").into())
}

/// Has the present request executed again, by the worker for long scripts.
pub(crate) const fn go_aside(session: &mut Session) -> Failure {
    session.wait.reason = Reason::Aside;
    Failure::Waits
}

/// Returns whether the script of a request is expected to be short, and to touch only the keys that it is given.
#[cold]
pub(crate) fn stays_with_its_keys(worker: &Worker, command: &Command, args: Args<'_>) -> bool {
    let program = worker.scripts.borrow_mut().program(&worker.server, command, args);
    args.len() <= SCRIPT_ARGUMENTS_MANY
        && program.is_some_and(|program| !program.may_be_long() && program.reached().get() == Reach::Keys)
}

/// Returns whether all scripts of a request, or of the transaction that it executes, say that they only read.
#[cold]
pub(crate) fn only_reads(worker: &Worker, session: &Session, command: &Command, args: Args<'_>) -> bool {
    let mut runtime = worker.scripts.borrow_mut();
    let mut reads = |command: &Command, args: Args<'_>| {
        !command.is(Flags::NO_MANDATORY_KEYS)
            || command.is(Flags::READONLY)
            || runtime.program(&worker.server, command, args).is_some_and(|program| program.flags().no_writes)
    };
    if command.id == CommandId::Exec {
        transaction::queued(session).all(|(command, args)| reads(command, args))
    } else {
        reads(command, args)
    }
}

impl Worker {
    /// Returns the library of the function that a request calls, if it calls one that this node knows.
    pub(crate) fn library_of(&self, args: Args<'_>) -> Option<Arc<Library>> {
        let command = resolve(args).ok().filter(|it| matches!(it.id, CommandId::Fcall | CommandId::FcallRo))?;
        let Program::Function(known) = self.scripts.borrow_mut().program(&self.server, command, args)? else {
            return None;
        };
        Some(known.library.clone())
    }
}

/// `SCRIPT LOAD script`
pub(super) fn load(call: Context<'_, '_, '_>) -> Done {
    let scripts = &call.worker.server.scripts;
    let mut runtime = call.worker.scripts.borrow_mut();
    let known = runtime.with_text(scripts, &call.args[2])?;
    scripts.keep(&known);
    call.reply.text(known.script.digest());
    Ok(())
}

/// `SCRIPT EXISTS sha1 …`
pub(super) fn exists(call: Context<'_, '_, '_>) -> Done {
    let digests = call.args.from(2);
    call.reply.array(digests.len());
    for digest in digests.iter() {
        let is_known = runtime::digest(digest).is_some_and(|digest| call.worker.server.scripts.find(&digest).is_some());
        call.reply.integer(i64::from(is_known));
    }
    Ok(())
}

/// `SCRIPT FLUSH [ASYNC | SYNC]`
pub(super) fn flush(call: Context<'_, '_, '_>) -> Done {
    let mode = call.args.get(2);
    let is_known = mode.is_none_or(|mode| mode.eq_ignore_ascii_case(b"async") || mode.eq_ignore_ascii_case(b"sync"));
    if !is_known || call.args.len() > 3 {
        return Err(Failure::text("ERR SCRIPT FLUSH only support SYNC|ASYNC option"));
    }
    call.server().scripts.flush();
    call.reply.ok();
    Ok(())
}

/// `SCRIPT KILL`, and FUNCTION KILL.
pub(super) fn kill(call: Context<'_, '_, '_>, functions: bool) -> Done {
    match call.server().scripts.kill(functions) {
        Ok(()) => {
            call.reply.ok();
            Ok(())
        }
        Err(Unkillable::None) => Err(Failure::text("NOTBUSY No scripts in execution right now.")),
        Err(Unkillable::HasWritten) => Err(Failure::text(
            "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait the \
             script termination or kill the server in a hard way using the SHUTDOWN NOSAVE command.",
        )),
    }
}

/// `SCRIPT DEBUG YES | SYNC | NO`
pub(super) fn debug(call: Context<'_, '_, '_>) -> Done {
    match call.args[2].to_ascii_lowercase().as_slice() {
        b"no" => {
            call.reply.ok();
            Ok(())
        }
        b"yes" | b"sync" => Err(Failure::text("ERR there is no debugger for scripts; debug them on a Redis server")),
        _ => Err(Failure::text("ERR Use SCRIPT DEBUG YES/SYNC/NO")),
    }
}

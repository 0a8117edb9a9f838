//! Keys with a home: their writes are carried out in one region. [`node_cluster::homes`] decides in which.
//!
//! ```text
//! request -> admit_homed -+- the home is here: executed like any other, and the reply waits for a replica
//!                         +- into the run -> forward -> line -> keeper -> visit -> executed at the home
//! ```
//!
//! As at the [proxy](super::proxy), the requests of a pipeline collect in a *run*, which takes one round trip. A request
//! for another home, or without one, waits for the run, so a client sees one order.
//!
//! The node that has the client forwards, whatever its slots. So the layouts of two regions need not fit. A client of
//! the proxy takes this way even in the home region, without a line: the owner of its key may know of a move first.
//!
//! A node that is not the home, or not yet, answers a visitor with `ASKHOME`, and has then changed nothing. Only such a
//! request is sent again. So are all that follow it: a connection that was turned away once is no longer served.

mod forward;
mod keeper;
mod run;
mod visit;

use std::{iter, ptr, sync::Arc};

use arc_swap::Guard;
use node_cluster::homes::{Home, Standing, Table};
use node_protocol::{
    command_table::{Command, CommandId, Flags, Group},
    database::Database,
    resp::{Args, Value},
};
use node_store::keyspace::KnownKey;

pub(crate) use self::run::Run;
use super::{
    command::rule_of,
    execute::{Admission, delayed},
    routed::Routed,
    session::Session,
    transaction,
    wait::Reason,
    worker::Worker,
};
use crate::{
    limits::HOME_PATIENCE,
    parts::{failure::Failure, pause::Paused},
};

/// The code of an error after which a request may be sent again, to the home that is known by then.
pub(super) const ASK_HOME: &str = "ASKHOME";

const CROSS_HOME: Failure = Failure::text(
    "CROSSHOME Keys in request have different homes, or some have none. Send them apart, or give them one [[prefix]].",
);
const NOT_ON_KEYS: Failure = Failure::text("ERR a transaction on keys with a home takes only commands on keys");
const FILLING: Failure = Failure::text("TRYAGAIN the home of these keys has started, and waits for their data");
const NO_FILLS: Failure = Failure::text("ERR keys with a home take no fills; use GET and SET");

/// Returns whether a reply turns its request away.
pub(super) fn turns_away(reply: &Value) -> bool {
    matches!(reply, Value::Error(why) if why.starts_with(ASK_HOME.as_bytes()))
}

/// The homes for one turn of a connection.
pub(crate) struct InForce {
    pub(super) table: Guard<Option<Arc<Table>>>,
    /// Whether the reads of this connection are served as if no key had a home.
    ignores_reads: bool,
}

impl InForce {
    /// Returns `false` for most requests that have nothing to do with homes, at almost no cost.
    #[inline(always)]
    pub(super) fn may_concern(&self, command: &Command, args: Args<'_>, known: KnownKey<'_>) -> bool {
        // Without closures, which would not be inlined.
        let Some(table) = &*self.table else { return false };
        let key = match known {
            _ if command.is(Flags::READONLY) && self.ignores_reads && command.group != Group::Cache => return false,
            _ if !command.has_only_first_key => return true,
            Some((key, _)) => key,
            None => &args[1],
        };
        table.may_have(key) && table.of_key(key).is_some()
    }
}

impl Worker {
    /// Returns the homes for a turn that has begun.
    #[inline]
    pub(super) fn homes_in_force(&self, session: &Session) -> InForce {
        let (homes, table) = (&self.server.homes, self.server.homes.table());
        let are_local = |table: &Table| table.are_reads_local && !session.is_visitor && !homes.behind.is_any();
        InForce { ignores_reads: table.as_deref().is_some_and(are_local), table }
    }

    /// Decides about a request while rules name homes. Returns `None` if it is admitted like any other.
    #[inline(never)]
    pub(super) fn admit_homed(
        &self,
        table: Option<&Table>,
        session: &mut Session,
        (command, args): (&'static Command, Args<'_>),
        routed: &Routed<'_>,
    ) -> Option<Admission> {
        let behind_run = || session.homebound.is_some().then_some(Admission::BehindRun);
        if session.is_visitor && command.id == CommandId::RegionWatch {
            return Some(if session.has_run() { Admission::BehindRun } else { Admission::Yes });
        }
        let homes = match table.map_or(Ok(Vec::new()), |table| self.homes_of(table, session, command, args)) {
            Ok(homes) if homes.is_empty() => return behind_run(),
            Ok(homes) => homes,
            Err(failure) => return Some(Admission::No(failure)),
        };
        let (is_guest, obstacle) = (session.is_visitor || session.is_node(), homes.iter().find(|it| !is_here(it)));
        if obstacle.is_none() && !session.is_turned_away && (is_guest || session.proxied.is_none()) {
            let keys = requests(session, command, args).flat_map(|(command, args)| command.keys_of(args));
            let runs_here = routed.serves(keys, true) && routed.leads();
            session.cluster.awaits_copy |= runs_here;
            return session.homebound.is_some().then_some(Admission::BehindRun);
        }
        let refusal = obstacle.filter(|home| is_guest || matches!(home.standing, Standing::Disputed(_)));
        if let Some(home) = refusal.or(homes.first().filter(|_| session.is_turned_away)) {
            if command.id == CommandId::Exec && !session.has_run() {
                transaction::forget(session);
            }
            let (may_change, why) = self.not_here(home);
            session.is_turned_away |= may_change;
            return Some(Admission::No(format!("{} {why}", if may_change { ASK_HOME } else { "NOHOME" }).into()));
        }
        if self.server.parameters.read_only.load(std::sync::atomic::Ordering::Relaxed) && writes(session, command) {
            return behind_run();
        }
        let is_paused = self.server.pause.scope() != Paused::Nothing;
        let fits = match &session.homebound {
            Some(run) => run.has_room(homes[0], command) && !is_paused,
            None => !session.has_run(),
        };
        if !fits {
            return Some(Admission::BehindRun);
        }
        if is_paused {
            return Some(delayed(session, Reason::Pause));
        }
        Some(self.join_run(session, homes[0], command, args).map_or_else(Admission::No, |()| Admission::Forwarded))
    }

    /// Returns the homes of a request that has to run at one. They are all in one region.
    fn homes_of<'t>(
        &self,
        table: &'t Table,
        session: &Session,
        command: &'static Command,
        args: Args<'_>,
    ) -> Result<Vec<&'t Home>, Failure> {
        if command.id == CommandId::RegionHome {
            // The home gives itself away, unless that is forced.
            let (keys, is_forced) = rule_of(args)?;
            let is_asked = |home: &&Home| !is_forced && !home.may_return_to(&String::from_utf8_lossy(&args[3]));
            return Ok(table.of_rule(&keys).filter(is_asked).into_iter().collect());
        }
        let is_idle = command.id == CommandId::Exec && !transaction::can_execute(session);
        let is_misplaced = command.id == CommandId::Watch && transaction::is_open(session);
        if is_idle || is_misplaced || transaction::queues(session, command) {
            return Ok(Vec::new());
        }
        let (mut homes, mut has_others, mut is_behind) = (Vec::<&Home>::new(), false, false);
        for_each_key(session, command, args, |key| match table.of_key(key) {
            Some(home) => {
                homes.extend(homes.last().is_none_or(|last| !ptr::eq(*last, home)).then_some(home));
                is_behind |= self.server.homes.behind.has(key);
            }
            None => has_others = true,
        });
        let Some(first) = homes.first() else { return Ok(homes) };
        if command.group == Group::Cache {
            return Err(NO_FILLS);
        }
        let is_mixed = has_others || homes.iter().any(|home| home.region != first.region);
        let watches = command.id == CommandId::Watch
            || command.id == CommandId::Exec && transaction::watched(session).next().is_some();
        // An invalidation could overtake a value that comes from the home, and `$` would change its meaning in a move.
        let may_read_there =
            session.tracking.is_none() && !(command.id == CommandId::Xread && args.iter().any(|word| word == b"$"));
        if watches || writes(session, command) || may_read_there && homes.iter().any(|home| home.reads_at_home) {
            return if is_mixed { Err(CROSS_HOME) } else { Ok(homes) };
        }
        let follows_run = session.homebound.as_ref().is_some_and(|run| run.has_room(first, command));
        let is_filling = homes.iter().any(|home| home.standing == Standing::Filling);
        if session.is_node() {
            return if is_filling && !is_mixed { Err(FILLING) } else { Ok(Vec::new()) };
        }
        let is_read_there =
            may_read_there && !is_mixed && (is_behind || follows_run || is_filling || session.is_visitor);
        Ok(if is_read_there { homes } else { Vec::new() })
    }

    /// Returns whether a request that this node does not carry out may be sent again, and the reason.
    fn not_here(&self, home: &Home) -> (bool, String) {
        let (server, now) = (&self.server, self.server.clock.now());
        let may_change = match home.standing {
            Standing::Here | Standing::Away => true,
            Standing::Arriving => home.title.as_ref().is_some_and(|title| now.wall.since(title.term) < HOME_PATIENCE),
            Standing::Filling => now.monotonic < server.started.monotonic + HOME_PATIENCE,
            Standing::Disputed(_) => false,
        };
        let why = server.state_of(home).1.unwrap_or_else(|| format!("the home of {} is {}", home.keys, home.region));
        (may_change, why)
    }

    /// Checks a command of a script, whose keys the request need not have named.
    pub(crate) fn admit_homed_in_script(
        &self,
        session: &mut Session,
        command: &'static Command,
        args: Args<'_>,
    ) -> Result<(), Failure> {
        let table = self.script_homes.borrow();
        let Some(table) = table.as_ref().filter(|_| command.is(Flags::WRITE)) else { return Ok(()) };
        let (mut has_home, mut elsewhere) = (false, None);
        for_each_key(session, command, args, |key| {
            let home = table.of_key(key);
            (has_home, elsewhere) = (has_home || home.is_some(), elsewhere.or(home.filter(|home| !is_here(home))));
        });
        session.cluster.awaits_copy |= has_home;
        elsewhere.map_or(Ok(()), |Home { keys, region, .. }| {
            Err(format!(
                "CROSSHOME Script attempted to write a key of {keys}, whose home is {region}. Name it in KEYS."
            )
            .into())
        })
    }
}

fn is_here(home: &Home) -> bool {
    home.standing == Standing::Here
}

/// Returns whether a request may write.
fn writes(session: &Session, command: &'static Command) -> bool {
    let may_write = |command: &Command| {
        command.is(Flags::WRITE) || command.is(Flags::NO_MANDATORY_KEYS) && !command.is(Flags::READONLY)
    };
    may_write(command) || command.id == CommandId::Exec && transaction::queued(session).any(|(it, _)| may_write(it))
}

/// Returns the commands that a request executes.
fn requests<'a>(
    session: &'a Session,
    command: &'static Command,
    args: Args<'a>,
) -> impl Iterator<Item = (&'static Command, Args<'a>)> + Clone {
    let is_exec = command.id == CommandId::Exec;
    transaction::queued(session).filter(move |_| is_exec).chain(iter::once((command, args)).filter(move |_| !is_exec))
}

/// Calls `act` with each key that decides about the home of a request, as it is stored.
fn for_each_key(session: &Session, command: &'static Command, args: Args<'_>, mut act: impl FnMut(&[u8])) {
    if command.id == CommandId::Exec {
        transaction::watched(session).for_each(|(key, _)| act(key));
    }
    let (mut database, mut has_keys, mut keyless) = (session.database, false, None);
    for (command, args) in requests(session, command, args) {
        if matches!(command.group, Group::Region | Group::Pubsub) {
            continue;
        }
        let target = match command.id {
            CommandId::Move => Database::parse(&args[2]).zip(args.get(1)),
            CommandId::Copy => {
                let option = args.from(3).iter().skip_while(|word| !word.eq_ignore_ascii_case(b"db")).nth(1);
                option.and_then(Database::parse).zip(args.get(2))
            }
            _ => None,
        };
        let named = if command.id == CommandId::Copy && target.is_some() { 1 } else { usize::MAX };
        for key in command.keys_of(args).take(named) {
            has_keys = true;
            act(key);
        }
        target.inspect(|(other, key)| act(&other.stored(Database::split(key).1)));
        match command.id {
            CommandId::Select => database = Database::parse(&args[1]).unwrap_or(database),
            _ if command.is(Flags::NO_MANDATORY_KEYS) => keyless = Some(database),
            _ => {}
        }
    }
    // A script that names no key goes to the home of its whole database, if that has one.
    keyless.filter(|_| !has_keys).inspect(|database| act(&database.stored(b"")));
}

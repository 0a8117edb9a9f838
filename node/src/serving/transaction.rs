//! MULTI, EXEC, DISCARD, WATCH, UNWATCH: commands that run atomically.
//!
//! Between MULTI and EXEC, requests are checked and queued. EXEC locks the stripes of all queued and all watched keys,
//! in the order of their indexes, and then runs the queue. No other client can read or change those keys in the
//! meantime. If the queue has a command that may access any key, EXEC locks all stripes.
//!
//! WATCH remembers the version of a key, which is the stamp of its value. EXEC compares the versions, and gives up if
//! they differ. That includes writes from another region, evictions and expiries. A stamp is never issued twice, so a
//! value cannot disappear and return unnoticed. The store has versions for absent keys, too.
//!
//! EXEC checks the permissions for all commands again, and executes none if one is missing.
//!
//! Errors follow the rules of Redis. If a command is refused while queuing, EXEC executes nothing and returns
//! EXECABORT. If a command fails during execution, its error is part of the reply, and the other commands still run.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use clock::Stamp;
use node_acl::User;
use node_protocol::{
    command_table::{Command, CommandId, Flags, Group},
    database::Database,
    resp::{Args, ArgsBuf, Repeats, Reply},
    slot::Slot,
};
use node_store::keyspace::Keyspace;

use crate::{
    parts::failure::Failure,
    serving::{
        call,
        command::{
            Context, Done, {self},
        },
        monitor::Source,
        proxy::Postponed,
        session::Session,
        worker::Worker,
    },
};

/// The queued commands and watched keys of a client.
#[derive(Debug)]
pub(crate) struct Transaction {
    /// Whether MULTI was called. Otherwise the client only watches keys.
    open: bool,
    /// Whether a command was refused, so that EXEC will execute nothing.
    spoiled: bool,
    queue: Vec<(&'static Command, ArgsBuf)>,
    /// Total size of the queued commands and watched keys, which is limited.
    bytes: usize,
    /// The combined flags of all queued commands.
    flags: Flags,
    watched: Vec<Watched>,
    /// The database of the next command in the queue.
    database: Database,
    /// The user for whom a proxy has forwarded the scripts in the queue.
    on_behalf: Option<Arc<User>>,
}

#[derive(Debug)]
struct Watched {
    key: Box<[u8]>,
    version: Option<Stamp>,
}

impl Default for Transaction {
    fn default() -> Self {
        Self {
            open: false,
            spoiled: false,
            queue: Vec::new(),
            bytes: 0,
            flags: Flags::NONE,
            watched: Vec::new(),
            database: Database::FIRST,
            on_behalf: None,
        }
    }
}

impl Transaction {
    /// Returns the keys whose stripes EXEC has to lock; `None` stands for all stripes.
    fn keys(&self) -> Option<Vec<&[u8]>> {
        if self.queue.iter().any(|(command, _)| may_touch_any_key(command)) {
            return None;
        }
        let queued = self.queue.iter().flat_map(|(command, args)| command.keys_of(args.as_args()));
        Some(queued.chain(self.watched.iter().map(|watched| &*watched.key)).collect())
    }
}

/// Returns whether a command may touch keys that its request does not name: those on the whole keyspace, scripts,
/// SORT, and commands such as INFO, which read all stripes.
pub(crate) fn may_touch_any_key(command: &Command) -> bool {
    let is_plain = matches!(command.group, Group::Connection | Group::Pubsub)
        || matches!(command.id, CommandId::ConfigGet | CommandId::ConfigSet | CommandId::Time);
    [Flags::ALL_KEYS, Flags::NO_MANDATORY_KEYS, Flags::PATTERNS].into_iter().any(|flag| command.is(flag))
        || (command.keys.is_empty() && !is_plain)
}

/// Returns whether a command locks stripes itself, so that it cannot run while a transaction or a script holds them.
pub(crate) fn locks_by_itself(command: &Command) -> bool {
    command.group == Group::Region && command.id != CommandId::RegionVersion
}

/// Returns whether a transaction is open.
pub(crate) fn is_open(session: &Session) -> bool {
    session.transaction.as_ref().is_some_and(|transaction| transaction.open)
}

/// Returns the database in which the next command will run.
#[inline]
pub(crate) fn database(session: &Session) -> Database {
    match &session.transaction {
        Some(transaction) if transaction.open => transaction.database,
        _ => session.database,
    }
}

/// Returns whether `command` would be queued instead of executed.
pub(crate) fn queues(session: &Session, command: &Command) -> bool {
    use CommandId::{Discard, Exec, Multi, Quit, Reset, Watch};
    is_open(session) && !matches!(command.id, Exec | Discard | Multi | Watch | Quit | Reset)
}

/// Returns the combined flags of the commands that EXEC would execute.
pub(crate) fn queued_flags(session: &Session) -> Flags {
    session.transaction.as_ref().map_or(Flags::NONE, |transaction| transaction.flags)
}

/// Marks an open transaction as spoiled, because a command was refused: it will not execute.
pub(crate) fn spoil(session: &mut Session) {
    if let Some(transaction) = session.transaction.as_mut().filter(|transaction| transaction.open) {
        transaction.spoiled = true;
    }
}

/// Makes the scripts of an open transaction run with the permissions of a user.
pub(crate) fn run_scripts_as(session: &mut Session, user: &Option<Arc<User>>) {
    if let Some(transaction) = session.transaction.as_mut().filter(|transaction| transaction.open) {
        transaction.on_behalf.clone_from(user);
    }
}

/// Returns whether EXEC would execute the queue, as far as is known in advance.
pub(crate) fn can_execute(session: &Session) -> bool {
    session.transaction.as_ref().is_some_and(|transaction| transaction.open && !transaction.spoiled)
}

/// Returns the queued commands, in order.
pub(crate) fn queued(session: &Session) -> impl Iterator<Item = (&'static Command, Args<'_>)> + Clone {
    let queue = session.transaction.as_ref().map_or(&[][..], |transaction| &transaction.queue);
    queue.iter().map(|(command, args)| (*command, args.as_args()))
}

/// Returns the watched keys, with the versions that they must still have.
pub(crate) fn watched(session: &Session) -> impl Iterator<Item = (&[u8], Option<Stamp>)> + Clone {
    let watched = session.transaction.as_ref().map_or(&[][..], |transaction| &transaction.watched);
    watched.iter().map(|watched| (&*watched.key, watched.version))
}

/// Queues a request. The total size of a queue has the same limit as a single request.
pub(crate) fn queue(
    worker: &Worker,
    session: &mut Session,
    command: &'static Command,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) {
    let Some(transaction) = session.transaction.as_mut() else { return };
    if locks_by_itself(command) {
        transaction.spoiled = true;
        return reply.error("ERR Command not allowed inside a transaction");
    }
    let args = ArgsBuf::from(args);
    let bytes = transaction.bytes + args.memory() + size_of::<ArgsBuf>();
    if bytes > worker.server.parameters.query_bytes_max.load(Relaxed) as usize {
        transaction.spoiled = true;
        return reply.error("ERR transaction exceeds client-query-buffer-limit");
    }
    transaction.bytes = bytes;
    if command.id == CommandId::Select
        && let Some(database) = args.as_args().get(1).and_then(Database::parse)
    {
        transaction.database = database;
    }
    transaction.flags = transaction.flags.with(command.flags);
    // A spoiled transaction executes nothing, so the command is not stored.
    if !transaction.spoiled {
        transaction.queue.push((command, args));
    }
    session.client.queued.store(transaction.queue.len() as i64, Relaxed);
    reply.queued();
}

/// Discards a transaction whose EXEC was refused, and returns the error for the client.
pub(crate) fn abort(session: &mut Session, why: &Failure) -> Failure {
    if !is_open(session) {
        return why.clone();
    }
    forget(session);
    format!("EXECABORT Transaction discarded because of: {why}").into()
}

/// Discards all queued commands and watched keys.
pub(crate) fn forget(session: &mut Session) {
    session.transaction = None;
    session.client.queued.store(-1, Relaxed);
    session.client.watched.store(0, Relaxed);
}

/// `MULTI`
pub(crate) fn multi(call: Context<'_, '_, '_>) -> Done {
    let transaction = call.session.transaction.get_or_insert_default();
    if transaction.open {
        return Err(Failure::text("ERR MULTI calls can not be nested"));
    }
    transaction.open = true;
    transaction.database = call.session.database;
    call.session.client.queued.store(0, Relaxed);
    call.reply.ok();
    Ok(())
}

/// `DISCARD`
pub(crate) fn discard(call: Context<'_, '_, '_>) -> Done {
    if !is_open(call.session) {
        return Err(Failure::text("ERR DISCARD without MULTI"));
    }
    forget(call.session);
    call.reply.ok();
    Ok(())
}

/// Watches a key as of a version that was read earlier.
pub(crate) fn watch_as_of(session: &mut Session, key: &[u8], version: Option<Stamp>) {
    let transaction = session.transaction.get_or_insert_default();
    if !transaction.watched.iter().any(|watched| &*watched.key == key) {
        transaction.bytes += key.len() + size_of::<Watched>();
        transaction.watched.push(Watched { key: key.into(), version });
    }
    session.client.watched.store(transaction.watched.len(), Relaxed);
}

/// `WATCH key [key ...]`
pub(crate) fn watch(call: Context<'_, '_, '_>) -> Done {
    if is_open(call.session) {
        return Err(Failure::text("ERR WATCH inside MULTI is not allowed"));
    }
    let now = call.keyspace.now().wall;
    let transaction = call.session.transaction.get_or_insert_default();
    let limit = call.worker.server.parameters.query_bytes_max.load(Relaxed) as usize;
    for key in call.args.from(1).iter() {
        if transaction.watched.iter().any(|watched| &*watched.key == key) {
            continue;
        }
        let bytes = key.len() + size_of::<Watched>();
        if transaction.bytes + bytes > limit {
            call.session.client.watched.store(transaction.watched.len(), Relaxed);
            return Err(Failure::text("ERR watched keys exceed client-query-buffer-limit"));
        }
        let version = call.keyspace.on(key, |stripe, at| stripe.version(at, key, now));
        transaction.bytes += bytes;
        transaction.watched.push(Watched { key: key.into(), version });
    }
    call.session.client.watched.store(transaction.watched.len(), Relaxed);
    call.reply.ok();
    Ok(())
}

/// `UNWATCH`
pub(crate) fn unwatch(call: Context<'_, '_, '_>) -> Done {
    // Inside a transaction, UNWATCH has no effect: EXEC compares the versions before it runs the queue.
    if !is_open(call.session) {
        forget(call.session);
    }
    call.reply.ok();
    Ok(())
}

/// `EXEC`
pub(crate) fn exec(call: Context<'_, '_, '_>, command: &Command) -> Done {
    let Context { worker, session, args, keyspace, reply } = call;
    let done = run(Context { worker, session, args, keyspace, reply });
    if done != Err(Failure::Waits) {
        worker.server.show(session, command, args, Source::Client);
    }
    done
}

fn run(call: Context<'_, '_, '_>) -> Done {
    let has_scripts = queued_flags(call.session).contains(Flags::NO_MANDATORY_KEYS) && can_execute(call.session);
    if has_scripts && call.worker.has_aside() {
        // A script that turns out to be long could not begin again there, as it does outside a transaction.
        return Err(command::go_aside(call.session));
    }
    let Some(transaction) = call.session.transaction.take_if(|transaction| transaction.open) else {
        return Err(Failure::text("ERR EXEC without MULTI"));
    };
    forget(call.session);
    if transaction.spoiled {
        return Err(Failure::text("EXECABORT Transaction discarded because of previous errors."));
    }
    match transaction.keys() {
        Some(keys) => _ = call.keyspace.hold(keys.into_iter()),
        None => call.keyspace.hold_all(),
    }
    let swap = &call.worker.server.swap;
    if swap.is_running() {
        transaction.watched.iter().try_for_each(|watched| swap.exchange(Slot::of(&watched.key), call.keyspace))?;
    }
    if transaction.watched.iter().any(|watched| has_changed(call.keyspace, watched)) {
        call.reply.null_array();
        return Ok(());
    }
    transaction.watched.iter().for_each(|watched| call.keyspace.note_read(&watched.key));
    let (start, mut postponed) = (call.reply.buffered(), Postponed::default());
    call.reply.array(transaction.queue.len());
    let Context { worker, session, keyspace, reply, .. } = call;
    session.login.on_behalf = transaction.on_behalf;
    let mut repeats = Repeats::of(reply);
    for (command, args) in &transaction.queue {
        worker.server.show(session, command, args.as_args(), Source::Client);
        let before = reply.buffered();
        let is_postponed = postponed.take(worker, session, (command, args.as_args()), before.saturating_sub(start));
        // A setting holds for the rest of the transaction.
        if !is_postponed || command.id == CommandId::ConfigSet {
            call::inner(command, Context { worker, session, args: args.as_args(), keyspace, reply });
        }
        if is_postponed {
            reply.truncate(before);
        }
        // A pop gives other data each time.
        repeats.note_with(reply, || command.is(Flags::READONLY).then(|| Vec::from_iter(args.as_args().iter())));
        reply.drop_excess();
    }
    session.login.on_behalf = None;
    postponed.hand_over(session, reply, start);
    Ok(())
}

fn has_changed(keyspace: &mut Keyspace<'_>, watched: &Watched) -> bool {
    let now = keyspace.now().wall;
    keyspace.on(&watched.key, |stripe, at| stripe.version(at, &watched.key, now)) != watched.version
}

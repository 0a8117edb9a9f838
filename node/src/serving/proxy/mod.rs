//! The proxy: for clients that do not support clusters, any node looks like one server with all keys.
//!
//! ```text
//! request -> admit_proxied -+- for this node: executed like any other
//!                           +- for another: into the run -> forward -> upstream -> join -> reply
//! ```
//!
//! # The run
//! Requests for other nodes are not forwarded one by one. They collect in a *run* until the client's pipeline ends, the
//! run is full, or this node has to answer a command itself. Then all nodes get their share of the run at the same
//! time, and the replies are sent in the order of the requests.
//!
//! While there is a run, commands on this node's own keys join it and come back to this node over its own port. That
//! costs less than a round trip for each switch between local and forwarded commands. So within a pipeline, commands on
//! one slot run in order, and commands on different shards run at the same time, as with any client of a cluster. A
//! client that waits for each reply before it sends the next request sees one order of everything.
//!
//! # Latency instead of errors
//! If the owner does not carry out a request (MOVED, ASK, TRYAGAIN, CLUSTERDOWN, connection refused), the proxy sends
//! it again for up to [`FORWARD_MAX`](crate::limits::FORWARD_MAX), to the node that the map or a redirection names. So
//! a failover is a delay. Two cases end in an error:
//!
//! - If the connection breaks after a write was sent, the write may have been carried out. It is never sent twice; the
//!   client gets `UNCERTAIN`. Only a [`blocking`] command is, since it has almost certainly been waiting.
//! - If a request was not carried out but a later one on its slot was, sending it again would reverse their order. The
//!   client gets the owner's refusal. This requires a pipeline with several commands on a slot that is moving.
//!
//! # Appearance of one server
//! INFO, HELLO and ROLE describe this port as a standalone primary, and CLUSTER is refused. Otherwise clients that
//! support clusters would look for the other nodes. INFO, CONFIG GET, CLIENT and REGION refer to this node, except for
//! tokens and [`waits`], which cover all shards, and for the lists of [`everyone`].
//!
//! # Keys of several slots
//! A command or a script may have any keys that one shard owns; see [`spans`]. So a region of one shard runs what a
//! lone node runs.
//!
//! # Commands on all keys
//! They cover each slot once, even while slots move; see [`survey`].
//!
//! # Transactions
//! EXEC may name keys of several shards. Each shard carries out its commands atomically, one shard after the other; see
//! [`exec`].
//!
//! WATCH asks the owner of a key for its version, and EXEC tells the owner which version the key must have. Then all
//! keys, watched or not, have to belong to one shard.
//!
//! # Users
//! Permissions are checked here, before a request is planned. Only the commands of scripts are checked by the node
//! that runs them; see [`users`](crate::parts::users).
//!
//! # Hot keys
//! If it is configured, GET of a hot key is answered from a copy; see [`copies`].
//!
//! # Tracking
//! The node follows the changes of all primaries for its clients; see [`relay`].

mod blocking;
mod cache;
mod copies;
mod everyone;
mod exec;
mod fences;
mod forward;
mod join;
mod patience;
mod plan;
mod relay;
mod scripts;
mod spans;
mod survey;
mod tokens;
mod upstream;
mod waits;
mod written;

use std::time::Duration;

use node_protocol::{
    command_table::{Command, CommandId, Flags, Group},
    database::Database,
    resp::{Args, ArgsBuf, Reply},
    slot::{Slot, SlotRange, SlotSet},
};
use node_store::keyspace::Keyspace;

pub(super) use self::forward::is_redirection;
pub(crate) use self::{everyone::Postponed, plan::encode, upstream::Upstreams};
use self::{
    plan::{Join, Request, Subrequest, Target},
    spans::{APART, together},
    written::Written,
};
use super::{
    execute::{Admission, NO_SWAP},
    routed::Routed,
    session::{Replies, Session},
    worker::Worker,
};
use crate::{
    limits::{RUN_BYTES_MAX, RUN_REPLY_BYTES, RUN_REQUESTS_FIRST, RUN_REQUESTS_MAX},
    parts::failure::Failure,
    serving::{monitor::Source, transaction},
};

/// The state of a client of the proxy.
pub(crate) struct Proxied {
    run: Vec<Request>,
    run_bytes: usize,
    /// The slots of the requests in the run that span several.
    spanned: SlotSet,
    /// How many requests the next run may have.
    requests_max: usize,
    written: Written,
}

impl Default for Proxied {
    fn default() -> Self {
        Self {
            run: Vec::new(),
            run_bytes: 0,
            spanned: SlotSet::new(),
            requests_max: RUN_REQUESTS_FIRST,
            written: Written::default(),
        }
    }
}

/// How a request is handled.
enum Plan {
    /// This node answers.
    Here,
    /// It fails here, wherever its keys are.
    Fail,
    /// It is queued for EXEC.
    Queue,
    /// Other nodes answer it. If it is `alone`, no other request may share its run.
    Forward { request: Request, alone: bool },
    /// It is refused.
    No(Failure),
}

const WATCHES_SEVERAL: &str = "ERR a transaction with watched keys takes only keys of one shard when it goes through the proxy. Give them the \
     same {hash tag}, or run the region as one shard.";
const NOT_ON_KEYS: &str =
    "ERR a transaction on keys of another node takes only commands on keys when it goes through the proxy";
pub(super) const OF_ALL_SHARDS: &str = "ERR a command on all keys is not allowed in a transaction through the proxy while the region has several \
     shards. Send it outside the transaction.";

impl Proxied {
    /// Creates the state of an errand, whose replies are all held at once anyway.
    pub(super) fn of_errand() -> Self {
        Self { requests_max: RUN_REQUESTS_MAX, ..Self::default() }
    }

    /// Returns whether any request waits to be forwarded.
    pub(super) fn has_run(&self) -> bool {
        !self.run.is_empty()
    }

    /// Returns whether the run is a request that asks to wait. Such a request is alone in its run.
    pub(super) fn may_wait(&self) -> bool {
        matches!(&self.run[..], [request] if request.waits_until().is_some() || matches!(request.join, Join::Waited(_)))
    }

    /// Takes the requests to forward next. Some may stay after a run that was cut short.
    fn take_run(&mut self) -> Vec<Request> {
        self.run_bytes = 0;
        let rest = self.run.split_off(self.requests_max.min(self.run.len()));
        std::mem::replace(&mut self.run, rest)
    }

    /// Fits the next run to the size of the last one's replies. All replies of a run are held at once.
    fn note_replies(&mut self, requests: usize, bytes: usize) {
        let fitting = RUN_REPLY_BYTES * requests / bytes.max(1);
        let tried = self.requests_max.max(RUN_REQUESTS_FIRST * requests);
        self.requests_max = fitting.min(tried).clamp(1, RUN_REQUESTS_MAX);
    }

    /// Returns whether a request fits into the current run.
    fn has_room(&self, request: &Request, alone: bool) -> bool {
        let is_full = self.run.len() >= self.requests_max || self.run_bytes + request.size() > RUN_BYTES_MAX;
        let mut slots = request.subrequests.iter().flat_map(Subrequest::slots);
        let follows_span = !self.spanned.is_empty() && slots.any(|slot| self.spanned.contains(slot));
        // Nothing follows a request that has to be alone.
        self.run.last().is_none_or(|last| !(alone || is_full || follows_span || last.is_alone()))
    }

    /// Adds a request to the run.
    fn push(&mut self, request: Request) {
        if self.run.is_empty() {
            self.spanned = SlotSet::new();
        }
        if request.whole.is_some() {
            self.spanned.extend(request.subrequests.iter().flat_map(Subrequest::slots));
        }
        self.run_bytes += request.size();
        request.join_run(&mut self.run);
    }
}

impl Worker {
    /// Decides about a request of a client of the proxy. Returns `None` if this node executes it like any other.
    #[cold]
    pub(super) fn admit_proxied(
        &self,
        session: &mut Session,
        command: &'static Command,
        args: Args<'_>,
        writes: bool,
        routed: &Routed<'_>,
    ) -> Option<Admission> {
        let plan = self.plan(session, command, args, writes, routed);
        if session.tracking.is_some() {
            self.track(session, (command, args), matches!(plan, Plan::Forward { .. }));
        }
        let proxied = session.proxied.as_mut()?;
        match plan {
            Plan::Forward { request, alone } if proxied.has_room(&request, alone) => {
                proxied.push(request.answering(session.replies == Replies::On));
                if command.id == CommandId::Exec {
                    for (command, args) in transaction::queued(session).chain([(command, args)]) {
                        self.server.show(session, command, args, Source::Forwarded);
                    }
                    transaction::forget(session);
                }
                self.server.show_request(session, command, args, Source::Forwarded);
                session.client.note_command(command.id);
                (session.wait.asked, session.caching) = (None, None);
                session.replies = session.replies.after_command();
                Some(Admission::Forwarded)
            }
            _ if proxied.has_run() => Some(Admission::BehindRun),
            Plan::Forward { .. } => unreachable!("an empty run has room"),
            Plan::Here => {
                if writes && routed.leads() {
                    let map = routed.map();
                    let own = map.shard_of(self.server.cluster.me).map(|(shard, _)| shard);
                    proxied.written.note_done(&map, own, self.server.clock.now().wall);
                }
                None
            }
            Plan::Queue if command.is(Flags::NO_MULTI) => {
                Some(Admission::No(Failure::text("ERR Command not allowed inside a transaction")))
            }
            Plan::Queue | Plan::Fail => Some(Admission::Yes),
            Plan::No(failure) => Some(Admission::No(failure)),
        }
    }

    /// Returns the reply to a GET of a hot key, unless it has to be forwarded, or runs here anyway.
    fn answer_hot_key(&self, session: &Session, key: &[u8], routed: &Routed<'_>) -> Option<Vec<u8>> {
        let (server, slot, run) = (&self.server, Slot::of(key), &session.proxied.as_ref()?.run);
        // A copy may be older than an invalidation that the client has had.
        let copied = server.copies.find(slot, key).filter(|_| session.tracking.is_none())?;
        // It must not overtake a request on its slot.
        if run.iter().flat_map(|request| &request.subrequests).any(|subrequest| subrequest.may_concern(slot)) {
            return None;
        }
        let (mut bytes, now) = (Vec::new(), server.clock.now());
        let mut reply = Reply::new(&mut bytes, session.protocol);
        if !routed.serves([key], false) {
            copied.answer(server.config.hotkeys.proxy_max_age, now, &mut reply);
        } else if !run.is_empty() && !server.scripts.is_any_long() {
            Keyspace::new(&server.store, now).with(key, |mut key| match key.read_string() {
                Ok(found) => reply.bulk_or_null(found.map(|found| found.value)),
                Err(error) => reply.error(error),
            });
        }
        (!bytes.is_empty()).then_some(bytes)
    }

    fn plan(
        &self,
        session: &mut Session,
        command: &'static Command,
        args: Args<'_>,
        writes: bool,
        routed: &Routed<'_>,
    ) -> Plan {
        if command.id == CommandId::Swapdb {
            return Plan::No(Failure::text(NO_SWAP));
        }
        if transaction::queues(session, command) {
            return Plan::Queue;
        }
        let alone = |request| Plan::Forward { request, alone: true };
        match command.id {
            CommandId::Exec => {
                let keys = transaction::queued(session).flat_map(|(command, args)| command.keys_of(args));
                let slots: Vec<_> = keys.map(Slot::of).collect();
                if let Some(proxied) = session.proxied.as_mut().filter(|_| writes) {
                    proxied.written.note(slots);
                }
                return self.plan_transaction(session, writes, routed);
            }
            CommandId::Watch if !transaction::is_open(session) => return alone(Request::watch(command.keys_of(args))),
            CommandId::Watch => return Plan::Fail,
            CommandId::CacheLargest | CommandId::CacheKeys => return Plan::Here,
            CommandId::Get if let Some(reply) = self.answer_hot_key(session, &args[1], routed) => {
                return Plan::Forward { request: Request::answered(reply), alone: false };
            }
            CommandId::Wait | CommandId::RegionWait | CommandId::RegionAwait => {
                return Request::wait(command, args).map_or(Plan::Here, alone);
            }
            CommandId::RegionToken | CommandId::RegionReleased => {
                return alone(Request::everywhere(command, args, Join::Tokens, &routed.map()));
            }
            CommandId::ScriptExists | CommandId::ScriptFlush | CommandId::ScriptKill | CommandId::ScriptLoad => {
                let join = self.manage_scripts(command, args, routed.is_replica());
                return alone(Request::everywhere(command, args, join, &routed.map()));
            }
            // A function would reach the others by itself, but perhaps after the next FCALL.
            CommandId::FunctionDelete
            | CommandId::FunctionFlush
            | CommandId::FunctionLoad
            | CommandId::FunctionRestore => {
                return alone(Request::everywhere(command, args, Join::Same, &routed.map()));
            }
            CommandId::FunctionKill => return alone(Request::everywhere(command, args, Join::AnyDone, &routed.map())),
            CommandId::FunctionDump | CommandId::FunctionList if routed.is_replica() => {
                return alone(Request::on_slot(SlotRange::ALL.first, args, false));
            }
            CommandId::Info if args.len() != 2 || !args[1].eq_ignore_ascii_case(b"keyspace") => return Plan::Here,
            id if id == CommandId::Info || command.is(Flags::ALL_KEYS) => {
                return alone(Request::survey(command, args, session.database));
            }
            _ if let Some(request) = self.ask_everyone(session, command, args) => return alone(request),
            _ => {}
        }
        let keys = command.keys_of(args);
        if let Some(proxied) = session.proxied.as_mut().filter(|_| writes) {
            proxied.written.note(keys.clone().map(Slot::of));
        }
        let is_here = match keys.clone().next() {
            None => !is_script(command) || routed.leads(),
            Some(_) => !session.has_run() && routed.serves(keys, writes),
        };
        if is_here {
            return Plan::Here;
        }
        let forward = |request: Request| Plan::Forward { alone: request.waits_until().is_some(), request };
        self.request(session, command, args, writes, routed).map_or_else(Plan::No, forward)
    }

    /// Returns the request for a command on keys, or for a script.
    fn request(
        &self,
        session: &Session,
        command: &'static Command,
        args: Args<'_>,
        writes: bool,
        routed: &Routed<'_>,
    ) -> Result<Request, Failure> {
        if command.group == Group::Cache {
            return Request::of_cache(command, args);
        }
        let at_owner = |slot| {
            if is_script(command) {
                let args = self.script_request(command, args, session.database);
                let subrequest = Subrequest::new(Target::Slot(slot), args.as_args(), writes);
                let subrequest = subrequest.on_behalf(session.login.of_script(), args.as_args());
                Request::new(vec![subrequest.within(session.database)], Join::One)
            } else if command.is(Flags::BLOCKING) {
                let left = |until: Duration| until.saturating_sub(self.server.clock.now().monotonic);
                Request::blocking(slot, command, args, session.wait.blocked_until().map(left), &session.client)
            } else {
                Request::on_slot(slot, args, writes)
            }
        };
        let mut slots = command.keys_of(args).map(Slot::of);
        let first = slots.next().unwrap_or(SlotRange::ALL.first);
        if slots.all(|slot| slot == first) {
            return Ok(at_owner(first));
        }
        match together(command.keys_of(args), &routed.map()) {
            Some(slots) => Ok(at_owner(first).spanning(slots, command, args)),
            None => Request::split(command, args)?.ok_or(Failure::text(APART)),
        }
    }

    /// Plans EXEC. It runs here if all its keys are here, and otherwise on the nodes of its keys.
    fn plan_transaction(&self, session: &Session, writes: bool, routed: &Routed<'_>) -> Plan {
        if !transaction::can_execute(session) {
            return Plan::Fail;
        }
        let (queued, mut watched) = (transaction::queued(session), transaction::watched(session).map(|(key, _)| key));
        if transaction::queued_flags(session).contains(Flags::ALL_KEYS) && routed.map().owners().nth(1).is_some() {
            return Plan::No(Failure::text(OF_ALL_SHARDS));
        }
        let has_primary = routed.leads() || !queued.clone().any(|(command, _)| finds_keys(command));
        let keys = queued.flat_map(|(command, args)| command.keys_of(args));
        if has_primary && routed.serves(keys.chain(watched.clone()), writes) {
            return Plan::Here;
        }
        match self.transaction_request(session, writes, routed) {
            Ok(Some(request)) if watched.next().is_some() && request.subrequests.len() > 1 => {
                Plan::No(Failure::text(WATCHES_SEVERAL))
            }
            Ok(Some(request)) => Plan::Forward { alone: request.is_alone(), request },
            Ok(None) => Plan::No(Failure::text(NOT_ON_KEYS)),
            Err(failure) => Plan::No(failure),
        }
    }

    /// Returns the request for EXEC; `None` if a command concerns this node or this connection.
    fn transaction_request(
        &self,
        session: &Session,
        writes: bool,
        routed: &Routed<'_>,
    ) -> Result<Option<Request>, Failure> {
        use CommandId as C;
        let (mut selects, mut finders) = (None, Vec::<Option<(ArgsBuf, Database)>>::new());
        let mut later = Vec::new();
        for (place, (command, args)) in transaction::queued(session).enumerate() {
            if let Some(request) = self.ask_everyone(session, command, args) {
                later.push((place, request));
                // The owner gets a command that only keeps the place.
                finders.push(Some((["PING"].into_iter().collect(), Database::FIRST)));
                continue;
            }
            if !runs_anywhere(command) && !finds_keys(command) && command.keys_of(args).next().is_none() {
                return Ok(None);
            }
            if command.id == C::Select {
                selects = Database::parse(&args[1]).or(selects);
            }
            let database = selects.unwrap_or(session.database);
            let args = || if is_script(command) { self.script_request(command, args, database) } else { args.into() };
            finders.push(finds_keys(command).then(|| (args(), database)));
        }
        let queued = transaction::queued(session).zip(&finders).map(|((command, args), finder)| match finder {
            Some((args, database)) => (command, args.as_args(), *database),
            None => (command, args, Database::FIRST),
        });
        let request = Request::transaction(
            queued,
            transaction::watched(session),
            session.login.of_script(),
            writes,
            &routed.map(),
        )?;
        Ok(Some(Request { selects, later, ..request }))
    }
}

/// Returns whether a command without keys may be part of a transaction at another node.
pub(super) fn runs_anywhere(command: &Command) -> bool {
    use CommandId as C;
    matches!(command.id, C::Ping | C::Echo | C::Time | C::Select | C::Unwatch | C::Publish | C::Spublish)
}

/// Returns whether a command finds keys by itself, so that it needs a primary and the client's database.
fn finds_keys(command: &Command) -> bool {
    is_script(command) || command.is(Flags::ALL_KEYS)
}

/// Returns whether a command runs a script or a function, which may touch keys that the request does not name.
fn is_script(command: &Command) -> bool {
    command.is(Flags::NO_MANDATORY_KEYS)
}

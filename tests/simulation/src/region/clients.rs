//! Clients: how they send requests and handle replies.
//!
//! Each client has one request in progress. It follows redirections, repeats requests that were certainly refused, and
//! counts a request as lost if its node ends or does not answer for [`ANSWER_MAX`]. Such a write may have been executed
//! or not. In a single region with faults, a `WAIT 1` follows each write, and only writes that it confirms are
//! promised. In a world the requests are those of the shared load, and the world is told their replies.

use std::{rc::Rc, time::Duration};

use clock::Stamp;
use node_protocol::{
    resp::Value,
    slot::{Slot, SlotSet},
};
use rand::RngExt;
use scenario::{
    history::ClientId,
    linearizable::Action,
    load::{self, Failure, Node, Reply, Route},
    members::is_answer,
};

use super::{Event, Region, What, commands::Parsed, process::Turn, raft::ProcessId, waits::Waiting};
use crate::names;

/// The keys of a single region, each in a slot of its own.
pub(crate) const KEYS: [&[u8]; 4] = [b"alpha", b"beta", b"gamma", b"delta"];
/// How many clients a single region has.
pub(super) const CLIENTS: usize = 4;
/// How long a client waits for a reply.
const ANSWER_MAX: Duration = Duration::from_millis(300);
/// How long `WAIT` waits.
const WAIT_MAX: Duration = Duration::from_millis(200);
/// The pause between two checks of a `WAIT`, at most.
const WAIT_EVERY_MS: u64 = 10;
/// The pause between two checks of a wait for other regions, at most.
const AWAIT_EVERY_MS: u64 = 30;
/// The pause before a client repeats a request, at most, and before it sends a new one.
const AGAIN_MS: u64 = 12;
const NEXT_MS: u64 = 60;

/// A command of a client.
#[derive(Clone, Debug)]
pub(crate) enum Command {
    Get,
    Set(u64),
    Increment,
    Delete,
    /// A request of the shared load. The key is its hash tag.
    Load(Rc<Parsed>),
}

impl Command {
    pub(crate) fn writes(&self) -> bool {
        match self {
            Self::Load(parsed) => parsed.writes(),
            other => !matches!(other, Self::Get),
        }
    }

    /// Returns which node may answer.
    pub(super) fn route(&self) -> Route {
        if let Self::Load(parsed) = self { parsed.request.route } else { Route::Primary }
    }
}

/// A request on its way.
#[derive(Clone, Debug)]
pub(crate) struct Request {
    pub(crate) client: usize,
    /// The number of this attempt among all.
    pub(crate) attempt: u64,
    pub(crate) key: &'static [u8],
    pub(crate) command: Command,
    /// When the request was first held, in local time of the node.
    pub(crate) held_since: Option<Duration>,
    /// Its wait for other regions, once that has begun.
    pub(crate) waiting: Option<Box<Waiting>>,
}

/// The result of a request at a node.
#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    /// The request waits since this local time.
    Held(Duration),
    /// It waits for other regions.
    NotYet(Box<Waiting>),
    /// Another node owns the slot.
    Elsewhere(usize),
    /// The node cannot serve this now.
    Refused,
    /// The client does not learn whether the request was executed.
    Lost,
    Read(Option<u64>),
    Written(u64, Stamp),
    /// A delete, and whether the key existed.
    Changed(bool, Stamp),
    /// The reply to a request of the shared load; for a flush, with the slots of the node.
    Replied(Value, Option<SlotSet>),
    /// Whether a replica has the write.
    Replicated(bool),
}

/// A client.
#[derive(Default)]
pub(crate) struct Client {
    pub(super) under_way: Option<UnderWay>,
    pub(super) at: usize,
}

#[derive(Clone, Debug)]
pub(super) struct UnderWay {
    pub(super) request: Request,
    sent_to: ProcessId,
    pub(super) called: Duration,
    /// The result of the write, while `WAIT` is in progress.
    answered: Option<Action>,
}

impl Region {
    /// Sends a new request, unless the client still waits for a reply or the run is over.
    pub(crate) fn ask(&mut self, client: usize) {
        if self.clients[client].under_way.is_some() || self.is_over {
            return;
        }
        let (key, command) = self.choose();
        let at = self.random.random_range(0..self.processes.len());
        self.begin_request(client, key, command, at);
    }

    /// Sends a request of the shared load. Its reply appears in `replies`.
    pub(crate) fn submit(&mut self, client: usize, request: load::Request) {
        self.clients.resize_with(self.clients.len().max(client + 1), Client::default);
        let (slot, tag) = (names::slot(request.key.number), names::tag(request.key.number));
        let holders = self.holders(slot);
        let at = match request.route {
            Route::Node(Node(at)) | Route::Tracking(Node(at)) => at as usize,
            // Clients that do not know the owner try the nodes that must not answer.
            _ if self.random.random_ratio(1, 3) => self.random.random_range(0..self.processes.len()),
            Route::AnyCopy => holders[self.random.random_range(0..holders.len())],
            Route::Primary | Route::Proxy => holders[0],
        };
        let parsed = Parsed::new(request, (ClientId(client as u16), self.now), self.broken);
        self.begin_request(client, tag.as_bytes(), Command::Load(Rc::new(parsed)), at);
    }

    fn begin_request(&mut self, client: usize, key: &'static [u8], command: Command, at: usize) {
        let request = Request { client, attempt: 0, key, command, held_since: None, waiting: None };
        let under_way =
            UnderWay { request, sent_to: (0, self.processes[0].node.run), called: self.now, answered: None };
        self.clients[client] = Client { under_way: Some(under_way), at };
        self.try_at(client, at);
    }

    /// Describes the requests that have no reply yet.
    pub(crate) fn describe_requests(&self) -> String {
        let open =
            self.clients.iter().filter_map(|client| Some((client.at, &client.under_way.as_ref()?.request.command)));
        let describe = |(at, command): (usize, &Command)| match command {
            Command::Load(parsed) => format!("\nat {at}: {:?}", parsed.request),
            other => format!("\nat {at}: {other:?}"),
        };
        open.map(describe).collect()
    }

    /// Returns the request in progress, if it is still this attempt.
    fn under_way(&self, client: usize, attempt: u64) -> Option<&UnderWay> {
        self.clients[client].under_way.as_ref().filter(|one| one.request.attempt == attempt)
    }

    /// Repeats the request in progress, if it is still this attempt.
    pub(crate) fn try_again(&mut self, client: usize, attempt: u64) {
        if self.under_way(client, attempt).is_some() {
            self.try_at(client, self.clients[client].at);
        }
    }

    /// Repeats the request after a pause. Replies to earlier attempts are ignored.
    fn pause(&mut self, client: usize) {
        self.attempts += 1;
        let attempt = self.attempts;
        if let Some(under_way) = &mut self.clients[client].under_way {
            under_way.request.attempt = attempt;
            self.after_ms(AGAIN_MS, Event::TryAgain(client, attempt));
        }
    }

    fn try_at(&mut self, client: usize, at: usize) {
        self.attempts += 1;
        let process = &self.processes[at];
        let (sent_to, is_up) = ((at, process.node.run), process.is_up);
        let Some(under_way) = &mut self.clients[client].under_way else { return };
        under_way.request.attempt = self.attempts;
        under_way.sent_to = sent_to;
        let request = under_way.request.clone();
        if is_up {
            self.after_ms(3, Event::For(sent_to.0, sent_to.1, What::Request(request)));
            self.after(ANSWER_MAX, Event::Patience(client, self.attempts));
        } else if matches!(request.command.route(), Route::Node(_)) {
            self.after_ms(3, Event::Answer(client, self.attempts, Outcome::Refused));
        } else {
            // The node does not accept the connection.
            self.clients[client].at = self.random.random_range(0..self.processes.len());
            self.pause(client);
        }
    }

    /// Gives up a request without a reply, or whose connection has ended. It may have been executed.
    pub(crate) fn lose(&mut self, client: usize, attempt: u64) {
        let Some(under_way) = self.under_way(client, attempt) else { return };
        let action = match (under_way.answered, &under_way.request.command) {
            (Some(action), _) => Some(action),
            (None, Command::Set(value)) => Some(Action::Set(*value)),
            (None, Command::Increment) => Some(Action::Increment(None)),
            (None, Command::Delete) => Some(Action::Delete(None)),
            (None, _) => None,
        };
        self.end(client, action, Outcome::Lost, false);
    }

    /// Tells all clients that wait for this process that it has ended.
    pub(crate) fn lose_all_at(&mut self, pid: ProcessId) {
        for client in 0..self.clients.len() {
            if let Some(one) = self.clients[client].under_way.as_ref().filter(|one| one.sent_to == pid) {
                self.lose(client, one.request.attempt);
            }
        }
    }

    /// Begins to handle a request at a node.
    pub(crate) fn request(&mut self, index: usize, request: Request) {
        let length = Duration::from_micros(self.random.random_range(0..4_000));
        let process = &mut self.processes[index];
        process.turns_until = process.turns_until.max(self.now + length);
        let (run, turn) = (process.node.run, process.begin_turn(request, process.clock.at(self.now)));
        self.after(length, Event::For(index, run, What::Turn(Box::new(turn))));
    }

    /// Finishes handling a request.
    pub(crate) fn turn(&mut self, index: usize, turn: Turn) {
        let process = &mut self.processes[index];
        let (end, run) = (process.clock.at(self.now).monotonic, process.node.run);
        let outcome = process.end_turn(&turn, end);
        let mut request = turn.request;
        self.written.extend(process.wrote.drain(..).map(|written| (index, written)));
        if self.make.is_single && request.command.writes() {
            self.keep_mark(self.processes[index].store.last_stamp());
        }
        match outcome {
            Outcome::Held(since) => {
                request.held_since.get_or_insert(since);
                self.after(Duration::from_millis(3), Event::For(index, run, What::Request(request)));
            }
            Outcome::NotYet(mut waiting) => {
                self.ask_owners(index, &mut waiting);
                request.waiting = Some(waiting);
                self.after_ms(AWAIT_EVERY_MS, Event::For(index, run, What::Request(request)));
            }
            outcome => {
                self.note_answer(index, &request, &outcome);
                self.after_ms(3, Event::Answer(request.client, request.attempt, outcome));
            }
        }
    }

    /// Records in the trace and for the invariants that a node has executed a request.
    fn note_answer(&mut self, index: usize, request: &Request, outcome: &Outcome) {
        match (outcome, &request.command) {
            (Outcome::Replied(value, flushed), Command::Load(parsed)) => {
                note!(
                    self,
                    "{index} {:?} in {}: {}",
                    parsed.request.commands,
                    parsed.request.key.database,
                    brief(value)
                );
                if let Some(flushed) = flushed {
                    self.answered_by.extend(flushed.iter().map(|slot| (index, slot)));
                } else if parsed.request.route != Route::AnyCopy && parsed.request.commands[0][0] != "REGION" {
                    // A client may have given up while the process was stopped. Then the result of a read does not
                    // count, and neither does the refusal of a write.
                    let has_written = parsed.writes() && !matches!(value, Value::Error(_));
                    let counts = has_written || self.under_way(request.client, request.attempt).is_some();
                    self.answered_by.extend(counts.then_some((index, Slot::of(request.key))));
                }
            }
            (Outcome::Read(_) | Outcome::Written(..) | Outcome::Changed(..), command) => {
                note!(self, "{index} {command:?} {}: {outcome:?}", request.key.escape_ascii());
            }
            _ => {}
        }
    }

    /// Handles a reply.
    pub(crate) fn answered(&mut self, client: usize, attempt: u64, outcome: Outcome) {
        let Some(under_way) = self.under_way(client, attempt) else { return };
        let (command, answered) = (&under_way.request.command, under_way.answered);
        match outcome {
            Outcome::Elsewhere(_) | Outcome::Refused if matches!(command.route(), Route::Node(_)) => {
                self.end(client, None, Outcome::Refused, false);
            }
            Outcome::Elsewhere(to) => {
                self.clients[client].at = to;
                self.pause(client);
            }
            Outcome::Refused | Outcome::Held(_) | Outcome::NotYet(_) => self.pause(client),
            Outcome::Replied(..) => self.end(client, None, outcome, true),
            Outcome::Lost => self.lose(client, attempt),
            Outcome::Read(value) => self.end(client, Some(Action::Read(value)), outcome, true),
            Outcome::Replicated(is_replicated) => self.end(client, answered, outcome, is_replicated),
            Outcome::Written(value, stamp) if matches!(command, Command::Increment) => {
                self.wrote(client, Action::Increment(Some(value)), stamp, outcome);
            }
            Outcome::Written(value, stamp) => self.wrote(client, Action::Set(value), stamp, outcome),
            Outcome::Changed(was_there, stamp) => self.wrote(client, Action::Delete(Some(was_there)), stamp, outcome),
        }
    }

    fn wrote(&mut self, client: usize, action: Action, stamp: Stamp, outcome: Outcome) {
        let Some(under_way) = &mut self.clients[client].under_way else { return };
        if !self.is_stormy {
            return self.end(client, Some(action), outcome, true);
        }
        under_way.answered = Some(action);
        let (attempt, (index, run)) = (under_way.request.attempt, under_way.sent_to);
        let until = self.now + WAIT_MAX;
        self.after_ms(3, Event::For(index, run, What::Wait { client, attempt, stamp, until }));
        self.after(ANSWER_MAX, Event::Patience(client, attempt));
    }

    /// Handles `WAIT 1` at a node.
    pub(crate) fn wait(&mut self, index: usize, client: usize, attempt: u64, stamp: Stamp, until: Duration) {
        let process = &self.processes[index];
        let local = process.clock.at(self.now).monotonic;
        let has_it = process.is_replicated(stamp.time, local) || process.confirms_anyway(stamp.time, local);
        let is_replicated = process.store.origin() == stamp.origin && has_it;
        if is_replicated {
            self.check_confirmed(index);
        }
        if is_replicated || self.now > until {
            self.after_ms(3, Event::Answer(client, attempt, Outcome::Replicated(is_replicated)));
        } else {
            self.soon(index, WAIT_EVERY_MS, What::Wait { client, attempt, stamp, until });
        }
    }

    /// Ends a request. `action` is what may have been executed, and `is_promised` says whether it must not be lost.
    fn end(&mut self, client: usize, action: Option<Action>, outcome: Outcome, is_promised: bool) {
        let Some(under_way) = self.clients[client].under_way.take() else { return };
        if !self.load.is_of_registers() {
            let reply = match outcome {
                Outcome::Replied(value @ Value::Error(_), _) if !is_answer(&value) => {
                    Err(Failure::Refused(brief(&value)))
                }
                Outcome::Replied(value, flushed) => {
                    Ok(Reply { value, node: Node(under_way.sent_to.0 as u64), flushed })
                }
                Outcome::Refused => Err(Failure::Refused("not at this node".to_owned())),
                _ => Err(Failure::Unknown("no answer".to_owned())),
            };
            return self.replies.push((client, reply));
        }
        if let Some(action) = action {
            self.history.note(under_way.request.key, under_way.called, is_promised.then_some(self.now), action);
        }
        self.after_ms(NEXT_MS, Event::Ask(client));
    }
}

/// Formats a reply for the trace.
fn brief(value: &Value) -> String {
    match value {
        Value::Simple(text) | Value::Error(text) | Value::Bulk(text) => text.escape_ascii().to_string(),
        Value::Array(values) => format!("[{}]", values.iter().map(brief).collect::<Vec<_>>().join(", ")),
        other => format!("{other:?}"),
    }
}

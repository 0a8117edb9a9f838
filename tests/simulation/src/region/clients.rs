//! Clients: how they send requests and handle replies.
//!
//! Each client has one request in progress. It follows redirections, repeats requests that were certainly refused, and
//! counts a request as lost if its node ends or does not answer for [`ANSWER_MAX`]. Such a write may have been executed
//! or not. In a single region with faults, a `WAIT 1` follows each write, and only writes that it confirms are
//! promised. `load` decides which requests clients send.

use std::time::Duration;

use clock::Stamp;
use node_core::slot::Slot;
use rand::RngExt;
use scenario::linearizable::Action;

use super::{Event, Region, What, load::Load, process::Turn, raft::ProcessId};

/// The keys of a single region, each in a slot of its own.
pub(crate) const KEYS: [&[u8]; 4] = [b"alpha", b"beta", b"gamma", b"delta"];
/// How many clients there are.
pub(crate) const CLIENTS: usize = 4;
/// How long a client waits for a reply.
const ANSWER_MAX: Duration = Duration::from_millis(300);
/// How long `WAIT` waits.
const WAIT_MAX: Duration = Duration::from_millis(200);
/// The pause between two checks of a `WAIT`, at most.
const WAIT_EVERY_MS: u64 = 10;
/// The pause between two checks whether a token is reached, at most.
const AWAIT_EVERY_MS: u64 = 10;
/// The pause before a client repeats a request, at most, and before it sends a new one.
const AGAIN_MS: u64 = 12;
const NEXT_MS: u64 = 60;

/// A command of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Command {
    Get,
    Set(u64),
    SetFor(u64, Duration),
    Increment,
    Delete,
    Expire(Duration),
    /// `FLUSHALL`; the key is ignored.
    Flush,
    /// `GET` of a value that was written in another region, after the region has reached this stamp.
    Follow(u64, Stamp),
}

impl Command {
    pub(crate) const fn writes(self) -> bool {
        !matches!(self, Self::Get | Self::Follow(..))
    }
}

/// A request on its way.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Request {
    pub(crate) client: usize,
    /// The number of this attempt among all.
    pub(crate) attempt: u64,
    pub(crate) key: &'static [u8],
    pub(crate) command: Command,
    /// When the request was first held, in local time of the node.
    pub(crate) held_since: Option<Duration>,
}

/// The result of a request at a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The request waits since this local time.
    Held(Duration),
    /// The token that it waits for is not reached yet.
    NotYet,
    /// Another node owns the slot.
    Elsewhere(usize),
    /// The node cannot serve this now.
    Refused,
    /// The client does not learn whether the request was executed.
    Lost,
    Read(Option<u64>),
    Written(u64, Stamp),
    /// A delete or a change of an expiry, and whether the key existed.
    Changed(bool, Stamp),
    /// The node has flushed all its slots.
    Flushed(Stamp),
    /// Whether a replica has the write.
    Replicated(bool),
}

/// A client.
#[derive(Default)]
pub(crate) struct Client {
    pub(super) under_way: Option<UnderWay>,
    pub(super) at: usize,
    /// Set if the client belongs to another region: it has come with a token, and leaves after its read.
    pub(super) guest: Option<u16>,
    /// How many values it has written.
    pub(super) values: u32,
}

#[derive(Clone, Copy, Debug)]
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
        let (key, command) = self.choose(client);
        self.begin_request(client, key, command);
    }

    pub(super) fn begin_request(&mut self, client: usize, key: &'static [u8], command: Command) {
        let request = Request { client, attempt: 0, key, command, held_since: None };
        let under_way =
            UnderWay { request, sent_to: (0, self.processes[0].node.run), called: self.now, answered: None };
        self.clients[client].under_way = Some(under_way);
        self.clients[client].at = self.random.random_range(0..self.processes.len());
        self.try_at(client, self.clients[client].at);
    }

    /// Repeats the request in progress, if it is still this attempt.
    pub(crate) fn try_again(&mut self, client: usize, attempt: u64) {
        if self.clients[client].under_way.is_some_and(|one| one.request.attempt == attempt) {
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
        let request = under_way.request;
        if is_up {
            self.after_ms(3, Event::For(sent_to.0, sent_to.1, What::Request(request)));
            self.after(ANSWER_MAX, Event::Patience(client, request.attempt));
        } else {
            // The node does not accept the connection.
            self.clients[client].at = self.random.random_range(0..self.processes.len());
            self.pause(client);
        }
    }

    /// Gives up a request without a reply, or whose connection has ended. It may have been executed.
    pub(crate) fn lose(&mut self, client: usize, attempt: u64) {
        let Some(under_way) = self.clients[client].under_way.filter(|one| one.request.attempt == attempt) else {
            return;
        };
        let action = match (under_way.answered, under_way.request.command) {
            (Some(action), _) => Some(action),
            (None, Command::Set(value)) => Some(Action::Set(value)),
            (None, Command::Increment) => Some(Action::Increment(None)),
            (None, Command::Delete) => Some(Action::Delete(None)),
            (None, _) => None,
        };
        self.end(client, action, Outcome::Lost, false);
    }

    /// Tells all clients that wait for this process that it has ended.
    pub(crate) fn lose_all_at(&mut self, pid: ProcessId) {
        for client in 0..self.clients.len() {
            if let Some(one) = self.clients[client].under_way.filter(|one| one.sent_to == pid) {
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
    pub(crate) fn turn(&mut self, index: usize, turn: &Turn) {
        let process = &mut self.processes[index];
        let (end, run) = (process.clock.at(self.now).monotonic, process.node.run);
        let outcome = process.end_turn(turn, end);
        let mut request = turn.request;
        if let Some(wrote) = process.wrote.take() {
            if self.make.is_single {
                self.keep_mark(wrote.time());
            }
            self.note_write(index, request.client, wrote);
        }
        match outcome {
            Outcome::Held(since) => {
                request.held_since.get_or_insert(since);
                self.after(Duration::from_millis(3), Event::For(index, run, What::Request(request)));
            }
            Outcome::NotYet => self.after_ms(AWAIT_EVERY_MS, Event::For(index, run, What::Request(request))),
            outcome => {
                if matches!(outcome, Outcome::Read(_) | Outcome::Written(..) | Outcome::Changed(..)) {
                    // A client may have given up while the process was stopped. Then the result of the read does not
                    // count.
                    if request.command.writes() || self.waits_for(&request) {
                        self.answered_by.push((index, Slot::of(request.key)));
                    }
                    let key = String::from_utf8_lossy(request.key);
                    note!(self, "{index} {:?} {key}: {outcome:?}", request.command);
                }
                if matches!(outcome, Outcome::Flushed(_)) {
                    self.answers_flush(index);
                }
                self.after_ms(3, Event::Answer(request.client, request.attempt, outcome));
            }
        }
    }

    /// Returns whether the client still waits for this attempt.
    fn waits_for(&self, request: &Request) -> bool {
        self.clients[request.client].under_way.is_some_and(|one| one.request.attempt == request.attempt)
    }

    /// Handles a reply.
    pub(crate) fn answered(&mut self, client: usize, attempt: u64, outcome: Outcome) {
        let Some(under_way) = self.clients[client].under_way.filter(|one| one.request.attempt == attempt) else {
            return;
        };
        match (outcome, under_way.request.command) {
            (Outcome::Elsewhere(to), _) => {
                self.clients[client].at = to;
                self.pause(client);
            }
            (Outcome::Refused, Command::Flush) => {
                // The node may be a replica, which does not redirect a FLUSHALL.
                self.clients[client].at = self.random.random_range(0..self.processes.len());
                self.pause(client);
            }
            (Outcome::Refused | Outcome::Held(_) | Outcome::NotYet, _) => self.pause(client),
            (Outcome::Flushed(_), _) => self.end(client, None, outcome, true),
            (Outcome::Lost, _) => self.lose(client, attempt),
            (Outcome::Read(value), _) => self.end(client, Some(Action::Read(value)), outcome, true),
            (Outcome::Replicated(is_replicated), _) => self.end(client, under_way.answered, outcome, is_replicated),
            (Outcome::Written(value, stamp), Command::Increment) => {
                self.wrote(client, Action::Increment(Some(value)), stamp, outcome);
            }
            (Outcome::Written(value, stamp), _) => self.wrote(client, Action::Set(value), stamp, outcome),
            (Outcome::Changed(was_there, stamp), _) => {
                self.wrote(client, Action::Delete(Some(was_there)), stamp, outcome);
            }
        }
    }

    fn wrote(&mut self, client: usize, action: Action, stamp: Stamp, outcome: Outcome) {
        let Some(under_way) = &mut self.clients[client].under_way else { return };
        if !self.is_stormy || self.load != Load::Registers {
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
        match self.load {
            Load::Registers => {
                let returned = is_promised.then_some(self.now);
                if let Some(action) = action {
                    self.history.note(under_way.request.key, under_way.called, returned, action);
                }
            }
            Load::Kinds { .. } => self.record(client, &under_way, outcome),
        }
        if self.clients[client].guest.is_none() {
            self.after_ms(NEXT_MS * self.make.pace, Event::Ask(client));
        }
    }
}

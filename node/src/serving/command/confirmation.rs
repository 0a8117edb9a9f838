//! Commands that wait: WAIT for replicas, REGION WAIT for other regions, REGION AWAIT for the writes of another region.
//! [`Wait`] decides how far the writes have come; this file sleeps, and asks the owners of slots that have moved.
//!
//! WAIT and REGION WAIT wait for everything that this node has stamped so far, for any client. That includes the
//! client's own last write, which is all that is promised.
//!
//! REGION CONFIRM is the form in which one node asks another. It never asks further, and names the slots that its
//! answer is about.
//!
//! WAIT makes the feeds to replicas hurry, and their answers wake the waiting clients. Regions report what they have
//! seen with heartbeats, so clients that wait for regions check at intervals ([`REGION_RECHECK`]).

use std::time::Duration;

use clock::{RegionId, Time};
use node_protocol::{
    command_table::{Command, CommandId},
    number,
    resp::{Args, ArgsBuf},
    slot::SlotSet,
};
use node_store::{ParseTokenError, Reached, Token, Wait};
use tokio::time::{sleep, timeout};

use super::{Failure, words};
use crate::{
    limits::{PRIMARY_RECHECK, REGION_RECHECK},
    server::Server,
    serving::{session::Session, worker::Worker},
};

/// The wait of a client for replicas or regions.
#[derive(Clone, Debug)]
pub(crate) struct Confirmation {
    question: Question,
    wait: Wait,
    /// Whether another node asks, which looks after slots that have moved by itself.
    is_of_node: bool,
    /// In monotonic time; `None` if the client waits without a limit.
    deadline: Option<Duration>,
    began: Duration,
}

/// What a client waits for.
#[derive(Clone, Debug)]
pub(crate) enum Question {
    /// This many replicas have the writes.
    Replicas(usize),
    /// This many other regions have the writes.
    Regions(usize),
    /// This region has the writes. Only nodes ask that.
    Region(RegionId),
    /// Everything that the token stands for is here.
    Token(Token),
}

impl Confirmation {
    /// Returns whether a command may have to wait.
    pub(crate) fn is_for(command: &Command) -> bool {
        use CommandId as C;
        matches!(command.id, C::Wait | C::RegionWait | C::RegionAwait | C::RegionConfirm)
    }

    /// Begins the wait of a command at `now`. Returns `None` if there is nothing to wait for or the arguments are
    /// invalid.
    pub(crate) fn begin(
        server: &Server,
        session: &Session,
        command: &Command,
        args: Args<'_>,
        now: Duration,
    ) -> Option<Self> {
        let (question, timeout) = Question::parse(command.id, args).ok()?;
        let wait = match &question {
            Question::Replicas(count) => {
                let shared = server.cluster.replication()?;
                let mut wait = Wait::for_replicas(&server.store, session.cluster.gives);
                if wait.here(&server.store, |until| shared.replicated(until)).count() < *count {
                    // `now` may be earlier than this client's last write.
                    shared.followers.want(server.clock.now().monotonic);
                }
                wait
            }
            Question::Regions(_) | Question::Region(_) => Wait::for_regions(&server.store),
            Question::Token(token) => Wait::for_token(&server.store, token.clone()),
        };
        let is_of_node = command.id == CommandId::RegionConfirm;
        Some(Self { question, wait, is_of_node, began: now, deadline: (!timeout.is_zero()).then(|| now + timeout) })
    }

    /// Returns whether there is nothing left to wait for at `now`. A node that is no longer primary ends the wait.
    pub(crate) fn is_over(&mut self, server: &Server, now: Duration) -> bool {
        let enough = self.question.enough();
        let is_enough = if self.is_of_node {
            self.here(server).count() >= enough || self.wait.slots().is_empty() || !is_leased(server)
        } else {
            self.reached(server) >= enough && self.wait.answer().is_some()
        };
        is_enough || self.is_deposed(server) || self.deadline.is_some_and(|deadline| now >= deadline)
    }

    /// Waits until the result of [`is_over`](Self::is_over) may have changed.
    pub(crate) async fn until_over(&mut self, worker: &Worker, now: Duration) {
        let server = &*worker.server;
        let left = self.deadline.map(|deadline| deadline.saturating_sub(now));
        let replicas = server.cluster.replication().filter(|_| matches!(self.question, Question::Replicas(_)));
        let changed = replicas.as_ref().map(|shared| shared.followers.changed());
        if self.is_over(server, now) {
            return;
        }
        let enough = self.question.enough();
        // If both answers are enough, they name different regions.
        let has_to_ask =
            self.wait.answer().is_none_or(|answer| answer.count() < enough) || self.here(server).count() >= enough;
        if has_to_ask && !self.is_of_node && !self.wait.elsewhere().is_empty() {
            let answer = worker.confirm(&self.question, self.wait.elsewhere(), self.deadline).await;
            self.wait.handle_answer(&server.store, answer);
            if self.is_over(server, server.clock.now().monotonic) {
                return;
            }
            return sleep(REGION_RECHECK).await;
        }
        let most = left.unwrap_or(Duration::MAX);
        match changed {
            None if matches!(self.question, Question::Token(_)) => {
                server.links.until_next_look(now.saturating_sub(self.began), most).await;
            }
            None => sleep(most.min(REGION_RECHECK)).await,
            // A move may end the wait without a word of a replica.
            Some(changed) => _ = timeout(most.min(PRIMARY_RECHECK), changed).await,
        }
    }

    /// Returns how many replicas or regions have the writes; for a token, 1 if it is reached, else 0.
    pub(crate) fn reached(&mut self, server: &Server) -> usize {
        let reached = self.wait.reached(&server.store, |until| replicated(server, until));
        // Without a lease, the new primary may already have been chosen among replicas that lack the writes. Other
        // regions keep what they have.
        if is_leased(server) || matches!(self.question, Question::Regions(_)) { reached } else { 0 }
    }

    /// Returns the answer to another node, and the slots that it is about.
    pub(crate) fn confirmed(mut self, server: &Server) -> (Reached, SlotSet) {
        let reached = self.here(server);
        let serves = is_leased(server) && !self.is_deposed(server);
        (reached, if serves { self.wait.slots().clone() } else { SlotSet::new() })
    }

    fn here(&mut self, server: &Server) -> Reached {
        let reached = self.wait.here(&server.store, |until| replicated(server, until));
        match self.question {
            Question::Region(id) => reached.meet(Reached { regions: 1 << id.number(), most: 1 }),
            _ => reached,
        }
    }

    fn is_deposed(&self, server: &Server) -> bool {
        let is_idle = || server.cluster.replication().is_some_and(|shared| shared.progress.serving().is_none());
        self.wait.is_void(&server.store) || is_idle()
    }
}

fn replicated(server: &Server, until: Time) -> usize {
    server.cluster.replication().map_or(0, |shared| shared.replicated(until))
}

fn is_leased(server: &Server) -> bool {
    !server.cluster.is_enabled || server.cluster.has_lease(server.clock.uptime())
}

impl Question {
    /// Parses a command that waits. Also returns its timeout, which is zero for none.
    ///
    /// # Errors
    /// If an argument is invalid.
    pub(crate) fn parse(id: CommandId, args: Args<'_>) -> Result<(Self, Duration), Failure> {
        let (argument, timeout) = (&args[args.len() - 2], &args[args.len() - 1]);
        let is = |other, word| id == other || id == CommandId::RegionConfirm && words::is(&args[2], word);
        // A negative number counts as zero.
        let count = || number::parse_i64(argument).map(|count| usize::try_from(count).unwrap_or(0));
        let question = if is(CommandId::Wait, "replicas") {
            Self::Replicas(count().ok_or(Failure::NOT_AN_INTEGER)?)
        } else if is(CommandId::RegionWait, "regions") {
            Self::Regions(count().ok_or(Failure::NOT_AN_INTEGER)?)
        } else if id == CommandId::RegionConfirm && words::is(&args[2], "region") {
            let region = count().and_then(|number| RegionId::new(number.try_into().ok()?).ok());
            Self::Region(region.ok_or(Failure::NOT_AN_INTEGER)?)
        } else if is(CommandId::RegionAwait, "token") {
            let token = std::str::from_utf8(argument).map_err(|_| ParseTokenError::Invalid).and_then(str::parse);
            Self::Token(token.map_err(|error| Failure::from(format!("ERR {error}")))?)
        } else {
            return Err(Failure::SYNTAX);
        };
        let timeout = number::parse_i64(timeout);
        let timeout = timeout.ok_or(Failure::text("ERR timeout is not an integer or out of range"))?;
        let timeout = u64::try_from(timeout).map_err(|_| Failure::text("ERR timeout is negative"))?;
        Ok((question, Duration::from_millis(timeout)))
    }

    /// Returns the count that ends the wait.
    pub(crate) const fn enough(&self) -> usize {
        match self {
            Self::Replicas(count) | Self::Regions(count) => *count,
            Self::Region(_) | Self::Token(_) => 1,
        }
    }

    /// Returns the request for another node: REGION CONFIRM, or else the command of clients.
    pub(crate) fn request(&self, confirms: bool, timeout_ms: u128) -> ArgsBuf {
        let (what, command, argument) = match self {
            Self::Replicas(count) => ("REPLICAS", &["WAIT"][..], count.to_string()),
            Self::Regions(count) => ("REGIONS", &["REGION", "WAIT"][..], count.to_string()),
            Self::Region(id) if confirms => ("REGION", &[][..], id.number().to_string()),
            // A client cannot name a region.
            Self::Region(_) => return Self::Regions(1).request(false, timeout_ms),
            Self::Token(token) => ("TOKEN", &["REGION", "AWAIT"][..], token.to_string()),
        };
        let (confirm, timeout) = (["REGION", "CONFIRM", what], timeout_ms.to_string());
        let command = if confirms { &confirm[..] } else { command };
        command.iter().copied().chain([&*argument, &*timeout]).collect()
    }
}

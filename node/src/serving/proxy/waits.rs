//! Waits that concern the slots of other nodes: all waits at the proxy, and those of a primary whose slots have moved.
//!
//! Each owner names the slots that its answer is about. Slots that no answer has covered stay open, and are asked about
//! again by a later map. So no slot is missed because it moves while the owners are asked.
//!
//! A node of an earlier version names no slots. It gets the command of clients, and its answer counts for the slots
//! that the map gives it.

use std::time::Duration;

use futures_util::future::join_all;
use node_cluster::{ClusterMap, ShardId};
use node_protocol::{
    command_table::Command,
    resp::{Args, ArgsBuf, Protocol, Value},
    slot::{Slot, SlotRange, SlotSet},
};
use node_store::Reached;
use tokio::time::sleep;

use super::{
    forward::primary_of,
    plan::{Join, Request, encode},
    upstream::Batch,
    written::{Doubt, Written},
};
use crate::{
    limits::{FORWARD_MAX, FORWARD_PAUSE, PRIMARY_RECHECK, WAIT_OVERRUN_MAX},
    serving::{command::Question, worker::Worker},
};

/// The wait of a client of the proxy.
pub(super) struct Asked {
    question: Question,
    /// Zero for none.
    timeout: Duration,
}

impl Request {
    /// Creates the request for WAIT, REGION WAIT or REGION AWAIT. Returns `None` if the command is malformed.
    pub(super) fn wait(command: &Command, args: Args<'_>) -> Option<Self> {
        let (question, timeout) = Question::parse(command.id, args).ok()?;
        Some(Self::new(Vec::new(), Join::Waited(Box::new(Asked { question, timeout }))))
    }
}

impl Worker {
    /// Carries out the wait of a client of the proxy, and returns its reply.
    pub(super) async fn wait_for(&self, Asked { question, timeout }: &Asked, written: &mut Written) -> usize {
        let deadline = (!timeout.is_zero()).then(|| self.server.clock.now().monotonic + *timeout);
        let (map, is_about_writes) = (self.server.cluster.map(), !matches!(question, Question::Token(_)));
        let mut slots = served(&map);
        if matches!(question, Question::Replicas(_)) && !written.slots().is_empty() {
            slots = slots.intersection(written.slots());
        }
        if slots.is_empty() || is_about_writes && self.may_be_lost(written, deadline).await {
            return 0;
        }
        let count = self.confirm(question, &slots, deadline).await.count();
        if is_about_writes && self.may_be_lost(written, deadline).await {
            return 0;
        }
        if is_about_writes && count > 0 {
            written.note_confirmed();
        }
        count
    }

    /// Returns whether a primary may have failed with some of a client's writes.
    async fn may_be_lost(&self, written: &mut Written, deadline: Option<Duration>) -> bool {
        let map = self.server.cluster.map();
        let doubts = written.take_doubts(&map, self.server.config.clock.max_drift);
        if join_all(doubts.iter().map(|doubt| self.is_kept(&map, doubt, deadline))).await.contains(&false) {
            written.note_lost();
        }
        written.may_be_lost()
    }

    /// Returns whether the present primary of a shard says that it has what a former one has written.
    async fn is_kept(&self, map: &ClusterMap, doubt: &Doubt, deadline: Option<Duration>) -> bool {
        let Ok(address) = primary_of(map, Some(doubt.shard)) else { return false };
        let left = deadline.map_or(FORWARD_MAX, |deadline| deadline.saturating_sub(self.server.clock.now().monotonic));
        let mut batch =
            Batch { replies: 1, silence_max: Some(left + WAIT_OVERRUN_MAX), waits: true, ..Batch::default() };
        let request: ArgsBuf = ["REGION", "CONFIRM", "STAMP", &doubt.until.to_string(), "0"].into_iter().collect();
        encode(request.as_args(), &mut batch.bytes);
        let mut answers = Vec::new();
        _ = self.exchange(&address, Protocol::Resp2, &batch, &mut answers).await;
        answers.pop().and_then(|answer| confirmed(&answer.value)).is_some_and(|(_, kept)| kept.has_all(&doubt.slots))
    }

    /// Asks the owners of `slots` until their answers are enough, or until `deadline` in monotonic time.
    pub(crate) async fn confirm(&self, question: &Question, slots: &SlotSet, deadline: Option<Duration>) -> Reached {
        let (mut open, mut reached) = (slots.clone(), Reached::ALL);
        let is_late = || deadline.is_some_and(|deadline| self.server.clock.now().monotonic >= deadline);
        loop {
            let map = self.server.cluster.map();
            let asks = owners(&map, &open).into_iter().map(|shard| self.ask_shard(&map, shard, question, deadline));
            let answers = join_all(asks).await;
            let is_last = is_late();
            for (answer, about) in answers.into_iter().flatten() {
                if about.meets(&open) && (is_last || answer.count() >= question.enough()) {
                    reached = reached.meet(answer);
                    open.subtract(&about);
                }
            }
            if open.is_empty() && (is_last || reached.count() >= question.enough()) {
                return reached;
            }
            if is_last || question.enough() == 0 {
                return Reached::NONE;
            }
            if open.is_empty() {
                // The owners have named different regions.
                (open, reached) = (slots.clone(), Reached::ALL);
            }
            sleep(FORWARD_PAUSE).await;
        }
    }

    /// Returns the answer of a shard's primary and the slots that it is about; `None` if the primary fails.
    async fn ask_shard(
        &self,
        map: &ClusterMap,
        shard: ShardId,
        question: &Question,
        deadline: Option<Duration>,
    ) -> Option<(Reached, SlotSet)> {
        let (address, origin) = (primary_of(map, Some(shard)).ok()?, map.origin(shard));
        let ask = async |confirms| {
            let left = deadline.map(|deadline| deadline.saturating_sub(self.server.clock.now().monotonic));
            let silence_max = left.map(|left| left + WAIT_OVERRUN_MAX);
            let mut batch = Batch { replies: 1, silence_max, waits: true, ..Batch::default() };
            let timeout_ms = left.map_or(0, |left| (left.as_millis() + 1).min(i64::MAX as u128));
            encode(question.request(confirms, timeout_ms).as_args(), &mut batch.bytes);
            let mut answers = Vec::new();
            self.exchange(&address, Protocol::Resp2, &batch, &mut answers).await.ok()?;
            answers.pop().map(|answer| answer.value)
        };
        let answered = async {
            let answer = ask(true).await?;
            if !is_of_earlier_version(&answer) {
                return confirmed(&answer);
            }
            let Value::Integer(count) = ask(false).await? else { return None };
            let kept = map.slots(shard).intersection(&self.server.cluster.map().slots(shard));
            Some((Reached::of_count(count.try_into().ok()?), kept))
        };
        let replaced = async {
            while self.server.cluster.map().origin(shard) == origin {
                sleep(PRIMARY_RECHECK).await;
            }
        };
        tokio::select! {
            answer = answered => answer,
            () = replaced => None,
        }
    }
}

/// Returns the slots that have an owner.
pub(super) fn served(map: &ClusterMap) -> SlotSet {
    map.owners().filter(|(_, owner)| owner.is_some()).map(|(slots, _)| slots).collect()
}

/// Returns the shards that own any of `slots`.
pub(super) fn owners(map: &ClusterMap, slots: &SlotSet) -> Vec<ShardId> {
    let runs = map.owners().filter(|(run, _)| slots.ranges_in(run).next().is_some());
    let mut shards: Vec<_> = runs.filter_map(|(_, owner)| owner).collect();
    shards.sort_unstable();
    shards.dedup();
    shards
}

/// Returns whether a reply to REGION CONFIRM comes from a node that does not know the command.
pub(super) fn is_of_earlier_version(reply: &Value) -> bool {
    matches!(reply, Value::Error(why) if why.starts_with(b"ERR unknown subcommand"))
}

/// Reads a reply to REGION CONFIRM.
pub(super) fn confirmed(reply: &Value) -> Option<(Reached, SlotSet)> {
    let Value::Array(numbers) = reply else { return None };
    let [Value::Integer(count), Value::Integer(regions), runs @ ..] = &numbers[..] else { return None };
    let slot = |number: &i64| Slot::new((*number).try_into().ok()?);
    let run = |run: &[Value]| match run {
        [Value::Integer(first), Value::Integer(last)] if first <= last => {
            Some(SlotRange { first: slot(first)?, last: slot(last)? })
        }
        _ => None,
    };
    let reached = Reached { regions: regions.cast_unsigned(), most: (*count).try_into().ok()? };
    Some((reached, runs.chunks(2).map(run).collect::<Option<_>>()?))
}

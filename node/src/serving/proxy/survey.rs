//! Commands on all keys: each slot is covered once, even while slots move.
//!
//! The map lags behind a move, and the primaries do not answer at the same instant. So each primary says which slots it
//! owns, before the command and after it, and its reply counts for the slots that it owned both times. KEYS, RANDOMKEY
//! and flushes are repeated for the slots that no reply has covered. Counts cannot be divided by slot, so they are
//! repeated until the primaries' slots fit together.
//!
//! A node of an earlier version does not say which slots it owns. For it the map decides.
//!
//! # SCAN
//! A cursor contains a slot ([`ScanCursor`]), and the slot has an owner, which is all that the proxy needs. It asks the
//! owner, keeps only the keys before the next slot of another shard, and continues there. So the cursor stays within 53
//! bits, and no node stores the state of a scan.
//!
//! A place within a slot means nothing to another node, and the slot may have one by the next call. So a page ends
//! between two slots, unless one slot has more than [`SCAN_COUNT_MAX`] keys.

use std::{collections::BTreeMap, fmt::Write};

use node_cluster::ClusterMap;
use node_commands::scan::ScanCursor;
use node_protocol::{
    command_table::{Command, CommandId, Flags},
    database::Database,
    resp::{Args, ArgsBuf, Protocol, Reply, Value},
    slot::{Slot, SlotSet},
};
use tokio::time::{Instant, sleep};

use super::{
    join::{UNEXPECTED, Unexpected, bulks, elements},
    plan::{Join, Request, Subrequest, Target},
    upstream::UpstreamReply,
    waits::{confirmed, is_of_earlier_version, owners, served},
};
use crate::{
    limits::{FORWARD_HOPS_MAX, FORWARD_MAX, FORWARD_PAUSE, SCAN_COUNT_MAX},
    serving::worker::Worker,
};

/// A command on all keys.
pub(super) struct Survey {
    command: &'static Command,
    args: ArgsBuf,
    database: Database,
}

/// The reply of one primary.
struct Sample {
    reply: UpstreamReply,
    /// The slots that it owned both before and after.
    slots: SlotSet,
    /// Whether it owned no others meanwhile.
    is_exact: bool,
}

/// The state of a survey between two rounds.
struct Rounds<'w> {
    worker: &'w Worker,
    survey: &'w Survey,
    protocol: Protocol,
    deadline: Instant,
    /// How often slots were not where the map has them.
    misses: usize,
}

/// An error reply, without its leading `-`.
struct Failed(String);

impl From<Unexpected> for Failed {
    fn from(_: Unexpected) -> Self {
        Self(UNEXPECTED.to_owned())
    }
}

/// Returns at once, and names the slots of the node.
const WHICH_SLOTS: [&str; 5] = ["REGION", "CONFIRM", "REPLICAS", "0", "0"];

impl Request {
    /// Creates the request for a command on all keys.
    pub(super) fn survey(command: &'static Command, args: Args<'_>, database: Database) -> Self {
        Self::new(Vec::new(), Join::Surveyed(Box::new(Survey { command, args: args.into(), database })))
    }
}

impl Survey {
    /// Returns whether the command changes keys.
    pub(super) fn writes(&self) -> bool {
        self.command.is(Flags::WRITE)
    }
}

impl Worker {
    /// Carries out a command on all keys, and returns its reply.
    pub(super) async fn survey(&self, survey: &Survey, protocol: Protocol) -> Vec<u8> {
        let mut rounds = Rounds { worker: self, survey, protocol, deadline: Instant::now() + FORWARD_MAX, misses: 0 };
        let mut bytes = Vec::new();
        let reply = &mut Reply::new(&mut bytes, protocol);
        let done = match survey.command.id {
            CommandId::Scan => rounds.scan(reply).await,
            CommandId::Dbsize | CommandId::Info => rounds.count(reply).await,
            _ => rounds.cover(reply).await,
        };
        if let Err(Failed(why)) = done {
            bytes.clear();
            Reply::new(&mut bytes, protocol).error(why);
        }
        bytes
    }
}

impl Rounds<'_> {
    /// KEYS, RANDOMKEY and flushes.
    async fn cover(&mut self, reply: &mut Reply<'_>) -> Result<(), Failed> {
        let (mut open, mut keys, id) = (served(&self.worker.server.cluster.map()), Vec::new(), self.survey.command.id);
        loop {
            for Sample { reply, slots, .. } in self.ask(&open, self.survey.args.as_args()).await? {
                let covered = slots.intersection(&open);
                open.subtract(&covered);
                match reply.value {
                    Value::Array(listed) => {
                        keys.extend(
                            listed.into_iter().filter(|key| slot_of(key).is_some_and(|slot| covered.contains(slot))),
                        );
                    }
                    key @ Value::Bulk(_) => keys.push(key),
                    _ => {}
                }
            }
            if open.is_empty() || id == CommandId::Randomkey && !keys.is_empty() {
                break;
            }
            self.pause().await?;
        }
        match id {
            CommandId::Keys => bulks(keys.iter(), reply)?,
            CommandId::Randomkey => match keys.get(rand::random_range(..keys.len().max(1))) {
                Some(Value::Bulk(key)) => reply.bulk(key),
                _ => reply.null(),
            },
            _ => reply.ok(),
        }
        Ok(())
    }

    /// DBSIZE and INFO keyspace.
    async fn count(&mut self, reply: &mut Reply<'_>) -> Result<(), Failed> {
        let samples = loop {
            let mut open = served(&self.worker.server.cluster.map());
            let samples = self.ask(&open, self.survey.args.as_args()).await?;
            let fits = |sample: &Sample| {
                let is_new = open.has_all(&sample.slots);
                open.subtract(&sample.slots);
                is_new && sample.is_exact
            };
            if samples.iter().all(fits) && open.is_empty() {
                break samples;
            }
            self.pause().await?;
        };
        let values = samples.iter().map(|sample| &sample.reply.value);
        if self.survey.command.id == CommandId::Info {
            reply.verbatim(&keyspace(values).ok_or(Unexpected)?);
        } else {
            let count = |value: &Value| if let Value::Integer(count) = value { Ok(*count) } else { Err(Unexpected) };
            reply.integer(values.map(count).sum::<Result<_, _>>()?);
        }
        Ok(())
    }

    /// SCAN.
    async fn scan(&mut self, reply: &mut Reply<'_>) -> Result<(), Failed> {
        let args = self.survey.args.as_args();
        let cursor = ScanCursor::parse(&args[1]).map_err(|error| Failed(error.to_string()))?;
        let Some(from) = cursor else { return page(None, [].iter(), reply) };
        let (slot, mut request, mut count) = (from.slot(), ArgsBuf::from(args), 1);
        loop {
            let samples = self.ask(&[slot].into_iter().collect(), request.as_args()).await?;
            let Some(sample) = samples.iter().find(|sample| sample.slots.contains(slot)) else {
                self.pause().await?;
                continue;
            };
            let [Value::Bulk(stopped), keys] = elements(&sample.reply.value)? else { return Err(Unexpected.into()) };
            let stopped = ScanCursor::parse(stopped).ok().flatten().filter(|_| stopped != b"0");
            let keys = elements(keys)?;
            if stopped.is_some_and(|stopped| stopped.slot() == slot) {
                if from != ScanCursor::start_of(slot) || count >= SCAN_COUNT_MAX {
                    return page(stopped, keys.iter(), reply);
                }
                // The last COUNT applies.
                count = (count.max(keys.len()).max(8) * 8).min(SCAN_COUNT_MAX);
                request = args.iter().chain([&b"COUNT"[..], count.to_string().as_bytes()]).collect();
                continue;
            }
            let run = sample.slots.ranges().iter().find(|run| run.contains(slot)).ok_or(Unexpected)?;
            let until = stopped.map(ScanCursor::slot).into_iter().chain(Slot::new(run.last.number() + 1)).min();
            let is_before = |key: &&Value| slot_of(key).is_some_and(|slot| until.is_none_or(|until| slot < until));
            return page(until.map(ScanCursor::start_of), keys.iter().filter(is_before), reply);
        }
    }

    /// Sends a command to the primaries that own any of `slots`, or are about to.
    async fn ask(&self, slots: &SlotSet, args: Args<'_>) -> Result<Vec<Sample>, Failed> {
        let map = self.worker.server.cluster.map();
        let prepared = map.moving_slots().filter(|(slot, moving)| moving.prepared.is_some() && slots.contains(*slot));
        let mut shards = owners(&map, slots);
        shards.extend(prepared.map(|(_, moving)| moving.to));
        shards.sort_unstable();
        shards.dedup();
        if shards.is_empty() {
            return Err(Failed("CLUSTERDOWN Hash slot not served".to_owned()));
        }
        let subrequest = |shard| {
            let subrequest =
                Subrequest::new(Target::Shard(shard), args, self.survey.writes()).within(self.survey.database);
            subrequest.preceded(&WHICH_SLOTS).followed(&WHICH_SLOTS)
        };
        let mut run = [Request::new(shards.into_iter().map(subrequest).collect(), Join::Same)];
        self.worker.carry_out(&mut run, self.protocol, None).await;
        let [request] = run;
        request.subrequests.into_iter().map(|subrequest| Sample::of(subrequest, &map)).collect()
    }

    /// Waits before slots are asked about again.
    async fn pause(&mut self) -> Result<(), Failed> {
        if Instant::now() >= self.deadline {
            return Err(Failed("TRYAGAIN Some slots have no primary that serves them".to_owned()));
        }
        self.misses += 1;
        if self.misses >= FORWARD_HOPS_MAX {
            sleep(FORWARD_PAUSE).await;
        }
        Ok(())
    }
}

impl Sample {
    fn of(subrequest: Subrequest, map: &ClusterMap) -> Result<Self, Failed> {
        let reply = subrequest.answer.ok_or(Unexpected)?;
        if let Value::Error(why) = &reply.value {
            return Err(Failed(String::from_utf8_lossy(why).into_owned()));
        }
        let owned = |marker: Option<&UpstreamReply>| match (marker.map(|marker| &marker.value), subrequest.target) {
            (Some(value), Target::Shard(shard)) if is_of_earlier_version(value) => map.slots(shard),
            (value, _) => value.and_then(confirmed).map(|(_, slots)| slots).unwrap_or_default(),
        };
        let (before, after) = (owned(subrequest.around.first()), owned(subrequest.around.last()));
        Ok(Self { reply, slots: before.intersection(&after), is_exact: before == after })
    }
}

fn slot_of(key: &Value) -> Option<Slot> {
    if let Value::Bulk(key) = key { Some(Slot::of(key)) } else { None }
}

/// Writes a page of a scan. Without a cursor it is the last one.
fn page<'v>(
    next: Option<ScanCursor>,
    keys: impl Iterator<Item = &'v Value>,
    reply: &mut Reply<'_>,
) -> Result<(), Failed> {
    reply.array(2);
    reply.text(&next.map_or(0, ScanCursor::to_number).to_string());
    Ok(bulks(keys, reply)?)
}

/// Adds up the keyspace sections of INFO.
fn keyspace<'v>(sections: impl Iterator<Item = &'v Value>) -> Option<String> {
    let mut sums = BTreeMap::<usize, (u64, u64)>::new();
    for section in sections {
        let (Value::Bulk(text) | Value::Verbatim(_, text)) = section else { return None };
        for line in str::from_utf8(text).ok()?.lines().filter_map(|line| line.strip_prefix("db")) {
            let (database, figures) = line.split_once(':')?;
            let figure = |name| figures.split(',').find_map(|field| field.strip_prefix(name)?.parse::<u64>().ok());
            let (keys, expires) = sums.entry(database.parse().ok()?).or_default();
            (*keys, *expires) = (*keys + figure("keys=")?, *expires + figure("expires=")?);
        }
    }
    let mut text = "# Keyspace\r\n".to_owned();
    for (database, (keys, expires)) in sums {
        write!(text, "db{database}:keys={keys},expires={expires},avg_ttl=0\r\n").ok()?;
    }
    Some(text)
}

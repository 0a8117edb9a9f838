//! XCLAIM and XAUTOCLAIM: give pending entries to another consumer.
//!
//! Both drop a pending entry whose entry has gone. An entry that is still on its way from another region has not gone.

use node_protocol::{
    number,
    resp::{Args, Repeats, Reply},
};
use node_store::{
    Edit,
    types::{
        stream,
        stream::{Group, Id, Pending, Position, Stream},
    },
};

use super::{
    LONG_NAMES, NEW_CONSUMER, change, no_key_or_group, now_ms, parse_id, parse_start, pending_max, write_all,
    write_entry,
};
use crate::{
    Call, CommandError, Done,
    members::{at_least, is},
};

/// XAUTOCLAIM looks at this many pending entries for each one that it may return, as in Redis.
const LOOKS_PER_CLAIM: usize = 10;
/// The greatest COUNT that Redis takes.
const COUNT_MAX: usize = i64::MAX as usize / 16;

/// The terms of a claim.
struct Claim<'a> {
    group: Group<'a>,
    consumer: &'a [u8],
    now_ms: u64,
    idle_ms_min: u64,
    /// What the time and the count of deliveries become.
    delivered_ms: u64,
    deliveries: Option<u64>,
    /// Whether an entry that is not pending is claimed, too.
    is_forced: bool,
    wants_only_ids: bool,
}

/// What has become of an id.
#[derive(PartialEq, Eq)]
enum Outcome {
    Claimed,
    Dropped,
    Left,
}

/// `XCLAIM key group consumer min-idle id [id …] [IDLE ms] [TIME ms] [RETRYCOUNT count] [FORCE] [JUSTID] [LASTID id]`
pub(crate) fn xclaim(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, now_ms) = (call.args, now_ms(call));
    change(call, 1, |edit, reply, events| {
        let group = Group(&args[2]);
        let Some(position) = group.position(Stream(edit.view())) else {
            no_key_or_group(reply, &args[1], group, "");
            return Ok(());
        };
        let mut claim = Claim::parse(args, now_ms, "XCLAIM")?;
        let mut ids: Vec<_> = args.from(5).iter().map_while(|id| Id::parse(id, 0)).collect();
        let last = claim.parse_options(args.from(5 + ids.len()))?;
        if ids.len() > pending_max(args[2].len() + args[3].len()) {
            return Err(LONG_NAMES);
        }
        if last > position.last {
            group.advance(edit, &Position::after(last, position.read));
        }
        ids.retain(|id| claim.take(edit, *id) == Outcome::Claimed);
        events.extend(claim.finish(edit, &ids, reply).then_some(NEW_CONSUMER));
        Ok(())
    })
}

/// `XAUTOCLAIM key group consumer min-idle start [COUNT count] [JUSTID]`
pub(crate) fn xautoclaim(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    let (mut claim, start) = (Claim::parse(args, now_ms(call), "XAUTOCLAIM")?, parse_start(&args[5])?);
    let (mut options, mut count) = (args.from(6).iter(), 100);
    while let Some(option) = options.next() {
        if is(option, "justid") {
            claim.wants_only_ids = true;
            continue;
        }
        let (text, error) = (options.next().filter(|_| is(option, "count")), "COUNT must be > 0");
        count = at_least(1, text.ok_or(CommandError::Syntax)?, error)?;
        if count > COUNT_MAX {
            return Err(CommandError::Other(error));
        }
    }
    let count = count.min(pending_max(args[2].len() + args[3].len()));
    change(call, 1, |edit, reply, events| {
        let group = claim.group;
        if !group.exists(Stream(edit.view())) {
            no_key_or_group(reply, &args[1], group, "");
            return Ok(());
        }
        let first_from = |edit: &Edit<'_>, id| Some(group.pending_in(Stream(edit.view()), id..=Id::MAX).next()?.id);
        let (mut next, mut claimed, mut dropped) = (first_from(edit, start), Vec::new(), Vec::new());
        for _ in 0..count * LOOKS_PER_CLAIM {
            let Some(id) = next.filter(|_| claimed.len() + dropped.len() < count) else { break };
            match claim.take(edit, id) {
                Outcome::Claimed => claimed.push(id),
                Outcome::Dropped => dropped.push(id),
                Outcome::Left => {}
            }
            next = id.next().and_then(|id| first_from(edit, id));
        }
        reply.array(3);
        next.unwrap_or(Id::MIN).write(reply);
        events.extend(claim.finish(edit, &claimed, reply).then_some(NEW_CONSUMER));
        write_all(reply, dropped.into_iter(), |reply, id| id.write(reply));
        Ok(())
    })
}

impl<'a> Claim<'a> {
    fn parse(args: Args<'a>, now_ms: u64, command: &str) -> Result<Self, CommandError> {
        Ok(Self {
            group: Group(args.get(2).unwrap_or_default()),
            consumer: args.get(3).unwrap_or_default(),
            now_ms,
            idle_ms_min: parse_number(&args[4], "min-idle-time", command)?.try_into().unwrap_or(0),
            delivered_ms: now_ms,
            deliveries: None,
            is_forced: false,
            wants_only_ids: false,
        })
    }

    /// Parses the options of XCLAIM. Returns the id of LASTID, or else the least id.
    fn parse_options(&mut self, args: Args<'_>) -> Result<Id, CommandError> {
        let (mut options, mut last, now_ms) = (args.iter(), Id::MIN, self.now_ms);
        let past_or_now = |ms: i64| u64::try_from(ms).map_or(now_ms, |ms| ms.min(now_ms));
        while let Some(option) = options.next() {
            let unknown = || CommandError::Composed(format!("Unrecognized XCLAIM option '{}'", option.escape_ascii()));
            let mut number = |name| parse_number(options.next().ok_or_else(unknown)?, name, "XCLAIM");
            match &*option.to_ascii_lowercase() {
                b"force" => self.is_forced = true,
                b"justid" => self.wants_only_ids = true,
                b"idle" => self.delivered_ms = past_or_now((now_ms as i64).saturating_sub(number("IDLE option")?)),
                b"time" => self.delivered_ms = past_or_now(number("TIME option")?),
                b"retrycount" => self.deliveries = number("RETRYCOUNT option")?.try_into().ok(),
                b"lastid" => last = parse_id(options.next().ok_or_else(unknown)?)?,
                _ => return Err(unknown()),
            }
        }
        Ok(last)
    }

    fn take(&self, edit: &mut Edit<'_>, id: Id) -> Outcome {
        let stream = Stream(edit.view());
        let deliveries = match (self.group.pending(stream, id), stream.entry(id)) {
            (Some(_), None) if !stream::may_arrive(edit, id) => {
                self.group.acknowledge(edit, id);
                return Outcome::Dropped;
            }
            (Some(pending), Some(_)) if pending.idle_ms(self.now_ms) >= self.idle_ms_min => pending.deliveries,
            (None, Some(_)) if self.is_forced => 1,
            _ => return Outcome::Left,
        };
        let deliveries = self.deliveries.unwrap_or(deliveries.saturating_add((!self.wants_only_ids).into()));
        let Self { consumer, delivered_ms, .. } = *self;
        self.group.put_pending(edit, Pending { id, consumer, delivered_ms, deliveries });
        Outcome::Claimed
    }

    /// Writes what was claimed, and notes the consumer. Returns whether that is new.
    fn finish(&self, edit: &mut Edit<'_>, claimed: &[Id], reply: &mut Reply<'_>) -> bool {
        let (stream, mut repeats) = (Stream(edit.view()), Repeats::of(reply));
        write_all(reply, claimed.iter().filter_map(|id| stream.entry(*id)), |reply, entry| {
            let id = entry.id;
            if self.wants_only_ids {
                id.write(reply)
            } else {
                write_entry(reply, entry)
            }
            repeats.note(reply, id);
        });
        self.group.note_consumer(edit, self.consumer, self.now_ms, !claimed.is_empty())
    }
}

fn parse_number(text: &[u8], name: &str, command: &str) -> Result<i64, CommandError> {
    number::parse_i64(text).ok_or_else(|| CommandError::Composed(format!("Invalid {name} argument for {command}")))
}

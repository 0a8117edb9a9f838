//! REGION: the other regions from the view of this node. The data is the same as in `/status`.
//!
//! STATUS, LAG and TOKEN read every stripe, so they are not allowed inside a transaction, which may hold the stripes.
//! WAIT and AWAIT do not wait inside a transaction.
//!
//! In a cluster, each command concerns only the node that is asked, and its slots. WAIT and TOKEN refer to the writes
//! that this node has stamped, AWAIT to the writes that have arrived here. A client that has written to several nodes
//! joins their tokens with commas, and waits at each node that it reads from next. About slots that
//! have moved, the node asks their owners with CONFIRM.
//!
//! - ADD and REMOVE change the set of other regions; PAUSE, RESUME and LIMIT control the links with them: see `peers`.
//! - HOME, HOMES and RELEASED concern keys with a home: see `homes`.
//! - RESTAMP repairs stamps that lie in the future: see `restamp`.
//! - `meridian region verify` uses DIGEST, ROWS, FETCH and MERGE: see `digest`, `rows` and `record`. The primary of the
//!   slots has to execute them; other nodes reply MOVED, as for a key.

mod digest;
mod homes;
mod peers;
mod record;
mod restamp;
mod rows;
#[cfg(test)]
mod tests;

use clock::{RegionId, Stamp};
use node_cluster::{Access, Route};
use node_protocol::{
    command_table::CommandId,
    slot::{SlotRange, SlotSet},
};
use node_store::Reached;

pub(super) use self::{
    digest::digest,
    homes::{home, homes, released},
    peers::{add, limit, pause, remove, resume},
    record::{fetch, merge, version, watch},
    restamp::restamp,
    rows::rows,
};
pub(crate) use self::{homes::rule_of, record::stamp};
use super::{
    Context, Done, Failure, Question,
    words::{
        entries_wanted, utf8, {self},
    },
};
use crate::server::status::Status;

/// `REGION STATUS`. Returns the text of `/status`.
pub(super) fn status(call: Context<'_, '_, '_>) -> Done {
    let status = Status::of(call.server(), call.keyspace.now());
    let text = serde_json::to_string_pretty(&status)
        .map_err(|error| Failure::from(format!("ERR cannot describe the region: {error}")))?;
    call.reply.verbatim(&text);
    Ok(())
}

/// `REGION LAG [region]`. Returns the lag of each other region in seconds: the maximum age of its writes that are
/// missing here.
pub(super) fn lag(call: Context<'_, '_, '_>) -> Done {
    let now = call.keyspace.now();
    let mut links = call.server().links.status(now).r#in;
    if let Some(name) = call.args.get(2) {
        links.retain(|link| link.from.as_bytes() == name);
        if links.is_empty() {
            refuse_replica(&call)?;
            return Err(format!("ERR no such region '{}'", utf8(name)).into());
        }
    }
    call.reply.map(links.len());
    for link in links {
        call.reply.text(&link.from);
        call.reply.double(link.lag_seconds);
    }
    Ok(())
}

/// `REGION WAIT numregions timeout`, after the wait is over. Returns how many other regions have all writes of this
/// node.
pub(super) fn wait(call: Context<'_, '_, '_>) -> Done {
    reply_to_wait(call, CommandId::RegionWait)
}

/// `REGION TOKEN`. Returns a token that stands for all writes of this node.
pub(super) fn token(call: Context<'_, '_, '_>) -> Done {
    refuse_replica(&call)?;
    let token = call.server().store.token();
    call.server().links.note_awaited();
    call.reply.text(&token.to_string());
    Ok(())
}

/// `REGION AWAIT token timeout`, after the wait is over. Returns 1 if all writes that the token stands for have arrived
/// here, as far as they concern slots of this node, else 0.
pub(super) fn await_token(call: Context<'_, '_, '_>) -> Done {
    reply_to_wait(call, CommandId::RegionAwait)
}

fn reply_to_wait(call: Context<'_, '_, '_>, id: CommandId) -> Done {
    Question::parse(id, call.args)?;
    let waiting = call.session.wait.take_confirmation();
    refuse_replica(&call)?;
    call.reply.count(waiting.map_or(0, |mut waiting| waiting.reached(&call.worker.server)));
    Ok(())
}

/// `REGION CONFIRM what argument timeout`, after the wait is over. Returns integers: the count,
/// the regions as bits, and the first and the last slot of each run that the answer is about. STAMP does not wait.
pub(super) fn confirm(call: Context<'_, '_, '_>) -> Done {
    let confirmed = if words::is(&call.args[2], "stamp") {
        Some((Reached::of_count(1), slots_with(&call, stamp(&call.args[3])?)))
    } else {
        Question::parse(CommandId::RegionConfirm, call.args)?;
        call.session.wait.take_confirmation().map(|waiting| waiting.confirmed(&call.worker.server))
    };
    let (reached, slots) = confirmed.unwrap_or((Reached::NONE, SlotSet::new()));
    call.reply.array(2 + 2 * slots.ranges().len());
    call.reply.count(reached.count());
    call.reply.integer(reached.regions.cast_signed());
    for slot in slots.ranges().iter().flat_map(|run| [run.first, run.last]) {
        call.reply.integer(slot.number().into());
    }
    Ok(())
}

/// Returns the slots that have all writes of a former primary up to a stamp.
fn slots_with(call: &Context<'_, '_, '_>, Stamp { time, origin }: Stamp) -> SlotSet {
    let seen = call.server().store.seen_table_at_home(call.keyspace.now());
    // The base also covers writes that are lost for good.
    if seen.base_runs().any(|(_, base)| base >= time) {
        return SlotSet::new();
    }
    SlotRange::ALL.iter().filter(|slot| seen.at(*slot, origin) >= time).collect()
}

/// Refuses the command on a replica, which issues no stamps and does not track other regions.
fn refuse_replica(call: &Context<'_, '_, '_>) -> Result<(), Failure> {
    if call.server().cluster.is_replica() {
        Err(Failure::text("ERR ask the primary: this node is a replica"))
    } else {
        Ok(())
    }
}

/// Refuses slots that this node does not serve, with the error of a redirection.
fn refuse_others(call: &Context<'_, '_, '_>, slots: &SlotRange) -> Result<(), Failure> {
    let cluster = &call.server().cluster;
    let leased = cluster.has_lease(call.keyspace.now().monotonic);
    let access = Access { leased, over_tls: call.session.over_tls, ..Access::default() };
    let routing = cluster.routing();
    let other = slots.iter().map(|slot| (slot, routing.route(slot, access))).find(|(_, route)| *route != Route::Here);
    other.map_or(Ok(()), |(slot, route)| Err(route.error(slot).to_string().into()))
}

/// How many entries CONFLICTS returns by default.
const CONFLICTS: usize = 10;

/// `REGION CONFLICTS [count | RESET]`. Returns the latest conflicts, the latest first: concurrent writes of a key, of
/// which one was lost. Each conflict is a map of the key, the time at which it was found here in milliseconds since
/// 1970, the stamps of both writes, each with its region and time, and its kind.
pub(super) fn conflicts(call: Context<'_, '_, '_>) -> Done {
    let server = call.worker.server.clone();
    let what = call.args.get(2);
    if what.is_some_and(|word| words::is(word, "reset")) {
        server.store.ledger().clear();
        call.reply.ok();
        return Ok(());
    }
    let conflicts = server.store.ledger().latest(entries_wanted(what, CONFLICTS)?);
    let name = |region: RegionId| {
        let own = &server.config.region;
        let own = (own.id == region).then(|| own.name.to_string());
        own.or_else(|| server.regions.name(region)).unwrap_or_else(|| region.to_string())
    };
    call.reply.array(conflicts.len());
    for conflict in conflicts {
        call.reply.map(5);
        call.reply.text("key");
        call.reply.bulk(&conflict.key);
        call.reply.text("found");
        call.reply.integer(conflict.found.unix_ms().cast_signed());
        for (side, stamp) in [("winner", conflict.winner), ("loser", conflict.loser)] {
            call.reply.text(side);
            call.reply.map(3);
            call.reply.text("region");
            call.reply.text(&name(stamp.origin.region()));
            call.reply.text("written");
            call.reply.integer(stamp.time.unix_ms().cast_signed());
            call.reply.text("stamp");
            call.reply.text(&stamp.to_string());
        }
        call.reply.text("kind");
        call.reply.text(conflict.clash.name());
    }
    Ok(())
}

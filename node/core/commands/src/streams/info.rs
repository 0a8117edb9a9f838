//! XINFO: describes a stream, its groups and their consumers.
//!
//! There is no radix tree. The two figures about it count the blocks that Redis would need for small entries.

use node_protocol::resp::Reply;
use node_store::types::stream::{Group, Id, Pending, Stream};

use super::{
    block_entries, counts::Counts, look, no_group, now_ms, unknown_options, write_all, write_entry, write_number,
};
use crate::{Call, CommandError, Done, integer, members::is};

/// How many entries and pending entries FULL lists without COUNT, as in Redis.
const FULL_COUNT_DEFAULT: usize = 10;

/// `XINFO STREAM key [FULL [COUNT count]]`
pub(crate) fn stream(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, block) = (call.args, block_entries(call));
    describe(call, |stream, reply| {
        let full = match args.len() {
            3 => None,
            4 if is(&args[3], "full") => Some(FULL_COUNT_DEFAULT),
            6 if is(&args[3], "full") && is(&args[4], "count") => match integer(&args[5])? {
                0 => Some(usize::MAX),
                count => Some(count.try_into().unwrap_or(FULL_COUNT_DEFAULT)),
            },
            _ => return Err(unknown_options(args)),
        };
        let (counts, groups) = (Counts::of(stream), Group::all(stream));
        let blocks = stream.length().div_ceil(block);
        reply.map(if full.is_some() { 9 } else { 10 });
        field(reply, "length").count(stream.length());
        field(reply, "radix-tree-keys").count(blocks);
        field(reply, "radix-tree-nodes").count(blocks + 1);
        counts.past.last.write(field(reply, "last-generated-id"));
        counts.past.deleted_max.write(field(reply, "max-deleted-entry-id"));
        write_number(field(reply, "entries-added"), counts.added());
        counts.first.write(field(reply, "recorded-first-entry-id"));
        if let Some(count) = full {
            write_all(field(reply, "entries"), stream.after(Id::MIN).take(count), write_entry);
            write_all(field(reply, "groups"), groups.into_iter(), |reply, it| write_full(reply, stream, it, count));
            return Ok(());
        }
        field(reply, "groups").count(groups.len());
        for (name, entry) in [("first-entry", stream.nth(0)), ("last-entry", stream.last())] {
            match entry {
                Some(entry) => write_entry(field(reply, name), entry),
                None => field(reply, name).null(),
            }
        }
        Ok(())
    })
}

/// `XINFO GROUPS key`
pub(crate) fn groups(call: &mut Call<'_, '_, '_>) -> Done {
    describe(call, |stream, reply| {
        write_all(reply, Group::all(stream).into_iter(), |reply, group| {
            reply.map(6);
            field(reply, "name").bulk(group.0);
            field(reply, "consumers").count(group.consumers(stream).len());
            field(reply, "pending").count(group.pending_count(stream));
            write_position(reply, stream, group);
        });
        Ok(())
    })
}

/// `XINFO CONSUMERS key group`
pub(crate) fn consumers(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, now_ms) = (call.args, now_ms(call));
    describe(call, |stream, reply| {
        let group = Group(&args[3]);
        if !group.exists(stream) {
            no_group(reply, &args[2], group);
            return Ok(());
        }
        let pending = group.pending_counts(stream);
        write_all(reply, group.consumers(stream).into_iter(), |reply, (name, consumer)| {
            reply.map(4);
            field(reply, "name").bulk(name);
            field(reply, "pending").count(pending.get(name).copied().unwrap_or(0));
            write_number(field(reply, "idle"), now_ms.saturating_sub(consumer.seen_ms));
            field(reply, "inactive").integer(consumer.active_ms.map_or(-1, |ms| now_ms.saturating_sub(ms) as i64));
        });
        Ok(())
    })
}

/// Replies about a stream that has to exist.
fn describe(call: &mut Call<'_, '_, '_>, answer: impl FnOnce(Stream<'_>, &mut Reply<'_>) -> Done) -> Done {
    look(call, 2, |stream, reply| if stream.exists() { answer(stream, reply) } else { Err(CommandError::NoSuchKey) })
}

/// Writes a group with its consumers, and at most `count` pending entries in each list.
fn write_full(reply: &mut Reply<'_>, stream: Stream<'_>, group: Group<'_>, count: usize) {
    let (all, counts) = (group.pending_in(stream, Id::MIN..=Id::MAX), group.pending_counts(stream));
    reply.map(7);
    field(reply, "name").bulk(group.0);
    write_position(reply, stream, group);
    field(reply, "pel-count").count(group.pending_count(stream));
    write_all(field(reply, "pending"), all.take(count), |reply, pending| write_pending(reply, &pending, true));
    write_all(field(reply, "consumers"), group.consumers(stream).into_iter(), |reply, (name, consumer)| {
        let own = group.pending_of(stream, name, Id::MIN..=Id::MAX);
        reply.map(5);
        field(reply, "name").bulk(name);
        write_number(field(reply, "seen-time"), consumer.seen_ms);
        field(reply, "active-time").integer(consumer.active_ms.map_or(-1, u64::cast_signed));
        field(reply, "pel-count").count(counts.get(name).copied().unwrap_or(0));
        write_all(field(reply, "pending"), own.take(count), |reply, it| write_pending(reply, &it, false));
    });
}

/// Writes three fields about how far a group has come.
fn write_position(reply: &mut Reply<'_>, stream: Stream<'_>, group: Group<'_>) {
    let position = group.position(stream).unwrap_or_default();
    let counted = Counts::of(stream).lag(&position);
    let backlog = position.backlog(stream, counted.and_then(|lag| lag.try_into().ok()));
    let lag = backlog.map(|count| count as i64).or(counted);
    position.last.write(field(reply, "last-delivered-id"));
    for (name, number) in [("entries-read", position.read.map(u64::cast_signed)), ("lag", lag)] {
        match number {
            Some(number) => field(reply, name).integer(number),
            None => field(reply, name).null(),
        }
    }
}

fn write_pending(reply: &mut Reply<'_>, pending: &Pending<'_>, with_consumer: bool) {
    reply.array(3 + usize::from(with_consumer));
    pending.id.write(reply);
    if with_consumer {
        reply.bulk(pending.consumer);
    }
    write_number(reply, pending.delivered_ms);
    write_number(reply, pending.deliveries);
}

/// Writes the name of a field, and returns the reply for its value.
fn field<'f, 'r>(reply: &'f mut Reply<'r>, name: &str) -> &'f mut Reply<'r> {
    reply.text(name);
    reply
}

//! Converts a stream to the form in which it is serialized, and back.
//!
//! That form has one id as the position of a group. So an entry of another region that arrived after the group had
//! passed its id, and is still due, counts as delivered in the copy.

use node_store::{
    Edit,
    types::{
        stream,
        stream::{Group, Id, NewId, Past, Pending, Position, Stream},
    },
};
use rdb::stream as serialized;

use crate::limits::PENDING_NAME_BYTES;

pub(super) fn take(stream: Stream<'_>) -> serialized::Stream<'_> {
    let entries = stream.range(Id::MIN..=Id::MAX);
    let entries =
        entries.map(|it| serialized::Entry { id: serialized(it.id), words: it.words().map(Into::into).collect() });
    let past = stream.past();
    serialized::Stream {
        entries: entries.collect(),
        last: serialized(past.last),
        deleted_max: serialized(past.deleted_max),
        added: past.removed.saturating_add(stream.length() as u64),
        groups: Group::all(stream).into_iter().filter_map(|group| take_group(stream, group)).collect(),
        producers: 0,
    }
}

/// Returns how many bytes of names the pending entries and consumers of a stream would store, as far as those count.
pub(super) fn name_bytes(stream: &serialized::Stream<'_>) -> usize {
    let of_group = |group: &serialized::Group<'_>| {
        let consumers = group.pending.iter().map(|it| it.consumer.len()).chain(group.consumers.iter().map(|_| 0));
        consumers.map(|consumer| (group.name.len() + consumer).saturating_sub(PENDING_NAME_BYTES)).sum::<usize>()
    };
    stream.groups.iter().map(of_group).sum()
}

/// Fills an empty stream.
pub(super) fn put(edit: &mut Edit<'_>, stream: &serialized::Stream<'_>) {
    for entry in &stream.entries {
        stream::add(edit, NewId::Given(stored(entry.id)), entry.words.iter().map(|word| &**word));
    }
    let removed = stream.added.saturating_sub(stream.entries.len() as u64);
    stream::set_past(edit, Past { last: stored(stream.last), deleted_max: stored(stream.deleted_max), removed });
    stream.groups.iter().for_each(|group| put_group(edit, group));
}

fn take_group<'a>(stream: Stream<'a>, group: Group<'a>) -> Option<serialized::Group<'a>> {
    let position = group.position(stream)?;
    let consumers = group.consumers(stream).into_iter().map(|(name, times)| serialized::Consumer {
        name: name.into(),
        seen_ms: times.seen_ms,
        active_ms: times.active_ms,
    });
    let pending = group.pending_in(stream, Id::MIN..=Id::MAX).map(|pending| serialized::Pending {
        id: serialized(pending.id),
        consumer: pending.consumer.into(),
        delivered_ms: pending.delivered_ms,
        deliveries: pending.deliveries,
    });
    Some(serialized::Group {
        name: group.0.into(),
        last: serialized(position.last),
        read: position.read,
        consumers: consumers.collect(),
        pending: pending.collect(),
    })
}

fn put_group(edit: &mut Edit<'_>, from: &serialized::Group<'_>) {
    let group = Group(&from.name);
    group.create(edit, &Position::after(stored(from.last), from.read));
    for consumer in &from.consumers {
        if let Some(active_ms) = consumer.active_ms {
            group.note_consumer(edit, &consumer.name, active_ms, true);
        }
        group.note_consumer(edit, &consumer.name, consumer.seen_ms, false);
    }
    for &serialized::Pending { id, ref consumer, delivered_ms, deliveries } in &from.pending {
        group.put_pending(edit, Pending { id: stored(id), consumer, delivered_ms, deliveries });
    }
}

const fn stored(serialized::Id { ms, sequence }: serialized::Id) -> Id {
    Id { ms, sequence }
}

const fn serialized(Id { ms, sequence }: Id) -> serialized::Id {
    serialized::Id { ms, sequence }
}

//! Writes a stream as Redis 7.0 does.

use std::collections::BTreeMap;

use super::{Entry, Group, Id, SAME_NAMES, Stream};
use crate::{
    Dialect,
    encode::{length, list, string, time},
    packed::Listpack,
};

/// A node ends at one of these sizes. They are the defaults of Redis, which keeps the nodes that it loads.
const NODE_ENTRIES_MAX: usize = 100;
const NODE_BYTES_MAX: usize = 4096;

pub(crate) fn encode(output: &mut Vec<u8>, stream: &Stream<'_>, dialect: Dialect) {
    let (mut nodes, mut start, mut bytes) = (Vec::new(), 0, 0);
    for (end, entry) in (1..).zip(&stream.entries) {
        bytes += entry.words.iter().map(|word| word.len()).sum::<usize>();
        if end - start == NODE_ENTRIES_MAX || bytes >= NODE_BYTES_MAX || end == stream.entries.len() {
            nodes.push(&stream.entries[start..end]);
            (start, bytes) = (end, 0);
        }
    }
    list(output, &nodes, |output, entries| node(output, entries, dialect));
    length(output, stream.entries.len() as u64);
    id(output, stream.last);
    id(output, stream.entries.first().map(|entry| entry.id).unwrap_or_default());
    id(output, stream.deleted_max);
    length(output, stream.added);
    list(output, &stream.groups, group);
}

fn node(output: &mut Vec<u8>, entries: &[Entry<'_>], dialect: Dialect) {
    let (base, names) = (entries[0].id, entries[0].words.iter().step_by(2));
    let mut packed = Listpack::new(dialect);
    [entries.len(), 0, names.len()].into_iter().for_each(|count| packed.integer(count as i64));
    names.clone().for_each(|name| packed.string(name));
    packed.integer(0);
    for Entry { id, words } in entries {
        let (has_same_names, fields) = (words.iter().step_by(2).eq(names.clone()), words.len() as i64 / 2);
        packed.integer(if has_same_names { SAME_NAMES } else { 0 });
        packed.integer(id.ms.wrapping_sub(base.ms).cast_signed());
        packed.integer(id.sequence.wrapping_sub(base.sequence).cast_signed());
        if has_same_names {
            words.iter().skip(1).step_by(2).for_each(|value| packed.string(value));
            packed.integer(3 + fields);
        } else {
            packed.integer(fields);
            words.iter().for_each(|word| packed.string(word));
            packed.integer(4 + 2 * fields);
        }
    }
    string(output, &base.to_bytes());
    string(output, &packed.finish());
}

fn group(output: &mut Vec<u8>, group: &Group<'_>) {
    string(output, &group.name);
    id(output, group.last);
    length(output, group.read.unwrap_or(u64::MAX));
    list(output, &group.pending, |output, pending| {
        output.extend_from_slice(&pending.id.to_bytes());
        time(output, Some(pending.delivered_ms));
        length(output, pending.deliveries);
    });
    let mut consumers: BTreeMap<_, _> = group.consumers.iter().map(|it| (&it.name, (it.seen_ms, Vec::new()))).collect();
    for pending in &group.pending {
        consumers.entry(&pending.consumer).or_insert((pending.delivered_ms, Vec::new())).1.push(pending.id);
    }
    length(output, consumers.len() as u64);
    for (name, (seen_ms, ids)) in consumers {
        string(output, name);
        time(output, Some(seen_ms));
        list(output, &ids, |output, id| output.extend_from_slice(&id.to_bytes()));
    }
}

fn id(output: &mut Vec<u8>, id: Id) {
    length(output, id.ms);
    length(output, id.sequence);
}

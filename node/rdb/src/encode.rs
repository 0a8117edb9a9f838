//! Writes a value. Nothing is packed or compressed unless the format demands it: a server chooses its own encoding when
//! it loads the value.

use crate::{Dialect, Field, Value, codes, stream};

/// Returns the type under which a value is written; `None` for a foreign one.
pub(crate) fn kind(value: &Value<'_>, dialect: Dialect) -> Option<u8> {
    Some(match value {
        Value::String(_) => codes::STRING,
        Value::List(_) => codes::LIST,
        Value::Set(_) => codes::SET,
        Value::SortedSet(_) => codes::SORTED_SET,
        Value::Hash(_) => match dialect {
            Dialect::Redis74 | Dialect::Redis88 if value.has_expiring_fields() => codes::HASH_EXPIRING,
            _ if dialect.is_valkey() && value.has_expiring_fields() => codes::VALKEY_HASH_EXPIRING,
            _ => codes::HASH,
        },
        Value::Stream(_) => codes::STREAM_2,
        Value::Foreign(_) => return None,
    })
}

/// Appends a value as its [`kind`].
pub(crate) fn value(output: &mut Vec<u8>, value: &Value<'_>, kind: u8, dialect: Dialect) {
    match value {
        Value::String(bytes) => string(output, bytes),
        Value::List(members) | Value::Set(members) => list(output, members, |output, member| string(output, member)),
        Value::SortedSet(members) => list(output, members, |output, (member, score)| {
            string(output, member);
            output.extend_from_slice(&score.to_le_bytes());
        }),
        Value::Hash(fields) => hash(output, fields, kind),
        Value::Stream(it) => stream::encode(output, it, dialect),
        Value::Foreign(_) => {}
    }
}

fn hash(output: &mut Vec<u8>, fields: &[Field<'_>], kind: u8) {
    let earliest = fields.iter().filter_map(|field| field.expiry_ms).min().unwrap_or(0);
    if kind == codes::HASH_EXPIRING {
        time(output, Some(earliest));
    }
    list(output, fields, |output, field| {
        if kind == codes::HASH_EXPIRING {
            length(output, field.expiry_ms.map_or(0, |ms| (ms - earliest).saturating_add(1)));
        }
        string(output, &field.name);
        string(output, &field.value);
        if kind == codes::VALKEY_HASH_EXPIRING {
            time(output, field.expiry_ms);
        }
    });
}

pub(crate) fn length(output: &mut Vec<u8>, length: u64) {
    let bytes = length.to_be_bytes();
    let (first, rest) = match length {
        ..0x40 => (bytes[7], 8),
        0x40..0x4000 => (0x40 | bytes[6], 7),
        0x4000..=0xffff_ffff => (0x80, 4),
        _ => (0x81, 0),
    };
    output.push(first);
    output.extend_from_slice(&bytes[rest..]);
}

pub(crate) fn string(output: &mut Vec<u8>, bytes: &[u8]) {
    length(output, bytes.len() as u64);
    output.extend_from_slice(bytes);
}

pub(crate) fn time(output: &mut Vec<u8>, ms: Option<u64>) {
    output.extend_from_slice(&ms.map_or(-1, |ms| i64::try_from(ms).unwrap_or(i64::MAX)).to_le_bytes());
}

/// Appends a count, and that many things.
pub(crate) fn list<T>(output: &mut Vec<u8>, things: &[T], write: impl Fn(&mut Vec<u8>, &T)) {
    length(output, things.len() as u64);
    things.iter().for_each(|thing| write(output, thing));
}

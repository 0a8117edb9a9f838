//! Values in the serialized form of Redis: DUMP and RESTORE.
//!
//! ```text
//! DUMP key
//! RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds | FREQ count]
//! ```
//!
//! A payload has no stamps. RESTORE is a new write that replaces the whole key, as the destination of COPY is. IDLETIME
//! and FREQ count only on this node, and only if its eviction policy uses them.

mod backup;
mod streams;

use node_protocol::resp::Args;
use node_store::{
    Class, Edit, Expiry, Pair, PastUse, Shape, View,
    keyspace::{Key, Value},
    types::{list, list::End, score::Score, stream::Stream},
};
use rdb::{Dialect, Field, payload};

pub use self::backup::{Backup, BackupError};
use super::{Call, CommandError, Done, integer, members::is};
use crate::{
    limits::{PENDING_NAMES_BYTES_MAX, RESTORED_BYTES_MAX},
    streams::LONG_NAMES,
};

/// `DUMP key`
pub(super) fn dump(call: &mut Call<'_, '_, '_>) -> Done {
    let payload = call.keyspace.with(&call.args[1], |mut key| {
        key.read()?;
        payload::dump(&serializable(&mut key)?, Dialect::Redis74)
    });
    call.reply.bulk_or_null(payload.as_deref());
    Ok(())
}

/// `RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds | FREQ count]`
pub(super) fn restore(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, now_ms) = (call.args, call.keyspace.now().unix_ms());
    let (replaces, is_absolute, past) = parse_options(args.from(4))?;
    // The payload is read before the stripe is locked, but Redis reports a key that exists first.
    let parsed = parse_expiry(&args[2], if is_absolute { 0 } else { now_ms })
        .and_then(|expiry| Ok((parse_value(&args[3], call, now_ms)?, expiry)));
    call.keyspace.with(&args[1], |mut key| {
        if !replaces && key.probe().is_some() {
            return Err(CommandError::BusyKey);
        }
        let (value, expiry) = parsed?;
        if value.is_empty() || expiry.is_some_and(|expiry| expiry.is_in_the_past(now_ms)) {
            return if replaces { Ok(key.del().map(drop)?) } else { Ok(()) };
        }
        key.unannounced(|key| put(key, &value, expiry))?;
        past.into_iter().for_each(|past| key.set_use(past));
        key.notify(Class::New, "new");
        key.notify(Class::Generic, "restore");
        Ok(())
    })?;
    call.reply.ok();
    Ok(())
}

/// Returns the value of a key. Records no access.
fn serializable<'k>(key: &'k mut Key<'_>) -> Option<rdb::Value<'k>> {
    match key.peek()? {
        Value::Collection(shape) => collection(key.peek_collection(shape).ok()?),
        Value::String(_) => Some(rdb::Value::String(key.peek_string().ok()??.value.into())),
    }
}

fn collection<'a>(view: View<'a>) -> Option<rdb::Value<'a>> {
    let members = view.iter();
    Some(match view.shape() {
        Shape::List => rdb::Value::List(members.map(|(_, element)| element.into()).collect()),
        Shape::Set => rdb::Value::Set(members.map(|(name, _)| name.into()).collect()),
        Shape::SortedSet => {
            rdb::Value::SortedSet(members.map(|(name, score)| (name.into(), Score::read(score))).collect())
        }
        Shape::Hash => {
            let field = |((name, value), expiry): (Pair<'a>, Option<Expiry>)| Field {
                name: name.into(),
                value: value.into(),
                expiry_ms: expiry.map(Expiry::unix_ms),
            };
            rdb::Value::Hash(view.fields().map(field).collect())
        }
        Shape::Stream => rdb::Value::Stream(streams::take(Stream(view)).into()),
        // Commands see a counter as a string.
        Shape::Counter | Shape::Bytes | Shape::Sketch => return None,
    })
}

fn put(key: &mut Key<'_>, value: &rdb::Value<'_>, expiry: Option<Expiry>) -> Done {
    let mut replace = |shape, fill: &dyn Fn(&mut Edit<'_>)| {
        key.replace_collection(shape, |edit| {
            fill(edit);
            if expiry.is_some() {
                edit.set_expiry(expiry);
            }
        })?;
        Ok(())
    };
    match value {
        rdb::Value::String(string) => Ok(key.set_string(string, expiry)?),
        rdb::Value::List(elements) => {
            replace(Shape::List, &|edit| list::push(edit, End::Right, elements.iter().map(|element| &**element)))
        }
        rdb::Value::Set(names) => {
            replace(Shape::Set, &|edit| _ = edit.put_all(names.iter().flat_map(|name| [&**name, &[]])))
        }
        rdb::Value::SortedSet(members) => replace(Shape::SortedSet, &|edit| {
            members.iter().for_each(|(name, score)| _ = edit.put(&**name, Score::new(*score).bytes()));
        }),
        rdb::Value::Hash(fields) if value.has_expiring_fields() => replace(Shape::Hash, &|edit| {
            fields.iter().for_each(|it| edit.put_field(&it.name, &it.value, it.expiry_ms.map(Expiry::at_unix_ms)));
        }),
        rdb::Value::Hash(fields) => {
            replace(Shape::Hash, &|edit| _ = edit.put_all(fields.iter().flat_map(|it| [&*it.name, &*it.value])))
        }
        rdb::Value::Stream(stream) => replace(Shape::Stream, &|edit| streams::put(edit, stream)),
        rdb::Value::Foreign(name) => Err(CommandError::Composed(format!("the type {name} is not supported"))),
    }
}

/// Returns whether the value may replace another, whether its expiry is a Unix time, and how it was used.
fn parse_options(options: Args<'_>) -> Result<(bool, bool, Option<PastUse>), CommandError> {
    let (mut options, mut replaces, mut is_absolute, mut past) = (options.iter(), false, false, None);
    while let Some(option) = options.next() {
        let mut number = || integer(options.next().ok_or(CommandError::Syntax)?);
        if is(option, "replace") {
            replaces = true;
        } else if is(option, "absttl") {
            is_absolute = true;
        } else if is(option, "idletime") && !matches!(past, Some(PastUse::Frequency(_))) {
            let invalid = CommandError::Other("Invalid IDLETIME value, must be >= 0");
            past = Some(PastUse::IdleSeconds(number()?.try_into().or(Err(invalid))?));
        } else if is(option, "freq") && !matches!(past, Some(PastUse::IdleSeconds(_))) {
            let invalid = CommandError::Other("Invalid FREQ value, must be >= 0 and <= 255");
            past = Some(PastUse::Frequency(number()?.try_into().or(Err(invalid))?));
        } else {
            return Err(CommandError::Syntax);
        }
    }
    Ok((replaces, is_absolute, past))
}

/// Parses milliseconds after `start_ms`. Zero means no expiry.
fn parse_expiry(text: &[u8], start_ms: u64) -> Result<Option<Expiry>, CommandError> {
    match integer(text)? {
        ..0 => Err(CommandError::Other("Invalid TTL value, must be >= 0")),
        0 => Ok(None),
        ms => match ms.checked_add_unsigned(start_ms) {
            Some(ms) => Ok(Some(Expiry::at_unix_ms(ms.unsigned_abs()))),
            None => Err(CommandError::InvalidExpiry("restore")),
        },
    }
}

/// Reads a payload. Leaves out the fields that have expired, which may be all.
fn parse_value<'p>(payload: &'p [u8], call: &Call<'_, '_, '_>, now_ms: u64) -> Result<rdb::Value<'p>, CommandError> {
    let bytes_max = match call.keyspace.store().settings().max_memory() {
        0 => RESTORED_BYTES_MAX,
        limit => limit.max(call.value_bytes_max).saturating_mul(2).min(RESTORED_BYTES_MAX),
    };
    match payload::restore(payload, bytes_max) {
        Ok(rdb::Value::String(string)) if string.len() > call.value_bytes_max => Err(CommandError::TooLong),
        // A payload that is large by itself may have more of them.
        Ok(rdb::Value::Stream(stream))
            if streams::name_bytes(&stream) > PENDING_NAMES_BYTES_MAX + 4 * payload.len() =>
        {
            Err(LONG_NAMES)
        }
        Ok(rdb::Value::Hash(mut fields)) => {
            fields.retain(|field| field.expiry_ms.is_none_or(|ms| ms > now_ms));
            Ok(rdb::Value::Hash(fields))
        }
        Ok(value) => Ok(value),
        Err(rdb::Error::Checksum | rdb::Error::Version(_)) => {
            Err(CommandError::Other("DUMP payload version or checksum are wrong"))
        }
        Err(rdb::Error::TooLarge) => Err(CommandError::Other("the value in the payload is too large")),
        Err(_) => Err(CommandError::Other("Bad data format")),
    }
}

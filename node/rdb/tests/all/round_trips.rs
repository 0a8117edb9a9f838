//! What is written is read again.

use proptest::{
    collection::{btree_map, vec},
    option,
    prelude::{Strategy, any, prop_assert_eq, prop_oneof, proptest},
};
use rdb::{
    Bytes, Dialect, Entry, Field, Item, Value, Writer, payload,
    stream::{self, Consumer, Group, Id, Pending, Stream},
};

use crate::{BYTES_MAX, items};

proptest! {
    #[test]
    fn values_survive_a_payload(value in value(), is_valkey: bool) {
        let payload = payload::dump(&value, if is_valkey { Dialect::Valkey9 } else { Dialect::Redis74 }).unwrap();
        prop_assert_eq!(payload::is_stream(&payload), matches!(value, Value::Stream(_)));
        prop_assert_eq!(payload::has_expiring_fields(&payload), value.has_expiring_fields());
        prop_assert_eq!(payload::restore(&payload, BYTES_MAX), Ok(value));
    }

    #[test]
    fn libraries_survive_a_payload(texts in vec(bytes(), 0..4)) {
        let payload = payload::dump_libraries(texts.iter().map(|text| &**text));
        prop_assert_eq!(payload::restore_libraries(&payload, BYTES_MAX), Ok(texts));
    }

    #[test]
    fn file_is_read_however_its_bytes_arrive(
        keys in vec((0..3_u64, bytes(), option::of(time()), value()), 0..5),
        library in bytes(),
        step in 1..500_usize,
    ) {
        let (mut writer, mut file) = (Writer::new(Dialect::Valkey9), Vec::new());
        writer.library(&library);
        let mut expected = vec![Item::Library(library)];
        for (database, key, expiry_ms, value) in keys {
            let entry = Entry { database, key, expiry_ms, value };
            writer.entry(&entry);
            file.extend(writer.take());
            expected.push(Item::Entry(entry));
        }
        file.extend(writer.finish());
        prop_assert_eq!(items(&file, step), Ok(expected));
    }
}

fn value() -> impl Strategy<Value = Value<'static>> {
    let field = (bytes(), bytes(), option::of(time()));
    let field = field.prop_map(|(name, value, expiry_ms)| Field { name, value, expiry_ms });
    prop_oneof![
        bytes().prop_map(Value::String),
        vec(bytes(), 1..5).prop_map(Value::List),
        vec(bytes(), 1..5).prop_map(Value::Set),
        vec((bytes(), any::<f64>()), 1..5).prop_map(Value::SortedSet),
        vec(field, 1..5).prop_map(Value::Hash),
        stream().prop_map(|stream| Value::Stream(stream.into())),
    ]
}

fn stream() -> impl Strategy<Value = Stream<'static>> {
    let entries = btree_map(id(), vec([bytes(), bytes()], 1..3), 0..6);
    (entries, id(), vec(group(), 0..3)).prop_map(|(entries, deleted_max, groups)| Stream {
        last: entries.keys().copied().fold(deleted_max, Id::max),
        added: entries.len() as u64 + 1,
        entries: entries.into_iter().map(|(id, fields)| stream::Entry { id, words: fields.concat() }).collect(),
        deleted_max,
        groups,
        producers: 0,
    })
}

fn group() -> impl Strategy<Value = Group<'static>> {
    let pending = btree_map(id(), (0..3_usize, time(), any::<u64>()), 0..4);
    let parts = (bytes(), id(), option::of(time()), btree_map(bytes(), time(), 1..3), pending);
    parts.prop_map(|(name, last, read, consumers, pending)| {
        let consumer = |(name, seen_ms)| Consumer { name, seen_ms, active_ms: Some(seen_ms) };
        let consumers: Vec<_> = consumers.into_iter().map(consumer).collect();
        let pending = pending.into_iter().map(|(id, (owner, delivered_ms, deliveries))| Pending {
            id,
            consumer: consumers[owner % consumers.len()].name.clone(),
            delivered_ms,
            deliveries,
        });
        Group { name, last, read, pending: pending.collect(), consumers }
    })
}

fn id() -> impl Strategy<Value = Id> {
    let number = || prop_oneof![1..9_000_u64, 1..=u64::MAX];
    (number(), number()).prop_map(|(ms, sequence)| Id { ms, sequence })
}

fn time() -> impl Strategy<Value = u64> {
    0..1_u64 << 48
}

/// Mostly short strings that repeat, and some of the lengths at which an encoding changes.
fn bytes() -> impl Strategy<Value = Bytes<'static>> {
    let length = prop_oneof![20 => 0..2_usize, 4 => 60..130_usize, 1 => 4_094..4_098_usize, 1 => 16_376..16_386_usize];
    (length, prop_oneof![0..1_u8, 254..=255_u8]).prop_map(|(length, byte)| vec![byte; length].into())
}

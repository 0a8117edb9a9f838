//! The readers of RDB files, and of the payloads of RESTORE and FUNCTION RESTORE.

use node_protocol::resp::{ArgsBuf, Protocol};
use rdb::{Dialect, Entry, Field, Item, Reader, Value, Writer, payload, stream};

use super::{run_command, store};

const BYTES_MAX: usize = 1 << 20;

/// Reads a file, at once and in pieces. What was read can be written, and reads the same again.
pub fn rdb_files(bytes: &[u8]) {
    let whole = entries(bytes, bytes.len());
    assert_eq!(whole, entries(bytes, 7));
    let mut writer = Writer::new(Dialect::Valkey9);
    let written: Vec<_> = whole.0.into_iter().filter(|entry| writer.entry(entry)).map(|entry| entry.key).collect();
    let file = writer.finish();
    let (again, is_complete) = entries(&file, file.len());
    assert!(is_complete && again.into_iter().map(|entry| entry.key).eq(written), "a written file cannot be read");
}

/// Returns the keys of a file that arrives in pieces, and whether it is complete and intact.
fn entries(file: &[u8], piece: usize) -> (Vec<Entry<'_>>, bool) {
    let (mut reader, mut entries, mut from, mut to) = (Reader::new(BYTES_MAX), Vec::new(), 0, 0);
    loop {
        let mut bytes = &file[from..to];
        let item = reader.read(&mut bytes);
        from = to - bytes.len();
        match item {
            Ok(Some(Item::Entry(entry))) => entries.push(entry),
            Ok(Some(Item::End)) => return (entries, true),
            Ok(Some(_)) => {}
            Ok(None) if to < file.len() => to = file.len().min(to + piece.max(to - from)),
            Ok(None) | Err(_) => return (entries, false),
        }
    }
}

/// Restores a payload in a store, and dumps it again. The checksum is added, since a fuzzer cannot guess it.
pub fn payloads(bytes: &[u8]) {
    let sealed = [bytes, &crc::Crc::<u64>::new(&crc::CRC_64_REDIS).checksum(bytes).to_le_bytes()].concat();
    drop(payload::restore_libraries(&sealed, BYTES_MAX));
    // A store takes far longer than a payload that is refused.
    if payload::restore(&sealed, BYTES_MAX).is_err() {
        return;
    }
    let store = store();
    for words in [&[&b"RESTORE"[..], b"key", b"0", &sealed][..], &[b"DUMP", b"key"], &[b"DEL", b"key"]] {
        run_command(&store, &words.iter().collect::<ArgsBuf>(), Protocol::Resp3, BYTES_MAX);
    }
}

/// Returns a file with all types, in each dialect.
pub(super) fn files() -> Vec<Vec<u8>> {
    let file = |dialect| {
        let mut writer = Writer::new(dialect);
        writer.library(b"#!lua name=library");
        for (database, value) in (0..).zip(values()) {
            writer.entry(&Entry { database, key: b"key".into(), expiry_ms: Some(database << 41), value });
        }
        writer.finish()
    };
    [Dialect::Redis70, Dialect::Valkey9].map(file).to_vec()
}

/// Returns a payload of each type, without its checksum.
pub(super) fn unsealed_payloads() -> Vec<Vec<u8>> {
    let payloads = values().into_iter().filter_map(|value| payload::dump(&value, Dialect::Valkey9));
    payloads.map(|payload| payload[..payload.len() - size_of::<u64>()].to_vec()).collect()
}

fn values() -> Vec<Value<'static>> {
    let members = || vec![b"a".into(), b"1000".into()];
    let field = |expiry_ms| vec![Field { name: b"a".into(), value: b"b".into(), expiry_ms }];
    let id = stream::Id { ms: 1, sequence: 1 };
    let stream = stream::Stream { entries: vec![stream::Entry { id, words: members() }], ..Default::default() };
    vec![
        Value::String(b"text".into()),
        Value::List(members()),
        Value::Set(members()),
        Value::SortedSet(vec![(b"a".into(), 1.5)]),
        Value::Hash(field(None)),
        Value::Hash(field(Some(1 << 42))),
        Value::Stream(stream.into()),
    ]
}

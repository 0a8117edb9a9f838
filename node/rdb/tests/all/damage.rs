//! Damaged and hostile input gets an error, quickly.

use std::{env, panic};

use proptest::{
    prelude::Rng as _,
    test_runner::{RngAlgorithm, TestRng},
};
use rdb::{Dialect, Entry, Error, Item, Value, Writer, payload};

use crate::{BYTES_MAX, items, sealed, servers};

/// A list as Redis 6 writes it: a ziplist with each kind of integer and two strings.
const ZIPLIST: &[u8] = b"\x0e\x01\x32\x32\0\0\0\x2a\0\0\0\x08\0\0\xf8\x02\xfe\x80\x03\xc0\xe8\x03\x04\xf0\0\0\x80\
\x05\xd0\0\0\0\x40\x06\xe0\0\0\0\0\0\x01\0\0\x0a\0\x02\x05hello\xff";

#[test]
fn ziplist_is_read() {
    let expected = ["7", "-128", "1000", "-8388608", "1073741824", "1099511627776", "", "hello"];
    let expected = Value::List(expected.map(|text| text.as_bytes().into()).into());
    assert_eq!(payload::restore(&sealed(ZIPLIST, 9), BYTES_MAX), Ok(expected));
}

#[test]
fn payloads_of_keydb_are_read() {
    let time = b"\xfa\x0bmvcc-tstamp\x011";
    let job = [&b"@\x08return 1"[..], &[0; 16], b"\x01\x01a\x01\x01b"].concat();
    for (bytes, value) in [(&b"\0\x01v"[..], Value::String(b"v".into())), (&job, Value::Foreign("cron job".into()))] {
        assert_eq!(payload::restore(&sealed(&[bytes, time].concat(), 9), BYTES_MAX), Ok(value));
    }
}

#[test]
fn huge_claims_are_refused_before_their_bytes_arrive() {
    let huge = b"\x81\0\0\x01\0\0\0\0\0";
    // A string, a compressed string, a list, a hash, the nodes of a list and of a stream, and an array.
    for start in
        [&b"\0\x01k"[..], b"\0\x01k\xc3\x01", b"\x01\x01k", b"\x04\x01k", b"\x12\x01k", b"\x13\x01k", b"\x1c\x01k"]
    {
        assert_eq!(items(&[b"REDIS0014", start, huge, b"\0"].concat(), 1), Err(Error::TooLarge), "{start:?}");
    }
}

#[test]
fn small_payload_cannot_expand_beyond_the_budget() {
    // All entries share one long name, which the payload has only once.
    let name = [b'n'; 40];
    let entry =
        |ms| rdb::stream::Entry { id: rdb::stream::Id { ms, sequence: 0 }, words: vec![name[..].into(), b"".into()] };
    let stream = rdb::stream::Stream { entries: (1..100).map(entry).collect(), ..Default::default() };
    let payload = payload::dump(&Value::Stream(stream.into()), Dialect::Redis70).unwrap();
    assert!(payload.len() < 2_000);
    assert_eq!(payload::restore(&payload, 20_000), Err(Error::TooLarge));
    payload::restore(&payload, 40_000).unwrap();
}

#[test]
fn errors_say_what_is_wrong() {
    for (file, error) in [
        (&b"appendonly"[..], Error::NotRdb),
        (b"REDIS0016", Error::Version(16)),
        (b"VALKEY081", Error::Version(81)),
        (b"REDIS0012\x16\x01k", Error::UnknownType(22)),
        (b"VALKEY080\x18\x01k", Error::UnknownType(24)),
        (b"VALKEY080\xf3", Error::SlotImport),
        (b"REDIS0010\x05\x01k\x01\x01m\xff\xff\xff\xff\xff\xff\xff\x7f", Error::Invalid("score")),
        (b"REDIS0010\xff12345678", Error::Checksum),
    ] {
        assert_eq!(items(file, 1), Err(error));
    }
    assert_eq!(payload::restore(&sealed(b"\x02\0", 10), BYTES_MAX), Err(Error::Invalid("payload")));
}

#[test]
fn data_of_modules_is_named_and_the_next_key_is_read() {
    let (id, content) = (&b"\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03"[..], &b"\x02\x07\x05\x02{}\x031234\0"[..]);
    let parts = [b"REDIS0013\xf7", id, content, b"\xf3\x01name", content, b"\x07\x01k", id, content, b"\xff", &[0; 8]];
    let value = Value::Foreign("ReJSON-RL".to_owned());
    let expected = vec![
        Item::Foreign("ReJSON-RL".to_owned()),
        Item::Foreign("key metadata".to_owned()),
        Item::Entry(Entry { database: 0, key: b"k".into(), expiry_ms: None, value }),
    ];
    assert_eq!(items(&parts.concat(), 1), Ok(expected));
}

#[test]
fn file_with_a_changed_or_missing_byte_is_refused() {
    let mut writer = Writer::new(Dialect::Redis70);
    writer.entry(&Entry { database: 1, key: b"key".into(), expiry_ms: Some(9), value: Value::String(b"text".into()) });
    let file = writer.finish();
    for at in 0..file.len() {
        let mut changed = file.clone();
        changed[at] ^= 4;
        items(&changed, 1).unwrap_err();
        assert_eq!(items(&file[..at], 1), Err(Error::Truncated));
    }
}

/// `MERIDIAN_TEST_SEEDS=0..100000000` makes a long run.
#[test]
fn mutated_values_are_refused_or_can_be_written_again() {
    let seeds = env::var("MERIDIAN_TEST_SEEDS").unwrap_or_else(|_| "0..20000".to_owned());
    let (first, end) = seeds.split_once("..").expect("MERIDIAN_TEST_SEEDS is a range");
    let mut samples = servers::small_payloads();
    samples.push(sealed(ZIPLIST, 9));
    for seed in first.parse::<u64>().unwrap()..end.parse().unwrap() {
        let key = [seed.to_le_bytes(); 4].concat();
        let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &key);
        let mut below = |bound: usize| random.next_u32() as usize % bound;
        let sample = &samples[below(samples.len())];
        let (content, end) = sample.split_at(sample.len() - 10);
        let mut content = content.to_vec();
        for _ in 0..=below(4) {
            let at = below(content.len());
            match below(5) {
                0 => content[at] ^= 1 << below(8),
                1 => content[at] = [0, 1, 0x7f, 0x80, 0x81, 0xc3, 0xf0, 0xf4, 0xfe, 0xff][below(10)],
                2 => content.insert(at, below(256) as u8),
                3 if content.len() > 1 => _ = content.remove(at),
                _ => content[at] = below(32) as u8,
            }
        }
        let outcome = panic::catch_unwind(|| check(&content, end[0].into()));
        let repeat = || format!("MERIDIAN_TEST_SEEDS={seed}..{} cargo test -p meridian-rdb mutated", seed + 1);
        assert!(outcome.is_ok(), "{content:02x?} fails; repeat with {}", repeat());
    }
}

/// Reads the content as a payload and as a key of a file.
fn check(content: &[u8], version: u16) {
    let payload = sealed(content, version);
    let file =
        [format!("REDIS{version:04}").as_bytes(), &content[..1], b"\x01k", &content[1..], b"\xff", &[0; 8]].concat();
    let in_file = items(&file, file.len() / 2);
    let Ok(value) = payload::restore(&payload, BYTES_MAX) else { return };
    if let Some(written) = payload::dump(&value, Dialect::Valkey9) {
        let again = payload::restore(&written, BYTES_MAX).unwrap();
        assert_eq!(payload::dump(&again, Dialect::Valkey9).as_ref(), Some(&written));
    }
    // The metadata of a key comes before its name.
    if content[0] != 243 {
        assert_eq!(in_file, Ok(vec![Item::Entry(Entry { database: 0, key: b"k".into(), expiry_ms: None, value })]));
    }
}

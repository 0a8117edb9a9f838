//! The reader of snapshot files.

use clock::{Incarnation, Origin, Time};
use geo_link_core::stream::Unpacker;
use node_protocol::resp::Protocol;
use node_store::{Store, StoreOptions};
use snapshot::{Header, PARTS, Reader, Writer};

use super::{NOW, origin, run_command};

const BYTES_MAX: usize = 1 << 20;

/// A key of each type, and the command that creates it. What was loaded under these names is read and changed.
const WRITES: [(&str, &str); 9] = [
    ("a", "SET value"),
    ("{a}a", "SET value EX 100"),
    ("b", "INCR"),
    ("c", "HSET a 1 b 2"),
    ("{c}c", "HSETEX EX 100 FIELDS 1 a 1"),
    ("d", "SADD a b"),
    ("e", "ZADD 1 a 2 b"),
    ("f", "RPUSH a b"),
    ("g", "XADD MAXLEN 1 * a 1"),
];

/// Loads the bytes as a file. A fuzzer cannot guess checksums, so they are also loaded as a header, and as a batch of
/// the part that their first byte names, each with correct checksums.
pub fn snapshots(bytes: &[u8]) {
    load(bytes);
    load(&snapshot::seal(bytes, []));
    // A store takes far longer than a batch that is refused.
    if let Some((part, batch)) = bytes.split_first()
        && Unpacker::new().unpack(batch, BYTES_MAX).is_ok()
    {
        load(&snapshot::seal(&header().encode(), [(part % PARTS as u8, batch)]));
    }
}

fn load(file: &[u8]) {
    let Ok((reader, header)) = Reader::open(file, file.len() as u64) else { return };
    let store = store(Origin::new(header.source.region(), Incarnation::UNBORN));
    if reader.load(&header, &store, NOW).is_ok() {
        store.begin_incarnation(
            Origin::new(header.source.region(), header.source.incarnation().next()),
            NOW.wall,
            NOW.wall,
        );
        for (key, write) in WRITES {
            ["DUMP", write, "DUMP", "DEL"].into_iter().for_each(|command| run(&store, key, command));
        }
    }
}

/// Returns a file, its header and its batches.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let store = store(origin(1));
    WRITES.into_iter().for_each(|(key, write)| run(&store, key, write));
    let file = Writer::write_all(&store, &header(), NOW).expect("nothing changes meanwhile");
    let (mut reader, _) = Reader::open(&file[..], file.len() as u64).expect("the file is intact");
    let mut seeds = vec![header().encode()];
    while let Some(block) = reader.next_block().expect("the file is intact") {
        seeds.push([&[block.part() as u8], block.checked().expect("the file is intact")].concat());
    }
    seeds.push(file);
    seeds
}

/// Runs a command, with the key after its first word.
fn run(store: &Store, key: &str, command: &str) {
    let mut words: Vec<_> = command.split(' ').map(str::as_bytes).collect();
    words.insert(1, key.as_bytes());
    run_command(store, &words.iter().collect(), Protocol::Resp3, BYTES_MAX);
}

fn header() -> Header {
    Header {
        source: origin(1),
        birth: Time::ZERO,
        began: NOW.wall,
        stop: Some(NOW.wall),
        is_linked: false,
        peers: Some(4),
        place: None,
    }
}

fn store(origin: Origin) -> Store {
    Store::new(&StoreOptions {
        origin,
        start: Time::ZERO,
        peers: Vec::new(),
        stripes: 2,
        log_records: 64,
        hash_seed: 7,
    })
}

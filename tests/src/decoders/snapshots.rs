//! The reader of snapshot files.

use clock::{Incarnation, Origin, Time};
use node_core::store::{Store, StoreOptions};
use snapshot::{Header, PARTS, Reader, Writer};

use super::{NOW, origin};

/// Loads the bytes as a file. A fuzzer cannot guess checksums, so they are also loaded as a header, and as a batch of
/// the part that their first byte names, each with correct checksums.
pub fn snapshots(bytes: &[u8]) {
    load(bytes);
    load(&snapshot::seal(bytes, []));
    if let Some((part, batch)) = bytes.split_first() {
        load(&snapshot::seal(&header().encode(), [(part % PARTS as u8, batch)]));
    }
}

fn load(file: &[u8]) {
    let Ok((reader, header)) = Reader::open(file, file.len() as u64) else { return };
    let store = store(Origin::new(header.source.region(), Incarnation::UNBORN));
    header.prepare(&store);
    if reader.load(&store, NOW).is_ok() {
        store.begin_incarnation(
            Origin::new(header.source.region(), header.source.incarnation().next()),
            NOW.wall,
            NOW.wall,
        );
    }
}

/// Returns a file, its header and its batches.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let store = store(origin(1));
    for key in [&b"a"[..], b"b", b"{a}c"] {
        let at = store.address(key);
        store.lock(store.stripe_of(at.slot)).write(at, key, b"value", None, NOW.wall).expect("the heap has room");
    }
    let file = Writer::write_all(&store, &header(), NOW).expect("nothing changes meanwhile");
    let (mut reader, _) = Reader::open(&file[..], file.len() as u64).expect("the file is intact");
    let mut seeds = vec![header().encode()];
    while let Some(block) = reader.next_block().expect("the file is intact") {
        seeds.push([&[block.part() as u8], block.checked().expect("the file is intact")].concat());
    }
    seeds.push(file);
    seeds
}

fn header() -> Header {
    Header {
        source: origin(1),
        birth: Time::ZERO,
        began: NOW.wall,
        stop: Some(NOW.wall),
        is_linked: false,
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

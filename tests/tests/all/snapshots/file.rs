//! Properties of the file, without processes.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Result, ensure};
use clock::{Incarnation, Now, Origin, RegionId, State, Time};
use meridian_tests::Seed;
use node_cluster::{Id, NodeId};
use node_protocol::slot::SlotRange;
use node_store::{Feed, Intake, Polled, Scope, Seen, Store, StoreOptions};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use snapshot::{Header, KeptRole, Loader, ReadError, Reader, Start, Unfit, Writer};

const NOW: Now = Now { wall: Time::from_unix_ms(1_800_000_000_000), monotonic: Duration::from_secs(100) };
const KEYS: u32 = 4_000;
/// One key of each type, and a string that expires. A real node has written it.
const VERSION_1: &[u8] = include_bytes!("version-1.snapshot");

type Model = BTreeMap<String, Vec<u8>>;

#[test]
fn snapshot_has_the_state_of_its_end_whatever_changes_meanwhile() -> Result<()> {
    let seed = Seed::choose()?;
    seed.announce("snapshots");
    let mut random = Pcg64Mcg::seed_from_u64(seed.0);
    // With the short log the feed falls behind, and scans slots again.
    for log_records in [16, 100_000] {
        let (store, mut model, mut file) = (store(Incarnation::FIRST, log_records), Model::new(), Vec::new());
        (0..KEYS).for_each(|_| change(&store, &mut model, &mut random));
        let mut writer = Writer::begin(&store, &Header::of(&store, NOW.wall, None, None), &mut file);
        let mut steps = 0;
        while !writer.poll(&store, NOW, &mut file)? {
            steps += 1;
            (0..if steps < 20 { 100 } else { 0 }).for_each(|_| change(&store, &mut model, &mut random));
        }
        writer.finish(NOW, &mut file);
        ensure!(steps > 3, "the snapshot took only {steps} steps");
        let loaded = load(&file)?;
        for key in (0..KEYS).map(|number| number.to_string()) {
            let at = loaded.address(key.as_bytes());
            let mut stripe = loaded.lock(loaded.stripe_of(at.slot));
            let value = stripe.read(at, key.as_bytes(), NOW.wall).map(|found| found.value.to_vec());
            ensure!(value.as_ref() == model.get(&key), "key {key} differs, with a log of {log_records}");
        }
    }
    Ok(())
}

#[test]
fn file_that_is_cut_or_changed_at_any_byte_is_refused() -> Result<()> {
    let mut file = VERSION_1.to_vec();
    verify(&file)?;
    for place in 0..file.len() {
        let cut = verify(&file[..place]);
        ensure!(matches!(cut, Err(ReadError::CutShort(_) | ReadError::NotASnapshot)), "cut at {place}: {cut:?}");
        file[place] ^= 1 << (place % 8);
        let changed = verify(&file);
        let is_refused =
            matches!(changed, Err(ReadError::Checksum(_) | ReadError::NotASnapshot | ReadError::Version(_)));
        ensure!(is_refused, "changed at {place}: {changed:?}");
        file[place] ^= 1 << (place % 8);
    }
    file.push(0);
    ensure!(matches!(verify(&file), Err(ReadError::Invalid(_))), "a byte after the end is accepted");
    Ok(())
}

#[test]
fn block_that_claims_a_huge_size_is_refused_before_it_is_read() -> Result<()> {
    const END_BYTES: usize = 21;
    let (header, payload) =
        (Header::of(&store(Incarnation::FIRST, 16), NOW.wall, None, None).encode(), vec![0; 2 << 20]);
    // The input ends before the payload, so an attempt to read it would give another error.
    let without_payload = |file: Vec<u8>| file[..file.len() - payload.len() - END_BYTES].to_vec();
    let refused = Reader::open(&without_payload(snapshot::seal(&payload, []))[..], u64::MAX).map(drop);
    ensure!(matches!(refused, Err(ReadError::Invalid(_))), "a header above the limit: {refused:?}");
    let refused = verify(&without_payload(snapshot::seal(&header, [(0, &payload[..])])));
    ensure!(matches!(refused, Err(ReadError::CutShort(_))), "a batch longer than the file: {refused:?}");
    Ok(())
}

#[test]
fn file_of_version_1_is_loaded() -> Result<()> {
    let store = load(VERSION_1)?;
    ensure!(store.census().values == 7, "it has {} keys", store.census().values);
    Ok(())
}

#[test]
fn snapshot_counts_nothing_as_seen_of_a_region_that_was_added_since() -> Result<()> {
    let (saved, mut file, peer) = (store(Incarnation::FIRST, 16), Vec::new(), RegionId::new(2)?);
    let (unlisted, base) = (Origin::new(RegionId::MIN, Incarnation::UNBORN), NOW.wall.before(Duration::from_secs(9)));
    (0..saved.stripes()).for_each(|index| saved.lock(index).advance_seen(&SlotRange::ALL, unlisted, base));
    let mut writer = Writer::begin(&saved, &Header::of(&saved, NOW.wall, None, None), &mut file);
    while !writer.poll(&saved, NOW, &mut file)? {}
    writer.finish(NOW, &mut file);
    for (peers, expected) in [(vec![], base), (vec![peer], Time::ZERO)] {
        let options =
            StoreOptions { origin: unlisted, start: Time::ZERO, peers, stripes: 2, log_records: 16, hash_seed: 7 };
        let (store, (reader, header)) = (Store::new(&options), Reader::open(&file[..], file.len() as u64)?);
        reader.load(&header, &store, NOW)?;
        assert_eq!(store.seen_minima(NOW).at(Origin::new(peer, Incarnation::FIRST)), expected);
    }
    Ok(())
}

#[test]
fn only_a_lone_node_of_the_same_region_loads_a_snapshot() {
    let state = State { mark: NOW.wall, incarnation: Incarnation::FIRST.next() };
    let header = Header::of(&store(Incarnation::FIRST, 16), NOW.wall, Some(state), None);
    let start =
        Start { region: RegionId::MIN, state, unserved: None, node: None, has_peers: false, accepts_loss: false };
    let later = Start { state: State { mark: NOW.wall.after(Duration::from_millis(1)), ..state }, ..start };
    let other = RegionId::new(2).unwrap();
    assert_eq!(header.check(&start), Ok(()));
    assert_eq!(header.check(&later), Err(Unfit::NotFinal));
    assert_eq!(Header { stop: None, ..header.clone() }.check(&start), Err(Unfit::NotFinal));
    let lenient = Start { accepts_loss: true, ..later };
    assert_eq!(header.check(&lenient), Ok(()));
    assert_eq!(
        header.check(&Start { node: Some(NodeId(Id::from_bytes([1; Id::BYTES]))), ..lenient }),
        Err(Unfit::OtherNode)
    );
    assert_eq!(header.check(&Start { region: other, ..lenient }), Err(Unfit::OtherRegion(RegionId::MIN)));

    let linked = Header { is_linked: true, ..header.clone() };
    assert!(!linked.needs_catch_up(&start) && linked.needs_catch_up(&Start { has_peers: true, ..start }));
    assert!(!header.needs_catch_up(&Start { has_peers: true, ..start }), "no other region has had its keys");
    assert!(header.needs_catch_up(&Start { has_peers: true, ..lenient }), "it may have been linked since");
    assert!(header.is_served_alone(&Start { accepts_loss: true, ..start }) && !header.is_served_alone(&lenient));

    let next = Start { state: later.state.next_incarnation(), unserved: header.unserved(&start), ..later };
    assert!(header.is_final(&next), "the process before has served no client");
    assert!(!header.is_final(&Start { state: next.state.next_incarnation(), ..next }), "an older version has run");
    assert!(!Header { stop: Some(Time::ZERO), ..header }.is_final(&next), "the note is about another file");
}

#[test]
fn kept_snapshot_merges_under_later_changes_and_reaches_a_region_that_lacks_it() -> Result<()> {
    let seed = Seed::choose()?;
    seed.announce("snapshots");
    let (mut random, mut model) = (Pcg64Mcg::seed_from_u64(seed.0), Model::new());
    let (own, other) = (RegionId::MIN, RegionId::new(2).unwrap());
    let linked = |region, peer, incarnation, start| {
        let origin = Origin::new(region, Incarnation::new(incarnation));
        Store::new(&StoreOptions { origin, start, peers: vec![peer], stripes: 2, log_records: 16, hash_seed: 7 })
    };
    let send = |from: &Store, to: &Store| {
        let mut feed = Feed::resume(from, Scope::Region(own), to.origin(), to.seen_table(NOW));
        let (mut intake, seen) = (Intake::of_region(None), Seen::new());
        while feed.poll(from, NOW, 1 << 16, |item| intake.take(to, item, &seen, NOW).map_or(0, |()| 1)) == Polled::More
        {
        }
    };
    let (former, abroad) = (linked(own, other, 1, Time::ZERO), linked(other, own, 1, Time::ZERO));
    (0..KEYS).for_each(|_| change(&former, &mut model, &mut random));
    send(&former, &abroad);
    (0..KEYS).for_each(|_| change(&former, &mut model, &mut random));
    let file = Writer::write_all(&former, &Header::of(&former, NOW.wall, None, None), NOW)?;

    let live = linked(own, other, 2, NOW.wall.after(Duration::from_secs(1)));
    (0..KEYS / 2).for_each(|_| change(&live, &mut model, &mut random));
    ensure!(KeptRole::of(&live, NOW) == KeptRole::Primary);
    // A process that ends before it has removed the file may merge it again.
    for _ in 0..2 {
        Reader::open(&file[..], file.len() as u64)?.0.apply(Loader::merging(&live), &live, NOW)?;
    }
    send(&live, &abroad);
    for store in [&live, &abroad] {
        for key in (0..KEYS).map(|number| number.to_string()) {
            let at = store.address(key.as_bytes());
            let mut stripe = store.lock(store.stripe_of(at.slot));
            let value = stripe.read(at, key.as_bytes(), NOW.wall).map(|found| found.value.to_vec());
            ensure!(value.as_ref() == model.get(&key), "key {key} differs at {}", store.origin());
        }
    }
    abroad.follow(Origin::new(other, Incarnation::new(2)), NOW.wall);
    ensure!(KeptRole::of(&abroad, NOW) == KeptRole::LinkedReplica);
    Ok(())
}

/// Writes or deletes a random key.
fn change(store: &Store, model: &mut Model, random: &mut Pcg64Mcg) {
    let key = random.random_range(0..KEYS).to_string();
    let at = store.address(key.as_bytes());
    let mut stripe = store.lock(store.stripe_of(at.slot));
    if random.random_ratio(1, 3) {
        stripe.delete(at, key.as_bytes(), NOW.wall).unwrap();
        model.remove(&key);
    } else {
        let value: Vec<u8> = (0..random.random_range(0..400)).map(|_| random.random()).collect();
        stripe.write(at, key.as_bytes(), &value, None, NOW.wall).unwrap();
        model.insert(key, value);
    }
}

fn verify(file: &[u8]) -> Result<(), ReadError> {
    Reader::open(file, file.len() as u64)?.0.verify()
}

fn load(file: &[u8]) -> Result<Store, ReadError> {
    let (store, (reader, header)) = (store(Incarnation::UNBORN, 16), Reader::open(file, file.len() as u64)?);
    reader.load(&header, &store, NOW)?;
    Ok(store)
}

fn store(incarnation: Incarnation, log_records: usize) -> Store {
    let origin = Origin::new(RegionId::MIN, incarnation);
    Store::new(&StoreOptions { origin, start: Time::ZERO, peers: Vec::new(), stripes: 2, log_records, hash_seed: 7 })
}

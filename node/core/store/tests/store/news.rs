//! Tests a reader of the log: when it is woken, also by writers on other threads, and how much it has left to read.

use std::{
    sync::{
        atomic::{AtomicUsize, Ordering::SeqCst},
        mpsc,
    },
    thread,
    time::Duration,
};

use node_protocol::slot::SlotRange;
use node_store::{EvictionPolicy, Feed, Intake, Polled, Scope, Seen, SeenTable, Store, StoreOptions};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use crate::support::{at_ms, delete, held, options, origin, parcel::Parcel, region, write};

const KEYS: usize = 300;
const WRITERS: usize = 3;
const WRITES: u64 = 5_000;
/// If the reader sleeps this long while others write, a wake-up was lost.
const LOST_WAKE: Duration = Duration::from_secs(20);

fn name(number: usize) -> Vec<u8> {
    format!("key:{number}").into_bytes()
}

#[test]
fn sleeping_reader_is_woken_and_ends_with_the_final_data() {
    let source = Store::new(&options(8, 256));
    source.settings().set_policy(EvictionPolicy::AllKeysRandom);
    let sink = Store::new(&StoreOptions { origin: origin(2, 0), peers: vec![region(1)], ..options(2, 64) });
    let writing = AtomicUsize::new(WRITERS);
    let (wake, woken) = mpsc::channel();
    source.on_append(move || wake.send(()).expect("the reader outlives the store"));
    thread::scope(|scope| {
        for writer in 0..WRITERS {
            let (source, writing) = (&source, &writing);
            scope.spawn(move || {
                let mut random = Pcg64Mcg::seed_from_u64(writer as u64);
                for turn in 1..=WRITES {
                    let (key, now) = (name(random.random_range(0..KEYS)), at_ms(turn / 100));
                    if random.random_ratio(1, 4) {
                        delete(source, &key, now);
                    } else {
                        write(source, &key, &turn.to_le_bytes(), None, now);
                    }
                }
                writing.fetch_sub(1, SeqCst);
                // A last write wakes a reader that went to sleep before it could see that the writers have finished.
                write(source, b"done", b"", None, at_ms(WRITES));
            });
        }
        let mut feed = Feed::resume(&source, Scope::Region(region(1)), sink.origin(), SeenTable::new(SlotRange::ALL));
        let mut intake = Intake::default();
        loop {
            // This is read before the poll, so that nothing is written after a poll that drains the log.
            let finished = writing.load(SeqCst) == 0;
            if poll(&source, &mut feed, &sink, &mut intake) == Polled::More {
                continue;
            }
            if finished && !feed.has_news(&source) {
                break;
            }
            if !feed.listen(&source) && writing.load(SeqCst) > 0 {
                // A wake-up for an earlier sleep does no harm.
                woken.recv_timeout(LOST_WAKE).expect("a reader with news to read is woken");
            }
        }
    });
    let mut feed = Feed::resume(&source, Scope::Region(region(1)), sink.origin(), sink.seen_table(at_ms(WRITES)));
    while poll(&source, &mut feed, &sink, &mut Intake::default()) == Polled::More {}
    for number in 0..KEYS {
        assert_eq!(held(&sink, &name(number)), held(&source, &name(number)));
    }
}

#[test]
fn reader_of_own_writes_sleeps_through_those_of_other_regions() {
    let here = Store::new(&options(8, 256));
    let there = Store::new(&StoreOptions { origin: origin(2, 0), peers: vec![region(1)], ..options(2, 64) });
    let (wake, woken) = mpsc::channel();
    here.on_append(move || wake.send(()).expect("the reader outlives the store"));
    let mut outward = Feed::resume(&here, Scope::Region(region(1)), there.origin(), SeenTable::new(SlotRange::ALL));
    drain(&here, &mut outward, &there);
    assert!(!outward.listen(&here));

    write(&there, b"theirs", b"1", None, at_ms(WRITES));
    let mut inward = Feed::resume(&there, Scope::Region(region(2)), here.origin(), SeenTable::new(SlotRange::ALL));
    drain(&there, &mut inward, &here);
    assert_eq!(held(&here, b"theirs"), held(&there, b"theirs"));
    assert_eq!((woken.try_iter().count(), outward.records_to_go(&here)), (0, 0));

    write(&here, b"ours", b"2", None, at_ms(WRITES));
    assert_eq!((woken.try_iter().count(), outward.has_news(&here)), (1, true));
}

#[test]
fn records_to_go_cover_what_the_log_has_lost_and_fall_to_zero() {
    let source = Store::new(&options(1, 16));
    let sink = Store::new(&StoreOptions { origin: origin(2, 0), peers: vec![region(1)], ..options(2, 64) });
    for number in 0..KEYS {
        write(&source, &name(number), &[0; 1_000], None, at_ms(1));
    }
    let mut feed = Feed::resume(&source, Scope::Region(region(1)), sink.origin(), SeenTable::new(SlotRange::ALL));
    let (mut intake, mut polls) = (Intake::default(), 0);
    while poll(&source, &mut feed, &sink, &mut intake) == Polled::More {
        let missing = (0..KEYS).map(name).filter(|key| held(&sink, key) != held(&source, key)).count() as u64;
        let to_go = feed.records_to_go(&source);
        // What the log still has may count twice.
        assert!((missing..=missing + 32).contains(&to_go), "{to_go} to go, {missing} missing");
        polls += 1;
    }
    assert!(polls > 10, "{polls} polls");
    assert_eq!(feed.records_to_go(&source), 0);
}

fn drain(source: &Store, feed: &mut Feed, sink: &Store) {
    let mut intake = Intake::default();
    while poll(source, feed, sink, &mut intake) == Polled::More {}
}

fn poll(source: &Store, feed: &mut Feed, sink: &Store, intake: &mut Intake) -> Polled {
    let mut parcels = Vec::new();
    let polled = feed.poll(source, at_ms(WRITES), 10_000, |item| {
        parcels.push(Parcel::of(item));
        parcels[parcels.len() - 1].bytes()
    });
    for parcel in &parcels {
        intake.take(sink, &parcel.item(), &Seen::new(), at_ms(WRITES)).expect("the heap has room");
    }
    polled
}

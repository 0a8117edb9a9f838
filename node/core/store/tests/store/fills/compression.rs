//! Compressed values take less memory, and look the same to commands, replicas, other regions and digests.

use node_store::{Computed, Digest, Expiry, Record, Rule, ScanPosition};
use proptest::{collection::vec, prelude::ProptestConfig, prop_assert_eq, proptest};

use crate::{
    fills::cache::{Cache, id},
    world::timed::slot,
};

const RULE: Rule = Rule { ships_fills: true, ..Rule::DEFAULT };

#[test]
fn written_and_received_values_are_compressed() {
    let mut cache = regions(1_000);
    cache.on(0, "k", |stripe, at, key, now| stripe.write(at, key, &[7; 100_000], None, now)).unwrap();
    cache.pass(200);
    assert_eq!([0, 1, 2].map(|region| cache.primary(region).settings().used_bytes() < 1_000), [true, true, false]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn compression_changes_no_result(steps in vec((0..7_u8, 0..3_usize, 0..18_u32), 1..30)) {
        let mut both = [regions(64), regions(0)];
        for (action, region, bits) in steps {
            let [compressed, plain] = both.each_mut().map(|cache| {
                act(cache, action, region, &(0..1_u32 << bits).map(|at| (at / 99 + bits) as u8).collect::<Vec<_>>());
                cache.pass(50);
                [0, 1, 2].map(|region| look(cache, region))
            });
            prop_assert_eq!(compressed, plain);
        }
    }
}

/// Returns regions of which the first two compress.
fn regions(from: usize) -> Cache {
    let cache = Cache::new(RULE);
    let stores = [0, 1].into_iter().flat_map(|region| [cache.primary(region), cache.world.replica(id(region))]);
    stores.for_each(|store| store.settings().set_compress_from(from));
    cache
}

fn act(cache: &mut Cache, action: u8, region: usize, value: &[u8]) {
    let expiry = Some(Expiry::at_unix_ms(cache.now(region).unix_ms() + 500));
    cache.on(region, "k", |stripe, at, key, now| match action {
        0 => _ = stripe.write(at, key, value, None, now),
        1 => _ = stripe.overwrite(at, key, 3, value, now),
        2 => _ = stripe.set_expiry(at, key, expiry, now),
        3 => _ = stripe.set_expiry(at, key, None, now),
        4 => _ = stripe.delete(at, key, now),
        _ => {
            if let Some(token) = stripe.look_up(at, key, Default::default(), now).token {
                _ = stripe.fill(at, key, token, Computed { value: Some(value), ..Computed::default() }, now);
            }
        }
    });
    if action == 6 {
        cache.fail_over(region);
    }
}

fn look(cache: &Cache, region: usize) -> impl PartialEq + std::fmt::Debug + use<> {
    cache.on(region, "k", |stripe, at, key, now| {
        let mut digest = Digest::default();
        stripe.walk_records(slot(), ScanPosition::default(), clock::Time::ZERO, &mut 10, |record| {
            // A write that is not in place may take the next tick of the clock.
            digest.add(Digest::of(&Record { stamp: clock::Stamp::ZERO, ..*record }, 0));
            true
        });
        let value = stripe.read(at, key, now).map(|found| (found.value.to_vec(), found.expiry));
        (value, stripe.probe(at, key, now).map(|found| found.length), digest, stripe.census())
    })
}

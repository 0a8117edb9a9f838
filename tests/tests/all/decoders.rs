//! Feeds every decoder the fuzzing corpus and many variations of it.
//!
//! The corpus is in `tests/fuzz/corpus`, with one folder per decoder. `cargo +nightly fuzz run NAME` in `tests/fuzz`
//! extends it. This test tries each input as it is, truncated, and with changed bytes, from a seed that is printed.

use std::{fs, panic, path::Path};

use anyhow::{Context, Result};
use meridian_tests::{
    Seed,
    decoders::{TARGETS, seeds},
    note, sample,
};
use rand::{Rng, RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

/// How many variations of each input are tried.
const CHANGES: usize = 50;
/// How many bytes are changed in one variation, at most.
const BYTES_MAX: usize = 4;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn decoders_accept_or_reject_any_input_without_a_panic() -> Result<()> {
    let seed = Seed::choose()?;
    seed.announce("decoders");
    let changes = CHANGES.div_ceil(sample());
    let mut random = Pcg64Mcg::seed_from_u64(seed.0);
    for (name, target) in TARGETS {
        let pieces = pieces(name)?;
        let mut tried = 0;
        for piece in &pieces {
            try_one(name, *target, piece);
            for _ in 0..changes {
                try_one(name, *target, &changed(piece, &mut random));
            }
            tried += 1 + changes;
        }
        note(&format!("{name}: {} inputs, {tried} variations tried", pieces.len()));
    }
    Ok(())
}

#[test]
fn every_decoder_has_a_fuzz_target_and_first_inputs() {
    for (name, _) in TARGETS {
        let file = fuzz().join("fuzz_targets").join(format!("{name}.rs"));
        assert!(file.exists(), "{} is missing", file.display());
        assert!(!seeds(name).is_empty(), "{name} has no first input");
    }
}

fn fuzz() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/fuzz"))
}

/// Returns the first inputs of a target and its corpus, sorted by file name.
fn pieces(name: &str) -> Result<Vec<Vec<u8>>> {
    let mut pieces = seeds(name);
    let folder = fuzz().join("corpus").join(name);
    let mut files: Vec<_> = fs::read_dir(&folder)
        .with_context(|| format!("no corpus in {}", folder.display()))?
        .collect::<Result<_, _>>()?;
    files.sort_by_key(fs::DirEntry::file_name);
    for file in files {
        pieces.push(fs::read(file.path())?);
    }
    Ok(pieces)
}

/// Runs a target with one input. If the target panics, the message includes the input.
fn try_one(name: &str, target: fn(&[u8]), bytes: &[u8]) {
    if panic::catch_unwind(|| target(bytes)).is_err() {
        panic!("{name} panicked on {bytes:?}");
    }
}

fn changed(piece: &[u8], random: &mut impl Rng) -> Vec<u8> {
    let mut bytes = piece.to_vec();
    for _ in 0..random.random_range(0..=BYTES_MAX) {
        if bytes.is_empty() {
            break;
        }
        let place = random.random_range(0..bytes.len());
        match random.random_range(0..4) {
            0 => bytes[place] = random.random(),
            1 => bytes[place] ^= 1 << random.random_range(0..8),
            2 => drop(bytes.remove(place)),
            _ => bytes.insert(place, random.random()),
        }
    }
    if random.random_bool(0.2) {
        bytes.truncate(random.random_range(0..=bytes.len()));
    }
    bytes
}

//! Runs many worlds, and lists those that fail instead of stopping at the first.
//!
//! ```text
//! sweep FIRST COUNT KIND [ORACLE]     one line for each world that fails, and a summary
//! sweep SEED 0 KIND [ORACLE [KEY]]    the trace of one world, with all that happens to a key, and its verdict
//! ```
//! The kind is one of [`WorldOptions::KINDS`]. With a suffix such as `-x4`, clients take four times as many steps.
//! With `-newcomer` before that, a region joins or returns in most worlds.
//! With `-abrupt` before that, clients stop when the faults end.
//! With the name of an oracle or invariant, only that one judges; `all` stands for all.

use std::{collections::BTreeMap, env, panic, process::ExitCode};

use simulation::{World, WorldOptions};

/// Worlds spend a tenth of their time in the allocator of the system.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let words: Vec<String> = env::args().skip(1).collect();
    let number = |index: usize| words.get(index).and_then(|word| word.parse::<u64>().ok());
    let kind = words.get(2).filter(|kind| WorldOptions::of_kind(kind, 0).is_some());
    let (Some(first), Some(count), Some(kind)) = (number(0), number(1), kind) else {
        eprintln!("usage: sweep FIRST COUNT {} [ORACLE [KEY]]", WorldOptions::KINDS.map(|(name, _)| name).join("|"));
        return ExitCode::from(2);
    };
    let [only, watched] = [3, 4].map(|index| words.get(index).map(|word| &*word.clone().leak()));
    let only = only.filter(|name| *name != "all");
    let options = |seed| WorldOptions { only, ..WorldOptions::of_kind(kind, seed).expect("the kind was checked") };
    if count == 0 {
        let mut world = World::new(WorldOptions { is_traced: true, watched, ..options(first) });
        let verdict = world.run().map_or_else(|wrong| wrong, |verdict| format!("{verdict:?}"));
        println!("{}\n{verdict}", world.trace().join("\n"));
        return ExitCode::SUCCESS;
    }
    let (mut failed, mut bystanders) = (BTreeMap::<String, u64>::new(), (0, 0));
    // For each oracle, the worlds that it has judged, and those that have its feature.
    let mut shares = BTreeMap::<_, (u64, u64)>::new();
    for seed in first..first + count {
        let options = options(seed);
        match panic::catch_unwind(|| World::new(options).run()).unwrap_or_else(|_| Err("panic".to_owned())) {
            Ok(verdict) => {
                bystanders = (bystanders.0 + verdict.bystanders.0, bystanders.1 + verdict.bystanders.1);
                for (oracle, judged) in verdict.judged {
                    let share = shares.entry(oracle).or_default();
                    *share = (share.0 + u64::from(judged > 0), share.1 + 1);
                }
            }
            Err(wrong) => {
                println!("{seed} {}", wrong.lines().take(2).collect::<String>());
                *failed.entry(wrong.split(':').next().unwrap_or_default().to_owned()).or_default() += 1;
            }
        }
    }
    let shares: Vec<_> = shares.iter().map(|(oracle, (judged, all))| format!("{oracle} {judged}/{all}")).collect();
    println!("worlds judged: {}", shares.join(", "));
    println!("{count} worlds, {} of {} bystanders judged; failed: {failed:?}", bystanders.0, bystanders.1);
    if failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

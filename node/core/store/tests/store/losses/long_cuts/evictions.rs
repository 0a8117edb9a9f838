//! A region also evicts the key. All that serve it must agree, and serve no more than they would without any loss. They
//! may lack only what a region has written and evicted before it has reached another one.

use std::collections::BTreeSet;

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::{Commands, Sequences, WAYS, judge, random_stages, run_on, without_losses};
use crate::support::seeds::Seeds;

impl Sequences {
    /// Returns whether a region evicts a step before it reaches a region that never evicts.
    fn may_lose(&self, region: usize, step: usize) -> bool {
        let safe: Vec<_> = (0..3).filter(|to| !self.evicts(*to)).map(|to| format!("{region}>{to}")).collect();
        let events = self.stages.iter().skip(step).flat_map(|stage| stage.split_whitespace());
        events.take_while(|event| !safe.iter().any(|it| it == event)).any(|event| event == format!("{region}-"))
    }
}

/// Runs the sequences in some of the ways in which the links can heal, and judges what the regions serve.
#[track_caller]
fn check(commands: &Commands<'_>, stages: &str, ways: impl IntoIterator<Item = usize>) {
    let sequences = &Sequences::staged(commands, stages);
    let models = (0..1 << sequences.stages.len()).map(|omitted| without_losses(commands, sequences, omitted));
    let models: Vec<_> = models.collect();
    judge(commands, sequences, ways, |(key, steps), served, ms| {
        let results: Vec<_> = models.iter().map(|it| parts(&run_on(it, key, commands.reading, ms))).collect();
        let least_without = |omitted: usize| {
            let others = (0..=omitted).filter(|some| some & !omitted == 0).map(|some| &results[some]);
            others.fold(results[0].clone(), |least, result| &least & result)
        };
        let losable = (0..steps.len()).filter(|step| sequences.may_lose(steps[*step].0, *step));
        let (least, most) = (least_without(losable.map(|step| 1 << step).sum()), &results[0]);
        let common = served.iter().find(|lines| !lines.is_empty()).cloned().unwrap_or_default();
        // A key that has only members of evicting regions may never have come to the others.
        let may_miss = |node: usize| sequences.evicts(node % 3) || least_without(models.len() - 1).is_empty();
        let agrees = |(node, lines): (usize, &Vec<String>)| *lines == common || lines.is_empty() && may_miss(node);
        let is_right =
            served.iter().enumerate().all(agrees) && parts(&common).is_subset(most) && least.is_subset(&parts(&common));
        (!is_right).then(|| format!("between {least:?} and {most:?}"))
    });
}

/// Returns the members in a reply, or the numbers up to a sum.
fn parts(lines: &[String]) -> BTreeSet<String> {
    match lines {
        [line] if let Ok(sum) = line.parse::<u8>() => (1..=sum).map(|number| number.to_string()).collect(),
        _ => lines.iter().cloned().collect(),
    }
}

const SET: Commands<'_> = Commands { creation: "SADD a b", deeds: &["SREM a", "SADD c"], reading: "SMEMBERS" };
const DELETED_SET: Commands<'_> = Commands { deeds: &["DEL", "SADD c"], ..SET };
const HASH: Commands<'_> = Commands { creation: "HSET a p b q", deeds: &["HDEL a", "HSET c #"], reading: "HVALS" };
const COUNTER: Commands<'_> = Commands { creation: "INCR", deeds: &["DEL", "INCRBY 10"], reading: "GET" };
const LIST: Commands<'_> = Commands { creation: "RPUSH a b", deeds: &["DEL", "RPUSH #"], reading: "LRANGE 0 -1" };

#[test]
fn key_that_is_evicted_after_its_delete_ends_nothing_that_others_have_added_since() {
    let hash = Commands { deeds: &["DEL", "HSET # #"], ..HASH };
    [DELETED_SET, hash, COUNTER, LIST].iter().for_each(|commands| check(commands, ",,0-", [0, 10]));
}

#[test]
fn key_that_is_evicted_after_its_drain_ends_nothing_unread() {
    check(&Commands { deeds: &["SMEMBERS; DEL", "SADD #"], ..SET }, ",,0-", [0, 10]);
}

#[test]
fn expiry_that_has_outlasted_a_delete_is_not_taken_for_a_new_one() {
    check(&Commands { creation: "SADD a b; EXPIRE 100", ..DELETED_SET }, ",,1>0 0-", [0]);
}

#[test]
fn increments_after_a_removal_end_none_of_other_regions() {
    check(&Commands { creation: "HINCRBY a 1", deeds: &["HDEL a", "HINCRBY a 10"], ..HASH }, ",,0-", [11]);
}

#[test]
fn remainder_travels_with_the_traces_of_a_third_regions_removal() {
    check(&SET, ",0- 1>0,", [23]);
    check(&SET, "0-,1>0 1!,1>0", [11]);
}

#[test]
fn evicted_removal_of_a_third_region_ends_no_other_member() {
    check(&SET, ",1>0,0-", [21]);
}

#[test]
fn member_that_has_reached_one_region_stays_although_the_others_count_it_as_seen() {
    check(&SET, ",,0>1 0-", [10]);
    check(&HASH, "0>1,,0-", [15]);
}

#[test]
fn region_that_has_evicted_a_member_gets_it_back_after_a_copy_without_it() {
    check(&SET, "0>1 0-,,0>1 0-", [11]);
}

#[test]
fn hidden_collection_keeps_what_its_region_has_written_after_the_loss() {
    check(&DELETED_SET, "0>2 2>0,0!,0- 0>1", [12]);
}

#[test]
fn regions_stop_answering_a_share_that_reaches_across_a_forgotten_delete() {
    check(&COUNTER, "0>2 1!,0>2 0-,0>2 0-", [22]);
}

#[test]
fn regions_stop_answering_a_member_that_two_of_them_have_added() {
    check(&Commands { deeds: &["SREM a b", "SADD c"], ..SET }, "1>2 2>0,0>2 0-,", [9, 23]);
}

#[test]
fn eviction_costs_no_other_region_a_write_in_random_stages() {
    const EVENTS: [&str; 12] = ["0>1", "0>2", "1>0", "1>2", "2>0", "2>1", "0!", "1!", "2!", "0-", "0-", "0-"];
    for seed in Seeds::choose("", 40).all() {
        let mut random = Pcg64Mcg::seed_from_u64(seed);
        let stages = random_stages(&mut random, 3, &EVENTS, 2);
        println!("MERIDIAN_TEST_SEED={seed}");
        check(&[SET, DELETED_SET, COUNTER, LIST][seed as usize % 4], &stages, [random.random_range(0..WAYS)]);
    }
}

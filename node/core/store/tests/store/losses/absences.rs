//! Two regions make one change each to a key, while one of them is removed. The return ends like a cut, for all pairs of
//! changes. The one difference is that a delete ends only what had arrived, as if it were the earlier change.

use std::collections::BTreeMap;

use clock::Incarnation;
use node_protocol::slot::{Slot, SlotSet};
use node_store::{EvictionPolicy, Store};

use super::{Link, evict, node, replica_of, run, settle, settle_and_ask, tend};
use crate::support::{at_ms, origin, region};

/// A key `K` of one type. In its commands, `#` stands for the number of the region.
struct Subject {
    before: &'static [&'static str],
    read: &'static [&'static str],
    changes: &'static [&'static str],
}

/// Changes for all types. `RENEW` is a delete, and then the first change of the subject.
const ANY: [&str; 9] = [
    "TYPE K",
    "EVICT",
    "DEL K",
    "DEL OTHER",
    "RENEW",
    "SET K string#",
    "PEXPIRE K 15",
    "PEXPIREAT K 1800000900000",
    "PERSIST K",
];

const SUBJECTS: [Subject; 10] = [
    Subject { before: &["SET K v PX 800000"], read: &[], changes: &["APPEND K #", "GETDEL K"] },
    Subject { before: &["INCRBY K 100"], read: &[], changes: &["INCRBY K #", "SET K 5#", "GETDEL K"] },
    Subject { before: &["SETBIT K 9 1"], read: &[], changes: &["SETBIT K # 1", "SETBIT K 9 0"] },
    Subject {
        before: &["SADD K a"],
        read: &["SMISMEMBER K a new1 new2"],
        changes: &["SADD K new#", "SADD K a", "SPOP K"],
    },
    Subject {
        before: &["SADD K a b kept"],
        read: &["SMISMEMBER K a b kept new1 new2"],
        changes: &["SADD K new#", "SADD K a", "SREM K a", "SREM K b", "SREM K a b kept", "SUNIONSTORE K K"],
    },
    Subject {
        before: &["HINCRBY K n 100", "HINCRBY K kept 50"],
        read: &["HLEN K", "HGET K n", "HGET K kept"],
        changes: &["HINCRBY K n #", "HDEL K n", "HPEXPIRE K 15 FIELDS 1 n", "HPEXPIRE K 900000 FIELDS 1 n"],
    },
    Subject {
        before: &["HSET K a 1 b 2 kept 3", "HPEXPIRE K 500000 FIELDS 1 a"],
        read: &["HMGET K a b kept new1 new2"],
        changes: &[
            "HSET K a 7#",
            "HSET K new# 9#",
            "HDEL K a",
            "HINCRBY K a 1#",
            "HPEXPIRE K 900000 FIELDS 2 a b",
            "HPERSIST K FIELDS 1 a",
        ],
    },
    Subject {
        before: &["ZADD K 1 a 2 b 3 kept"],
        read: &["ZRANGE K 0 -1 WITHSCORES"],
        changes: &["ZADD K 9# a", "ZINCRBY K # a", "ZREM K a", "ZADD K 5 new#", "ZREMRANGEBYRANK K 0 1"],
    },
    Subject {
        before: &["RPUSH K a b kept"],
        read: &["LRANGE K 0 -1"],
        changes: &["RPUSH K new#", "LPUSH K first#", "LREM K 1 a", "LSET K 1 b#", "LTRIM K 2 -1"],
    },
    Subject {
        before: &[
            "XADD K 1-1 a 1",
            "XADD K 2-1 b 2",
            "XADD K 3-1 kept 3",
            "XGROUP CREATE K g 0",
            "XREADGROUP GROUP g c COUNT 1 STREAMS K >",
        ],
        read: &["XRANGE K - +", "XPENDING K g"],
        changes: &[
            "XADD K 9-# new #",
            "XDEL K 2-1",
            "XTRIM K MINID 2",
            "XACK K g 1-1",
            "XREADGROUP GROUP g c COUNT 1 STREAMS K >",
            "XCLAIM K g d# 0 1-1",
        ],
    },
];

#[test]
fn return_to_one_region_ends_like_a_cut() {
    check(2);
}

#[test]
fn return_to_two_regions_ends_like_a_cut() {
    check(3);
}

/// The changes of the first region, which stays, and of the second one, which is removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Case {
    subject: usize,
    changes: [&'static str; 2],
    /// The index of the earlier change.
    first: usize,
}

impl Case {
    /// Returns all cases, each with the hash tag of a slot of its own.
    fn all() -> Vec<(Self, String)> {
        let mut taken = SlotSet::new();
        let tags = (0..).map(|number| format!("{{{number}}}")).filter(|tag| taken.insert(Slot::of(tag.as_bytes())));
        let mut cases = Vec::new();
        for (subject, Subject { changes, .. }) in SUBJECTS.iter().enumerate() {
            let changes = || changes.iter().chain(&ANY).copied();
            for changes in changes().flat_map(|staying| changes().map(move |absent| [staying, absent])) {
                cases.extend([0, 1].map(|first| Self { subject, changes, first }));
            }
        }
        cases.into_iter().zip(tags).collect()
    }

    /// Returns the case in which the first region ends the same, but by a delete and before the other change.
    fn with_earlier_delete(self) -> Option<Self> {
        let [staying, absent] = self.changes;
        let ends = ["DEL K", "GETDEL", "RENEW", "SREM", "HDEL", "ZREM", "LREM", "LTRIM", "XACK", "SPOP"];
        let delete = match staying {
            "PEXPIRE K 15" => "DEL K",
            "HPEXPIRE K 15 FIELDS 1 n" => "HDEL K n",
            _ if ends.iter().any(|end| staying.starts_with(end)) => staying,
            _ => return None,
        };
        Some(Self { changes: [delete, absent], first: 0, ..self })
    }

    fn send(self, store: &Store, tag: &str, line: &str, ms: u64) -> Vec<String> {
        let word = |word: &str| match word {
            "K" | "OTHER" => format!("{tag}{word}"),
            _ => word.replace('#', &store.origin().region().number().to_string()),
        };
        match line {
            "EVICT" => (evict(store, &word("K"), ms), Vec::new()).1,
            "RENEW" => {
                ["DEL K", SUBJECTS[self.subject].changes[0]].map(|line| self.send(store, tag, line, ms)).concat()
            }
            _ => run(store, &line.split(' ').map(word).collect::<Vec<_>>().join(" "), ms),
        }
    }

    fn read(self, store: &Store, tag: &str, ms: u64) -> Option<String> {
        let reads = match &*self.send(store, tag, "TYPE K", ms).concat() {
            "+none" => return None,
            "+string" => &["GET K"],
            _ => SUBJECTS[self.subject].read,
        };
        let lines = reads.iter().chain(&["PEXPIRETIME K"]).flat_map(|line| self.send(store, tag, line, ms));
        Some(lines.collect::<Vec<_>>().join(" ").replace(tag, ""))
    }
}

fn check(regions: u8) {
    let cases = Case::all();
    let [cut, one, other] = [None, Some(false), Some(true)].map(|order| outcomes(&cases, regions, order));
    let mut wrong = Vec::new();
    for (case, tag) in &cases {
        let has_room = |index: &usize| case.changes.get(*index) != Some(&"EVICT");
        let served =
            |all: &[Option<String>]| -> Vec<_> { (0..all.len()).filter(has_room).map(|it| all[it].clone()).collect() };
        let found = [&one, &other].map(|outcomes| served(&outcomes[case]));
        let mut allowed = [*case].into_iter().chain(case.with_earlier_delete());
        if found[0] != found[1] || !allowed.any(|like| served(&cut[&like]) == found[0]) {
            wrong.push(format!("{tag} {case:?}: {found:?}, but after a cut {:?}", cut[case]));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

/// Returns what each region serves in each case. Without `hears_first` the second region is only cut off. Otherwise it
/// is removed, and at its return it first hears of the others, or they of it.
fn outcomes(cases: &[(Case, String)], count: u8, hears_first: Option<bool>) -> BTreeMap<Case, Vec<Option<String>>> {
    let stores: Vec<_> = (1..=count).map(|id| node(id, count, 100)).collect();
    let (all, us, eu) = (Vec::from_iter(&stores), &stores[0], &stores[1]);
    let staying: Vec<_> = [us].into_iter().chain(stores.get(2)).collect();
    stores.iter().for_each(|store| store.settings().set_policy(EvictionPolicy::AllKeysRandom));
    for (case, tag) in cases {
        SUBJECTS[case.subject].before.iter().for_each(|line| _ = case.send(us, tag, line, 1));
    }
    settle(&all, 2);
    for store in staying.iter().filter(|_| hears_first.is_some()) {
        store.update_matrix(|matrix| matrix.set_member(region(2), false));
    }
    for (turn, ms) in [10, 20].into_iter().enumerate() {
        for (case, tag) in cases {
            case.send(&stores[case.first ^ turn], tag, case.changes[case.first ^ turn], ms);
        }
    }
    for ms in [40, 2_000] {
        settle(&staying, ms);
        staying.iter().for_each(|store| tend(store, ms + 2));
    }
    // The replica gets nothing more until its primary has forgotten what the return brings.
    let replica = replica_of(us);
    let mut copy = Link::new(us, &replica, 2_500);
    copy.flow(2_500);
    if let Some(hears_first) = hears_first {
        eu.begin_incarnation(origin(2, 1), at_ms(3_000).wall, at_ms(3_000).wall);
        for store in &staying {
            store.update_matrix(|matrix| {
                matrix.set_member(region(2), true);
                matrix.retire(region(2), Incarnation::FIRST);
            });
        }
        let (from, to) = if hears_first { (us, eu) } else { (eu, us) };
        Link::new(from, to, 3_010).flow(3_010);
    }
    let ms = settle_and_ask(&all, 3_020);
    copy.flow(ms);
    for (case, tag) in cases {
        assert_eq!(case.read(&replica, tag, ms), case.read(us, tag, ms), "the replica differs in {tag} {case:?}");
    }
    cases.iter().map(|(case, tag)| (*case, stores.iter().map(|store| case.read(store, tag, ms)).collect())).collect()
}

//! The table of what differs from one server when two regions write, in `docs/consistency.md`, and the repair of an
//! eviction.

use std::{collections::HashMap, thread, time::Duration};

use anyhow::{Result, ensure};
use meridian_tests::{Lab, Region, of_one_node, until, verify, with_lab};
use redis::Value;
use serde_json::json;

/// Longer than the clocks of two processes differ, and than the span of a cell.
const PAUSE: Duration = Duration::from_millis(20);

/// One row of the table.
struct Surprise {
    kind: &'static str,
    /// What region b does before the cut.
    before: &'static str,
    /// What region a does during the cut and its reply, and then region b.
    during: [(&'static str, &'static str); 2],
    /// What both answer afterwards.
    after: (&'static str, &'static str),
}

const SURPRISES: [Surprise; 9] = [
    Surprise {
        kind: "value",
        before: "DEL value",
        during: [("SETNX value a", "1"), ("SETNX value b", "1")],
        after: ("GET value", "b"),
    },
    Surprise {
        kind: "member",
        before: "HSET member other 1",
        during: [("HSETNX member owner a", "1"), ("HSETNX member owner b", "1")],
        after: ("HMGET member other owner", "1 b"),
    },
    Surprise {
        kind: "member",
        before: "ZADD best 1 ada",
        during: [("ZADD best GT CH 100 ada", "1"), ("ZADD best GT CH 5 ada", "1")],
        after: ("ZSCORE best ada", "5"),
    },
    Surprise {
        kind: "delete",
        before: "RPUSH deleted first second",
        during: [("DEL deleted", "1"), ("LSET deleted 1 new", "OK")],
        after: ("LRANGE deleted 0 -1", "new"),
    },
    Surprise {
        kind: "removal",
        before: "RPUSH removal first second",
        during: [("LPOP removal", "first"), ("LPOP removal", "first")],
        after: ("LRANGE removal 0 -1", "second"),
    },
    Surprise {
        kind: "type",
        before: "DEL type",
        during: [("SADD type a", "1"), ("RPUSH type b", "1")],
        after: ("LRANGE type 0 -1", "b"),
    },
    Surprise {
        kind: "increment",
        before: "INCR increment",
        during: [("SET increment 100", "OK"), ("INCR increment", "2")],
        after: ("GET increment", "101"),
    },
    Surprise {
        kind: "eviction",
        before: "EXISTS withheld",
        during: [("SMEMBERS withheld", "old"), ("SADD withheld new", "1")],
        after: ("SMEMBERS withheld", "new"),
    },
    Surprise {
        kind: "eviction",
        before: "SADD extended old",
        during: [("EXPIRE extended 1000", "1"), ("SADD extended new", "1")],
        after: ("SMEMBERS extended", "new"),
    },
];

#[test]
fn change_that_is_evicted_in_a_cut_costs_the_other_region_no_member() {
    with_lab(&of_one_node(&["--regions=a,b", "--wan=none"]), |lab| {
        let lab: &Lab = lab;
        let [a, b] = ["a", "b"].map(|name| lab.region(name));
        lab.until_settled("before")?;
        ["HSET session user ada cart old", "EXPIRE session 1000"].iter().try_for_each(|line| say(b, line).map(drop))?;
        lab.until_caught_up()?;
        // Tombstones go when the frontier passes them. From then on, the session counts as settled.
        say(b, "DEL other")?;
        lab.until_caught_up()?;
        until("the frontier has passed", || Ok((a.metric("meridian_tombstones")? == 0.0).then_some(())))?;
        lab.wan.partition(&["b"])?;
        lab.wan.change("a", "b", &json!({"state": "reset"}))?;
        until("the link is down", || Ok((a.metric(r#"meridian_link_up{from="a",to="b"}"#)? == 0.0).then_some(())))?;
        say(a, &format!("HSET session cart {}", "too-large-to-keep".repeat(200_000)))?;
        say(a, "EXPIRE session 1000")?;
        evict_beyond(a, "2mb", "session")?;
        lab.wan.heal()?;
        until("only the overwritten field is gone", || {
            let said = say(b, "HGETALL session")?;
            ensure!(said == "user ada", "{said}");
            Ok(Some(()))
        })
    });
}

#[test]
fn each_surprise_ends_as_documented_and_is_counted() {
    let manual = include_str!("../../../../docs/consistency.md");
    let rows = manual.lines().skip_while(|line| !line.ends_with("| kind |")).skip(2).take_while(|it| !it.is_empty());
    let kinds: Vec<_> = rows.filter_map(|row| row.rsplit('`').nth(1)).collect();
    assert_eq!(kinds, SURPRISES.map(|surprise| surprise.kind));
    with_lab(&of_one_node(&["--regions=a,b", "--wan=none", "--prefix=withheld,regions=a"]), |lab| {
        let lab: &Lab = lab;
        let [a, b] = ["a", "b"].map(|name| lab.region(name));
        lab.until_settled("before")?;
        SURPRISES.iter().try_for_each(|surprise| say(b, surprise.before).map(drop))?;
        say(a, "SADD withheld old")?;
        lab.until_caught_up()?;
        lab.wan.partition(&["b"])?;
        // A connection that survives the cut would still deliver the change.
        lab.wan.change("a", "b", &json!({"state": "reset"}))?;
        until("the link is down", || Ok((a.metric(r#"meridian_link_up{from="a",to="b"}"#)? == 0.0).then_some(())))?;
        // Only region b sees this expiry pass, since the later one of region a replaces it.
        say(b, "PEXPIRE extended 500")?;
        thread::sleep(PAUSE);
        for (turn, region) in [a, b].into_iter().enumerate() {
            for (command, reply) in SURPRISES.map(|surprise| surprise.during[turn]) {
                let said = say(region, command)?;
                ensure!(said == reply, "{command} in {} gives {said}", region.name);
            }
            thread::sleep(PAUSE);
            until("the key has expired", || Ok((turn > 0 || say(b, "EXISTS extended")? == "0").then_some(())))?;
        }
        lab.wan.heal()?;
        for Surprise { kind, after: (command, reply), .. } in SURPRISES {
            until(&format!("{command} gives {reply}, and the conflict is counted"), || {
                let key = command.split(' ').nth(1).unwrap_or_default();
                let (said, mut counted, mut is_listed) = ([say(a, command)?, say(b, command)?], 0.0, false);
                for region in [a, b] {
                    counted += region.metric(&format!("meridian_conflicts_by_kind_total{{kind=\"{kind}\"}}"))?;
                    let told: Vec<HashMap<String, Value>> = region.run(&["REGION", "CONFLICTS", "100"])?;
                    is_listed |= told.iter().any(|it| text(&it["key"]) == key && text(&it["kind"]) == kind);
                }
                ensure!(said == [reply; 2] && counted > 0.0 && is_listed, "{said:?}, {counted}, {is_listed}");
                Ok(Some(()))
            })?;
        }
        Ok(())
    });
}

#[test]
fn repair_brings_back_a_collection_and_a_counter_that_goes_on_adding_up() {
    with_lab(&of_one_node(&["--regions=a,b", "--wan=none"]), |lab| {
        let [a, b] = ["a", "b"].map(|name| lab.region(name));
        lab.until_settled("before")?;
        let writes = ["SADD set x y", "EXPIRE set 1000", "INCRBY count 5", "EXPIRE count 1000"];
        writes.iter().try_for_each(|write| say(a, write).map(drop))?;
        lab.until_caught_up()?;
        evict_what_expires(b, "set count")?;
        let said = verify(&lab.regions, &["--repair", "--yes"])?;
        ensure!((say(b, "SCARD set")?, say(b, "INCR count")?) == ("2".into(), "6".into()), "{said:?}");
        a.until_result(&["GET", "count"], &6)
    });
}

#[test]
fn removal_of_a_member_reaches_the_region_that_alone_may_hold_it() {
    let rules = ["--prefix=row,reach=deletes", "--prefix=own,regions=a"];
    with_lab(&of_one_node(&[["--regions=a,b", "--wan=none"], rules].concat()), |lab| {
        let [a, b] = ["a", "b"].map(|name| lab.region(name));
        lab.until_settled("before")?;
        for key in ["row:1", "own:1"] {
            say(a, &format!("HSET {key} old 1 other 2"))?;
            lab.until_caught_up()?;
            ensure!(say(b, &format!("HDEL {key} old"))? == "0");
            a.until_result(&["HEXISTS", key, "old"], &false)?;
        }
        Ok(())
    });
}

fn evict_what_expires(region: &Region, keys: &str) -> Result<()> {
    evict_beyond(region, "1", keys)
}

/// Evicts keys with an expiry that do not fit under a limit, and lifts that again.
fn evict_beyond(region: &Region, limit: &str, keys: &str) -> Result<()> {
    say(region, &format!("CONFIG SET maxmemory-policy volatile-random maxmemory {limit}"))?;
    until("the keys are evicted", || {
        // The write makes room, and may then be refused.
        _ = say(region, "SET full 1");
        Ok((say(region, &format!("EXISTS {keys}"))? == "0").then_some(()))
    })?;
    say(region, "CONFIG SET maxmemory 0").map(drop)
}

fn say(region: &Region, command: &str) -> Result<String> {
    Ok(text(&region.run(&command.split(' ').collect::<Vec<_>>())?))
}

fn text(value: &Value) -> String {
    match value {
        Value::Array(values) | Value::Set(values) => values.iter().map(text).collect::<Vec<_>>().join(" "),
        other => redis::from_redis_value_ref(other).unwrap_or_else(|_| format!("{other:?}")),
    }
}

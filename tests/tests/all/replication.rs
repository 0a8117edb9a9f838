//! Writes in one region are read in all others, and never earlier than the delay of the link allows.

use std::{
    collections::HashMap,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use meridian_tests::{Lab, Region, note, of_one_node, until, with_lab};

/// How often the delay of each link is measured.
const SAMPLES: usize = 20;

#[test]
fn writes_are_read_in_every_other_region() {
    with_lab(&of_one_node(&[]), |lab| {
        for (from, to) in lab.pairs() {
            let key = format!("{}:{}", from.name, to.name);
            from.run::<()>(&["SET", &key, "hello"])?;
            to.until_result(&["GET", &key], &Some("hello".to_owned()))?;
            from.run::<()>(&["APPEND", &key, " world"])?;
            to.until_result(&["GET", &key], &Some("hello world".to_owned()))?;
            from.run::<()>(&["PEXPIREAT", &key, "4102444800000"])?;
            to.until_result(&["PEXPIRETIME", &key], &4_102_444_800_000_i64)?;
            from.run::<()>(&["DEL", &key])?;
            to.until_result(&["EXISTS", &key], &0)?;
            // Also in the other direction, to a key that was deleted there.
            to.run::<()>(&["SET", &key, "back"])?;
            from.until_result(&["GET", &key], &Some("back".to_owned()))?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn flush_removes_everything_that_it_has_seen_in_all_regions() {
    with_lab(&of_one_node(&["--wan=none"]), |lab| {
        let [us, eu, ap] = ["us-east", "eu-west", "ap-south"].map(|name| lab.region(name));
        for index in 0..100 {
            us.run::<()>(&["SET", &format!("old:{index}"), "x"])?;
        }
        lab.until_settled("before")?;
        eu.run::<()>(&["FLUSHALL"])?;
        ap.until_result(&["EXISTS", "old:0", "old:99"], &0)?;
        us.until_result(&["EXISTS", "old:0", "old:99"], &0)?;
        us.run::<()>(&["SET", "new", "y"])?;
        eu.until_result(&["GET", "new"], &Some("y".to_owned()))?;
        lab.until_settled("after")?;
        for region in [us, eu, ap] {
            region.until_result(&["GET", "new"], &Some("y".to_owned()))?;
            region.until_result(&["EXISTS", "old:0", "old:50", "old:99"], &0)?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn a_limited_link_skips_overwritten_values() {
    const WRITES: usize = 300;
    const BYTES: usize = 20_000;
    with_lab(&of_one_node(&["--regions=a,b", "--wan=none"]), |lab| {
        let [a, b] = ["a", "b"].map(|name| lab.region(name));
        a.run::<()>(&["REGION", "LIMIT", "b", "200000"])?;
        until("the node knows the limit", || {
            let status: redis::Value = a.run(&["REGION", "STATUS"])?;
            Ok(format!("{status:?}").contains("200000").then_some(()))
        })?;
        let text: String = (0..BYTES).map(|_| char::from(rand::random_range(b' '..=b'~'))).collect();
        let mut connection = a.connect()?;
        for number in 1..=WRITES {
            redis::cmd("SET").arg("key").arg(format!("{number}{text}")).exec(&mut connection)?;
        }
        b.until_result(&["GET", "key"], &Some(format!("{WRITES}{text}")))?;
        let sent = a.metric("meridian_link_bytes_total{from=\"a\",to=\"b\",kind=\"wire\"}")?;
        ensure!(sent > BYTES as f64 / 2.0 && sent < (WRITES * BYTES) as f64 / 4.0, "{sent} bytes were sent");
        Ok(())
    });
}

#[test]
fn a_write_that_lost_to_a_concurrent_one_is_reported_as_a_conflict() {
    with_lab(&of_one_node(&["--regions=a,b", "--wan=none"]), |lab| {
        let lab: &Lab = lab;
        let [a, b] = ["a", "b"].map(|name| lab.region(name));
        lab.until_settled("before")?;
        lab.wan.partition(&["b"])?;
        a.run::<()>(&["SET", "concurrent", "a"])?;
        b.run::<()>(&["SET", "concurrent", "b"])?;
        lab.wan.heal()?;
        // The region whose write lost reports the conflict. The other region knows of it only if the losing write was
        // sent before the winner arrived.
        a.until_result(&["GET", "concurrent"], &Some("b".to_owned()))?;
        let told: Vec<HashMap<String, redis::Value>> = a.run(&["REGION", "CONFLICTS", "5"])?;
        let [conflict] = &told[..] else { bail!("the conflicts are {told:?}") };
        let key: String = redis::from_redis_value_ref(&conflict["key"])?;
        let side = |name: &str| redis::from_redis_value_ref::<HashMap<String, String>>(&conflict[name]);
        let regions = (side("winner")?["region"].clone(), side("loser")?["region"].clone());
        ensure!(key == "concurrent" && regions == ("b".to_owned(), "a".to_owned()), "{key}, {regions:?}");
        let counted = a.metric("meridian_conflicts_total")?;
        ensure!((counted - 1.0).abs() < f64::EPSILON, "the metric counts {counted} conflicts");
        a.run::<()>(&["REGION", "CONFLICTS", "RESET"])?;
        let none: Vec<redis::Value> = a.run(&["REGION", "CONFLICTS"])?;
        ensure!(none.is_empty(), "after a reset the conflicts are {none:?}");
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn no_write_is_read_before_the_delay_of_its_link_has_passed() {
    with_lab(&of_one_node(&[]), |lab| {
        let lab: &Lab = lab;
        thread::scope(|scope| {
            let links = lab.pairs().map(|(from, to)| scope.spawn(move || measure(lab, from, to)));
            let links: Vec<_> = links.collect();
            links.into_iter().try_for_each(|link| link.join().expect("a measurement does not panic"))
        })
    });
}

/// Measures how long writes take to arrive, from before each write until after the read that returns it, so that the
/// result is never too short.
fn measure(lab: &Lab, from: &Region, to: &Region) -> Result<()> {
    let one_way = Duration::from_secs_f64(lab.wan.delay_ms(&from.name, &to.name)? / 1e3);
    let key = format!("delay:{}:{}", from.name, to.name);
    let (mut writer, mut reader) = (from.connect()?, to.connect()?);
    let mut measured = Vec::with_capacity(SAMPLES);
    for sample in 0..SAMPLES {
        let start = Instant::now();
        redis::cmd("SET").arg(&key).arg(sample).exec(&mut writer)?;
        until(&format!("{key} arrives"), || {
            let seen: Option<usize> = redis::cmd("GET").arg(&key).query(&mut reader)?;
            Ok((seen == Some(sample)).then_some(()))
        })?;
        measured.push(start.elapsed());
    }
    measured.sort();
    let [least, median, most] = [0, SAMPLES / 2, SAMPLES - 1].map(|index| measured[index].as_secs_f64() * 1e3);
    let (from, to, ms) = (&from.name, &to.name, one_way.as_secs_f64() * 1e3);
    note(&format!("{from:>8} -> {to:<8} {ms:>4} ms one way: read after {least:.1} / {median:.1} / {most:.1} ms"));
    ensure!(measured[0] >= one_way, "{from} -> {to}: {:?} is faster than {one_way:?}", measured[0]);
    Ok(())
}

//! `meridian invalidate` with a real PostgreSQL.

mod bound;
mod database;
mod setup;

use std::{fs, thread};

use anyhow::{Context, Result, ensure};
use meridian_tests::{Lab, of_one_node, sample, until, with_lab};
use redis::{Commands, Connection, cmd};

use self::database::{Database, Follower, Sql};

const SWEPT: &str = "all keys of rules have ended";

const SCHEMA: &str = "
    CREATE TABLE users (id int PRIMARY KEY, email text, bio text);
    ALTER TABLE users REPLICA IDENTITY FULL, ALTER email SET STORAGE EXTERNAL;
    CREATE TABLE orders (id bigint PRIMARY KEY) PARTITION BY RANGE (id);
    CREATE TABLE low PARTITION OF orders FOR VALUES FROM (0) TO (100)";

/// The bound for the memory of the command, whatever the size of a transaction.
const RESIDENT_KB_MAX: u64 = 100_000;

/// Runs a test with two regions whose keys are fills, and a database.
fn with_regions(schema: &str, test: impl FnOnce(&mut Lab, &mut Database, &mut Sql) -> Result<()>) {
    if !Database::is_missing() {
        let prefixes = ["--prefix=user:,reach=deletes,hold=1ms", "--prefix=order:,reach=deletes,hold=1ms"];
        with_lab(&of_one_node(&[&["--regions=a,b"][..], &prefixes].concat()), |lab| {
            let mut database = Database::start(schema)?;
            let mut sql = database.sql()?;
            test(lab, &mut database, &mut sql)
        });
    }
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn each_kind_of_change_ends_its_keys_in_the_other_region_and_no_other_key() {
    with_regions(SCHEMA, |lab, database, sql| {
        let rules = lab.dir.path().join("rules.toml");
        fs::write(&rules, "[[rule]]\ntable = 'public.orders'\nkey = 'order:{{{id}}}'\ndatabase = 3\n")?;
        let keys = ["--key=users=user:{id}", "--key=users=user:mail:{email}", "--hold=1ms"];
        let follower = database.follow(lab, &[&keys[..], &[&format!("--rules={}", rules.display())]].concat())?;
        follower.until_logs(SWEPT, 2)?;
        let (long, mut far) = ("m".repeat(3_000), lab.region("b").connect()?);
        let long_key = format!("user:mail:{long}");
        let all = ["user:1", "user:2", "user:3", "user:mail:a", "user:mail:b", &long_key, "user:1:cart", "named"];
        for (change, ended) in [
            ("INSERT INTO users VALUES (1, 'a'), (2, NULL)", &["user:1", "user:2", "user:mail:a"][..]),
            ("UPDATE users SET email = 'b' WHERE id = 1", &["user:1", "user:mail:a", "user:mail:b"]),
            ("BEGIN; DELETE FROM users; ROLLBACK; UPDATE users SET id = 3 WHERE id = 2", &["user:2", "user:3"]),
            (&format!("UPDATE users SET email = '{long}' WHERE id = 3"), &["user:3", &long_key]),
            ("UPDATE users SET bio = 'new' WHERE id = 3", &["user:3", &long_key]),
            ("DELETE FROM users WHERE id = 1", &["user:1", "user:mail:b"]),
            (
                "SELECT pg_logical_emit_message(true, p, k) FROM (VALUES ('other', 'user:1'), ('meridian', 'named')) v(p, k)",
                &["named"],
            ),
            ("TRUNCATE users", &all[..6]),
        ] {
            ends(&mut far, &all, ended, || sql.run(change).map(drop)).context(change.to_owned())?;
        }
        follower.until_logs(SWEPT, 4)?;

        cmd("SELECT").arg(3).exec(&mut far)?;
        let all = ["order:{1}", "order:{100}", "order:{7}:lines", "named"];
        let partition = "CREATE TABLE high PARTITION OF orders FOR VALUES FROM (100) TO (200)";
        for (change, ended) in [
            ("INSERT INTO orders VALUES (1)", &all[..1]),
            ("SELECT pg_logical_emit_message(true, 'meridian:3', 'named')", &all[3..]),
            (&format!("{partition}; UPDATE orders SET id = 100"), &all[..2]),
            ("TRUNCATE high", &all[..2]),
            (
                "BEGIN; ALTER TABLE orders DETACH PARTITION low; INSERT INTO low VALUES (1);
                 ALTER TABLE orders ATTACH PARTITION low FOR VALUES FROM (0) TO (100); COMMIT",
                &all[..2],
            ),
            ("BEGIN; ALTER TABLE low SET UNLOGGED; DELETE FROM low; ALTER TABLE low SET LOGGED; COMMIT", &all[..2]),
            ("DROP TABLE low", &all[..2]),
        ] {
            ends(&mut far, &all, ended, || sql.run(change).map(drop)).context(change.to_owned())?;
            until_swept(lab, &follower)?;
        }

        // A fill for a row that does not exist is no value.
        let (_, _, token): (String, Option<String>, String) =
            cmd("CACHE").arg(&["GET", "order:{150}"]).query(&mut far)?;
        ensure!(cmd("CACHE").arg(&["SETNULL", "order:{150}", &token]).query::<u8>(&mut far)? == 1);
        sql.run(
            "CREATE TABLE more (id bigint PRIMARY KEY); INSERT INTO more VALUES (0);
                 ALTER TABLE orders ATTACH PARTITION more FOR VALUES FROM (0) TO (1)",
        )?;
        until("the fill has ended", || {
            let found: (String, redis::Value, redis::Value) =
                cmd("CACHE").arg(&["GET", "order:{150}"]).query(&mut far)?;
            Ok((found.0 == "miss").then_some(()))
        })?;
        ensure!(follower.metric("gaps_total")? == 0.0);
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn copy_takes_over_without_a_gap_and_a_slot_that_has_skipped_changes_ends_all_keys() {
    with_regions(SCHEMA, |lab, database, sql| {
        let (rule, all) = (["--key=users=user:{id}", "--hold=1ms"], ["user:1", "user:2", "user:cart"]);
        let (first, mut far) = (database.follow(lab, &rule)?, lab.region("b").connect()?);
        first.until_logs(SWEPT, 2)?;
        let second = database.follow(lab, &rule)?;
        second.until_says("standing by")?;
        ends(&mut far, &all, &all[..1], || {
            drop(first);
            sql.run("INSERT INTO users VALUES (1)").map(drop)
        })?;
        ensure!(second.metric("gaps_total")? == 0.0);
        drop(second);

        let free = "SELECT active FROM pg_replication_slots";
        let lose = "ALTER SYSTEM SET max_slot_wal_keep_size = 0; SELECT pg_reload_conf(); SELECT pg_sleep(0.2);
            SELECT pg_switch_wal(); CHECKPOINT; SELECT pg_switch_wal(); CHECKPOINT;
            ALTER SYSTEM RESET max_slot_wal_keep_size; SELECT pg_reload_conf()";
        let again = "SELECT pg_drop_replication_slot('meridian'); SELECT pg_create_logical_replication_slot('meridian', 'pgoutput')";
        for harm in [lose, again, "DROP PUBLICATION meridian; UPDATE users SET bio = 'unpublished'"] {
            until("the slot is free", || Ok((sql.run(free)? == "f").then_some(())))?;
            let mut next = None;
            ends(&mut far, &all, &all[..2], || {
                sql.run(&format!("UPDATE users SET bio = 'missed'; {harm}"))?;
                next = Some(database.follow(lab, &rule)?);
                Ok(())
            })?;
            let next = next.context("no follower")?;
            next.until_logs("changes may have been missed", 1).context(harm)?;
            next.until_says("following")?;
            until_swept(lab, &next)?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn cut_keeps_no_log_and_the_region_behind_it_sweeps_afterwards() {
    with_regions(SCHEMA, |lab, database, sql| {
        let copy = |first: &str, region| {
            Follower::start(
                lab,
                &[first, "--key=users=user:{id}", "--hold=1ms", &format!("--to={}", lab.region(region).addr)],
            )
        };
        let (follower, sweeper) = (copy(&database.url(), "a")?, copy("--sweep-only", "b")?);
        sweeper.until_logs(SWEPT, 1)?;
        ends(&mut lab.region("b").connect()?, &["user:1", "user:2", "user:cart"], &["user:1", "user:2"], || {
            lab.wan.partition(&["b"])?;
            let end = sql.run("INSERT INTO users VALUES (1); TRUNCATE users; SELECT pg_current_wal_lsn()")?;
            let confirmed = format!("SELECT confirmed_flush_lsn >= '{end}' FROM pg_replication_slots");
            until("the position is confirmed", || Ok((sql.run(&confirmed)? == "t").then_some(())))?;
            until("b owes a sweep", || Ok((follower.metric("sweep_owed_seconds")? > 1.5).then_some(())))?;
            lab.wan.heal()
        })
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn shard_that_loses_confirmed_deletes_in_a_cut_causes_a_sweep() {
    if Database::is_missing() {
        return;
    }
    with_lab(&["--regions=a,b", "--primaries=2", "--replicas=0", "--prefix=user:,reach=deletes,hold=1ms"], |lab| {
        let database = Database::start(SCHEMA)?;
        let (follower, mut sql) = (database.follow(lab, &["--key=users=user:{id}", "--hold=1ms"])?, database.sql()?);
        follower.until_logs(SWEPT, 2)?;
        // One shard has the ledger, and the other one has not.
        for shard in 0..2 {
            let far = &lab.regions[1].nodes[shard];
            let is_there = |id: &usize| far.run::<bool>(&["EXISTS", &format!("user:{id}")]).is_ok();
            let (id, mut far) = ((0..100).find(is_there).context("no key")?, far.connect()?);
            let key = format!("user:{id}");
            ends(&mut far, &[&key], &[&key], || {
                lab.wan.partition(&["b"])?;
                let end = sql.run(&format!("INSERT INTO users VALUES ({id}); SELECT pg_current_wal_lsn()"))?;
                let confirmed = format!("SELECT confirmed_flush_lsn >= '{end}' FROM pg_replication_slots");
                until("the position is confirmed", || Ok((sql.run(&confirmed)? == "t").then_some(())))?;
                lab.regions[0].nodes[shard].kill()?;
                lab.regions[0].nodes[shard].restart()?;
                lab.wan.heal()
            })?;
            follower.until_logs("changes may have been missed", shard + 1)?;
            until("b has swept", || Ok((follower.metric("sweep_owed_seconds")? == 0.0).then_some(())))?;
        }
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn key_ends_only_when_readers_see_the_commit_and_a_renamed_column_stops_no_other_rule() {
    with_regions(SCHEMA, |lab, database, sql| {
        let follower = database.follow(lab, &["--key=users=user:{id}", "--key=orders=order:{id}", "--hold=1ms"])?;
        follower.until_logs(SWEPT, 2)?;
        let (mut near, mut writer) = (lab.region("a").connect()?, database.sql()?);
        let standbys =
            |names| format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'; SELECT pg_reload_conf()");
        ends(&mut near, &["user:1"], &["user:1"], || {
            sql.run(&format!("{}; SELECT pg_sleep(0.5)", standbys("absent")))?;
            thread::scope(|scope| {
                let insert = scope.spawn(|| writer.run("INSERT INTO users VALUES (1)"));
                let waited = until("the follower waits", || Ok((follower.metric("lag_seconds")? > 2.0).then_some(())));
                let is_kept = lab.region("a").run::<bool>(&["EXISTS", "user:1"]);
                sql.run(&standbys(""))?;
                ensure!(waited.and(is_kept)?, "the key has ended while readers got the old row");
                insert.join().expect("it does not panic").map(drop)
            })
        })?;

        let all = ["user:1", "order:1", "order:2"];
        let change = "ALTER TABLE users RENAME id TO number; DELETE FROM users; INSERT INTO orders VALUES (1)";
        ends(&mut near, &all, &all[..2], || sql.run(change).map(drop))?;
        follower.until_logs("if it was renamed, correct the rule users=user:{id}", 1)?;
        ensure!(follower.metric("problems")? == 1.0);
        let used =
            config::ALERT_RULES.split("meridian_invalidate_").skip(1).filter_map(|it| it.split([')', '[']).next());
        used.into_iter().try_for_each(|name| follower.metric(name).map(drop))?;
        Ok(())
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn huge_transaction_takes_little_memory_and_no_other_key() {
    with_regions("CREATE TABLE users (id int PRIMARY KEY)", |lab, database, sql| {
        let (follower, rows) = (database.follow(lab, &["--key=users=user:{id}", "--hold=1ms"])?, 1_000_000 / sample());
        follower.until_logs(SWEPT, 2)?;
        let others: Vec<_> = (0..10_000).map(|number| (format!("session:{number}"), number)).collect();
        lab.region("b").connect()?.mset::<_, _, ()>(&others)?;
        let last = format!("user:{rows}");
        let insert = format!("INSERT INTO users SELECT generate_series(1, {rows})");
        ends(&mut lab.region("b").connect()?, &["user:0", "user:1", &last], &["user:1", &last], || {
            sql.run(&insert).map(drop)
        })?;
        let status = fs::read_to_string(format!("/proc/{}/status", follower.process.pid()))?;
        let peak = status
            .lines()
            .find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next())
            .context("no peak")?;
        ensure!(peak.parse::<u64>()? < RESIDENT_KB_MAX, "it has taken {peak} kB");
        for region in &lab.regions {
            ensure!(region.run::<Vec<String>>(&["KEYS", "session:*"])?.len() == others.len());
        }
        lab.check_no_counted_loss()
    });
}

/// Stores `all` keys, makes a change, and waits until exactly those that have `ended` are gone.
fn ends(client: &mut Connection, all: &[&str], ended: &[&str], change: impl FnOnce() -> Result<()>) -> Result<()> {
    let stored: Vec<_> = all.iter().map(|key| (key, "old")).collect();
    // A fill within the hold of an earlier delete does not last.
    until("the keys are stored for good", || {
        client.mset::<_, _, ()>(&stored)?;
        Ok(all.iter().all(|key| client.pttl::<_, i64>(key).is_ok_and(|left| left == -1)).then_some(()))
    })?;
    change()?;
    until(&format!("{ended:.20?} have ended"), || {
        let values: Vec<Option<String>> = cmd("MGET").arg(all).query(client)?;
        let gone: Vec<_> = all.iter().zip(values).filter(|(_, value)| value.is_none()).map(|(key, _)| *key).collect();
        ensure!(gone == ended, "these have: {gone:?}");
        Ok(Some(()))
    })
}

/// Waits until no sweep is owed, and none is about to be ordered.
fn until_swept(lab: &Lab, follower: &Follower) -> Result<()> {
    let began = std::time::Instant::now();
    until("the follower is current", || {
        Ok((follower.metric("lag_seconds")? < began.elapsed().as_secs_f64()).then_some(()))
    })?;
    until("all regions have swept", || {
        let ledger: Vec<(String, String)> = lab.region("b").run(&["HGETALL", "meridian:invalidate:meridian"])?;
        let orders = ledger.iter().filter_map(|(field, order)| Some((field.strip_prefix("sweep ")?, order)));
        let mut owed =
            orders.flat_map(|(rule, order)| ["a", "b"].map(|name| (format!("swept {name} {rule}"), order.clone())));
        Ok(owed.all(|done| ledger.contains(&done)).then_some(()))
    })
}

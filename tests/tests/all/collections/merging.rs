//! Regions end where one Redis would have ended, had it received all writes in the order of their stamps.

use std::{process::Command, thread, time::Duration};

use anyhow::{Result, ensure};
use meridian_tests::{
    ChildProcess, Client, Lab, Region, Release, Seed, fail_over, is_installed, of_one_node, operate, sample, until,
    verify, with_lab, with_released_lab,
};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use redis::{Cmd, Connection, cmd};
use sim_wan::free_address;

/// Each key begins with the letter of its type.
const TYPES: [char; 4] = ['h', 's', 'z', 'l'];
const KEYS_PER_TYPE: u64 = 12;
/// How many pipelines of increments each region sends to one key.
const PIPELINES: usize = 100;
/// Longer than the clocks of two processes on one machine differ, so that stamps have the order of the writes.
const PAUSE_BETWEEN_REGIONS: Duration = Duration::from_millis(10);

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn regions_equal_a_redis_that_got_all_writes_in_order() {
    let Some(program) = ["valkey-server", "redis-server"].into_iter().find(|it| is_installed(it)) else { return };
    let seed = Seed::choose().unwrap();
    seed.announce("regions_equal_a_redis");
    let settings = ["--node-set=cluster.lease=10s", "--node-set=cluster.proxy=127.0.0.1:0"];
    with_lab(&[["--primaries=2", "--replicas=1"], settings].concat(), |lab| {
        let (lab, port): (&Lab, _) = (lab, free_address()?.port());
        let mut server = Command::new(program);
        server
            .args(["--bind", "127.0.0.1", "--save", "", "--logfile", "redis.log", "--port", &port.to_string()])
            .current_dir(lab.dir.path());
        let _server = ChildProcess::start(&mut server, &lab.dir.path().join("redis.log"))?;
        let redis = until("Redis is up", || Ok(Some(redis::Client::open(("127.0.0.1", port))?.get_connection()?)))?;
        let clients = lab.regions.iter().map(Region::client).collect();
        let mut writers = Writers { clients, redis, random: Pcg64::seed_from_u64(seed.0) };
        lab.until_caught_up()?;
        writers.write_through_faults(lab)?;
        for region in &lab.regions {
            until(&format!("{} has all increments", region.name), || {
                let total = region.client().number("total")?;
                ensure!(total == (3 * PIPELINES * pipeline_length()) as u64, "{total}");
                Ok(Some(()))
            })?;
        }
        let said = verify(&lab.regions, &[])?;
        ensure!(said.verified()?.agree, "{said:?}");
        lab.check_no_counted_loss()
    });
}

#[test]
fn large_collections_unite_after_a_cut_and_refill_a_restarted_region() {
    const MEMBERS: usize = 20_000;
    with_lab(&of_one_node(&["--regions=us-east,eu-west"]), |lab| {
        lab.until_caught_up()?;
        lab.wan.partition(&["us-east"])?;
        for region in &lab.regions {
            let members: Vec<_> = (0..MEMBERS).map(|number| format!("{}:{number}", region.name)).collect();
            cmd("SADD").arg("all").arg(members).exec(&mut region.connect()?)?;
        }
        thread::sleep(PAUSE_BETWEEN_REGIONS);
        // This region has never seen the member.
        ensure!(lab.regions[0].run::<u8>(&["SREM", "all", "eu-west:7"])? == 0);
        lab.wan.heal()?;
        let until_united = |region: &Region| {
            region.until_result(&["SCARD", "all"], &(2 * MEMBERS - 1))?;
            region.until_result(&["SMISMEMBER", "all", "eu-west:7", "us-east:7"], &vec![false, true])
        };
        lab.regions.iter().try_for_each(until_united)?;
        lab.regions[1].kill()?;
        lab.regions[1].restart()?;
        until_united(&lab.regions[1])
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn collections_are_refused_until_the_last_older_region_is_upgraded() {
    with_released_lab(Release::Second, &of_one_node(&["--regions=us-east,eu-west"]), |lab, builds| {
        builds.new.replace(&mut lab.regions[0])?;
        lab.until_settled("mixed")?;
        let write = ["HSET", "user", "name", "Ada"];
        let refusal = lab.regions[0].run::<u8>(&write);
        ensure!(
            refusal.as_ref().is_err_and(|error| format!("{error:#}").contains("need version 0.3.0")),
            "{refusal:?}"
        );
        builds.new.replace(&mut lab.regions[1])?;
        lab.until_settled("upgraded")?;
        ensure!(lab.regions[0].run::<u8>(&write)? == 1);
        lab.regions[1].until_result(&["HGET", "user", "name"], &Some("Ada".to_owned()))
    });
}

/// A client of each region, and the Redis that gets all their writes.
struct Writers {
    clients: Vec<Client>,
    redis: Connection,
    random: Pcg64,
}

/// Increments one key in each region, in this many pipelines, during a fault.
fn while_counting(lab: &Lab, pipelines: u64, fault: impl FnOnce() -> Result<()>) -> Result<()> {
    let mut pipeline = redis::pipe();
    (0..pipeline_length()).for_each(|_| _ = pipeline.cmd("INCR").arg("total"));
    let count = |region: &Region| {
        let mut proxy = lab.connect_to_proxy(&region.nodes[0])?;
        (0..pipelines).try_for_each(|_| anyhow::Ok(pipeline.exec(&mut proxy)?))
    };
    thread::scope(|scope| {
        let counters: Vec<_> = lab.regions.iter().map(|region| scope.spawn(|| count(region))).collect();
        fault()?;
        counters.into_iter().try_for_each(|counter| counter.join().expect("the client does not panic"))
    })
}

fn pipeline_length() -> usize {
    1_000_usize.div_ceil(sample())
}

impl Writers {
    /// Writes while each region in turn is cut off and moves slots, and the next one fails over.
    fn write_through_faults(&mut self, lab: &Lab) -> Result<()> {
        while_counting(lab, 10, || self.write())?;
        for (cut_off, region) in lab.regions.iter().zip(lab.regions.iter().cycle().skip(1)) {
            lab.wan.partition(&[&cut_off.name])?;
            self.write()?;
            thread::scope(|scope| {
                let moves = ["rebalance", "--weight", "0=3", "--yes"];
                let moves = scope.spawn(move || operate(lab, &cut_off.nodes[0].name, &moves));
                while_counting(lab, 10, || self.write())?;
                moves.join().expect("the operator does not panic")
            })?;
            let mut heirs = region.nodes_of_role("replica");
            while_counting(lab, 20, || heirs.try_for_each(|heir| fail_over(lab, region, heir)))?;
            self.write()?;
            lab.wan.heal()?;
            self.write()?;
            self.until_equal(lab)?;
        }
        Ok(())
    }

    /// Writes in all regions, in turns.
    fn write(&mut self) -> Result<()> {
        for _ in 0..30 {
            let region = self.random.random_range(0..self.clients.len());
            for _ in 0..self.random.random_range(1..10) {
                let (key, command) = self.unconditional_write();
                self.clients[region].run::<()>(&key, &command)?;
                command.exec(&mut self.redis)?;
            }
            thread::sleep(PAUSE_BETWEEN_REGIONS);
        }
        Ok(())
    }

    fn unconditional_write(&mut self) -> (String, Cmd) {
        let random = &mut self.random;
        let (letter, number) = (TYPES[random.random_range(0..TYPES.len())], random.random_range(0..KEYS_PER_TYPE));
        let (key, adds) = (format!("{letter}{number}"), random.random_range(0..3) > 0);
        // No reset takes these increments.
        if number + 2 >= KEYS_PER_TYPE && matches!(letter, 'h' | 'z') {
            let (amount, member) = (random.random_range(-5..100), random.random_range(0..200));
            let (name, arguments) =
                if letter == 'h' { ("HINCRBY", (member, amount)) } else { ("ZINCRBY", (amount, member)) };
            return (key.clone(), cmd(name).arg(key).arg(arguments).clone());
        }
        // Some keys grow beyond one piece.
        let (names, most) = if number < 3 { (2_000, 400) } else { (10, 3) };
        let mut command = cmd(match letter {
            _ if random.random_range(0..25) == 0 => return (key.clone(), cmd("DEL").arg(key).clone()),
            'h' => ["HDEL", "HSET"][usize::from(adds)],
            's' => ["SREM", "SADD"][usize::from(adds)],
            'z' => ["ZREM", "ZADD"][usize::from(adds)],
            _ => ["LPUSH", "RPUSH"][usize::from(adds)],
        });
        command.arg(&key);
        for _ in 0..random.random_range(1..=most) * if adds && matches!(letter, 'h' | 'z') { 2 } else { 1 } {
            command.arg(random.random_range(0..names));
        }
        (key, command)
    }

    /// Waits until each region has what Redis has.
    fn until_equal(&mut self, lab: &Lab) -> Result<()> {
        for (letter, number) in TYPES.into_iter().flat_map(|letter| (0..KEYS_PER_TYPE).map(move |it| (letter, it))) {
            let key = format!("{letter}{number}");
            let (read, width) = match letter {
                'h' => (cmd("HGETALL").arg(&key).clone(), 2),
                's' => (cmd("SMEMBERS").arg(&key).clone(), 1),
                'z' => (cmd("ZRANGE").arg(&[&key, "0", "-1", "WITHSCORES"]).clone(), usize::MAX),
                _ => (cmd("LRANGE").arg(&[&key, "0", "-1"]).clone(), usize::MAX),
            };
            let ordered = |words: Vec<String>| {
                let mut members: Vec<_> = words.chunks(width).map(<[_]>::to_vec).collect();
                members.sort();
                members.concat()
            };
            let expected = ordered(read.query(&mut self.redis)?);
            for (client, region) in self.clients.iter_mut().zip(&lab.regions) {
                until(&format!("{key} in {} equals Redis's", region.name), || {
                    let held = ordered(client.run(&key, &read)?);
                    ensure!(held == expected, "{held:?} is not {expected:?}");
                    Ok(Some(()))
                })?;
            }
        }
        Ok(())
    }
}

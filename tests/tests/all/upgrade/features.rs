//! Every feature of the previous release is in use while two linked clusters are upgraded, and no key is lost.
//!
//! After each step both regions use every feature once. Most keys of such a round are never written again, and all of
//! them are read after each later step.

use std::{
    io::{BufRead, BufReader, Write},
    net::TcpStream,
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{
    DEADLINE, KEY, Keys, Lab, Region, Release, key_of, members, until, until_same_entries, verify, with_released_lab,
};
use redis::{Value, cmd, from_redis_value};

const KEYS: usize = 50;
const LAB: [&str; 9] = [
    "--regions=us-east,eu-west",
    "--wan=none",
    "--node-set=cluster.proxy=127.0.0.1:0",
    // Longer than an election, so that the restart of a leader refuses no command.
    "--node-set=cluster.lease=10s",
    "--prefix=us-east,regions=us-east",
    "--prefix=eu-west,regions=eu-west",
    "--prefix=large,reach=invalidations",
    "--prefix=row,reach=deletes",
    "--prefix=local,reach=nothing",
];
const TRANSFER: &str = "redis.call('DECRBY', KEYS[1], ARGV[1]) return redis.call('INCRBY', KEYS[2], ARGV[1])";
const ACCOUNTS: [&str; 2] = ["{bank}from", "{bank}to"];

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn every_feature_works_at_each_step_of_an_upgrade() {
    with_released_lab(Release::Previous, &LAB, |lab, builds| {
        let mut application = Application::start(lab)?;
        // Each primary hands over to a new replica, and follows it for a moment as an old one.
        for place in [2, 0, 3, 1] {
            builds.new.roll(lab, 0, place)?;
            application.run(lab).with_context(|| format!("after node {place} of us-east"))?;
        }
        let _gateway = builds.new.replace_gateway(lab.dir.path(), &mut lab.regions[0].gateways[0])?;
        application.run(lab).context("after all of us-east")?;
        let _gateways = builds.new.roll_region(lab, 1)?;
        application.run(lab).context("after eu-west")?;
        for region in &lab.regions {
            application.flushed.iter().try_for_each(|keys| keys.check_gone(region))?;
        }
        let said = verify(&lab.regions, &[])?;
        ensure!(said.verified()?.agree, "{said:?}");
        lab.check_no_counted_loss()
    });
}

/// What the clients of both regions have done so far.
struct Application {
    rounds: usize,
    /// Keys that both regions have to hold.
    shared: Vec<Keys>,
    /// Keys that only the region with this index may hold, and has to.
    own: Vec<(usize, Keys)>,
    /// Keys that no region may hold.
    ended: Vec<Keys>,
    /// Keys that older nodes may hold until they are upgraded.
    flushed: Vec<Keys>,
    /// Keys whose expiry each round extends.
    sessions: Keys,
    /// The sum of all transfers.
    transferred: i64,
}

impl Application {
    fn start(lab: &Lab) -> Result<Self> {
        let library =
            format!("#!lua name=bank\nredis.register_function('transfer', function(KEYS, ARGV) {TRANSFER} end)");
        for region in &lab.regions {
            for primary in region.primaries()? {
                primary.run::<()>(&["FUNCTION", "LOAD", "REPLACE", &library])?;
            }
        }
        let sessions = Keys::new("session", KEYS);
        sessions.write(&lab.regions[0])?;
        let (shared, own, ended, flushed) = (vec![sessions.clone()], Vec::new(), Vec::new(), Vec::new());
        let mut application = Self { rounds: 0, shared, own, ended, flushed, sessions, transferred: 0 };
        application.run(lab).context("before the upgrade")?;
        Ok(application)
    }

    /// Uses every feature in both regions, and checks all keys.
    fn run(&mut self, lab: &Lab) -> Result<()> {
        lab.until_caught_up()?;
        for (index, (here, there)) in lab.pairs().enumerate() {
            self.rounds += 1;
            self.write_in_every_reach(index, here)?;
            self.read_own_writes(here, there)?;
            self.end_fills(here, there)?;
            self.flush(lab, here)?;
            self.transfer(lab, here, there)?;
            self.extend_sessions(lab, here)?;
            self.change_collections(here, there)?;
            track(here, there)?;
        }
        lab.until_caught_up()?;
        for (index, region) in lab.regions.iter().enumerate() {
            self.shared.iter().try_for_each(|keys| keys.check_held(region))?;
            self.ended.iter().try_for_each(|keys| keys.check_gone(region))?;
            for (owner, keys) in &self.own {
                if *owner == index { keys.check_held(region) } else { keys.check_gone(region) }?;
            }
        }
        Ok(())
    }

    fn keys(&self, prefix: &str) -> Keys {
        Keys::new(&format!("{prefix}-{}", self.rounds), KEYS)
    }

    fn write_in_every_reach(&mut self, index: usize, here: &Region) -> Result<()> {
        for prefix in [here.name.as_str(), "large", "row", "local"] {
            let keys = self.keys(prefix);
            keys.write(here)?;
            self.own.push((index, keys));
        }
        let filled = self.keys("page").in_database(2);
        filled.fill(here)?;
        self.own.push((index, filled));
        Ok(())
    }

    fn read_own_writes(&mut self, here: &Region, there: &Region) -> Result<()> {
        let written = [0, 2].map(|database| self.keys("bystander").in_database(database));
        written.iter().try_for_each(|keys| keys.write(here))?;
        let tokens = here.primaries()?.into_iter().map(|primary| primary.run(&["REGION", "TOKEN"]));
        let token = tokens.collect::<Result<Vec<String>>>()?.join(",");
        for primary in there.primaries()? {
            ensure!(primary.run::<bool>(&["REGION", "AWAIT", &token, "20000"])?, "{} lacks {token}", primary.name);
        }
        written.iter().try_for_each(|keys| keys.check_held(there))?;
        self.shared.extend(written);
        Ok(())
    }

    fn end_fills(&mut self, here: &Region, there: &Region) -> Result<()> {
        let outdated = self.keys("outdated");
        outdated.fill(there)?;
        outdated.delete(here)?;
        self.ended.push(outdated);
        Ok(())
    }

    fn flush(&mut self, lab: &Lab, here: &Region) -> Result<()> {
        let flushed = self.keys("bystander").in_database(1);
        flushed.write(here)?;
        lab.until_caught_up()?;
        here.flush(1)?;
        flushed.check_gone(here)?;
        self.flushed.push(flushed);
        Ok(())
    }

    /// Runs a transaction, a script and a function at the proxy of each node.
    fn transfer(&mut self, lab: &Lab, here: &Region, there: &Region) -> Result<()> {
        let [from, to] = ACCOUNTS;
        for node in &here.nodes {
            let mut proxy = lab.connect_to_proxy(node)?;
            redis::pipe().atomic().decr(from, 1).incr(to, 1).exec(&mut proxy)?;
            cmd("EVAL").arg((TRANSFER, 2, from, to, 10)).exec(&mut proxy)?;
            cmd("FCALL").arg(("transfer", 2, from, to, 100)).exec(&mut proxy)?;
            self.transferred += 111;
        }
        let mut proxy = lab.connect_to_proxy(there)?;
        until("the transfers have arrived", || {
            let balances: (i64, i64) = cmd("MGET").arg(&ACCOUNTS).query(&mut proxy)?;
            ensure!(balances == (-self.transferred, self.transferred), "{balances:?} after {}", self.transferred);
            Ok(Some(()))
        })
    }

    /// Changes a collection of each type, a counter and a stream, which both regions share from the first round on.
    fn change_collections(&self, here: &Region, there: &Region) -> Result<()> {
        let round = self.rounds;
        let changes = [
            (
                format!("HSET hash {round} v passing v; HDEL hash passing; HEXPIRE hash 9000 FIELDS 1 {round}"),
                "HLEN hash",
            ),
            (format!("SADD set {round} passing; SREM set passing"), "SCARD set"),
            ("ZINCRBY board 1 player".to_owned(), "ZSCORE board player"),
            ("RPUSH queue first second; LPOP queue".to_owned(), "LLEN queue"),
            ("INCR visits".to_owned(), "GET visits"),
            ("XADD log * a b; XADD log * c d; XTRIM log MAXLEN ".to_owned() + &round.to_string(), "XLEN log"),
        ];
        let run = |region: &Region, line: &str| {
            let words: Vec<_> = line.split(' ').collect();
            anyhow::Ok(region.client().run::<Value>(words[1], cmd(words[0]).arg(&words[1..]))?)
        };
        for (lines, read) in changes {
            lines.split("; ").try_for_each(|line| run(here, line).map(drop))?;
            for region in [here, there] {
                until(&format!("{read} is {round} in {}", region.name), || {
                    Ok((from_redis_value::<usize>(run(region, read)?)? == round).then_some(()))
                })?;
            }
        }
        Ok(())
    }

    fn extend_sessions(&self, lab: &Lab, here: &Region) -> Result<()> {
        let seconds = self.rounds * 1_000;
        self.sessions.run::<()>(here, &["GETEX", KEY, "EX", &seconds.to_string()])?;
        until_same_entries(&lab.regions, self.sessions.names())?;
        let left: Vec<usize> = self.sessions.run(here, &["TTL", KEY])?;
        ensure!(left.iter().all(|left| *left > seconds - 1_000), "the sessions have {left:?} seconds left");
        Ok(())
    }
}

/// Checks that a client of each primary is told when another region changes a key that it has read.
fn track(here: &Region, there: &Region) -> Result<()> {
    for primary in members(there)?.iter().filter(|member| member.is_primary) {
        let key = key_of(primary, "tracked")?;
        let mut stream = TcpStream::connect(&primary.addr)?;
        stream.set_read_timeout(Some(DEADLINE))?;
        write!(stream, "HELLO 3\r\nCLIENT TRACKING ON\r\nGET {key}\r\nPING\r\n")?;
        let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
        ensure!(lines.any(|line| line == "+PONG"), "{} does not answer", primary.addr);
        here.client().run::<()>(&key, cmd("INCR").arg(&key))?;
        ensure!(lines.any(|line| line == key), "{} sends no invalidation of {key}", primary.addr);
    }
    Ok(())
}

//! No read returns a row that is older than the follower's lag, plus the region's lag, plus twice the hold.
//!
//! Writers only use SQL. Readers fill. The oracle knows when each version was committed, and takes both lags from the
//! metrics that an operator would read. So that large lags excuse nothing, each step waits until reads were judged
//! against commits that came after it.

use std::{
    sync::Mutex,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{Lab, kill, meanwhile, until, with_lab};
use redis::{Commands, cmd};

use super::database::{Database, Follower, Sql};

const ROWS: usize = 20;
const HOLD: Duration = Duration::from_millis(500);
const PAUSE: Duration = Duration::from_millis(10);
const RULE: [&str; 2] = ["--key=rows=row:{id}", "--hold=500ms"];
const LAB: [&str; 6] = [
    "--regions=a,b,c",
    "--primaries=1",
    "--replicas=1",
    "--prefix=row:,reach=deletes,hold=500ms",
    "--node-set=cluster.proxy=127.0.0.1:0",
    "--node-set=node.workers=1",
];

#[derive(Default)]
struct History {
    /// When a commit was acknowledged, and the versions of all rows then.
    commits: Vec<(Instant, Vec<u64>)>,
    /// When the follower was asked, and up to when it was current.
    lags: Vec<(Instant, Instant)>,
    /// For each region: the latest commit that a read from the cache was judged against.
    judged: [Option<Instant>; 3],
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn no_read_is_older_than_the_bound_through_kills_restarts_cuts_and_a_failover() {
    with_database(|lab, database| run(lab, database, true));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn same_run_fails_without_the_follower() {
    with_database(|lab, database| {
        let error = run(lab, database, false).err().context("the run has passed")?;
        ensure!(format!("{error:#}").contains("is older than the bound"), "{error:#}");
        Ok(())
    });
}

fn with_database(test: impl FnOnce(&Lab, &mut Database) -> Result<()>) {
    let schema = format!(
        "CREATE TABLE rows (id int PRIMARY KEY, version int); INSERT INTO rows SELECT generate_series(0, {ROWS} - 1), 0"
    );
    if !Database::is_missing() {
        with_lab(&LAB, |lab| test(lab, &mut Database::start(&schema)?));
    }
}

fn run(lab: &Lab, database: &mut Database, follows: bool) -> Result<()> {
    let start = |database: &Database| follows.then(|| database.follow(lab, &RULE)).transpose();
    let (history, follower, failure) = (Mutex::<History>::default(), Mutex::new(start(database)?), Mutex::new(None));
    let (url, dir) = (database.url(), database.dir.path().to_owned());
    let (mut sql, mut turn) = (None, 0);
    let step = || {
        turn += 1;
        // The database may be down, and so may the primary.
        let Ok(mut session) = sql.take().map_or_else(|| Sql::connect(&url, &dir), Ok) else { return Ok(()) };
        let mut history = history.lock().expect("no holder panics");
        history.ask(follower.lock().expect("no holder panics").as_ref(), follows);
        if history.write(&mut session, turn).is_ok() {
            let too_old = (0..3).find_map(|region| history.read(lab, region, &mut session, turn).ok().flatten());
            too_old.into_iter().for_each(|complaint| *failure.lock().expect("no holder panics") = Some(complaint));
            sql = Some(session);
        }
        Ok(())
    };
    let until_judged = |regions: &[usize]| {
        let since = Some(Instant::now());
        let outcome = until("reads are judged", || {
            let judged = history.lock().expect("no holder panics").judged;
            let failure = failure.lock().expect("no holder panics").clone();
            ensure!(failure.is_some() || regions.iter().all(|region| judged[*region] > since), "{judged:?}");
            Ok(Some(failure))
        })?;
        outcome.map_or(Ok(()), |failure: String| Err(anyhow::anyhow!(failure)))
    };
    meanwhile(PAUSE, step, || {
        until_judged(&[0, 1, 2])?;
        drop(follower.lock().expect("no holder panics").take());
        let next = start(database)?;
        *follower.lock().expect("no holder panics") = next;
        until_judged(&[0, 1, 2]).context("after the kill of the follower")?;
        database.restart()?;
        until_judged(&[0, 1, 2]).context("after the restart of the database")?;
        lab.wan.partition(&["a"])?;
        until_judged(&[0]).context("in the cut")?;
        lab.wan.heal()?;
        until_judged(&[0, 1, 2]).context("after the cut")?;
        kill(lab.regions[0].nodes[0].pid)?;
        until_judged(&[0, 1, 2]).context("after the failover")
    })?;
    let gaps = follower.into_inner()?.map(|follower| follower.metric("gaps_total")).transpose()?;
    ensure!(gaps == Some(0.0), "a sweep has hidden what was lost");
    Ok(())
}

impl History {
    fn ask(&mut self, follower: Option<&Follower>, follows: bool) {
        let asked = Instant::now();
        // Until it is ready, a follower knows only that its lag is at least its age.
        let lag = follower.filter(|it| it.says("following")).and_then(|follower| follower.metric("lag_seconds").ok());
        let lag = lag.or((!follows).then_some(0.0)).map(Duration::from_secs_f64);
        self.lags.extend(lag.map(|lag| (Instant::now(), asked - lag)));
    }

    fn write(&mut self, sql: &mut Sql, turn: usize) -> Result<()> {
        let change = match turn % 40 {
            0 => format!("UPDATE rows SET version = version + 1 WHERE id % 3 = {}", turn % 3),
            10 | 30 => format!("UPDATE rows SET version = version + 1 WHERE id = {}", turn * 7 / 20 % ROWS),
            20 => "BEGIN; UPDATE rows SET version = -1; ROLLBACK".to_owned(),
            _ => "SELECT WHERE false".to_owned(),
        };
        let versions = sql.run(&format!("{change}; SELECT version FROM rows ORDER BY id"))?;
        self.commits.push((Instant::now(), versions.lines().map(str::parse).collect::<Result<_, _>>()?));
        Ok(())
    }

    /// Reads a row as an application does. Returns a complaint if it is too old.
    fn read(&mut self, lab: &Lab, region: usize, sql: &mut Sql, turn: usize) -> Result<Option<String>> {
        let (nodes, id, now) = (&lab.regions[region].nodes, turn % ROWS, Instant::now());
        let lag = if region == 0 { 0.0 } else { nodes[0].run::<(String, f64)>(&["REGION", "LAG", "a"])?.1 };
        let (mut client, key) = (lab.connect_to_proxy(&nodes[1])?, format!("row:{id}"));
        let Some(version): Option<u64> = client.get(&key)? else {
            let (missed, row) = (Instant::now(), sql.run(&format!("SELECT version FROM rows WHERE id = {id}"))?);
            // The promise is for readers that take less than the hold.
            thread::sleep(PAUSE);
            cmd("SET").arg(&key).arg(row).exec(&mut client)?;
            if missed.elapsed() > HOLD / 2 {
                client.del::<_, ()>(&key)?;
            }
            return Ok(None);
        };
        let arrived = now.checked_sub(Duration::from_secs_f64(lag)).context("the lag is unknown")?;
        let current = self.lags.iter().rfind(|(at, _)| *at <= arrived).context("the lag is unknown")?.1;
        let (at, versions) = self.commits.iter().rfind(|(at, _)| *at + 2 * HOLD <= current).context("no commit")?;
        self.judged[region] = Some(*at);
        let complaint =
            format!("version {version} of {key} in region {region} is older than the bound: {}", versions[id]);
        Ok((version < versions[id]).then_some(complaint))
    }
}

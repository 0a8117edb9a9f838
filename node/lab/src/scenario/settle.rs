//! Reads every key in every judged region after a run, until the regions agree.

use std::time::Duration;

use futures_util::future::join_all;
use node_protocol::resp::Value;
use scenario::{
    expectation::Expectation,
    history::{Found, Key, Last, RegionIndex},
    load::Failure,
    members,
    misses::Misses,
};
use tokio::time;

use super::{client::Client, limits, load::tag, run::Run};

/// The result of waiting for the regions to agree.
#[derive(Debug)]
pub(super) struct Settled {
    /// How long they took; `None` if they did not agree.
    pub(super) after: Option<Duration>,
    /// The difference that remained.
    pub(super) differ: String,
}

/// Waits until all judged regions hold the same, at most as long as the scenario allows. Records what they hold.
pub(super) async fn settle(run: &Run<'_>) -> Settled {
    let begun = run.now();
    let most = run.scenario.expect.iter().find_map(|expectation| match expectation {
        Expectation::Converged { within, .. } => Some(*within),
        _ => None,
    });
    let most = most.unwrap_or(limits::AGREE_MAX);
    let judged = run.history.borrow().judged.clone();
    let keys: Vec<_> = run.history.borrow().keys().into_iter().collect();
    let mut readers: Vec<_> = judged.iter().map(|place| Reader::new(run, *place)).collect();
    // Reading all keys may take seconds on a busy machine. So after a difference only the keys that differ are read,
    // until they agree; then all once more.
    let mut read = keys.clone();
    loop {
        // Reading takes time, during which keys expire. So the result counts as the state at the start of the reading.
        let after = run.now().saturating_sub(begun);
        if after >= most {
            read.clone_from(&keys);
        }
        let is_all = read.len() == keys.len();
        let held = read_regions(run, &mut readers, &read, after < most).await;
        let (next, differ) = match held {
            Ok(held) => {
                if held.iter().all(|held| held.len() == keys.len()) {
                    run.history.borrow_mut().last = held.concat();
                }
                let differing = differing(run, &held);
                let differ = differing.first().map(|index| describe(run, &held, *index, differing.len()));
                (differing.into_iter().map(|index| read[index]).collect(), differ)
            }
            Err(error) => (Vec::new(), Some(error)),
        };
        match differ {
            None if is_all => return Settled { after: Some(after), differ: String::new() },
            Some(differ) if after >= most => return Settled { after: None, differ },
            Some(_) => time::sleep(limits::COMPARE_EVERY).await,
            None => {}
        }
        read = if next.is_empty() { keys.clone() } else { next };
    }
}

/// Reads keys in all regions. If it `may_stop`, it does so soon after a difference: reading the rest would count as
/// time in which the regions did not agree.
async fn read_regions(
    run: &Run<'_>,
    readers: &mut [Reader],
    keys: &[Key],
    may_stop: bool,
) -> Result<Vec<Vec<Last>>, String> {
    let mut held = vec![Vec::new(); readers.len()];
    for keys in keys.chunks(limits::COMPARED_AT_ONCE) {
        let more = join_all(readers.iter_mut().map(|reader| reader.read(keys))).await;
        let more = more.into_iter().collect::<Result<Vec<_>, _>>()?;
        let stops = may_stop && !differing(run, &more).is_empty();
        held.iter_mut().zip(more).for_each(|(held, more)| held.extend(more));
        if stops {
            break;
        }
    }
    Ok(held)
}

/// Returns the indexes of the keys at which regions differ.
fn differing(run: &Run<'_>, held: &[Vec<Last>]) -> Vec<usize> {
    let history = run.history.borrow();
    let misses = Misses::new(&history);
    let may_lack = |last: &Last| last.found.is_none() && misses.may_lack(last.region, last.key);
    let differs = |index: &usize| {
        let present =
            held.iter().map(|lasts| &lasts[*index]).filter(|last| last.key.is_everywhere() && !may_lack(last));
        let mut values = present.map(|last| (&last.found, last.expires_ms));
        let one = values.next();
        one.is_some_and(|one| values.any(|other| other != one))
    };
    (0..held.first().map_or(0, Vec::len)).filter(differs).collect()
}

/// Describes one of the keys at which regions differ.
fn describe(run: &Run<'_>, held: &[Vec<Last>], index: usize, count: usize) -> String {
    let history = run.history.borrow();
    let show = |last: &Last| {
        let found = last.found.as_ref().map_or_else(|| "nothing".to_owned(), Found::to_string);
        format!("{} has {found}", history.name(last.region))
    };
    let values: Vec<_> = held.iter().map(|lasts| show(&lasts[index])).collect();
    format!("{count} keys differ: at {} {}", held[0][index].key, values.join(", "))
}

/// Reads the keys of a region.
struct Reader {
    region: RegionIndex,
    name: String,
    client: Client,
}

impl Reader {
    fn new(run: &Run<'_>, region: RegionIndex) -> Self {
        let plan = &run.plan.regions[usize::from(region.0)];
        let client = Client::new(plan.nodes.iter().map(|node| node.redis).collect());
        Self { region, name: plan.name.clone(), client }
    }

    /// Returns the value and expiry of each key.
    async fn read(&mut self, keys: &[Key]) -> Result<Vec<Last>, String> {
        let mut read = Vec::with_capacity(keys.len());
        for key in keys {
            let last = self.read_one(*key).await;
            read.push(last.map_err(|error| format!("{} cannot be read: {error}", self.name))?);
        }
        Ok(read)
    }

    async fn read_one(&mut self, key: Key) -> Result<Last, Failure> {
        let name = key.name(&tag(key.number));
        // Expiry first: if a key expires between the two reads, the pair differs from that of every other region.
        let expires = self.client.ask(key, &["PEXPIRETIME", &name]).await?.value;
        let found = members::read(key, &name, async |words| Ok(self.client.ask(key, words).await?.value)).await?;
        let expires_ms = if let Value::Integer(ms) = expires { ms } else { -1 };
        // This treats a missing key and one without expiry alike.
        Ok(Last { region: self.region, replica: None, key, found, expires_ms: expires_ms.max(-1) })
    }
}

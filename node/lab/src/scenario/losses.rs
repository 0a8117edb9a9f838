//! Records which writes may be lost with processes that die or hang.
//!
//! A primary takes its last moments with it: the writes that it had acknowledged and no replica had received. If no
//! node of its shard is left, all writes are lost that had not left the region, which is as much as its links lag.
//!
//! A primary may also fail without a fault of the timeline: it ends by itself, or a busy machine keeps it from
//! answering for so long that the others replace it. The map of the region shows that: its successor does not have
//! everything.

use std::{collections::BTreeSet, time::Duration};

use node_cluster::{ClusterMap, Shard, ShardId};
use node_protocol::slot::Slot;
use scenario::history::{History, Key, RegionIndex};

use super::{
    load::tag,
    run::Run,
    targets::{
        Process, {self},
    },
};

/// Records what may be lost with these processes, which ended at this time, or are about to.
///
/// # Errors
/// If the index of a region does not fit into a history.
pub(super) async fn record_possible_losses(
    run: &Run<'_>,
    names: &[String],
    ended: Option<Duration>,
) -> anyhow::Result<()> {
    let region = |name: &String| match targets::process(run.plan, name) {
        Process::Node(region, _) => Some(region),
        Process::Gateway => None,
    };
    let regions: BTreeSet<_> = names.iter().filter_map(region).collect();
    for region in regions {
        let is_going = |name: &String| names.contains(name) || !run.is_fit(name);
        let bereft = |shards: Vec<(String, Vec<String>)>| {
            let shards = shards.into_iter().filter(|(primary, _)| names.contains(primary));
            let whole = shards.map(|(_, replicas)| replicas.iter().all(is_going));
            whole.reduce(|one, other| one || other)
        };
        // If the roles in the region are unknown, each of the processes may be a primary.
        let whole = targets::shards(run, region).await.map_or(Some(true), bereft);
        if let Some(whole) = whole {
            lose(run, RegionIndex(u8::try_from(region)?), whole, ended);
        }
    }
    Ok(())
}

/// Records what may be lost with primaries that were replaced without handing over since the last look at this region.
/// `begun` is when the present look began.
pub(super) fn record_replacements(run: &Run<'_>, region: RegionIndex, map: &ClusterMap, begun: Duration) {
    let former = {
        let mut maps = run.maps.borrow_mut();
        // The node with the latest map may not have answered this time.
        if maps.get(&region).is_some_and(|(_, known)| known.epoch() > map.epoch()) {
            return;
        }
        maps.insert(region, (begun, map.clone()))
    };
    let Some((looked, former)) = former else { return };
    for shard in failed(&former, map) {
        let served = last_served(&run.history.borrow(), region, looked, |key| owner(map, key) == Some(shard));
        run.open_loss(region, served.saturating_sub(run.scenario.loss_window), false, run.now());
    }
}

/// Returns the shards that have a new primary which may lack something of the former one.
fn failed(former: &ClusterMap, map: &ClusterMap) -> Vec<ShardId> {
    let is_replaced = |id, shard: &Shard| former.shard(id).is_some_and(|former| former.since < shard.since);
    map.shards().filter(|(id, shard)| !shard.has_all && is_replaced(*id, shard)).map(|(id, _)| id).collect()
}

fn owner(map: &ClusterMap, key: Key) -> Option<ShardId> {
    map.owner(Slot::of(tag(key.number).as_bytes()))
}

/// Returns when a region last answered a request for one of these keys, up to this time.
fn last_served(history: &History, region: RegionIndex, until: Duration, is_of_shard: impl Fn(Key) -> bool) -> Duration {
    let mut latest = history.operations.iter().rev();
    let served = latest.find(|operation| {
        let is_answered = operation.region == region && operation.is_done() && operation.returned <= until;
        is_answered && is_of_shard(operation.key)
    });
    served.map_or(Duration::ZERO, |operation| operation.returned)
}

fn lose(run: &Run<'_>, region: RegionIndex, whole: bool, ended: Option<Duration>) {
    let (now, window) = (ended.unwrap_or_else(|| run.now()), run.scenario.loss_window);
    // If the lag of its links is unknown, everything may be lost.
    let unsent = if whole { run.lag_out_of(region).map_or(now, |lag| lag + window) } else { window };
    run.open_loss(region, now.saturating_sub(unsent), whole, Duration::MAX);
}

#[cfg(test)]
mod tests {
    use clock::{RegionId, Time};
    use node_cluster::{Addresses, ClusterMap, FoundShard, Founder, Id, MapCommand, NodeId, Run, ShardId};
    use node_protocol::slot::Slot;
    use scenario::history::{Action, ClientId, History, Key, Kind, Operation, Outcome, RegionIndex};

    use super::{Duration, failed, last_served};

    #[test]
    fn a_primary_that_is_replaced_may_lose_writes_unless_it_has_handed_over() {
        let id = |number| NodeId(Id::from_bytes([number; Id::BYTES]));
        let addresses = Addresses { host: "node".into(), port: 1, tls_port: 0, bus_port: 2 };
        let nodes = [0, 1].map(|number| Founder { id: id(number), run: Run(1), addresses: addresses.clone() });
        let (label, slots) = (Id::from_bytes([9; Id::BYTES]), Slot::all().collect());
        let shards = vec![FoundShard { label, nodes: nodes.into(), slots, weight: 100 }];
        let mut before = ClusterMap::new();
        before.apply(&MapCommand::Found { region: RegionId::MIN, shards, at: Time::ZERO }).unwrap();
        assert_eq!(failed(&before, &before), []);
        for (has_all, expected) in [(true, vec![]), (false, vec![ShardId(0)])] {
            let (former, mut after) = ((id(0), Run(1)), before.clone());
            let (shard, node, run) = (ShardId(0), id(1), Run(1));
            after.apply(&MapCommand::Promote { shard, node, run, former, has_all, at: Time::ZERO }).unwrap();
            assert_eq!(failed(&before, &after), expected);
        }
    }

    #[test]
    fn last_answer_counts_only_from_the_shard_and_before_its_replacement() {
        let ms = Duration::from_millis;
        let [here, there] = [RegionIndex(0), RegionIndex(1)];
        let key = |number| Key::new(Kind::Shared, number);
        let answered = |region, number, returned, outcome| Operation {
            client: ClientId(0),
            region,
            key: key(number),
            called: ms(returned - 1),
            returned: ms(returned),
            action: Action::Get,
            outcome,
        };
        let operations = vec![
            answered(here, 1, 10, Outcome::Found(None)),
            answered(here, 1, 20, Outcome::Refused("no lease".to_owned())),
            answered(here, 2, 30, Outcome::Found(None)),
            answered(there, 1, 40, Outcome::Found(None)),
            answered(here, 1, 60, Outcome::Found(None)),
        ];
        let history = History { operations, ..History::default() };
        assert_eq!(last_served(&history, here, ms(50), |of| of == key(1)), ms(10));
        assert_eq!(last_served(&history, here, ms(60), |of| of == key(1)), ms(60));
        assert_eq!(last_served(&history, here, ms(5), |_| true), ms(0));
    }
}

//! REGION RESTAMP: repairs this node's stamps after its clock was ahead.
//!
//! The store does the work (see `restamp` there). This module checks whether restamping is allowed: only on a primary
//! whose clock is correct again, and in a cluster only while every running replica follows. Otherwise records that a
//! replica has but the primary lacks could not be recovered afterwards.
//!
//! # Which clock is correct
//! No node can know this for certain. But if most other regions, or most nodes of its own region, contradict a node's
//! clock, restamping would produce stamps that need another repair. If there is only one other region and the two
//! clocks disagree, the other clock may be the wrong one. It has to be corrected first, too.

use std::time::Duration;

use clock::Now;
use geo_link::OutStatus;
use node_cluster::{Epoch, Health, limits::RESTAMP_DRIFTS};

use super::peers::{can_change, want};
use crate::{
    parts::{failure::Failure, regions::OperatorRequest},
    server::Server,
    serving::command::{Context, Done, words},
};

/// `REGION RESTAMP [DRYRUN]`. Gives new stamps to the records that were stamped in the future. OK means that this is
/// under way.
///
/// With DRYRUN, returns a map that describes the stamps in the future: the number of records, the number of slots, and
/// how many milliseconds the latest stamp is ahead of the clock. The latest stamp includes the store's own clock.
pub(in crate::serving::command) fn restamp(call: Context<'_, '_, '_>) -> Done {
    let (server, now) = (call.server(), call.keyspace.now());
    let is_dry = match (call.args.get(2), call.args.len()) {
        (None, _) => false,
        (Some(word), 3) if words::is(word, "dryrun") => true,
        _ => return Err(Failure::SYNTAX),
    };
    if server.cluster.is_replica() {
        return Err(Failure::text("ERR ask the primary: this node is a replica"));
    }
    can_change(server)?;
    if is_dry {
        let ahead = server.store.ahead(now.wall.after(server.config.clock.max_drift.saturating_mul(RESTAMP_DRIFTS)));
        call.reply.map(3);
        call.reply.text("records");
        call.reply.count(ahead.records);
        call.reply.text("slots");
        call.reply.count(ahead.slots);
        call.reply.text("ahead-ms");
        call.reply.integer(i64::try_from(ahead.latest.since(now.wall).as_millis()).unwrap_or(i64::MAX));
        return Ok(());
    }
    check_clock(server, now)?;
    check_replicas(server)?;
    want(call, OperatorRequest::Restamp)
}

/// Checks that neither most of this region nor most other regions contradict this node's clock.
fn check_clock(server: &Server, now: Now) -> Result<(), Failure> {
    let max_drift = server.config.clock.max_drift;
    if server.cluster.is_outvoted() {
        return Err(Failure::text("ERR the clock of this node disagrees with most of its region: correct it first"));
    }
    let clocks: Vec<_> = server.links.status(now).out.into_iter().filter_map(OtherClock::of).collect();
    let contradicting: Vec<_> = clocks.iter().filter(|clock| clock.contradicts(max_drift)).collect();
    if contradicting.len() * 2 <= clocks.len() {
        return Ok(());
    }
    let named: Vec<_> =
        contradicting.iter().map(|clock| format!("{} ({:+.3} s)", clock.region, clock.offset)).collect();
    let named = named.join(", ");
    Err(format!("ERR the clock of this node disagrees with that of {named}: correct the wrong clock first").into())
}

/// The clock of another region.
#[derive(Clone, Debug)]
struct OtherClock {
    region: String,
    /// The other clock minus ours, in seconds.
    offset: f64,
    /// The round-trip time of the measurement, in seconds.
    round_trip: f64,
}

impl OtherClock {
    fn of(link: OutStatus) -> Option<Self> {
        Some(Self { region: link.to, offset: link.clock_offset_seconds?, round_trip: link.rtt_seconds? })
    }

    /// Returns whether the difference exceeds `max_drift`, even if the whole round trip was spent in one direction.
    fn contradicts(&self, max_drift: Duration) -> bool {
        self.offset.abs() - self.round_trip / 2.0 > max_drift.as_secs_f64()
    }
}

/// Checks that every running replica is connected, so that it has all its records in common with the primary.
fn check_replicas(server: &Server) -> Result<(), Failure> {
    let (map, shared) = (server.cluster.map(), server.cluster.replication());
    let Some((shard, _)) = map.shard_of(server.cluster.me) else {
        return Err(Failure::text("ERR this node is in no shard yet"));
    };
    let mut up = map.replicas(shard).filter(|(_, known)| known.health == Health::Up);
    let follows =
        |replica| shared.as_ref().is_some_and(|shared| shared.followers.lock().is_online(replica, Epoch::default()));
    match up.find(|(replica, _)| !follows(*replica)) {
        Some((replica, _)) => Err(format!("ERR replica {replica} is not connected: wait until it follows").into()),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::OtherClock;
    use crate::serving::testing::{Client, lone_worker};

    #[test]
    fn clocks_disagree_only_beyond_the_round_trip_error() {
        let contradicts = |offset, round_trip| {
            OtherClock { region: "eu-west".to_owned(), offset, round_trip }.contradicts(Duration::from_millis(500))
        };
        assert!(contradicts(-3_600.0, 0.1) && contradicts(0.6, 0.1));
        assert!(!contradicts(0.4, 0.1) && !contradicts(-0.9, 1.0));
    }

    #[test]
    fn restamp_requires_a_gateway() {
        let worker = lone_worker();
        Client::of(&worker).gives(&[
            ("REGION RESTAMP SOON", "-ERR syntax error"),
            ("REGION RESTAMP DRYRUN", "-ERR this node has no gateway, add [gateway] to its file and reload it"),
            ("REGION RESTAMP", "-ERR this node has no gateway, add [gateway] to its file and reload it"),
        ]);
    }
}

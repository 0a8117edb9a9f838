//! The reported lag is never less than the real lag. At rest it is at most a heartbeat plus the latency.
//!
//! Lag is now minus `seen`: an upper bound for the age of the oldest missing write. It is computed from stamps,
//! so it may be smaller by as much as clocks are off.

use std::{collections::BTreeMap, time::Duration};

use super::{
    super::{NAMES, faults::AHEAD_MAX},
    World,
};
use crate::{Broken, region::Written};

/// Writes that may not have arrived everywhere, with the index of the region that wrote them.
#[derive(Debug, Default)]
pub(in crate::world) struct Missing(Vec<(usize, Written)>);

/// How much smaller the reported lag may be, because clocks are off in both directions.
const SLACK: Duration = Duration::from_millis(2 * 250 + 100);

/// The time that gateways and timers may add to the way of a watermark.
const HANDLING: Duration = Duration::from_millis(5);

impl Missing {
    pub(super) fn note(&mut self, region: usize, written: &Written) {
        self.0.push((region, written.clone()));
    }
}

impl World {
    /// Checks that each owner of slots is complete, and reports no more lag than this many hops take.
    pub(in crate::world) fn check_low_lag(&self, hops: u32) -> Result<(), String> {
        let way = hops * (self.options.heartbeat() + self.delay_max + HANDLING);
        let mut wrong = Vec::new();
        for to in self.members() {
            for (process, inbound) in self.regions[to].processes.iter().zip(&self.inbound[to]) {
                let (store, now) = (&process.store, process.clock.at(self.now));
                let owns = store.owned().is_none_or(|owned| !owned.is_empty());
                let Some(inbound) = inbound.as_ref().filter(|_| owns) else { continue };
                for from in self.members().filter(|from| *from != to) {
                    let (region, minima) = (&self.regions[from], store.seen_minima(now));
                    let lag = inbound.links.lag(store, &minima, region.make.id, now);
                    // Stamps of a clock that is behind look older. A link adds how far the other gateway is ahead.
                    let behind = region.processes.iter().map(|process| now.wall.since(process.clock.at(self.now).wall));
                    let ahead =
                        self.gateways_of(from).map(|at| self.gateways[at].clock.at(self.now).wall.since(now.wall));
                    // A link that is cut cannot measure again after a clock was set.
                    let kept = inbound.offsets.get(&region.make.id).filter(|_| self.cut_link == Some((to, from)));
                    let ahead = ahead.chain(kept.map(|offset| now.wall.shifted(*offset).since(now.wall)));
                    let most = way + behind.max().unwrap_or_default() + ahead.max().unwrap_or_default();
                    let is_complete = inbound.links.is_complete();
                    if lag > most || !is_complete {
                        let (to, from) = (NAMES[to], NAMES[from]);
                        wrong.push(format!("{to} is {lag:?} behind {from}, {most:?} allowed, complete: {is_complete}"));
                    }
                }
            }
        }
        if wrong.is_empty() { Ok(()) } else { Err(wrong.join("; ")) }
    }

    pub(super) fn check_lag(&mut self) -> Result<(), String> {
        let missing = std::mem::take(&mut self.invariants.lag.0);
        let is_open = |(from, written): &(usize, Written)| {
            let lost = self.regions[*from].may_have_lost(written.at);
            !lost && (0..self.regions.len()).any(|to| to != *from && self.lacks(to, written).is_some())
        };
        let missing: Vec<_> = missing.into_iter().filter(is_open).collect();
        let mut told = BTreeMap::new();
        let wrong = missing.iter().find_map(|(from, written)| {
            let others = (0..self.regions.len()).filter(|to| to != from);
            others.into_iter().find_map(|to| self.lag_too_small(*from, to, written, &mut told))
        });
        self.invariants.lag.0 = missing;
        wrong.map_or(Ok(()), Err)
    }

    /// Returns the node that owns the key of a write in a region, if the write has not arrived there. While a slot
    /// moves, neither the node that has given it nor the one that has yet to take it reports its lag.
    fn lacks(&self, to: usize, written: &Written) -> Option<usize> {
        let index = self.regions[to].owner_index(written.address.slot)?;
        let process = &self.regions[to].processes[index];
        let lacks = process.is_up
            && process.speaks.is_some()
            && process.store.owned().is_none_or(|owned| owned.contains(written.address.slot))
            && self.held(process, written) < written.stamp;
        lacks.then_some(index)
    }

    /// `told` caches the lags of this check, by reporting region, node and sending region.
    fn lag_too_small(
        &self,
        from: usize,
        to: usize,
        written: &Written,
        told: &mut BTreeMap<(usize, usize, usize), Duration>,
    ) -> Option<String> {
        if !self.are_peers(from, to) {
            return None;
        }
        let slack = if self.has_jumps { SLACK + AHEAD_MAX } else { SLACK };
        let age = self.now.saturating_sub(written.at);
        if age <= slack {
            return None;
        }
        let index = self.lacks(to, written)?;
        let (process, inbound) = (&self.regions[to].processes[index], self.inbound[to][index].as_ref()?);
        let (now, id) = (process.clock.at(self.now), self.regions[from].make.id);
        // A node reports no lag for a region until the map that adds it has arrived.
        inbound.peers.iter().find(|peer| peer.id == id)?;
        let told = match self.options.broken {
            Some(Broken::ReportsNoLag) => Duration::ZERO,
            _ => *told.entry((to, index, from)).or_insert_with(|| {
                let minima = process.store.seen_minima(now);
                inbound.links.lag(&process.store, &minima, id, now)
            }),
        };
        (told + slack < age)
            .then(|| format!("{index} of {to} reports {told:?} of lag, but misses a write {age:?} old: {written:?}"))
    }
}

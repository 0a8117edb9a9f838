//! Breaks rules of the control plane on purpose, by changing events before a node handles them.
//!
//! So the code that handles events knows nothing of most broken rules. [`Broken`] lists them all.

use std::time::Duration;

use clock::Time;
use node_cluster::{Moment, OfferReply, Report, ReportReply, Run, foreign};
use rand::RngExt;

use super::{
    Event, Process, Region, What,
    events::Asked,
    raft::{ProcessId, Proposer},
};
use crate::Broken;

/// How late a node gives up slots that it has dropped before, at most.
const GIVES_UP_MS: u64 = 200;

impl Region {
    /// Changes an event as the broken rule demands, if any. Returns `None` if nothing is left to handle.
    pub(super) fn distort(&mut self, event: Event) -> Option<Event> {
        let Some(broken) = self.broken else { return Some(event) };
        let event = match event {
            Event::Append(Some(Proposer::Controller(pid, _)), command)
                if matches!(broken, Broken::ProposesInAnyTerm | Broken::IgnoresTerms) =>
            {
                Event::Append(Some(Proposer::Controller(pid, self.raft.term)), command)
            }
            Event::Confirm(asked) if broken == Broken::IgnoresTerms => {
                Event::Confirm(Asked { term: self.raft.term, ..asked })
            }
            Event::Confirm(asked) if broken == Broken::RepliesUnconfirmed => {
                Event::For(asked.leader.0, asked.leader.1, What::Confirmed(asked, asked.map))
            }
            Event::For(index, run, what) if self.is_awake((index, run)) => {
                Event::For(index, run, self.distort_for(broken, index, what)?)
            }
            event => event,
        };
        Some(event)
    }

    fn is_awake(&self, (index, run): ProcessId) -> bool {
        let process = &self.processes[index];
        process.is_up && !process.is_stopped && process.node.run == run
    }

    fn distort_for(&mut self, broken: Broken, index: usize, what: What) -> Option<What> {
        let process = &mut self.processes[index];
        let (local, term) = (process.clock.at(self.now).monotonic, process.controller.term());
        let what = match (broken, what) {
            (Broken::LeaseFromReply, What::Standing(_, standing)) => What::Standing(local, standing),
            (Broken::GrantsWhilePending, What::Standing(asked, standing)) => {
                let lease = standing.lease.or(process.progress.serving());
                What::Standing(asked, ReportReply { lease, ..standing })
            }
            (Broken::RepliesByOldMap, What::Confirmed(asked, _)) => What::Confirmed(asked, 0),
            (Broken::IgnoresTerms, What::Leadership) if term.is_some() && self.raft.leader.0 == index => return None,
            (Broken::IgnoresTerms, What::Outcome(former, map)) => What::Outcome(term.unwrap_or(former), map),
            (Broken::IgnoresTerms, What::Confirmed(asked, map)) => {
                What::Confirmed(Asked { term: term.unwrap_or(asked.term), ..asked }, map)
            }
            (_, What::Reported(report, asked)) => {
                What::Reported(Box::new(self.distort_report(broken, index, *report)), asked)
            }
            (Broken::WithdrawsWhatItGave, what @ (What::Look | What::Worked(..))) => {
                let mut transfers = process.sequencer.transfers().clone();
                let mut prepared = process.map.moving_slots().filter_map(|(_, moving)| moving.prepared);
                let given = prepared.find(|prepared| transfers.has_given(*prepared));
                drop(prepared);
                if let Some(given) = given
                    && self.random.random_ratio(1, 8)
                {
                    transfers.answered(given, OfferReply::Refused);
                    process.set_transfers(transfers);
                }
                what
            }
            (Broken::DropsBeforeGivingUp, What::Map(map)) => {
                let dropped = foreign(&process.map, &self.raft.maps[map], process.node.id);
                if !dropped.is_empty() && self.random.random_ratio(1, 2) {
                    process.store.clear_slots(&dropped);
                    self.soon(index, GIVES_UP_MS, What::Map(map));
                    return None;
                }
                What::Map(map)
            }
            (_, what) => what,
        };
        Some(what)
    }

    /// Changes a report that arrives at a node.
    fn distort_report(&mut self, broken: Broken, index: usize, report: Report) -> Report {
        match broken {
            Broken::AnyReportCounts => Report { after: self.processes[index].last_moment(), ..report },
            Broken::OvertakenReportsCount => {
                self.connections += 1;
                Report { number: self.connections, ..report }
            }
            Broken::SuccessorInAnyRun => {
                let current = |(id, run)| (id, self.raft.map().node(id).map_or(run, |node| node.run));
                Report { resigns_to: report.resigns_to.map(current), ..report }
            }
            _ => report,
        }
    }
}

impl Process {
    /// Returns a moment in the leader's term that is later than all others.
    fn last_moment(&mut self) -> Option<Moment> {
        let term = self.controller.term()?;
        // No primary has this run, so nothing is granted.
        self.controller.answer(Duration::MAX, term, self.node.id, Run(0)).map(|reply| reply.moment)
    }

    /// Returns whether a broken rule confirms that a replica has everything that was stamped until then.
    pub(super) fn confirms_anyway(&self, until: Time, local: Duration) -> bool {
        let has_it = || self.followers.count(until) > 0;
        match self.broken {
            Some(Broken::ConfirmsAfterLease) => has_it() && !self.sequencer.transfers().is_unconfirmed(),
            Some(Broken::ConfirmsTooSoon) => has_it() && self.has_lease(local),
            _ => false,
        }
    }
}

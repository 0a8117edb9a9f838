//! Messages between the nodes and the leader, and how the cluster map changes and nodes carry it out.

use std::{sync::Arc, time::Duration};

use node_cluster::{
    ClusterMap, MapCommand, NodeId, Report, Run,
    sequencer::{Declined, Outcome},
};
use rand::RngExt;

use super::{
    Asked, Event, Region, What,
    process::REPORTS,
    raft::{ProcessId, Proposer},
};

/// How long a node must be silent before others suspect it.
const SUSPICION: Duration = Duration::from_millis(300);

impl Region {
    pub(crate) fn handle_for(&mut self, index: usize, what: What) {
        // As in a real node, the controller runs after each event that it depends on: reports, maps and timers.
        let governs = matches!(
            what,
            What::Tick | What::Map(_) | What::Leadership | What::Outcome(..) | What::Reported(..) | What::Confirmed(..)
        );
        match what {
            What::Tick if self.make.is_single => return self.keep_house_alone(),
            // There is no leader where nothing has to be agreed on.
            What::Leadership if self.make.is_single => return,
            What::Tick => {
                let process = &mut self.processes[index];
                process.keep_house(process.clock.at(self.now));
                self.report(index);
                let run = process_run(self, index);
                self.after(self.lease / REPORTS, Event::For(index, run, What::Tick));
            }
            What::Report => self.report(index),
            What::Map(map) => self.take_map(index, map),
            What::Assign => {
                if let Some(next) = self.processes[index].next.take() {
                    self.assign(index, next);
                    self.look(index);
                }
            }
            What::Look => self.look(index),
            What::Worked(id, outcome) => {
                self.sequencer(index, |sequencer, node| sequencer.handle_outcome(node, id, outcome))
            }
            What::Drop(id, slots, map) => self.drop_slots(index, id, &slots, map),
            What::Load(id, map) => self.load_in_cluster(index, id, &map),
            What::Asked(by, work, request) => self.asked(index, by, work, *request),
            What::Leadership => {
                let (has_leader, process) = (self.has_leader(), &mut self.processes[index]);
                let leads = (has_leader && self.raft.leader == (index, process.node.run)).then_some(self.raft.term);
                process.controller.handle_leadership(process.clock.at(self.now).monotonic, leads);
            }
            What::Outcome(term, map) => {
                let map = self.raft.maps[map].clone();
                self.processes[index].controller.handle_outcome(term, &map);
            }
            What::Reported(report, asked) => self.reported(index, *report, asked),
            What::Confirmed(asked, map) => self.answer(asked, map),
            What::Standing(asked, reply) => {
                self.sequencer(index, |sequencer, node| sequencer.handle_answer(node, asked, &reply));
            }
            What::Dial(connection) => self.dial(index, connection),
            What::Pump(connection) => self.pump(index, connection),
            What::Leave(has_worked) => self.leave(index, has_worked),
            What::HandOver(to) => self.hand_over(index, to),
            What::Request(request) => self.request(index, request),
            What::Turn(turn) => self.turn(index, *turn),
            What::Wait { client, attempt, stamp, until } => self.wait(index, client, attempt, stamp, until),
        }
        if governs {
            self.govern(index);
        }
    }

    fn take_map(&mut self, index: usize, map: usize) {
        let map = self.raft.maps[map].clone();
        let process = &mut self.processes[index];
        if self.make.is_single {
            process.serve(&map);
            self.has_changed |= process.follow_regions(&self.make.peers, self.now);
            return;
        }
        process.controller.handle_map(&map);
        process.followers.follow_map(&map);
        self.sequencer(index, |sequencer, node| sequencer.handle_map(node, map));
        self.has_changed |= self.processes[index].follow_regions(&self.make.peers, self.now);
    }

    /// Lets the controller of the leader decide.
    fn govern(&mut self, index: usize) {
        let process = &mut self.processes[index];
        let (pid, now) = ((index, process.node.run), process.clock.at(self.now));
        let Some(term) = process.controller.term() else { return };
        if let Some(command) = process.controller.poll_command(now.monotonic, now.wall) {
            self.after_ms(3, Event::Append(Some(Proposer::Controller(pid, term)), command));
        }
    }

    /// Proposes a command to the current leader.
    pub(crate) fn append(&mut self, proposer: Option<Proposer>, command: MapCommand) {
        let is_in_term = match proposer {
            Some(Proposer::Controller(pid, term)) => self.raft.leader == pid && self.raft.term == term,
            Some(Proposer::Sequencer((index, _), _) | Proposer::Node((index, _))) => {
                !self.is_cut(index, self.raft.leader.0)
            }
            None => true,
        };
        if is_in_term && self.is_running(self.raft.leader) && self.has_leader() {
            let number = self.raft.append(proposer, Some(command));
            self.note_entry(number);
            self.after_ms(8, Event::Commit(number));
            if matches!(proposer, Some(Proposer::Sequencer(..))) && self.random.random_ratio(1, 5) {
                // A failure is worst at this moment.
                self.fail_now(self.raft.leader.0);
            }
        } else if let Some(proposer) = proposer {
            self.tell(proposer, Outcome::Failed(Declined::NoLeader));
        }
    }

    /// Tells a proposer the outcome of its command.
    fn tell(&mut self, proposer: Proposer, outcome: Outcome) {
        match proposer {
            Proposer::Controller((index, run), term) => {
                let newest = self.raft.newest();
                self.after_ms(5, Event::For(index, run, What::Outcome(term, newest)));
            }
            Proposer::Sequencer((index, run), id) => {
                let late = if self.random.random_ratio(1, 4) { 200 } else { 20 };
                self.after_ms(late, Event::For(index, run, What::Worked(id, outcome)));
            }
            Proposer::Node(_) => {}
        }
    }

    /// Commits an entry of the current term, and all entries before it, if the leader reaches a majority.
    pub(crate) fn commit(&mut self, number: u64) {
        if !self.raft.may_commit(number) {
            return;
        }
        if !self.reach_majority() {
            return self.after_ms(100, Event::Commit(number));
        }
        while let Some(entry) = self.raft.commit(number) {
            let Some(command) = entry.command else { continue };
            let mut map = ClusterMap::clone(self.raft.map());
            let outcome = map.apply(&command);
            note!(self, "{}: {:?}", brief(&command), outcome.as_ref().map(|_| map.epoch()));
            if outcome.is_ok() {
                self.raft.maps.push(Arc::new(map));
                self.has_changed = true;
                let newest = self.raft.newest();
                for index in 0..self.processes.len() {
                    if !self.is_cut(self.raft.leader.0, index) {
                        let late = if self.random.random_ratio(1, 5) { 300 } else { 12 };
                        self.soon(index, late, What::Map(newest));
                    }
                }
            }
            let outcome = outcome.map_or_else(|refused| Outcome::Failed(refused.into()), |_| Outcome::Done);
            entry.proposer.into_iter().for_each(|proposer| self.tell(proposer, outcome.clone()));
        }
    }

    pub(crate) fn elect(&mut self) {
        if self.is_running(self.raft.leader) && !self.is_isolated(self.raft.leader.0) {
            return;
        }
        self.elect_anew(None);
    }

    /// Elects a leader, even if the current one is healthy: this node, if it is able to lead.
    pub(crate) fn elect_anew(&mut self, favoured: Option<usize>) {
        let able = |index: &usize| self.is_running((*index, process_run(self, *index))) && !self.is_isolated(*index);
        let able: Vec<usize> = (0..self.processes.len()).filter(able).collect();
        if able.is_empty() {
            return self.after_ms(100, Event::Elect);
        }
        let drawn = able[self.random.random_range(0..able.len())];
        let index = favoured.filter(|index| able.contains(index)).unwrap_or(drawn);
        let kept = self.random.random_range(0..=self.raft.uncommitted());
        self.begin_term(index, kept);
    }

    /// Makes a node the leader. It has the first `kept` of the uncommitted entries.
    pub(super) fn begin_term(&mut self, index: usize, kept: usize) {
        let former = self.raft.leader;
        let (number, lost) = self.raft.elect((index, process_run(self, index)), kept);
        self.note_entry(number);
        note!(self, "{index} leads in {:?}", self.raft.term);
        self.after_ms(10, Event::Commit(number));
        self.soon(index, 5, What::Leadership);
        self.after_ms(2_500, Event::For(former.0, former.1, What::Leadership));
        for proposer in lost.into_iter().filter(|proposer| matches!(proposer, Proposer::Sequencer(..))) {
            self.tell(proposer, undecided());
        }
    }

    /// Sends a node's report to the leader.
    fn report(&mut self, index: usize) {
        let suspects = self.suspects(index);
        let process = &mut self.processes[index];
        let now = process.clock.at(self.now);
        let (node, held) = (process.node.clone(), process.held(now));
        let report = process.sequencer.report(node, (held, process.progress.saved()), suspects);
        self.send(index, self.raft.leader, What::Reported(Box::new(report), now.monotonic));
    }

    /// Returns the nodes that a node suspects.
    fn suspects(&self, observer: usize) -> Vec<(NodeId, Run)> {
        let is_long_ago = |since: Duration| self.now > since + SUSPICION;
        let is_isolated = |index: usize| self.cut_off.is_some_and(|(one, since)| one == index && is_long_ago(since));
        let suspects = |index: &usize| {
            let is_silent = self.silent.get(index).is_some_and(|since| is_long_ago(*since));
            *index != observer && (is_silent || is_isolated(observer))
        };
        let named = |index: usize| {
            let id = self.processes[index].node.id;
            Some((id, self.processes[observer].map.node(id)?.run))
        };
        (0..self.processes.len()).filter(suspects).filter_map(named).collect()
    }

    /// Handles a report at the node that may be the leader.
    fn reported(&mut self, index: usize, report: Report, asked: Duration) {
        let process = &mut self.processes[index];
        let by = (report.node.id, report.node.run);
        let (leader, local) = ((index, process.node.run), process.clock.at(self.now).monotonic);
        process.controller.handle_report(local, report);
        let Some(term) = process.controller.term() else { return };
        let by = (self.index_of(by.0), by.1);
        let asked = Asked { by, at: asked, leader, term, map: self.raft.newest() };
        self.after_ms(8, Event::Confirm(asked));
    }

    /// Asks a majority whether there is a later leader.
    pub(crate) fn confirm(&mut self, asked: Asked) {
        let leads = self.raft.leader == asked.leader && self.raft.term == asked.term;
        if let Some(ready) = self.raft.ready
            && leads
            && self.reach_majority()
        {
            let (index, run) = asked.leader;
            self.after_ms(3, Event::For(index, run, What::Confirmed(asked, asked.map.max(ready))));
        }
    }

    fn answer(&mut self, asked: Asked, map: usize) {
        let (index, map) = (asked.leader.0, self.raft.maps[map].clone());
        let id = self.processes[asked.by.0].node.id;
        let process = &mut self.processes[index];
        process.controller.handle_map(&map);
        let local = process.clock.at(self.now).monotonic;
        if let Some(standing) = process.controller.answer(local, asked.term, id, asked.by.1) {
            self.send(index, asked.by, What::Standing(asked.at, standing));
        }
    }

    pub(super) fn is_isolated(&self, index: usize) -> bool {
        self.cut_off.is_some_and(|(one, _)| one == index)
    }

    pub(super) fn is_running(&self, (index, run): ProcessId) -> bool {
        let process = &self.processes[index];
        process.node.run == run && process.is_up && !process.is_stopped
    }
}

fn undecided() -> Outcome {
    Outcome::Failed(Declined::Undecided("the leader is gone".to_owned()))
}

fn process_run(world: &Region, index: usize) -> Run {
    world.processes[index].node.run
}

/// Formats a command for the trace.
fn brief(command: &MapCommand) -> String {
    match command {
        MapCommand::Started { node } => format!("Started {:?} {:?}", node.id, node.run),
        other => format!("{other:?}"),
    }
}

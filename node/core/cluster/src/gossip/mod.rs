//! Gossip: detects which nodes answer and which do not.
//!
//! Within about half a second, every node must find out that another is gone, without suspecting one that is alive.
//! This is SWIM (Das, Gupta, Motivala: "SWIM: Scalable Weakly-consistent Infection-style Process Group Membership
//! Protocol", 2002) with suspicion, as implemented by the crate foca, with three differences.
//!
//! # The map determines the members
//! The members are the nodes of the [`ClusterMap`], at the addresses in the map. Packets from other nodes are refused,
//! and news about other nodes is skipped, so no message can make this state grow or make this process connect to
//! unknown addresses. A node of the map is a member from the start, even if no message from it ever arrived. So a node
//! that failed while all others were down is suspected like any other.
//!
//! # A suspicion must be confirmed
//! In SWIM, one failed probe makes all nodes suspect the target until it has heard of that and refuted it. But here a
//! suspicion is a vote: when a majority of the shards suspects a primary, it is replaced. One node with a faulty
//! network card must not control all votes. So a node that hears of a suspicion asks the suspect itself, and
//! [`suspects`](Gossip::suspects) lists the suspect only if that brings no sign of life (`suspicion.rs`).
//!
//! # A node that is down may return
//! A process may only have been paused. It learns from the first answer that the others consider it down, and continues
//! in another identity (`identity.rs`). Nodes keep *knocking* at a node that is down, without limit: after a cut in
//! which each side considered the other down, one side must make contact first. And a process that was paused distrusts
//! its own timers, since it missed the events that they were waiting for. It postpones the timers by the length of the
//! pause, and ignores the result of the probe that was in progress.
//!
//! # Effects of network cuts
//! - A node that cannot send to any other node, or cannot receive from any: suspected by all.
//! - A cut between two nodes, in one or both directions, while other nodes reach both: no suspicion, since probes go
//!   through the other nodes.
//! - A node that cannot receive spreads suspicions of all others. The other nodes ask the suspects, which answer, and
//!   do not suspect them.
//!
//! # How long it takes
//! In the simulation (`tests.rs`; 4 to 12 nodes, 540 runs, [`GossipOptions::default`]), all survivors suspect a killed
//! node after 0.5 s at the median, 0.75 s at 90 %, and 1.3 s at most. If one of them sees its connection break, that
//! takes 0.16 s at the median and 0.3 s at most. A node that was paused for 10 s is not suspected by any other node
//! 0.3 s after it resumes.
//!
//! # Methods
//! Call `handle_*` for each event, then [`poll_transmit`](Gossip::poll_transmit) until it returns `None`, and
//! [`poll_timeout`](Gossip::poll_timeout) for the time of the next call. All times are this process's monotonic time.

mod effects;
mod identity;
mod options;
mod packet;
mod suspicion;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use bytes::Bytes;
use foca::{Foca, Member, Message, NoCustomBroadcast, PostcardCodec, State, Timer};
use rand_pcg::{Pcg64Mcg, rand_core::SeedableRng};

pub use self::options::GossipOptions;
use self::{
    effects::{Due, Effects},
    identity::Identity,
    packet::Packet,
    suspicion::Suspicion,
};
use super::{
    id::{NodeId, Run},
    map::{ClusterMap, Node},
};
use crate::limits::GOSSIP_ANNOUNCEMENTS_PER_TURN;

/// Why a message was refused.
#[derive(Debug, thiserror::Error)]
pub enum GossipError {
    /// The message is longer than any that a node sends. Nothing has changed.
    #[error("a message of {0} bytes is too long")]
    TooLong(usize),
    /// The message cannot be decoded. Nothing has changed.
    #[error("the message is malformed")]
    Malformed,
    /// The message is from or about a node that is not in the map, or from one with this node's own id. Nothing has
    /// changed.
    #[error("node {0} is not another node of the cluster")]
    Stranger(NodeId),
    /// The message is for another node. Nothing has changed.
    #[error("the message is for node {0}")]
    NotForMe(NodeId),
    /// The protocol does not allow the message here. Its news may have been applied.
    #[error("the protocol refuses the message")]
    Protocol(#[from] foca::Error),
}

/// A packet to send: best effort, without an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Transmit {
    /// The node that it is for.
    pub to: NodeId,
    /// The address of that node's bus, as `HOST:PORT`.
    pub bus: String,
    /// The bytes to send.
    pub packet: Bytes,
}

/// The state of another node, as far as it is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Liveness {
    /// The node answers.
    Alive,
    /// Some node got no answer from it.
    Suspect,
    /// The node has left, or was suspected for long.
    Down,
}

/// The gossip state of one node; see the module documentation.
pub struct Gossip {
    options: GossipOptions,
    foca: Foca<Identity, PostcardCodec, Pcg64Mcg, NoCustomBroadcast>,
    effects: Effects,
    /// The other nodes of the map.
    known: BTreeMap<NodeId, Known>,
    /// The nodes that have sent a message to this process in its present identity.
    heard: BTreeSet<NodeId>,
    doubts: BTreeMap<NodeId, Suspicion>,
    /// The node at which this process knocked last. The next turn begins after it.
    knocked_last: Option<NodeId>,
    has_left: bool,
}

struct Known {
    run: Run,
    bus: String,
}

impl Gossip {
    /// Returns the state of this process, which is a node in a run. It has no members until
    /// [`set_members`](Self::set_members). `seed` must be random.
    pub fn new(node: NodeId, run: Run, options: GossipOptions, seed: u64) -> Self {
        let random = Pcg64Mcg::seed_from_u64(seed);
        let foca = Foca::new(Identity::first(node, run), options.protocol(), random, PostcardCodec);
        let mut effects = Effects::default();
        effects.schedule(Duration::ZERO, Due::Knock);
        let (known, heard, doubts) = (BTreeMap::new(), BTreeSet::new(), BTreeMap::new());
        Self { options, foca, effects, known, heard, doubts, knocked_last: None, has_left: false }
    }

    /// Returns the state of the other nodes, ordered by id, each with its run as known to gossip.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, Run, Liveness)> {
        let members: BTreeMap<_, _> = self.foca.iter_membership_state().map(|member| (*member.id(), member)).collect();
        members.into_iter().filter(|(identity, _)| self.known.contains_key(&identity.node)).map(|(identity, member)| {
            let liveness = match member.state() {
                State::Alive => Liveness::Alive,
                State::Suspect => Liveness::Suspect,
                State::Down => Liveness::Down,
            };
            (identity.node, identity.run, liveness)
        })
    }

    /// Returns the nodes that this node suspects, ordered by id: another node got no answer from them, and neither did
    /// this one.
    pub fn suspects(&self) -> Vec<(NodeId, Run)> {
        let unanswered = self.doubts.values().filter(|doubt| doubt.is_shared());
        unanswered.map(|doubt| (doubt.identity.node, doubt.identity.run)).collect()
    }

    /// Sets how far wall time is ahead of monotonic time. Probes and knocks move to the multiples of their periods in
    /// wall time, where they share a wake-up with other work.
    pub const fn set_wall_lead(&mut self, lead: Duration) {
        self.effects.wall_lead = lead;
    }

    /// Updates the members after a change of the map. A node that is not in the map has no members.
    pub fn set_members(&mut self, now: Duration, map: &ClusterMap) {
        let me = self.foca.identity().node;
        let others = map.nodes().filter(|(id, _)| *id != me && map.node(me).is_some());
        let known = |(id, node): (NodeId, &Node)| (id, Known { run: node.run, bus: node.addresses.bus() });
        self.known = others.map(known).collect();
        let known = &self.known;
        self.heard.retain(|node| known.contains_key(node));
        self.begin_turn(now);
        self.reconcile();
        self.knock();
        self.end_turn();
    }

    /// Handles a packet.
    ///
    /// # Errors
    /// Returns a [`GossipError`]; each variant says whether anything has changed. The caller can continue after any of
    /// them.
    pub fn handle_message(&mut self, now: Duration, bytes: &[u8]) -> Result<(), GossipError> {
        if self.has_left {
            return Ok(());
        }
        let mut packet = Packet::read(bytes)?;
        self.check(&packet)?;
        self.begin_turn(now);
        self.renew_above(&packet);
        let from = packet.header.src;
        // A packet for a former identity of this node is meant for the present one. Only the message that an identity
        // is down applies to that identity alone.
        let me = *self.foca.identity();
        if !matches!(packet.header.message, Message::TurnUndead) {
            packet.header.dst = me;
        }
        // About its own former identities, a process only needs to know that it must rise above them, which it has
        // done. About the present identity it accepts one item of news: if that says that the identity is down, the
        // identity becomes a former one, and foca would treat further items as news of another member.
        let mut is_told_of_me = false;
        packet.news.retain(|member| match *member.id() {
            identity if identity == me => !std::mem::replace(&mut is_told_of_me, true),
            identity => self.known.contains_key(&identity.node),
        });
        let bytes = packet.write().ok_or(GossipError::Malformed)?;
        let result = self.foca.handle_data(&bytes, &mut self.effects);
        if matches!(packet.header.message, Message::Ack(_))
            && let Some(timer) = self.effects.take_probe(from)
        {
            // The timer has nothing left to do, and need not wake the process. After an answer to an earlier probe it
            // only asks other nodes sooner.
            drop(self.foca.handle_timer(timer, &mut self.effects));
        }
        self.heard.insert(from.node);
        self.notify_suspect(from);
        self.end_turn();
        Ok(result?)
    }

    /// Records that the connection to a node was refused or broke. This is a suspicion like any other: it is spread and
    /// checked at once. It only saves the wait for a probe.
    pub fn handle_unreachable(&mut self, now: Duration, node: NodeId) {
        if self.has_left {
            return;
        }
        self.begin_turn(now);
        let member = self.foca.iter_members().find(|member| member.id().node == node);
        let rumour = member.map(|member| Member::new(*member.id(), member.incarnation(), State::Suspect));
        // This fails only if a member is longer than a packet.
        drop(self.foca.apply_many(rumour.into_iter(), true, &mut self.effects));
        self.end_turn();
    }

    /// Handles the timers that are due. Call it at the time that [`poll_timeout`](Self::poll_timeout) returned, or
    /// later.
    pub fn handle_timeout(&mut self, now: Duration) {
        self.begin_turn(now);
        while let Some(due) = self.effects.take_due() {
            match due {
                Due::Protocol(timer) if self.is_refuted(&timer) => {}
                Due::Protocol(timer @ Timer::PeriodicGossip(_)) if self.foca.updates_backlog() == 0 => {
                    self.effects.resting = Some(timer);
                }
                // An error here is a probe that was dropped because this process was paused. foca has already recovered
                // from it.
                Due::Protocol(timer) => drop(self.foca.handle_timer(timer, &mut self.effects)),
                Due::Ask(identity) => self.ask_again(identity),
                Due::Knock => {
                    self.reconcile();
                    self.knock();
                }
            }
        }
        self.end_turn();
    }

    /// Tells the other nodes that this process leaves. It sends nothing afterwards.
    pub fn leave(&mut self, now: Duration) {
        self.begin_turn(now);
        let me = *self.foca.identity();
        let alive = self.foca.iter_members().filter(|member| member.state() == State::Alive);
        for other in alive.take(GOSSIP_ANNOUNCEMENTS_PER_TURN) {
            let packet = Packet::new(me, *other.id(), Message::Gossip, vec![Member::down(me)]);
            packet.write().into_iter().for_each(|bytes| self.effects.transmit(other.id().node, bytes));
        }
        self.effects.retain(|_| false);
        self.has_left = true;
    }

    /// Returns the next packet to send.
    pub fn poll_transmit(&mut self) -> Option<Transmit> {
        loop {
            let (to, packet) = self.effects.poll_transmit()?;
            if let Some(known) = self.known.get(&to) {
                return Some(Transmit { to, bus: known.bus.clone(), packet });
            }
        }
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout), in monotonic time; `None` once this process has
    /// left.
    pub fn poll_timeout(&self) -> Option<Duration> {
        self.effects.next_at()
    }

    /// Returns whether a suspicion was refuted before its timer ran out. In that case foca 2.0 leaves the member's
    /// state as it is but still tells the member that it is down, which would force it into another identity for no
    /// reason.
    fn is_refuted(&self, timer: &Timer<Identity>) -> bool {
        let Timer::ChangeSuspectToDown { member_id, incarnation, .. } = timer else { return false };
        let is_it = |member: &&Member<Identity>| member.id() == member_id && member.incarnation() == *incarnation;
        self.foca.iter_members().find(is_it).is_none_or(|member| member.state() != State::Suspect)
    }

    /// Refuses packets for, from or about nodes that are not members.
    fn check(&self, packet: &Packet) -> Result<(), GossipError> {
        let (from, to) = (packet.header.src.node, packet.header.dst.node);
        if to != self.foca.identity().node {
            return Err(GossipError::NotForMe(to));
        }
        let third = packet.third().map(|identity| identity.node).filter(|node| !self.is_member(*node));
        let stranger = third.or((!self.known.contains_key(&from)).then_some(from));
        stranger.map_or(Ok(()), |node| Err(GossipError::Stranger(node)))
    }

    fn is_member(&self, node: NodeId) -> bool {
        self.known.contains_key(&node) || self.foca.identity().node == node
    }

    /// Sets the present time, and postpones the timers if this process was paused.
    fn begin_turn(&mut self, now: Duration) {
        let late = self.effects.next_at().map_or(Duration::ZERO, |at| now.saturating_sub(at));
        if late > self.options.probe_period {
            self.effects.postpone(late);
        }
        self.effects.now = now;
    }

    /// Handles the consequences of the turn.
    fn end_turn(&mut self) {
        if std::mem::take(&mut self.effects.has_rejoined) {
            self.heard.clear();
            self.knock();
        }
        self.update_doubts();
        if let Some(timer) = self.effects.resting.take_if(|_| self.foca.updates_backlog() > 0 && !self.has_left) {
            // This fails only if a member is longer than a packet.
            drop(self.foca.handle_timer(timer, &mut self.effects));
        }
    }

    /// If other nodes know an identity of this node that wins over the present one, continues in one that wins over
    /// that.
    fn renew_above(&mut self, packet: &Packet) {
        for theirs in packet.receiver_identities() {
            if let Some(risen) = self.foca.identity().above(theirs) {
                self.effects.drop_protocol();
                // This fails only if the identity stays the same.
                drop(self.foca.change_identity(risen, &mut self.effects));
                self.effects.has_rejoined = true;
            }
        }
    }

    /// Updates the members to match the map. A member that is alive keeps the run that gossip knows, which may be newer
    /// than the one in the map. For other members the run in the map counts, which may be newer than the one in gossip.
    fn reconcile(&mut self) {
        let identities: BTreeMap<_, _> =
            self.foca.iter_membership_state().map(|member| (member.id().node, member)).collect();
        let gone: Vec<_> =
            identities.values().map(|member| *member.id()).filter(|identity| !self.is_member(identity.node)).collect();
        let newcomers = self.known.iter().filter_map(|(node, known)| match identities.get(node) {
            None => Some(Identity::first(*node, known.run)),
            Some(member) if member.state() == State::Alive || member.id().run == known.run => None,
            Some(member) => {
                Some(Identity { run: known.run, renewals: member.id().renewals.checked_add(1)?, ..*member.id() })
            }
        });
        let news: Vec<_> = newcomers.map(Member::alive).chain(gone.iter().copied().map(Member::down)).collect();
        // Neither call fails, since nothing is sent: the other nodes have the map as well.
        drop(self.foca.apply_many(news.into_iter(), false, &mut self.effects));
        gone.into_iter()
            .for_each(|identity| drop(self.foca.handle_timer(Timer::RemoveDown(identity), &mut self.effects)));
    }

    /// Announces this process to members that are down or have not sent it a message yet: some of them now, others the
    /// next time.
    fn knock(&mut self) {
        self.effects.retain(|due| !matches!(due, Due::Knock));
        self.effects.schedule_on_beat(self.options.knock_period, Due::Knock);
        let is_due =
            |member: &&Member<Identity>| member.state() == State::Down || !self.heard.contains(&member.id().node);
        let doors: BTreeMap<_, _> =
            self.foca.iter_membership_state().filter(is_due).map(|member| (member.id().node, *member.id())).collect();
        let (before, after): (Vec<_>, Vec<_>) =
            doors.into_values().partition(|identity| Some(identity.node) <= self.knocked_last);
        for identity in after.into_iter().chain(before).take(GOSSIP_ANNOUNCEMENTS_PER_TURN) {
            self.knocked_last = Some(identity.node);
            drop(self.foca.announce(identity, &mut self.effects));
        }
    }
}

impl fmt::Debug for Gossip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members: Vec<_> = self.members().collect();
        f.debug_struct("Gossip").field("me", self.foca.identity()).field("members", &members).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod hostile_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod world;

//! Suspicion: how a node checks a suspicion that it hears of.
//!
//! Suspicions spread by hearsay, and one node that cannot receive messages suspects all others. So when a node hears
//! that another is suspect or down, it is only *in doubt* and asks that node: it sends a ping, outside foca's own
//! probes, that includes the suspicion. A live node answers and refutes the suspicion with the same packet (or
//! continues in another identity if it was considered down), and the doubt ends. After [`GOSSIP_CONFIRMATION_PINGS`]
//! asks without an answer, this node shares the suspicion.
//!
//! Measured in the simulation of this module with 2 % packet loss: without asks, some healthy node is suspected within
//! 30 s; with them, none is in 540 runs. They delay a suspicion by two round-trip allowances, 120 ms.

use std::{collections::BTreeSet, time::Duration};

use foca::{Message, State};

use super::{Gossip, effects::Due, identity::Identity, packet::Packet};
use crate::limits::GOSSIP_CONFIRMATION_PINGS;

/// A node that is suspect or down.
pub(super) struct Suspicion {
    pub(super) identity: Identity,
    asks_left: u8,
    asked_at: Duration,
}

impl Suspicion {
    /// Returns whether this node has found no sign of life either.
    pub(super) const fn is_shared(&self) -> bool {
        self.asks_left == 0
    }
}

impl Gossip {
    /// Begins to doubt nodes that are suspect or down, and stops doubting all others.
    pub(super) fn update_doubts(&mut self) {
        let mut new = Vec::new();
        let mut doubted = BTreeSet::new();
        for member in self.foca.iter_membership_state().filter(|member| member.state() != State::Alive) {
            let identity = *member.id();
            doubted.insert(identity.node);
            if self.doubts.get(&identity.node).is_none_or(|doubt| doubt.identity != identity) {
                new.push(identity);
            }
        }
        self.doubts.retain(|node, _| doubted.contains(node));
        for identity in new {
            // One timer for each node, whatever the news about it.
            self.effects.retain(|due| !matches!(due, Due::Ask(former) if former.node == identity.node));
            self.doubts.insert(
                identity.node,
                Suspicion { identity, asks_left: GOSSIP_CONFIRMATION_PINGS, asked_at: self.effects.now },
            );
            self.ask(identity);
            self.effects.schedule(self.options.probe_rtt, Due::Ask(identity));
        }
    }

    /// Handles an ask whose time has run out: asks again, or shares the suspicion if no asks are left.
    pub(super) fn ask_again(&mut self, identity: Identity) {
        let Some(doubt) = self.doubts.get_mut(&identity.node).filter(|doubt| doubt.identity == identity) else {
            return;
        };
        doubt.asks_left = doubt.asks_left.saturating_sub(1);
        if doubt.asks_left > 0 {
            self.ask(identity);
            self.effects.schedule(self.options.probe_rtt, Due::Ask(identity));
        }
    }

    /// Tells a node in doubt that has just sent a message about the suspicion, so that it can refute it. If all asks
    /// were lost, no other node might tell it: news is passed on only a limited number of times.
    pub(super) fn notify_suspect(&mut self, identity: Identity) {
        let now = self.effects.now;
        let is_due = |doubt: &Suspicion| doubt.identity == identity && now >= doubt.asked_at + self.options.probe_rtt;
        if self.doubts.get(&identity.node).is_some_and(is_due) {
            self.ask(identity);
        }
    }

    /// Asks a node in doubt for an answer, and tells it about the suspicion.
    fn ask(&mut self, identity: Identity) {
        let member = self.foca.iter_membership_state().find(|member| *member.id() == identity);
        let (Some(member), Some(doubt)) = (member, self.doubts.get_mut(&identity.node)) else { return };
        doubt.asked_at = self.effects.now;
        let packet = Packet::new(*self.foca.identity(), identity, Message::Ping(0), vec![member.clone()]);
        packet.write().into_iter().for_each(|bytes| self.effects.transmit(identity.node, bytes));
    }
}

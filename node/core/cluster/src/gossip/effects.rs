//! The outputs of the protocol: timers and packets, kept until the shell asks for them.
//!
//! One table has all timers, ordered by time and, at the same time, by creation. Whenever foca starts over (no member
//! is left, or another identity begins), its former timers are meaningless and are dropped. So the table stays as small
//! as one round of the protocol.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::Bytes;
use foca::{Notification, Runtime, Timer};

use super::identity::Identity;
use crate::{id::NodeId, limits::GOSSIP_TRANSMITS_MAX};

/// The action of a timer.
#[derive(Clone, Debug)]
pub(super) enum Due {
    /// Passes a timer back to foca.
    Protocol(Timer<Identity>),
    /// Announces this process to nodes that may not know of it.
    Knock,
    /// Asks a suspect once more, or gives up asking.
    Ask(Identity),
}

/// The outputs of the protocol; see the module documentation.
#[derive(Debug, Default)]
pub(super) struct Effects {
    /// The time of the present turn.
    pub(super) now: Duration,
    /// How far wall time is ahead of that.
    pub(super) wall_lead: Duration,
    /// Whether another identity has begun since this was last checked.
    pub(super) has_rejoined: bool,
    /// The timer that spreads news, while there is none. It would wake an idle node more often than all others together.
    pub(super) resting: Option<Timer<Identity>>,
    timers: BTreeMap<(Duration, u64), Due>,
    sequence: u64,
    transmits: VecDeque<(NodeId, Bytes)>,
}

impl Effects {
    pub(super) fn schedule(&mut self, after: Duration, due: Due) {
        self.sequence += 1;
        self.timers.insert((self.now + after, self.sequence), due);
    }

    /// Schedules a timer that repeats. It comes up to an eighth early, until it falls on a multiple of its period in
    /// wall time.
    pub(super) fn schedule_on_beat(&mut self, period: Duration, due: Due) {
        let past = (self.now + self.wall_lead).as_nanos().checked_rem(period.as_nanos()).unwrap_or_default();
        self.schedule(period - Duration::from_nanos_u128(past).min(period / 8), due);
    }

    /// Removes and returns the timer for the second half of a probe of this member.
    pub(super) fn take_probe(&mut self, member: Identity) -> Option<Timer<Identity>> {
        let (key, timer) = self.timers.iter().find_map(|(key, due)| match due {
            Due::Protocol(timer @ Timer::SendIndirectProbe { probed_id, .. }) if *probed_id == member => {
                Some((*key, timer.clone()))
            }
            _ => None,
        })?;
        self.timers.remove(&key).and(Some(timer))
    }

    /// Returns when the next timer is due.
    pub(super) fn next_at(&self) -> Option<Duration> {
        self.timers.first_key_value().map(|((at, _), _)| *at)
    }

    /// Removes and returns a timer that is due.
    pub(super) fn take_due(&mut self) -> Option<Due> {
        let first = self.timers.first_entry().filter(|entry| entry.key().0 <= self.now)?;
        Some(first.remove())
    }

    /// Postpones all timers because this process was paused for so long.
    ///
    /// Drops the second half of the probe in progress, since the answer may have been missed. foca abandons a probe
    /// whose second half never comes.
    pub(super) fn postpone(&mut self, by: Duration) {
        let timers = std::mem::take(&mut self.timers).into_iter();
        let kept = timers.filter(|(_, due)| !matches!(due, Due::Protocol(Timer::SendIndirectProbe { .. })));
        self.timers = kept.map(|((at, sequence), due)| ((at + by, sequence), due)).collect();
    }

    /// Drops the timers for which `keep` returns false.
    pub(super) fn retain(&mut self, keep: impl Fn(&Due) -> bool) {
        self.timers.retain(|_, due| keep(due));
    }

    pub(super) fn transmit(&mut self, to: NodeId, packet: Bytes) {
        if self.transmits.len() == GOSSIP_TRANSMITS_MAX {
            self.transmits.pop_front();
        }
        self.transmits.push_back((to, packet));
    }

    pub(super) fn poll_transmit(&mut self) -> Option<(NodeId, Bytes)> {
        self.transmits.pop_front()
    }

    /// Returns the number of timers.
    #[cfg(test)]
    pub(super) fn timers(&self) -> usize {
        self.timers.len()
    }

    /// Drops foca's timers, because foca has started over.
    pub(super) fn drop_protocol(&mut self) {
        self.retain(|due| !matches!(due, Due::Protocol(_)));
        self.resting = None;
    }
}

impl Runtime<Identity> for Effects {
    fn notify(&mut self, notification: Notification<'_, Identity>) {
        match notification {
            Notification::Idle | Notification::Defunct => self.drop_protocol(),
            Notification::Rejoin(_) => {
                self.drop_protocol();
                self.has_rejoined = true;
            }
            // The states of the members are read from foca when needed.
            Notification::MemberUp(_)
            | Notification::MemberDown(_)
            | Notification::Rename(..)
            | Notification::Active => {}
        }
    }

    fn send_to(&mut self, to: Identity, data: &[u8]) {
        self.transmit(to.node, Bytes::copy_from_slice(data));
    }

    fn submit_after(&mut self, event: Timer<Identity>, after: Duration) {
        match event {
            Timer::ProbeRandomMember(_) => self.schedule_on_beat(after, Due::Protocol(event)),
            _ => self.schedule(after, Due::Protocol(event)),
        }
    }
}

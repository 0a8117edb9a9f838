//! Stepping aside: a primary that is shutting down, or that cannot write its state directory, hands over to a replica.
//!
//! # Shutdown
//! Without a hand-over, writes would pause until the other nodes notice that this node is gone. If there is no replica
//! to hand over to, or no leader to decide on it, the node ends without a hand-over. But first it waits for a replica
//! that runs and has no full copy yet, since the keys would be lost otherwise.
//!
//! # Disk failure
//! A node may not issue stamps above the persisted mark of its clock, or it could issue the same stamps again in a
//! later incarnation. So with a full or failed disk this node takes no writes. It still serves reads, and no other node
//! replaces a node that answers. Only this node knows about the failure, so it hands over by itself: at once if the
//! disk reports an error, or after [`MARK_OVERDUE`] if the disk does not respond. Writes wait in the meantime. If no
//! replica can take over, they are refused until the disk works again.
//!
//! A node that cannot write its votes and its log stops taking part in the control plane, and ends. If it is a primary,
//! it hands over first, as in a shutdown. If it was also the leader, the hand-over has to wait until another node
//! leads. That is still sooner than being replaced, which takes a new leader as well, and after that the time of a
//! lease.

use std::time::Duration;

use crate::{
    ClusterMap, Followers, NodeId, Run,
    limits::{LEAVE_ASKS, LEAVE_TRIES, MARK_OVERDUE, STEP_ASIDE_PAUSE},
};

/// The shutdown of a node, as a sequence of [steps](Step).
#[derive(Debug)]
pub struct Leaving {
    me: (NodeId, Run),
    last: Step,
    /// The replicas that are left in this round, the best one last.
    heirs: Vec<NodeId>,
    /// The rounds with heirs so far, and how often in a row no replica has answered.
    tries: usize,
    silences: usize,
}

/// Something that a node does before it ends. It may work or not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Find out whether any replica answers. The map does not know that of one that has just started or ended.
    AskReplicas,
    /// Wait for the running requests. That fails if a script does not end.
    Quiet,
    /// Hand over to this replica.
    HandOver(NodeId),
    /// Wait until this successor has its first lease. The next leader can grant none before it is elected.
    AwaitLease(NodeId),
    /// Wait a moment.
    Pause,
}

/// The leader of the control plane, as far as a node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Led {
    /// There is none.
    Not,
    /// This node leads.
    ByMe,
    /// Another one leads, or will.
    ByOther,
}

impl Leaving {
    /// Begins the shutdown of a process.
    pub const fn new(me: NodeId, run: Run) -> Self {
        Self { me: (me, run), last: Step::Pause, heirs: Vec::new(), tries: 0, silences: 0 }
    }

    /// Returns the next step, given whether the last one `has_worked`; `None` if the node ends now.
    pub fn next(&mut self, has_worked: bool, map: &ClusterMap, replicas: &Followers, led: Led) -> Option<Step> {
        self.last = match (self.last, has_worked) {
            (Step::Pause, _) => self.begin_round(map, replicas)?,
            (Step::AskReplicas, true) => {
                self.silences = 0;
                Step::Quiet
            }
            (Step::AskReplicas, false) => {
                self.silences += 1;
                (self.silences < LEAVE_ASKS).then_some(Step::Pause)?
            }
            (Step::Quiet, true) | (Step::HandOver(_), false) => match self.heirs.pop() {
                Some(heir) => (led != Led::Not).then_some(Step::HandOver(heir))?,
                None => Step::Pause,
            },
            (Step::HandOver(heir), true) => (led == Led::ByMe).then_some(Step::AwaitLease(heir))?,
            (Step::Quiet, false) | (Step::AwaitLease(_), _) => return None,
        };
        Some(self.last)
    }

    fn begin_round(&mut self, map: &ClusterMap, replicas: &Followers) -> Option<Step> {
        let (shard, _) = map.shard_of(self.me.0).filter(|(_, shard)| (shard.primary, shard.run) == self.me)?;
        self.heirs = replicas.heirs();
        self.heirs.reverse();
        if self.tries == LEAVE_TRIES {
            None
        } else if self.heirs.is_empty() {
            map.replicas(shard).next().map(|_| Step::AskReplicas)
        } else {
            (self.tries, self.silences) = (self.tries + 1, 0);
            Some(Step::Quiet)
        }
    }
}

/// The state of the persisted mark of a node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disk {
    /// The mark covers the present time.
    Works,
    /// It does not, and the disk has not responded.
    IsLate,
    /// It does not, and the disk has reported an error.
    HasFailed,
}

/// Decides when a node hands over because of its disk. All times are monotonic.
#[derive(Debug, Default)]
pub struct DiskWatch {
    late_since: Option<Duration>,
    /// When a hand-over has last failed.
    failed: Option<Duration>,
}

impl DiskWatch {
    /// Returns whether to hand over now.
    pub fn poll(&mut self, now: Duration, disk: Disk) -> bool {
        if disk == Disk::Works {
            *self = Self::default();
            return false;
        }
        let is_overdue = now >= *self.late_since.get_or_insert(now) + MARK_OVERDUE;
        (is_overdue || disk == Disk::HasFailed) && self.failed.is_none_or(|failed| now >= failed + STEP_ASIDE_PAUSE)
    }

    /// Notes that no replica has taken over. Returns whether that is the first time since the disk worked.
    pub const fn handle_failure(&mut self, now: Duration) -> bool {
        self.failed.replace(now).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_disk_gets_time_and_a_failed_hand_over_is_not_repeated_at_once() {
        let (mut watch, second) = (DiskWatch::default(), Duration::from_secs);
        assert_eq!([0, 1, 2].map(|at| watch.poll(second(at), Disk::IsLate)), [false, false, true]);
        assert!(watch.handle_failure(second(2)));
        assert_eq!([6, 7].map(|at| watch.poll(second(at), Disk::HasFailed)), [false, true]);
        assert!(!watch.handle_failure(second(7)));
        assert_eq!(
            [Disk::Works, Disk::IsLate, Disk::HasFailed].map(|disk| watch.poll(second(8), disk)),
            [false, false, true]
        );
    }
}

//! The identities under which a node takes part in gossip.
//!
//! News about a process does not apply to the next process with the same state directory, so a member is a node *in a
//! run*. And SWIM never revokes the news that a member is down. So a process that was only paused takes another
//! identity: the same run with one more *renewal*.
//!
//! Of two identities of a node, the same one must win at every node that hears of both. Runs are drawn at random and do
//! not show which came first, so the number of renewals decides, and the run only breaks ties. A process that loses
//! against a former identity of its own node (it is told so, or hears of it) takes a greater number of renewals. A
//! process that has ended does not respond, so this ends.

use foca::Identity as _;
use serde::{Deserialize, Serialize};

use crate::id::{NodeId, Run};

/// One identity of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Identity {
    pub(super) node: NodeId,
    pub(super) run: Run,
    pub(super) renewals: u32,
}

impl Identity {
    /// Returns the first identity of a run.
    pub(super) const fn first(node: NodeId, run: Run) -> Self {
        Self { node, run, renewals: 0 }
    }

    /// Returns the identity in which this process wins or draws against the identity that other nodes know; `None` if
    /// it already does.
    pub(super) fn above(self, theirs: Self) -> Option<Self> {
        if theirs.node != self.node || !theirs.win_addr_conflict(&self) {
            return None;
        }
        let is_this_process = theirs.run == self.run;
        let renewals = theirs.renewals.checked_add(u32::from(!is_this_process))?;
        Some(Self { renewals, ..self })
    }
}

impl foca::Identity for Identity {
    type Addr = NodeId;

    fn renew(&self) -> Option<Self> {
        self.renewals.checked_add(1).map(|renewals| Self { renewals, ..*self })
    }

    fn addr(&self) -> NodeId {
        self.node
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        (self.renewals, self.run) > (other.renewals, other.run)
    }
}

#[cfg(test)]
mod tests {
    use foca::Identity as _;
    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::Identity;
    use crate::{Id, NodeId, Run};

    fn identity(run: u64, renewals: u32) -> Identity {
        Identity { node: NodeId(Id::from_bytes([7; 20])), run: Run(run), renewals }
    }

    proptest! {
        #[test]
        fn one_of_two_identities_wins_everywhere(a in (0..3_u64, 0..3_u32), b in (0..3_u64, 0..3_u32)) {
            let (a, b) = (identity(a.0, a.1), identity(b.0, b.1));
            prop_assert_eq!(a.win_addr_conflict(&b), a != b && !b.win_addr_conflict(&a));
        }

        #[test]
        fn process_rises_above_known_identities(mine in any::<(u64, u32)>(), theirs in any::<(u64, u16)>()) {
            let (mine, theirs) = (identity(mine.0, mine.1), identity(theirs.0, theirs.1.into()));
            let risen = mine.above(theirs).unwrap_or(mine);
            prop_assert_eq!(risen.run, mine.run);
            prop_assert!(risen == theirs || risen.win_addr_conflict(&theirs));
            prop_assert!(risen == mine || risen.win_addr_conflict(&mine));
        }
    }

    #[test]
    fn renewal_wins_until_renewals_run_out() {
        assert!(identity(1, 3).renew().is_some_and(|renewed| renewed.win_addr_conflict(&identity(u64::MAX, 3))));
        assert_eq!(identity(1, u32::MAX).renew(), None);
        assert_eq!(identity(1, 0).above(identity(2, u32::MAX)), None);
    }
}

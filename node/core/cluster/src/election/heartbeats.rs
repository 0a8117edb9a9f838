//! Decides at which beats a leader sends heartbeats.
//!
//! For each round of reports, the leader asks the voters whether it still leads. A member takes that for a heartbeat.
//! So a heartbeat is due only if some member has not agreed to such a message since the last beat: it is a learner,
//! lacks entries, has another vote or is away, or there was no round. No member waits for more than two beats.

use std::collections::BTreeMap;

/// What the members have answered since the last beat.
#[derive(Debug, Default)]
pub struct Heartbeats {
    /// How often each member has agreed.
    agreed: BTreeMap<u64, u32>,
    /// Whether the last beat had a heartbeat. One answer of each member is to that, and does not count.
    has_sent: bool,
}

impl Heartbeats {
    /// Notes the answer of a member that follows this leader and has its whole log.
    pub fn handle_agreed(&mut self, member: u64) {
        *self.agreed.entry(member).or_default() += 1;
    }

    /// Returns whether the `others` need a heartbeat. Call it once for each beat.
    pub fn poll(&mut self, mut others: impl Iterator<Item = u64>) -> bool {
        let (agreed, ignored) = (std::mem::take(&mut self.agreed), u32::from(self.has_sent));
        self.has_sent = others.any(|member| agreed.get(&member).is_none_or(|times| *times <= ignored));
        self.has_sent
    }
}

#[cfg(test)]
mod tests {
    use super::Heartbeats;

    #[test]
    fn heartbeats_stop_only_while_rounds_reach_every_member() {
        let mut heartbeats = Heartbeats::default();
        let rounds: [&[u64]; 8] = [&[], &[], &[1], &[1, 2], &[1, 2], &[2], &[1, 2], &[]];
        let sent = rounds.map(|round| {
            round.iter().for_each(|member| heartbeats.handle_agreed(*member));
            let is_due = heartbeats.poll([1, 2].into_iter());
            [1, 2].into_iter().filter(|_| is_due).for_each(|member| heartbeats.handle_agreed(member));
            is_due
        });
        assert_eq!(sent, [true, true, true, false, false, true, false, true]);
    }
}

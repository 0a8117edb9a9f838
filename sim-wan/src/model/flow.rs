//! One connection on one line: the chunks that are sent but not yet delivered, in order, and the recovery from loss.
//!
//! A flow behaves like TCP as its user sees it. Bytes come out in the order in which they went in, each once, and a
//! loss only costs time: the lost chunk is sent again, and later chunks wait for it. So all chunks are in one queue,
//! oldest first. Each is in flight, arrived, lost, or in flight again. Only the front chunk can be taken, and only if
//! it has arrived. That alone keeps the order within a connection.
//!
//! # Recovery
//! From the first loss until no chunk is missing, the flow is in recovery, which is a loop of rounds:
//! - If more data is in flight behind the loss, in the same chunk or after it, the receiver sends duplicate
//!   acknowledgements. They reach the sender after the delay of the way back, and it sends all lost data again (fast
//!   retransmit, with SACK).
//! - If no data follows, or if nothing of a round got through, the sender's timer has to expire. The sender waits, and
//!   sends only the oldest lost chunk. The wait doubles up to a limit (RFC 6298). After the first such probe that gets
//!   through, the rest follows a round trip later.
//!
//! The congestion window is deliberately left out. After a real cut it would open slowly; here all lost data is sent in
//! one burst, at the rate of the line.

use std::{collections::VecDeque, time::Duration};

use crate::limits::{RETRANSMIT_WAIT_MAX, RETRANSMIT_WAIT_MIN};

/// The chunks of a connection on a line, and their state.
#[derive(Debug)]
pub(super) struct Flow<T> {
    chunks: VecDeque<Chunk<T>>,
    /// The number of the chunk at the front. The others follow in sequence.
    first: u64,
    lost: usize,
    recovery: Option<Recovery>,
    /// The arrival time of the latest chunk. Later chunks do not arrive before it.
    pub(super) last_due: Duration,
    /// How much of the line's memory this flow uses, in bytes: data that is undelivered, or delivered but not yet
    /// released.
    pub(super) charged: usize,
    /// Whether anything was ever delivered. Until then the shorter time limit of the handshake applies.
    pub(super) established: bool,
}

#[derive(Debug)]
struct Chunk<T> {
    size: usize,
    /// The bytes that the receiver is missing and that are sent again: the whole chunk, or the lost segment.
    missing: usize,
    payload: T,
    place: Position,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    Travelling,
    TravellingAgain,
    Arrived,
    Lost,
}

#[derive(Debug)]
struct Recovery {
    /// When the recovery began, or when a retransmission last got through.
    since: Duration,
    /// Consecutive rounds in which nothing got through. Zero means that acknowledgements, not the timer, reported the
    /// loss.
    timeouts: u32,
    /// Retransmissions in flight.
    outstanding: usize,
    /// Whether a retransmission of this round got through.
    progress: bool,
}

impl Recovery {
    /// Returns how long the sender waits, in addition to the way back, before it sends again.
    fn wait(&self) -> Duration {
        match self.timeouts {
            0 => Duration::ZERO,
            // Sixteen doublings exceed every limit, and cannot overflow.
            n => (RETRANSMIT_WAIT_MIN * (1 << (n - 1).min(16))).min(RETRANSMIT_WAIT_MAX),
        }
    }
}

/// The consequence of a chunk's arrival or loss for its flow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Verdict {
    /// Send again after this time plus the delay of the way back.
    pub(super) retry_after: Option<Duration>,
    /// Whether a stall begins.
    pub(super) stalled: bool,
}

impl<T> Flow<T> {
    pub(super) fn new() -> Self {
        Self {
            chunks: VecDeque::new(),
            first: 0,
            lost: 0,
            recovery: None,
            last_due: Duration::ZERO,
            charged: 0,
            established: false,
        }
    }

    /// Returns the number of chunks that are sent but not yet delivered.
    pub(super) fn len(&self) -> usize {
        self.chunks.len()
    }

    /// Returns whether later chunks wait for a lost one.
    pub(super) fn is_stalled(&self) -> bool {
        self.recovery.is_some()
    }

    /// Returns the time since which nothing got through, if the flow is stalled.
    pub(super) fn stalled_since(&self) -> Option<Duration> {
        self.recovery.as_ref().map(|recovery| recovery.since)
    }

    /// Sends a chunk and returns its number.
    pub(super) fn push(&mut self, size: usize, payload: T) -> u64 {
        self.chunks.push_back(Chunk { size, missing: size, payload, place: Position::Travelling });
        self.first + (self.chunks.len() - 1) as u64
    }

    /// Returns how many bytes of a chunk are in flight.
    pub(super) fn travelling(&self, number: u64) -> usize {
        self.chunks[self.index(number)].missing
    }

    /// Handles a chunk that reaches the end of the line at `at`. `lost` is the number of missing bytes, or `None` if
    /// the chunk is complete.
    pub(super) fn settle(&mut self, number: u64, at: Duration, lost: Option<usize>) -> Verdict {
        let index = self.index(number);
        let last = self.chunks.len() == index + 1;
        let chunk = &mut self.chunks[index];
        let again = chunk.place == Position::TravellingAgain;
        let followed = !last || lost.is_some_and(|missing| missing < chunk.missing);
        chunk.missing = lost.unwrap_or(0);
        chunk.place = if lost.is_some() { Position::Lost } else { Position::Arrived };
        self.lost += usize::from(lost.is_some());
        if again {
            return Verdict { retry_after: self.settle_retransmission(at, lost.is_some()), stalled: false };
        }
        if lost.is_none() || self.recovery.is_some() {
            return Verdict { retry_after: None, stalled: false };
        }
        let recovery = Recovery { since: at, timeouts: u32::from(!followed), outstanding: 0, progress: false };
        let wait = recovery.wait();
        self.recovery = Some(recovery);
        Verdict { retry_after: Some(wait), stalled: true }
    }

    /// Counts a finished retransmission. After the last one of a round, decides about the next round.
    fn settle_retransmission(&mut self, at: Duration, lost: bool) -> Option<Duration> {
        let recovery = self.recovery.as_mut().expect("only a flow in recovery retransmits");
        recovery.outstanding -= 1;
        recovery.progress |= !lost;
        if recovery.outstanding > 0 {
            return None;
        }
        if self.lost == 0 {
            self.recovery = None;
            return None;
        }
        if recovery.progress {
            recovery.since = at;
            recovery.timeouts = 0;
        } else {
            recovery.timeouts = recovery.timeouts.saturating_add(1);
        }
        recovery.progress = false;
        Some(recovery.wait())
    }

    /// Begins a round: marks the chunks to send again, and passes the number and the missing bytes of each to `send`.
    pub(super) fn retransmit(&mut self, mut send: impl FnMut(u64, usize)) {
        let Some(recovery) = &mut self.recovery else { return };
        let most = if recovery.timeouts == 0 { usize::MAX } else { 1 };
        let lost = (self.first..).zip(&mut self.chunks).filter(|(_, chunk)| chunk.place == Position::Lost);
        for (number, chunk) in lost.take(most) {
            chunk.place = Position::TravellingAgain;
            self.lost -= 1;
            recovery.outstanding += 1;
            send(number, chunk.missing);
        }
    }

    /// Returns whether the oldest chunk has arrived.
    pub(super) fn finish_feed(&self) -> bool {
        self.chunks.front().is_some_and(|chunk| chunk.place == Position::Arrived)
    }

    /// Takes the oldest chunk if it has arrived.
    pub(super) fn take_arrived(&mut self) -> Option<(usize, T)> {
        let chunk = self.chunks.pop_front_if(|chunk| chunk.place == Position::Arrived)?;
        self.first += 1;
        self.established = true;
        Some((chunk.size, chunk.payload))
    }

    fn index(&self, number: u64) -> usize {
        usize::try_from(number - self.first).expect("a chunk's number lies within its queue")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{Flow, Verdict};
    use crate::limits::{RETRANSMIT_WAIT_MAX, RETRANSMIT_WAIT_MIN};

    const AT: Duration = Duration::from_secs(1);
    const LOST: Option<usize> = Some(1);
    const QUIET: Verdict = Verdict { retry_after: None, stalled: false };

    fn flow(chunks: u64) -> Flow<u64> {
        let mut flow = Flow::new();
        for number in 0..chunks {
            assert_eq!(flow.push(1, number), number);
        }
        flow
    }

    fn resent(flow: &mut Flow<u64>) -> Vec<u64> {
        let mut numbers = Vec::new();
        flow.retransmit(|number, _| numbers.push(number));
        numbers
    }

    #[test]
    fn chunks_after_a_lost_one_wait_for_it() {
        let mut flow = flow(3);
        assert_eq!(flow.settle(0, AT, LOST), Verdict { retry_after: Some(Duration::ZERO), stalled: true });
        assert_eq!(flow.settle(1, AT, None), QUIET);
        assert_eq!(flow.take_arrived(), None);
        assert_eq!(resent(&mut flow), [0]);
        assert_eq!(flow.settle(0, AT, None), QUIET);
        assert!(!flow.is_stalled());
        assert_eq!([flow.take_arrived(), flow.take_arrived(), flow.take_arrived()], [Some((1, 0)), Some((1, 1)), None]);
    }

    #[test]
    fn all_lost_chunks_are_sent_again_at_once_after_acknowledgements() {
        let mut flow = flow(4);
        flow.settle(0, AT, LOST);
        flow.settle(1, AT, None);
        assert_eq!(flow.settle(2, AT, LOST), QUIET);
        assert_eq!(resent(&mut flow), [0, 2]);
    }

    #[test]
    fn only_the_lost_segment_of_a_chunk_is_sent_again() {
        let mut flow = Flow::new();
        flow.push(10, ());
        assert_eq!(flow.settle(0, AT, Some(1)).retry_after, Some(Duration::ZERO));
        flow.retransmit(|number, missing| assert_eq!((number, missing), (0, 1)));
        assert_eq!(flow.settle(0, AT, None), QUIET);
        assert_eq!(flow.take_arrived(), Some((10, ())));
    }

    #[test]
    fn lone_loss_waits_for_the_timer_which_doubles_up_to_its_limit() {
        let mut flow = flow(1);
        let mut wait = flow.settle(0, AT, LOST).retry_after.unwrap();
        assert_eq!(wait, RETRANSMIT_WAIT_MIN);
        for _ in 0..40 {
            assert_eq!(resent(&mut flow), [0]);
            let next = flow.settle(0, AT, LOST).retry_after.unwrap();
            assert_eq!(next, (2 * wait).min(RETRANSMIT_WAIT_MAX));
            wait = next;
        }
        assert_eq!(flow.stalled_since(), Some(AT));
    }

    #[test]
    fn after_a_timeout_one_probe_is_sent_before_the_rest() {
        let mut flow = flow(3);
        for number in 0..3 {
            flow.settle(number, AT, LOST);
        }
        assert_eq!(resent(&mut flow), [0, 1, 2]);
        for number in 0..3 {
            flow.settle(number, AT, LOST);
        }
        assert_eq!(resent(&mut flow), [0]);
        let heard = AT * 2;
        assert_eq!(flow.settle(0, heard, None).retry_after, Some(Duration::ZERO));
        assert_eq!(flow.stalled_since(), Some(heard));
        assert_eq!(resent(&mut flow), [1, 2]);
    }
}

//! The part of the clock's state that a node persists across restarts, and when to persist it.
//!
//! A process may start with a clock that lies in its own past: the clock was set back, or a virtual machine was
//! restored on another host. Stamps issued from there would make new writes lose against old ones or, worse, reuse old
//! stamps. So a node keeps a mark on disk that lies ahead of all stamps that it issues, and starts above that mark
//! after a restart.
//!
//! # The invariant
//! No stamp above the persisted mark is ever issued. The mark moves in steps of
//! [`MARK_AHEAD`](crate::limits::MARK_AHEAD), well before stamps reach it, so writes almost never wait for it. Only a
//! clock that jumps ahead can outrun the mark. Then [`HighWater::is_covered`] returns false, and the write waits for
//! the next persist.
//!
//! # What the caller does
//! It calls [`HighWater::poll`], writes the [`State`] so that a crash leaves either the old or the new one, syncs it,
//! and reports [`HighWater::persisted`]. Without the sync, a machine that crashes and returns with its clock set back
//! would start below its earlier stamps.
//!
//! # Incarnations
//! The mark keeps stamps unique over time, but it does not restore lost memory. A region that restarts empty under its
//! old name would claim to have `seen` records that it lost, and no region would send them again. So **a node that
//! restarts with an empty memory takes the next incarnation** ([`State::next_incarnation`]), and persists it before it
//! issues or announces anything.
//!
//! File access is deliberately left to the caller. It decides whether a missing file means a first start or a lost
//! disk. A damaged file is an error, never a first start.

use std::time::Duration;

use crate::{
    Incarnation, Time,
    limits::{MARK_ABOVE_STAMPS, MARK_AHEAD, MARK_RENEWAL, STATE_BYTES_MAX},
};

/// Returns where the clock of a promoted node starts: above all stamps that it has seen, and above all stamps that the
/// former primary could have issued.
///
/// The former primary's clock was at most `max_drift` ahead of this one; otherwise it would have stopped accepting
/// writes. Peers whose clocks are behind may hold the link until the difference is within what they accept.
pub fn promotion_start(now: Time, seen: Time, max_drift: Duration) -> Time {
    seen.max(now.after(max_drift))
}

/// Decides when to persist which mark, and whether the persisted mark covers a stamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HighWater {
    persisted: Time,
}

impl HighWater {
    /// Resumes from the mark that was read from disk, or from [`Time::ZERO`] at the very first start.
    ///
    /// No new stamp is covered until the first persist, so call [`poll`](Self::poll) before the first write.
    pub const fn resume(mark: Time) -> Self {
        Self { persisted: mark }
    }

    /// Returns the persisted mark, which is the start of every [`Hlc`](crate::Hlc) after a restart.
    pub const fn mark(&self) -> Time {
        self.persisted
    }

    /// Returns the mark to persist, if one is due.
    ///
    /// `reached` is the greatest [`Hlc::last`](crate::Hlc::last) of the node. Stamps can run ahead of the clock, after
    /// a restart or because a peer is ahead. The mark then stays only slightly above them, so that a process that
    /// restarts repeatedly does not move its stamps further and further into the future.
    pub fn poll(&self, now: Time, reached: Time) -> Option<Time> {
        let needed = now.after(MARK_RENEWAL).max(reached.after(MARK_ABOVE_STAMPS / 2));
        let wanted = now.after(MARK_AHEAD).max(reached.after(MARK_ABOVE_STAMPS));
        (self.persisted < needed).then_some(wanted)
    }

    /// Records that `mark` has been persisted.
    pub fn persisted(&mut self, mark: Time) {
        self.persisted = self.persisted.max(mark);
    }

    /// Returns whether a stamp of this time may be issued.
    ///
    /// If not, the write waits until the mark of [`poll`](Self::poll) is persisted.
    pub fn is_covered(&self, time: Time) -> bool {
        time <= self.persisted
    }
}

/// The content of the state file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct State {
    /// No stamp above this one was issued.
    pub mark: Time,
    /// The incarnation in which the node issued its stamps.
    pub incarnation: Incarnation,
}

/// The reason why a state file cannot be used. None of these errors means a first start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StateError {
    /// The file does not start as a state file does, or is too long for one.
    #[error("not a clock state file")]
    NotAState,
    /// The file was written by another version of Meridian.
    #[error("clock state file has version {0:?}, this build reads {VERSION:?}")]
    UnknownVersion(String),
    /// The file was cut short, or changed by another program.
    #[error("clock state file is damaged")]
    Damaged,
}

/// The first word of a state file.
const TAG: &str = "meridian-clock";
/// The version of the file format. It follows the tag.
const VERSION: &str = "1";
const CHECKSUM: crc::Crc<u32> = crc::Crc::<u32>::new(&crc::CRC_32_ISO_HDLC);

impl State {
    /// The state of a region that has never run.
    pub const FIRST: Self = Self { mark: Time::ZERO, incarnation: Incarnation::FIRST };

    /// Returns the state for a region that resumes with less data than it had, for example with an empty memory.
    ///
    /// Persist it before anything is issued or announced under it.
    #[must_use]
    pub const fn next_incarnation(self) -> Self {
        Self { incarnation: self.incarnation.next(), ..self }
    }

    /// Returns the content of the state file: one line of text that an operator can read.
    ///
    /// `meridian-clock 1 <mark, 16 hex digits> <incarnation> <CRC-32 of the text before it, 8 hex digits>`
    pub fn encode(&self) -> String {
        let body = format!("{TAG} {VERSION} {:016x} {}", self.mark.ntp64(), self.incarnation.number());
        format!("{body} {:08x}\n", CHECKSUM.checksum(body.as_bytes()))
    }

    /// Parses the content of a state file.
    ///
    /// # Errors
    /// [`StateError`] if the content differs from the output of [`encode`](Self::encode).
    pub fn decode(content: &[u8]) -> Result<Self, StateError> {
        if content.len() > STATE_BYTES_MAX {
            return Err(StateError::NotAState);
        }
        let text = str::from_utf8(content).map_err(|_| StateError::NotAState)?;
        let mut words = text.split_ascii_whitespace();
        if words.next() != Some(TAG) {
            return Err(StateError::NotAState);
        }
        match words.next() {
            Some(VERSION) => {}
            version => return Err(StateError::UnknownVersion(version.unwrap_or_default().to_owned())),
        }
        let state = Self::fields(words).ok_or(StateError::Damaged)?;
        // Each state has exactly one encoding, checksum included. Any other text is damaged.
        if state.encode() == text { Ok(state) } else { Err(StateError::Damaged) }
    }

    fn fields<'a>(mut words: impl Iterator<Item = &'a str>) -> Option<Self> {
        let mark = u64::from_str_radix(words.next()?, 16).ok()?;
        let incarnation = words.next()?.parse().ok()?;
        Some(Self { mark: Time::from_ntp64(mark), incarnation: Incarnation::new(incarnation) })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::{any, prop_assert, prop_assert_eq, proptest};

    use super::{HighWater, State, StateError, promotion_start};
    use crate::{
        Hlc, Incarnation, Origin, RegionId, Time,
        limits::{MARK_AHEAD, MAX_DRIFT_DEFAULT},
        too_far_ahead,
    };

    const START: Time = Time::from_unix_ms(1_800_000_000_000);

    fn origin() -> Origin {
        Origin::new(RegionId::MIN, Incarnation::FIRST)
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn nothing_is_covered_before_the_first_persist() {
        let mut marks = HighWater::resume(Time::ZERO);
        assert!(!marks.is_covered(START));
        let mark = marks.poll(START, Time::ZERO).unwrap();
        assert!(!marks.is_covered(START));
        marks.persisted(mark);
        assert!(marks.is_covered(START));
    }

    #[test]
    fn writes_never_wait_while_the_mark_is_renewed_in_time() {
        let mut marks = HighWater::resume(Time::ZERO);
        let mut persists = 0;
        for step in 0..10_000 {
            let now = START.after(ms(step));
            if let Some(mark) = marks.poll(now, now) {
                marks.persisted(mark);
                persists += 1;
            }
            assert!(marks.is_covered(now.after(ms(150))));
        }
        assert!(persists <= 51, "{persists} persists in ten seconds");
    }

    #[test]
    fn clock_that_jumps_ahead_is_not_covered_until_persisted() {
        let mut marks = HighWater::resume(Time::ZERO);
        marks.persisted(marks.poll(START, START).unwrap());
        let jumped = START.after(ms(5_000));
        assert!(!marks.is_covered(jumped));
        marks.persisted(marks.poll(jumped, START).unwrap());
        assert!(marks.is_covered(jumped));
    }

    #[test]
    fn older_mark_that_arrives_late_takes_nothing_back() {
        let mut marks = HighWater::resume(START);
        marks.persisted(START.before(ms(1)));
        assert_eq!(marks.mark(), START);
    }

    #[test]
    fn quick_restart_stays_within_what_peers_accept() {
        let mut marks = HighWater::resume(Time::ZERO);
        marks.persisted(marks.poll(START, START).unwrap());
        let restarted = HighWater::resume(marks.mark());
        let first = Hlc::new(origin(), restarted.mark()).issue(START, Time::ZERO);
        assert!(first.time > START.after(MARK_AHEAD));
        assert!(!too_far_ahead(first.time, START, MAX_DRIFT_DEFAULT));
    }

    #[test]
    fn repeated_restarts_do_not_run_away_from_the_clock() {
        let mut mark = Time::ZERO;
        let mut now = START;
        for _ in 0..100 {
            now = now.after(ms(60));
            let mut marks = HighWater::resume(mark);
            let mut hlc = Hlc::new(origin(), marks.mark());
            marks.persisted(marks.poll(now, hlc.last()).unwrap_or(mark));
            assert!(marks.is_covered(hlc.issue(now, Time::ZERO).time));
            mark = marks.mark();
            assert!(!too_far_ahead(mark, now, MAX_DRIFT_DEFAULT));
        }
    }

    #[test]
    fn promotion_jumps_past_what_the_former_primary_could_have_issued() {
        assert_eq!(promotion_start(START, Time::ZERO, ms(500)), START.after(ms(500)));
        let seen = START.after(ms(700));
        assert_eq!(promotion_start(START, seen, ms(500)), seen);
    }

    #[test]
    fn next_incarnation_keeps_the_mark() {
        let state = State { mark: START, incarnation: Incarnation::new(1023) };
        assert_eq!(state.next_incarnation(), State { mark: START, incarnation: Incarnation::new(0) });
    }

    #[test]
    fn state_file_reads_as_documented() {
        let state = State { mark: Time::from_ntp64(0x65f0_0000_8000_0000), incarnation: Incarnation::new(3) };
        assert_eq!(state.encode(), "meridian-clock 1 65f0000080000000 3 8dbac735\n");
    }

    #[test]
    fn each_kind_of_broken_file_has_its_own_error() {
        assert_eq!(State::decode(b""), Err(StateError::NotAState));
        assert_eq!(State::decode(&[0xff; 40]), Err(StateError::NotAState));
        assert_eq!(State::decode(&[b' '; 4096]), Err(StateError::NotAState));
        assert_eq!(State::decode(b"meridian-clock 2 x"), Err(StateError::UnknownVersion("2".to_owned())));
        assert_eq!(State::decode(b"meridian-clock 1 "), Err(StateError::Damaged));
    }

    proptest! {
        #[test]
        fn state_survives_the_round_trip(mark: u64, incarnation in 0u16..1024) {
            let state = State { mark: Time::from_ntp64(mark), incarnation: Incarnation::new(incarnation) };
            prop_assert_eq!(State::decode(state.encode().as_bytes()), Ok(state));
        }

        #[test]
        fn any_changed_byte_is_noticed(mark: u64, at in 0usize..44, byte: u8) {
            let mut content =
                State { mark: Time::from_ntp64(mark), incarnation: Incarnation::FIRST }.encode().into_bytes();
            if content[at] != byte {
                content[at] = byte;
                prop_assert!(State::decode(&content).is_err());
            }
        }

        #[test]
        fn arbitrary_content_never_panics(content in proptest::collection::vec(any::<u8>(), 0..300)) {
            let _ = State::decode(&content);
        }
    }
}

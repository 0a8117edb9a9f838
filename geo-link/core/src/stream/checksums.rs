//! The checksums that the regions of a link exchange: see [`Auditor`](crate::link::Auditor).
//!
//! The number of slots limits the size of a frame.

use std::collections::BTreeMap;

use clock::Time;
use node_protocol::slot::{Slot, SlotSet};
use node_store::Digest;
use serde::{Deserialize, Serialize};

use crate::{
    limits::AUDIT_SLOTS_MAX,
    stream::{
        FrameKind, Malformed,
        frame::{put_frame, put_payload, read_payload},
    },
};

/// The checksums of some slots of a node, for one instant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audit {
    /// The instant; values that expire before it are excluded.
    pub at: Time,
    /// Whether the node was up to date, not long ago, with the region that receives this audit.
    pub is_current: bool,
    pub(crate) sums: BTreeMap<Slot, u64>,
}

/// Returns the part of a digest that is sent.
fn shortened(digest: Digest) -> u64 {
    let [a, b, c, d, e, f, g, h, ..] = digest.to_bytes();
    u64::from_le_bytes([a, b, c, d, e, f, g, h])
}

#[derive(Serialize, Deserialize)]
struct AuditWire(u64, bool, SlotSet, #[serde(with = "serde_bytes")] Vec<u8>);

impl Audit {
    /// Creates an audit from the digests of slots.
    pub fn new(at: Time, digests: impl IntoIterator<Item = (Slot, Digest)>) -> Self {
        let sums = digests.into_iter().map(|(slot, digest)| (slot, shortened(digest))).collect();
        Self { at, is_current: false, sums }
    }

    /// Returns the number of slots.
    pub fn len(&self) -> usize {
        self.sums.len()
    }

    /// Returns whether there are no slots.
    pub fn is_empty(&self) -> bool {
        self.sums.is_empty()
    }

    /// Returns the part for these slots.
    #[must_use]
    pub fn of(&self, slots: &SlotSet) -> Self {
        let sums = self.sums.iter().filter(|(slot, _)| slots.contains(**slot)).map(|(slot, sum)| (*slot, *sum));
        Self { at: self.at, is_current: self.is_current, sums: sums.collect() }
    }

    /// Appends the audit, in frames of at most [`AUDIT_SLOTS_MAX`] slots.
    pub fn put(&self, out: &mut Vec<u8>) {
        let sums: Vec<_> = self.sums.iter().collect();
        for part in sums.chunks(AUDIT_SLOTS_MAX) {
            let slots = part.iter().map(|(slot, _)| **slot).collect();
            let bytes = part.iter().flat_map(|(_, sum)| sum.to_le_bytes()).collect();
            let wire = AuditWire(self.at.ntp64(), self.is_current, slots, bytes);
            put_frame(out, FrameKind::Audit, |out| put_payload(out, &wire));
        }
    }

    /// Reads the payload of one frame.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        let AuditWire(at, is_current, slots, bytes) = read_payload("audit", payload)?;
        let (sums, rest) = bytes.as_chunks();
        if sums.len() != slots.len() || !rest.is_empty() {
            return Err(Malformed::Payload("audit", format!("{} slots, {} bytes of sums", slots.len(), bytes.len())));
        }
        let sums = slots.iter().zip(sums.iter().map(|sum| u64::from_le_bytes(*sum))).collect();
        Ok(Self { at: Time::from_ntp64(at), is_current, sums })
    }
}

#[cfg(test)]
mod tests {
    use clock::Time;
    use node_protocol::slot::{Slot, SlotSet};
    use node_store::Digest;

    use super::Audit;
    use crate::{
        limits::SMALL_FRAME_BYTES_MAX,
        stream::{FrameKind, Inbox},
    };

    fn audit(slots: impl Iterator<Item = Slot>) -> Audit {
        let at = Time::from_unix_ms(1_800_000_000_000);
        Audit { is_current: true, ..Audit::new(at, slots.map(|slot| (slot, Digest::default()))) }
    }

    #[test]
    fn all_slots_are_sent_in_frames_of_bounded_length() {
        let all = audit(Slot::all());
        let (mut inbox, mut slots) = (Inbox::new(SMALL_FRAME_BYTES_MAX), SlotSet::new());
        all.put(inbox.buffer());
        while let Some((kind, payload)) = inbox.next_frame().unwrap() {
            let part = Audit::read(payload).unwrap();
            assert_eq!((kind, part.at, part.is_current), (FrameKind::Audit, all.at, true));
            let of = part.sums.keys().copied().collect();
            assert_eq!(all.of(&of), part);
            slots.add(&of);
        }
        assert_eq!(slots, SlotSet::all());
    }

    #[test]
    fn number_of_sums_must_match_the_slots() {
        let mut bytes = Vec::new();
        audit((1..3).filter_map(Slot::new)).put(&mut bytes);
        let payload = bytes.split_off(5);
        assert!(Audit::read(&payload).is_ok());
        // The payload has one run of slots and sixteen bytes of sums. This extends the run by one slot.
        let mut longer = payload.clone();
        let end = longer.len() - 16 - 2 - 1;
        longer[end] += 1;
        assert!(Audit::read(&longer).is_err());
        assert!(Audit::read(&payload[..payload.len() - 1]).is_err());
    }
}

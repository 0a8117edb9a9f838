//! Frames: the messages within a stream of bytes, and the encoding of the small ones.
//!
//! A frame is four bytes of length (big-endian, of what follows), one byte of kind, and a payload. Every payload is a
//! MessagePack array, read by position: new fields may only be added at the end, with a default. PROTOCOL.md contains
//! the tables.
//!
//! # Hostile peers
//! A hostile peer can only get itself disconnected. The length is checked against a limit before a byte of the frame is
//! read; the [`Inbox`](super::Inbox) grows with the bytes that have arrived, not with those that were announced; texts, rows and
//! tables have their own limits; and arbitrary bytes decode to a message or to [`Malformed`], never to a panic.
//!
//! Batches are in `batch`.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use clock::{Origin, RegionId, Stamp, Time};
use node_protocol::slot::SlotSet;
use node_store::{Claim, Seen, SeenTable};
use serde::{Deserialize, Serialize, de::IgnoredAny};

use crate::{
    limits::{NAME_BYTES_MAX, REASON_BYTES_MAX},
    stream::{
        BodyError,
        row::{Row, Table, read_origin},
    },
};

/// Why bytes are not a valid message. The link that received them is closed; nothing else changes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// A frame announces more bytes than are allowed.
    #[error("frame of {0} bytes exceeds the limit of {1}")]
    FrameTooLong(usize, usize),
    /// A frame that is too short to have a kind.
    #[error("empty frame")]
    EmptyFrame,
    /// A kind of frame that does not exist, or that is not allowed in this direction or state.
    #[error("unexpected frame of kind {0}")]
    Kind(u8),
    /// The payload is not the array that its kind requires.
    #[error("malformed {0}: {1}")]
    Payload(&'static str, String),
    /// Two bytes that are not an origin.
    #[error("{0:#06x} is not an origin")]
    Origin(u16),
    /// More origins than allowed.
    #[error("too many origins")]
    TooManyOrigins,
    /// A run of slots that extends past the last slot.
    #[error("run of slots past the last slot")]
    Slots,
    /// A region's name that is too long, or an invalid region id.
    #[error("malformed region")]
    Region,
    /// A batch whose uncompressed length exceeds the limit, or is impossible for its body.
    #[error("batch claims {0} raw bytes")]
    RawLength(usize),
    /// A codec that this build does not know.
    #[error("unknown codec {0}")]
    Codec(u8),
    /// The body does not decompress to the announced length.
    #[error("body does not decompress: {0}")]
    Compression(String),
    /// The body does not match the sender's hash.
    #[error("body fails its checksum")]
    Checksum,
    /// The body's columns contradict the envelope or one another.
    #[error("malformed body: {0}")]
    Body(#[from] BodyError),
    /// A batch out of order.
    #[error("batch {found} where {expected} was expected")]
    Sequence {
        /// The expected number.
        expected: u64,
        /// The number that arrived.
        found: u64,
    },
    /// A batch whose epoch, version or origin differs from that of the greeting.
    #[error("batch of another connection")]
    Epoch,
    /// A batch that answers a welcome that was not sent.
    #[error("batch in answer to welcome {0}, which was not sent")]
    Round(u32),
    /// An acknowledgement of a batch that was never sent.
    #[error("acknowledgement of batch {0}, which was not sent")]
    Acknowledgement(u64),
    /// A claim, watermark or flush of an origin for which the sender does not speak.
    #[error("statement about origin {0}, for which the sender does not speak")]
    Authority(Origin),
    /// A stamp of the receiver's own origin, later than all that it has issued.
    #[error("stamp {0} of this node's own origin, which was never issued here")]
    NeverIssued(Stamp),
    /// A claim to have seen writes that the receiver has not issued yet.
    #[error("claims to have seen {0}, which was never issued here")]
    NeverReached(Stamp),
}

/// The kinds of frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum FrameKind {
    /// Sender: its identity.
    Hello = 1,
    /// Receiver: its identity, and what it wants.
    Welcome = 2,
    /// Either: why the link is refused.
    Refuse = 3,
    /// Sender: items, or a heartbeat.
    Batch = 4,
    /// Receiver: what was applied.
    Ack = 5,
    /// Either: a clean end.
    Bye = 6,
    /// Sender: asks for another welcome.
    Ask = 7,
    /// Sender: checksums of the data that it holds.
    Audit = 8,
    /// Receiver: keys whose values it lacks.
    Lack = 9,
    /// Published messages.
    Parcel = 10,
    /// The messages that the receiver wants.
    Interest = 11,
}

impl FrameKind {
    pub(super) fn read(byte: u8) -> Result<Self, Malformed> {
        [
            Self::Hello,
            Self::Welcome,
            Self::Refuse,
            Self::Batch,
            Self::Ack,
            Self::Bye,
            Self::Ask,
            Self::Audit,
            Self::Lack,
            Self::Parcel,
            Self::Interest,
        ]
        .into_iter()
        .find(|kind| *kind as u8 == byte)
        .ok_or(Malformed::Kind(byte))
    }
}

/// The first message of a sender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The version of the protocol that it speaks.
    pub version: u16,
    /// The name of its region, as in its certificate.
    pub name: String,
    /// The origin of its writes, which includes the region's id.
    pub origin: Origin,
    /// All stamps of that origin are later than this time. It also distinguishes two processes that use the same
    /// incarnation.
    pub birth: Time,
    /// Counts the connections of this stream. The connection with the greatest epoch is the current one.
    pub epoch: u64,
    /// The slots for which that origin speaks.
    pub claim: Claim,
    /// Whether it has everything that the other regions had when it started, and has evicted nothing.
    pub complete: bool,
    /// The longest frame that it accepts, in bytes.
    pub frame_bytes_max: usize,
    /// How long it may be silent until its first watermark, if that is longer than usual; else zero. In whole
    /// milliseconds.
    pub patience: Duration,
    /// Whether it has traces that may stand for evicted values.
    pub has_traces: bool,
}

/// What a receiver wants of a sender.
#[derive(Clone, Debug)]
pub enum Want {
    /// Everything except what this table lists: an earlier clone may have been interrupted.
    Clone(SeenTable),
    /// Everything that is missing in this table.
    Resume(SeenTable),
    /// Nothing yet, because another peer is sending everything. Another welcome will follow.
    Later,
}

impl Want {
    /// Returns the same wish for a peer that does not support the base of `seen`.
    pub(crate) fn without_base(self) -> Self {
        match self {
            Self::Clone(seen) => Self::Clone(seen.without_base()),
            Self::Resume(seen) => Self::Resume(seen.without_base()),
            Self::Later => Self::Later,
        }
    }

    /// Returns the same wish without `slots`: the writes of `sender` count as seen there, up to the end of time.
    #[must_use]
    pub(crate) fn without(mut self, slots: &SlotSet, sender: Origin) -> Self {
        if let Self::Clone(seen) | Self::Resume(seen) = &mut self {
            seen.advance_all(slots.ranges(), sender, Time::MAX);
        }
        self
    }

    /// Returns whether the writes of `sender` are wanted in all of `slots`.
    pub(crate) fn covers(&self, slots: &SlotSet, sender: Origin) -> bool {
        let (Self::Clone(seen) | Self::Resume(seen)) = self else { return false };
        slots.iter().all(|slot| seen.at(slot, sender) < Time::MAX)
    }
}

/// The answer of a receiver to a greeting or a question.
#[derive(Clone, Debug)]
pub struct Welcome {
    /// The origin of its writes.
    pub origin: Origin,
    /// All stamps of that origin are later than this time.
    pub birth: Time,
    /// The longest frame that it accepts, in bytes.
    pub frame_bytes_max: usize,
    /// Counts the welcomes of this connection, from 1. Batches that answer an earlier one are ignored.
    pub round: u32,
    /// What it wants.
    pub want: Want,
}

/// Why a link is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The other side speaks another version.
    #[error("the peer speaks version {0} of the protocol")]
    Version(u16),
    /// The peer is not the region that it claims to be, or that region is not configured.
    #[error("the peer does not know this region as {0}")]
    Region(String),
    /// A younger incarnation of the region is known, or another process in the same incarnation. A region that receives
    /// this has lost its memory of its incarnations, and must continue in a later incarnation than this one.
    #[error("the peer already knows this region as {0}")]
    Superseded(Origin),
    /// A newer connection of the same stream exists.
    #[error("a newer connection has replaced this one")]
    Replaced,
    /// A reason with a code that this build does not know.
    #[error("refused: {0}")]
    Other(String),
}

/// An acknowledgement: what a receiver has applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Ack {
    /// The number of the last batch that was applied, with all batches before it.
    pub sequence: u64,
    /// The next batch is held: its stamps lie too far ahead of the receiver's clock.
    pub held: bool,
    /// The clock exchange, if a batch arrived since the last answer.
    pub echo: Option<Echo>,
    /// What the receiver's region has seen in all its slots; sent at intervals.
    pub seen: Option<Seen>,
    /// Regions that the receiver does not hear itself and wants relayed.
    pub deaf: BTreeSet<RegionId>,
}

/// The receiver's part of a clock exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Echo {
    /// When the sender sent the batch, on its clock.
    pub asked: Time,
    /// When it arrived, on the receiver's clock.
    pub received: Time,
    /// When the answer was sent, on the receiver's clock.
    pub answered: Time,
}

/// Appends a frame of `kind` to `out`, with the payload that `write` produces.
pub(crate) fn put_frame(out: &mut Vec<u8>, kind: FrameKind, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; LENGTH_BYTES]);
    out.push(kind as u8);
    write(out);
    // Callers check against FRAME_BYTES_MAX, which fits.
    let length = u32::try_from(out.len() - start - LENGTH_BYTES).unwrap_or(u32::MAX);
    out[start..start + LENGTH_BYTES].copy_from_slice(&length.to_be_bytes());
}

/// Appends a MessagePack payload.
pub(crate) fn put_payload(out: &mut Vec<u8>, payload: &impl Serialize) {
    rmp_serde::encode::write(out, payload).expect("writing to memory cannot fail, and all types have known lengths");
}

/// Reads a MessagePack payload.
pub(crate) fn read_payload<'a, T: Deserialize<'a>>(what: &'static str, bytes: &'a [u8]) -> Result<T, Malformed> {
    rmp_serde::from_slice(bytes).map_err(|error| Malformed::Payload(what, error.to_string()))
}

#[derive(Serialize, Deserialize)]
struct HelloWire<'a>(u16, &'a str, u16, u64, u64, bool, u32, #[serde(default)] u64, #[serde(default)] SlotSet);

#[derive(Serialize, Deserialize)]
struct WelcomeWire(u16, u64, u32, u32, u8, Table);

#[derive(Serialize, Deserialize)]
struct RefuseWire<'a>(u8, u16, &'a str);

#[derive(Serialize, Deserialize)]
struct AckWire(u64, bool, u64, u64, u64, Row, Vec<u8>);

impl Hello {
    /// Appends the frame.
    pub fn put(&self, out: &mut Vec<u8>) {
        let Self { version, name, origin, birth, epoch, claim, complete, frame_bytes_max, patience, has_traces } = self;
        let (origin, birth, cap, slots) = (origin.bits(), birth.ntp64(), cap(*frame_bytes_max), (*claim.slots).clone());
        let wire = HelloWire(*version, name, origin, birth, *epoch, *complete, cap, claim.epoch, slots);
        put_frame(out, FrameKind::Hello, |out| {
            put_payload(out, &wire);
            // Released versions reject a longer array, but ignore what follows it.
            if !patience.is_zero() || *has_traces {
                put_payload(out, &u32::try_from(patience.as_millis()).unwrap_or(u32::MAX));
                put_payload(out, has_traces);
            }
        });
    }

    /// Reads the payload.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        let wire = read_payload("hello", payload)?;
        let HelloWire(version, name, origin, birth, epoch, complete, frame_bytes_max, claimed_in, slots) = wire;
        if name.len() > NAME_BYTES_MAX {
            return Err(Malformed::Region);
        }
        let mut rest = payload;
        let patience_ms =
            rmp_serde::from_read(&mut rest).and_then(|IgnoredAny| rmp_serde::from_read::<_, u32>(&mut rest));
        Ok(Self {
            version,
            name: name.to_owned(),
            origin: read_origin(origin)?,
            birth: Time::from_ntp64(birth),
            epoch,
            claim: Claim { epoch: claimed_in, slots: Arc::new(slots) },
            complete,
            frame_bytes_max: frame_bytes_max as usize,
            patience: Duration::from_millis(patience_ms.unwrap_or_default().into()),
            has_traces: rmp_serde::from_slice(rest).unwrap_or_default(),
        })
    }

    /// Returns the region of the sender.
    pub const fn region(&self) -> RegionId {
        self.origin.region()
    }
}

impl Welcome {
    /// Appends the frame.
    pub fn put(&self, out: &mut Vec<u8>) {
        let (want, table) = match &self.want {
            Want::Clone(table) => (0, Table::of(table)),
            Want::Resume(table) => (1, Table::of(table)),
            Want::Later => (2, Table::default()),
        };
        let Self { origin, birth, frame_bytes_max, round, .. } = self;
        let wire = WelcomeWire(origin.bits(), birth.ntp64(), cap(*frame_bytes_max), *round, want, table);
        put_frame(out, FrameKind::Welcome, |out| put_payload(out, &wire));
    }

    /// Reads the payload.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        let WelcomeWire(origin, birth, frame_bytes_max, round, want, table) = read_payload("welcome", payload)?;
        let want = match want {
            0 => Want::Clone(table.read()?),
            1 => Want::Resume(table.read()?),
            2 => Want::Later,
            other => return Err(Malformed::Payload("welcome", format!("unknown wish {other}"))),
        };
        let (origin, birth) = (read_origin(origin)?, Time::from_ntp64(birth));
        Ok(Self { origin, birth, frame_bytes_max: frame_bytes_max as usize, round, want })
    }
}

impl Refusal {
    /// Appends the frame.
    pub fn put(&self, out: &mut Vec<u8>) {
        let (code, number, text) = match self {
            Self::Version(version) => (1, *version, ""),
            Self::Region(name) => (2, 0, name.as_str()),
            Self::Superseded(by) => (3, by.bits(), ""),
            Self::Replaced => (4, 0, ""),
            Self::Other(text) => (0, 0, text.as_str()),
        };
        let wire = RefuseWire(code, number, shortened(text));
        put_frame(out, FrameKind::Refuse, |out| put_payload(out, &wire));
    }

    /// Reads the payload. Codes that this build does not know become [`Refusal::Other`].
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        let RefuseWire(code, number, text) = read_payload("refusal", payload)?;
        let text = shortened(text);
        Ok(match code {
            1 => Self::Version(number),
            2 => Self::Region(text.to_owned()),
            3 => Self::Superseded(read_origin(number)?),
            4 => Self::Replaced,
            _ => Self::Other(text.to_owned()),
        })
    }
}

impl Ack {
    /// Appends the frame.
    pub fn put(&self, out: &mut Vec<u8>) {
        let [asked, received, answered] =
            self.echo.map_or([0; 3], |echo| [echo.asked, echo.received, echo.answered].map(Time::ntp64));
        let row = self.seen.as_ref().map_or_else(Row::default, Row::of);
        let deaf = self.deaf.iter().map(|region| region.number()).collect();
        let wire = AckWire(self.sequence, self.held, asked, received, answered, row, deaf);
        put_frame(out, FrameKind::Ack, |out| put_payload(out, &wire));
    }

    /// Reads the payload.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn read(payload: &[u8]) -> Result<Self, Malformed> {
        let AckWire(sequence, held, asked, received, answered, row, deaf) = read_payload("acknowledgement", payload)?;
        let [asked, received, answered] = [asked, received, answered].map(Time::from_ntp64);
        let echo = (asked != Time::ZERO).then_some(Echo { asked, received, answered });
        let deaf =
            deaf.into_iter().map(|id| RegionId::new(id).map_err(|_| Malformed::Region)).collect::<Result<_, _>>()?;
        Ok(Self { sequence, held, echo, seen: row.read()?, deaf })
    }
}

/// Appends a request for another welcome.
pub(crate) fn put_ask(out: &mut Vec<u8>) {
    put_frame(out, FrameKind::Ask, |_| ());
}

/// Appends the announcement of a clean end.
pub fn put_bye(out: &mut Vec<u8>) {
    put_frame(out, FrameKind::Bye, |_| ());
}

/// The size of the length field of a frame.
pub(super) const LENGTH_BYTES: usize = 4;

fn cap(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// Truncates a text to the limit, between characters.
fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(REASON_BYTES_MAX)]
}

#[cfg(test)]
#[path = "frame_tests.rs"]
mod tests;

//! A stream: one connection that carries the items of a feed from one store to another.
//!
//! The state machines [`Sender`] and [`Receiver`] exchange messages (`frame`) that carry records (`batch`, `body`),
//! `seen` (`row`), `checksums` and requests (`lack`); `schedule` decides when a sender sends, and `pace` limits how
//! fast. `ends` drives them: it decides in which order an end takes in frames, handles events, moves records and
//! answers. Published messages travel in a `parcel`, according to the receiver's `interest`, and wait in a `backlog`.
//! `overtaking` lets small records pass a large one, whose fragments leave within an `allowance`. `silence` decides
//! when an end gives its peer up. `surge` decides when several threads fill a batch, each a `section` of it (`filling`).
//! `sections` has several apply them. `ages` measures how late records arrive. `inbox` divides bytes into frames.

mod ages;
mod allowance;
mod backlog;
mod batch;
mod body;
mod checksums;
mod codec;
mod ends;
mod filling;
mod frame;
mod inbox;
mod interest;
mod lack;
mod overtaking;
mod pace;
mod parcel;
mod receiver;
mod row;
mod schedule;
#[cfg(test)]
mod schedule_tests;
mod section;
mod sections;
#[cfg(test)]
mod sections_tests;
mod sender;
mod sender_options;
mod silence;
mod surge;

pub(crate) use backlog::Backlog;
pub(crate) use batch::Extras;
pub use batch::{Batch, Envelope, Packed, Packer, Unpacker};
pub use body::{BodyError, BodyWriter, Items, Layout, TimeRange};
pub use checksums::Audit;
pub use ends::{Next, ReceivingEnd, SendingEnd, Sink, Source, StreamEnd};
pub use frame::{Ack, Echo, FrameKind, Hello, Malformed, Refusal, Want, Welcome, put_bye};
pub use inbox::Inbox;
pub use interest::Interest;
pub use lack::Lack;
pub use parcel::{Message, Parcel};
pub use receiver::{Applied, Authority, Receiver, ReceiverEvent, ReceiverOptions, Vouched};
pub use row::SeenRow;
pub use schedule::next_stretch;
pub use section::{OpenSection, Section};
pub use sender::{Phase, Sender, SenderEvent};
pub use sender_options::SenderOptions;

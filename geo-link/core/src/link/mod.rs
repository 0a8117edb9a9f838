//! A link: the streams from one region to another.
//!
//! A link A -> B carries the writes of region A to region B. All streams of one store share [`Links`]: `admission`
//! (which peers may speak for a region), `refill` (how an empty region gets its data), `owed` (what a clone may have
//! left out), `relay` (which regions must be relayed), `precedence` (which go first after a long cut), `replicated`
//! (how much of a report would outlast a failover) and `lag`.
//! `outgoing` and `incoming` connect the two ends of a stream to a store, and `entitlement` checks what a peer says.
//! [`Split`] distributes a stream among several slot owners. [`Auditor`] compares the data of two regions.
//! [`Departures`] holds published messages until their stream may carry them.

mod admission;
mod audit;
mod departures;
mod entitlement;
mod incoming;
mod lag;
mod links;
mod outgoing;
mod owed;
mod precedence;
mod refill;
mod relay;
mod replicated;
mod split;
mod unwanted;

pub use admission::{LinkId, check_version};
pub use audit::{Auditor, Checksums, audit_is_conclusive, next_audit};
pub use departures::{Behind, Departures};
pub use entitlement::check_own;
pub use incoming::{CloneProgress, Incoming};
pub use links::{Displaced, Links, LinksEvent, Welcomed};
pub use outgoing::{fill, handle_sender_event};
pub use refill::{RefillOptions, Wish};
pub use split::{Branch, BranchEnd, BranchId, Owner, Owners, Split, SplitEvent, SplitOptions};

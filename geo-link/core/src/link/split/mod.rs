//! Splits an incoming stream by slot owner. Used by gateways that are separate processes.
//!
//! A stream comes from one primary of another region, with records of all slots that it owns there. In this region
//! those slots have other owners. So an admitted stream has one *branch* to each primary of this region ([`Branch`]): a
//! separate stream on which the gateway speaks in the name of the remote primary, and which ends in the owner's store
//! like any other stream.
//!
//! # Guarantees
//! - **The gateway stores nothing.** What it wants of the sender is what the owners want, combined slot by slot. A
//!   batch is acknowledged when every owner that received a part of it has applied that part. If an owner is slow, the
//!   window fills, and the sender's feed is not polled.
//! - **No statement without its items.** A watermark is forwarded to an owner only if everything before it was
//!   forwarded. If something was not, because a branch failed, slots moved, or an owner is unavailable, nothing more of
//!   this *round* is forwarded to that owner. When the owner has said what it wants, the sender is welcomed again and
//!   starts another round with a new feed.
//! - **A round covers what all owners lack at its start.** What an owner asked for in the last round has been sent
//!   since. So when one owner says again what it wants, the others are asked as well, with a short time to answer. A
//!   round then transfers only what is missing, not what arrived since the previous round.
//! - **Unavailable owners delay no other.** Their slots count as seen in the meantime, so that the sender does not scan
//!   them unnecessarily.
//! - **A message overtakes no write.** One owner gets it, and passes it to all nodes, when every owner has applied its
//!   parts of the batches before it. So messages do wait, for a bounded time, for an owner that is unavailable, that
//!   wants nothing yet, or that does not own all the slots that this gateway's map gives it.
//!
//! A [section](crate::stream::Section) goes to the owners of its slots unopened. So the gateway's work for a very busy
//! stream is little more than TLS.
//!
//! The sender may speak only for the region in its certificate. The owners check its statements about origins, since
//! they hold this region's knowledge.
//!
//! # How to use it
//! A [`Split`] exists for as long as one incoming connection. The shell owns the connections: one to the sender, and
//! one to the owner of each branch. In each turn it does the following:
//!
//! 1. Call [`arrange`](Split::arrange) if the owners have changed.
//! 2. Pass frames of owners to [`handle_branch_frame`](Split::handle_branch_frame); then call
//!    [`work_branch`](Split::work_branch) for each branch, [`poll_dial`](Split::poll_dial) and
//!    [`begin_round`](Split::begin_round).
//! 3. Call [`poll_event`](Split::poll_event) and [`poll_batch`](Split::poll_batch), with step 2 again after each batch.
//!    Pass the sender's next frame to [`handle_frame`](Split::handle_frame) as long as
//!    [`wants_frames`](Split::wants_frames) returns true.
//! 4. Call [`forward_parcel`](Split::forward_parcel), with step 2 again while it returns true.
//! 5. Call [`handle_timeout`](Split::handle_timeout), poll events again, and call
//!    [`poll_transmit`](Split::poll_transmit) and, for each branch,
//!    [`poll_branch_transmit`](Split::poll_branch_transmit).
//! 6. Sleep until [`poll_timeout`](Split::poll_timeout).

mod branch;
mod owners;
mod stream;

pub use branch::{Branch, BranchEnd, BranchId};
pub use owners::{Owner, Owners};
pub use stream::{Split, SplitEvent, SplitOptions};

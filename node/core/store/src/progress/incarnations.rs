//! Incarnations that are over, and when to forget them.
//!
//! Each restart and each failover begins a new incarnation, with its own origin. The entry of an origin in `seen` is
//! needed as long as some region may lack a record of it. After that the entry only costs: memory, time in every scan
//! for orphans, and space in every message that carries `seen`. A region also has only 1,023 numbers for its
//! incarnations, so numbers have to become free again. This module decides when.
//!
//! # The rule
//! `seen` has a [base](super::seen): every record that *any* origin stamped at or before the base has arrived here, or
//! a record that replaced it. When the base passes the last stamp of an incarnation that is over, that incarnation
//! leaves the list. The base may rise to a time `t` when two conditions hold:
//!
//! 1. *No stamp at or under `t` will be issued again.* `t` is a frontier, less [`Forgetting::after`]. The frontier lies
//!    under the watermark of every speaker, and an incarnation is born above the stamps of the one before. The
//!    primaries of one region do not compare their clocks, so the birth of a new shard may lie a little under the
//!    watermark of another one; `after` is longer than that difference.
//! 2. *Everything under `t` has arrived.* The frontier alone does not show that. A record of an incarnation that was
//!    cut short may have arrived in one region ahead of a watermark that never came; that region sends the record to
//!    the others when it learns that the incarnation is over. So there is a *round*. It begins when every speaker has
//!    reported that it has seen every other speaker, and therefore knows which incarnations are over. The round notes
//!    the watermark in each report. A feed emits a watermark only after it has sent all that its node has of
//!    incarnations that are over. So once a later watermark has arrived here from every speaker, everything has arrived
//!    that any of them had. Once every speaker reports a later watermark of this node, they all have everything that
//!    was here. Then the round is complete, and the base may rise to the frontier at which the round began.
//!
//! The same holds for records that arrive with a moving slot or a scan: both state only watermarks of the source that
//! were complete before they began.
//!
//! # How many incarnations stay listed
//! The base rises only when more than [`Forgetting::incarnations_max`] ended incarnations are listed, and only so far
//! that [`Forgetting::incarnations_kept`] of them remain. So a region that restarts now and then never has a base, and
//! does not mention one to peers that do not support it. And a node that was cut off from its own cluster has that long
//! to return and deliver the records that only it has.
//!
//! # What remains of a forgotten incarnation
//! - Its records, with their stamps. A new incarnation with the same number is born above the base, so no stamp is
//!   issued twice.
//! - One time per slot: the latest record of all forgotten incarnations. It is kept in `heard` under an origin that no
//!   record uses (`Stripe::rest`). A consumer whose base is below that time, such as a replica or a region that was
//!   away for long, may lack such a record. It gets a scan of the slot.
//!
//! # When the base goes back
//! It is always safe to claim less than has arrived; the cost is extra scans. Two events lower the base: a region is
//! added, since it may have records of an earlier membership that were never sent
//! ([`Matrix::set_member`](super::Matrix::set_member)); and an incarnation is born under the base, as after
//! restamping. If a region is cut off for long while others restart, no round completes. Then the oldest incarnations
//! beyond [`Forgetting::incarnations_bound`] are removed from the list without a rise of the base.
//!
//! Nodes learn of an added region one after the other. So for a while a node takes no base from others, and its feeds
//! ignore that of their consumers.
//!
//! # Rejected alternatives
//! - Treat an unlisted origin as seen up to zero: everything that it ever wrote would be sent again.
//! - Raise the base as soon as all reports of an incarnation agree: equal reports say nothing about records that
//!   arrived ahead of them, and reports of several primaries are about different slots.
//! - Keep the base as late as possible: it would differ between regions at every moment, and every reconnect would look
//!   like missing records.

use std::time::Duration;

/// How many ended incarnations stay listed, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forgetting {
    /// How far the base stays behind the frontier: longer than the clocks of one region may differ.
    pub after: Duration,
    /// The base rises when more ended incarnations than this are listed.
    pub incarnations_max: usize,
    /// The number of ended incarnations that stay listed after the base has risen.
    pub incarnations_kept: usize,
    /// If more ended incarnations than this are listed, the oldest are removed, whatever other regions have seen. Their
    /// records are then scanned for again.
    pub incarnations_bound: usize,
    /// Whether the base waits for a round. Tests switch this off to show why the round is necessary.
    pub waits_for_round: bool,
}

impl Forgetting {
    /// The values for production. The longest possible list fits into a message: see `ORIGINS_MAX` of the links.
    pub const DEFAULT: Self = Self {
        after: Duration::from_secs(2),
        incarnations_max: 32,
        incarnations_kept: 16,
        incarnations_bound: 128,
        waits_for_round: true,
    };
}

//! Time in Meridian: stamps, origins, and the hybrid logical clock that issues them.
//!
//! Regions resolve conflicts by one rule: of two writes to a key, the one with the greater [`Stamp`] wins. So a stamp
//! has to match what people mean by "last", has to be issued without asking another node, and must never be issued
//! twice. This crate ensures that on machines whose clocks drift, jump and go back.
//!
//! # Why a hybrid logical clock
//! Wall time alone matches what people expect, until a clock goes back or two writes fall on the same tick. Then a
//! later write loses against the value that it was meant to replace. A logical counter alone avoids that, but its
//! "last" has nothing to do with time: a region with many writes would win over a region with few. The [`Hlc`] follows
//! wall time where it can, and counts up where it cannot. Its time is above all times issued or seen on this node, and
//! differs from true time by no more than the skew of the clocks.
//!
//! Vector clocks could tell which writes are concurrent, but nothing here could use that knowledge, since a register
//! keeps one value. They would also cost bytes for each region, in every entry and in every record on each link.
//!
//! # Why ten bytes
//! Every entry and every record has a stamp. The eight bytes of [`Time`] give a resolution below a nanosecond until
//! 2106. The two bytes of [`Origin`] break ties, and name the *incarnation* of the region that issued the stamp, which
//! is the key of `seen` vectors. A 16-byte id, as uhlc has it, would more than double the size without more
//! information.
//!
//! # What can go wrong, and the protection against it
//! - **The clock drifts.** [`Anchor`] checks the counter against the system clock every second and slews.
//! - **The clock is set ahead.** This clock follows. Stamps of such a node may lie too far ahead for its peers. Their
//!   links then hold ([`too_far_ahead`]), since otherwise every later write would lose, and resume when the clocks
//!   agree.
//! - **The clock is set back.** Wall time slows down instead of going back, unless the step is very large. Stamps never
//!   go back at all.
//! - **A node's clock is simply wrong.** Links and neighbours measure it ([`Skew`]), and a node that is
//!   [outvoted](is_outvoted) accepts no more writes.
//! - **The machine sleeps**, or is restored from a snapshot, and the counter stands still or restarts.
//!   [`OsClock::keep_up`] adds the missed time to monotonic time, so that leases and timeouts last no longer here than
//!   elsewhere.
//! - **The process restarts**, perhaps on a clock that went back in the meantime. It starts above the persisted
//!   [`HighWater`] mark.
//! - **A replica is promoted** that has not seen all writes of the former primary. It starts at [`promotion_start`],
//!   above every stamp that the former primary can have issued.
//! - **Issued writes are lost**, by an empty restart or by a failover to a replica that lags. The region then takes the
//!   next [`Incarnation`]. Stamps of the former incarnation belong to another origin, whose records can be requested
//!   again.
//!
//! # Modules
//! Pure, with time as an argument:
//! - `stamp` and `time`: the types
//! - `hlc`: issues stamps
//! - `anchor`: wall time from a counter
//! - `uptime`: time that a counter has missed
//! - `high_water`: state that survives a restart
//! - `skew`: the offset of a peer's clock
//! - [`limits`]: every limit, and the reason for its value
//!
//! Only `os` reads the clocks of the machine, and only the shells use it. A shell is code that does I/O, around a pure
//! core.
//!
//! A stamp is made in three steps: [`OsClock::now`] once per turn of a worker's loop, [`Hlc::issue`] under the lock of
//! a stripe, and [`HighWater::is_covered`] before the stamp leaves the node.

mod anchor;
mod high_water;
mod hlc;
pub mod limits;
mod os;
mod skew;
mod stamp;
mod time;
mod uptime;

pub use anchor::{Anchor, Correction, Jumps, Reading};
pub use high_water::{HighWater, State, StateError, promotion_start};
pub use hlc::Hlc;
pub use os::OsClock;
pub use skew::{Estimate, Exchange, ExchangeError, Skew, is_outvoted, too_far_ahead};
pub use stamp::{Incarnation, InvalidRegionId, Origin, ParseStampError, RegionId, Stamp};
pub use time::{Now, Offset, Time};

//! A simulated WAN on one machine: the network between regions, with delay, jitter, rate limits, loss and cuts.
//!
//! Regions on one machine, in a lab or in a test, reach one another within microseconds and never lose contact. A
//! geo-replicated system has to prove how it behaves when neither is true. So every connection between two regions goes
//! through this crate, which delays each byte according to the distance, and breaks links on request. It does not
//! interpret the data.
//!
//! # Structure
//! There is one *line* per ordered pair of regions, shared by all connections that cross it. All data from us-east to
//! eu-west waits in one queue, shares one rate, and is cut by one switch. The opposite direction has its own line.
//!
//! - [`model`] is the WAN as a state machine: time and seed are arguments, output is polled. Simulations run it in
//!   virtual time.
//! - `Wan` runs the model between real sockets, with routes that listen in one region and reach a target in another,
//!   and with an HTTP control API. It needs the feature `proxy`, which is on by default. Without it, tokio and axum are
//!   not compiled, and the rest of the crate reads no clock.
//! - [`topology`] defines the topology file, [`presets`] the named distances, and [`limits`] all limits.
//!
//! # What the user of a connection sees
//! A TCP connection with the guarantees of TCP: bytes arrive in order, once, or not at all.
//!
//! - Delay and jitter: every byte arrives that much later, never earlier. A handshake takes its round trip before any
//!   data flows.
//! - Rate: it is shared by the connections. Beyond 100 ms of queue the sender is not read from.
//! - Loss: only the affected connection stalls, for one round trip within a stream, or for a round trip and 200 ms
//!   after a lone message.
//! - `blackhole`: nothing arrives from this moment on, including data in flight. After the cut all of it arrives, the
//!   first bytes within 1 s and a round trip. A connection with unacknowledged data is reset after about 15 minutes,
//!   and a handshake is abandoned after 127 s.
//! - `reset`: connections are reset at once, on both ends, and new ones as soon as they are made.
//!
//! # Problems of other designs
//! - With a proxy and a rate per connection, ten connections are ten times as fast.
//! - A limit on reads in flight, instead of bytes, throttles small writes to a fraction of the line's rate.
//! - A kernel queue (netem) needs privileges and modules that test machines lack, and silently drops what exceeds it.
//! - Tokio's timers round up to whole milliseconds.
//! - A proxy that accepts and forwards at once makes handshakes free, although they are expensive on a WAN.
//!
//! # Deliberately left out
//! UDP, reordering visible to a user of TCP, packet headers, congestion windows and slow start. Acknowledgements are
//! not separate traffic either: a cut of one direction does not stop data in the other.

pub mod limits;
pub mod model;
#[cfg(feature = "proxy")]
mod ports;
pub mod presets;
#[cfg(feature = "proxy")]
mod proxy;
pub mod topology;

#[cfg(feature = "proxy")]
pub use ports::free_address;
#[cfg(feature = "proxy")]
pub use proxy::{BoundRoute, StartError, Wan};

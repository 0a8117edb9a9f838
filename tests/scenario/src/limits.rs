//! The limits of scenarios, each with its policy.

use std::{ops::RangeInclusive, time::Duration};

use config::Size;

/// Clients in each region. Policy: the file is refused.
pub const CLIENTS: RangeInclusive<u16> = 1..=64;

/// Keys of a scenario. At the end all keys are read in all regions. Policy: the file is refused.
pub const KEYS: RangeInclusive<u32> = 1..=100_000;

/// Operations per second in each region. Policy: the file is refused.
pub const RATE: RangeInclusive<u32> = 1..=20_000;

/// The length of the load, and the time of the last event. The whole history is kept in memory. Policy: the file is
/// refused.
pub const DURATION: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(24 * 3_600);

/// The size of a value. The smallest size has room for the name of its writer. Policy: the file is refused.
pub const VALUE_SIZE: RangeInclusive<Size> = Size::bytes(96)..=Size::mib(1);

/// How many times faster than written a scenario may run. Policy: the file is refused.
pub const SPEED: RangeInclusive<u32> = 1..=1_000;

/// Operations that one run records. Policy: the load ends early, and the verdict says so.
pub const OPERATIONS_MAX: usize = 2_000_000;

/// How long after its expiry a value may still be read, because a read was on its way or a clock was slewed. Policy:
/// oracles do not report it.
pub const EXPIRY_SLACK: Duration = Duration::from_millis(250);

/// Violations of one promise that a verdict lists. Policy: the verdict says how many more there are.
pub const VIOLATIONS_SHOWN: usize = 3;

/// The time to live of sessions. Policy: the file is refused.
pub const SESSION: RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(60);

/// The time to live that sessions get when the load ends: longer than any comparison takes.
pub const SESSION_AT_END: Duration = Duration::from_secs(3_600);

/// Bystanders that one client writes. At the end all are read on all nodes. Policy: it writes no more.
pub const BYSTANDERS_MAX: u32 = 200;

/// Slots that have bystanders, so that each has several, however many keys there are. Policy: the others have none.
pub const BYSTANDER_SLOTS_MAX: u32 = 64;

/// Changes that one client makes to the collections of all regions. The oracle compares each with all others. Policy:
/// it only reads them from then on. It makes as many steps with streams and with fields, and then no more.
pub const CHANGES_MAX: u32 = 500;

/// Steps of one client with patterns. Each has a register of its own in a HyperLogLog. Policy: it makes no more.
pub const PATTERN_STEPS_MAX: u32 = 256;

/// Flushes that one client sends. Each is an operation on every key. Policy: it sends no more.
pub const FLUSHES_MAX: u32 = 2;

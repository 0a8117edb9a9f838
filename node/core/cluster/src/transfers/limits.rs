//! The time limits of slot transfers.

use std::time::Duration;

/// How long a target that has taken slots waits for a connected replica that does not have them yet, if another replica
/// has. After that the target confirms the move without this replica. If the owner has a new primary, which does not
/// serve the slots, the target waits this long for any replica at all.
pub(super) const REPLICAS_MAX: Duration = Duration::from_millis(500);

/// How long a primary expects its replicas back after the last of them was connected. Until then it takes no slots, and
/// confirms none that no replica has. After that it acts like a primary without replicas until one connects again. A
/// node that restarts is back much sooner.
pub(super) const REPLICAS_AWAY_MAX: Duration = Duration::from_secs(30);

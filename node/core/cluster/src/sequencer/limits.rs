//! The time limits of a sequencer.

use std::time::Duration;

/// How long it may take to agree on a change of the cluster map.
pub const CHANGE_MAX: Duration = Duration::from_secs(10);

/// How long a primary that has to hand over waits for its replica to connect, before any client has to wait. Policy: it
/// refuses.
pub const FOLLOWER_MAX: Duration = Duration::from_secs(1);

/// How long a primary that hands over waits for running requests, while other clients wait. Policy: it stays primary.
pub(super) const QUIET_MAX: Duration = Duration::from_secs(1);

/// How long a primary that hands over waits for its replica to catch up, while clients wait. Policy: it stays primary.
pub const HAND_OVER_MAX: Duration = Duration::from_millis(500);

/// How long a primary that has resigned waits for its successor. Policy: it withdraws the resignation.
pub const SUCCESSION_MAX: Duration = Duration::from_secs(2);

/// How long a move may hold its slots before they are given to the target. The records that the target lacks must
/// arrive within this time. Otherwise requests continue here, and the move tries again. Writes may wait for 10 ms in
/// total; the rest is for the message that gives the slots.
pub const HOLD_BUDGET: Duration = Duration::from_millis(7);

/// How long a move may hold its slots at most, if the target is too busy to receive everything sooner. A process that
/// shares a core with several others answers only after some hundred milliseconds. Clients notice a hold of this
/// length, but a busy node is slower for them as long as it keeps the slots.
pub(super) const HOLD_BUDGET_MAX: Duration = Duration::from_millis(500);

/// The pause after a hold, or a rehearsal of it, that took too long. It doubles from the first value up to the second.
/// A disturbance, such as another process on the same core, is over by then or lasts longer.
pub(super) const MOVE_REST: (Duration, Duration) = (Duration::from_millis(5), Duration::from_millis(160));

/// How often slots are held or rehearsed while they are prepared. Policy: the preparation is undone, so that the move
/// can be stopped.
pub(super) const MOVE_TRIES: usize = 24;

/// The same once that has failed, so that the budget soon grows to what the target needs.
pub(super) const MOVE_TRIES_AGAIN: usize = 4;

/// The pause after slots could not be handed over.
pub(super) const MOVE_PAUSE: Duration = Duration::from_millis(200);

/// How long a target may take to confirm that it takes slots. Policy: the offer is repeated.
pub(super) const GIVE_MAX: Duration = Duration::from_millis(200);

/// The pause before an offer without a clear answer is repeated.
pub(super) const GIVE_PAUSE: Duration = Duration::from_millis(20);

/// How long a node waits until a confirmed slot transfer appears in the cluster map. Policy: it reports the transfer
/// again.
pub(super) const CONFIRMED_MAX: Duration = Duration::from_millis(50);

//! Rules that are broken on purpose, to show that the oracles and invariants can detect it.

use node_store::Sabotage;

/// A rule that the simulation breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Broken {
    // Requests, replicas and slot moves.
    /// A primary answers after its lease has expired.
    ServesAfterLease,
    /// A replica becomes the primary before it has caught up.
    SucceedsTooSoon,
    /// The source of a slot move gives slots before the target has caught up.
    GivesTooSoon,
    /// Slots are read while they are held.
    ReadsHeldSlots,
    /// A replica answers for its shard.
    ReplicaAnswers,
    /// The source of a slot move continues to serve until it gives the slots.
    ServesUntilGiven,
    /// The source of a slot move continues to serve until the map says that it has given the slots.
    ServesWhatItGave,
    /// The target of a slot move serves before it takes the slots.
    TargetServesEarly,
    /// The target of a slot move takes slots that have not arrived completely.
    TakesParts,
    /// The target of a slot move takes slots, and has them confirmed, before its replicas have them.
    MovesWithoutReplicas,
    /// The target of a slot move lets the feed of slots that it has taken begin again.
    FeedsWhatItTook,
    /// The source of a slot move claims not to have given slots that it has given.
    WithdrawsWhatItGave,
    /// A new primary serves slots that its predecessor may have given.
    ServesInDoubt,
    /// A primary hands over although it has taken slots that the map has not confirmed.
    ResignsThoughItTook,
    /// `WAIT` does not wait for a replica.
    WaitsForNobody,
    /// `WAIT` confirms writes after the lease has expired.
    ConfirmsAfterLease,
    /// `WAIT` confirms writes while the node has slots that the map has not confirmed.
    ConfirmsTooSoon,

    // Records and links.
    /// `REGION AWAIT` does not wait.
    AwaitsNothing,
    /// `REGION WAIT` does not wait.
    WaitsForNoRegion,
    /// A region applies the changes of others item by item.
    SplitsTransactions,
    /// `FLUSHDB` ends all databases.
    FlushesAllDatabases,
    /// `CACHE SET` ignores its token.
    FillsWithoutToken,
    /// Nodes have no rules for prefixes.
    IgnoresReach,
    /// A lone node starts empty in spite of the snapshot of its clean stop.
    LoadsNoSnapshot,
    /// A node of a cluster takes any snapshot for that of its clean stop.
    TrustsOldSnapshots,
    /// A new primary goes on waiting for a copy of its slots, and so writes no snapshot.
    PrimaryAwaitsCopy,
    /// New expiries do not reach other regions.
    LosesExpiries,
    /// A primary forgets stamps at once, and does not count that as early.
    FrontierRunsAhead,
    /// The target of a slot move loses some of the records that it receives.
    MoveLosesRecords,
    /// A record that arrives always wins, whatever its stamp.
    ArrivalDecides,
    /// Removing members of a hash deletes it.
    RemovalDeletes,
    /// Only a part of a value arrives.
    TornValues,
    /// Some records and pieces are dropped, but counted as seen.
    LosesRecords,
    /// A primary assigns stamps by its wall clock alone.
    StampsByTheWall,
    /// Lag is reported as if no record were missing.
    ReportsNoLag,
    /// A flush reaches only one stripe of a node.
    FlushesOneStripe,
    /// A flush does not reach other regions.
    FlushStaysHome,
    /// Claims in a repeated batch count as current.
    ReplaysClaimMore,
    /// A replica that drops slots, or has yet to drop them, is still fed as if it kept them.
    FeedsDroppedSlots,
    /// A replica loses some of the records that it receives.
    ReplicaLosesRecords,
    /// A node drops slots that have moved away before it gives them up.
    DropsBeforeGivingUp,
    /// A removed region still holds back the frontier.
    WaitsForTheRemoved,
    /// A sender ignores its window.
    NoWindow,
    /// A watermark counts for all slots of its receiver, and not only for those that its origin claims.
    WatermarkOfAll,
    /// A primary assumes that the other regions have all its data.
    AssumesSeen,
    /// Other regions do not learn that slots have new owners.
    OwnersNeverEnd,
    /// A primary does not relay the records of a region that its peer cannot hear.
    RelaysNothing,
    /// A primary sends watermarks beyond its lease, and while another node takes its slots over.
    PromisesWithoutLease,
    /// A successor stamps by its own clock, whatever its predecessor has promised.
    IgnoresPromises,

    // Shortages of memory. The store itself breaks these.
    /// What is forgotten early puts all keys of its slot in doubt.
    DoubtsSlot,
    /// A write to an evicted collection ends it in all regions.
    EndsDropped,
    /// A full region passes over additions, and counts them as seen.
    SkipsAdditions,

    // The leader, its reports and leases.
    /// The voters elect their first leader, and no other.
    ElectionHangs,
    /// The leader waits only for a tenth of a lease before it replaces a primary.
    NoWaitForLease,
    /// A lease counts from when the reply arrived.
    LeaseFromReply,
    /// A lease is granted while a promotion is pending.
    GrantsWhilePending,
    /// The leader replies without checking that it still leads.
    RepliesUnconfirmed,
    /// The leader replies according to an old map.
    RepliesByOldMap,
    /// A leader that was deposed and elected again does not notice.
    IgnoresTerms,
    /// A command is appended in whatever term the leader is by then.
    ProposesInAnyTerm,
    /// Reports count whenever they were made.
    AnyReportCounts,
    /// A report that arrives after a later one counts.
    OvertakenReportsCount,
    /// A successor takes over although it has started again and is empty.
    SuccessorInAnyRun,

    // Homes.
    /// A home replies before a replica has the write.
    HomeWaitsForNobody,
    /// A home that has started answers before it has heard the other regions.
    HomeServesEmpty,
    /// A new home begins before the last writes of the former one have arrived.
    HomeBeginsEarly,
}

impl Broken {
    /// Returns the rule that stores have to break for this one, if any.
    pub(crate) const fn in_store(self) -> Option<Sabotage> {
        match self {
            Self::DoubtsSlot => Some(Sabotage::DoubtsSlot),
            Self::EndsDropped => Some(Sabotage::EndsDropped),
            Self::SkipsAdditions => Some(Sabotage::SkipsAdditions),
            Self::IgnoresPromises => Some(Sabotage::IgnoresPromises),
            _ => None,
        }
    }
}

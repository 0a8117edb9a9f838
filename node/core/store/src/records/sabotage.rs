//! The rules that tests can break.

/// A rule of the design that a test breaks on purpose, to show that its check detects the violation.
///
/// Compiled in only with the feature `sabotage`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Sabotage {
    /// Records under the floor are accepted.
    NoFloor = 1,
    /// A consumer under the source's floor does not get the slot whole.
    NoReset,
    /// Forgetting early does not raise the floor.
    FreeForget,
    /// Deleting an absent key leaves no tombstone.
    NoDeleteOfAbsent,
    /// A scan sends only records that the source itself stamped.
    OriginScan,
    /// A write leaves the fill tokens of its key valid.
    TokensSurvive,
    /// Records from other nodes leave fills alone.
    FillsIgnoreArrivals,
    /// Records that lose the merge leave fills alone.
    FillsIgnoreLosers,
    /// A slot that arrives whole keeps its fills.
    FillsSurviveResets,
    /// A shipped fill counts from its arrival, not from its miss.
    ShipAsOfArrival,
    /// A tail passes over an overwritten record, and sends the rest of its change.
    SkipOverwritten,
    /// A slot that arrives whole drops all unsent entries under the floor, whatever this node has seen.
    DoubtsAll,
    /// Of two creations of a collection at once, the later replaces the earlier.
    OneCreationWins,
    /// Removing the last member deletes the key.
    EmptyDeletes,
    /// A write to a collection that was dropped here takes it for a new one.
    IgnoresDrop,
    /// Such a write ends what was dropped, in all regions.
    EndsDropped,
    /// What is forgotten early leaves no trace, and puts its whole slot in doubt.
    DoubtsSlot,
    /// It leaves the trace of another name.
    WrongTraces,
    /// A full node drops the additions of other regions, and counts them as seen.
    SkipsAdditions,
    /// The pieces of a replacement are merged as they come.
    NoStaging,
    /// An absent key is taken to lack nothing.
    NoLost,
    /// A whole copy is trusted, whatever its source has seen.
    AnySource,
    /// Changes of a collection are served before its creation has arrived.
    ServesTail,
    /// Forgetting a removed member does not raise the floor of its key.
    NoGone,
    /// Increments are united as if every region had seen them.
    EarlyFold,
    /// A change of another type leaves the older members.
    TwoTypes,
    /// A sender that has dropped a change before sending it says nothing.
    SilentDrop,
    /// A consumer under the floor of a key gets only its changes.
    NoWhole,
    /// A node stamps by its own clock, whatever its predecessor has promised.
    IgnoresPromises,
    /// Patches are folded without waiting for the writes that were concurrent with them.
    FoldsAtOnce,
    /// Traces have no times, as after they have shrunk. That may cost later writes, but breaks no other invariant.
    UntimedTraces,
}

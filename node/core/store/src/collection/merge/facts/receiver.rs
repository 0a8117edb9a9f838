//! Which writes have arrived at the receiver of a piece.

use clock::{Stamp, Time};

use super::Facts;
use crate::{
    collection::head::Head,
    knowledge::Source,
    progress::is_real,
    records::{bit, regions_in},
};

impl Facts<'_> {
    /// Returns whether this write, or what has replaced it, has arrived at the receiver.
    pub(crate) fn has_seen(&self, stamp: Stamp) -> bool {
        self.here.has_seen(self.slot, stamp) || self.is_of_forgotten_incarnation(stamp) || self.is_repeated(stamp)
    }

    /// Returns whether a write may count as seen although it has never come here. Only traces show if it has ended.
    ///
    /// A write stays: a region evicts an addition, forgets that early, and passes on its watermark. A third region has
    /// the member, which would pass for removed here.
    pub(crate) fn may_have_lost(&self, write: Stamp) -> bool {
        let &Self { here, slot, key, .. } = self;
        here.traces(slot).is_some_and(|traces| traces.has_lost(key, write, here.floor_parts(slot).untraced()))
    }

    /// Returns whether a watermark of the stamp's own origin has covered it. Unlike [`has_seen`](Self::has_seen), this
    /// ignores the base, which also covers regions that are unknown here.
    pub(crate) fn has_origin_watermark(&self, stamp: Stamp) -> bool {
        stamp.origin == self.here.origin() || self.here.has_origin_watermark(self.slot, stamp)
    }

    /// Returns whether a watermark of the stamp's region has covered it, from any origin of that region.
    pub(crate) fn has_region_watermark(&self, Stamp { time, origin }: Stamp) -> bool {
        let (here, region) = (self.here, origin.region());
        let is_heir = region == here.origin().region() && self.sender.source == Source::Region;
        is_heir || time <= here.seen().least_of_regions(self.slot, bit(region))
    }

    /// Returns those of some regions that no watermark has covered up to a time, with one bit for each id.
    pub(super) fn without_watermark(&self, regions: u64, time: Time) -> u64 {
        let is_behind = |region: &u64| self.here.seen().least_of_regions(self.slot, *region) < time;
        regions_in(regions).map(bit).filter(is_behind).sum()
    }

    /// Returns whether all that other regions have written up to a time has arrived at the receiver.
    pub(crate) fn has_all_until(&self, time: Time) -> bool {
        time <= self.here.arrived(self.slot)
    }

    /// As [`has_all_until`](Self::has_all_until), without the regions that were just added, unless the source is one.
    pub(crate) fn has_linked_until(&self, time: Time) -> bool {
        let linked = self.here.settings.peers() & !self.here.newcomers();
        let is_linked = self.sender.region.is_some_and(|source| linked & bit(source) != 0);
        self.has_all_until(time) || is_linked && time <= self.here.seen().least_of_regions(self.slot, linked)
    }

    /// Returns the time after which a third region may still bring what is missing; the greatest if none is waited for.
    pub(crate) fn awaited_after(&self) -> Time {
        self.here.awaited_after(self.slot, self.is_overdue)
    }

    /// Returns the floor of the slot if all writes of a piece have arrived before, and else zero. A key that a newcomer
    /// has created does not have that floor itself.
    pub(crate) fn floor_if_repeated(&self, sent: &Head) -> Stamp {
        let sender = self.sender;
        let is_repeated = sender.source == Source::Region
            && sent.latest.iter().chain([sent.top]).all(|stamp| self.has_origin_watermark(stamp))
            && (sender.seen.is_none() || self.overtaken().is_some());
        if is_repeated { self.floor } else { Stamp::ZERO }
    }

    /// Returns whether a write stems from an incarnation that is no longer listed, and a later watermark of its region
    /// has arrived. Usually the base covers such a write, but it is withdrawn while a region joins.
    ///
    /// The source's list counts for its own region, and the receiver's for the others.
    ///
    /// A write stays: a region returns, this node restarts from a snapshot without the base, and the region sends a
    /// member that has ended here. If that passed for news, all older members would be in doubt.
    fn is_of_forgotten_incarnation(&self, stamp @ Stamp { time, origin }: Stamp) -> bool {
        let (&Self { here, slot, .. }, Some(source)) = (self, self.sender.region) else { return false };
        let is_unlisted = if source == origin.region() {
            self.sender.seen.is_some_and(|seen| seen.at(origin) == Time::ZERO)
        } else {
            let is_settled = stamp <= self.gone && !here.has_forgotten_early(slot);
            is_settled && here.seen().at(slot, origin) == Time::ZERO && here.has_had(slot, stamp)
        };
        is_unlisted && time <= here.seen().least_of_regions(slot, bit(origin.region()))
    }

    /// Returns whether a write of either end's region comes in a scan or a whole copy that a later watermark of the
    /// source has overtaken. It has arrived before, even if it is one of the last writes of a failed primary, which no
    /// watermark names.
    fn is_repeated(&self, Stamp { time, origin }: Stamp) -> bool {
        let is_of_ends = |source| [source, self.here.origin().region()].contains(&origin.region());
        (self.sender.is_scanning || self.content.is_whole())
            && self.sender.region.is_some_and(is_of_ends)
            && self.overtaken().is_some_and(|sent| time <= sent)
    }

    /// Returns when the source has said what it has seen, if a later watermark of the source has arrived since.
    fn overtaken(&self) -> Option<Time> {
        let own = self.sender.seen?.iter().filter(|(of, _)| Some(of.region()) == self.sender.region);
        let (origin, sent) = own.filter(|(of, _)| is_real(*of)).max_by_key(|(_, to)| *to)?;
        self.here.has_origin_watermark(self.slot, Stamp { time: sent.next(), origin }).then_some(sent)
    }
}

//! Fill tokens: which reader fills a key, and which ones wait for it.
//!
//! A key has one filler at a time. After its deadline the next reader replaces it, but its token stays valid: if the
//! database is slower than the deadline, the first fill to arrive is still kept. Losing a token is always safe, since
//! its fill is merely not kept. So tokens stay on their node, and keys are told apart by slot and hash alone.
//!
//! # One filler in all regions
//! A region that wants to fill a key sends a *bid*, and waits for the time of the election. By then all earlier bids
//! have arrived, if links are faster than that. The earliest bid wins, and the other regions wait for its shipped fill.
//! A bid that is lost or late costs one more recomputation and nothing else.

use std::{collections::BTreeMap, ops::Bound, task::Waker};

use clock::{RegionId, Stamp, Time};
use node_protocol::slot::Slot;

use crate::{
    limits::{FILL_TOKEN_GRACE, FILL_TOKEN_VISITS, FILL_TOKENS_PER_KEY},
    records::{Address, Expiry, KeyHash},
};

/// The keys of one stripe that are being filled.
#[derive(Debug, Default)]
pub(crate) struct Tokens {
    keys: BTreeMap<Address, Filling>,
    /// The bytes of the keys in bids.
    bid_bytes: usize,
    /// The last key that the sweep has examined.
    hand: Option<Address>,
}

/// The readers of a key that is being filled. Dropping it wakes those that wait.
#[derive(Debug, Default)]
pub(crate) struct Filling {
    /// The valid tokens, the newest last.
    grants: Vec<Grant>,
    /// When the filler may be replaced.
    deadline: Time,
    /// The bid of this region, until it has won or lost.
    bid: Option<Bid>,
    /// The earliest bid of another region.
    rival: Option<Bid>,
    /// The stamp and the key of the last bid of this region, for feeds.
    announced: Option<(Stamp, Box<[u8]>)>,
    /// By client.
    waiting: BTreeMap<u64, Waker>,
}

/// A token that was handed out.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grant {
    pub(crate) token: Stamp,
    pub(crate) missed: Time,
    /// The end of the hold in which the miss lay.
    pub(crate) hold: Option<Expiry>,
}

/// The wish of a region to fill a key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bid {
    pub(crate) stamp: Stamp,
    /// When the election is over.
    pub(crate) decided: Time,
    /// When its fill is overdue.
    pub(crate) deadline: Time,
}

impl Tokens {
    /// The memory of one key, with one token and its share of a half-full node of the tree.
    pub(crate) const KEY_BYTES: usize = 2 * size_of::<(Address, Filling)>() + size_of::<Grant>();

    pub(crate) fn bytes(&self) -> usize {
        self.keys.len() * Self::KEY_BYTES + self.bid_bytes
    }

    pub(crate) fn find(&mut self, at: Address) -> Option<&mut Filling> {
        self.keys.get_mut(&at)
    }

    /// Returns the readers of a key. Voids other keys first while the tokens take more than `bytes_max`.
    pub(crate) fn open(&mut self, at: Address, bytes_max: usize) -> &mut Filling {
        while self.bytes() > bytes_max {
            // The next in the order of slots and hashes is as good as a random one.
            let after = self.keys.range((Bound::Excluded(at), Bound::Unbounded));
            let Some((&other, _)) = after.chain(self.keys.range(..at)).next() else { break };
            self.void(other);
        }
        self.keys.entry(at).or_default()
    }

    /// Records a bid of this region.
    pub(crate) fn bid(&mut self, at: Address, key: &[u8], bid: Bid, bytes_max: usize) {
        let filling = self.open(at, bytes_max);
        filling.bid = Some(bid);
        let former = filling.announced.replace((bid.stamp, key.into()));
        self.bid_bytes = self.bid_bytes + key.len() - former.map_or(0, |(_, key)| key.len());
    }

    /// Returns the key of a bid of this region, unless the bid is over.
    pub(crate) fn announced(&self, at: Address, stamp: Stamp, now: Time) -> Option<&[u8]> {
        let filling = self.keys.get(&at)?;
        let is_open = now < filling.deadline || filling.bid.is_some_and(|bid| now < bid.deadline);
        filling.announced.as_ref().filter(|(bid, _)| is_open && *bid == stamp).map(|(_, key)| &**key)
    }

    /// Stops waiting for the fill of a region.
    pub(crate) fn forget_rival(&mut self, at: Address, region: RegionId) {
        if let Some(filling) = self.find(at)
            && filling.rival.take_if(|rival| rival.stamp.origin.region() == region).is_some()
        {
            filling.wake();
        }
    }

    /// Voids the tokens of a key.
    pub(crate) fn void(&mut self, at: Address) {
        if let Some(filling) = self.keys.remove(&at) {
            self.bid_bytes -= filling.announced.as_ref().map_or(0, |(_, key)| key.len());
        }
    }

    /// Voids the tokens of all keys of a slot.
    pub(crate) fn void_slot(&mut self, slot: Slot) {
        let first = Address { slot, hash: KeyHash::ZERO };
        while let Some((&at, _)) = self.keys.range(first..).next().filter(|(at, _)| at.slot == slot) {
            self.void(at);
        }
    }

    /// Voids some of the tokens that no reader is going to use.
    pub(crate) fn sweep(&mut self, now: Time) {
        let rest = self.keys.range((self.hand.take().map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        let visited: Vec<_> = rest.take(FILL_TOKEN_VISITS).map(|(at, filling)| (*at, filling.end())).collect();
        self.hand = visited.get(FILL_TOKEN_VISITS - 1).map(|(at, _)| *at);
        visited.into_iter().filter(|(_, end)| *end < now).for_each(|(at, _)| self.void(at));
    }
}

impl Filling {
    /// Returns until when a reader here, or a region with an earlier bid, fills the key.
    pub(crate) fn busy_until(&mut self, now: Time) -> Option<Time> {
        if now < self.deadline {
            return Some(self.deadline);
        }
        let is_open = |bid: &Bid| now < bid.deadline;
        let wins = |rival: &Bid| self.bid.filter(is_open).is_none_or(|own| rival.stamp < own.stamp);
        let rival = self.rival.filter(is_open).filter(wins)?;
        self.bid = None;
        Some(rival.deadline)
    }

    /// Returns the bid of this region, until it has won or lost.
    pub(crate) const fn bid(&self) -> Option<Bid> {
        self.bid
    }

    /// Notes the bid of another region, unless an earlier one is open.
    pub(crate) fn note_rival(&mut self, bid: Bid, now: Time) {
        let is_over = |former: Bid| former.deadline <= now || former.stamp.origin.region() == bid.stamp.origin.region();
        if self.rival.is_none_or(|former| is_over(former) || bid.stamp < former.stamp) {
            self.rival = Some(bid);
        }
    }

    /// Wakes a client when the key is filled, or another reader may fill it.
    pub(crate) fn wake_later(&mut self, client: u64, waker: &Waker) {
        self.waiting.insert(client, waker.clone());
    }

    /// Names a reader the filler until `deadline`.
    pub(crate) fn grant(&mut self, grant: Grant, deadline: Time) {
        if self.grants.len() == FILL_TOKENS_PER_KEY {
            self.grants.remove(0);
        }
        self.grants.reserve_exact(1);
        self.grants.push(grant);
        (self.deadline, self.bid) = (deadline, None);
        // Also removes the readers that have left.
        self.wake();
    }

    /// Takes a token back, if it is valid. If it is that of the filler, the next reader takes over at once.
    pub(crate) fn redeem(&mut self, token: Stamp) -> Option<Grant> {
        let place = self.grants.iter().position(|grant| grant.token == token)?;
        if place + 1 == self.grants.len() {
            (self.deadline, self.rival) = (self.grants[place].missed, None);
            self.wake();
        }
        Some(self.grants.remove(place))
    }

    fn end(&self) -> Time {
        let bids = self.bid.iter().chain(&self.rival).map(|bid| bid.deadline);
        bids.fold(self.deadline, Time::max).after(FILL_TOKEN_GRACE)
    }

    fn wake(&mut self) {
        std::mem::take(&mut self.waiting).into_values().for_each(Waker::wake);
    }
}

impl Drop for Filling {
    fn drop(&mut self) {
        self.wake();
    }
}

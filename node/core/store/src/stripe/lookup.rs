//! Reading through the cache: what a reader is told, whether it has to fill the key, and what becomes of its fill.
//!
//! A fill is *fresh* until its soft expiry, and *stale* from then until it expires. One reader of a stale or missing
//! key gets a token. One may get it earlier, by the XFetch rule of Vattani, Chierichetti and Lowenstein: when
//! `now - cost * beta * ln(random) >= soft expiry`, where `cost` is the time that the last fill took.

use std::{task::Waker, time::Duration};

use clock::{Stamp, Time};

use super::{Stripe, fills::earlier};
use crate::{
    fills::tokens::{Bid, Grant, Tokens},
    limits::{FILL_TOKEN_KEYS_MAX, FILL_TOKEN_MEMORY_SHARE},
    memory::{Entry, Handle, HeapFull, Item},
    records::{Address, Expiry, Fill, Terms},
};

/// How a reader asks for a key.
#[derive(Clone, Copy, Debug, Default)]
pub struct Asking {
    /// How long the reader needs to fill at most; `None` leaves it to the key's prefix.
    pub timeout: Option<Duration>,
    /// By how many times the cost of the last fill the reader looks ahead: `-beta * ln(random)`.
    pub lead: f64,
}

/// What a reader is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lookup<'a> {
    /// Whether the key was found.
    pub freshness: Freshness,
    /// `None` for a miss, and for a row that is known not to exist.
    pub value: Option<&'a [u8]>,
    /// The token, if this reader has to fill the key.
    pub token: Option<Stamp>,
}

/// Whether a key was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// It was found.
    Hit,
    /// It was found, past its soft expiry.
    Stale,
    /// It was not found.
    Miss,
}

/// What a filler has computed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Computed<'a> {
    /// `None` if the row does not exist.
    pub value: Option<&'a [u8]>,
    /// The soft expiry.
    pub fresh_until: Option<Expiry>,
    /// For how long it is served as stale after that, in milliseconds.
    pub stale_ms: u64,
}

impl Stripe {
    /// Looks up a key for a reader that can fill it.
    pub fn look_up(&mut self, at: Address, key: &[u8], asking: Asking, now: Time) -> Lookup<'_> {
        let Some(handle) = self.find_cached(at, key, now) else {
            self.note_miss(key);
            let token = self.busy_until(at, key, now, now).is_none().then(|| self.grant(at, key, asking, now));
            return Lookup { freshness: Freshness::Miss, value: None, token };
        };
        self.counters.hits += 1;
        let terms = self.touch(handle, now).terms();
        let is_stale_in = |lead: f64| {
            terms.is_some_and(|terms| {
                let ahead_ms = (f64::from(terms.cost_us) / 1e3 * lead) as u64;
                terms.fresh_until.has_passed(now.unix_ms().saturating_add(ahead_ms))
            })
        };
        let refreshes = is_stale_in(asking.lead) && self.busy_until(at, key, now, Time::MAX).is_none();
        let token = refreshes.then(|| self.grant(at, key, asking, now));
        let is_negative = Entry::at(&self.heap, handle).is_negative();
        let freshness = if is_stale_in(0.0) { Freshness::Stale } else { Freshness::Hit };
        Lookup { freshness, value: (!is_negative).then_some(self.found(handle).value), token }
    }

    /// Returns until when a reader that can wait until `patience` would get neither a value nor a token.
    pub fn awaits_fill(&mut self, at: Address, key: &[u8], now: Time, patience: Time) -> Option<Time> {
        if self.find_cached(at, key, now).is_some() { None } else { self.busy_until(at, key, now, patience) }
    }

    /// Wakes a client when it may not have to [wait](Self::awaits_fill) any more.
    pub fn wake_after_fill(&mut self, at: Address, client: u64, waker: &Waker) {
        if let Some(filling) = self.fills.tokens.find(at) {
            filling.wake_later(client, waker);
        }
    }

    /// Stores what the holder of a token has computed. Returns whether it is kept.
    ///
    /// # Errors
    /// [`HeapFull`]; the token is used up.
    pub fn fill(
        &mut self,
        at: Address,
        key: &[u8],
        token: Stamp,
        computed: Computed<'_>,
        now: Time,
    ) -> Result<bool, HeapFull> {
        let Computed { value, fresh_until, stale_ms } = computed;
        self.drop_flushed(at);
        let expiry = fresh_until.map(|soft| Expiry::at_unix_ms(soft.unix_ms().saturating_add(stale_ms)));
        let grant = self.fills.tokens.find(at).and_then(|filling| filling.redeem(token));
        let expiry = earlier(expiry, grant.and_then(|grant| grant.hold));
        let is_of_use =
            expiry.is_none_or(|expiry| !expiry.has_passed(now.unix_ms())) && !self.has_written_value(at, key, now);
        let Some(Grant { missed, .. }) = grant.filter(|_| is_of_use) else {
            self.counters.fills_refused += 1;
            return Ok(false);
        };
        let terms = Terms {
            missed,
            fresh_until: fresh_until.unwrap_or(Expiry::at_unix_ms(u64::MAX)),
            cost_us: now.since(missed).as_micros().try_into().unwrap_or(u32::MAX),
            is_negative: value.is_none(),
        };
        let fill = Fill { key, stamp: Stamp::ZERO, value: value.unwrap_or_default(), expiry, terms: Some(terms) };
        self.put_fill(at, fill, now).map(|_| true)
    }

    /// Takes back the token of a reader that cannot fill the key. Returns whether it was valid.
    pub fn release_token(&mut self, at: Address, token: Stamp) -> bool {
        self.fills.tokens.find(at).and_then(|filling| filling.redeem(token)).is_some()
    }

    /// Notes that another region wants to fill a key, unless the key has changed since.
    pub(crate) fn accept_bid(&mut self, at: Address, key: &[u8], stamp: Stamp, now: Time) {
        let filled = self.held_fill(at, key).map(|handle| Entry::at(&self.heap, handle).stamp());
        if !self.takes_from_abroad(at, key, stamp) || filled > Some(stamp) || self.last_write(at, key) > stamp.time {
            return;
        }
        let (bid, bytes_max) = (self.new_bid(key, stamp, now), self.token_bytes_max());
        self.fills.tokens.open(at, bytes_max).note_rival(bid, now);
    }

    /// Returns the value or the fill of a key, even a negative one.
    fn find_cached(&mut self, at: Address, key: &[u8], now: Time) -> Option<Handle> {
        self.find_value(at, key, now).or_else(|| self.find_fill(at, key, now))
    }

    /// Returns until when no reader here may fill a key. Begins an election if the key needs one. A reader whose
    /// `patience` ends before the election does may fill at once: it would go to the database in any case.
    fn busy_until(&mut self, at: Address, key: &[u8], now: Time, patience: Time) -> Option<Time> {
        let mut filling = self.fills.tokens.find(at);
        if let Some(until) = filling.as_mut().and_then(|filling| filling.busy_until(now)) {
            return Some(until);
        }
        let own = filling.and_then(|filling| filling.bid());
        if self.prefixes.rule(key).election.is_zero() || !self.settings.has_peers() {
            return None;
        }
        let decided = own.unwrap_or_else(|| self.place_bid(at, key, now)).decided;
        (now < decided && decided <= patience).then_some(decided)
    }

    fn place_bid(&mut self, at: Address, key: &[u8], now: Time) -> Bid {
        let stamp = self.knowledge.hlc.issue(now, self.last_write(at, key));
        let bid = self.new_bid(key, stamp, now);
        self.fills.tokens.bid(at, key, bid, self.token_bytes_max());
        self.append(Item::fill(at.slot, at.hash, stamp));
        bid
    }

    fn new_bid(&self, key: &[u8], stamp: Stamp, now: Time) -> Bid {
        let rule = self.prefixes.rule(key);
        let decided = now.after(rule.election);
        Bid { stamp, decided, deadline: decided.after(rule.fill_timeout) }
    }

    /// Names the reader the filler. Its token is a stamp, so no node ever issues the same one again.
    fn grant(&mut self, at: Address, key: &[u8], asking: Asking, now: Time) -> Stamp {
        self.fills.begin_use();
        let grant =
            Grant { token: self.knowledge.hlc.issue(now, Time::ZERO), missed: now, hold: self.hold(at, key, now) };
        let deadline = now.after(asking.timeout.unwrap_or(self.prefixes.rule(key).fill_timeout));
        self.fills.tokens.open(at, self.token_bytes_max()).grant(grant, deadline);
        self.counters.fill_tokens += 1;
        self.publish();
        grant.token
    }

    /// Returns this stripe's share of the memory for tokens.
    fn token_bytes_max(&self) -> usize {
        let of_memory = Some(self.settings.entries_max() / FILL_TOKEN_MEMORY_SHARE).filter(|bytes| *bytes > 0);
        let of_node = of_memory.unwrap_or(usize::MAX).min(FILL_TOKEN_KEYS_MAX * Tokens::KEY_BYTES);
        self.knowledge.share_of(of_node)
    }
}

//! The store of a node: its stripes, and what concerns all of them at once.

mod disown;
mod flush;
mod guard;
mod held;
mod incarnations;
mod moves;
mod owed;
mod prefetch;
mod progress;
pub(super) mod restamp;
mod returns;
mod room;
mod token;
mod wait;

use std::{
    collections::BTreeMap,
    fmt,
    ops::RangeInclusive,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, TryLockError,
        atomic::{AtomicU16, AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use clock::{Hlc, Incarnation, Now, Origin, RegionId, Stamp, Time};
use foldhash::fast::FixedState;
use node_protocol::slot::{SLOTS, Slot, SlotRange, SlotSet};

pub use self::{
    guard::StripeGuard,
    room::OutOfMemory,
    token::{ParseTokenError, Token},
    wait::{Reached, Wait},
};
pub(crate) use self::{held::HeldStripes, prefetch::prefetch_in};
use super::{
    events::Events,
    eviction::Order,
    memory::{Census, Counters},
    progress::{Claim, Matrix},
    records::{Address, KeyHash, Ledger, Prefixes, Reach, Rule, bit},
    settings::Settings,
    stripe::{Shared, Stripe},
    tracking::{Listener, Listening},
    waiters::Waiters,
};
use crate::{cpu::Apart, crew::Crew, limits::STRIPES_MAX, prefix_map::PrefixMap, stripe_set::StripeSet};

/// Options for building a store.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// The origin that stamps local writes.
    pub origin: Origin,
    /// The persisted high-water mark: no stamp is issued at or below this time.
    pub start: Time,
    /// Other regions whose progress counts for the frontier.
    pub peers: Vec<clock::RegionId>,
    /// Number of stripes, a power of two, at most [`STRIPES_MAX`].
    pub stripes: usize,
    /// Number of changes that the log keeps, over all stripes.
    pub log_records: usize,
    /// Seeds the hash of keys. It is random, so that an attacker cannot choose keys that collide.
    pub hash_seed: u64,
}

/// All slots of a node, in stripes. See the module documentation.
pub struct Store {
    stripes: Box<[StripeLock]>,
    /// The length of the log of each stripe.
    pub(super) appended: Vec<Arc<Apart<AtomicU64>>>,
    /// Slots per stripe, as a power of two.
    shift: u32,
    hasher: FixedState,
    pub(super) settings: Arc<Settings>,
    ledger: Arc<Ledger>,
    order: Arc<Order>,
    listening: Arc<Listening>,
    events: Arc<Events>,
    waiters: Arc<Waiters>,
    /// As in the stripes, for callers that may hold some.
    prefixes: RwLock<Arc<Prefixes>>,
    matrix: Mutex<Arc<Matrix>>,
    /// The bits of the origin that stamps local writes.
    origin: AtomicU16,
    /// The slots that this node owns if its region has several nodes, and the epoch of the map that says so.
    owned: Mutex<Owned>,
    /// How often the owned slots have changed. It rises before their data is dropped, so it can be read under the lock
    /// of a stripe alone.
    pub(super) owned_changes: AtomicU64,
    /// The primary before this one, and how far its feed had come.
    predecessor: Mutex<Option<Stamp>>,
    /// What waits have to know of the slots that have left or come.
    moves: Mutex<moves::Moves>,
    /// See [`Store::owed`].
    owed: Mutex<Arc<SlotSet>>,
    /// How often the owned slots and the speakers had changed when the stripes last learned of that.
    stripes_told: AtomicU64,
    /// The result of the last call of [`Store::covers`].
    covers: Mutex<Arc<Covers>>,
    /// See [`Store::spans`].
    spans: Apart<AtomicU64>,
    /// The stripe at which eviction continues.
    evict_hand: Apart<AtomicUsize>,
    wake: RwLock<Vec<Box<dyn Fn() + Send + Sync>>>,
    crew: OnceLock<Box<dyn Crew>>,
}

/// A lock begins a cache line, which it shares with the fields that every command writes. The numbers count the threads
/// that have had to wait for it, and those of them that have got it.
#[repr(C, align(128))]
struct StripeLock(Mutex<Stripe>, [AtomicU64; 2]);

impl StripeLock {
    #[cold]
    fn wait(&self) -> MutexGuard<'_, Stripe> {
        let Self(mutex, [arrived, served]) = self;
        arrived.fetch_add(1, Relaxed);
        // A connection catches the panic of its command. Every change to a stripe is complete before anything can
        // panic, so the stripe is still consistent.
        let stripe = mutex.lock().unwrap_or_else(PoisonError::into_inner);
        served.fetch_add(1, Relaxed);
        stripe
    }
}

/// For each origin, the slots in which statements about it are meaningful. Valid until the speakers or the owned slots
/// change.
#[derive(Debug, Default)]
struct Covers {
    changes: u64,
    owned: Option<Arc<SlotSet>>,
    /// The origins that speak.
    live: BTreeMap<Origin, SlotSet>,
    /// For those of other regions, the slots that they do not claim, if there are any.
    unclaimed: BTreeMap<Origin, SlotSet>,
    /// The slots for all other origins.
    silent: SlotSet,
}

/// Returns whether both are the same allocation.
pub(super) fn same(one: Option<&Arc<SlotSet>>, other: Option<&Arc<SlotSet>>) -> bool {
    one.map(Arc::as_ptr) == other.map(Arc::as_ptr)
}

/// The slots that a node owns; `None` means all.
#[derive(Clone, Debug, Default)]
struct Owned {
    slots: Option<Arc<SlotSet>>,
    epoch: u64,
}

impl Store {
    /// Creates an empty store.
    ///
    /// # Panics
    /// If `options.stripes` is not a power of two up to [`STRIPES_MAX`].
    pub fn new(options: &StoreOptions) -> Self {
        assert!(options.stripes.is_power_of_two() && options.stripes <= STRIPES_MAX, "stripes must be 1, 2, 4 .. 256");
        let (settings, ledger, listening, events, waiters) = Default::default();
        let order = Arc::new(Order::new(options.stripes));
        let shared = Shared {
            hasher: FixedState::with_seed(options.hash_seed),
            settings,
            ledger,
            order,
            listening,
            events,
            waiters,
        };
        let width = SLOTS / options.stripes as u16;
        let stripe = |index: u16| {
            let slots =
                SlotRange::new(index * width..(index + 1) * width).expect("the stripes divide the slots evenly");
            let hlc = Hlc::new(options.origin, options.start);
            Stripe::new(slots, hlc, options.log_records / options.stripes, shared.clone())
        };
        let stripes: Vec<_> = (0..options.stripes as u16).map(stripe).collect();
        let matrix = Matrix::new(options.origin, options.start, options.peers.iter().copied());
        let Shared { hasher, settings, ledger, order, listening, events, waiters } = shared;
        settings.set_peers(matrix.peers());
        Self {
            appended: stripes.iter().map(|stripe| stripe.appended.clone()).collect(),
            stripes: stripes.into_iter().map(|stripe| StripeLock(Mutex::new(stripe), Default::default())).collect(),
            shift: width.trailing_zeros(),
            hasher,
            settings,
            ledger,
            order,
            listening,
            events,
            waiters,
            prefixes: RwLock::default(),
            matrix: Mutex::new(Arc::new(matrix)),
            origin: AtomicU16::new(options.origin.bits()),
            owned: Mutex::default(),
            owned_changes: AtomicU64::new(0),
            predecessor: Mutex::default(),
            moves: Mutex::default(),
            owed: Mutex::default(),
            stripes_told: AtomicU64::new(0),
            covers: Mutex::default(),
            spans: Apart::default(),
            evict_hand: Apart::default(),
            wake: RwLock::default(),
            crew: OnceLock::new(),
        }
    }

    /// Sets the threads that help busy feeds and intakes. Later calls have no effect.
    pub fn set_crew(&self, crew: impl Crew + 'static) {
        _ = self.crew.set(Box::new(crew));
    }

    /// Returns those threads, if there are any and the memory limit has room for them.
    pub fn crew(&self) -> Option<&dyn Crew> {
        let limit = self.settings.max_memory();
        self.crew.get().map(|crew| &**crew).filter(|crew| limit == 0 || limit >= crew.max_memory_min())
    }

    /// Lets the totals of memory lag a little behind the stripes. With many workers, each write would otherwise wait for
    /// their cache lines.
    pub fn allow_slack(&self) {
        self.settings.allow_slack(self.stripes());
    }

    /// Keeps only so many changes in the log until the first feed begins, for a node that may never have one.
    pub fn shorten_log(&self, records: usize) {
        (0..self.stripes()).for_each(|index| self.lock(index).log.shorten(records / self.stripes()));
    }

    /// Returns the address of `key`.
    #[inline(always)]
    pub fn address(&self, key: &[u8]) -> Address {
        self.address_in(Slot::of(key), key)
    }

    /// Returns the address of `key`, which belongs to `slot`.
    #[inline(always)]
    pub fn address_in(&self, slot: Slot, key: &[u8]) -> Address {
        Address { slot, hash: KeyHash::of(&self.hasher, key) }
    }

    /// Returns the number of stripes.
    pub fn stripes(&self) -> usize {
        self.stripes.len()
    }

    /// Returns the number of the stripe that holds `slot`.
    #[inline]
    pub fn stripe_of(&self, slot: Slot) -> usize {
        usize::from(slot.number() >> self.shift)
    }

    /// Returns the slots of a stripe.
    pub(crate) fn slots_of(&self, index: usize) -> SlotRange {
        let first = |index: usize| (index << self.shift) as u16;
        SlotRange::new(first(index)..first(index + 1)).expect("the stripe exists")
    }

    /// Returns the numbers of the stripes that hold `slots`.
    pub fn stripes_of(&self, slots: &SlotRange) -> RangeInclusive<usize> {
        self.stripe_of(slots.first)..=self.stripe_of(slots.last)
    }

    /// Returns the stripes that hold any of `slots`.
    pub(super) fn stripes_with(&self, slots: &SlotSet) -> StripeSet {
        slots.ranges().iter().flat_map(|slots| self.stripes_of(slots)).collect()
    }

    /// Locks a stripe. To hold several, lock them in ascending order.
    #[inline]
    pub fn lock(&self, index: usize) -> StripeGuard<'_> {
        let lock = &self.stripes[index];
        StripeGuard::new(self, lock.0.try_lock().ok().unwrap_or_else(|| lock.wait()))
    }

    /// Releases a stripe, and locks it again after the threads that wait for it. The lock alone is not fair.
    pub(crate) fn let_others_pass<'s>(&'s self, index: usize, stripe: StripeGuard<'s>) -> StripeGuard<'s> {
        let StripeLock(_, [arrived, served]) = &self.stripes[index];
        let waiting = arrived.load(Relaxed);
        drop(stripe);
        while served.load(Relaxed) < waiting {
            std::thread::yield_now();
        }
        self.lock(index)
    }

    /// Locks a stripe if it is free.
    pub fn try_lock(&self, index: usize) -> Option<StripeGuard<'_>> {
        let stripe = match self.stripes[index].0.try_lock() {
            Ok(stripe) => stripe,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return None,
        };
        Some(StripeGuard::new(self, stripe))
    }

    /// Returns the settings that an operator may change.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Sets the rules for key prefixes. They apply to what is written, sent and received from this call on.
    pub fn set_prefixes(&self, prefixes: Prefixes) {
        let prefixes = Arc::new(prefixes);
        (0..self.stripes()).for_each(|index| self.lock(index).set_prefixes(prefixes.clone()));
        self.settings.prefixes_checksum.store(prefixes.checksum, Relaxed);
        *self.prefixes.write().unwrap_or_else(PoisonError::into_inner) = prefixes;
    }

    /// Returns how many other regions get the values of a key.
    pub fn count_receivers(&self, key: &[u8]) -> usize {
        let (prefixes, peers) = (self.prefixes.read().unwrap_or_else(PoisonError::into_inner), self.settings.peers());
        match prefixes.rule(key) {
            Rule { reach: Reach::Values, regions: None, .. } => peers.count_ones() as usize,
            Rule { reach: Reach::Values, regions: Some(all), .. } => {
                all.iter().filter(|it| peers & bit(**it) != 0).count()
            }
            _ => 0,
        }
    }

    /// Returns whether the messages of a channel may reach a region: they go where the value of such a key would.
    pub fn shares_channel(&self, channel: &[u8], region: clock::RegionId) -> bool {
        self.prefixes.read().unwrap_or_else(PoisonError::into_inner).rule(channel).shares_values_with(region)
    }

    /// Returns the regions that may not have all values that this one may have, with one bit for each id.
    pub fn unlisted_regions(&self) -> u64 {
        self.lock(0).prefixes.unlisted_beside(self.origin().region())
    }

    /// Returns the ledger of the latest conflicts.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Returns the origin that stamps local writes.
    pub fn origin(&self) -> Origin {
        Origin::from_bits(self.origin.load(Relaxed)).expect("only an origin's bits are stored")
    }

    /// Makes this the store of a primary: local writes are stamped as `origin`, above both `birth` and `start`.
    ///
    /// Call it only while there are no writes.
    pub fn begin_incarnation(&self, origin: Origin, birth: Time, start: Time) {
        self.note_predecessor();
        self.update_matrix(|matrix| matrix.follow(origin, birth));
        self.set_origin(origin, start.max(birth));
    }

    /// Makes this the store of a replica, in a region where `primary` stamps the writes to these slots.
    ///
    /// Call it only while there are no writes.
    pub fn follow(&self, primary: Origin, birth: Time) {
        self.update_matrix(|matrix| matrix.follow(primary, birth));
        self.set_origin(Origin::new(primary.region(), Incarnation::UNBORN), Time::ZERO);
    }

    fn set_origin(&self, origin: Origin, start: Time) {
        if self.origin() != origin {
            for index in 0..self.stripes() {
                self.lock(index).begin_incarnation(origin, start);
            }
            self.origin.store(origin.bits(), Relaxed);
        }
    }

    /// Takes over `origin`, born at `birth`, in everything except the stripes.
    fn adopt_origin(&self, origin: Origin, birth: Time) {
        self.update_matrix(|matrix| matrix.follow(origin, birth));
        self.origin.store(origin.bits(), Relaxed);
    }

    /// Sets the slots that this node owns, and the epoch of the region's map that says so. Only owned slots are
    /// flushed, fed to other regions and included in progress reports. Until the first call, all slots are owned.
    ///
    /// Call it before [`clear_slots`](Self::clear_slots): slots outside the owned set are never reported.
    pub fn set_owned(&self, slots: SlotSet, epoch: u64) {
        self.note_giving(&slots);
        let mut owned = self.owned.lock().unwrap_or_else(PoisonError::into_inner);
        owned.epoch = epoch;
        if owned.slots.as_deref() != Some(&slots) {
            let takes = owned.slots.as_ref().is_some_and(|before| !before.has_all(&slots));
            self.replace_owned(owned, slots);
            if takes {
                self.note_taken();
            }
        }
    }

    /// Removes all slots outside `slots` from the owned set. Call it as soon as a map says so, before any other
    /// reaction to that map. Otherwise a flush by a node that still believes it owns a slot would reach other regions,
    /// but not the new owner.
    pub fn narrow_owned(&self, slots: &SlotSet) {
        self.note_giving(slots);
        let owned = self.owned.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(before) = owned.slots.as_ref().filter(|owned| !slots.has_all(owned)) else { return };
        let left = before.intersection(slots);
        self.replace_owned(owned, left);
    }

    /// Agreement: a slot moves here, and a remainder arrives at once. Only a stripe that knows that it owns the slot
    /// answers with the older part.
    fn replace_owned(&self, mut owned: MutexGuard<'_, Owned>, slots: SlotSet) {
        let slots = Arc::new(slots);
        owned.slots = Some(slots.clone());
        self.events.set_owned(owned.slots.clone());
        self.owned_changes.fetch_add(1, Relaxed);
        drop(owned);
        (0..self.stripes()).for_each(|index| self.lock(index).knowledge.set_owned(slots.clone()));
        // `advance_frontier` may have visited the stripes before they had these slots. It has to do so again.
        self.stripes_told.store(u64::MAX, Relaxed);
        self.wake_all();
    }

    /// Issues only stamps above `start` from this call on. For a node that resumes service and cannot know the last
    /// stamps of the node that served its slots in the meantime.
    pub fn stamp_above(&self, start: Time) {
        for index in 0..self.stripes() {
            self.lock(index).stamp_above(start);
        }
    }

    /// Issues only stamps above every time that these slots hold or have held. For a node that takes slots over from a
    /// node whose clock may be ahead: a stamp that the old owner forgets at the last moment is then below every new
    /// stamp.
    pub fn stamp_above_slots(&self, slots: &SlotSet) {
        for slot in slots.iter() {
            self.lock(self.stripe_of(slot)).stamp_above_slot(slot);
        }
    }

    /// Returns the slots that this node owns; `None` if it owns all. Returns the same allocation until they change.
    pub fn owned(&self) -> Option<Arc<SlotSet>> {
        self.owned.lock().unwrap_or_else(PoisonError::into_inner).slots.clone()
    }

    /// Returns the claim that this node makes: the slots that it speaks for.
    pub fn claim(&self) -> Claim {
        let owned = self.owned.lock().unwrap_or_else(PoisonError::into_inner);
        match &owned.slots {
            Some(slots) => Claim { epoch: owned.epoch, slots: slots.clone() },
            None => Claim::all(),
        }
    }

    /// Drops these slots with everything that is known about them.
    pub fn clear_slots(&self, slots: &SlotSet) {
        for slot in slots.iter() {
            self.lock(self.stripe_of(slot)).clear_slot(slot);
        }
        self.moves().lent.0.subtract(slots);
        self.set_owed(slots, &SlotSet::new());
    }

    /// Returns a snapshot of the regions' progress.
    pub fn matrix(&self) -> Arc<Matrix> {
        self.matrix.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Notes regions that were removed before this store began. They may return with values that it has never had.
    pub fn note_removed(&self, regions: impl IntoIterator<Item = RegionId>) {
        for region in regions {
            self.settings.former_peers.fetch_or(bit(region), Relaxed);
            self.settings.has_known_peers.store(true, Relaxed);
        }
    }

    /// Changes what is known of the regions' progress.
    pub fn update_matrix<T>(&self, change: impl FnOnce(&mut Matrix) -> T) -> T {
        let mut matrix = self.matrix.lock().unwrap_or_else(PoisonError::into_inner);
        let matrix_now = Arc::make_mut(&mut matrix);
        let changes = matrix_now.changes();
        let (changed, doubt) = (change(matrix_now), matrix_now.take_doubt());
        if matrix_now.changes() != changes {
            self.settings.has_new_speakers.store(true, Relaxed);
        }
        let removed = self.settings.peers() & !matrix_now.peers();
        if removed != 0 && self.settings.frontier() > Time::ZERO {
            self.settings.absent_since.store(self.settings.frontier().ntp64(), Relaxed);
        }
        self.settings.former_peers.fetch_or(matrix_now.former_peers() | removed, Relaxed);
        let added = matrix_now.peers() & !self.settings.peers();
        self.settings.set_peers(matrix_now.peers() & !added);
        self.settings.has_known_peers.fetch_or(matrix_now.former_peers() != 0, Relaxed);
        let after = matrix_now.forgetting().after;
        drop(matrix);
        if added != 0 {
            self.welcome(self.newcomers_among(added), self.settings.frontier().after(after));
            // From here on, forgetting waits for the new regions.
            let matrix = self.matrix.lock().unwrap_or_else(PoisonError::into_inner);
            self.settings.set_peers(matrix.peers());
        }
        if let Some(limit) = doubt {
            self.lower_base(limit);
        }
        changed
    }

    /// Returns, for each origin, the slots in which statements about it are meaningful.
    fn covers(&self) -> Arc<Covers> {
        let (matrix, owned) = (self.matrix(), self.owned());
        let mut last = self.covers.lock().unwrap_or_else(PoisonError::into_inner);
        let is_as_before = last.changes == matrix.changes() && same(last.owned.as_ref(), owned.as_ref());
        if !is_as_before {
            let silent = owned.as_deref().cloned().unwrap_or_else(SlotSet::all);
            // An origin takes a report for a statement about all that it claims, also where another claim holds here.
            let cover = |origin| Some((origin, matrix.claimed(origin)?.intersection(&silent)));
            let live: BTreeMap<_, _> = matrix.live_origins().filter_map(cover).collect();
            let rest = |(origin, claimed): (&Origin, &SlotSet)| {
                let mut rest = silent.clone();
                rest.subtract(claimed);
                (origin.region() != self.origin().region() && !rest.is_empty()).then_some((*origin, rest))
            };
            let unclaimed = live.iter().filter_map(rest).collect();
            *last = Arc::new(Covers { changes: matrix.changes(), owned, live, unclaimed, silent });
        }
        last.clone()
    }

    /// Recomputes the frontier, which never goes back.
    pub fn advance_frontier(&self, now: Now) -> Time {
        let (changes, seen) = (self.owned_changes.load(Relaxed), self.seen_minima(now));
        let (owned, matrix) = (self.owned(), self.matrix());
        let frontier = matrix.frontier(&seen, owned.as_deref());
        // A replica takes part in no round.
        let is_replica = self.origin().incarnation() == Incarnation::UNBORN;
        let behind_frontier = self.settings.frontier().before(matrix.forgetting().after);
        let exchanged = if is_replica { behind_frontier } else { self.settings.exchanged() };
        if self.stripes_told.swap(changes + matrix.changes(), Relaxed) != changes + matrix.changes() {
            for index in 0..self.stripes() {
                let mut stripe = self.lock(index);
                stripe.knowledge.cover_taken_by(now.wall.after(matrix.forgetting().after));
                stripe.knowledge.note_unsent(self.settings.frontier());
                stripe.knowledge.fold_forgotten(exchanged);
                stripe.knowledge.reopen_members();
            }
            let latest = self.matrix.lock().unwrap_or_else(PoisonError::into_inner);
            self.settings.has_new_speakers.store(latest.changes() != matrix.changes(), Relaxed);
        }
        // A replica takes the frontier of its primary, which may know of a new region first.
        if !is_replica {
            self.settings.advance_frontier(frontier);
            let confirmed =
                matrix.confirmed(self.origin(), owned.as_deref().unwrap_or(&SlotSet::all()), self.settings.frontier());
            self.settings.set_confirmed(confirmed.unwrap_or_default());
        }
        self.forget_incarnations(&seen, frontier);
        self.settings.frontier()
    }

    /// Returns the latest time that was stamped here, or the start of this incarnation if there was no stamp. Times
    /// that were only promised by a watermark do not count: a feed that has sent everything up to this time may have
    /// emitted its watermark before another feed was promised a later one.
    pub fn last_stamp(&self) -> Time {
        (0..self.stripes()).map(|index| self.lock(index).issued()).max().unwrap_or(Time::ZERO)
    }

    /// Returns the latest time that this node has stamped in the stripe of `slot`, or promised to exceed.
    pub fn promised_in(&self, slot: Slot) -> Time {
        self.lock(self.stripe_of(slot)).watermark(Time::ZERO)
    }

    /// Returns a number that grows with each item of the log, and with each change of the speakers.
    pub fn changes(&self) -> u64 {
        self.appended() + self.matrix().changes()
    }

    /// As [`log_end`](Self::log_end), without a lock. The latest changes may be missing.
    pub fn appended(&self) -> u64 {
        self.appended.iter().map(|length| length.load(Relaxed)).sum()
    }

    /// Returns how many changes the log has recorded since the start.
    pub fn log_end(&self) -> u64 {
        (0..self.stripes()).map(|index| self.lock(index).log_end()).sum()
    }

    /// Returns the amount of data held, over all stripes.
    pub fn census(&self) -> Census {
        let mut sum = Census::default();
        (0..self.stripes()).for_each(|index| sum.add(&self.lock(index).census()));
        sum
    }

    /// Returns the counters since the start, over all stripes.
    pub fn counters(&self) -> Counters {
        let mut sum = Counters::default();
        (0..self.stripes()).for_each(|index| sum.add(&self.lock(index).counters()));
        sum
    }

    /// Adds a callback that wakes waiting readers of the log. All callbacks are called, and they stay for the life of
    /// the store.
    pub fn on_append(&self, wake: impl Fn() + Send + Sync + 'static) {
        self.wake.write().unwrap_or_else(PoisonError::into_inner).push(Box::new(wake));
    }

    #[cold]
    fn wake_all(&self) {
        self.wake.read().unwrap_or_else(PoisonError::into_inner).iter().for_each(|wake| wake());
    }

    /// Sets the listener for changes of keys that clients have read. Only the first call has an effect.
    pub fn on_invalidation(&self, listener: Listener) {
        self.listening.begin(listener);
    }

    /// Returns how many keys have readers.
    pub fn tracked_keys(&self) -> usize {
        self.listening.noted()
    }

    /// Returns which events are wanted, and who gets them.
    pub fn events(&self) -> &Events {
        &self.events
    }

    /// Returns the clients that wait for members.
    pub const fn waiters(&self) -> &Arc<Waiters> {
        &self.waiters
    }

    /// Sets the prefixes of the keys whose every change the listener wants.
    pub fn follow_prefixes(&self, prefixes: PrefixMap<()>) {
        self.listening.follow(prefixes);
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("origin", &self.origin())
            .field("stripes", &self.stripes.len())
            .finish_non_exhaustive()
    }
}

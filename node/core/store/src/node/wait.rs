//! The decision of WAIT, REGION WAIT and REGION AWAIT: how far writes have come. A wait never says yes early.
//!
//! A node can only answer for the slots that it owns. The writes that a client waits for may lie in slots that have
//! left, before the wait or during it. These are [elsewhere](Wait::elsewhere): the caller asks their present owners the
//! same question and passes the result to [`handle_answer`](Wait::handle_answer). Until then the wait reaches nothing.
//! The answer of an owner covers what it has taken over, since it waits for a watermark from after that moment.

use std::collections::BTreeMap;

use clock::{Origin, RegionId, Time};
use node_protocol::slot::SlotSet;

use super::{
    Store,
    token::{OVERTAKE_MARGIN, Token},
};

/// The wait of one client at one node. See the module documentation.
#[derive(Clone, Debug)]
pub struct Wait {
    goal: Goal,
    origin: Origin,
    /// A watermark of this time covers the writes.
    until: Time,
    /// The slots that this node has owned since the wait began.
    slots: SlotSet,
    elsewhere: SlotSet,
    /// What the owners of `elsewhere` have answered.
    answer: Option<Reached>,
    /// [`Store::gives`] at the last look.
    gives: u64,
}

#[derive(Clone, Debug)]
enum Goal {
    Replicas,
    /// For each region, the time from which its feed is known to be about all slots of the wait.
    Regions(BTreeMap<RegionId, Time>),
    Token(Token),
}

/// How far the writes to some slots have come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reached {
    /// The regions that have them, with one bit for each id. All bits are set if the answer names no regions.
    pub regions: u64,
    /// How many replicas or regions have them, at most.
    pub most: usize,
}

impl Reached {
    /// The answer for no slots.
    pub const ALL: Self = Self::of_count(usize::MAX);
    /// The answer for slots of which nothing is known.
    pub const NONE: Self = Self::of_count(0);

    /// Creates an answer that is only a number.
    pub const fn of_count(most: usize) -> Self {
        Self { regions: u64::MAX, most }
    }

    /// Returns the answer for the slots of both.
    #[must_use]
    pub fn meet(self, other: Self) -> Self {
        Self { regions: self.regions & other.regions, most: self.most.min(other.most) }
    }

    /// Returns the number that the client gets.
    pub fn count(self) -> usize {
        self.most.min(self.regions.count_ones() as usize)
    }
}

impl Wait {
    /// Begins to wait for replicas. `gives` is what [`Store::gives`] returned before the first of the client's writes;
    /// `None` if it has not written.
    pub fn for_replicas(store: &Store, gives: Option<u64>) -> Self {
        let mut wait = Self::new(store, Goal::Replicas);
        if gives.is_some_and(|gives| gives != wait.gives) {
            wait.include_given(store);
        }
        wait
    }

    /// Begins to wait until other regions have everything that this node has written.
    pub fn for_regions(store: &Store) -> Self {
        let mut wait = Self::new(store, Goal::Regions(BTreeMap::new()));
        wait.include_given(store);
        let moves = store.moves();
        wait.answer = moves.given_reached.filter(|_| moves.gives == wait.gives);
        wait
    }

    /// Begins to wait for the writes that a token covers, in the slots that this node has owned since it was made. So a
    /// client that asks one primary after the other misses no slot that moves in the meantime.
    pub fn for_token(store: &Store, token: Token) -> Self {
        let given_at = store.moves().given_at;
        let may_have_left = token.earliest(store.origin()).is_some_and(|made| given_at.after(OVERTAKE_MARGIN) >= made);
        let mut wait = Self::new(store, Goal::Token(token));
        if may_have_left {
            wait.include_given(store);
        }
        wait
    }

    fn new(store: &Store, goal: Goal) -> Self {
        let (gives, slots) = (store.gives(), store.owned_or_all());
        let until = if matches!(goal, Goal::Token(_)) { Time::ZERO } else { store.written_until() };
        Self { goal, origin: store.origin(), until, slots, elsewhere: SlotSet::new(), answer: None, gives }
    }

    fn include_given(&mut self, store: &Store) {
        self.elsewhere = store.moves().given.clone();
        self.elsewhere.subtract(&self.slots);
    }

    /// Returns the slots that [`here`](Self::here) is about.
    pub const fn slots(&self) -> &SlotSet {
        &self.slots
    }

    /// Returns the slots about which their owners have to be asked.
    pub const fn elsewhere(&self) -> &SlotSet {
        &self.elsewhere
    }

    /// Returns what these owners have answered, if they were asked about all of the slots.
    pub fn answer(&self) -> Option<Reached> {
        if self.elsewhere.is_empty() { Some(Reached::ALL) } else { self.answer }
    }

    /// Returns whether the incarnation in which the wait began is over, so that it may as well end.
    pub fn is_void(&self, store: &Store) -> bool {
        store.origin() != self.origin
    }

    /// Takes what the owners of all slots [elsewhere](Self::elsewhere) have answered. Call nothing else between reading
    /// these slots and this.
    pub fn handle_answer(&mut self, store: &Store, answer: Reached) {
        self.answer = Some(answer);
        let mut moves = store.moves();
        if matches!(self.goal, Goal::Regions(_)) && moves.gives == self.gives {
            moves.given_reached = Some(answer);
        }
    }

    /// Returns the reply to the client: how many replicas or regions have the writes; for a token 1 if they are here.
    /// `replicated` returns how many replicas have acknowledged a watermark of a time.
    pub fn reached(&mut self, store: &Store, replicated: impl FnOnce(Time) -> usize) -> usize {
        self.here(store, replicated).meet(self.answer().unwrap_or(Reached::NONE)).count()
    }

    /// As [`reached`](Self::reached), but only for the [slots](Self::slots) that are still here.
    pub fn here(&mut self, store: &Store, replicated: impl FnOnce(Time) -> usize) -> Reached {
        self.follow_moves(store);
        let reached = match &mut self.goal {
            Goal::Replicas => Reached::of_count(replicated(self.until)),
            Goal::Regions(fed_since) => regions(store, (self.origin, self.until), &self.slots, fed_since),
            Goal::Token(token) => Reached::of_count(token.is_reached(store).into()),
        };
        // A slot may have left in the meantime.
        self.follow_moves(store);
        reached
    }

    fn follow_moves(&mut self, store: &Store) {
        let mut left = self.slots.clone();
        left.subtract(&store.owned_or_all());
        let moves = store.moves();
        if std::mem::replace(&mut self.gives, moves.gives) != moves.gives {
            // Slots may have left and come back.
            left.add(&moves.given.intersection(&self.slots));
        }
        if !left.is_empty() {
            self.slots.subtract(&left);
            self.elsewhere.add(&left);
            self.answer = None;
        }
    }
}

/// Returns the regions that have reported a watermark of `origin` which covers `slots` up to `until`.
fn regions(
    store: &Store,
    (origin, until): (Origin, Time),
    slots: &SlotSet,
    fed_since: &mut BTreeMap<RegionId, Time>,
) -> Reached {
    let (matrix, moves) = (store.matrix(), store.moves());
    // A feed goes on without slots that have come since it began, until its consumer has said what it has of them.
    for (region, (_, since)) in moves.fed.iter().filter(|(_, (fed, _))| fed.has_all(slots)) {
        fed_since.entry(*region).or_insert(*since);
    }
    let is_fed_all = moves.taken_at == Time::ZERO || slots.is_empty();
    let has_all = |(region, seen): &(RegionId, Time)| {
        let since = if is_fed_all { Some(Time::ZERO) } else { fed_since.get(region).copied() };
        since.is_some_and(|since| *seen >= until.max(since))
    };
    let regions = matrix.seen_abroad(origin, slots).filter(has_all);
    Reached { regions: regions.fold(0, |bits, (region, _)| bits | 1 << region.number()), most: usize::MAX }
}

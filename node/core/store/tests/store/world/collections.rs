//! Worlds whose keys hold collections of several shapes, and sometimes strings. Each write has a value of its own.
//!
//! Checks after every step, of each collection that a region serves:
//! - It has no member that was ended by a write which the region claims to have seen.
//! - It lacks no member of such a write, unless a later write has ended it. A write to a key that its region may have
//!   dropped counts as that, but not for members that are newer than one which is served.
//! - Where regions forget early, it may lack a member that any write has removed, and all members up to some time.
//! - If the key was created only once, it lacks no member of that creation, seen or not, unless a write has ended it.
//!
//! Checks at rest:
//! - All regions that serve a key serve the same.
//! - If nothing was lost, dropped or discarded early, that is what one server makes of all writes in the order of their
//!   stamps, and every region serves it.

use std::collections::BTreeMap;

use clock::{Stamp, Time};
use node_protocol::slot::Slot;
use node_store::{Edit, Expiry, Shape, Store};
use rand::RngExt;

use super::{KEYS, Summary, World, dropped};
use crate::support::START_MS;

/// The members that most writes choose from, and how many a bulk write has: more than a piece.
const NAMES: u16 = 4;
const BULK: u16 = 700;

/// All writes so far. The index of a write is its value.
#[derive(Default)]
pub(super) struct History(Vec<Write>);

#[derive(Debug)]
struct Write {
    key: usize,
    stamp: Stamp,
    /// `None` for a delete, a flush or a string.
    shape: Option<Shape>,
    what: What,
    names: std::ops::Range<u16>,
    /// Whether its region served nothing of the key.
    is_on_miss: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum What {
    Put,
    Remove,
    /// Ends everything, and then puts its names.
    Replace,
    Expire,
    String,
}

/// What a region serves: the shape, and the write of each member. A string is one member.
type Served = (Option<Shape>, BTreeMap<u16, usize>, Option<Expiry>);

impl Write {
    /// Returns whether this write ends a member that an earlier one has put.
    fn ends(&self, earlier: &Self, name: u16) -> bool {
        let is_hit = matches!(self.what, What::Replace | What::String) || self.names.contains(&name);
        self.key == earlier.key && self.stamp > earlier.stamp && (is_hit || self.shape != earlier.shape)
    }

    fn creates(&self) -> bool {
        self.puts().next().is_some() && (self.is_on_miss || self.what != What::Put)
    }

    fn puts(&self) -> impl Iterator<Item = u16> {
        self.names.clone().filter(|_| self.what != What::Remove)
    }
}

impl World {
    /// Lets a client of a region write to a key.
    pub(super) fn write_members(&mut self, id: u8, key: usize) {
        // Fewer keys meet more often.
        let (key, random) = (if key == 4 { 0 } else { key }, &mut self.random);
        let shape = Shape::ALL[(key + usize::from(random.random_ratio(1, 20))) % 4];
        let first = random.random_range(0..NAMES);
        let names = first..first + if random.random_ratio(1, 40) { BULK } else { random.random_range(1..3) };
        let (what, names) = match random.random_range(0..30) {
            0 => (What::String, 0..1),
            1 => (What::Replace, names),
            2 => (What::Expire, 0..0),
            3..13 => (What::Remove, names),
            _ => (What::Put, names),
        };
        let (now, name, store) = (self.now(id).wall, KEYS[key], &self.regions[&id].store);
        let (number, is_full) = (self.history().len(), store.make_room(now).is_err());
        let (is_on_miss, value, at) =
            (served(store, key).is_none(), (number as u64).to_be_bytes(), store.address(name));
        let change = |edit: &mut Edit<'_>| {
            for member in names.clone().map(u16::to_be_bytes) {
                _ = if what == What::Remove { edit.remove(&member) } else { edit.put(&member, &value) };
            }
            if what == What::Expire {
                edit.set_expiry(Some(expiry_of(number)));
            }
            edit.stamp()
        };
        let mut stripe = store.lock(store.stripe_of(at.slot));
        let stamp = match what {
            _ if is_full || what == What::Expire && is_on_miss => None,
            What::String => stripe.write(at, name, &value, None, now).ok(),
            _ => stripe.edit(at, name, (shape, what == What::Replace), now, change).ok(),
        };
        drop(stripe);
        if let Some(stamp) = stamp {
            let write = Write { key, stamp, shape: (what != What::String).then_some(shape), what, names, is_on_miss };
            self.note(format!("{id} writes {number}: {write:?}"));
            self.collections.get_or_insert_default().0.push(write);
        }
    }

    /// Notes a delete or a flush.
    pub(super) fn note_cleared(&mut self, key: usize, stamp: Stamp) {
        let write = Write { key, stamp, shape: None, what: What::Replace, names: 0..0, is_on_miss: false };
        if let Some(History(writes)) = &mut self.collections {
            writes.push(write);
        }
    }

    fn history(&self) -> &[Write] {
        self.collections.as_ref().map_or(&[], |history| &history.0)
    }

    /// Returns whether nothing was lost, dropped or discarded early.
    pub(super) fn is_pristine(&self) -> bool {
        !self.lossy && self.regions.values().all(|region| dropped(&region.store) == 0)
    }

    /// Returns whether the region of a write may have evicted it before it was sent, without room to keep it.
    pub(super) fn may_be_unsent(&self, write: Stamp) -> bool {
        let writer = self.regions.get(&write.origin.region().number());
        self.forgets_early && writer.is_none_or(|it| self.lossy || it.store.counters().evicted > 0)
    }

    pub(super) fn check_members(&self) -> Result<(), String> {
        let is_pristine = self.is_pristine();
        for (id, key) in self.regions.keys().flat_map(|id| (0..KEYS.len()).map(move |key| (id, key))) {
            let store = &self.regions[id].store;
            let Some((_, members, _)) = served(store, key) else { continue };
            let seen = store.lock(store.stripe_of(Slot::of(KEYS[key]))).seen().of(Slot::of(KEYS[key]));
            let writes: Vec<_> = self.history().iter().filter(|write| write.key == key).collect();
            let is_seen = |it: &&&Write| it.stamp.origin == store.origin() || it.stamp.time <= seen.at(it.stamp.origin);
            let claimed: Vec<_> = writes.iter().filter(is_seen).collect();
            // The members of a bulk write fare alike.
            let is_sampled = |name: &u16| *name < 2 * NAMES || name.is_multiple_of(61);
            for (name, write) in members.iter().filter(|it| is_sampled(it.0)).map(|it| (*it.0, &self.history()[*it.1]))
            {
                if let Some(later) = claimed.iter().find(|later| later.ends(write, name)) {
                    return Err(format!("region {id} serves member {name} of {write:?} and has seen {later:?}"));
                }
            }
            let is_due = |write: &Write, name| {
                !members.contains_key(&name) && !writes.iter().any(|later| later.ends(write, name))
            };
            let is_in_doubt = |name| {
                let is_traced =
                    |it: &Write| self.forgets_early && it.what == What::Remove || self.may_be_unsent(it.stamp);
                writes.iter().any(|it| is_traced(it) && it.names.contains(&name))
            };
            let oldest = members.values().map(|number| self.history()[*number].stamp).min();
            let mut creations = writes.iter().filter(|write| write.creates());
            if let (Some(only), None) = (creations.next(), creations.next())
                && !(self.forgets_early && oldest > Some(only.stamp))
                && let Some(name) =
                    only.puts().filter(is_sampled).find(|name| is_due(only, *name) && !is_in_doubt(*name))
            {
                return Err(format!("region {id} serves the key without member {name} of its creation {only:?}"));
            }
            for write in claimed {
                let is_followed = || writes.iter().any(|later| later.is_on_miss && later.stamp > write.stamp);
                let may_be_dropped =
                    !is_pristine && oldest > Some(write.stamp) && (self.forgets_early || is_followed());
                let is_due = |name: &u16| is_due(write, *name) && !is_in_doubt(*name);
                if let Some(name) = write.puts().filter(is_sampled).find(is_due).filter(|_| !may_be_dropped) {
                    return Err(format!("region {id} has seen {write:?} and serves the key without member {name}"));
                }
            }
        }
        Ok(())
    }

    pub(super) fn check_members_at_rest(&self) -> Result<Summary, String> {
        let mut summary = Summary { pristine: self.is_pristine(), lossy: self.lossy, ..Summary::default() };
        for key in 0..KEYS.len() {
            let copies: Vec<_> = self.regions.values().map(|region| served(&region.store, key)).collect();
            let (replayed, first) = (self.replay(key), copies.iter().flatten().next());
            let show = |copy: Option<&Served>| {
                copy.map(|(shape, members, expiry)| {
                    format!("{shape:?} {} {:?} {expiry:?}", members.len(), members.iter().take(8).collect::<Vec<_>>())
                })
            };
            let shown = || copies.iter().map(|copy| show(copy.as_ref())).collect::<Vec<_>>();
            if copies.iter().flatten().any(|copy| Some(copy) != first) {
                return Err(format!("key {key}: regions hold different values {:?}", shown()));
            }
            let members = |copy: &Option<Served>| copy.clone().map(|(shape, members, _)| (shape, members));
            if summary.pristine && copies.iter().any(|copy| members(copy) != members(&replayed)) {
                return Err(format!("key {key}: regions hold {:?}, one server {:?}", shown(), show(replayed.as_ref())));
            }
            summary.winners += copies.len() * usize::from(replayed.is_some());
            summary.misses += usize::from(replayed.is_some()) * copies.iter().filter(|copy| copy.is_none()).count();
        }
        Ok(summary)
    }

    /// Returns what one server makes of all writes to a key.
    fn replay(&self, key: usize) -> Option<Served> {
        let mut writes: Vec<_> = self.history().iter().enumerate().filter(|(_, write)| write.key == key).collect();
        writes.sort_by_key(|(_, write)| write.stamp);
        let (mut shape, mut members) = (None, BTreeMap::new());
        for (number, write) in writes {
            if std::mem::replace(&mut shape, write.shape) != write.shape || write.what == What::Replace {
                members.clear();
            }
            write.names.clone().for_each(|name| _ = members.remove(&name));
            members.extend(write.puts().map(|name| (name, number)));
        }
        (!members.is_empty()).then_some((shape, members, None))
    }
}

/// Returns an expiry that names its write, and lies beyond the end of the world.
fn expiry_of(number: usize) -> Expiry {
    Expiry::at_unix_ms(START_MS + 86_400_000 + number as u64)
}

fn served(store: &Store, key: usize) -> Option<Served> {
    let (name, at) = (KEYS[key], store.address(KEYS[key]));
    let mut stripe = store.lock(store.stripe_of(at.slot));
    let number = |value: &[u8]| node_store::number_of(value) as usize;
    let found = stripe.peek(at, name, Time::ZERO)?;
    let (Some(shape), expiry) = (found.shape, found.expiry) else {
        return Some((None, [(0, number(found.value))].into(), None));
    };
    let view = stripe.view(at, name, shape, false, Time::ZERO).ok()??;
    let members = view.iter().map(|(name, value)| (u16::from_be_bytes([name[0], name[1]]), number(value)));
    Some((Some(shape), members.collect(), expiry))
}

//! What regions may serve at the end of a history. That follows from its deeds and events alone.

use std::collections::BTreeMap;

use node_store::Store;

use super::{Deed, Plot, TURNS, Type, events::Event};
use crate::support::nodes::{read, run};

/// Regions that serve a key serve the same.
pub(super) const AGREE: &str = "agreement";
/// Nothing is served that a later write has ended.
pub(super) const FINAL: &str = "finality";
/// A region that has dropped nothing serves what one server would.
pub(super) const STAYS: &str = "a write stays";

/// What a deed has found.
#[derive(Clone, Debug)]
pub(super) struct Turn {
    /// Whether there was something to evict or to expire.
    pub(super) has_worked: bool,
    /// What its region served, and whether that had an expiry.
    pub(super) before: (Fields, bool),
}

/// The number of each field. A string or a counter has one without a name. Each write has its own bit.
type Fields = BTreeMap<String, u32>;

/// What a region serves, and whether that expires.
type Served = Option<(Fields, bool)>;

pub(super) const fn number_of(turn: usize) -> u32 {
    2 << turn
}

pub(super) fn served(store: &Store, Plot { key, of, .. }: &Plot, ms: u64) -> Served {
    let fields: Fields = if *of == Type::Hash {
        run(store, &format!("HGETALL {key}"), ms).chunks(2).map(|it| (it[0].clone(), it[1].parse().unwrap())).collect()
    } else if *of == Type::Bitmap {
        read(store, key.as_bytes(), ms).iter().map(|bytes| (String::new(), bytes[0].into())).collect()
    } else {
        run(store, &format!("GET {key}"), ms).iter().map(|value| (String::new(), value.parse().unwrap())).collect()
    };
    (!fields.is_empty()).then(|| (fields, run(store, &format!("PTTL {key}"), ms) != [":-1"]))
}

/// Returns the invariant that the end of a history violates.
pub(super) fn judge(
    plot: &Plot,
    events: [Event; TURNS],
    turns: &[Turn],
    served: &[Served; 3],
) -> Result<(), &'static str> {
    let (expected, expires) = one_server(plot, turns);
    let mut copies = served.iter().flatten();
    let is_written = |(name, bits): (&String, &u32)| expected.get(name).is_some_and(|all| bits & !all == 0);
    if !copies.clone().all(|(fields, _)| fields.iter().all(is_written)) {
        return Err(FINAL);
    }
    if copies.next().is_some_and(|first| copies.any(|copy| copy != first)) {
        return Err(AGREE);
    }
    let faults = Faults { plot, events, turns };
    if faults.has_lost_a_write() || faults.is_key_in_doubt() {
        return Ok(());
    }
    for (_, served) in served.iter().enumerate().filter(|(region, _)| !faults.has_dropped(*region)) {
        let (fields, has_expiry) = served.clone().unwrap_or_default();
        let is_missing =
            |(name, bits): (&String, &u32)| fields.get(name) != Some(bits) && !faults.is_field_in_doubt(name);
        // The expiry is judged where the key never was empty.
        let is_lasting = plot.exists && !faults.has(Deed::Delete) && !faults.has(Deed::Drain) && !fields.is_empty();
        // It also stays with a field whose writer has seen it.
        let is_kept = |(turn, found): (usize, &Turn)| found.before.1 && fields.contains_key(&turn.to_string());
        let has_lost_expiry = !has_expiry && turns.iter().enumerate().any(is_kept) && !faults.has_created_again(turns);
        if expected.iter().any(is_missing) || is_lasting && has_expiry != expires || has_lost_expiry {
            return Err(STAYS);
        }
    }
    Ok(())
}

/// Returns what one server makes of all writes, and whether that expires.
fn one_server(plot: &Plot, turns: &[Turn]) -> (Fields, bool) {
    let (first, last) = if plot.of == Type::Hash { ("a", "z") } else { ("", "") };
    let mut fields: Fields = [first, last].into_iter().filter(|_| plot.exists).map(|it| (it.to_owned(), 1)).collect();
    let (mut expires, mut is_brief) = (false, false);
    for (turn, ((_, deed), found)) in plot.deeds.iter().zip(turns).enumerate() {
        match deed {
            Deed::Set | Deed::SetBriefly => {
                fields.insert(first.to_owned(), number_of(turn));
                (expires, is_brief) = (expires && plot.of == Type::Hash, *deed == Deed::SetBriefly);
            }
            Deed::Add if plot.of == Type::Hash => _ = fields.insert(turn.to_string(), number_of(turn)),
            Deed::Add => *fields.entry(String::new()).or_default() += number_of(turn),
            Deed::Remove => _ = fields.remove(first),
            Deed::Delete => (fields, expires) = (Fields::new(), false),
            Deed::Drain => {
                for (name, read) in &found.before.0 {
                    fields.entry(name.clone()).and_modify(|bits| *bits &= !read);
                }
                fields.retain(|_, bits| *bits != 0);
            }
            // The expiry of a string belongs to the value that its writer saw.
            Deed::Expire if plot.of == Type::Hash || fields.get("") == found.before.0.get("") => {
                (expires, is_brief) = (expires || found.has_worked, is_brief && !found.has_worked);
            }
            Deed::Expire | Deed::Evict => {}
        }
    }
    (if is_brief { Fields::new() } else { fields }, expires)
}

/// The faults of a history.
struct Faults<'a> {
    plot: &'a Plot,
    events: [Event; TURNS],
    turns: &'a [Turn],
}

impl Faults<'_> {
    /// Returns the turns in which a region has evicted the key, with that region.
    fn evictions(&self) -> impl Iterator<Item = (usize, usize)> {
        let deeds = self.plot.deeds.into_iter().enumerate();
        deeds
            .filter(|(turn, (_, deed))| *deed == Deed::Evict && self.turns[*turn].has_worked)
            .map(|(turn, (at, _))| (turn, at))
    }

    fn has(&self, deed: Deed) -> bool {
        self.plot.deeds.iter().any(|(_, done)| *done == deed)
    }

    /// Returns whether a client has found the key empty after an expiry was set.
    fn has_created_again(&self, turns: &[Turn]) -> bool {
        turns.iter().skip_while(|turn| !turn.before.1).any(|turn| turn.before.0.is_empty())
    }

    fn forgets_after(&self, turn: usize) -> bool {
        self.events[turn..].iter().any(|event| matches!(event, Event::ForgetEarly(_)))
    }

    /// Returns whether a region has evicted the key, or has copied one that had.
    fn has_dropped(&self, region: usize) -> bool {
        let is_copied = |turn: usize, at| region == 2 && at == 1 && self.events[turn..].contains(&Event::Join);
        self.evictions().any(|(turn, at)| at == region || is_copied(turn, at))
    }

    /// Returns whether all regions that had a write have evicted it.
    fn has_lost_a_write(&self) -> bool {
        let mut writes =
            Vec::from_iter(self.plot.exists.then_some(Write { by: None, got: [true; 3], held: [true; 3] }));
        let mut knows_frontier = [true; 2];
        for (turn, ((at, deed), event)) in self.plot.deeds.into_iter().zip(self.events).enumerate() {
            if deed != Deed::Evict {
                let here = [0, 1, 2].map(|region| region == at);
                writes.push(Write { by: Some(at), got: here, held: here });
            } else if self.turns[turn].has_worked {
                // A region keeps its latest changes of a collection that all regions had.
                let keeps = self.is_shared_collection() && knows_frontier[at];
                let has_evicted = |region| self.evictions().any(|(then, by)| then < turn && by == region);
                for write in &mut writes {
                    write.held[at] &= keeps && write.by == Some(at);
                    if self.is_shared_collection() && !keeps && write.by == Some(at) {
                        // A region that lacks the rest of a collection cannot bring back the change.
                        (0..3).for_each(|region| write.held[region] &= !has_evicted(region));
                    }
                }
            }
            for write in &mut writes {
                match event {
                    Event::Send(from, to) if write.by == Some(from) => write.send(from, to),
                    // A full region takes a value that makes room.
                    Event::Full if write.by == Some(0) && self.replaces_patches_in(turn) => write.send(0, 1),
                    Event::Settle => write.by.into_iter().for_each(|by| (0..3).for_each(|to| write.send(by, to))),
                    Event::Join => {
                        (write.got[2], write.held[2]) = (write.got[1], write.held[1] && !self.has_dropped(1))
                    }
                    _ => {}
                }
            }
            knows_frontier[1] &= event != Event::Restart;
        }
        // The others may have let the value expire before its extension has come.
        let was_extended = self.has(Deed::SetBriefly) && self.has(Deed::Expire) && self.evictions().next().is_some();
        was_extended || writes.iter().any(|write| write.held == [false; 3])
    }

    /// Returns whether the second region still has patches in this turn, which a value of the first replaces.
    fn replaces_patches_in(&self, turn: usize) -> bool {
        let delivers = |event: &Event| matches!(event, Event::Send(0, 1) | Event::Settle | Event::Full);
        let is_replaced = self.plot.of == Type::Bitmap && self.plot.exists && self.plot.deeds[0] == (0, Deed::Set);
        is_replaced
            && !self.plot.deeds[..=turn].contains(&(1, Deed::Drain))
            && !self.events[..turn].iter().any(delivers)
    }

    fn is_shared_collection(&self) -> bool {
        let is_collection = self.plot.of == Type::Hash || self.plot.of != Type::String && !self.has(Deed::Set);
        self.plot.exists && is_collection && !self.has(Deed::Delete) && !self.has(Deed::Drain)
    }

    /// Returns whether a region may have had to forget early that the key was deleted, dropped, or emptied with an expiry.
    fn is_key_in_doubt(&self) -> bool {
        let may_be_empty = !self.plot.exists && self.has(Deed::Remove) && self.has(Deed::Expire);
        // An evicted hash leaves the traces of the fields that it has changed.
        let is_dropped = self.plot.of != Type::Hash || self.has(Deed::Expire);
        let ends = |(turn, (_, deed)): (usize, (usize, Deed))| {
            (matches!(deed, Deed::Delete | Deed::Drain | Deed::SetBriefly)
                || may_be_empty
                || deed == Deed::Evict && is_dropped)
                && self.forgets_after(turn)
        };
        self.plot.deeds.into_iter().enumerate().any(ends)
    }

    /// Returns whether a region may have had to forget early that this field was removed, or that it has written it.
    fn is_field_in_doubt(&self, name: &str) -> bool {
        self.plot.deeds.into_iter().enumerate().any(|(turn, (region, deed))| {
            let is_lost = || self.evictions().any(|(then, by)| by == region && turn < then && self.forgets_after(then));
            match deed {
                Deed::Remove => name == "a" && self.forgets_after(turn),
                Deed::Set => name == "a" && is_lost(),
                Deed::Add => name == turn.to_string() && is_lost(),
                _ => false,
            }
        })
    }
}

/// A write, the regions that have got it or its marker, and those that hold it.
struct Write {
    by: Option<usize>,
    got: [bool; 3],
    held: [bool; 3],
}

impl Write {
    const fn send(&mut self, from: usize, to: usize) {
        self.held[to] |= !std::mem::replace(&mut self.got[to], true) && self.held[from];
    }
}

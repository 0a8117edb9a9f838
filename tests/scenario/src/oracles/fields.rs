//! A field lives as long as its latest expiry says, and an expiry undoes no other write.
//!
//! Judges each reading of a hash whose fields expire: by a client, after each piece, and on every node at the end.
//!
//! - **Nothing comes back.** A value that is there was written, and the region knew of no later write or removal of its
//!   field, whatever has happened to the expiries of either.
//! - **An expiry ends its value.** A value is gone once a known expiry has passed that no later change may have replaced.
//! - **A miss needs a reason.** A known value is there unless a later write, a removal or an expiry may have ended it.
//!   An expiry is no reason if it was for another value, or if a known change has replaced it.
//!
//! `equality` checks that the regions end with the same fields, counts and expiries. A hash that was flushed, or whose
//! regions were not linked all the time, is left to it.

use std::time::Duration;

use super::Finding;
use crate::{
    fields::{CONTESTED, Field, LONG, Step, What},
    history::{Found, History, Key, Kind, RegionIndex, ValueId},
    limits::EXPIRY_SLACK,
    misses::Misses,
    order::Order,
};

/// Reports the first wrong reading of each hash.
pub fn judge<'a>(history: &'a History, order: &Order<'a>) -> Finding {
    let mut finding = Finding::default();
    for key in order.keys().filter(|key| key.kind == Kind::Fields) {
        let steps: Vec<_> = history.fields.iter().filter(|step| step.key == key).collect();
        let (mut readings, flushed) = (Reading::all(history, order, key, &steps), order.first_flush(key));
        readings.retain(|reading| reading.to < flushed || flushed == Duration::MAX);
        finding.judged += readings.len();
        let wrong = CONTESTED.into_iter().find_map(|name| {
            let field = Writes::of(history, &order.misses, key, name, &steps);
            readings.iter().find_map(|reading| Some((name, reading, field.check(reading).err()?)))
        });
        if let Some((name, reading, what)) = wrong {
            let when = if reading.is_final { "the end".to_owned() } else { format!("{:.3?}", reading.to) };
            finding.complain(key, format!("field {name} in {} at {when}: {what}", history.name(reading.region)), &[]);
        }
    }
    finding
}

/// What one node showed of a hash.
struct Reading<'a> {
    region: RegionIndex,
    /// When a primary was asked. Any other reading before the end may be behind its region.
    from: Option<Duration>,
    to: Duration,
    is_final: bool,
    fields: &'a [Field],
}

/// The writes that concern one field.
struct Writes<'a> {
    history: &'a History,
    misses: &'a Misses<'a>,
    key: Key,
    name: &'static str,
    /// Those that set or remove it.
    resets: Vec<&'a Step>,
    /// Each that sets it, with its value and all that may have set the expiry of that value.
    lives: Vec<(&'a Step, ValueId, Vec<Change<'a>>)>,
}

/// A write of an expiry, and its time to live.
type Change<'a> = (&'a Step, Option<Duration>);

impl<'a> Reading<'a> {
    fn all(history: &'a History, order: &Order<'a>, key: Key, steps: &[&'a Step]) -> Vec<Self> {
        let other = |region, to, found: &'a Option<Found>| {
            let fields = if let Some(Found::Fields(fields)) = found { &fields[..] } else { &[] };
            Self { region, from: None, to, is_final: to == Duration::MAX, fields }
        };
        let reads = steps.iter().filter_map(|step| {
            let What::Read(fields) = &step.what else { return None };
            Some(Self { region: step.region, from: Some(step.called), to: step.returned, is_final: false, fields })
        });
        let views = history.views.iter().filter(|it| it.key == key).map(|it| other(it.region, it.at, &it.found[0]));
        let copies = order.copies(key).iter().map(|last| other(last.region, Duration::MAX, &last.found));
        reads.chain(views).chain(copies).collect()
    }
}

impl<'a> Writes<'a> {
    fn of(history: &'a History, misses: &'a Misses<'a>, key: Key, name: &'static str, steps: &[&'a Step]) -> Self {
        let resets = |step: &&Step| match step.what {
            What::Set(field, ..) => field == name,
            What::Remove(field) => field.is_none_or(|field| field == name),
            _ => false,
        };
        let life = |set: &&'a Step| {
            let What::Set(_, value, ttl) = set.what else { return None };
            let changes = steps.iter().filter_map(|step| match step.what {
                What::Expire(field, of, ttl) if field == name && of.is_none_or(|of| of == value) => Some((*step, ttl)),
                _ => None,
            });
            Some((*set, value, [(*set, ttl)].into_iter().chain(changes).collect()))
        };
        let resets: Vec<_> = steps.iter().copied().filter(resets).collect();
        Self { history, misses, key, name, lives: resets.iter().filter_map(life).collect(), resets }
    }

    fn check(&self, reading: &Reading<'_>) -> Result<(), String> {
        let Some(field) = reading.fields.iter().find(|field| field.name == self.name) else {
            return self.check_absent(reading);
        };
        let life =
            self.lives.iter().find(|(set, value, _)| Found::Value(*value) == field.value && set.called <= reading.to);
        let Some((set, value, expiries)) = life else { return Err(format!("nobody has set {}", field.value)) };
        // A removal may be forgotten before its region first meets the value.
        let ends = |it: &Step| {
            // A region without peers writes a new expiry as a plain write of the field.
            let rewrites = |step: &Step| self.history.are_strangers([step.region, it.region], step.called);
            expiries.iter().all(|(step, _)| !rewrites(step) || self.is_before(step, it))
                && self.is_before(set, it)
                && !self.history.may_not_know((set.region, set.returned), (it.region, it.called))
        };
        if let Some(reset) = self.resets.iter().find(|it| ends(it) && self.is_known(it, reading)) {
            return Err(format!("{value} is there after {reset:?}"));
        }
        let started = || expiries.iter().filter(|(step, _)| step.called <= reading.to);
        let now = reading.from.unwrap_or(if reading.is_final { self.last_step() } else { reading.to });
        let has_passed =
            |(step, ttl): &Change<'_>| step.is_done && ttl.is_some_and(|ttl| step.returned + ttl + self.slack() < now);
        let is_replaced =
            |step: &Step| started().any(|(later, _)| self.is_before(step, later) && self.is_known(later, reading));
        if started().all(|it| has_passed(it) || is_replaced(it.0)) {
            return Err(format!("{value} is there after its expiry"));
        }
        Ok(())
    }

    fn check_absent(&self, reading: &Reading<'_>) -> Result<(), String> {
        // A whole hash may wait for a creation of another region.
        if !self.misses.may_lack(reading.region, self.key) && (reading.is_final || !reading.fields.is_empty()) {
            self.lives.iter().try_for_each(|(set, value, expiries)| {
                let is_owed = self.is_known(set, reading) && !self.may_have_ended(set, expiries, reading);
                if is_owed { Err(format!("{value} is gone without a reason")) } else { Ok(()) }
            })?;
        }
        Ok(())
    }

    fn may_have_ended(&self, set: &Step, expiries: &[Change<'_>], reading: &Reading<'_>) -> bool {
        let is_later = |it: &&Step| it.called <= reading.to && !std::ptr::eq(*it, set) && !self.is_before(it, set);
        let is_replaced =
            |step: &Step| expiries.iter().any(|(it, _)| self.is_before(step, it) && self.is_known(it, reading));
        let may_have_passed = |(step, ttl): &Change<'_>| {
            let is_due = |ttl| ttl < LONG && (step.called + ttl).saturating_sub(self.slack()) <= reading.to;
            ttl.is_some_and(is_due) && !is_replaced(step)
        };
        // A lone node writes the whole field with a new expiry.
        let is_rewrite = |it: &&Step| self.history.are_strangers([set.region, it.region], it.called);
        let mut changes = self.lives.iter().flat_map(|(.., changes)| changes).map(|(step, _)| *step);
        self.resets.iter().any(is_later)
            || changes.any(|it| is_rewrite(&it) && is_later(&it))
            || expiries.iter().any(may_have_passed)
    }

    /// Returns whether the first of two writes certainly has the lesser stamp.
    fn is_before(&self, first: &Step, second: &Step) -> bool {
        let stamp = |step: &Step| self.history.stamps.get(&(step.client, step.called));
        let is_kept = || first.is_done && !self.history.may_be_lost(first.region, first.called, first.returned);
        let in_region = || first.region == second.region && first.returned < second.called && is_kept();
        stamp(first).zip(stamp(second)).map_or_else(in_region, |(first, second)| first < second)
    }

    /// Returns whether the node of a reading must know of a write.
    fn is_known(&self, write: &Step, reading: &Reading<'_>) -> bool {
        let (history, region) = (self.history, write.region);
        let is_local = region == reading.region && reading.from.is_some_and(|from| write.returned < from);
        let is_kept = !history.may_be_lost(region, write.called, write.returned)
            && !history.may_be_forgotten(region, write.returned, reading.to);
        write.is_done && is_kept && (is_local || reading.is_final && history.judged.contains(&region))
    }

    /// Returns by how much an expiry may seem early or late.
    fn slack(&self) -> Duration {
        self.history.apart() + EXPIRY_SLACK
    }

    /// Returns a time before the final states were read.
    fn last_step(&self) -> Duration {
        self.history.fields.last().map_or(Duration::ZERO, |step| step.called)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::judge;
    use crate::{
        fields::What,
        oracles::testing::{HERE, HistoryBuilder, THERE, value},
    };

    #[test]
    fn each_broken_promise_is_found() {
        let short = Some(Duration::from_millis(100));
        let (expire, persist) = (What::Expire("a", Some(value(1)), short), What::Expire("a", Some(value(1)), None));
        let (remove, replace) = (What::Remove(Some("a")), What::Set("a", value(2), short));
        for (steps, present, absent) in [
            (vec![], 0, 1),
            (vec![(HERE, expire.clone())], 1, 0),
            (vec![(HERE, expire.clone()), (HERE, persist.clone())], 0, 1),
            (vec![(HERE, expire), (THERE, persist.clone())], 0, 0),
            (vec![(HERE, remove), (THERE, persist.clone())], 1, 0),
            (vec![(HERE, replace), (THERE, persist)], 1, 0),
            (vec![(THERE, What::Expire("a", Some(value(7)), short))], 0, 1),
        ] {
            let complaints = [Some(1), None].map(|end| {
                let mut scribe = HistoryBuilder::default();
                scribe.field_step(HERE, 0, What::Set("a", value(1), None));
                (1..).zip(steps.clone()).for_each(|(at, (region, what))| scribe.field_step(region, 10 * at, what));
                scribe.field_step(HERE, 9_000, What::Other);
                scribe.ends_with_field(end);
                scribe.complaints(judge)
            });
            assert_eq!(complaints, [present, absent], "{steps:?}");
        }
    }
}

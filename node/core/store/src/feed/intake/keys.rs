//! Applies the items that change a key, and finds out whether other regions have to get that key again.

use clock::{Now, Stamp, Time};
use node_protocol::slot::Slot;

use super::{Intake, deposed, full};
use crate::{
    collection::{Content, Piece},
    feed::{
        FeedItem,
        older::{Correction, lives},
    },
    knowledge::{Sender, Source},
    memory::{Entry, HeapFull},
    progress::{Seen, Trace},
    records::{Address, Kind, Outcome, Part, Record, State},
    stripe::Stripe,
};

impl Intake {
    /// Applies a record, a part, a piece or a fill, as far as its reach and the memory allow.
    pub(super) fn take_change_of_key(
        &mut self,
        stripe: &mut Stripe,
        item: &FeedItem<'_>,
        sender_seen: &Seen,
        now: Now,
        takes_additions: bool,
    ) -> Result<(), HeapFull> {
        let (is_foreign, own) = (self.source == Source::Region, stripe.origin().region());
        if is_foreign
            && !stripe.prefixes.rules.is_empty()
            && let Some((slot, key)) = item.slot().zip(item.key())
            && stripe.prefixes.rule(key).deposed.is_some()
            && deposed::undo(stripe, slot, key, item, now.wall)?
        {
            self.note_kept(slot, key);
            self.count(Outcome::Refused);
            return Ok(());
        }
        let correction = Correction::before(stripe, item, now.wall);
        let outcome = match *item {
            FeedItem::Record { slot, record } => {
                let at = stripe.address(slot, record.key);
                if !takes_additions && full::adds(stripe, at, &record) {
                    self.pass_over(stripe, at, record.key);
                    return Ok(());
                }
                // Finality: the source deletes or drains a key, forgets that, and then takes an older marker, or a
                // record that the drain has not read. That must not protect the members or the later value here.
                let is_more = |held: Entry<'_>| held.is_collection() || held.stamp() > record.stamp;
                let has_more =
                    || stripe.find(at, record.key).is_some_and(|held| is_more(Entry::at(&stripe.heap, held)));
                let may_be_older = || record.state == State::Evicted || self.is_changed_after(slot, &record);
                if self.is_mirror() || !(may_be_older() && has_more()) {
                    self.note_kept(slot, record.key);
                }
                let record = if is_foreign { stripe.interpret_marker(at, record) } else { record };
                let is_value = |handle| Entry::at(&stripe.heap, handle).kind() == Kind::Value;
                let deletes_again = record.state == State::Tombstone
                    && !stripe.knowledge.is_news(slot, record.stamp)
                    && stripe.find(at, record.key).is_some_and(is_value);
                let is_vouched = |stripe: &Stripe| self.vouches_for(stripe, slot, &record);
                let outcome = match if is_foreign {
                    stripe.prefixes.rule(record.key).narrow(record, own)
                } else {
                    Some(record)
                } {
                    Some(record) if self.is_mirror() => stripe.mirror_record(at, &record, now.wall)?,
                    Some(record) => stripe.apply_vouched(at, &record, sender_seen, now.wall, is_vouched)?,
                    None => Outcome::Refused,
                };
                if outcome != Outcome::Refused && !stripe.lacks.is_empty() {
                    stripe.note_answer(slot, &record);
                }
                if record.state == State::Evicted && outcome == Outcome::Applied {
                    let unnamed = if is_foreign { record.stamp.origin.region() } else { own };
                    stripe.note_marker(slot, record.key, record.stamp, self.region.unwrap_or(unnamed), now.wall);
                }
                if is_foreign && outcome == Outcome::Stale {
                    stripe.log_loser(at, record.key, record.stamp);
                }
                if self.reveals_gap(stripe, at, &record, outcome, deletes_again) {
                    stripe.resend(at, now.wall);
                } else if self.source == Source::Original
                    && outcome == Outcome::Stale
                    && stripe.knowledge.is_welcoming()
                {
                    // Agreement: the primary sends a record again for a newcomer, and fails before the newcomer has it.
                    // After its promotion, this node has to send the slot too.
                    stripe.resends.add(slot, now.wall);
                }
                self.last_life = Some(record.stamp);
                outcome
            }
            FeedItem::Part { part, .. } if is_foreign && !stripe.prefixes.rule(part.key).shares_parts() => {
                Outcome::Refused
            }
            FeedItem::Part { slot, part } => self.take_part(stripe, stripe.address(slot, part.key), &part, now.wall)?,
            FeedItem::Piece { slot, piece } => {
                self.take_piece(stripe, slot, &piece, sender_seen, now.wall, takes_additions)?
            }
            FeedItem::Fill { slot, fill } => {
                self.whole.entry(slot).and_modify(|whole| _ = whole.fills.insert(fill.key.into(), fill.stamp));
                let at = stripe.address(slot, fill.key);
                let apply = if is_foreign || self.has_taken { Stripe::accept_fill } else { Stripe::copy_fill };
                return apply(stripe, at, &fill, now.wall);
            }
            _ => return Ok(()),
        };
        if let Some(correction) = correction.filter(|_| outcome == Outcome::Applied) {
            correction.apply(stripe, self.source, sender_seen, now.wall)?;
        }
        self.count(outcome);
        Ok(())
    }

    /// Returns whether the source of a scan has forgotten a change of a key that may be later than its record.
    #[inline]
    fn is_changed_after(&self, slot: Slot, record: &Record<'_>) -> bool {
        let told = self.scanning.get(&slot).and_then(Option::as_ref).filter(|told| told.traces.may_have_members());
        told.and_then(|told| told.traces.change_until(Trace::of_key(record.key), [u64::MAX; 2]))
            >= Some(record.stamp.time)
    }

    /// Applies a part, and notes its key if the value is missing.
    #[inline(never)]
    fn take_part(&mut self, stripe: &mut Stripe, at: Address, part: &Part<'_>, now: Time) -> Result<Outcome, HeapFull> {
        let holds_life = self.last_life.take() == Some(part.life);
        let holder = self.source_seen.as_ref().filter(|(slot, _)| holds_life && *slot == at.slot);
        lives::adopt_name(stripe, at, part, now)?;
        let outcome = match stripe.apply_part(at, part, now)? {
            Outcome::Stale if lives::join_renamed(stripe, at, part, holder.map(|(_, seen)| seen))? => Outcome::Applied,
            outcome => outcome,
        };
        if outcome == Outcome::Applied || stripe.knowledge.is_news(at.slot, part.stamp) {
            stripe.note_lack(at, part, now);
        }
        Ok(outcome)
    }

    /// Applies a piece of a collection, or a marker in its place if the key takes no values from other regions.
    #[inline(never)]
    fn take_piece(
        &mut self,
        stripe: &mut Stripe,
        slot: Slot,
        piece: &Piece<'_>,
        sender_seen: &Seen,
        now: Time,
        takes_additions: bool,
    ) -> Result<Outcome, HeapFull> {
        let (at, own, rule) =
            (stripe.address(slot, piece.key), stripe.origin().region(), stripe.prefixes.rule(piece.key));
        if self.source == Source::Region && !rule.shares_values_with(own) {
            let marker = rule.narrow(Record { key: piece.key, stamp: piece.stamp, state: State::Evicted }, own);
            return marker.map_or(Ok(Outcome::Refused), |marker| stripe.apply(at, &marker, sender_seen, now));
        }
        let mut content = Content::EMPTY;
        let Some(content) = piece.read(&mut content).and(Some(&content)) else { return Ok(Outcome::Refused) };
        // The stamp of the piece may be that of a floor.
        let written = content.head.written().max(content.head.cleared);
        let staged = self.copies.iter().position(|copy| copy.begins_with(piece)).map(|at| self.copies.swap_remove(at));
        let (mut leaf, mut removals) = (Vec::new(), None);
        let waits = if takes_additions { None } else { full::replacement_waits(stripe, at, piece.key, content) };
        if waits == Some(true) {
            self.pass_over(stripe, at, piece.key);
            return Ok(Outcome::Stale);
        }
        if !takes_additions && waits.is_none() {
            let held = stripe.find(at, piece.key).map(|handle| Entry::at(&stripe.heap, handle));
            // A floor may wait for room unless it was early. Nodes before 0.4.0 do not say which it was, and newer ones
            // send traces with an early floor.
            let may_floor_wait = content.ends_only_seen || self.scanning.get(&slot).is_some_and(Option::is_none);
            removals = content.without_additions(held.and_then(|held| stripe.stored(held)), may_floor_wait, &mut leaf);
            if removals.is_some() || staged.is_some() {
                let is_absent = held.is_none();
                self.pass_over(stripe, at, piece.key);
                if is_absent {
                    return Ok(Outcome::Stale);
                }
            }
        }
        let seen = self.source_seen.as_ref().filter(|(of, _)| *of == slot).map(|(_, seen)| seen);
        let scan = self.scanning.get(&slot);
        let sender = Sender {
            // Finality: this node takes a slot over, a client removes a member, and the giver's feed repeats it. So the
            // piece is merged, like one that a replica returns.
            source: if self.has_taken { Source::Replica } else { self.source },
            region: self.region,
            seen,
            row: sender_seen,
            is_scanning: scan.is_some(),
            told: scan.and_then(Option::as_ref),
        };
        let (content, staged) = (removals.as_ref().unwrap_or(content), staged.filter(|_| takes_additions));
        let apply = if self.is_mirror() { Stripe::mirror_piece } else { Stripe::apply_piece };
        let outcome = apply(stripe, at, piece.key, content, staged, sender, now)?;
        // Finality: a string here has beaten the piece, but the source may have forgotten a later delete. So the piece
        // does not protect that string from doubt.
        let is_same = |held: Entry<'_>| held.is_collection() || is_folded(held, content);
        let held = || stripe.find(at, piece.key).map(|handle| Entry::at(&stripe.heap, handle));
        if let Some(whole) = self.whole.get_mut(&slot).filter(|_| held().is_none_or(is_same)) {
            // A hidden copy does not show which members its source has removed, so the key stays in doubt. A region
            // that returns gets a list, by which it has judged them already.
            let has_list = sender.told.is_some_and(|told| told.list.is_some());
            let is_judged = has_list && content.ends_only_seen && content.head.gone > Stamp::ZERO;
            let is_partial = self.source != Source::Original && piece.is_unsure() && !is_judged;
            if !is_partial || sender.told.is_some_and(|told| told.is_settled(piece.key)) {
                whole.kept.insert(piece.key.into());
                // A write stays: the slot's losses include those of other keys, which may be later than this one's.
                whole.partial.extend((is_partial && content.head.lost == Time::ZERO).then(|| piece.key.into()));
            }
        }
        let reveals_gap = match (self.source, outcome) {
            (Source::Replica, Outcome::Applied) => {
                let mut news =
                    content.head.latest.iter().filter(|write| stripe.knowledge.is_news(slot, *write)).peekable();
                !self.is_unsent && (news.peek().is_none() || news.any(|write| may_be_passed(stripe, slot, write)))
            }
            // Only a piece that has lost against a string or a delete matters here. A collection that ends a newcomer's
            // member sends itself again.
            (Source::Region, Outcome::Stale) if stripe.holds_collection(at, piece.key) == Some(false) => {
                stripe.log_loser(at, piece.key, written);
                has_lost_to_forgotten(stripe, at, piece.key, written)
            }
            _ => false,
        };
        if reveals_gap {
            stripe.resend(at, now);
        }
        Ok(outcome)
    }

    /// Returns whether a record shows that other regions may lack what this node holds of its key, whatever they have
    /// seen. It `deletes_again` if it is a delete that had arrived before, and has met a value.
    #[inline]
    fn reveals_gap(
        &self,
        stripe: &Stripe,
        at: Address,
        record: &Record<'_>,
        outcome: Outcome,
        deletes_again: bool,
    ) -> bool {
        let is_old = |stamp: Stamp| stamp.time <= stripe.settings.frontier();
        match (self.source, outcome) {
            (Source::Replica, Outcome::Applied) => !self.is_unsent && may_be_passed(stripe, at.slot, record.stamp),
            // Agreement: a slot is copied here, a replica returns an old write to the giver, and the giver passes it
            // on. Other regions count that write as seen, so they would never get it.
            (Source::Original, Outcome::Applied) if self.is_move() => {
                let origin = record.stamp.origin;
                let is_own = origin.region() == stripe.origin().region();
                is_own && is_old(record.stamp) && stripe.seen().at(at.slot, origin) > Time::ZERO
            }
            (Source::Region, Outcome::Stale) if matches!(record.state, State::Value { .. }) => {
                has_lost_to_forgotten(stripe, at, record.key, record.stamp)
            }
            // Agreement: a delete is forgotten, a newcomer's older value arrives, and the repeated delete ends it here.
            // Regions that have forgotten the delete would keep the value.
            (Source::Region, Outcome::Applied) => deletes_again,
            _ => false,
        }
    }

    /// Returns whether a record under the floor is wanted, and cannot be older than one that was forgotten here.
    fn vouches_for(&self, stripe: &Stripe, slot: Slot, record: &Record<'_>) -> bool {
        self.source_seen.as_ref().is_some_and(|(of, seen)| {
            let is_news = record.stamp.origin != stripe.origin() && stripe.knowledge.is_news(slot, record.stamp);
            // A listed region wants each value, even one that it counts as seen: it may have got only a marker.
            // Elsewhere such a value was evicted, and would only displace another.
            let is_listed = stripe.prefixes.rule(record.key).lists(stripe.origin().region());
            // A write stays: the base passes an incarnation here, and a replica in its region then returns its last
            // records.
            let is_late =
                record.stamp.time <= stripe.seen().of(slot).base() && seen.listed(record.stamp.origin).is_some();
            // Agreement: this record is evicted and forgotten here, and a newcomer's older value takes its place. The
            // record has to replace that value.
            let is_outlived = || stripe.find(stripe.address(slot, record.key), record.key).is_some();
            let is_wanted = is_news
                || is_outlived()
                || is_late
                || is_listed
                || self.is_repair
                || stripe.lacks.contains(slot, record.key);
            let doubt = || match self.source {
                Source::Replica => stripe.knowledge.doubt_at_former(seen, slot, record.key),
                _ => stripe.knowledge.doubt_at(seen, slot, record.key),
            };
            *of == slot && is_wanted && record.stamp.time > doubt()
        })
    }
}

/// Returns whether other regions may count a write as seen that a replica has returned. They may have got a watermark of
/// its successor here, or have forgotten its incarnation. Neither holds for a recent write of another region, which a
/// former primary has received during its hand-over.
fn may_be_passed(stripe: &Stripe, slot: Slot, write: Stamp) -> bool {
    write.origin.region() == stripe.origin().region() || write.time <= stripe.knowledge.arrived(slot)
}

/// Returns whether an entry is the string that the patches of a piece were folded into.
fn is_folded(held: Entry<'_>, sent: &Content<'_>) -> bool {
    sent.shape.is_patched() && held.kind() == Kind::Value && sent.head.latest.iter().any(|it| it == held.stamp())
}

/// Returns whether a newcomer's write has lost against a record that some regions have forgotten by now.
fn has_lost_to_forgotten(stripe: &Stripe, at: Address, key: &[u8], stamp: Stamp) -> bool {
    let may_be_forgotten = |handle| {
        let winner = Entry::at(&stripe.heap, handle).stamp();
        winner > stamp
            && (winner.time <= stripe.settings.frontier()
                || stripe.knowledge.is_newcomer(at.slot, stamp.origin.region()))
    };
    stripe.knowledge.is_news(at.slot, stamp) && stripe.find(at, key).is_some_and(may_be_forgotten)
}

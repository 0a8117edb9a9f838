//! The receiving end of a feed: a replica that is fed, or a primary to which records are returned. `source` is the
//! other end.
//!
//! The sender is a node of this region, which its certificate proves if the bus has certificates. So this node trusts
//! everything that the sender says about any origin.

use std::time::Duration;

use bus::BusStream;
use clock::{Now, Origin, Time};
use geo_link::ends::{
    Disconnect, Listener, {self},
};
use geo_link_core::stream::{
    Applied, Authority, BodyError, Hello, Malformed, Receiver, ReceiverEvent, ReceiverOptions, Refusal, Section, Sink,
    StreamEnd, Want,
};
use node_cluster::{
    Epoch, Purpose,
    feeds::{FullCopy, Inflow, Need},
};
use node_store::{Changes, Crew, FeedItem};
use tokio_util::sync::CancellationToken;

use super::Shared;
use crate::limits::{FEED_ABANDONED_AFTER, FEED_ANSWER_DELAY};

/// Receives a feed until the feed or the assignment ends.
pub(super) async fn run(shared: &Shared, stream: BusStream, inflow: Inflow, ending: &CancellationToken) {
    let origin = shared.store.origin();
    let options = ReceiverOptions {
        timeout: FEED_ABANDONED_AFTER,
        authority: Authority::Everything,
        answer_delay: FEED_ANSWER_DELAY,
        idle_answer_delay: shared.intervals.idle_answer_delay,
        // A new primary begins ahead of its clock, and a replica issues no stamps.
        max_drift: Duration::from_secs(u64::from(u32::MAX)),
        ..ReceiverOptions::new(origin, shared.store.matrix().birth(origin))
    };
    let mut feeding = Feeding { shared, inflow, primary: None };
    let receiver = Receiver::new(options, shared.now());
    ends::receive(&mut feeding, receiver, stream, shared.local(), ending).await;
}

struct Feeding<'a> {
    shared: &'a Shared,
    inflow: Inflow,
    /// The origin of the sender and its latest watermark, if it is the primary of this node.
    primary: Option<(Origin, Time)>,
}

impl Listener for Feeding<'_> {
    async fn woken(&mut self) -> Result<(), StreamEnd> {
        // Subscribe first, then check.
        let (returned, dropped) = (self.shared.returned.notified(), self.shared.drops.changed());
        let drops = self.shared.drops.now();
        if self.inflow.is_ended_by(drops) || self.inflow.is_due(drops, &mut self.shared) {
            return Ok(());
        }
        tokio::select! {
            () = returned => {}
            () = dropped => {}
        }
        Ok(())
    }

    fn lost(&mut self, lost: &Disconnect) {
        let purpose = super::purpose_name(&self.inflow.purpose);
        if lost.is_in_order() || matches!(lost, Disconnect::End(StreamEnd::Bye)) {
            tracing::debug!(purpose, "feed has ended");
        } else {
            tracing::info!(error = %lost, purpose, "feed has ended");
        }
    }
}

impl Sink for Feeding<'_> {
    fn handle_event(&mut self, event: ReceiverEvent, receiver: &mut Receiver, now: Now) {
        match event {
            ReceiverEvent::Greeted(hello) => self.greeted(&hello, receiver, now),
            ReceiverEvent::Reported { row, .. } => self.inflow.handle_report(&self.shared.store, &row.seen),
            // A feed inside the region does not depend on which slots this node owns.
            _ => {}
        }
    }

    fn apply<'i>(
        &mut self,
        items: impl Iterator<Item = Result<FeedItem<'i>, BodyError>>,
        receiver: &mut Receiver,
        now: Now,
    ) -> Result<(), StreamEnd> {
        let _held = self.hold_slots()?;
        let (store, mut changes) = (&self.shared.store, Changes::default());
        for item in items {
            let item = item.map_err(Malformed::from)?;
            receiver.check(&item)?;
            if let (FeedItem::Watermark { origin, time }, Some((primary, until))) = (&item, &mut self.primary)
                && origin == primary
            {
                *until = *time;
            }
            let seen = receiver.sender_seen();
            changes.add(store, item, |change| self.inflow.intake.take_change(store, change, seen, now))?;
        }
        changes.end(store, |change| self.inflow.intake.take_change(store, change, receiver.sender_seen(), now))?;
        Ok(())
    }

    fn threads(&self) -> usize {
        self.shared.store.crew().map_or(1, Crew::threads)
    }

    fn apply_sections(&mut self, sections: &[Section], receiver: &mut Receiver, now: Now) -> Result<(), StreamEnd> {
        let _held = self.hold_slots()?;
        receiver.take_sections(sections, &mut self.inflow.intake, &self.shared.store, now, &|item| Ok(item))
    }

    fn applied(&mut self, applied: Applied) {
        // A delete makes room, so the heap takes it.
        _ = self.inflow.intake.end_batch(&self.shared.store, self.shared.now());
        let copy = applied.has_watermark.then(|| self.inflow.handle_watermark(&self.shared.store, self.shared));
        if let Some((primary, until)) = self.primary.filter(|_| applied.has_watermark) {
            self.shared.progress.lock().record_watermark(primary.incarnation(), until);
        }
        let Some(copy) = copy.flatten() else { return };
        if let FullCopy::Restamped(dropped) = copy {
            self.shared.mark.allow_going_back();
            tracing::warn!(dropped, "this replica has no more records from the future");
        }
        tracing::info!("this replica has a full copy of its primary's data");
    }

    fn answer(&mut self, receiver: &mut Receiver, now: Now) -> Result<(), StreamEnd> {
        if self.inflow.is_ended_by(self.shared.drops.now()) {
            return Err(StreamEnd::Dropped);
        }
        self.tell_need(receiver, now);
        Ok(())
    }
}

impl<'a> Feeding<'a> {
    /// Keeps all slots from being dropped while items are applied, unless the feed has to end.
    fn hold_slots(&self) -> Result<impl Sized + use<'a>, StreamEnd> {
        if self.inflow.is_replaced(self.shared) {
            return Err(StreamEnd::Closed(Refusal::Replaced));
        }
        let drops = self.shared.drops.lock();
        if self.inflow.is_ended_by(*drops) { Err(StreamEnd::Dropped) } else { Ok(drops) }
    }

    fn greeted(&mut self, hello: &Hello, receiver: &mut Receiver, now: Now) {
        self.primary = (self.inflow.purpose == Purpose::Follow).then_some((hello.origin, Time::ZERO));
        if !self.inflow.handle_greeting(hello.origin, Epoch(hello.claim.epoch)) {
            receiver.refuse(Refusal::Superseded(hello.origin));
        } else if !self.tell_need(receiver, now) {
            receiver.welcome(now, Want::Later);
        }
    }

    /// Tells the sender what this node needs, if that is due. Returns whether it was.
    fn tell_need(&mut self, receiver: &mut Receiver, now: Now) -> bool {
        match self.inflow.poll_need(&self.shared.store, self.shared.drops.now(), now, self.shared) {
            Some(Need::Clone(seen)) => receiver.welcome(now, Want::Clone(seen)),
            Some(Need::Resume(seen)) => receiver.welcome(now, Want::Resume(seen)),
            Some(Need::Nothing) => receiver.refuse(Refusal::Other("these slots have already been taken".to_owned())),
            None => return false,
        }
        true
    }
}

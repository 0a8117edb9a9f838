//! Asks over one link for the values that a node [lacks](crate::stripe::lacks).

use std::sync::atomic::Ordering::Relaxed;

use clock::{RegionId, Time};
use node_protocol::slot::Slot;

use crate::{
    lacks::LackKey,
    limits::{LACK_BYTES_PER_POLL, LACK_VISITS_PER_POLL},
    node::Store,
};

/// The place of one link among the keys that a node lacks.
#[derive(Debug)]
pub struct Asker {
    /// Since when the link can be asked.
    began: Time,
    last: Option<LackKey>,
}

impl Asker {
    /// Creates the place of a link that can be asked from this time on.
    pub const fn new(now: Time) -> Self {
        Self { began: now, last: None }
    }

    /// Returns the next keys to ask of a node in `region`, among the slots that it `has`.
    pub fn poll(&mut self, store: &Store, region: RegionId, has: impl Fn(Slot) -> bool, now: Time) -> Vec<Box<[u8]>> {
        let (mut asked, mut bytes, mut visits) = (Vec::new(), 0, 0);
        if store.settings.lacking.load(Relaxed) == 0 {
            return asked;
        }
        for index in self.last.as_ref().map_or(0, |(slot, _)| store.stripe_of(*slot))..store.stripes() {
            let mut stripe = store.lock(index);
            while let Some(key) = stripe.lacks.next(self.last.as_ref()) {
                if visits >= LACK_VISITS_PER_POLL || bytes >= LACK_BYTES_PER_POLL {
                    return asked;
                }
                visits += 1;
                if has(key.0) && stripe.ask(&key, region, self.began, now) {
                    bytes += key.1.len();
                    asked.push(key.1.clone());
                }
                self.last = Some(key);
            }
        }
        self.last = None;
        asked
    }
}

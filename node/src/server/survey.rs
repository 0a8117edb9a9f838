//! Takes the samples for the [usage](crate::parts::usage) by prefix, and for the recent growth of counters.

use std::{
    collections::VecDeque,
    mem,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use clock::Now;
use node_protocol::{
    command_table::{Command, Flags},
    resp::Args,
    slot::SlotRange,
};
use node_store::{Clash, keyspace::Keyspace};

use super::Server;
use crate::{
    limits::{SURVEY_PAUSE_FACTOR, SURVEY_PAUSE_MIN, SURVEY_ROUND_MAX},
    parts::usage::Tally,
};

/// The longest time over which an alert looks at a counter.
const HISTORY: Duration = Duration::from_secs(300);

/// The most keys of one request that are looked at.
const KEYS_MAX: usize = 4;

/// A part of housekeeping.
#[derive(Debug, Default)]
pub struct Survey {
    /// When the counters are sampled next, and when the next count may begin.
    due: [Duration; 2],
    /// The changes and the used bytes of the store when the last count began.
    counted: (u64, usize),
    count: Option<Count>,
    conflicts: u64,
}

#[derive(Debug, Default)]
struct Count {
    tally: Tally,
    stripe: usize,
    took: Duration,
}

/// The counters of losses, since the start or within some time.
#[derive(Clone, Copy, Debug, Default)]
pub struct Losses {
    /// Stamps that were forgotten early.
    pub forgotten: u64,
    /// Values that were refused or dropped in doubt.
    pub doubted: u64,
    /// Values that were evicted.
    pub evicted: u64,
    /// Commands that got OOM.
    pub refused: u64,
}

/// Samples of [`Losses`], the oldest first.
#[derive(Debug, Default)]
pub(crate) struct History(Mutex<VecDeque<(Duration, Losses)>>);

impl Survey {
    /// Runs one round.
    pub fn tend(&mut self, server: &Server, now: Now) {
        let store = &server.store;
        if now.monotonic >= self.due[0] {
            self.due[0] = now.monotonic + SURVEY_PAUSE_MIN;
            server.note_losses(now.monotonic);
            self.note_conflicts(server);
        }
        let state = (store.changes(), store.settings().used_bytes());
        if self.count.is_none() && now.monotonic >= self.due[1] && mem::replace(&mut self.counted, state) != state {
            self.count = Some(Count::default());
        }
        if let Some(count) = self.count.take_if(|count| count.advance(server, now)) {
            self.due[1] = now.monotonic + SURVEY_PAUSE_MIN.max(count.took * SURVEY_PAUSE_FACTOR);
            server.usage.publish(count.tally);
        }
    }

    fn note_conflicts(&mut self, server: &Server) {
        let total = Clash::ALL.iter().map(|clash| server.store.ledger().total(*clash)).sum();
        let new = total - mem::replace(&mut self.conflicts, total);
        let sample = server.store.ledger().latest(new as usize);
        sample
            .iter()
            .for_each(|one| server.usage.note(&one.key, |it| it.conflicts += new as f64 / sample.len() as f64));
    }
}

impl Count {
    /// Counts some stripes. Returns whether those were the last.
    fn advance(&mut self, server: &Server, now: Now) -> bool {
        let (store, began) = (&server.store, Instant::now());
        while self.stripe < store.stripes() && began.elapsed() < SURVEY_ROUND_MAX {
            let per_stripe = SlotRange::ALL.count() / store.stripes();
            for slot in (0..per_stripe).filter_map(|index| SlotRange::ALL.at(self.stripe * per_stripe + index)) {
                store
                    .lock(self.stripe)
                    .sample_keys(slot, |key, keys, bytes| self.tally.add(key, keys, keys * bytes as f64));
            }
            let mut next = Some(0);
            while let Some(from) = next {
                next = store
                    .lock(self.stripe)
                    .scan_large(from, now.wall, |key, bytes| self.tally.add(key, 0.0, bytes as f64));
            }
            self.stripe += 1;
        }
        self.took += began.elapsed();
        self.stripe == store.stripes()
    }
}

impl Server {
    /// Counts a request that this node serves, and that stands for so many.
    pub(crate) fn note_usage(&self, command: &Command, args: Args<'_>, weight: f64, now: Now) {
        let keys = command.keys_of(args);
        let (all, sample) = (keys.clone().count() as f64, keys.take(KEYS_MAX));
        let weight = weight * all / sample.clone().count() as f64;
        for key in sample {
            if command.is(Flags::READONLY) {
                let is_hit = Keyspace::new(&self.store, now).with(key, |mut key| key.probe().is_some());
                self.usage.note(key, |it| *(if is_hit { &mut it.hits } else { &mut it.misses }) += weight);
            } else {
                let bytes = args.iter().skip(1).map(<[u8]>::len).sum::<usize>() * self.store.count_receivers(key);
                self.usage.note(key, |it| it.link_bytes += weight * bytes as f64 / all);
            }
        }
    }

    /// Returns the losses of about the last `span`, which is five minutes at most. May wait for stripes.
    pub fn losses_within(&self, span: Duration) -> Losses {
        let (now, all) = (self.clock.now().monotonic, self.losses());
        let history = self.history.0.lock().unwrap_or_else(PoisonError::into_inner);
        let then = history.iter().rfind(|(at, _)| *at + span <= now).map(|(_, then)| *then).unwrap_or_default();
        Losses {
            forgotten: all.forgotten.saturating_sub(then.forgotten),
            doubted: all.doubted.saturating_sub(then.doubted),
            evicted: all.evicted.saturating_sub(then.evicted),
            refused: all.refused.saturating_sub(then.refused),
        }
    }

    fn note_losses(&self, now: Duration) {
        let losses = self.losses();
        let mut history = self.history.0.lock().unwrap_or_else(PoisonError::into_inner);
        history.push_back((now, losses));
        while history.get(1).is_some_and(|(at, _)| *at + HISTORY <= now) {
            history.pop_front();
        }
    }

    fn losses(&self) -> Losses {
        let counters = self.store.counters();
        let (doubted, refused) = (counters.refused_news + counters.dropped_in_doubt, self.stats.memory_refusals());
        Losses { forgotten: counters.forgotten_early, doubted, evicted: counters.evicted, refused }
    }
}

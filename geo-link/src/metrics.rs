//! The metrics of links.
//!
//! Counters and histograms use cached handles per peer: using a handle takes a few nanoseconds, looking up a name about
//! a hundred. They go to the recorder that is installed when the links start. Gauges are published by name before each
//! scrape, from the contents of `/status` ([`publish`]). A recorder that drops gauges that were not published since the
//! last scrape therefore shows no removed links.

use metrics::{Counter, Histogram, counter, gauge, histogram};
use node_store::OutcomeCounts;

use crate::{
    names,
    status::{InState, LinksStatus, PausedStatus},
};

/// The metrics of both links with one peer.
pub(crate) struct PeerMetrics {
    pub(crate) out: OutMetrics,
    pub(crate) r#in: InMetrics,
}

/// The metrics of the sending end of a link.
pub(crate) struct OutMetrics {
    pub(crate) bytes: BytesMetrics,
    pub(crate) connects: Counter,
    pub(crate) sent_messages: Counter,
    pub(crate) dropped_messages: Counter,
}

/// The metrics of the receiving end of a link.
pub(crate) struct InMetrics {
    pub(crate) bytes: BytesMetrics,
    pub(crate) delay: Histogram,
    pub(crate) delivered_messages: Counter,
    pub(crate) dropped_messages: Counter,
    slots_compared: Counter,
    applied: Counter,
    stale: Counter,
    refused: Counter,
}

/// The size of batches in bytes, before and after compression.
pub(crate) struct BytesMetrics {
    raw: Counter,
    wire: Counter,
}

/// Publishes the gauges of all links of the region `own`.
pub(crate) fn publish(own: &str, links: &LinksStatus) {
    let is = |condition: bool| f64::from(u8::from(condition));
    let pause = |from: &str, to: &str, paused: &Option<PausedStatus>| {
        if let Some(paused) = paused {
            gauge!(names::LINK_PAUSED_TIMESTAMP_SECONDS, "from" => from.to_owned(), "to" => to.to_owned())
                .set(paused.since);
        }
    };
    for link in &links.out {
        gauge!(names::LINK_UP, "from" => own.to_owned(), "to" => link.to.clone()).set(is(link.up));
        pause(own, &link.to, &link.paused);
        if link.up {
            gauge!(names::LINK_RECORDS_TO_GO, "from" => own.to_owned(), "to" => link.to.clone())
                .set(link.records_to_go as f64);
        }
        if let Some(offset) = link.clock_offset_seconds {
            gauge!(names::CLOCK_OFFSET_SECONDS, "peer" => link.to.clone()).set(offset);
        }
    }
    for link in &links.r#in {
        let set = |name: &'static str, value| {
            gauge!(name, "from" => link.from.clone(), "to" => own.to_owned()).set(value);
        };
        pause(&link.from, own, &link.paused);
        set(names::LINK_UP, is(link.up));
        set(names::LINK_HELD, is(link.state == InState::Held));
        set(names::LINK_FULL, is(link.state == InState::Full));
        set(names::REPLICATION_LAG_SECONDS, link.lag_seconds);
        set(names::PREFIXES_DIFFER, is(link.prefixes_differ));
        set(names::SLOTS_DIFFERING, link.slots_differing as f64);
    }
}

/// Returns the counter of the published messages of a link that have this outcome.
pub(crate) fn messages(from: &str, to: &str, outcome: &'static str) -> Counter {
    counter!(names::LINK_MESSAGES_TOTAL, "from" => from.to_owned(), "to" => to.to_owned(), "outcome" => outcome)
}

impl PeerMetrics {
    pub(crate) fn new(own: &str, peer: &str) -> Self {
        Self { out: OutMetrics::new(own, peer), r#in: InMetrics::new(peer, own) }
    }
}

impl OutMetrics {
    fn new(from: &str, to: &str) -> Self {
        Self {
            bytes: BytesMetrics::new(from, to),
            sent_messages: messages(from, to, "sent"),
            dropped_messages: messages(from, to, "dropped"),
            connects: counter!(names::LINK_CONNECTS_TOTAL, "from" => from.to_owned(), "to" => to.to_owned()),
        }
    }
}

impl InMetrics {
    fn new(from: &str, to: &str) -> Self {
        let (from, to) = (from.to_owned(), to.to_owned());
        let records = |outcome: &'static str| {
            let labels = [("from", from.clone()), ("to", to.clone()), ("outcome", outcome.to_owned())];
            counter!(names::LINK_RECORDS_TOTAL, &labels)
        };
        Self {
            bytes: BytesMetrics::new(&from, &to),
            delay: histogram!(names::REPLICATION_DELAY_SECONDS, "from" => from.clone(), "to" => to.clone()),
            slots_compared: counter!(names::SLOTS_COMPARED_TOTAL, "from" => from.clone(), "to" => to.clone()),
            delivered_messages: messages(&from, &to, "delivered"),
            dropped_messages: messages(&from, &to, "dropped"),
            applied: records("applied"),
            stale: records("stale"),
            refused: records("refused"),
        }
    }

    /// Sets how many slots were compared with the other region in total.
    pub(crate) fn compared(&self, slots: u64) {
        self.slots_compared.absolute(slots);
    }

    /// Adds the records of one batch.
    pub(crate) fn count(&self, tally: OutcomeCounts) {
        self.applied.increment(tally.applied);
        self.stale.increment(tally.stale);
        self.refused.increment(tally.refused);
    }
}

impl BytesMetrics {
    pub(crate) fn new(from: &str, to: &str) -> Self {
        let bytes = |kind: &'static str| {
            let labels = [("from", from.to_owned()), ("to", to.to_owned()), ("kind", kind.to_owned())];
            counter!(names::LINK_BYTES_TOTAL, &labels)
        };
        Self { raw: bytes("raw"), wire: bytes("wire") }
    }

    pub(crate) fn count(&self, raw_bytes: usize, wire_bytes: usize) {
        self.raw.increment(raw_bytes as u64);
        self.wire.increment(wire_bytes as u64);
    }
}

//! Follows one key through a world, to explain a violation: what arrives in its slot, and what each node holds.

use std::{cell::RefCell, collections::BTreeMap};

use node_protocol::{database::Database, slot::Slot};
use node_store::{FeedItem, Store};

use crate::names::tag;

/// The watch over one key.
#[derive(Debug)]
pub(crate) struct Watch {
    name: Vec<u8>,
    /// What each node held at the last look.
    held: RefCell<BTreeMap<String, String>>,
    /// Lines for the trace.
    pub(crate) lines: RefCell<Vec<String>>,
}

impl Watch {
    /// Watches a key as a violation names it, such as `shared{3} in database 1`.
    pub(crate) fn new(shown: &str) -> Option<Self> {
        let (name, rest) = shown.split_once('{')?;
        let (number, rest) = rest.split_once('}')?;
        let database = Database::parse(rest.strip_prefix(" in database ").unwrap_or("0").as_bytes())?;
        let name = database.stored(format!("{name}{{{}}}", tag(number.parse().ok()?)).as_bytes());
        Some(Self { name, held: RefCell::default(), lines: RefCell::default() })
    }

    /// Notes the items that concern the key or its whole slot.
    pub(crate) fn note_arrived(&self, node: &str, change: &[FeedItem<'_>]) {
        let concerns = |item: &&FeedItem<'_>| match item {
            FeedItem::Record { record, .. } => record.key == self.name,
            FeedItem::Part { part, .. } => part.key == self.name,
            FeedItem::Piece { piece, .. } => piece.key == self.name,
            FeedItem::Fill { fill, .. } => fill.key == self.name,
            FeedItem::Flush { .. } => true,
            other => other.slot() == Some(Slot::of(&self.name)),
        };
        let items = (1..).zip(change).filter(|(_, item)| concerns(item));
        let line = |(nth, item)| format!("watch: {node} gets {item:?}, item {nth} of {}", change.len());
        self.lines.borrow_mut().extend(items.map(line));
    }

    /// Notes a change of any key that has made a node refuse or drop a value.
    pub(crate) fn note_doubted(&self, node: &str, change: &[FeedItem<'_>]) {
        self.lines.borrow_mut().extend(change.iter().map(|item| format!("watch: {node} doubts in {item:?}")));
    }

    /// Notes what a node holds of the key, if that has changed.
    pub(crate) fn look(&self, node: &str, store: &Store) {
        let at = store.address(&self.name);
        let stripe = store.lock(store.stripe_of(at.slot));
        let entry = stripe.describe(at, &self.name);
        let held = format!("{} as {}", entry.as_deref().unwrap_or("nothing"), store.origin());
        if self.held.borrow_mut().insert(node.to_owned(), held.clone()).is_some_and(|former| former != held) {
            let (floor, seen) = (stripe.floor(at.slot), stripe.seen().of(at.slot));
            self.lines.borrow_mut().push(format!("watch: {node} holds {held}, floor {floor:?}, {seen:?}"));
        }
    }
}

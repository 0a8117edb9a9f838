//! The slots in which this region still lacks a write that a home has acknowledged to a client of this node.
//!
//! A reply does not wait for a backlog of replication. Instead, reads of such a slot go home until the write is here.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use node_protocol::slot::{Slot, SlotSet};
use node_store::Token;

use super::lock;

/// See the module documentation.
#[derive(Debug, Default)]
pub(crate) struct Behind {
    is_any: AtomicBool,
    /// The latest token for each slot.
    tokens: Mutex<BTreeMap<Slot, Arc<Token>>>,
}

impl Behind {
    /// Returns whether reads of a key have to go home.
    pub(crate) fn has(&self, key: &[u8]) -> bool {
        self.is_any() && lock(&self.tokens).contains_key(&Slot::of(key))
    }

    /// Returns whether any slot is behind.
    pub(crate) fn is_any(&self) -> bool {
        self.is_any.load(Relaxed)
    }

    /// Notes that these slots have not reached a token.
    pub(crate) fn note(&self, slots: &SlotSet, token: Token) {
        let (mut tokens, token) = (lock(&self.tokens), Arc::new(token));
        tokens.extend(slots.iter().map(|slot| (slot, token.clone())));
        self.is_any.store(!tokens.is_empty(), Relaxed);
    }

    /// Returns the tokens, each with its slots.
    pub(crate) fn all(&self) -> Vec<(Arc<Token>, SlotSet)> {
        let mut all = BTreeMap::new();
        for (slot, token) in lock(&self.tokens).iter() {
            all.entry(Arc::as_ptr(token)).or_insert_with(|| (token.clone(), SlotSet::new())).1.insert(*slot);
        }
        all.into_values().collect()
    }

    /// Notes that these slots need one of those tokens no longer. A slot that has got a later one stays behind.
    pub(crate) fn clear(&self, token: &Arc<Token>, slots: &SlotSet) {
        let mut tokens = lock(&self.tokens);
        for slot in slots.iter() {
            if tokens.get(&slot).is_some_and(|latest| Arc::ptr_eq(latest, token)) {
                tokens.remove(&slot);
            }
        }
        self.is_any.store(!tokens.is_empty(), Relaxed);
    }
}

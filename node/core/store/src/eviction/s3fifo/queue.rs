//! A queue of tickets, in chunks: it grows without copying, and its memory returns as it shrinks.

use std::collections::VecDeque;

use node_protocol::slot::Slot;

use crate::records::{Address, KeyHash};

/// Tickets per chunk: 3 KiB.
const CHUNK: usize = 256;

/// The place of a value in a queue.
#[derive(Clone, Copy, Debug)]
pub(super) struct Ticket {
    /// Rises across all stripes, and wraps around.
    pub(crate) number: u32,
    hash: KeyHash,
    slot: Slot,
    /// The square root of the entry's bytes: 16 bits cover all sizes, and are exact enough to weigh queues.
    root: u16,
}

const _: () = assert!(size_of::<Ticket>() == 12);

impl Ticket {
    pub(crate) fn new(number: u32, at: Address, bytes: usize) -> Self {
        Self { number, hash: at.hash, slot: at.slot, root: (bytes as f32).sqrt() as u16 }
    }

    pub(crate) fn with_bytes(self, bytes: usize) -> Self {
        Self::new(self.number, self.at(), bytes)
    }

    pub(crate) const fn at(self) -> Address {
        Address { slot: self.slot, hash: self.hash }
    }

    /// Returns about how many bytes the entry had when it was queued.
    pub(crate) fn bytes(self) -> usize {
        usize::from(self.root).pow(2)
    }
}

/// Tickets, the oldest first. No chunk is empty.
#[derive(Debug, Default)]
pub(super) struct Queue {
    chunks: VecDeque<VecDeque<Ticket>>,
    len: usize,
    bytes: usize,
}

impl Queue {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    /// Returns the bytes of the entries that the tickets stand for.
    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn oldest(&self) -> Option<&Ticket> {
        self.chunks.front()?.front()
    }

    pub(crate) fn push(&mut self, ticket: Ticket) {
        (self.len, self.bytes) = (self.len + 1, self.bytes + ticket.bytes());
        match self.chunks.back_mut().filter(|chunk| chunk.len() < CHUNK) {
            Some(chunk) => chunk.push_back(ticket),
            None => self.chunks.push_back_mut(VecDeque::with_capacity(CHUNK)).push_back(ticket),
        }
    }

    pub(crate) fn reweigh_youngest(&mut self, is_meant: impl FnOnce(Ticket) -> bool, bytes: usize) {
        if let Some(ticket) = self.chunks.back_mut().and_then(VecDeque::back_mut).filter(|ticket| is_meant(**ticket)) {
            let former = std::mem::replace(ticket, ticket.with_bytes(bytes));
            self.bytes = self.bytes - former.bytes() + ticket.bytes();
        }
    }

    pub(crate) fn pop(&mut self) -> Option<Ticket> {
        let ticket = self.chunks.front_mut()?.pop_front()?;
        self.chunks.pop_front_if(|chunk| chunk.is_empty());
        (self.len, self.bytes) = (self.len - 1, self.bytes - ticket.bytes());
        Some(ticket)
    }
}

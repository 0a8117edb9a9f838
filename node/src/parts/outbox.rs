//! The messages for one client that are not replies, until its connection sends them.
//!
//! An invalidation may be merged with others: a repetition says nothing new, and one about all keys covers the rest.
//! Every other message is kept as it is. A large payload is not copied, but shared with its other receivers.

use std::sync::Arc;

use crate::limits::OUTBOX_BYTES_MAX;

/// Encoded messages in their order.
#[derive(Debug, Default)]
pub(crate) struct Outbox {
    /// Messages, of which the last ends with a shared payload and a line break. They come before `bytes`.
    shared: Vec<(Vec<u8>, Arc<[u8]>)>,
    bytes: Vec<u8>,
    /// From here on there are only invalidations.
    invalidations: usize,
    /// Where the last message begins, if it is an invalidation; else the end.
    last_invalidation: usize,
}

/// What was taken from an outbox, in the same form.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Mail {
    pub(crate) shared: Vec<(Vec<u8>, Arc<[u8]>)>,
    pub(crate) bytes: Vec<u8>,
}

impl Mail {
    /// Returns all messages in one piece.
    pub(crate) fn joined(self) -> Vec<u8> {
        let shared = self.shared.iter().flat_map(|(before, payload)| [&before[..], payload, b"\r\n"]);
        shared.chain([&self.bytes[..]]).collect::<Vec<_>>().concat()
    }
}

impl Outbox {
    /// Adds a message that is not an invalidation. The caller bounds these.
    pub(crate) fn push(&mut self, message: &[u8]) {
        self.bytes.extend_from_slice(message);
        (self.invalidations, self.last_invalidation) = (self.bytes.len(), self.bytes.len());
    }

    /// Ends the last message with a payload.
    pub(crate) fn share(&mut self, payload: Arc<[u8]>) {
        self.shared.push((std::mem::take(&mut self.bytes), payload));
        (self.invalidations, self.last_invalidation) = (0, 0);
    }

    pub(crate) const fn has_shared(&self) -> bool {
        !self.shared.is_empty()
    }

    /// Returns the bytes of the messages, and those of their buffers. Each receiver of a payload counts its part.
    pub(crate) fn size(&self) -> (usize, usize) {
        self.shared.iter().fold((self.bytes.len(), self.bytes.capacity()), |(bytes, held), (before, payload)| {
            (
                bytes + before.len() + payload.len(),
                held + before.capacity() + payload.len() / Arc::strong_count(payload),
            )
        })
    }

    /// Adds an invalidation, unless it repeats the last message. If there is no room, the one `of_all` keys replaces it
    /// and the invalidations directly before it.
    pub(crate) fn push_invalidation(&mut self, message: &[u8], of_all: impl FnOnce() -> Vec<u8>) {
        if self.bytes[self.last_invalidation..] == *message {
            return;
        }
        if self.bytes.len() + message.len() <= OUTBOX_BYTES_MAX {
            self.last_invalidation = self.bytes.len();
            self.bytes.extend_from_slice(message);
        } else {
            self.last_invalidation = self.invalidations;
            self.bytes = [&self.bytes[..self.invalidations], &of_all()].concat();
        }
    }

    /// Removes all messages, and returns them.
    pub(crate) fn take(&mut self) -> Mail {
        let Self { shared, bytes, .. } = std::mem::take(self);
        Mail { shared, bytes }
    }
}

#[cfg(test)]
mod tests {
    use super::{OUTBOX_BYTES_MAX, Outbox};

    fn invalidate(outbox: &mut Outbox, message: &[u8]) {
        outbox.push_invalidation(message, || b"all ".to_vec());
    }

    #[test]
    fn only_a_repeated_invalidation_is_dropped() {
        let mut outbox = Outbox::default();
        (0..2).for_each(|_| invalidate(&mut outbox, b"key "));
        (0..2).for_each(|_| outbox.push(b"news "));
        invalidate(&mut outbox, b"key ");
        assert_eq!(outbox.take().joined(), b"key news news key ");
        invalidate(&mut outbox, b"key ");
        assert_eq!(outbox.take().joined(), b"key ");
    }

    #[test]
    fn invalidation_that_equals_the_end_of_another_is_kept() {
        let mut outbox = Outbox::default();
        invalidate(&mut outbox, b"monkey ");
        invalidate(&mut outbox, b"key ");
        assert_eq!(outbox.take().joined(), b"monkey key ");
    }

    #[test]
    fn full_outbox_merges_invalidations_and_keeps_other_messages() {
        let (mut outbox, large) = (Outbox::default(), vec![b'x'; OUTBOX_BYTES_MAX]);
        outbox.push(b"news ");
        invalidate(&mut outbox, b"key ");
        invalidate(&mut outbox, &large);
        assert_eq!(outbox.take().joined(), b"news all ");
    }
}

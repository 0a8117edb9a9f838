//! Counts the data that a reply repeats.
//!
//! A reply without repetitions is about as large as the data that it shows, and the node holds that. But a small request
//! can name one large value thousands of times. So a reply that repeats much gets a lower limit.

use std::collections::BTreeSet;

use super::Reply;

/// The items of one reply, by their names. Only those at the end of a large reply are remembered.
#[derive(Debug)]
pub struct Repeats<N> {
    names: BTreeSet<N>,
    /// Where the last item ends.
    end: usize,
    bytes: usize,
}

impl<N: Ord> Repeats<N> {
    /// Begins to count before the first item.
    #[inline]
    pub fn of(reply: &Reply<'_>) -> Self {
        Self { names: BTreeSet::new(), end: reply.buffered(), bytes: 0 }
    }

    /// Notes the item that was just written. Afterwards the reply may be [too large](Reply::is_too_large).
    #[inline]
    pub fn note(&mut self, reply: &mut Reply<'_>, name: N) {
        self.note_with(reply, || Some(name));
    }

    /// As [`note`](Self::note), for a name that takes time to find. An item without a name repeats nothing.
    #[inline]
    pub fn note_with(&mut self, reply: &mut Reply<'_>, name: impl FnOnce() -> Option<N>) {
        let start = std::mem::replace(&mut self.end, reply.buffered());
        if self.end > reply.repeats_max()
            && let Some(name) = name()
        {
            self.count(reply, name, self.end.saturating_sub(start));
        }
    }

    #[cold]
    fn count(&mut self, reply: &mut Reply<'_>, name: N, bytes: usize) {
        if !self.names.insert(name) {
            self.bytes += bytes;
        }
        if self.bytes > reply.repeats_max() {
            reply.limit_as_repeating();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Repeats;
    use crate::resp::{Protocol, Reply};

    /// Returns how many items of 100 bytes are written before the reply is too large.
    fn written(names: impl Iterator<Item = u32>) -> usize {
        let mut out = Vec::new();
        let reply = &mut Reply::new(&mut out, Protocol::Resp2).up_to(100_000).repeating_up_to(2_000);
        let mut repeats = Repeats::of(reply);
        let fits = |name: &u32| {
            reply.bulk(&[0; 93]);
            repeats.note(reply, *name);
            !reply.is_too_large()
        };
        names.take_while(fits).count()
    }

    #[test]
    fn only_repeated_data_counts_against_the_lower_limit() {
        assert_eq!(written(0..2_000), 1_000);
        assert_eq!(written((0..500).chain(495..500).chain(500..2_000)), 1_000);
        assert_eq!(written((0..500).chain(400..500)), 505);
        assert_eq!(written(std::iter::repeat_n(7, 2_000)), 20);
    }
}

//! Compression of large values, where they are stored.
//!
//! An entry is written as it is, and then replaced by a compressed copy if that saves an eighth. Whatever reads the
//! bytes of a value first takes a [plain](Entry::plain) copy of its entry. So commands, digests and feeds never see
//! compressed bytes, and each node decides for itself. On links, batches are compressed as a whole.

use super::Stripe;
use crate::{
    limits::COMPRESSED_BYTES_MAX,
    memory::{Entry, Handle, entry},
    records::{Address, Kind},
};

impl Stripe {
    /// Compresses the value that was just written to the record of a key, if it is long enough.
    #[inline]
    pub(crate) fn compress_written(&mut self, at: Address, key: &[u8], value: &[u8]) {
        if value.len() >= self.settings.compress_from() {
            self.compress_record(at, key);
        }
    }

    #[cold]
    fn compress_record(&mut self, at: Address, key: &[u8]) {
        if let Some(handle) = self.find(at, key) {
            self.compress(at, handle);
        }
    }

    /// Replaces an entry by a compressed one, if that is worth it and the heap has room.
    pub(super) fn compress(&mut self, at: Address, handle: Handle) {
        let held = Entry::at(&self.heap, handle);
        if held.kind() != Kind::Value || held.is_compressed() || held.length() > COMPRESSED_BYTES_MAX {
            return;
        }
        let compressed = held.compressed();
        if compressed.len() <= held.size() / 8 * 7
            && let Ok(new) = entry::store_copy(&mut self.heap, &compressed)
        {
            self.table_mut(at.slot).exchange(at.hash, handle, new);
            self.heap.release(handle);
            self.publish();
        }
    }
}

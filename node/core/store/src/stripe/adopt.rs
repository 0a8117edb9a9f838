//! Takes over the buffer in which a large value has arrived, in place of a stand-in that was written for it.

use clock::Time;

use super::Stripe;
use crate::{
    memory::{BufferedValue, Entry, Handle, entry},
    records::{Address, Kind},
};

impl Stripe {
    /// Gives a key the real `value`, if a string was written to it after this stripe had [`issued`](Self::issued) that
    /// time. The caller has held the stripe since then. Otherwise `value` stays where it is.
    pub fn adopt_value(&mut self, at: Address, key: &[u8], issued: Time, value: &mut Option<BufferedValue>) {
        let is_stand_in = |handle: &Handle| {
            let held = Entry::at(&self.heap, *handle);
            let is_new = held.stamp().origin == self.origin() && held.stamp().time > issued;
            is_new && held.kind() == Kind::Value && !held.is_collection()
        };
        let Some(former) = [self.find(at, key), self.held_fill(at, key)].into_iter().flatten().find(is_stand_in) else {
            return;
        };
        let Some(value) = value.take() else { return };
        let compresses = value.place.len() >= self.settings.compress_from();
        // Readers were told of the stand-in.
        self.is_quiet = true;
        let adopted = self.exchange(at, former, |heap| entry::adopt(heap, former, value));
        self.is_quiet = false;
        let adopted = adopted.expect("2^31 large blocks do not fit into any memory");
        self.note_size(adopted);
        self.publish();
        if compresses {
            self.compress(at, adopted);
        }
    }
}

//! The proxy's copy of a hot key: when it may be served.
//!
//! A copy counts from the moment at which the primary was *asked*, since the answer may be late by any time. It is
//! served for a bounded age from there, and never if a write through this proxy has ended since. All times are
//! monotonic.

use std::{sync::Arc, time::Duration};

use clock::Now;
use node_protocol::resp::Value;

/// The copy of one key. See the module documentation.
#[derive(Debug, Default)]
pub struct HotCopy {
    /// The content, and when the primary was asked that confirmed it.
    confirmed: Option<(Arc<Content>, Duration)>,
    /// When the last write through this proxy ended that may have changed the key.
    written: Duration,
}

/// What a node has of a key.
#[derive(Debug)]
pub struct Content {
    /// The reply to `REGION VERSION`.
    pub version: Value,
    /// The value, unless the key is absent.
    pub value: Option<Vec<u8>>,
    /// In milliseconds since the Unix epoch.
    pub expiry_ms: u64,
}

impl HotCopy {
    /// Returns the content, if it may be served.
    pub fn valid(&self, max_age: Duration, now: Now) -> Option<Arc<Content>> {
        let (content, asked) = self.confirmed.as_ref()?;
        (*asked > self.written && now.monotonic < *asked + max_age && now.unix_ms() < content.expiry_ms)
            .then(|| content.clone())
    }

    /// Returns the content, however old it is.
    pub fn content(&self) -> Option<Arc<Content>> {
        self.confirmed.as_ref().map(|(content, _)| content.clone())
    }

    /// Handles the answer of a primary that was `asked` at this time.
    pub fn handle_answer(&mut self, content: Arc<Content>, asked: Duration) {
        self.confirmed = Some((content, asked));
    }

    /// Handles the end of a write through this proxy.
    pub fn handle_write(&mut self, now: Duration) {
        self.written = self.written.max(now);
    }

    /// Handles an invalidation, or the loss of the connection that would bring it.
    pub fn handle_invalidation(&mut self) {
        self.confirmed = None;
    }
}

#[cfg(test)]
mod tests {
    use super::{Arc, Content, Duration, HotCopy, Now, Value};

    const MS: Duration = Duration::from_millis(1);

    fn answer(copy: &mut HotCopy, asked: u32, expiry_ms: u64) {
        copy.handle_answer(Arc::new(Content { version: Value::Integer(1), value: None, expiry_ms }), asked * MS);
    }

    fn is_served(copy: &HotCopy, at: u32) -> bool {
        copy.valid(100 * MS, Now { wall: clock::Time::from_unix_ms(at.into()), monotonic: at * MS }).is_some()
    }

    #[test]
    fn copy_ends_with_its_age_its_expiry_or_an_invalidation() {
        let mut copy = HotCopy::default();
        answer(&mut copy, 10, u64::MAX);
        assert!(is_served(&copy, 109) && !is_served(&copy, 110));
        answer(&mut copy, 10, 50);
        assert!(is_served(&copy, 49) && !is_served(&copy, 50));
        copy.handle_invalidation();
        assert!(!is_served(&copy, 11));
    }

    #[test]
    fn late_answer_does_not_undo_a_write() {
        let mut copy = HotCopy::default();
        copy.handle_write(20 * MS);
        copy.handle_write(5 * MS);
        answer(&mut copy, 20, u64::MAX);
        assert!(!is_served(&copy, 30));
        answer(&mut copy, 21, u64::MAX);
        assert!(is_served(&copy, 30));
    }
}

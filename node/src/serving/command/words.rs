//! Parsing and display of the words that clients send.

use std::borrow::Cow;

use node_protocol::{number, slot::Slot};

use super::Failure;

/// Returns whether `text` is `word`, ignoring case.
pub(super) fn is(text: &[u8], word: &str) -> bool {
    text.eq_ignore_ascii_case(word.as_bytes())
}

/// Parses `yes` or `no`.
pub(super) fn is_yes(text: &[u8]) -> Option<bool> {
    if is(text, "yes") {
        Some(true)
    } else if is(text, "no") {
        Some(false)
    } else {
        None
    }
}

/// Parses the number of wanted list entries: -1 stands for all, a missing word for `default`.
///
/// # Errors
/// If it is not a number, or less than -1.
pub(super) fn entries_wanted(word: Option<&[u8]>, default: usize) -> Result<usize, Failure> {
    let Some(word) = word else { return Ok(default) };
    let count =
        number::parse_i64(word).and_then(|count| if count == -1 { Some(usize::MAX) } else { count.try_into().ok() });
    count.ok_or(Failure::text("ERR count should be greater than or equal to -1"))
}

/// Parses the number of a slot.
///
/// # Errors
/// If there is no such slot.
pub(super) fn slot(text: &[u8]) -> Result<Slot, Failure> {
    let slot = number::parse_i64(text).and_then(|number| Slot::new(number.try_into().ok()?));
    slot.ok_or(Failure::text("ERR Invalid slot"))
}

/// Converts a client's bytes to text, for an error or a list.
pub(crate) fn utf8(bytes: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(bytes)
}

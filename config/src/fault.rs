//! A fault of one entry in a document, kept as data until it becomes a message.
//!
//! serde lets a format define its own error type, and passes it the facts: the unknown key and the known ones, what was
//! found and what was expected. Most formats turn these into a sentence at once. [`Fault`] keeps them, so every
//! configuration type gets "did you mean" and a list of choices.

use std::{fmt, ops::Range};

use serde::de;

use crate::report::Problem;

/// The reason why a document cannot be read into a type, and its position.
#[derive(Debug)]
pub(crate) struct Fault {
    pub(crate) kind: FaultKind,
    pub(crate) place: Option<EntryLocation>,
}

/// The entry with the fault.
#[derive(Clone, Debug)]
pub(crate) struct EntryLocation {
    /// The start offset of the entry. It identifies the entry, since no two entries start at the same offset.
    pub(crate) entry: usize,
    /// The text to point at.
    pub(crate) span: Range<usize>,
    /// The name to use in messages.
    pub(crate) name: String,
}

#[derive(Debug)]
pub(crate) enum FaultKind {
    UnknownKey {
        key: String,
        known: &'static [&'static str],
    },
    UnknownVariant {
        found: String,
        known: &'static [&'static str],
    },
    MissingKey(&'static str),
    WrongType {
        expected: String,
    },
    OutOfRange {
        expected: String,
    },
    Refused(String),
    /// A consequence of another fault that is already reported.
    Consequence,
}

impl Fault {
    pub(crate) fn new(kind: FaultKind) -> Self {
        Self { kind, place: None }
    }

    /// Adds the position, unless a nested value has already set it.
    pub(crate) fn or_at(mut self, place: impl FnOnce() -> EntryLocation) -> Self {
        self.place.get_or_insert_with(place);
        self
    }

    /// Turns the fault into a problem, or `None` if it is only a consequence of another one.
    pub(crate) fn into_problem(self) -> Option<Problem> {
        let name = self.place.as_ref().map_or("the file", |place| place.name.as_str());
        let problem = match self.kind {
            FaultKind::Consequence => return None,
            FaultKind::UnknownKey { key, known } => Problem::new(format!("unknown key `{key}`"))
                .label("no such key here")
                .help(nearest(&key, known, |word| format!("`{word}`"))),
            FaultKind::UnknownVariant { found, known } => Problem::new(format!("unknown value for `{name}`"))
                .label("not one of the values it can have")
                .help(nearest(&found, known, |word| format!("\"{word}\""))),
            FaultKind::MissingKey(key) => Problem::new(format!("`{name}` lacks the key `{key}`"))
                .label(format!("`{key}` is required here"))
                .help(format!("add a line `{key} = …`")),
            FaultKind::WrongType { expected } => {
                Problem::new(format!("wrong type for `{name}`")).label(format!("expected {expected}"))
            }
            FaultKind::OutOfRange { expected } => {
                Problem::new(format!("`{name}` is out of range")).label(format!("expected {expected}"))
            }
            FaultKind::Refused(message) => Problem::new(format!("cannot use the value of `{name}`")).label(message),
        };
        Some(match self.place {
            Some(place) => problem.at_span(place.span),
            None => problem,
        })
    }
}

/// Returns the words as a list, each in quotes.
pub(crate) fn list(words: &[&str], quote: impl Fn(&str) -> String) -> String {
    words.iter().map(|word| quote(word)).collect::<Vec<_>>().join(", ")
}

/// Returns "did you mean" if a known word is similar, and the list of all known words.
fn nearest(found: &str, known: &[&str], quote: impl Fn(&str) -> String) -> String {
    let list = list(known, &quote);
    let found = found.to_lowercase().replace('-', "_");
    let similarity = |word: &str| {
        let word = word.replace('-', "_");
        let part = found.len() >= MIN_PART && word.contains(&found);
        if part { 1.0 } else { strsim::jaro_winkler(&found, &word) }
    };
    let best = known.iter().rev().map(|word| (similarity(word), word)).max_by(|(a, _), (b, _)| a.total_cmp(b));
    match best {
        Some((similarity, word)) if similarity >= MIN_SIMILARITY => {
            format!("did you mean {}? known are: {list}", quote(word))
        }
        _ => format!("known are: {list}"),
    }
}

/// The Jaro-Winkler similarity from which a word is suggested. 0.8 catches one or two typos in a word of ten letters,
/// but not words that merely share a prefix.
const MIN_SIMILARITY: f64 = 0.8;

/// The number of letters from which a part of a word matches the whole: `lru` for `allkeys-lru`.
const MIN_PART: usize = 3;

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.kind)
    }
}

impl std::error::Error for Fault {}

impl de::Error for Fault {
    fn custom<T: fmt::Display>(message: T) -> Self {
        Self::new(FaultKind::Refused(message.to_string()))
    }

    fn invalid_type(_: de::Unexpected<'_>, expected: &dyn de::Expected) -> Self {
        Self::new(FaultKind::WrongType { expected: in_plain_words(&expected.to_string()) })
    }

    fn invalid_value(_: de::Unexpected<'_>, expected: &dyn de::Expected) -> Self {
        Self::new(FaultKind::OutOfRange { expected: in_plain_words(&expected.to_string()) })
    }

    fn invalid_length(_: usize, expected: &dyn de::Expected) -> Self {
        Self::new(FaultKind::OutOfRange { expected: in_plain_words(&expected.to_string()) })
    }

    fn unknown_variant(found: &str, known: &'static [&'static str]) -> Self {
        Self::new(FaultKind::UnknownVariant { found: found.to_owned(), known })
    }

    fn unknown_field(key: &str, known: &'static [&'static str]) -> Self {
        Self::new(FaultKind::UnknownKey { key: key.to_owned(), known })
    }

    fn missing_field(key: &'static str) -> Self {
        Self::new(FaultKind::MissingKey(key))
    }
}

/// Replaces serde's Rust type names with plain words. The types of this crate already use plain words.
fn in_plain_words(expected: &str) -> String {
    let words = match expected {
        "u8" => "a whole number from 0 to 255, such as 8",
        "u16" => "a whole number from 0 to 65535, such as 8",
        "u32" | "u64" | "usize" => "a whole number, not negative, such as 8",
        "i8" | "i16" | "i32" | "i64" | "isize" => "a whole number, such as 8",
        "f32" | "f64" => "a number, such as 0.5",
        "a boolean" => "true or false",
        "a string" | "path string" | "a character" => "text in quotes, such as \"text\"",
        "a sequence" => "a list, such as [1, 2]",
        "a map" => "a table",
        other if other.starts_with("struct ") => "a table of keys and values",
        other if other.starts_with("enum ") => "one of its values in quotes",
        other => other,
    };
    words.to_owned()
}

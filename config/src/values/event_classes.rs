//! The classes of keyspace notifications, in the letters of Redis.

use std::{fmt, str::FromStr};

use super::{Text, serde_as_text};

/// Letters that each name a class of events or a kind of channel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventClasses(String);

impl EventClasses {
    /// All valid letters.
    pub const LETTERS: &str = "Ag$lshzxeKEtmdn";

    /// Returns the letters.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for EventClasses {
    type Err = InvalidEventClasses;

    fn from_str(text: &str) -> Result<Self, InvalidEventClasses> {
        let is_valid = text.chars().all(|letter| Self::LETTERS.contains(letter));
        is_valid.then(|| Self(text.to_owned())).ok_or(InvalidEventClasses)
    }
}

impl fmt::Display for EventClasses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Text for EventClasses {
    const EXPECTED: &'static str = "classes of events, such as \"Ex\"";
}

serde_as_text!(EventClasses);

/// Text with a letter that names no class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("classes of events are letters out of {}, such as \"Ex\"", EventClasses::LETTERS)]
pub struct InvalidEventClasses;

//! A password that cannot be printed by accident.
//!
//! No formatting or serialization of a [`Secret`] shows its text. The only way to read it is a method whose name stands
//! out in a review. The text is not wiped from memory on drop: anyone who can read the memory of the process has the
//! data anyway.

use std::{fmt, str::FromStr};

use super::{Text, serde_as_text};

/// A text that is never shown.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(String);

impl Secret {
    /// Creates a secret from its text.
    pub fn new(text: impl Into<String>) -> Self {
        Self(text.into())
    }

    /// Returns the text itself. Do not use it in logs, errors or metrics.
    pub fn expose(&self) -> &str {
        &self.0
    }
}

impl FromStr for Secret {
    type Err = !;

    fn from_str(text: &str) -> Result<Self, !> {
        Ok(Self::new(text))
    }
}

impl fmt::Display for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("********")
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Text for Secret {
    const EXPECTED: &'static str = "a password in quotes";
}

serde_as_text!(Secret);

#[cfg(test)]
mod tests {
    use super::Secret;

    #[test]
    fn secret_is_in_neither_display_nor_debug() {
        let secret = Secret::new("hunter2");
        assert!(!format!("{secret} {secret:?} {secret:#?}").contains("hunter2"));
        assert_eq!(secret.expose(), "hunter2");
    }
}

//! Files of users, as in Redis: a line `user NAME RULE …` for each. Lines that begin with `#` are comments.

use std::collections::BTreeMap;

use super::{Dialect, Fault, NameError, RuleError, User};

/// What is wrong with a file. It never repeats a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {flaw}")]
pub struct FileError {
    /// The number of the line, from 1.
    pub line: usize,
    /// What is wrong there.
    pub flaw: Flaw,
}

/// What is wrong with a line.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Flaw {
    /// It does not define a user.
    #[error("should start with user keyword followed by the username")]
    Start,
    /// The name is not valid.
    #[error(transparent)]
    Name(#[from] NameError),
    /// An earlier line has this name.
    #[error("Duplicate user '{0}' found")]
    Duplicate(String),
    /// This rule names no command or category.
    #[error("Error in applying operation '{0}': {fault}", fault = Fault::Unknown)]
    Unknown(String),
    /// Another rule is refused.
    #[error(transparent)]
    Rule(Fault),
}

/// Returns the users of a file, ordered by name.
///
/// # Errors
/// The first [`FileError`].
pub fn parse(text: &[u8], dialect: Dialect) -> Result<Vec<User>, FileError> {
    let mut users = BTreeMap::new();
    for (line, text) in (1..).zip(text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii)) {
        if !text.is_empty() && !text.starts_with(b"#") {
            let user = parse_line(text, dialect).map_err(|flaw| FileError { line, flaw })?;
            if let Some(earlier) = users.insert(user.name().to_owned(), user) {
                return Err(FileError { line, flaw: Flaw::Duplicate(earlier.name().to_owned()) });
            }
        }
    }
    Ok(users.into_values().collect())
}

fn parse_line(text: &[u8], dialect: Dialect) -> Result<User, Flaw> {
    let mut words = text.split(|byte| *byte == b' ').map(<[u8]>::trim_ascii).filter(|word| !word.is_empty());
    let (Some(b"user"), Some(name)) = (words.next(), words.next()) else { return Err(Flaw::Start) };
    User::new(super::name(name)?, dialect.all_channels).with(words, dialect).map_err(|RuleError { rule, fault }| {
        if fault == Fault::Unknown { Flaw::Unknown(rule.escape_ascii().to_string()) } else { Flaw::Rule(fault) }
    })
}

/// Returns the file for these users.
///
/// # Errors
/// The first user whose line would be read as another, because a pattern in a selector ends with a parenthesis.
pub fn print<'u>(users: impl Iterator<Item = &'u User>, dialect: Dialect) -> Result<Vec<u8>, &'u User> {
    let mut text = Vec::new();
    for user in users {
        let line = user.line();
        if !parse_line(&line, dialect).is_ok_and(|read| read.stored() == user.stored()) {
            return Err(user);
        }
        text.extend(line);
        text.push(b'\n');
    }
    Ok(text)
}

//! Users and what they may do: the access control lists of Redis 7.
//!
//! A [`User`] has passwords and one or more [`Selector`]s. A selector is a set of commands, key patterns and channel
//! patterns. A request is allowed if one selector allows all of it. What a request needs comes from the
//! [command table](node_protocol::command_table), so a new command is covered by its row.
//!
//! Users are changed by *rules*, such as `on`, `>password`, `~cache:*` or `+@read`, and print themselves as rules. The
//! printed form has only hashes of passwords. It is what nodes store and exchange, and what a [file](mod@file) has.
//!
//! [`Users`] are those of one node: from its configuration, and from the commands that any node of its region got.
//!
//! Key patterns apply in every database. The rules are described at <https://valkey.io/topics/acl/>.

mod commands;
pub mod file;
pub mod limits;
mod log;
mod request;
mod selector;
mod shortcut;
#[cfg(test)]
mod tests;
mod user;
mod users;

pub use self::{
    log::{Entry, Event, Log, Reason},
    request::{Denial, Request},
    selector::Selector,
    shortcut::Shortcut,
    user::User,
    users::{ChangeError, Saved, Users},
};
use crate::limits::{USER_NAME_BYTES_MAX, USER_RULES_MAX};

/// The user of connections that have not logged in, and of AUTH without a name.
pub const DEFAULT: &str = "default";

/// The name with which the proxies of other nodes log in. No user can have it.
pub const NODE: &str = "meridian-node";

/// The SHA-256 hash of a password.
pub type Hash = [u8; 32];

/// What the meaning of a rule depends on.
#[derive(Clone, Copy, Debug)]
pub struct Dialect {
    /// Computes SHA-256.
    pub hash: fn(&[u8]) -> Hash,
    /// Whether a new user or selector may use all channels, as in Redis 6.
    pub all_channels: bool,
}

/// Why a rule is refused. The texts are those of Redis, where it has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// It is not a rule.
    #[error("Syntax error")]
    Syntax,
    /// Neither Meridian nor Redis has such a command or category.
    #[error("Unknown command or category name in ACL")]
    Unknown,
    /// It names an argument of a subcommand.
    #[error("Allowing first-arg of a subcommand is not supported")]
    ArgumentOfSubcommand,
    /// All keys are allowed already.
    #[error(
        "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. Try \
         'resetkeys' to start with an empty list of patterns"
    )]
    AfterAllKeys,
    /// All channels are allowed already.
    #[error(
        "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any effect. \
         Try 'resetchannels' to start with an empty list of channels"
    )]
    AfterAllChannels,
    /// It removes a password that the user does not have.
    #[error("The password you are trying to remove from the user does not exist")]
    NoSuchPassword,
    /// It has a malformed hash.
    #[error("The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters")]
    Hash,
    /// It opens a selector that no rule closes.
    #[error("Unmatched parenthesis in acl selector")]
    Unmatched,
    /// The user would have too many rules.
    #[error("A user has at most {USER_RULES_MAX} rules")]
    TooMany,
}

/// A rule that was refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleError {
    /// The rule. It may be a password.
    pub rule: Vec<u8>,
    /// What is wrong with it.
    pub fault: Fault,
}

/// Why a text cannot be the name of a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// It could not be told from the rules after it.
    #[error("Usernames can't contain spaces or null characters")]
    Blank,
    /// It is empty, too long, or not text.
    #[error("A username has 1 to {USER_NAME_BYTES_MAX} bytes of UTF-8")]
    Form,
    /// It is [`NODE`].
    #[error("The username '{NODE}' is reserved")]
    Reserved,
}

/// Checks the name of a user.
///
/// # Errors
/// [`NameError`]
pub fn name(text: &[u8]) -> Result<&str, NameError> {
    match std::str::from_utf8(text) {
        _ if has_blank(text) => Err(NameError::Blank),
        Ok(NODE) => Err(NameError::Reserved),
        Ok(name) if (1..=USER_NAME_BYTES_MAX).contains(&name.len()) => Ok(name),
        _ => Err(NameError::Form),
    }
}

fn has_blank(text: &[u8]) -> bool {
    text.iter().any(|byte| matches!(byte, 0 | b' ' | b'\t'..=b'\r'))
}

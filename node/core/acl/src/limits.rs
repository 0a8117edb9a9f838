//! The limits of users and their rules, and what happens at each.

/// The length of a user's name. Policy: refused.
pub const USER_NAME_BYTES_MAX: usize = 128;

/// The rules of one user, and of one change. Each is compared with those before it. Policy: the change is refused.
pub const USER_RULES_MAX: usize = 4_096;

/// The bytes of a key, a channel or a name that ACL LOG keeps. Policy: cut.
pub const ACL_LOG_TEXT_BYTES: usize = 1_024;

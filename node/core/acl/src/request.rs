//! What a request needs permission for, and why it may be denied.

use node_protocol::{
    command_table::{Access, Command, CommandId as C},
    database::Database,
    resp::Args,
};

/// A request that is checked.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    /// The command.
    pub command: &'a Command,
    /// The name and the arguments, with the keys as they are stored.
    pub args: Args<'a>,
    /// The database in which the command runs.
    pub database: Database,
}

/// Why a request is denied. Of the denials of several selectors, the greatest is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Denial {
    /// The command is not allowed.
    Command,
    /// The key at this index is not.
    Key(usize),
    /// The channel at this index is not.
    Channel(usize),
    /// The command covers all keys, and some are not allowed.
    AllKeys,
    /// The pattern of SORT at this index may name any key, and some are not allowed.
    Pattern(usize),
}

impl Request<'_> {
    /// Returns what the request does with a key for which its row declares `most`.
    #[inline]
    pub(super) fn access(&self, most: Access) -> Access {
        match self.command.id {
            C::Set if !self.args.from(3).iter().any(|word| word.eq_ignore_ascii_case(b"get")) => Access::WRITE,
            C::Bitfield if only_gets(self.args.from(2)) => Access::READ,
            _ => most,
        }
    }

    /// Returns the indexes of the channels, and whether these are patterns. Anybody may unsubscribe.
    #[inline]
    pub(super) fn channels(&self) -> (std::ops::Range<usize>, bool) {
        match self.command.id {
            C::Publish | C::Spublish => (1..2, false),
            C::Subscribe | C::Ssubscribe => (1..self.args.len(), false),
            C::Psubscribe => (1..self.args.len(), true),
            _ => (0..0, false),
        }
    }

    /// Returns what the request does with keys that it does not name, and its denial if that is not allowed.
    ///
    /// Commands of Redis such as KEYS, FLUSHALL and MONITOR ignore key patterns, as they do there.
    #[inline]
    pub(super) fn access_to_all(&self) -> Option<(Access, Denial)> {
        match self.command.id {
            C::CacheLargest | C::HotkeysGet | C::RegionConflicts | C::RegionDigest | C::RegionRows => {
                Some((Access::READ, Denial::AllKeys))
            }
            C::RegionRestamp => Some((Access::WRITE, Denial::AllKeys)),
            C::Sort | C::SortRo => sort_pattern(self.args).map(|index| (Access::READ, Denial::Pattern(index))),
            _ => None,
        }
    }

    /// Returns the command, key or channel that a denial is about.
    pub fn object(&self, denial: Denial) -> &[u8] {
        match denial {
            Denial::Command => self.command.name.as_bytes(),
            Denial::Key(index) => self.database.name_of(&self.args[index]).unwrap_or(&self.args[index]),
            Denial::Channel(index) | Denial::Pattern(index) => &self.args[index],
            Denial::AllKeys => b"*",
        }
    }

    /// Returns the text of Redis for a denial, without an error code. Only a `detailed` one names a key or a channel.
    pub fn explain(&self, denial: Denial, user: &str, detailed: bool) -> String {
        let (object, name) = (String::from_utf8_lossy(self.object(denial)), self.command.name);
        let kind = match denial {
            Denial::Command => return format!("User {user} has no permissions to run the '{name}' command"),
            Denial::AllKeys => return format!("User {user} has no permissions to access all keys, as '{name}' does"),
            Denial::Pattern(index) => {
                let option = String::from_utf8_lossy(&self.args[index - 1]).to_uppercase();
                return format!("{option} option of SORT denied due to insufficient ACL permissions.");
            }
            Denial::Key(_) => "key",
            Denial::Channel(_) => "channel",
        };
        if detailed {
            format!("User {user} has no permissions to access the '{object}' {kind}")
        } else {
            format!("No permissions to access a {kind}")
        }
    }
}

/// Returns whether the operations of BITFIELD only read.
fn only_gets(mut operations: Args<'_>) -> bool {
    while let Some(word) = operations.get(0) {
        operations = match word {
            _ if word.eq_ignore_ascii_case(b"get") => operations.from(3),
            _ if word.eq_ignore_ascii_case(b"overflow") => operations.from(2),
            _ => return false,
        };
    }
    true
}

/// Returns the index of the first operand of GET, or of a BY that looks keys up.
fn sort_pattern(args: Args<'_>) -> Option<usize> {
    let mut index = 2;
    loop {
        let (option, operand) = (args.get(index)?, args.get(index + 1)?);
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        if is("get") || is("by") && operand.contains(&b'*') {
            return Some(index + 1);
        }
        index += if is("by") || is("store") { 2 } else { 1 };
    }
}

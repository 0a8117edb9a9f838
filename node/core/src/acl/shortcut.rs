//! Allows the most common requests of a restricted user in a few instructions: commands on one key that begins with the
//! prefix of the user's first pattern. All others take the full check.

use crate::{
    command_table::{Command, Flags, TABLE},
    database::Database,
    resp::Args,
};

/// Requests that are known to be allowed. The default allows none.
#[derive(Clone, Debug, Default)]
pub struct Shortcut {
    /// One bit for each row of the table.
    commands: [u64; TABLE.len().div_ceil(64)],
    prefix: Box<[u8]>,
    /// A prefix of up to eight bytes as a number, and the bits that it covers.
    word: u64,
    mask: u64,
}

impl Shortcut {
    /// Creates the shortcut for keys with a prefix, and for the commands that may do with them all that they can.
    pub(super) fn new(prefix: &[u8], is_allowed: impl Fn(&Command) -> bool) -> Self {
        let mut shortcut = Self { prefix: prefix.into(), ..Self::default() };
        // SORT_RO has one key, too.
        for row in TABLE.iter().filter(|row| row.has_only_first_key && !row.is(Flags::PATTERNS) && is_allowed(row)) {
            shortcut.commands[row.id as usize / 64] |= 1 << (row.id as usize % 64);
        }
        if prefix.len() <= size_of::<u64>() {
            shortcut.word = prefix.iter().rfold(0, |word, byte| word << 8 | u64::from(*byte));
            shortcut.mask = prefix.iter().fold(0, |mask, _| mask << 8 | 0xff);
        } else {
            // No key matches this, so the bytes are compared.
            shortcut.word = 1;
        }
        shortcut
    }

    /// Returns `true` if a request is allowed. `false` decides nothing. Its keys are as they are stored.
    #[inline(always)]
    pub fn allows(&self, command: &Command, args: Args<'_>, database: Database) -> bool {
        if self.commands[command.id as usize / 64] & 1 << (command.id as usize % 64) == 0 {
            return false;
        }
        let Some(name) = args.get(1).and_then(|key| database.name_of(key)) else { return false };
        name.first_chunk().is_some_and(|start| u64::from_le_bytes(*start) & self.mask == self.word)
            || name.starts_with(&self.prefix)
    }
}

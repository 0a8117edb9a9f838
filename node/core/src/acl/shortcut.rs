//! Allows the most common requests of a restricted user in a few instructions: commands on one key that begins with one
//! of the user's first prefixes. All others take the full check.

use crate::{
    command_table::{Command, Flags, TABLE},
    database::Database,
    resp::Args,
};

/// How many prefixes a shortcut has at most, since each connection has its own.
const PREFIXES_MAX: usize = 16;

/// Requests that are known to be allowed. The default allows none.
#[derive(Clone, Debug, Default)]
pub struct Shortcut {
    first: Prefix,
    others: Box<[Prefix]>,
}

/// A prefix of keys, and the commands that may do with such a key all that they can.
#[derive(Clone, Debug, Default)]
pub(super) struct Prefix {
    /// One bit for each row of the table.
    commands: [u64; TABLE.len().div_ceil(64)],
    text: Box<[u8]>,
    /// The first eight bytes of the text as a number, and the bits that they cover.
    word: u64,
    mask: u64,
}

impl Shortcut {
    pub(super) fn new(prefixes: impl Iterator<Item = Prefix>) -> Self {
        let mut prefixes = prefixes.take(PREFIXES_MAX);
        Self { first: prefixes.next().unwrap_or_default(), others: prefixes.collect() }
    }

    /// Returns `true` if a request is allowed. `false` decides nothing. Its keys are as they are stored.
    #[inline(always)]
    pub fn allows(&self, command: &Command, args: Args<'_>, database: Database) -> bool {
        let Some(name) = args.get(1).and_then(|key| database.name_of(key)) else { return false };
        self.first.allows(command, name) || self.others.iter().any(|prefix| prefix.allows(command, name))
    }
}

impl Prefix {
    pub(super) fn new(text: &[u8], is_allowed: impl Fn(&Command) -> bool) -> Self {
        let start = text.iter().take(size_of::<u64>());
        let word = start.clone().rfold(0, |word, byte| word << 8 | u64::from(*byte));
        let mut prefix =
            Self { text: text.into(), word, mask: start.fold(0, |mask, _| mask << 8 | 0xff), ..Self::default() };
        // SORT_RO has one key, too.
        for row in TABLE.iter().filter(|row| row.has_only_first_key && !row.is(Flags::PATTERNS) && is_allowed(row)) {
            prefix.commands[row.id as usize / 64] |= 1 << (row.id as usize % 64);
        }
        prefix
    }

    #[inline(always)]
    fn allows(&self, command: &Command, name: &[u8]) -> bool {
        let matches = match name.first_chunk() {
            Some(start) if u64::from_le_bytes(*start) & self.mask != self.word => false,
            Some(start) if self.text.len() <= start.len() => true,
            _ => name.starts_with(&self.text),
        };
        matches && self.commands[command.id as usize / 64] & 1 << (command.id as usize % 64) != 0
    }
}

//! Allows the most common requests of a restricted user in a few instructions: commands on one key that begins with one
//! of the user's first prefixes. All others take the full check.

use node_protocol::{
    command_table::{Command, CommandId, Flags, TABLE},
    database::Database,
    resp::{Args, Start},
};

/// How many prefixes a shortcut has at most, since each connection has its own.
const PREFIXES_MAX: usize = 16;

/// As an unsigned number, it is more than the length of any key.
const FORBIDDEN: i8 = -1;

/// Requests that are known to be allowed. The default allows none.
#[derive(Clone, Debug, Default)]
pub struct Shortcut {
    first: Prefix,
    others: Box<[Prefix]>,
}

/// A prefix of keys, and the commands that may do with such a key all that they can.
#[derive(Clone, Debug)]
pub(super) struct Prefix {
    /// For each row of the table: the length of `start`, or [`FORBIDDEN`]. So one comparison checks the command, and that
    /// the key is long enough.
    lengths: [i8; TABLE.len()],
    text: Box<[u8]>,
    /// Stored keys that begin like this are allowed, whichever database is selected.
    start: Start,
}

impl Shortcut {
    pub(super) fn new(prefixes: impl Iterator<Item = Prefix>) -> Self {
        let mut prefixes = prefixes.take(PREFIXES_MAX);
        Self { first: prefixes.next().unwrap_or_default(), others: prefixes.collect() }
    }

    /// Returns `true` if a request is allowed. `false` decides nothing. Its keys are as they are stored.
    #[inline(always)]
    pub fn allows(&self, command: &Command, args: &Args<'_>) -> bool {
        self.first.allows(command, args) || self.others.iter().any(|prefix| prefix.allows(command, args))
    }

    /// As [`allows`](Self::allows). It is slower, and also knows long prefixes and all databases.
    #[inline]
    pub fn allows_in(&self, database: Database, command: &Command, args: Args<'_>) -> bool {
        let Some(name) = args.get(1).and_then(|key| database.name_of(key)) else { return false };
        let allows = |it: &Prefix| it.lengths[command.id as usize] != FORBIDDEN && name.starts_with(&it.text);
        allows(&self.first) || self.others.iter().any(allows)
    }
}

impl Prefix {
    /// `has_command` returns whether the selector has a command, and `has_access` whether the pattern lets it use a key.
    pub(super) fn new(
        text: &[u8],
        has_command: impl Fn(CommandId) -> bool,
        has_access: impl Fn(&Command) -> bool,
    ) -> Self {
        // The empty prefix also matches the stored keys of other databases. Their prefixes are not ASCII.
        let is_plain = text.first().map_or_else(|| has_command(CommandId::Select), u8::is_ascii);
        let start = if is_plain { Start::new(text) } else { Start::default() };
        let mut prefix = Self { text: text.into(), start, ..Self::default() };
        // SORT_RO has one key, too.
        let rows = TABLE.iter().filter(|row| row.has_only_first_key && !row.is(Flags::PATTERNS));
        for row in rows.filter(|row| has_command(row.id) && has_access(row)) {
            prefix.lengths[row.id as usize] = text.len().try_into().unwrap_or(i8::MAX);
        }
        prefix
    }

    #[inline(always)]
    fn allows(&self, command: &Command, args: &Args<'_>) -> bool {
        args.begins_with(1, i32::from(self.lengths[command.id as usize]).cast_unsigned(), &self.start)
    }
}

impl Default for Prefix {
    fn default() -> Self {
        Self { lengths: [FORBIDDEN; _], text: Box::default(), start: Start::default() }
    }
}

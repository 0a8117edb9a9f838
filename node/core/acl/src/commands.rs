//! The commands that a selector allows: rules such as `+@read -keys +config|get`, and the set that they result in.
//!
//! The rules are kept, so that a category also covers the commands of later versions.

use node_protocol::{
    command_table::{Categories, Command, CommandId, TABLE, find},
    resp::Args,
};

use super::{Fault, has_blank};

/// The commands of Redis 7 and 8 and of Valkey that Meridian lacks, and the categories of their modules. Rules may name
/// them, so that existing files can be read. Any other unknown name is a mistake, which might leave a command allowed.
const ABSENT: &str = "bgrewriteaof client|capa client|import-source cluster|cancelslotmigrations cluster|flushslot \
    cluster|getslotmigrations cluster|migrateslots cluster|migration cluster|slot-stats cluster|syncslots clusterscan \
    commandlog hotkeys|start hotkeys|stop migrate module|load module|loadex module|unload \
    pfdebug pfselftest restore-asking script|show \
    arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset arnext arop arring \
    arscan arseek arset increx trimslots vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem \
    vsetattr vsim xackdel xcfgset xdelex xidmprecord xnack @array @bloom @cms @cuckoo @json @search @tdigest @timeseries @topk";

/// A set of commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Commands {
    /// Whether the rules begin with all commands, or with none.
    begins_with_all: bool,
    /// Whether each rule allows, and what, in lower case.
    rules: Vec<(bool, Vec<u8>)>,
    /// One bit for each row of the table.
    allowed: [u64; TABLE.len().div_ceil(64)],
    /// Commands that are only allowed with this first argument, as by `+select|0`.
    first_arguments: Vec<(CommandId, Vec<u8>)>,
}

impl Commands {
    /// Creates the set of all commands, or of none.
    pub(super) const fn new(all: bool) -> Self {
        let allowed = [if all { u64::MAX } else { 0 }; _];
        Self { begins_with_all: all, rules: Vec::new(), allowed, first_arguments: Vec::new() }
    }

    /// Applies a rule, given without its sign.
    pub(super) fn apply(&mut self, allows: bool, name: &[u8]) -> Result<(), Fault> {
        let name = name.to_ascii_lowercase();
        if name == b"@all" {
            *self = Self::new(allows);
            return Ok(());
        }
        match self.change(allows, &name) {
            Err(Fault::Unknown) if is_absent(&name) => {}
            other => other?,
        }
        // The rule overrides earlier ones for the same name, and for its subcommands.
        self.rules.retain(|(_, earlier)| !is_within(earlier, &name));
        self.rules.push((allows, name));
        Ok(())
    }

    fn change(&mut self, allows: bool, name: &[u8]) -> Result<(), Fault> {
        if let Some(category) = name.strip_prefix(b"@") {
            let category = Categories::from_word(category).ok_or(Fault::Unknown)?;
            TABLE.iter().filter(|row| row.categories().contains(category)).for_each(|row| self.set(row, allows));
            return Ok(());
        }
        let mut words = name.splitn(3, |byte| *byte == b'|');
        let command = words.next().and_then(find).ok_or(Fault::Unknown)?;
        match (words.next(), words.next()) {
            (None, _) => [command].into_iter().chain(command.subcommands()).for_each(|row| self.set(row, allows)),
            (Some(word), Some(_)) if allows && command.subcommand(word).is_some() => {
                return Err(Fault::ArgumentOfSubcommand);
            }
            (Some(word), None) if let Some(subcommand) = command.subcommand(word) => self.set(subcommand, allows),
            (Some(word), None) if allows && (word.is_empty() || has_blank(word)) => return Err(Fault::Syntax),
            // Redis does not count the words after DEBUG as subcommands, and has many more of them.
            (Some(word), None) if allows && (!command.is_container() || command.id == CommandId::Debug) => {
                let first = (command.id, word.to_vec());
                if !self.first_arguments.contains(&first) {
                    self.first_arguments.push(first);
                }
            }
            _ => return Err(Fault::Unknown),
        }
        Ok(())
    }

    fn set(&mut self, command: &Command, allows: bool) {
        let (word, bit) = (&mut self.allowed[command.id as usize / 64], 1 << (command.id as usize % 64));
        *word = if allows { *word | bit } else { *word & !bit };
        self.first_arguments.retain(|(id, _)| *id != command.id);
    }

    /// Returns whether a command is allowed with any arguments.
    #[inline]
    pub(super) const fn contains(&self, id: CommandId) -> bool {
        self.allowed[id as usize / 64] & 1 << (id as usize % 64) != 0
    }

    /// Returns whether a command is allowed with these arguments.
    #[inline]
    pub(super) fn allows(&self, id: CommandId, args: Args<'_>) -> bool {
        let is_first = |word: &[u8]| args.get(1).is_some_and(|first| first.eq_ignore_ascii_case(word));
        self.contains(id) || self.first_arguments.iter().any(|(of, word)| *of == id && is_first(word))
    }

    pub(super) fn is_all(&self) -> bool {
        TABLE.iter().all(|row| self.contains(row.id))
    }

    /// Returns the rules that result in this set.
    pub(super) fn rules(&self) -> impl Iterator<Item = Vec<u8>> {
        let rules = self.rules.iter().map(|(allows, name)| (*allows, &name[..]));
        let signed = |(allows, name): (bool, &[u8])| [if allows { b"+" } else { b"-" }, name].concat();
        [(self.begins_with_all, &b"@all"[..])].into_iter().chain(rules).map(signed)
    }
}

/// Returns whether a name is `outer`, or one of its subcommands.
fn is_within(name: &[u8], outer: &[u8]) -> bool {
    name.strip_prefix(outer).is_some_and(|rest| matches!(rest, [] | [b'|', ..]))
}

fn is_absent(name: &[u8]) -> bool {
    // The commands of modules have names such as JSON.GET.
    let is_of_module = name.contains(&b'.') && !name.contains(&b'|');
    !has_blank(name) && (is_of_module || ABSENT.split(' ').any(|absent| is_within(name, absent.as_bytes())))
}

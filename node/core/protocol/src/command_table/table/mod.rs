//! The command table, built from the rows in the folder `rows`.
//!
//! A row has these fields: variant, name, arity, flags, categories that do not follow from the flags, group, keys,
//! tips; then the first version with the command, its complexity, its arguments (the notation is described in the
//! module `syntax`) and a summary. The variants of [`CommandId`] number the rows, so a row is found by its id without a
//! search.
//!
//! A row ends with its implementation:
//! - `=> file::function`: a function of the package `node-commands`.
//! - `hot => file::function`: the same for a frequent command, whose call is part of the server's loop.
//! - `in shell`: the command needs a connection or the server. It is a variant of `ShellCommand`, which the shell matches.

mod key_specs;
#[macro_use]
mod rows;
mod tips;

use super::{Categories, Command, Flags, Group, keys, lookup};

macro_rules! table {
    (; $(
        $id:ident $name:literal $arity:literal [$($flag:ident)*] [$($category:ident)*]
        $group:ident $keys:ident $tips:ident
            $since:literal $complexity:literal $syntax:literal $summary:literal
            $(in $shell:ident)? $(hot => $hot:path)? $(=> $function:path)?;
    )*) => {
        /// The id of a command: its index in [`TABLE`], without gaps. Containers and subcommands have one each.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        #[repr(u16)]
        pub enum CommandId {
            $(#[doc = $summary] $id,)*
        }

        const ROWS: [Command; [$($name),*].len()] = [$(Command {
            id: CommandId::$id,
            name: $name,
            arity: $arity,
            flags: Flags::NONE$(.with(Flags::$flag))*,
            extra_categories: Categories::NONE$(.with(Categories::$category))*,
            group: Group::$group,
            keys: key_specs::$keys,
            tips: tips::$tips,
            since: $since,
            complexity: $complexity,
            syntax: $syntax,
            summary: $summary,
            subcommand_count: 0,
            has_odd_name: lookup::is_odd($name),
            has_only_first_key: keys::is_only_first(key_specs::$keys) && !matches!(CommandId::$id, CommandId::Move),
        }),*];

        /// Calls the macro `$define` with the ids and implementations of the rows, by their kind.
        #[macro_export]
        macro_rules! implementations {
            ($define:ident) => {
                $define! {
                    hot: [$($($id => $hot,)?)*]
                    others: [$($($id => $function,)?)*]
                    shell: [$($($id in $shell,)?)*]
                }
            };
        }
    };
}

/// All commands, in the order of [`CommandId`].
pub static TABLE: [Command; ROWS.len()] = count_subcommands(ROWS);

/// Computes for each container how many of the rows after it are its subcommands.
const fn count_subcommands(mut rows: [Command; ROWS.len()]) -> [Command; ROWS.len()] {
    let mut container = 0;
    while container < rows.len() {
        let mut next = container + 1;
        while next < rows.len() && is_in(rows[next].name, rows[container].name) {
            next += 1;
        }
        rows[container].subcommand_count = (next - container - 1) as u8;
        container = next;
    }
    rows
}

/// Returns whether `name` is the full name of a subcommand of `container`.
const fn is_in(name: &str, container: &str) -> bool {
    let (name, container) = (name.as_bytes(), container.as_bytes());
    if name.len() <= container.len() || name[container.len()] != b'|' {
        return false;
    }
    let mut at = 0;
    while at < container.len() {
        if name[at] != container[at] {
            return false;
        }
        at += 1;
    }
    true
}

// The topics, in the order of their rows.
strings! { hashes sets sorted_sets lists streams keys connection server scripts channels regions users table; }

//! The replies of COMMAND and its subcommands, and the HELP of every container, generated from the table.
//!
//! The reply types are those of Redis 7.0 in both protocols, including which aggregate is a set and which an array. The
//! order is that of the table; Redis guarantees none.

use std::slice;

use super::{
    Categories, Command, CommandId, TABLE, find_full, identify,
    keys::{self, Begin, Find, KeyIndexes, KeySpec},
    syntax::{self, Argument, Kind},
};
use crate::{
    glob::{self, Case},
    resp::{Args, Reply},
};

/// Replies to a request for COMMAND or one of its subcommands, as identified by [`resolve`](super::resolve).
///
/// Any other command gets the reply of COMMAND.
pub fn answer(command: &Command, args: Args<'_>, reply: &mut Reply<'_>) {
    match command.id {
        CommandId::CommandCount => reply.count(plain().count()),
        CommandId::CommandDocs => docs(args.from(2), reply),
        CommandId::CommandGetkeys => key_list(args.from(2), reply, false),
        CommandId::CommandGetkeysandflags => key_list(args.from(2), reply, true),
        CommandId::CommandHelp => write_help(Command::of(CommandId::CommandTable), reply),
        CommandId::CommandInfo if args.len() > 2 => some_infos(args.from(2), reply),
        CommandId::CommandList => list(args.from(2), reply),
        _ => all_infos(reply),
    }
}

/// Returns all commands, without subcommands.
fn plain() -> impl Iterator<Item = &'static Command> {
    TABLE.iter().filter(|command| !command.is_subcommand())
}

fn all_infos(reply: &mut Reply<'_>) {
    reply.array(plain().count());
    plain().for_each(|command| info(command, reply));
}

fn some_infos(names: Args<'_>, reply: &mut Reply<'_>) {
    reply.array(names.len());
    for name in names.iter() {
        match find_full(name) {
            Some(command) => info(command, reply),
            None => reply.null(),
        }
    }
}

/// Writes a row in the form of COMMAND INFO.
pub(super) fn info(command: &Command, reply: &mut Reply<'_>) {
    reply.array(10);
    reply.text(command.name);
    reply.integer(command.arity.into());
    words(command.flags.words(), reply);
    let (first, last, step) = keys::first_last_step(command.keys);
    [first, last, step].into_iter().for_each(|number| reply.integer(number));
    let categories = command.categories().words().map(|word| format!("@{word}"));
    words(categories, reply);
    reply.set(command.tips.len());
    command.tips.iter().for_each(|tip| reply.text(tip));
    reply.set(command.keys.len());
    command.keys.iter().for_each(|spec| key_spec(spec, reply));
    reply.set(command.subcommands().len());
    command.subcommands().iter().for_each(|subcommand| info(subcommand, reply));
}

/// Writes a set of words, each as a simple string.
fn words<W: AsRef<str>>(words: impl Iterator<Item = W>, reply: &mut Reply<'_>) {
    let words: Vec<W> = words.collect();
    reply.set(words.len());
    words.iter().for_each(|word| reply.simple(word.as_ref()));
}

fn key_spec(spec: &KeySpec, reply: &mut Reply<'_>) {
    reply.map(3);
    reply.text("flags");
    words(spec.flags.iter(), reply);
    reply.text("begin_search");
    match spec.begin {
        Begin::Index(index) => typed_spec("index", &[("index", index.into())], reply),
        Begin::Keyword { word, from } | Begin::Destination { word, from } => {
            begin_spec("keyword", 2, reply);
            ["keyword", word, "startfrom"].into_iter().for_each(|text| reply.text(text));
            reply.integer(from.into());
        }
    }
    reply.text("find_keys");
    let step = ("keystep", spec.step.into());
    match spec.find {
        Find::Range { last, limit } => {
            typed_spec("range", &[("lastkey", last.into()), step, ("limit", limit.into())], reply);
        }
        Find::Counted => typed_spec("keynum", &[("keynumidx", 0), ("firstkey", 1), step], reply),
    }
}

/// Writes a part of a key specification, up to its fields.
fn begin_spec(kind: &str, fields: usize, reply: &mut Reply<'_>) {
    reply.map(2);
    reply.text("type");
    reply.text(kind);
    reply.text("spec");
    reply.map(fields);
}

fn typed_spec(kind: &str, fields: &[(&str, i64)], reply: &mut Reply<'_>) {
    begin_spec(kind, fields.len(), reply);
    for &(name, value) in fields {
        reply.text(name);
        reply.integer(value);
    }
}

fn docs(names: Args<'_>, reply: &mut Reply<'_>) {
    let commands: Vec<&Command> =
        if names.is_empty() { plain().collect() } else { names.iter().filter_map(find_full).collect() };
    reply.map(commands.len());
    commands.into_iter().for_each(|command| doc(command, reply));
}

/// Writes the name and the row in the form of COMMAND DOCS.
fn doc(command: &Command, reply: &mut Reply<'_>) {
    let arguments = syntax::parse(command.syntax);
    let subcommands = command.subcommands();
    reply.text(command.name);
    reply.map(4 + usize::from(!arguments.is_empty()) + usize::from(!subcommands.is_empty()));
    for (field, text) in [
        ("summary", command.summary),
        ("since", command.since),
        ("group", command.group.name()),
        ("complexity", command.complexity),
    ] {
        reply.text(field);
        reply.text(text);
    }
    if !arguments.is_empty() {
        reply.text("arguments");
        let mut keys_seen = 0;
        argument_list(&arguments, &mut keys_seen, command.keys.len(), reply);
    }
    if !subcommands.is_empty() {
        reply.text("subcommands");
        reply.map(subcommands.len());
        subcommands.iter().for_each(|subcommand| doc(subcommand, reply));
    }
}

fn argument_list(arguments: &[Argument], keys_seen: &mut usize, key_specs: usize, reply: &mut Reply<'_>) {
    reply.array(arguments.len());
    arguments.iter().for_each(|argument| one_argument(argument, keys_seen, key_specs, reply));
}

/// Writes one argument. The nth key among the arguments belongs to the nth key specification of the command.
fn one_argument(argument: &Argument, keys_seen: &mut usize, key_specs: usize, reply: &mut Reply<'_>) {
    let is_key = argument.kind == Kind::Value("key") && *keys_seen < key_specs;
    let flags: Vec<&str> =
        [(argument.optional, "optional"), (argument.multiple, "multiple"), (argument.multiple_token, "multiple_token")]
            .into_iter()
            .filter_map(|(set, word)| set.then_some(word))
            .collect();
    let optional_fields = [is_key, argument.token.is_some(), !flags.is_empty(), !argument.parts.is_empty()];
    reply.map(2 + optional_fields.into_iter().filter(|present| *present).count());
    reply.text("name");
    reply.text(&argument.name);
    reply.text("type");
    reply.text(argument.kind.name());
    if is_key {
        reply.text("key_spec_index");
        reply.count(*keys_seen);
        *keys_seen += 1;
    }
    if let Some(token) = argument.token {
        reply.text("token");
        reply.text(token);
    }
    if !flags.is_empty() {
        reply.text("flags");
        words(flags.iter(), reply);
    }
    if !argument.parts.is_empty() {
        reply.text("arguments");
        argument_list(&argument.parts, keys_seen, key_specs, reply);
    }
}

/// Replies to COMMAND GETKEYS and GETKEYSANDFLAGS for the request `args`.
fn key_list(args: Args<'_>, reply: &mut Reply<'_>, with_flags: bool) {
    let Ok(command) = identify(args) else {
        return reply.error("ERR Invalid command specified");
    };
    if command.keys.is_empty() {
        return reply.error("ERR The command has no key arguments");
    }
    if !command.takes(args.len()) {
        return reply.error("ERR Invalid number of arguments specified for command");
    }
    reply.array(command.key_indexes(args).count());
    for spec in command.keys {
        for key in KeyIndexes::new(slice::from_ref(spec), args).filter_map(|index| args.get(index)) {
            if with_flags {
                reply.array(2);
            }
            reply.bulk(key);
            if with_flags {
                words(key_flags(command, spec, args).iter(), reply);
            }
        }
    }
}

/// Returns what this request does with its keys. For SET that depends on its options.
fn key_flags(command: &Command, spec: &KeySpec, args: Args<'_>) -> &'static [&'static str] {
    let returns_old = || args.from(3).iter().any(|option| option.eq_ignore_ascii_case(b"get"));
    match command.id {
        CommandId::Set if returns_old() => &["RW", "access", "update"],
        CommandId::Set => &["OW", "update"],
        _ => spec.flags,
    }
}

/// Replies to COMMAND LIST: the names of all commands and subcommands, or of some: `FILTERBY MODULE|ACLCAT|PATTERN
/// what`.
fn list(args: Args<'_>, reply: &mut Reply<'_>) {
    let all = || TABLE.iter();
    let named = |names: Vec<&Command>, reply: &mut Reply<'_>| {
        reply.array(names.len());
        names.into_iter().for_each(|command| reply.text(command.name));
    };
    let [filter_by, filter, what] = [0, 1, 2].map(|index| args.get(index).unwrap_or_default());
    if args.is_empty() {
        return named(all().collect(), reply);
    }
    if args.len() != 3 || !filter_by.eq_ignore_ascii_case(b"filterby") {
        return reply.error("ERR syntax error");
    }
    match filter.to_ascii_lowercase().as_slice() {
        b"module" => reply.array(0),
        b"aclcat" => match Categories::from_word(what) {
            Some(category) => named(all().filter(|command| command.categories().contains(category)).collect(), reply),
            None => reply.array(0),
        },
        b"pattern" => {
            let matching = |name: &str| glob::matches(what, name.as_bytes(), Case::Insensitive);
            named(all().filter(|command| matching(command.name)).collect(), reply);
        }
        _ => reply.error("ERR syntax error"),
    }
}

/// Writes the help of a container: the syntax of each subcommand, and below it a summary.
pub fn write_help(container: &Command, reply: &mut Reply<'_>) {
    let alone = container.id == CommandId::CommandTable;
    let subcommands = container.subcommands();
    let help_last = || {
        let (help, others): (Vec<_>, Vec<_>) = subcommands.iter().partition(|command| command.word() == "help");
        others.into_iter().chain(help)
    };
    reply.array(1 + 2 * (subcommands.len() + usize::from(alone)));
    let name = container.name.to_ascii_uppercase();
    reply.simple(&format!("{name} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"));
    if alone {
        reply.simple("(no subcommand)");
        reply.simple(&format!("    {}.", container.summary));
    }
    for command in help_last() {
        let arguments = syntax::join(&syntax::parse(command.syntax), " ");
        reply.simple(format!("{} {arguments}", command.word().to_ascii_uppercase()).trim_end());
        reply.simple(&format!("    {}.", command.summary));
    }
}

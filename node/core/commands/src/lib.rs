//! The commands on keys, with one file for each command or group of variants.
//!
//! Such a file contains the command's syntax, its parsing, its execution and its tests. A command is a function from a
//! [`Call`] to a reply that is written into the call, or to an error. This module does not deal with connections,
//! sockets or threads. Commands that concern those (CLIENT, CONFIG, INFO, MULTI and others) belong to the shell.
//! [`execute`] is the entry point. Replies, errors and corner cases are those of Redis 7.0; `tests/redis_oracle`
//! compares them with a real Redis, byte for byte.
//!
//! # Before a call
//! The shell has resolved the command and checked its arity with the command table, routed its keys, and, for a command
//! with the flag `denyoom`, made room with [`Store::make_room`](node_store::Store::make_room). It must do that
//! *before* it holds any stripe; for a transaction, before the first command. The reason is that making room locks
//! stripes one after the other, in its own order.
//!
//! In a transaction the shell holds everything that the commands will touch: the stripes of their keys, or all stripes
//! if any command has [`Flags::ALL_KEYS`] or [`Flags::PATTERNS`]. Every command here works both ways: it locks stripes itself, or uses those
//! that are held already.
//!
//! # How to write a command
//! - Add a row to the [command table](node_protocol::command_table) that names its function. Nothing else lists commands.
//! - Parse all arguments before touching the store: a syntax error changes nothing.
//! - Read values through a [`Key`](node_store::keyspace::Key), which checks their type.
//! - A command that reads writes its reply while the stripe is locked, straight from the heap into the connection's
//!   buffer. A command that writes replies after the last step that can fail, so that no partial reply precedes an
//!   error.
//! - For several keys, [`hold`](node_store::keyspace::Keyspace::hold) them first.
//! - A command that changes nothing writes no record. The exceptions are those that may change something in
//!   another region: DEL (see [`key`]), and unconditional writes of members.

mod bitmaps;
pub mod blocking;
pub mod cache;
mod condition;
mod dump;
pub mod error;
pub mod expire;
mod fields;
mod geo;
pub mod get;
mod hashes;
pub mod help;
mod hyperloglog;
pub mod incr;
pub mod key;
pub mod keyspace_wide;
mod lcs;
pub mod limits;
mod lists;
mod members;
pub mod mset;
pub mod object;
pub mod rename;
pub mod scan;
pub mod set;
mod sets;
mod sort;
mod sorted_sets;
mod streams;
pub mod substring;
pub mod swap;
#[cfg(test)]
mod testing;
pub mod ttl;

pub use dump::{Backup, BackupError};
pub use error::CommandError;
use node_protocol::{
    command_table::{Access, Command, CommandId, Flags, Group, TABLE},
    database::Database,
    implementations, number,
    resp::{Args, Reply},
};
use node_store::keyspace::Keyspace;

/// One call of one command.
pub struct Call<'c, 's, 'r> {
    /// The command's name and its arguments, as sent by the client.
    pub args: Args<'c>,
    /// Access to the keys.
    pub keyspace: &'c mut Keyspace<'s>,
    /// The writer for the reply.
    pub reply: &'c mut Reply<'r>,
    /// The longest value that a command may create, in bytes: `proto-max-bulk-len`.
    /// [`VALUE_BYTES_MAX`](node_protocol::limits::VALUE_BYTES_MAX) is the upper limit.
    pub value_bytes_max: usize,
    /// 64 random bits, generated for this call if the command has [`Flags::RANDOM`].
    pub random: u64,
    /// The database for commands that do not name keys. Keys in `args` are [as they are
    /// stored](Database::request).
    pub database: Database,
}

/// The result of a command: the reply is written, or this error is the reply and nothing was changed.
///
/// The only exception is [`CommandError::HeapFull`] from a command on several keys: it may have written the first of
/// them. The error means that a stripe's heap has no names left for blocks: there are 16 GiB of small entries.
pub type Done = Result<(), CommandError>;

/// Notes the keys whose content a command of a transaction or a script has shown, or measured.
pub fn note_keys_read(command: &Command, args: Args<'_>, keyspace: &mut Keyspace<'_>) {
    if keyspace.store().settings().has_known_peers() {
        let measures = command.is(Flags::READONLY) && command.group != Group::Generic;
        let read = command.key_accesses(args).filter(|(_, access)| measures || access.contains(Access::READ));
        read.for_each(|(index, _)| keyspace.note_read(&args[index]));
    }
}

/// Defines the calls of all commands, from the rows of the command table.
macro_rules! dispatch {
    (
        hot: [$($hot:ident => $hot_function:path,)*]
        others: [$($other:ident => $function:path,)*]
        shell: [$($shell:ident in shell,)*]
    ) => {
        /// A command that needs a connection or the server, so that the shell executes it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ShellCommand {
            $(#[doc = concat!("[`CommandId::", stringify!($shell), "`]")] $shell,)*
        }

        /// Executes a command.
        ///
        /// # Errors
        /// The command, if the shell has to execute it; nothing happened.
        pub fn execute(id: CommandId, call: &mut Call<'_, '_, '_>) -> Result<Done, ShellCommand> {
            match id {
                $(CommandId::$hot => Ok($hot_function(call)),)*
                $(CommandId::$other => Ok($function(call)),)*
                $(CommandId::$shell => Err(ShellCommand::$shell),)*
            }
        }

        /// As [`execute`] for the frequent commands, inlined. Returns `None`, and does nothing, for all others.
        #[inline(always)]
        pub fn execute_hot(id: CommandId, call: &mut Call<'_, '_, '_>) -> Option<Done> {
            Some(match id {
                $(CommandId::$hot => $hot_function(call),)*
                _ => return None,
            })
        }

        const _: () = assert!(
            !Flags::NONE$(.with(TABLE[CommandId::$hot as usize].flags))*.contains(Flags::RANDOM),
            "hot commands get no random bits"
        );

        #[cfg(test)]
        const IN_SHELL: &[CommandId] = &[$(CommandId::$shell),*];
    };
}

implementations!(dispatch);

/// Parses a double that is a number. It may be infinite.
fn double(text: &[u8]) -> Option<f64> {
    number::parse_double(text).filter(|number| !number.is_nan())
}

fn integer(text: &[u8]) -> Result<i64, CommandError> {
    number::parse_i64(text).ok_or(CommandError::NotAnInteger)
}

#[cfg(test)]
mod tests {
    use node_protocol::{
        command_table::{Command, Flags, TABLE},
        resp::ArgsBuf,
    };
    use proptest::prelude::{Strategy, any, prop_assert, prop_oneof, proptest};

    use super::{IN_SHELL, testing::Server};

    /// Returns whether [`execute`](super::execute) executes the command: those on keys and on the whole keyspace.
    fn is_ours(command: &Command) -> bool {
        !IN_SHELL.contains(&command.id) && (!command.keys.is_empty() || command.is(Flags::ALL_KEYS))
    }

    fn argument() -> impl Strategy<Value = Vec<u8>> {
        let options = "a b {a} 0 1 -1 10 ex px nx xx gt get keepttl persist match count type replace samples * inf 1.5";
        let options: Vec<_> = options.split(' ').map(|option| option.as_bytes().to_vec()).collect();
        prop_oneof![
            8 => proptest::sample::select(options),
            1 => any::<i64>().prop_map(|number| number.to_string().into_bytes()),
            1 => proptest::collection::vec(any::<u8>(), 0..10),
        ]
    }

    fn request() -> impl Strategy<Value = (&'static Command, ArgsBuf)> {
        let ours: Vec<_> = TABLE.iter().filter(|command| is_ours(command)).collect();
        let arguments = proptest::collection::vec(argument(), 0..6);
        (proptest::sample::select(ours), arguments).prop_map(|(command, arguments)| {
            let words = command.name.split('|').map(|word| word.as_bytes().to_vec());
            (command, words.chain(arguments).collect())
        })
    }

    proptest! {
        #[test]
        fn each_request_has_one_reply_and_only_write_commands_write(
            requests in proptest::collection::vec((request(), 0..2_u64), 1..50),
        ) {
            let mut server = Server::new();
            // Otherwise a single SETRANGE could ask for half a gigabyte.
            server.value_bytes_max = 1_000;
            for ((command, args), pause_ms) in requests {
                let before = server.writes();
                let reply = server.answer(&args);
                let may_write = command.is(Flags::WRITE) && !reply.starts_with("-ERR");
                prop_assert!(may_write || server.writes() == before, "{args:?} writes");
                server.wait_ms(pause_ms);
            }
        }
    }

    #[test]
    fn commands_on_the_whole_keyspace_name_no_keys() {
        for command in TABLE.iter().filter(|command| command.is(Flags::ALL_KEYS)) {
            assert!(command.keys.is_empty(), "{}", command.name);
        }
    }
}

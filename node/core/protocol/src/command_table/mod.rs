//! The command table: what Meridian knows about each command before it is executed.
//!
//! The module `table` has one row for each command and subcommand, with its arity, its flags, the positions of its keys
//! and the data that COMMAND replies. All code that has to identify a command, check whether it may run, or find its
//! slots uses this table. A row also names the implementation of its command, and does not compile without one.
//!
//! The rows agree with `COMMAND INFO` of Redis 7.0, the reference for names, arity, flags and keys, since smart clients
//! route by them. A test compares the rows with Redis's output. The table also has later commands that clients use when
//! they connect (CLIENT SETINFO, CLIENT NO-TOUCH), and Meridian's own REGION and CACHE.
//!
//! A subcommand is a row too, named `client|id` as in Redis; its container is directly before the first of its
//! subcommands. Commands on types that Meridian does not store, and on replication, are left out. They are
//! unknown commands, and get the same error as in Redis.

mod answers;
mod keys;
mod lookup;
mod syntax;
mod table;

pub use answers::{answer, write_help};
pub use keys::{Access, KeyIndexes, KeySpec};
pub use lookup::find;
pub use table::{CommandId, TABLE};

use crate::resp::{Args, Reply};

/// The number of bytes of the client's input that an error repeats, as in Redis. Policy: cut.
const ECHO_BYTES_MAX: usize = 128;

/// What is known about one command. A row of [`TABLE`].
#[derive(Debug)]
pub struct Command {
    /// The id: the index of the row.
    pub id: CommandId,
    /// The name in lower case; for a subcommand with the container in front: `client|id`.
    pub name: &'static str,
    /// The number of arguments, including the name (and the container of a subcommand); `-n` means `n` or more.
    pub arity: i8,
    /// What the command does and when it may run.
    pub flags: Flags,
    /// ACL categories beyond those that follow from the flags.
    extra_categories: Categories,
    /// The chapter of the documentation.
    pub group: Group,
    /// The positions of the keys.
    pub keys: &'static [KeySpec],
    /// Redis's hints for clients that route requests.
    pub tips: &'static [&'static str],
    /// The first version with the command; of Redis, or of Meridian for its own commands.
    pub since: &'static str,
    /// The time complexity.
    pub complexity: &'static str,
    /// The arguments, in the notation that the module `syntax` describes.
    syntax: &'static str,
    /// A summary: one sentence without a full stop.
    pub summary: &'static str,
    /// The number of rows after this one that are its subcommands.
    subcommand_count: u8,
    /// Whether the module `lookup` has to compare the name byte by byte.
    has_odd_name: bool,
    /// Whether the first argument after the name is the only key, and the command leaves it in its database.
    pub has_only_first_key: bool,
}

const _: () = assert!(size_of::<Command>() <= 128, "a row takes two cache lines, and a shift finds it");

/// The reason why a request cannot be executed at all.
#[derive(Clone, Copy, Debug)]
pub enum Rejection {
    /// The command does not exist.
    UnknownCommand,
    /// The container has no such subcommand.
    UnknownSubcommand(&'static Command),
    /// The command got too few or too many arguments.
    WrongArity(&'static Command),
}

/// Finds the command that a request is for, down to the subcommand, and checks the number of its arguments.
///
/// # Errors
/// [`Rejection`], which can [write](Rejection::write) itself as Redis would. A request without arguments is rejected,
/// too; the parser never creates one.
#[inline(always)]
pub fn resolve(args: Args<'_>) -> Result<&'static Command, Rejection> {
    let command = identify(args)?;
    if command.takes(args.len()) { Ok(command) } else { Err(Rejection::WrongArity(command)) }
}

/// Finds the command that a request is for, whatever the number of its arguments.
///
/// # Errors
/// [`Rejection`], if there is no such command or subcommand.
#[inline(always)]
pub fn identify(args: Args<'_>) -> Result<&'static Command, Rejection> {
    let command =
        args.get(0).and_then(|name| find(name).or_else(|| find_alias(name))).ok_or(Rejection::UnknownCommand)?;
    if !command.is_container() {
        return Ok(command);
    }
    match args.get(1) {
        Some(word) => command.subcommand(word).ok_or(Rejection::UnknownSubcommand(command)),
        None => Ok(command),
    }
}

/// Finds a command by a name that people often use for it.
#[cold]
fn find_alias(name: &[u8]) -> Option<&'static Command> {
    name.eq_ignore_ascii_case(b"delete").then(|| Command::of(CommandId::Del))
}

/// Finds a command by its full name, `client|id` for a subcommand, as COMMAND INFO takes it.
fn find_full(name: &[u8]) -> Option<&'static Command> {
    match memchr::memchr(b'|', name) {
        Some(bar) => find(&name[..bar])?.subcommand(&name[bar + 1..]),
        None => find(name),
    }
}

impl Command {
    /// Returns the row of a command.
    #[inline]
    pub fn of(id: CommandId) -> &'static Self {
        &TABLE[id as usize]
    }

    /// Returns whether a request with `arguments` arguments, including the name, fits the arity.
    #[inline]
    pub fn takes(&self, arguments: usize) -> bool {
        let least = usize::from(self.arity.unsigned_abs());
        arguments == least || (self.arity < 0 && arguments > least)
    }

    /// Returns whether the command has all of these flags.
    #[inline]
    pub fn is(&self, flags: Flags) -> bool {
        self.flags.contains(flags)
    }

    /// Returns whether the command may write or publish, so that a script cannot begin again after it.
    pub fn has_effect(&self) -> bool {
        self.is(Flags::WRITE) || matches!(self.id, CommandId::Publish | CommandId::Spublish)
    }

    /// Returns whether the first argument selects a subcommand.
    #[inline]
    pub fn is_container(&self) -> bool {
        self.subcommand_count > 0
    }

    /// Returns whether the command is a subcommand of a container.
    pub fn is_subcommand(&self) -> bool {
        self.name.contains('|')
    }

    /// Returns the subcommands, if the command is a container.
    pub fn subcommands(&self) -> &'static [Self] {
        &TABLE[self.id as usize + 1..][..usize::from(self.subcommand_count)]
    }

    /// Returns the subcommand with that name; upper and lower case are equivalent.
    pub fn subcommand(&self, word: &[u8]) -> Option<&'static Self> {
        self.subcommands().iter().find(|command| command.word().as_bytes().eq_ignore_ascii_case(word))
    }

    /// Returns the name without that of the container.
    pub fn word(&self) -> &'static str {
        self.name.split_once('|').map_or(self.name, |(_, word)| word)
    }

    /// Returns the ACL categories: those that follow from the flags and the group, and additional ones.
    pub fn categories(&self) -> Categories {
        let mut categories = self.extra_categories;
        let is_script = categories.contains(Categories::SCRIPTING);
        // Whoever grants `@write` for Redis does not expect it to include these.
        let is_own_admin = self.is(Flags::ADMIN) && matches!(self.group, Group::Cache | Group::Region);
        for (flag, implied) in [
            (Flags::WRITE, Categories::WRITE),
            (Flags::READONLY, Categories::READ),
            (Flags::ADMIN, Categories::ADMIN.with(Categories::DANGEROUS)),
            (Flags::FAST, Categories::FAST),
            (Flags::BLOCKING, Categories::BLOCKING),
        ] {
            // Redis does not count scripts that only read among the reading commands.
            let is_apart =
                is_script && flag == Flags::READONLY || is_own_admin && matches!(flag, Flags::READONLY | Flags::WRITE);
            if self.is(flag) && !is_apart {
                categories = categories.with(implied);
            }
        }
        match self.group {
            Group::Cache => categories = categories.with(Categories::CACHE),
            Group::Region => categories = categories.with(Categories::REGION),
            _ => {}
        }
        if self.is(Flags::FAST) { categories } else { categories.with(Categories::SLOW) }
    }

    /// Returns the indexes of the keys in a request for this command.
    #[inline]
    pub fn key_indexes<'a>(&self, args: Args<'a>) -> KeyIndexes<'a> {
        KeyIndexes::new(self.keys, args)
    }

    /// Returns the indexes of the keys in a request, each with the most that the command does with the key.
    pub fn key_accesses<'a>(&self, args: Args<'a>) -> impl Iterator<Item = (usize, Access)> + use<'a> {
        let of_spec = move |spec: &'static KeySpec| {
            KeyIndexes::new(std::slice::from_ref(spec), args).map(move |index| (index, spec.access))
        };
        self.keys.iter().flat_map(of_spec)
    }

    /// Returns the keys of a request for this command.
    pub fn keys_of<'a>(&self, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> + Clone + use<'a> {
        self.key_indexes(args).filter_map(move |index| args.get(index))
    }
}

impl Rejection {
    /// Writes the error reply to the request `args`.
    pub fn write(self, args: Args<'_>, reply: &mut Reply<'_>) {
        let clip = |argument: Option<&'_ [u8]>| {
            let argument = argument.unwrap_or_default();
            argument[..argument.len().min(ECHO_BYTES_MAX)].to_vec()
        };
        let mut error = Vec::new();
        match self {
            Self::WrongArity(command) => {
                return reply.error(format_args!("ERR wrong number of arguments for '{}' command", command.name));
            }
            Self::UnknownSubcommand(container) => {
                error.extend_from_slice(b"ERR unknown subcommand '");
                error.extend(clip(args.get(1)));
                error.extend_from_slice(b"'. Try ");
                error.extend(container.name.bytes().map(|byte| byte.to_ascii_uppercase()));
                error.extend_from_slice(b" HELP.");
            }
            Self::UnknownCommand => {
                error.extend_from_slice(b"ERR unknown command '");
                error.extend(clip(args.get(0)));
                error.extend_from_slice(b"', with args beginning with: ");
                echo(args.from(1), &mut error);
                // Their commands have names such as JSON.GET.
                if args.get(0).is_some_and(|name| name.contains(&b'.')) {
                    error.extend_from_slice(b"(Meridian does not support modules or their types)");
                }
            }
        }
        reply.error_bytes(&error);
    }
}

/// Appends `args` in quotes, up to the length that an error repeats.
fn echo(args: Args<'_>, error: &mut Vec<u8>) {
    let start = error.len();
    for argument in args.iter() {
        let Some(room) = ECHO_BYTES_MAX.checked_sub(error.len() - start).filter(|&room| room > 0) else { break };
        error.push(b'\'');
        error.extend_from_slice(&argument[..argument.len().min(room)]);
        error.extend_from_slice(b"' ");
    }
}

/// What a command does and when it may run, as a set of bits. The names are those of Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flags(u32);

/// Defines a set of bits and their names, in the order in which Redis lists them.
macro_rules! bits {
    ($set:ident { $($(#[$doc:meta])* $name:ident = $bit:literal $word:literal),* $(,)? }) => {
        impl $set {
            /// The empty set.
            pub const NONE: Self = Self(0);
            $($(#[$doc])* pub const $name: Self = Self(1 << $bit);)*
            const WORDS: &[(Self, &'static str)] = &[$((Self::$name, $word)),*];

            /// Returns the union of both sets.
            #[must_use]
            pub const fn with(self, other: Self) -> Self {
                Self(self.0 | other.0)
            }

            /// Returns whether the set contains all of `other`.
            #[inline]
            pub const fn contains(self, other: Self) -> bool {
                self.0 & other.0 == other.0
            }

            /// Returns the names of the elements.
            pub fn words(self) -> impl Iterator<Item = &'static str> {
                Self::WORDS.iter().filter(move |(bit, _)| self.contains(*bit)).map(|(_, word)| *word)
            }

            /// Returns the element with this name in Redis.
            pub fn from_word(word: &[u8]) -> Option<Self> {
                Self::WORDS.iter().find(|(_, name)| name.as_bytes().eq_ignore_ascii_case(word)).map(|(bit, _)| *bit)
            }
        }
    };
}

bits!(Flags {
    /// May change keys. Such commands are stamped and replicated, and a replica refuses them.
    WRITE = 0 "write",
    /// Reads keys and changes none.
    READONLY = 1 "readonly",
    /// May need memory, and is refused when memory is full.
    DENYOOM = 2 "denyoom",
    /// For operators.
    ADMIN = 3 "admin",
    /// Concerns channels.
    PUBSUB = 16 "pubsub",
    /// Not allowed in scripts.
    NOSCRIPT = 4 "noscript",
    /// May wait for a key.
    BLOCKING = 17 "blocking",
    /// Runs while the node is still receiving its data.
    LOADING = 5 "loading",
    /// Runs on a replica that has lost its primary.
    STALE = 6 "stale",
    /// Never shown to a monitor. Kept because clients show it.
    SKIP_MONITOR = 13 "skip_monitor",
    /// Never appears in the slow log.
    SKIP_SLOWLOG = 7 "skip_slowlog",
    /// Constant or logarithmic time.
    FAST = 8 "fast",
    /// Runs before the client has authenticated.
    NO_AUTH = 9 "no_auth",
    /// Its keys are optional. Kept because clients show it.
    NO_MANDATORY_KEYS = 14 "no_mandatory_keys",
    /// Not allowed while data is received in the background. Kept because clients show it.
    NO_ASYNC_LOADING = 10 "no_async_loading",
    /// Not allowed in a transaction.
    NO_MULTI = 11 "no_multi",
    /// The positions of its keys depend on its arguments.
    MOVABLEKEYS = 15 "movablekeys",
    /// Runs even while a script is busy.
    ALLOW_BUSY = 12 "allow_busy",
});

/// Flags that Redis does not have. COMMAND does not show them.
impl Flags {
    /// Touches keys that its arguments do not name. A transaction with such a command has to hold all stripes.
    pub const ALL_KEYS: Self = Self(1 << 30);
    /// Also reads keys that its patterns name. A transaction with such a command has to hold all stripes, too.
    pub const PATTERNS: Self = Self(1 << 29);
    /// Needs random bits for each call.
    pub const RANDOM: Self = Self(1 << 31);
}

/// ACL categories, as a set of bits. The names are those of Redis, without the `@`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Categories(u32);

bits!(Categories {
    /// Keys of any type.
    KEYSPACE = 0 "keyspace",
    /// Reads keys.
    READ = 1 "read",
    /// Writes keys.
    WRITE = 2 "write",
    /// Sets.
    SET = 12 "set",
    /// Sorted sets.
    SORTEDSET = 13 "sortedset",
    /// Lists.
    LIST = 14 "list",
    /// Hashes.
    HASH = 15 "hash",
    /// Strings.
    STRING = 3 "string",
    /// Strings as bits.
    BITMAP = 16 "bitmap",
    /// Strings as HyperLogLogs.
    HYPERLOGLOG = 17 "hyperloglog",
    /// Sorted sets as places.
    GEO = 18 "geo",
    /// Streams.
    STREAM = 19 "stream",
    /// Channels.
    PUBSUB = 11 "pubsub",
    /// For operators.
    ADMIN = 4 "admin",
    /// Constant or logarithmic time.
    FAST = 5 "fast",
    /// Everything that is not fast.
    SLOW = 6 "slow",
    /// May wait for a key.
    BLOCKING = 20 "blocking",
    /// Requires care.
    DANGEROUS = 7 "dangerous",
    /// The connection itself.
    CONNECTION = 8 "connection",
    /// MULTI and related commands.
    TRANSACTION = 9 "transaction",
    /// Lua scripts and functions.
    SCRIPTING = 10 "scripting",
    /// The CACHE commands. Redis does not have this category.
    CACHE = 21 "cache",
    /// The REGION commands. Redis does not have this category.
    REGION = 22 "region",
});

impl Categories {
    /// All categories.
    pub const ALL: Self = Self(u32::MAX);
}

/// The command groups of the documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    /// Strings.
    String,
    /// Hashes.
    Hash,
    /// Lists.
    List,
    /// Sets.
    Set,
    /// Sorted sets.
    SortedSet,
    /// Streams.
    Stream,
    /// Strings as bits.
    Bitmap,
    /// Strings as HyperLogLogs.
    Hyperloglog,
    /// Sorted sets as places.
    Geo,
    /// Keys of any type.
    Generic,
    /// The connection.
    Connection,
    /// The server.
    Server,
    /// Transactions.
    Transactions,
    /// Scripts and functions.
    Scripting,
    /// The cluster of this region.
    Cluster,
    /// The other regions.
    Region,
    /// Fills.
    Cache,
    /// Channels.
    Pubsub,
}

impl Group {
    /// Returns Redis's name for the group.
    pub const fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Hash => "hash",
            Self::List => "list",
            Self::Set => "set",
            Self::SortedSet => "sorted-set",
            Self::Stream => "stream",
            Self::Bitmap => "bitmap",
            Self::Hyperloglog => "hyperloglog",
            Self::Geo => "geo",
            Self::Generic => "generic",
            Self::Connection => "connection",
            Self::Server => "server",
            Self::Transactions => "transactions",
            Self::Scripting => "scripting",
            Self::Cluster => "cluster",
            Self::Region => "region",
            Self::Cache => "cache",
            Self::Pubsub => "pubsub",
        }
    }
}

#[cfg(test)]
mod tests;

//! What a script asks of its surroundings: commands, the log, and whether it may go on.

use node_protocol::resp::{Args, Protocol};

/// What a running script asks of the node.
pub trait Host {
    /// Executes a command for the script and appends its reply in RESP of this protocol. An error is a reply, too
    /// (`-ERR …`).
    fn call(&mut self, args: Args<'_>, protocol: Protocol, reply: &mut Vec<u8>);

    /// Writes to the node's log: `redis.log`.
    fn log(&mut self, level: LogLevel, message: &[u8]);

    /// Returns whether the script has to end, whatever it catches with `pcall`. Called after every
    /// [`INSTRUCTIONS_PER_CHECK`](crate::limits::INSTRUCTIONS_PER_CHECK) instructions of Lua, and at similar distances
    /// within long searches.
    fn is_killed(&mut self) -> bool;

    /// Returns whether the client may call the command, for `redis.acl_check_cmd`; `None` if there is no such command.
    fn may_call(&mut self, args: Args<'_>) -> Option<bool>;
}

/// The level of a message in the log, as `redis.LOG_DEBUG` and so on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogLevel {
    /// `redis.LOG_DEBUG`
    Debug,
    /// `redis.LOG_VERBOSE`
    Verbose,
    /// `redis.LOG_NOTICE`
    Notice,
    /// `redis.LOG_WARNING`
    Warning,
}

impl LogLevel {
    /// The levels in ascending order. The position of a level is its number in Lua.
    pub(crate) const ALL: [Self; 4] = [Self::Debug, Self::Verbose, Self::Notice, Self::Warning];
}

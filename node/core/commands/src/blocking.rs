//! What a blocking command waits for.
//!
//! The function of such a command never waits: it does what the command does in a transaction. The shell calls it when
//! there is something to take, and waits until then.

use std::time::Duration;

use node_protocol::{
    command_table::CommandId,
    number,
    resp::{Args, ArgsBuf},
};
use node_store::{
    Line, Shape,
    keyspace::{Keyspace, Type},
};

use super::{CommandError, members::MultiPop, streams::read::Reading};

/// The keys of a blocking command, of which one has to have something for it.
#[derive(Clone, Copy, Debug)]
pub struct Awaited<'a> {
    /// The keys.
    pub keys: Args<'a>,
    /// The shape of their collections, and with which others the client competes for them.
    pub queue: (Shape, Line),
    /// How long the client waits; `None` without a limit.
    pub timeout: Option<Duration>,
    /// The index of the argument with the timeout.
    pub timeout_at: usize,
    reading: Option<Reading<'a>>,
}

impl<'a> Awaited<'a> {
    /// Returns what the request of a blocking command waits for; `None` if it is malformed, or does not ask to wait.
    pub fn of(command: CommandId, args: Args<'a>) -> Option<Self> {
        if !matches!(command, CommandId::Xread | CommandId::Xreadgroup) {
            return Self::parse(command, args).ok();
        }
        let reading = Reading::parse(args, command == CommandId::Xreadgroup).ok()?;
        let (timeout, timeout_at) = reading.block.filter(|_| reading.may_wait())?;
        let queue = (Shape::Stream, reading.reader.map_or(Line::Readers, |(group, _)| Line::of_group(group.0)));
        let timeout = Some(timeout).filter(|timeout| !timeout.is_zero());
        Some(Self { keys: reading.keys(), queue, timeout, timeout_at, reading: Some(reading) })
    }

    /// Parses the request of a blocking command on lists or sorted sets.
    pub(super) fn parse(command: CommandId, args: Args<'a>) -> Result<Self, CommandError> {
        use CommandId as C;
        let last = args.len() - 1;
        let (keys, timeout_at) = match command {
            C::Blmpop => (MultiPop::parse(args.from(2), ["left", "right"])?.keys, 1),
            C::Bzmpop => (MultiPop::parse(args.from(2), ["min", "max"])?.keys, 1),
            C::Blmove | C::Brpoplpush => (args.from(1).until(1), last),
            _ => (args.until(last).from(1), last),
        };
        let is_sorted = matches!(command, C::Bzmpop | C::Bzpopmin | C::Bzpopmax);
        let queue = (if is_sorted { Shape::SortedSet } else { Shape::List }, Line::Takers);
        Ok(Self { keys, queue, timeout: parse_timeout(&args[timeout_at])?, timeout_at, reading: None })
    }

    /// Returns the first key that has something for the command.
    pub fn first_ready(&self, keyspace: &mut Keyspace<'_>) -> Option<&'a [u8]> {
        let wanted = Some(Type::Collection(self.queue.0));
        match self.reading {
            Some(reading) => reading.first_ready(keyspace),
            None => self.keys.iter().find(|key| keyspace.with(key, |mut key| key.value_type()) == wanted),
        }
    }

    /// Returns what later tries have to use as their last arguments, if those mean something else by then.
    pub fn fixed_ids(&self, keyspace: &mut Keyspace<'_>) -> Option<ArgsBuf> {
        self.reading?.fixed_ids(keyspace)
    }

    /// Returns the argument for a timeout of this many milliseconds.
    pub fn timeout_argument(&self, ms: u128) -> String {
        if self.reading.is_some() { ms.to_string() } else { format!("{}.{:03}", ms / 1_000, ms % 1_000) }
    }
}

/// Parses seconds, which may have a fraction. Zero means no limit.
fn parse_timeout(text: &[u8]) -> Result<Option<Duration>, CommandError> {
    let seconds = number::parse_double(text).filter(|seconds| !seconds.is_nan());
    let ms = (seconds.ok_or(CommandError::Other("timeout is not a float or out of range"))? * 1e3).ceil();
    match ms {
        ..0.0 => Err(CommandError::Other("timeout is negative")),
        _ if ms >= i64::MAX as f64 => Err(CommandError::Other("timeout is out of range")),
        _ => Ok((ms > 0.0).then(|| Duration::from_millis(ms as u64))),
    }
}

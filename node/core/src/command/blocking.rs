//! What a blocking command waits for.
//!
//! The function of such a command never waits: it does what the command does in a transaction. The shell calls it when
//! there is something to take, and waits until then.

use std::time::Duration;

use super::{CommandError, members::MultiPop};
use crate::{command_table::CommandId, number, resp::Args, store::Shape};

/// The keys of a blocking command, of which one has to have a member.
#[derive(Clone, Copy, Debug)]
pub struct Awaited<'a> {
    /// The keys.
    pub keys: Args<'a>,
    /// The shape of their collections.
    pub shape: Shape,
    /// How long the client waits; `None` without a limit.
    pub timeout: Option<Duration>,
    /// The index of the argument with the timeout.
    pub timeout_at: usize,
}

impl<'a> Awaited<'a> {
    /// Parses the request of a blocking command.
    ///
    /// # Errors
    /// A malformed timeout, or malformed keys.
    pub fn parse(command: CommandId, args: Args<'a>) -> Result<Self, CommandError> {
        use CommandId as C;
        let last = args.len() - 1;
        let (keys, timeout_at) = match command {
            C::Blmpop => (MultiPop::parse(args.from(2), ["left", "right"])?.keys, 1),
            C::Bzmpop => (MultiPop::parse(args.from(2), ["min", "max"])?.keys, 1),
            C::Blmove | C::Brpoplpush => (args.from(1).until(1), last),
            _ => (args.until(last).from(1), last),
        };
        let is_sorted = matches!(command, C::Bzmpop | C::Bzpopmin | C::Bzpopmax);
        let shape = if is_sorted { Shape::SortedSet } else { Shape::List };
        Ok(Self { keys, shape, timeout: parse_timeout(&args[timeout_at])?, timeout_at })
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

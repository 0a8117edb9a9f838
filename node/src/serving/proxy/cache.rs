//! The CACHE commands at the proxy: keys of several slots, and readers that wait.
//!
//! A reader must not wait at the owner: a few dozen would take all connections to it, and the fill that they wait for
//! could not pass. So the owner answers [`FILLING`], and the proxy asks again until the reader's time is over. Once a
//! reader of several slots has a token, it stops waiting, since other readers may be waiting for it.

use std::{collections::BTreeMap, time::Duration};

use node_commands::cache::{Read, counted_keys};
use node_protocol::{
    command_table::{Command, CommandId},
    resp::{Args, ArgsBuf, Value},
    slot::Slot,
};
use tokio::time::Instant;

use super::plan::{Join, Request, Subrequest, Target, encode};
use crate::{parts::failure::Failure, serving::command::FILLING};

/// The wait of a reader.
pub(super) struct Patience {
    pub(super) until: Instant,
    /// The command of each subrequest.
    commands: Vec<ArgsBuf>,
}

impl Request {
    /// Creates the request for a CACHE command with keys.
    ///
    /// # Errors
    /// If the command is malformed.
    pub(super) fn of_cache(command: &Command, args: Args<'_>) -> Result<Self, Failure> {
        let reads = matches!(command.id, CommandId::CacheGet | CommandId::CacheMget);
        let wait = if reads { Read::parse(args)?.wait } else { Duration::ZERO };
        let (commands, join) = match command.id {
            CommandId::CacheMget => split(args, 0)?,
            CommandId::CacheMset => split(args, 2)?,
            _ => (vec![(Slot::of(&args[2]), args.iter().collect())], Join::One),
        };
        // Each of these commands may be repeated after a broken connection: a token works once.
        let subrequests = commands.iter().map(|(slot, words)| Subrequest {
            fills: !reads,
            ..Subrequest::new(Target::Slot(*slot), words.as_args(), false)
        });
        let request = Self::new(subrequests.collect(), join);
        let commands = commands.into_iter().map(|(_, words)| words);
        let patience =
            (!wait.is_zero()).then(|| Patience { until: Instant::now() + wait, commands: commands.collect() });
        Ok(Self { patience, ..request })
    }

    /// Makes the subrequests due again whose keys are being filled, with the time that the reader has left.
    pub(super) fn keep_waiting(&mut self) {
        let Some(Patience { until, commands }) = &self.patience else { return };
        let fills = self
            .subrequests
            .iter()
            .filter_map(|subrequest| subrequest.answer.as_ref())
            .any(|answer| has_token(&answer.value));
        let left = if fills { Duration::ZERO } else { until.saturating_duration_since(Instant::now()) };
        let left = left.as_millis().to_string();
        let is_filling = |value: &Value| matches!(value, Value::Error(why) if why == FILLING.as_bytes());
        for (subrequest, command) in self.subrequests.iter_mut().zip(commands) {
            if subrequest.answer.take_if(|answer| is_filling(&answer.value)).is_some() {
                let again: ArgsBuf = command.as_args().iter().chain([b"WAIT", left.as_bytes()]).collect();
                subrequest.bytes.clear();
                encode(again.as_args(), &mut subrequest.bytes);
                FILLING.clone_into(&mut subrequest.refusal);
            }
        }
    }
}

/// Splits a command by slot. After the keys it has `width` arguments for each key, and then its options.
fn split(args: Args<'_>, width: usize) -> Result<(Vec<(Slot, ArgsBuf)>, Join), Failure> {
    let (keys, rest) = counted_keys(args, 1 + width)?;
    let mut by_slot = BTreeMap::<Slot, Vec<usize>>::new();
    keys.iter().enumerate().for_each(|(place, key)| by_slot.entry(Slot::of(key)).or_default().push(place));
    let command = |(slot, places): (&Slot, &Vec<usize>)| {
        let mut words: ArgsBuf = [&args[0], &args[1], places.len().to_string().as_bytes()].into_iter().collect();
        places.iter().for_each(|place| words.push(&keys[*place]));
        let theirs = places.iter().flat_map(|place| rest.from(place * width).until(width).iter());
        theirs.chain(rest.from(keys.len() * width).iter()).for_each(|word| words.push(word));
        (*slot, words)
    };
    Ok((by_slot.iter().map(command).collect(), Join::Places(by_slot.into_values().collect())))
}

/// Returns whether a reply to CACHE MGET contains a token.
fn has_token(reply: &Value) -> bool {
    let is_filler = |key: &Value| matches!(key, Value::Array(fields) if matches!(fields[..], [_, _, Value::Bulk(_)]));
    matches!(reply, Value::Array(keys) if keys.iter().any(is_filler))
}

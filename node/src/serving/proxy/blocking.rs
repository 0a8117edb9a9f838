//! BLPOP and the other blocking commands at the proxy.
//!
//! The client waits at the owner of its keys, so it has its place in the queue of all clients. It gets a connection
//! that does not count against those of the others. If the owner changes or fails, the request is sent again with the
//! time that is left, as the client itself would do.
//!
//! CLIENT UNBLOCK closes the sending half of that connection. The owner then drops the wait, or has already replied, so
//! no element is lost.

use std::{sync::Arc, time::Duration};

use node_commands::blocking::Awaited;
use node_protocol::{
    command_table::{Command, CommandId, Flags},
    resp::{Args, ArgsBuf, Protocol, Reply, Value},
    slot::Slot,
};
use tokio::time::Instant;

use super::{
    plan::{Request, encode},
    upstream::UpstreamReply,
};
use crate::{
    parts::{clients::Client, signal::Signal},
    serving::command::UNBLOCKED,
};

/// Stands for a timeout of zero.
const FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 3_600);

/// The wait of a client for members.
pub(super) struct Blocking {
    pub(super) until: Instant,
    command: CommandId,
    args: ArgsBuf,
}

impl Request {
    /// Creates the request for a blocking command. `left` is the rest of a wait that has begun at this node.
    pub(super) fn blocking(
        slot: Slot,
        command: &Command,
        args: Args<'_>,
        left: Option<Duration>,
        client: &Client,
    ) -> Self {
        let mut request = Self::on_slot(slot, args, command.is(Flags::WRITE));
        // The owner replies with the error of a malformed command.
        if let Some(Awaited { timeout, .. }) = Awaited::of(command.id, args) {
            let until = Instant::now() + left.or(timeout).map_or(FOREVER, |time| time.min(FOREVER));
            request.blocking = Some(Blocking { until, command: command.id, args: args.iter().collect() });
            let signal = Arc::new(Signal::of_forwarded(command.id, args));
            client.note_signal(&signal);
            (request.subrequests[0].blocks, request.subrequests[0].silence_max) = (Some(signal), None);
            request.keep_blocking();
        }
        request
    }

    /// Gives a blocking command the time that its client has left.
    pub(super) fn keep_blocking(&mut self) {
        let (Some(blocking), [subrequest]) = (&self.blocking, &mut self.subrequests[..]) else { return };
        let Some(awaited) = Awaited::of(blocking.command, blocking.args.as_args()) else { return };
        let ms = blocking.until.saturating_duration_since(Instant::now()).as_millis() + 1;
        let (left, words) = (awaited.timeout_argument(ms), blocking.args.as_args().iter().enumerate());
        let again: ArgsBuf =
            words.map(|(at, word)| if at == awaited.timeout_at { left.as_bytes() } else { word }).collect();
        subrequest.bytes.clear();
        encode(again.as_args(), &mut subrequest.bytes);
    }

    /// Answers a blocking command that has no reply, if CLIENT UNBLOCK has ended its wait.
    pub(super) fn end_if_unblocked(&mut self, protocol: Protocol) {
        let Some(subrequest) = self.subrequests.first_mut().filter(|it| it.answer.is_none()) else { return };
        let Some(fails) = subrequest.blocks.as_ref().and_then(|signal| signal.unblocked()) else { return };
        if fails {
            UNBLOCKED.clone_into(&mut subrequest.refusal);
            return subrequest.give_up();
        }
        let mut bytes = Vec::new();
        Reply::new(&mut bytes, protocol).null_array();
        subrequest.answer = Some(UpstreamReply { bytes, value: Value::Null });
    }
}

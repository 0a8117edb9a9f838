//! SUBSCRIBE and UNSUBSCRIBE, for the one channel that exists: it brings invalidations to clients of RESP2.
//!
//! Other channels are refused. A client that could subscribe to them would wait for messages that never come.

use std::sync::atomic::Ordering::Relaxed;

use node_core::{
    command_table::{Command, CommandId as C},
    resp::Reply,
};

use super::{Context, Done, Failure};
use crate::tracking::CHANNEL;

/// `SUBSCRIBE channel [channel …]`
pub(super) fn subscribe(call: Context<'_, '_, '_>) -> Done {
    let channels = call.args.from(1);
    if channels.iter().any(|channel| channel != CHANNEL) {
        return Err(Failure::text("ERR channels are not supported, except __redis__:invalidate"));
    }
    call.session.client.is_subscribed.store(true, Relaxed);
    channels.iter().for_each(|channel| confirm("subscribe", Some(channel), true, call.reply));
    Ok(())
}

/// `UNSUBSCRIBE [channel …]`
pub(super) fn unsubscribe(call: Context<'_, '_, '_>) -> Done {
    let is_subscribed = &call.session.client.is_subscribed;
    if call.args.len() == 1 {
        confirm("unsubscribe", is_subscribed.swap(false, Relaxed).then_some(CHANNEL), false, call.reply);
    }
    for channel in call.args.from(1).iter() {
        is_subscribed.fetch_and(channel != CHANNEL, Relaxed);
        confirm("unsubscribe", Some(channel), is_subscribed.load(Relaxed), call.reply);
    }
    Ok(())
}

/// Returns why a subscriber in RESP2 may not send a command: it could not tell the reply from a message.
#[cold]
pub(crate) fn refusal_to_subscriber(command: &Command) -> Option<Failure> {
    let allowed = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
    let is_allowed = matches!(command.id, C::Subscribe | C::Unsubscribe | C::Ping | C::Quit | C::Reset);
    (!is_allowed).then(|| format!("ERR Can't execute '{}': {allowed}", command.name).into())
}

fn confirm(what: &str, channel: Option<&[u8]>, is_subscribed: bool, reply: &mut Reply<'_>) {
    reply.push(3);
    reply.text(what);
    reply.bulk_or_null(channel);
    reply.integer(is_subscribed.into());
}

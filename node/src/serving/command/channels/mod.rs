//! The commands on [channels](crate::parts::channels): SUBSCRIBE, PUBLISH and their variants, and PUBSUB.

#[cfg(test)]
mod tests;

use std::sync::atomic::Ordering::Relaxed;

use geo_link_core::link::Behind;
use node_protocol::{
    command_table::{Command, CommandId as C},
    resp::Reply,
};

use super::{Context, Done, Failure};
use crate::{
    parts::channels::{Audience, Kind, Message, Subscriptions},
    serving::{
        session::{Replies, Session},
        transaction,
    },
};

/// `PUBLISH channel message`, and SPUBLISH.
pub(super) fn publish(call: Context<'_, '_, '_>, audience: Audience) -> Done {
    let (server, message) = (call.server(), Message { audience, channel: &call.args[1], payload: &call.args[2] });
    let behind = if call.session.is_through_proxy() { Behind::Region } else { Behind::Shard };
    let count = server.publish(message, behind, call.keyspace.now());
    call.reply.count(count);
    Ok(())
}

/// `SUBSCRIBE channel [channel …]`, PSUBSCRIBE and SSUBSCRIBE.
pub(super) fn subscribe(mut call: Context<'_, '_, '_>, kind: Kind, command: &Command) -> Done {
    let (names, bytes_max) = (call.args.from(1), call.server().parameters.query_bytes_max.load(Relaxed) as usize);
    if subscriptions(&mut call).bytes_with(names.iter()) > bytes_max {
        return Err(Failure::text("ERR subscriptions exceed client-query-buffer-limit"));
    }
    let now = call.keyspace.now().wall;
    for name in names.iter() {
        subscriptions(&mut call).add(kind, name, now);
        confirm(&mut call, kind, command, Some(name));
    }
    // A change of the user since this turn began has not seen these subscriptions.
    call.worker.server.follow_users(call.session);
    Ok(())
}

/// `UNSUBSCRIBE [channel …]`, PUNSUBSCRIBE and SUNSUBSCRIBE.
pub(super) fn unsubscribe(mut call: Context<'_, '_, '_>, kind: Kind, command: &Command) -> Done {
    let given: Vec<_> = call.args.from(1).iter().map(Box::from).collect();
    let names = if given.is_empty() { subscriptions(&mut call).names(kind) } else { given };
    for name in &names {
        subscriptions(&mut call).remove(kind, name);
        flush_mail(call.session, call.reply);
        confirm(&mut call, kind, command, Some(name));
    }
    if names.is_empty() {
        confirm(&mut call, kind, command, None);
    }
    Ok(())
}

/// `PUBSUB CHANNELS [pattern]`, and SHARDCHANNELS.
pub(super) fn list(call: Context<'_, '_, '_>, kind: Kind) -> Done {
    if call.args.len() > 3 {
        return Err(Failure::too_many_arguments(call.args));
    }
    let names = call.server().channels.list(kind, call.args.get(2));
    call.reply.array(names.len());
    names.iter().for_each(|name| call.reply.bulk(name));
    Ok(())
}

/// `PUBSUB NUMSUB [channel …]`, and SHARDNUMSUB.
pub(super) fn count_subscribers(call: Context<'_, '_, '_>, kind: Kind) -> Done {
    call.reply.array(2 * (call.args.len() - 2));
    for name in call.args.from(2).iter() {
        call.reply.bulk(name);
        call.reply.count(call.worker.server.channels.subscribers(kind, name));
    }
    Ok(())
}

/// `PUBSUB NUMPAT`
pub(super) fn count_patterns(call: Context<'_, '_, '_>) -> Done {
    call.reply.count(call.worker.server.channels.count(Kind::Pattern));
    Ok(())
}

/// Returns why a subscriber in RESP2 may not send a command: it could not tell the reply from a message.
#[cold]
pub(crate) fn refusal_to_subscriber(command: &Command) -> Option<Failure> {
    let allowed = "only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context";
    let is_allowed = matches!(command.id, C::Ping | C::Quit | C::Reset) || command.name.ends_with("subscribe");
    (!is_allowed).then(|| format!("ERR Can't execute '{}': {allowed}", command.name).into())
}

/// Writes the messages that wait for the client. After the end of its subscriptions it would take them for replies.
pub(super) fn flush_mail(session: &Session, reply: &mut Reply<'_>) {
    if session.replies == Replies::On && !transaction::is_open(session) {
        session.client.take_mail().into_iter().for_each(|mail| reply.raw(&mail.joined()));
    }
}

fn subscriptions<'c>(call: &'c mut Context<'_, '_, '_>) -> &'c mut Subscriptions {
    let Session { subscriptions, client, proxied, .. } = call.session;
    client.is_proxied.store(proxied.is_some(), Relaxed);
    subscriptions
        .get_or_insert_with(|| Box::new(Subscriptions::new(call.worker.server.channels.clone(), client.clone())))
}

/// A confirmation is a message, so CLIENT REPLY does not suppress it.
fn confirm(call: &mut Context<'_, '_, '_>, kind: Kind, command: &Command, name: Option<&[u8]>) {
    let (count, start) = (subscriptions(call).count(kind), call.reply.buffered());
    call.reply.push(3);
    call.reply.text(command.name);
    call.reply.bulk_or_null(name);
    call.reply.count(count);
    if call.session.replies != Replies::On {
        call.session.client.post(call.reply.since(start), call.keyspace.now().monotonic);
    }
}

//! BLPOP and the other blocking commands: the waiting that [`node_commands::blocking`] leaves to the shell.
//!
//! A client that finds nothing joins the [queues](node_store::Waiters) of its keys, and its request is executed
//! again when it wakes. A write of any region wakes it, and so does [housekeeping](crate::server::waiting) when its
//! slot may have moved.
//!
//! Clients are served in the order of their arrival: one that finds members lets an earlier one go first, unless that
//! one takes longer than [`PRECEDENCE_MAX`].

use std::{sync::Arc, task::Waker, time::Duration};

use node_commands::blocking::Awaited;
use node_protocol::{command_table::Command, resp::ArgsBuf};
use node_store::Ticket;
use tokio::time::timeout;

use super::{Context, Done, Failure, execute_now};
use crate::{
    limits::{BLOCKED_PAUSE_MAX, PRECEDENCE_MAX, TURN_PAUSE},
    parts::signal::Signal,
    serving::wait::Asked,
};

/// The error of a wait that CLIENT UNBLOCK has ended.
pub(crate) const UNBLOCKED: &str = "UNBLOCKED client unblocked via CLIENT UNBLOCK";

/// The wait of a client for members.
pub(crate) struct Blocked {
    ticket: Ticket,
    signal: Arc<Signal>,
    /// When the client gives up, in monotonic time.
    pub(crate) deadline: Duration,
    /// Since when it has let earlier clients go first.
    yields_since: Option<Duration>,
    /// The longest time until the next try.
    pause: Duration,
    /// The ids of XREAD, with what `$` has meant at the first try.
    ids: Option<ArgsBuf>,
}

impl Blocked {
    /// Sleeps until a key has changed, or the pause is over.
    pub(crate) async fn until_changed(&self) {
        _ = timeout(self.pause, self.signal.until_woken()).await;
    }
}

/// Executes a blocking command of a connection, or makes it wait.
pub(super) fn execute(command: &Command, call: Context<'_, '_, '_>) -> Done {
    let Context { worker, session, args, keyspace, reply } = call;
    let (blocked, now) = (session.wait.take_blocked(), keyspace.now().monotonic);
    let fixed: Option<ArgsBuf> = blocked.as_ref().and_then(|blocked| {
        let ids = blocked.ids.as_ref()?.as_args();
        Some(args.until(args.len() - ids.len()).iter().chain(ids.iter()).collect())
    });
    let args = fixed.as_ref().map_or(args, ArgsBuf::as_args);
    let Some(awaited @ Awaited { keys, queue, timeout, .. }) = Awaited::of(command.id, args) else {
        return execute_now(command, Context { worker, session, args, keyspace, reply });
    };
    keyspace.hold(command.keys_of(args));
    let waiters = worker.server.store.waiters();
    let ready = awaited.first_ready(keyspace);
    let is_behind = ready.is_some_and(|key| waiters.has_earlier(key, queue, blocked.as_ref().map(|it| &it.ticket)));
    let deadline = blocked
        .as_ref()
        .map_or_else(|| timeout.map_or(Duration::MAX, |time| now.saturating_add(time)), |it| it.deadline);
    let yields_since = is_behind.then(|| blocked.as_ref().and_then(|blocked| blocked.yields_since).unwrap_or(now));
    let yields = yields_since.is_some_and(|since| now < deadline.min(since + PRECEDENCE_MAX));
    let unblocked = blocked.as_ref().and_then(|blocked| blocked.signal.unblocked());
    if unblocked == Some(true) {
        return Err(Failure::text(UNBLOCKED));
    }
    if unblocked.is_some() || ready.is_none() && now >= deadline {
        reply.null_array();
        return Ok(());
    }
    if ready.is_some() && !yields {
        return execute_now(command, Context { worker, session, args, keyspace, reply });
    }
    let (ticket, signal, ids) = match blocked {
        Some(blocked) => (blocked.ticket, blocked.signal, blocked.ids),
        None => {
            if ready.is_none() {
                // It takes nothing, and finds the errors of its arguments and keys.
                let start = reply.buffered();
                execute_now(command, Context { worker, session, args, keyspace, reply })?;
                reply.truncate(start);
            }
            let signal = Arc::<Signal>::default();
            session.client.note_signal(&signal);
            (waiters.join(keys.iter(), queue, &Waker::from(signal.clone())), signal, awaited.fixed_ids(keyspace))
        }
    };
    let pause = if yields { TURN_PAUSE } else { BLOCKED_PAUSE_MAX }.min(deadline - now);
    session.wait.ask(Asked::Members(Box::new(Blocked { ticket, signal, deadline, yields_since, pause, ids })));
    Err(Failure::Waits)
}

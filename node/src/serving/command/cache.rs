//! CACHE GET and CACHE MGET: the waiting that [`node_commands::cache`] leaves to the shell.
//!
//! A reader that has to wait gets no reply yet, and its request is executed again when it wakes. So it is routed again,
//! and follows a slot that has moved. Inside a transaction or a script nothing waits, as with the blocking commands of
//! Redis.

use std::{
    sync::Arc,
    task::{Wake, Waker},
    time::Duration,
};

use node_commands::cache::Read;
use tokio::{sync::Notify, time::timeout};

use super::{Context, Done, Failure};
use crate::serving::wait::Asked;

/// What the proxy of another node is told instead of waiting here. Its few connections must stay free for the fill.
pub(crate) const FILLING: &str = "FILLING another reader fills the key";

/// The wait of a reader for the fills of others.
pub(crate) struct FillWait {
    /// When the reader gives up, in monotonic time.
    deadline: Duration,
    /// The longest time until the next try.
    pause: Duration,
    changed: Arc<Changed>,
}

#[derive(Default)]
struct Changed(Notify);

impl Wake for Changed {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

impl FillWait {
    /// Sleeps until a key has changed, or the pause is over.
    pub(crate) async fn until_changed(&self) {
        _ = timeout(self.pause, self.changed.0.notified()).await;
    }
}

/// `CACHE GET key [options]` and `CACHE MGET numkeys key [key …] [options]`
pub(super) fn get(Context { session, args, keyspace, reply, .. }: Context<'_, '_, '_>) -> Done {
    let (read, now) = (Read::parse(args)?, keyspace.now());
    let deadline = session.wait.take_fill().map_or(now.monotonic + read.wait, |wait| wait.deadline);
    let patience = deadline.saturating_sub(now.monotonic);
    if !patience.is_zero() && !keyspace.is_holding() {
        keyspace.hold(read.keys.iter());
        if let Some(until) = read.awaits(keyspace, patience) {
            if session.is_node() {
                return Err(Failure::text(FILLING));
            }
            let (changed, pause) = (Arc::<Changed>::default(), until.since(now.wall).min(patience));
            read.wake_after_fills(keyspace, session.client.id, &Waker::from(changed.clone()));
            session.wait.ask(Asked::Fill(Box::new(FillWait { deadline, pause, changed })));
            return Err(Failure::Waits);
        }
    }
    Ok(read.answer(keyspace, reply, || 1.0 - rand::random::<f64>())?)
}

#[cfg(test)]
mod tests;

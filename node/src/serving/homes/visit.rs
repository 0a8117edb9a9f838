//! Carries out an errand at the home: as a connection to the proxy port would, without the socket.

use std::{mem, sync::Arc, time::Duration};

use node_cluster::homes::{Errand, Outcome};
use node_protocol::{
    command_table::{Command, CommandId, Flags, Group, resolve},
    resp::{ArgsBuf, Limits, Parsed, Parser, Protocol},
};
use tokio::{
    task::yield_now,
    time::{Instant, sleep, timeout},
};

use crate::{
    limits::{FORWARD_MAX, FORWARD_PAUSE, PRIMARY_RECHECK},
    parts::{clients::Client, users::guest},
    serving::{
        proxy::{encode, runs_anywhere},
        requests::{Next, Requests},
        session::Session,
        wait::Reason,
        worker::Worker,
    },
};

impl Worker {
    /// Carries out an errand. When `unblocked` is ready, a blocking command ends as at its timeout.
    pub(super) async fn visit(&self, errand: Errand, unblocked: impl Future<Output = ()>) -> Outcome {
        if self.server.homes.table().is_none() || !is_proper(&errand.requests) {
            return Outcome::Refused("it is no home for such requests".to_owned());
        }
        let Ok(guest) = errand.guest.as_ref().map(|it| guest(&it.name, &it.rules)).transpose() else {
            return Outcome::Refused("it does not understand the rules of the user".to_owned());
        };
        let client = self.server.clients.visitor(self.server.clock.now().monotonic);
        let mut session = Session::of_visitor(client.clone(), guest, self.server.cluster.is_enabled);
        session.protocol = if errand.is_resp3 { Protocol::Resp3 } else { Protocol::Resp2 };
        for (_, code) in errand.libraries.iter().filter(|(name, _)| !self.server.functions.has(name)) {
            let mut load = Vec::new();
            encode([b"FUNCTION", &b"LOAD"[..], code].into_iter().collect::<ArgsBuf>().as_args(), &mut load);
            // The call reports a failure.
            self.execute_all(Session::of_visitor(client.clone(), None, self.server.cluster.is_enabled), load).await;
        }
        let replies = tokio::select! {
            biased;
            replies = self.execute_all(session, errand.requests) => replies,
            never = unblock(&client, unblocked) => match never {},
        };
        match replies {
            Some(replies) => Outcome::Done { replies, token: self.token_of(&errand.slots).await.unwrap_or_default() },
            None => Outcome::Uncertain("the node there could not acknowledge it".to_owned()),
        }
    }

    /// Returns the replies to requests, or `None` where a client would lose its connection.
    async fn execute_all(&self, session: Session, bytes: Vec<u8>) -> Option<Vec<u8>> {
        let (mut requests, mut replies, mut next) = (Requests::of_bytes(session, bytes), Vec::new(), Next::Execute);
        let (now, mut written) = (|| self.server.clock.now().monotonic, None);
        while next != Next::Read {
            let mut output = Vec::new();
            (output, next) = match next {
                Next::Wait if requests.session.wait.reason == Reason::Aside => {
                    requests.session.wait.reason = Reason::default();
                    (requests, output, next) = self.execute_aside(requests).await.ok()?;
                    (output, next)
                }
                Next::Wait => {
                    requests.session.wait.until_next_try(self).await;
                    // A client that waits for members has written nothing.
                    requests.session.cluster.has_written &= requests.session.wait.blocked_until().is_none();
                    requests.execute_pending(self)
                }
                Next::Forward => {
                    // What this node forwards to itself waits for a replica there, and needs no second wait.
                    written = mem::take(&mut requests.session.cluster.awaits_copy).then(now).or(written);
                    Box::pin(self.forward(&mut requests.session, &mut output)).await;
                    (output, Next::Execute)
                }
                Next::Yield => {
                    yield_now().await;
                    requests.execute_pending(self)
                }
                Next::Execute => requests.execute_pending(self),
                Next::Read | Next::Close | Next::Refuse => return None,
            };
            replies.extend_from_slice(&output);
            replies.extend_from_slice(&requests.session.loan.take().unwrap_or_default());
            self.give_back(output);
            if replies.len() > self.server.parameters.output_bytes_max() {
                return None;
            }
        }
        let session = &mut requests.session;
        if let Some(moment) = session.cluster.awaits_copy.then(now).or(written) {
            self.until_copied(session, moment).await.then_some(())?;
        }
        (self.may_acknowledge(session) || self.until_renewed(session).await).then_some(replies)
    }

    /// Waits until a replica has all that this primary had at a moment, so that a failover keeps what a client is about
    /// to be told. Returns `false` if this node was replaced, or no replica answers.
    pub(in crate::serving) async fn until_copied(&self, session: &mut Session, moment: Duration) -> bool {
        session.cluster.awaits_copy = false;
        let (cluster, store) = (&self.server.cluster, &self.server.store);
        let Some(shared) = cluster.replication() else { return true };
        let (origin, deadline) = (store.origin(), Instant::now() + FORWARD_MAX);
        shared.followers.want(moment);
        if session.is_visitor || session.is_node() {
            // The client's region has to get the writes too, and need not wait for the replica.
            self.server.links.note_awaited();
        }
        loop {
            let (changed, followers) = (shared.followers.changed(), shared.followers.lock().clone());
            let is_copied = followers
                .keep(moment, &cluster.map(), self.server.config.cluster.lease, |node| cluster.is_loading(node));
            if store.origin() != origin || shared.progress.serving().is_none() || Instant::now() >= deadline {
                return false;
            }
            if is_copied && !shared.transfers().is_unconfirmed() {
                return cluster.has_lease(self.server.clock.uptime());
            }
            _ = timeout(PRIMARY_RECHECK, changed).await;
        }
    }
}

/// Returns whether these are whole requests of the kinds that go home. Another region may not administer this one.
fn is_proper(mut requests: &[u8]) -> bool {
    use CommandId as C;
    let mut parser = Parser::new();
    while let Ok(Parsed::Request { args, consumed }) = parser.parse(requests, &Limits::DEFAULT) {
        let goes_home = |command: &Command| {
            !command.keys.is_empty() && !command.is(Flags::ADMIN) && command.group != Group::Pubsub
                || runs_anywhere(command)
                || matches!(command.id, C::Multi | C::Exec | C::RegionHome | C::RegionReleased)
        };
        if !resolve(args).is_ok_and(goes_home) {
            return false;
        }
        requests = &requests[consumed..];
    }
    requests.is_empty()
}

/// Ends the wait of a client for members, once that is wanted. The wait may begin later.
async fn unblock(client: &Arc<Client>, wanted: impl Future<Output = ()>) -> ! {
    wanted.await;
    loop {
        client.signal().inspect(|signal| signal.unblock(false));
        sleep(FORWARD_PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::is_proper;

    #[test]
    fn errand_cannot_administer_its_home() {
        assert!(is_proper(b"SELECT 3\r\nREGION WATCH k 1\r\nMULTI\r\nINCR k\r\nEVAL x 0\r\nPUBLISH a b\r\nEXEC\r\n"));
        for line in
            ["CONFIG SET maxmemory 1", "ACL LIST", "SHUTDOWN", "FLUSHALL", "SYNC", "REGION FETCH k", "SSUBSCRIBE a"]
        {
            assert!(!is_proper(format!("GET k\r\n{line}\r\n").as_bytes()), "{line}");
        }
        assert!(!is_proper(b"*2\r\n$3\r\nGET\r\n"));
    }
}

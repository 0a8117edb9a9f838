//! Sends the subrequests of a run to their nodes, repeatedly, until each subrequest has its answer.
//!
//! A *round* sends every subrequest without an answer to the node that the cluster map or a redirection names. All
//! nodes get their subrequests at the same time, each in the order of the requests. After a round, if a subrequest has
//! no answer but a later subrequest on the same slot has one, the earlier subrequest is answered with its refusal. So a
//! repeated subrequest never overtakes another, and all remaining subrequests on a slot go to one node together.
//!
//! A redirection applies to one round. After that the cluster map is used again, which by then reflects the change or
//! soon will.
//!
//! All replies of a run are held at once. If those of a node turn out to be large, the run is *cut short*: the reads
//! after the node's last write get no answer, and are sent again when the client has the replies before them.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use node_cluster::{ClusterMap, NodeId, ShardId};
use node_protocol::{
    resp::{Protocol, Reply, Value},
    slot::Slot,
};
use tokio::time::{Instant, sleep};

use super::{
    plan::{Join, Request, Subrequest, Target},
    spans::APART,
    upstream::{Batch, Broken, UpstreamReply},
    written::Written,
};
use crate::{
    limits::{FORWARD_HOPS_MAX, FORWARD_MAX, FORWARD_PAUSE, FORWARD_PAUSES_MAX},
    serving::{command::stamp, homes::turns_away, session::Session, transaction, worker::Worker},
};

/// The node that another node redirects to.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Redirection {
    to: String,
    /// Whether the redirection applies only once (ASK), so that ASKING has to be sent first.
    asking: bool,
}

type Redirections = BTreeMap<Slot, Redirection>;

/// The result of sending a batch to a node.
struct Outcome<'a> {
    address: &'a str,
    answers: Vec<UpstreamReply>,
    broken: Option<Broken>,
}

impl Worker {
    /// Forwards the collected run, and appends the replies in order.
    pub(crate) async fn forward(&self, session: &mut Session, output: &mut Vec<u8>) {
        if session.homebound.is_some() {
            return Box::pin(self.forward_home(session, output)).await;
        }
        let Some(proxied) = session.proxied.as_mut() else { return };
        let mut run = proxied.take_run();
        let mut has_written = false;
        if let [Request { join, .. }] = &mut run[..] {
            let mut reply = Vec::new();
            match join {
                Join::Waited(asked) => {
                    let count = self.wait_for(asked, &mut proxied.written).await;
                    Reply::new(&mut reply, session.protocol).count(count);
                }
                Join::Surveyed(survey) => {
                    reply = self.survey(survey, session.protocol).await;
                    has_written = survey.writes();
                }
                _ => {}
            }
            if !reply.is_empty() {
                *join = Join::Known(reply);
            }
        }
        if has_written {
            let map = self.server.cluster.map();
            proxied.written.note_done(&map, map.shards().map(|(shard, _)| shard), self.server.clock.now().wall);
        }
        self.carry_out(&mut run, session.protocol, Some(&mut proxied.written)).await;
        if run.iter().flat_map(|request| &request.subrequests).any(Subrequest::is_write_given_up) {
            // Waits say no until a later run has a write.
            proxied.written.note_lost();
        }
        let is_written = |slot| has_written || run.iter().any(|request| request.may_write(slot));
        self.server.copies.note_writes(is_written, self.server.clock.now().monotonic);
        let answered = run.iter().take_while(|request| request.is_answered()).count();
        proxied.run.splice(..0, run.drain(answered..));
        let answers =
            run.iter().flat_map(|request| &request.subrequests).filter_map(|subrequest| subrequest.answer.as_ref());
        session.is_turned_away |= session.is_visitor && answers.clone().any(|answer| turns_away(&answer.value));
        proxied.note_replies(run.len(), answers.map(|answer| answer.bytes.len()).sum());
        for request in &mut run {
            request.watch_keys(session);
            request.select_database(session);
            session.closing |= request.closes;
            if request.later.is_empty() {
                request.reply(output, session.protocol);
            } else {
                Box::pin(self.complete(request, session, output)).await;
            }
        }
    }

    /// Sends the subrequests of a run until each has its answer, or the run is cut short after its first request.
    /// Notes in `written` which primaries have acknowledged writes.
    pub(super) async fn carry_out(&self, run: &mut [Request], protocol: Protocol, mut written: Option<&mut Written>) {
        let cluster = &self.server.cluster;
        let deadline = run.iter().filter_map(Request::waits_until).fold(Instant::now(), Instant::max) + FORWARD_MAX;
        let (mut redirections, mut hops) = (Redirections::new(), 0);
        loop {
            let map = cluster.map();
            run.iter_mut().for_each(|request| request.leave_out_failed(&map, cluster.me));
            let needed = run.iter_mut().take(1).flat_map(Request::due_subrequests).count();
            let mut open: Vec<&mut Subrequest> = run.iter_mut().flat_map(Request::due_subrequests).collect();
            let is_redirected = !redirections.is_empty();
            let is_cut_short;
            (redirections, is_cut_short) = self.round(&mut open, needed, &map, redirections, protocol).await;
            if let Some(written) = written.as_deref_mut() {
                self.note_writes(written, &open, &map, is_redirected);
            }
            keep_order(&mut open);
            let has_advanced = open.iter().any(|subrequest| subrequest.answer.is_some());
            let mut is_split = false;
            for request in &mut *run {
                is_split |= if request.is_transaction() { request.follow_up() } else { request.split_if_apart() };
                request.keep_waiting();
                request.end_if_unblocked(protocol);
            }
            if run.iter().all(Request::is_answered) || is_cut_short && run[0].is_answered() {
                return;
            }
            if is_split || has_advanced && run.iter().any(Request::is_transaction) {
                // New subrequests are due.
                continue;
            }
            if Instant::now() >= deadline || !map.is_founded() {
                return open_subrequests(run).for_each(Subrequest::give_up);
            }
            hops += 1;
            let rest = match run[0].blocking.as_ref().map(|it| it.until) {
                _ if hops < FORWARD_HOPS_MAX && !redirections.is_empty() => Duration::ZERO,
                Some(until) => (FORWARD_PAUSE * hops.min(FORWARD_PAUSES_MAX) as u32)
                    .min(until.saturating_duration_since(Instant::now()).max(FORWARD_PAUSE)),
                None => FORWARD_PAUSE,
            };
            sleep(rest).await;
            run.iter_mut().for_each(Request::keep_blocking);
        }
    }

    /// Notes the writes that a round has carried out.
    fn note_writes(&self, written: &mut Written, sent: &[&mut Subrequest], map: &Arc<ClusterMap>, is_redirected: bool) {
        let now = LazyCell::new(|| self.server.clock.now().wall);
        for write in sent.iter().filter(|subrequest| subrequest.writes && subrequest.answer.is_some()) {
            match write.target {
                _ if write.is_write_given_up() => {}
                // The map does not tell which shard has answered.
                _ if is_redirected => written.note_done(map, map.shards().map(|(shard, _)| shard), *now),
                Target::Slot(slot) => written.note_done(map, map.owner(slot), *now),
                Target::Shard(shard) => written.note_done(map, [shard], *now),
                Target::Node(_) => {}
            }
        }
    }

    /// Sends these subrequests once. Returns the redirections, and whether the run is cut short, which spares the first
    /// `needed` subrequests.
    async fn round(
        &self,
        open: &mut [&mut Subrequest],
        needed: usize,
        map: &ClusterMap,
        redirections: Redirections,
        protocol: Protocol,
    ) -> (Redirections, bool) {
        let mut batches = BTreeMap::<String, (Batch, Vec<usize>)>::new();
        for (index, subrequest) in open.iter_mut().enumerate() {
            match subrequest.destination(map, &redirections) {
                Ok(Redirection { to, asking }) => {
                    let (batch, indexes) = batches.entry(to).or_default();
                    subrequest.add_to(batch, asking, index < needed);
                    indexes.push(index);
                }
                Err(refusal) => refusal.clone_into(&mut subrequest.refusal),
            }
        }
        let exchanges = batches.iter().map(async |(address, (batch, _))| {
            let mut answers = Vec::new();
            let broken = self.exchange(address, protocol, batch, &mut answers).await.err();
            Outcome { address, answers, broken }
        });
        let outcomes = join_all(exchanges).await;
        let (mut next, mut is_cut_short) = (Redirections::new(), false);
        for (outcome, (batch, indexes)) in outcomes.into_iter().zip(batches.values()) {
            is_cut_short |= outcome.broken.is_none() && outcome.answers.len() < batch.replies;
            let mut answers = outcome.answers.into_iter();
            for index in indexes {
                let subrequest = &mut *open[*index];
                let own: Vec<_> = answers.by_ref().take(subrequest.expected(&redirections)).collect();
                subrequest.settle(own, outcome.address, outcome.broken.as_ref(), &redirections, &mut next);
            }
        }
        (next, is_cut_short)
    }
}

impl Request {
    fn is_answered(&self) -> bool {
        self.subrequests.iter().all(|subrequest| subrequest.answer.is_some())
    }

    /// Watches the keys whose versions have arrived.
    fn watch_keys(&self, session: &mut Session) {
        let Join::Watched(keys) = &self.join else { return };
        let versions =
            self.subrequests.iter().map(|subrequest| match subrequest.answer.as_ref().map(|answer| &answer.value) {
                Some(Value::Null) => Some(None),
                Some(Value::Bulk(version)) => stamp(version).ok().map(Some),
                _ => None,
            });
        // If a version is missing, the client gets an error.
        if let Some(versions) = versions.collect::<Option<Vec<_>>>() {
            keys.iter().zip(versions).for_each(|(key, version)| transaction::watch_as_of(session, key, version));
        }
    }

    /// Changes the client's database, if a transaction with SELECT has run.
    fn select_database(&self, session: &mut Session) {
        let has_run =
            |subrequest: &Subrequest| matches!(subrequest.answer, Some(UpstreamReply { value: Value::Array(_), .. }));
        if let Some(database) = self.selects.filter(|_| self.subrequests.iter().any(has_run)) {
            session.select(database);
        }
    }

    /// Returns the subrequests to send next: those without an answer, or the first of them in a transaction.
    fn due_subrequests(&mut self) -> impl Iterator<Item = &mut Subrequest> {
        let most = if self.is_transaction() { 1 } else { usize::MAX };
        self.subrequests.iter_mut().filter(|subrequest| subrequest.answer.is_none()).take(most)
    }
}

fn open_subrequests(run: &mut [Request]) -> impl Iterator<Item = &mut Subrequest> {
    run.iter_mut().flat_map(|request| &mut request.subrequests).filter(|subrequest| subrequest.answer.is_none())
}

/// Answers subrequests with their refusal where a later subrequest on the same slot has an answer. See the module
/// documentation.
fn keep_order(subrequests: &mut [&mut Subrequest]) {
    let mut answered = BTreeSet::new();
    for subrequest in subrequests.iter_mut().rev() {
        if subrequest.answer.is_some() {
            answered.extend(subrequest.slots());
        } else if subrequest.slots().any(|slot| answered.contains(&slot)) {
            subrequest.give_up();
        }
    }
}

impl Subrequest {
    fn redirection<'r>(&self, redirections: &'r Redirections) -> Option<&'r Redirection> {
        if let Target::Slot(slot) = self.target { redirections.get(&slot) } else { None }
    }

    /// Returns the node to which the subrequest has to be sent.
    fn destination(&self, map: &ClusterMap, redirections: &Redirections) -> Result<Redirection, &'static str> {
        if let Some(redirection) = self.redirection(redirections) {
            return Ok(redirection.clone());
        }
        let to = match self.target {
            Target::Slot(slot) => primary_of(map, map.owner(slot)),
            Target::Shard(shard) => primary_of(map, Some(shard)),
            Target::Node(node) => address_of(map, Some(node)),
        };
        Ok(Redirection { to: to?, asking: false })
    }

    /// Returns the number of replies to expect, including the one to ASKING.
    fn expected(&self, redirections: &Redirections) -> usize {
        self.replies + usize::from(self.redirection(redirections).is_some_and(|redirection| redirection.asking))
    }

    fn add_to(&self, batch: &mut Batch, asking: bool, is_needed: bool) {
        let (before, command) = self.bytes.split_at(self.asking_at);
        batch.bytes.extend_from_slice(before);
        if asking {
            batch.bytes.extend_from_slice(b"*1\r\n$6\r\nASKING\r\n");
        }
        let is_first = batch.replies == 0;
        batch.bytes.extend_from_slice(command);
        let replies = self.replies + usize::from(asking);
        batch.replies += replies;
        // A request that waits is alone.
        (batch.waits, batch.signal) = (self.blocks.is_some(), self.blocks.clone());
        batch.optional = if is_needed || self.writes || self.fills { 0 } else { batch.optional + replies };
        batch.silence_max = if is_first { self.silence_max } else { batch.silence_max.max(self.silence_max) };
    }

    /// Processes the answers to this subrequest.
    fn settle(
        &mut self,
        mut answers: Vec<UpstreamReply>,
        address: &str,
        broken: Option<&Broken>,
        redirections: &Redirections,
        next: &mut Redirections,
    ) {
        if answers.len() < self.expected(redirections) {
            return match broken {
                Some(Broken::Lost(error)) if self.writes && self.blocks.is_none() => {
                    self.refusal = format!(
                        "UNCERTAIN the connection to {address} broke after the write was sent ({error}): it may have \
                         been carried out or not"
                    );
                    self.give_up();
                }
                Some(Broken::Lost(error) | Broken::NotSent(error)) => {
                    self.refusal = format!("CLUSTERDOWN {address} does not answer the proxy: {error}");
                }
                None => {}
            };
        }
        let mut refusals = answers.iter().filter_map(|answer| match &answer.value {
            Value::Error(why) if is_for_elsewhere(why) => Some(String::from_utf8_lossy(why).into_owned()),
            _ => None,
        });
        let own = refusals.clone().find(|why| !self.is_for_other_key(why));
        match own.or_else(|| refusals.next().map(|_| APART.to_owned())) {
            None => {
                self.answer = Some(answers.remove(answers.len() - 1 - self.trailing));
                self.around = answers;
            }
            Some(why) => {
                if let (Target::Slot(slot), Some(redirection)) = (self.target, Redirection::parse(&why)) {
                    next.insert(slot, redirection);
                }
                self.refusal = why;
            }
        }
    }

    /// Returns whether it writes, and its answer is its refusal, such as UNCERTAIN.
    fn is_write_given_up(&self) -> bool {
        let is_refusal = |why: &[u8]| self.writes && why == self.refusal.as_bytes();
        matches!(&self.answer, Some(UpstreamReply { value: Value::Error(why), .. }) if is_refusal(why))
    }

    /// Answers the subrequest with its refusal.
    pub(super) fn give_up(&mut self) {
        let mut bytes = Vec::new();
        Reply::new(&mut bytes, Protocol::Resp2).error(&self.refusal);
        self.answer = Some(UpstreamReply { bytes, value: Value::Error(self.refusal.clone().into_bytes()) });
    }
}

/// Returns the address of a shard's primary, or the refusal for a request that cannot be sent there.
pub(super) fn primary_of(map: &ClusterMap, shard: Option<ShardId>) -> Result<String, &'static str> {
    address_of(map, shard.and_then(|shard| Some(map.shard(shard)?.primary)))
}

fn address_of(map: &ClusterMap, node: Option<NodeId>) -> Result<String, &'static str> {
    let addresses = &node.and_then(|node| map.node(node)).ok_or("CLUSTERDOWN Hash slot not served")?.addresses;
    Ok(addresses.redis())
}

/// Returns whether an error means that the request was not carried out, and might be elsewhere or later.
fn is_for_elsewhere(error: &[u8]) -> bool {
    // A region that takes no writes uses another text, and its refusal is final.
    let of_replica = [&b"READONLY You can't write against"[..], b"ERR ask the primary"];
    is_redirection(error) || of_replica.iter().any(|text| error.starts_with(text))
}

/// Returns whether an error has one of the codes that make a node send its request again.
pub(in crate::serving) fn is_redirection(error: &[u8]) -> bool {
    [&b"MOVED "[..], b"ASK ", b"TRYAGAIN ", b"CROSSSLOT ", b"CLUSTERDOWN "].iter().any(|code| error.starts_with(code))
}

impl Redirection {
    /// Reads `MOVED slot host:port` and `ASK slot host:port`, where an IPv6 address has no brackets.
    fn parse(error: &str) -> Option<Self> {
        let mut words = error.split(' ');
        let asking = match words.next()? {
            "MOVED" => false,
            "ASK" => true,
            _ => return None,
        };
        let (host, port) = words.nth(1)?.rsplit_once(':')?;
        let is_bare = host.contains(':') && !host.starts_with('[');
        Some(Self { to: if is_bare { format!("[{host}]:{port}") } else { format!("{host}:{port}") }, asking })
    }
}

#[cfg(test)]
mod tests {
    use node_protocol::{
        resp::{ArgsBuf, Value},
        slot::Slot,
    };

    use super::{Redirection, Redirections, UpstreamReply, keep_order};
    use crate::serving::proxy::plan::Request;

    fn request(key: &str) -> Request {
        let words: ArgsBuf = ["GET", key].into_iter().collect();
        Request::on_slot(Slot::of(key.as_bytes()), words.as_args(), false)
    }

    fn answer(value: Value) -> UpstreamReply {
        UpstreamReply { bytes: Vec::new(), value }
    }

    #[test]
    fn subrequest_that_was_overtaken_on_its_slot_is_not_sent_again() {
        let mut run = [request("a"), request("b"), request("a"), request("b")];
        run[1].subrequests[0].answer = Some(answer(Value::Null));
        run[2].subrequests[0].answer = Some(answer(Value::Null));
        let mut subrequests: Vec<_> = run.iter_mut().flat_map(|request| &mut request.subrequests).collect();
        keep_order(&mut subrequests);
        let is_open: Vec<_> = subrequests.iter().map(|subrequest| subrequest.answer.is_none()).collect();
        assert_eq!(is_open, [false, false, false, true]);
    }

    #[test]
    fn a_redirection_is_followed_and_any_other_error_is_the_answer() {
        let mut next = Redirections::new();
        let subrequest = &mut request("a").subrequests[0];
        let moved = answer(Value::Error(b"MOVED 15495 127.0.0.1:7000".to_vec()));
        subrequest.settle(vec![moved], "here:1", None, &Redirections::new(), &mut next);
        assert!(subrequest.answer.is_none());
        let to = Redirection { to: "127.0.0.1:7000".to_owned(), asking: false };
        assert_eq!(next.values().collect::<Vec<_>>(), [&to]);
        for ipv6 in ["MOVED 1 ::1:7000", "MOVED 1 [::1]:7000"] {
            assert_eq!(Redirection::parse(ipv6).unwrap().to, "[::1]:7000");
        }
        let of_other_key = answer(Value::Error(b"MOVED 3300 127.0.0.1:7001".to_vec()));
        subrequest.settle(vec![of_other_key], "here:1", None, &Redirections::new(), &mut next);
        assert!(subrequest.is_apart() && next.values().eq([&to]));
        let wrong = answer(Value::Error(b"WRONGTYPE x".to_vec()));
        subrequest.settle(vec![wrong], "here:1", None, &Redirections::new(), &mut next);
        assert!(subrequest.answer.is_some());
    }
}

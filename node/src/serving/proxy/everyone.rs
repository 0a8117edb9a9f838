//! Commands about clients, their subscriptions, settings, the slow log and the lag. At the proxy port they cover every
//! node of the region, since the clients of an application may be connected to any. A node that has failed is left out.
//!
//! So is a node before 0.3.0, where it refuses the command: it has no channels. It also takes the connections of proxies
//! for clients, so CLIENT KILL closes only those of its clients that are named by id or address.
//!
//! A transaction cannot wait for other nodes while it holds its keys. So such commands in it are carried out after the
//! rest, in their order, and only if the transaction has run. Their replies are put in their places.

use std::{cmp::Reverse, collections::BTreeSet, mem, ops::Range};

use node_cluster::{ClusterMap, Health, NodeId};
use node_protocol::{
    command_table::{Command, CommandId as C},
    number,
    resp::{Args, ArgsBuf, Reply, Value},
};

use super::{
    exec,
    join::{Unexpected, bulks, elements},
    plan::{Join, Request, Subrequest, Target},
    upstream::UpstreamReply,
};
use crate::serving::{
    command::{kills_asker, slow_entries_wanted},
    session::{Replies, Session},
    worker::Worker,
};

/// The commands that a transaction on this node leaves for later.
#[derive(Default)]
pub(crate) struct Postponed(Vec<(usize, Request)>);

impl Postponed {
    /// Takes a command if it covers all nodes. Its reply belongs after `offset` bytes of that of the transaction.
    pub(crate) fn take(
        &mut self,
        worker: &Worker,
        session: &Session,
        (command, args): (&Command, Args<'_>),
        offset: usize,
    ) -> bool {
        let request = session.proxied.as_ref().and_then(|_| worker.ask_everyone(session, command, args));
        request.map(|request| self.0.push((offset, request))).is_some()
    }

    /// Moves the reply of the transaction, which begins at `start`, into the client's run, if any command was taken.
    pub(crate) fn hand_over(self, session: &mut Session, reply: &mut Reply<'_>, start: usize) {
        if let Some(proxied) = session.proxied.as_mut().filter(|_| !self.0.is_empty() && !reply.is_too_large()) {
            let request = Request { later: self.0, ..Request::answered(reply.since(start).to_vec()) };
            proxied.push(request.answering(session.replies == Replies::On));
            reply.truncate(start);
        }
    }
}

impl Worker {
    /// Returns the request for such a command. Returns `None` if it is another one, or concerns only the asking client.
    pub(super) fn ask_everyone(&self, session: &Session, command: &Command, args: Args<'_>) -> Option<Request> {
        let join = match command.id {
            C::PubsubChannels | C::PubsubShardchannels => Join::Names,
            C::PubsubNumsub | C::PubsubShardnumsub => Join::Counts,
            C::PubsubNumpat => Join::Sum,
            C::ClientList => Join::Lines,
            C::ClientKill if args.len() == 3 => Join::AnyDone,
            C::ClientKill => Join::Sum,
            C::ConfigSet | C::ConfigResetstat | C::SlowlogReset => Join::Same,
            C::SlowlogLen => Join::Sum,
            C::SlowlogGet => Join::Latest(slow_entries_wanted(args).ok()?),
            // Only primaries have links.
            C::RegionLag => return Some(Request::everywhere(command, args, Join::Lags, &self.server.cluster.map())),
            _ => return None,
        };
        let is_name = |word: &[u8]| word.eq_ignore_ascii_case(b"id") || word.eq_ignore_ascii_case(b"addr");
        let names_client = args.from(2).iter().step_by(2).any(is_name);
        let closes =
            command.id == C::ClientKill && kills_asker(args, &session.client, self.server.clock.now().monotonic);
        if closes && (names_client || args.len() == 3) {
            return None;
        }
        let subrequest = |(node, _)| {
            let mut words = ArgsBuf::from(args);
            // The request comes back to this node as that of another client. Older nodes refuse this filter.
            if command.id == C::ClientKill && args.len() > 3 && (node == self.server.cluster.me || !names_client) {
                words.push(b"NOT-ID");
                words.push(session.client.id.to_string().as_bytes());
            }
            Subrequest::new(Target::Node(node), words.as_args(), false)
        };
        let subrequests: Vec<_> = self.server.cluster.map().nodes().map(subrequest).collect();
        (!subrequests.is_empty()).then(|| Request { closes, ..Request::new(subrequests, join) })
    }

    /// Carries out what a transaction has left for later, and writes its whole reply.
    pub(super) async fn complete(&self, request: &mut Request, session: &mut Session, output: &mut Vec<u8>) {
        let (mut own, mut whole, mut copied) = (Vec::new(), Vec::new(), 0);
        let answers = mem::replace(&mut request.answers, true);
        request.reply(&mut own, session.protocol);
        let gaps = request.gaps(&own);
        for (gap, (_, later)) in gaps.into_iter().zip(&mut request.later) {
            self.carry_out(std::slice::from_mut(later), session.protocol, None).await;
            session.closing |= later.closes;
            // Beyond the limit, the connection is closed without the reply.
            if whole.len() <= self.server.parameters.output_bytes_max() {
                whole.extend_from_slice(&own[copied..gap.start]);
                later.reply(&mut whole, session.protocol);
            }
            copied = gap.end;
            later.subrequests.clear();
        }
        if answers {
            output.append(&mut whole);
            output.extend_from_slice(&own[copied..]);
        }
    }
}

impl Request {
    /// Returns which bytes of the reply of a transaction each later command replaces; none unless it has run.
    fn gaps(&self, reply: &[u8]) -> Vec<Range<usize>> {
        let places = self.later.iter().map(|(place, _)| *place);
        if matches!(self.join, Join::Known(_)) {
            return places.map(|offset| offset..offset).collect();
        }
        let elements = exec::spans_of_elements(reply);
        // An error stands where a shard has not carried out its part.
        let has_run = |span: &Range<usize>| reply[span.start] != b'-';
        places.map_while(|place| elements.get(place).cloned().filter(has_run)).collect()
    }

    /// Removes the answers of nodes that do not know the command, unless all are like that.
    pub(super) fn leave_out_older(&self, answers: &mut Vec<&UpstreamReply>) {
        let is_unknown = |answer: &&UpstreamReply| {
            answer.bytes.starts_with(b"-ERR unknown command") || answer.bytes.starts_with(b"-ERR syntax error")
        };
        let is_of_nodes = self.subrequests.first().is_some_and(|first| matches!(first.target, Target::Node(_)));
        if is_of_nodes && !answers.iter().all(is_unknown) {
            answers.retain(|answer| !is_unknown(answer));
        }
    }

    /// Stops asking nodes that have failed or left.
    pub(super) fn leave_out_failed(&mut self, map: &ClusterMap, me: NodeId) {
        let is_up = |node| node == me || map.node(node).is_some_and(|node| node.health == Health::Up);
        self.subrequests.retain(|subrequest| !matches!(subrequest.target, Target::Node(node) if !is_up(node)));
    }
}

/// Writes each name that is in any of the arrays.
pub(super) fn write_names(answers: &[&UpstreamReply], reply: &mut Reply<'_>) -> Result<(), Unexpected> {
    let mut names = BTreeSet::new();
    for answer in answers {
        for name in elements(&answer.value)? {
            names.insert(text_of(name)?);
        }
    }
    reply.array(names.len());
    names.into_iter().for_each(|name| reply.bulk(name));
    Ok(())
}

/// Writes the names of the first array, each with the sum of the numbers that follow it in all arrays.
pub(super) fn write_counts(answers: &[&UpstreamReply], reply: &mut Reply<'_>) -> Result<(), Unexpected> {
    let arrays = answers.iter().map(|answer| elements(&answer.value)).collect::<Result<Vec<_>, _>>()?;
    reply.array(arrays[0].len());
    for (place, name) in arrays[0].iter().enumerate().step_by(2) {
        let count = |array: &&[Value]| {
            if let Some(Value::Integer(count)) = array.get(place + 1) { Ok(*count) } else { Err(Unexpected) }
        };
        reply.bulk(text_of(name)?);
        reply.integer(arrays.iter().map(count).sum::<Result<_, _>>()?);
    }
    Ok(())
}

/// Writes each region with the greatest lag that any primary has behind it.
pub(super) fn write_lags(answers: &[&UpstreamReply], reply: &mut Reply<'_>) -> Result<(), Unexpected> {
    let mut lags = Vec::<(&[u8], f64)>::new();
    for answer in answers {
        let pairs: Vec<_> = match &answer.value {
            Value::Map(pairs) => pairs.iter().map(|(region, lag)| (region, lag)).collect(),
            other => elements(other)?.as_chunks().0.iter().map(|[region, lag]| (region, lag)).collect(),
        };
        for (region, lag) in pairs {
            let lag = if let Value::Double(lag) = lag {
                *lag
            } else {
                number::parse_double(text_of(lag)?).ok_or(Unexpected)?
            };
            let region = text_of(region)?;
            match lags.iter_mut().find(|(name, _)| *name == region) {
                Some((_, greatest)) => *greatest = greatest.max(lag),
                None => lags.push((region, lag)),
            }
        }
    }
    reply.map(lags.len());
    for (region, lag) in lags {
        reply.bulk(region);
        reply.double(lag);
    }
    Ok(())
}

/// Writes all lists of clients as one.
pub(super) fn write_lines(answers: &[&UpstreamReply], reply: &mut Reply<'_>) -> Result<(), Unexpected> {
    let texts = answers.iter().map(|answer| text_of(&answer.value)).collect::<Result<Vec<_>, _>>()?;
    reply.verbatim(&String::from_utf8_lossy(&texts.concat()));
    Ok(())
}

/// Writes the latest entries of all slow logs.
pub(super) fn write_latest(answers: &[&UpstreamReply], count: usize, reply: &mut Reply<'_>) -> Result<(), Unexpected> {
    let mut entries = Vec::new();
    for entry in
        answers.iter().map(|answer| elements(&answer.value)).collect::<Result<Vec<_>, _>>()?.into_iter().flatten()
    {
        let [_, Value::Integer(second), ..] = elements(entry)? else { return Err(Unexpected) };
        entries.push((Reverse(second), entry));
    }
    entries.sort_by_key(|(second, _)| *second);
    bulks(entries.into_iter().take(count).map(|(_, entry)| entry), reply)
}

fn text_of(value: &Value) -> Result<&[u8], Unexpected> {
    if let Value::Bulk(text) | Value::Verbatim(_, text) = value { Ok(text) } else { Err(Unexpected) }
}

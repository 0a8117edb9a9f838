//! The pieces of a forwarded request, each for one node, and how their replies are joined.
//!
//! A command on the keys of several shards is split by slot, and the subrequests for one node are sent together. Each
//! subrequest of an MSET succeeds or fails independently.
//!
//! # Databases
//! Connections to other nodes are in database 0, and a request names its keys as they are stored. That is all that most
//! commands need. Those that find keys by themselves, such as scripts and KEYS, are sent [`within`](Subrequest::within)
//! the client's database.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use node_acl::User;
use node_cluster::{ClusterMap, NodeId, ShardId};
use node_protocol::{
    command_table::{Command, CommandId, Flags},
    database::Database,
    resp::{Args, ArgsBuf, Protocol, Reply},
    slot::{Slot, SlotSet},
};
use tokio::time::Instant;

use super::{
    blocking::Blocking, cache::Patience, exec::Queued, patience::silence_max, survey::Survey, upstream::UpstreamReply,
    waits::Asked,
};
use crate::{
    parts::{failure::Failure, signal::Signal},
    serving::login::{ON_BEHALF, word_for},
};

/// A request that other nodes answer.
pub(super) struct Request {
    pub(super) subrequests: Vec<Subrequest>,
    pub(super) join: Join,
    /// Whether the client wants the reply.
    pub(super) answers: bool,
    /// How long the client waits for the fills of others.
    pub(super) patience: Option<Patience>,
    /// How long the client waits for members.
    pub(super) blocking: Option<Blocking>,
    /// The client's database after a transaction with SELECT has run.
    pub(super) selects: Option<Database>,
    /// A command on several slots that has not been split.
    pub(super) whole: Option<Box<(&'static Command, ArgsBuf)>>,
    /// The commands of a transaction that [cover all nodes](super::everyone), each with the place of its reply. That is
    /// an offset in bytes if the reply is [known](Join::Known), and otherwise the number of an element to replace.
    pub(super) later: Vec<(usize, Self)>,
    /// Whether the connection is closed after the reply.
    pub(super) closes: bool,
}

/// What one node gets of a request.
pub(super) struct Subrequest {
    pub(super) target: Target,
    /// The slots of a command's keys, if there are several.
    pub(super) span: SlotSet,
    /// The encoded commands.
    pub(super) bytes: Vec<u8>,
    /// Where in `bytes` ASKING belongs: it applies only to the next command.
    pub(super) asking_at: usize,
    /// The number of replies.
    pub(super) replies: usize,
    /// The number of replies after the one that counts.
    pub(super) trailing: usize,
    /// The commands of a transaction.
    pub(super) queued: Vec<Queued>,
    /// Whether the transaction depends on watched keys.
    pub(super) watches: bool,
    pub(super) writes: bool,
    /// Whether it may store a fill. Unlike a write, that may be repeated.
    pub(super) fills: bool,
    /// If it waits for members: what ends the wait early. Such a write is repeated.
    pub(super) blocks: Option<Arc<Signal>>,
    /// How long the node may be silent; `None` without a limit.
    pub(super) silence_max: Option<Duration>,
    pub(super) answer: Option<UpstreamReply>,
    /// The other replies, in their order.
    pub(super) around: Vec<UpstreamReply>,
    /// Why the subrequest was not carried out so far: an error without its leading `-`.
    pub(super) refusal: String,
}

/// The node that answers a subrequest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// The owner of this slot.
    Slot(Slot),
    /// The primary of this shard.
    Shard(ShardId),
    /// This node, unless it fails.
    Node(NodeId),
}

/// How the replies of the subrequests become one reply. An error of any subrequest becomes the whole reply.
pub(super) enum Join {
    /// There are no subrequests, and this is the reply.
    Known(Vec<u8>),
    /// The only reply, passed on byte for byte.
    One,
    /// The elements of arrays, each at its original place. Has the places of each subrequest.
    Places(Vec<Vec<usize>>),
    /// The first reply, since all are alike.
    Same,
    /// The sum of integers.
    Sum,
    /// There are no subrequests; the owners of slots are asked until the wait is over.
    Waited(Box<Asked>),
    /// The different names in arrays.
    Names,
    /// Names, each with the sum of its numbers.
    Counts,
    /// Regions, each with the greatest of its lags.
    Lags,
    /// All texts in a row.
    Lines,
    /// So many entries of slow logs, the latest first.
    Latest(usize),
    /// The tokens, joined by commas.
    Tokens,
    /// There are no subrequests; the owners of slots are asked until all slots are covered.
    Surveyed(Box<Survey>),
    /// The replies of a transaction, each at the place of its command. Has how the replies to each command are joined.
    Transaction(Vec<Join>),
    /// For each element of an array whether it is 1 everywhere, or known to be.
    All(Vec<bool>),
    /// The first reply that is not an error, or an error.
    AnyDone,
    /// The versions of these keys, which are watched from then on.
    Watched(Vec<Vec<u8>>),
}

impl Subrequest {
    pub(super) fn new(target: Target, args: Args<'_>, writes: bool) -> Self {
        let mut bytes = Vec::new();
        encode(args, &mut bytes);
        Self {
            target,
            span: SlotSet::new(),
            bytes,
            asking_at: 0,
            replies: 1,
            trailing: 0,
            queued: Vec::new(),
            watches: false,
            writes,
            fills: false,
            blocks: None,
            silence_max: Some(silence_max(args)),
            answer: None,
            around: Vec::new(),
            refusal: String::new(),
        }
    }

    /// Returns whether the subrequest may have keys of a slot.
    pub(super) fn may_concern(&self, slot: Slot) -> bool {
        match self.target {
            Target::Slot(own) => own == slot || self.span.contains(slot) || !self.queued.is_empty(),
            Target::Shard(_) | Target::Node(_) => true,
        }
    }

    /// Makes a script, which `args` are, run with the permissions of a user, if there is one.
    pub(super) fn on_behalf(mut self, user: Option<&User>, args: Args<'_>) -> Self {
        if let Some(user) = user {
            let words: ArgsBuf = [ON_BEHALF.as_bytes(), &word_for(user)].into_iter().chain(args.iter()).collect();
            self.bytes.clear();
            encode(words.as_args(), &mut self.bytes);
        }
        self
    }

    /// Makes the command run in a database. It has to name its keys as the client does.
    pub(super) fn within(self, database: Database) -> Self {
        if database.is_first() {
            return self;
        }
        self.preceded(&["SELECT", &database.number().to_string()]).followed(&["SELECT", "0"])
    }

    /// Sends another command first.
    pub(super) fn preceded(mut self, words: &[&str]) -> Self {
        let mut bytes = Vec::new();
        encode(words.iter().collect::<ArgsBuf>().as_args(), &mut bytes);
        (self.asking_at, self.replies) = (self.asking_at + bytes.len(), self.replies + 1);
        self.bytes.splice(..0, bytes);
        self
    }

    /// Sends another command afterwards.
    pub(super) fn followed(mut self, words: &[&str]) -> Self {
        encode(words.iter().collect::<ArgsBuf>().as_args(), &mut self.bytes);
        (self.replies, self.trailing) = (self.replies + 1, self.trailing + 1);
        self
    }
}

impl Request {
    pub(super) fn new(subrequests: Vec<Subrequest>, join: Join) -> Self {
        let (later, closes) = (Vec::new(), false);
        Self {
            subrequests,
            join,
            answers: true,
            patience: None,
            blocking: None,
            selects: None,
            whole: None,
            later,
            closes,
        }
    }

    pub(super) fn answering(self, answers: bool) -> Self {
        Self { answers, ..self }
    }

    /// Appends the request to a run. Known replies that follow one another become one request.
    pub(super) fn join_run(self, run: &mut Vec<Self>) {
        match (run.last_mut().filter(|last| last.answers == self.answers).map(|last| &mut last.join), &self.join) {
            (Some(Join::Known(replies)), Join::Known(reply)) => replies.extend_from_slice(reply),
            _ => run.push(self),
        }
    }

    pub(super) fn size(&self) -> usize {
        if let Join::Known(reply) = &self.join {
            return reply.len();
        }
        self.subrequests.iter().map(|subrequest| subrequest.bytes.len()).sum()
    }

    /// Returns whether no other request may share its run, because it concerns more than single slots, or waits.
    pub(super) fn is_alone(&self) -> bool {
        self.is_transaction()
            || !self.later.is_empty()
            || self.waits_until().is_some()
            || matches!(self.join, Join::Watched(_) | Join::Waited(_) | Join::Surveyed(_))
            || self.subrequests.iter().any(|subrequest| !matches!(subrequest.target, Target::Slot(_)))
    }

    /// Returns until when the client waits for a fill or for members, if it does.
    pub(super) fn waits_until(&self) -> Option<Instant> {
        self.patience.as_ref().map(|it| it.until).or_else(|| self.blocking.as_ref().map(|it| it.until))
    }

    /// Creates the request for a command that goes to the owner of a slot.
    pub(super) fn on_slot(slot: Slot, args: Args<'_>, writes: bool) -> Self {
        Self::new(vec![Subrequest::new(Target::Slot(slot), args, writes)], Join::One)
    }

    /// Creates a request whose reply is known, and only has to keep its place in the run.
    pub(super) fn answered(reply: Vec<u8>) -> Self {
        Self::new(Vec::new(), Join::Known(reply))
    }

    /// Returns whether the request may change keys of a slot.
    pub(super) fn may_write(&self, slot: Slot) -> bool {
        self.subrequests
            .iter()
            .any(|subrequest| (subrequest.writes || subrequest.fills) && subrequest.may_concern(slot))
    }

    /// Splits a command on keys of several slots. Returns `None` if it cannot be split.
    ///
    /// # Errors
    /// If MSET lacks its last value.
    pub(super) fn split(command: &Command, args: Args<'_>) -> Result<Option<Self>, Failure> {
        use CommandId as C;
        if matches!(command.id, C::CacheMget | C::CacheMset) {
            return Self::of_cache(command, args).map(Some);
        }
        let width = if command.id == C::Mset { 2 } else { 1 };
        if !matches!(command.id, C::Mget | C::Mset | C::Del | C::Unlink | C::Exists | C::Touch) {
            return Ok(None);
        }
        if !(args.len() - 1).is_multiple_of(width) {
            return Err(Failure::from("ERR wrong number of arguments for 'mset' command".to_owned()));
        }
        let mut by_slot = BTreeMap::<Slot, (ArgsBuf, Vec<usize>)>::new();
        for (place, index) in command.key_indexes(args).enumerate() {
            let (words, places) = by_slot.entry(Slot::of(&args[index])).or_default();
            if places.is_empty() {
                words.push(&args[0]);
            }
            args.from(index).iter().take(width).for_each(|word| words.push(word));
            places.push(place);
        }
        let (mut subrequests, mut places) = (Vec::new(), Vec::new());
        for (slot, (words, places_of_subrequest)) in by_slot {
            subrequests.push(Subrequest::new(Target::Slot(slot), words.as_args(), command.is(Flags::WRITE)));
            places.push(places_of_subrequest);
        }
        let join = match command.id {
            C::Mget => Join::Places(places),
            C::Mset => Join::Same,
            _ => Join::Sum,
        };
        Ok(Some(Self::new(subrequests, join)))
    }

    /// Asks for the versions of keys that a client wants to watch.
    pub(super) fn watch<'k>(keys: impl Iterator<Item = &'k [u8]> + Clone) -> Self {
        let subrequest = |key: &[u8]| {
            let args: ArgsBuf = [b"REGION", &b"VERSION"[..], key].into_iter().collect();
            Subrequest::new(Target::Slot(Slot::of(key)), args.as_args(), false)
        };
        Self::new(keys.clone().map(subrequest).collect(), Join::Watched(keys.map(<[u8]>::to_vec).collect()))
    }

    /// Sends a command to all primaries.
    pub(super) fn everywhere(command: &Command, args: Args<'_>, join: Join, map: &ClusterMap) -> Self {
        let subrequest = |(shard, _)| Subrequest::new(Target::Shard(shard), args, command.is(Flags::WRITE));
        Self::new(map.shards().map(subrequest).collect(), join)
    }
}

/// Encodes a request: an array of bulk strings, in the same format as such a reply.
pub(crate) fn encode(args: Args<'_>, bytes: &mut Vec<u8>) {
    let mut request = Reply::new(bytes, Protocol::Resp2);
    request.array(args.len());
    args.iter().for_each(|word| request.bulk(word));
}

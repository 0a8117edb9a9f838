//! Transactions whose keys other nodes own.
//!
//! Each shard gets its commands as one transaction, so each subrequest is atomic, but not the whole. The shards follow
//! one another in the order in which the transaction first names them. If a shard refuses its subrequest, the
//! subrequests after it are not sent. The client gets one reply, in which each command has its own place; a command
//! that was not carried out has the refusal there.
//!
//! A command without keys, such as PING or SELECT, goes with the command before it.
//!
//! A node takes a transaction on keys of several slots only from a proxy. If they have come [apart](super::spans) in
//! the meantime, the subrequest was not carried out. Then it is divided by slot, and each of the pieces finds its own
//! way. That is impossible with watched keys, or with a command that needs several slots at once.

use std::{iter, ops::Range};

use clock::Stamp;
use node_acl::User;
use node_cluster::{ClusterMap, ShardId, common_slot};
use node_protocol::{
    command_table::{Command, CommandId, Flags},
    database::Database,
    resp::{Args, ArgsBuf, Protocol, Reply, Value, value::Decoder},
    slot::{Slot, SlotRange},
};

use super::{
    is_script,
    plan::{Join, Request, Subrequest, Target, encode},
    spans::{APART, together},
    upstream::UpstreamReply,
};
use crate::parts::failure::Failure;

/// A command of a transaction, or a piece of one on keys of several slots.
pub(super) struct Queued {
    /// The slot of its first key.
    slot: Slot,
    /// Whether it needs other slots as well.
    spans: bool,
    /// The place of the command in the transaction.
    place: usize,
    /// The number of the piece.
    piece: usize,
    /// The encoded request, and those that choose its database.
    bytes: Vec<u8>,
    /// The number of their replies, and of those after the one that counts.
    replies: (usize, usize),
}

impl Request {
    /// Creates the request for a transaction of these commands, each with the database that it has to run in.
    /// Without any key, not even a watched one, it goes to the owner of the first slot. Scripts have the permissions of
    /// `user`, if there is one.
    ///
    /// # Errors
    /// If the keys of a command belong to several shards and it cannot be split.
    pub(super) fn transaction<'a>(
        queued: impl Iterator<Item = (&'static Command, Args<'a>, Database)> + Clone,
        watched: impl Iterator<Item = (&'a [u8], Option<Stamp>)> + Clone,
        user: Option<&User>,
        writes: bool,
        map: &ClusterMap,
    ) -> Result<Self, Failure> {
        let (mut by_shard, mut joins) = (Vec::<(Option<ShardId>, Vec<Queued>)>::new(), Vec::new());
        let first = queued.clone().find_map(|(command, args, _)| command.keys_of(args).next());
        let first = first.or_else(|| watched.clone().map(|(key, _)| key).next());
        let mut last = first.map_or(SlotRange::ALL.first, Slot::of);
        for (place, (command, args, database)) in queued.enumerate() {
            let (keys, mut spans) = (command.keys_of(args), command.is(Flags::ALL_KEYS));
            let whole = if let Ok(slot) = common_slot(keys.clone()) {
                Self::on_slot(slot.unwrap_or(last), args, writes)
            } else if let Some(pieces) = Self::split(command, args)? {
                pieces
            } else {
                together(keys.clone(), map).ok_or(Failure::text(APART))?;
                spans = true;
                Self::on_slot(keys.map(Slot::of).next().unwrap_or(last), args, writes)
            };
            for (piece, subrequest) in whole.subrequests.into_iter().enumerate() {
                let Target::Slot(slot) = subrequest.target else {
                    unreachable!("a command on keys goes to their slots")
                };
                let subrequest = if command.id == CommandId::Select {
                    subrequest.followed(&["SELECT", "0"])
                } else {
                    subrequest.on_behalf(user.filter(|_| is_script(command)), args).within(database)
                };
                let command = Queued {
                    slot,
                    spans,
                    place,
                    piece,
                    replies: (subrequest.replies, subrequest.trailing),
                    bytes: subrequest.bytes,
                };
                let shard = map.owner(slot);
                last = slot;
                match by_shard.iter_mut().find(|(other, _)| *other == shard) {
                    Some((_, commands)) => commands.push(command),
                    None => by_shard.push((shard, vec![command])),
                }
            }
            joins.push(whole.join);
        }
        for (key, _) in watched.clone() {
            // A shard with watched keys alone makes it a transaction on several.
            let owner = map.owner(Slot::of(key));
            if !by_shard.iter().any(|(shard, _)| *shard == owner) {
                by_shard.push((owner, Vec::new()));
            }
        }
        let mut subrequests: Vec<Subrequest> =
            by_shard.into_iter().map(|(_, commands)| subrequest(commands, last, writes)).collect();
        if let [subrequest] = &mut subrequests[..] {
            subrequest.watch(watched);
        }
        let is_plain = |subrequest: &Subrequest| subrequest.queued.iter().all(|command| command.replies.0 == 1);
        let is_simple =
            matches!(&subrequests[..], [subrequest] if !subrequest.has_several_slots() && is_plain(subrequest));
        Ok(Self::new(subrequests, if is_simple { Join::One } else { Join::Transaction(joins) }))
    }

    /// Returns whether this is a transaction that may have several subrequests.
    pub(super) fn is_transaction(&self) -> bool {
        matches!(self.join, Join::Transaction(_))
    }

    /// Decides how a transaction goes on after an attempt to send a subrequest: one whose slots are apart is divided,
    /// and an error ends the transaction. Returns whether a subrequest is divided.
    pub(super) fn follow_up(&mut self) -> bool {
        if let Some(index) = self.subrequests.iter().position(Subrequest::is_apart) {
            if self.subrequests[index].is_divisible() {
                let pieces = self.subrequests.remove(index).divide();
                self.subrequests.splice(index..index, pieces);
                return true;
            }
            self.subrequests[index].give_up();
        }
        let failed = self.subrequests.iter().find_map(|subrequest| {
            match subrequest.answer.as_ref().map(|answer| &answer.value) {
                Some(Value::Error(why)) => Some(String::from_utf8_lossy(why).into_owned()),
                _ => None,
            }
        });
        if let Some(why) = failed {
            for subrequest in self.subrequests.iter_mut().filter(|subrequest| subrequest.answer.is_none()) {
                subrequest.refusal =
                    format!("EXECABORT Not carried out, since an earlier part of the transaction failed: {why}");
                subrequest.give_up();
            }
        }
        false
    }
}

impl Subrequest {
    /// Makes the transaction depend on the versions of these keys.
    fn watch<'k>(&mut self, watched: impl Iterator<Item = (&'k [u8], Option<Stamp>)>) {
        let mut bytes = Vec::new();
        for (key, version) in watched {
            let version = version.map(|version| version.to_string()).unwrap_or_default();
            let args: ArgsBuf = [b"REGION", &b"WATCH"[..], key, version.as_bytes()].into_iter().collect();
            encode(args.as_args(), &mut bytes);
            (self.replies, self.watches) = (self.replies + 1, true);
        }
        self.bytes.splice(..0, bytes);
    }

    fn has_several_slots(&self) -> bool {
        self.queued.iter().any(|command| command.spans || command.slot != self.queued[0].slot)
    }

    fn is_divisible(&self) -> bool {
        self.has_several_slots() && !self.watches && !self.queued.iter().any(|command| command.spans)
    }

    /// Returns one subrequest for each slot.
    fn divide(self) -> Vec<Self> {
        let mut by_slot = Vec::<(Slot, Vec<Queued>)>::new();
        for command in self.queued {
            match by_slot.iter_mut().find(|(slot, _)| *slot == command.slot) {
                Some((_, commands)) => commands.push(command),
                None => by_slot.push((command.slot, vec![command])),
            }
        }
        by_slot.into_iter().map(|(slot, commands)| subrequest(commands, slot, self.writes)).collect()
    }
}

/// Creates the subrequest for one node. Without commands it goes to the owner of `slot`.
fn subrequest(commands: Vec<Queued>, slot: Slot, writes: bool) -> Subrequest {
    let word = |word: &str| [word].into_iter().collect::<ArgsBuf>();
    let slot = commands.first().map_or(slot, |command| command.slot);
    let mut subrequest = Subrequest::new(Target::Slot(slot), word("MULTI").as_args(), writes);
    for command in &commands {
        subrequest.bytes.extend_from_slice(&command.bytes);
    }
    encode(word("EXEC").as_args(), &mut subrequest.bytes);
    subrequest.replies = commands.iter().map(|command| command.replies.0).sum::<usize>() + 2;
    subrequest.queued = commands;
    subrequest
}

/// Writes the reply of a transaction from the replies of its subrequests. Returns `None`, and may have written
/// something, if a node has sent anything but the replies of its commands.
pub(super) fn join(subrequests: &[Subrequest], joins: &[Join], output: &mut Vec<u8>, protocol: Protocol) -> Option<()> {
    let mut pieces = Vec::<(usize, usize, UpstreamReply)>::new();
    for subrequest in subrequests {
        let answer = subrequest.answer.as_ref()?;
        if answer.value == Value::Null {
            // A watched key has changed.
            Reply::new(output, protocol).null_array();
            return Some(());
        }
        let is_error = matches!(answer.value, Value::Error(_));
        let mut rest = if is_error { &[][..] } else { elements(answer)? };
        for command in &subrequest.queued {
            let reply = if is_error {
                answer.clone()
            } else {
                let (replies, trailing) = command.replies;
                let own = (0..replies).map(|_| next_element(&mut rest)).collect::<Option<Vec<_>>>()?;
                own.into_iter().nth_back(trailing)?
            };
            pieces.push((command.place, command.piece, reply));
        }
    }
    pieces.sort_by_key(|(place, piece, _)| (*place, *piece));
    Reply::new(output, protocol).array(joins.len());
    for (pieces, join) in pieces.chunk_by(|(place, ..), (next, ..)| place == next).zip(joins) {
        let answers: Vec<_> = pieces.iter().map(|(_, _, answer)| answer).collect();
        match answers.iter().find(|answer| matches!(answer.value, Value::Error(_))) {
            Some(error) => output.extend_from_slice(&error.bytes),
            None => join.write(&answers, output, protocol).ok()?,
        }
    }
    Some(())
}

/// Returns where the elements of an array lie in its bytes. Any other reply has none.
pub(super) fn spans_of_elements(reply: &[u8]) -> Vec<Range<usize>> {
    let header = reply.iter().position(|byte| *byte == b'\n').filter(|_| reply.starts_with(b"*"));
    let mut rest = header.map_or(&[][..], |header| &reply[header + 1..]);
    let span = || {
        let start = reply.len() - rest.len();
        next_element(&mut rest).map(|element| start..start + element.bytes.len())
    };
    iter::from_fn(span).collect()
}

/// Removes the first element from the bytes of an array, and returns it.
fn next_element(rest: &mut &[u8]) -> Option<UpstreamReply> {
    let element = Decoder::default().decode(rest).ok()?;
    Some(UpstreamReply { bytes: rest.split_off(..element.consumed)?.to_vec(), value: element.value? })
}

/// Returns the bytes of an array without its header.
fn elements(answer: &UpstreamReply) -> Option<&[u8]> {
    let header = answer.bytes.iter().position(|byte| *byte == b'\n')?;
    matches!(answer.value, Value::Array(_)).then(|| &answer.bytes[header + 1..])
}

#[cfg(test)]
mod tests {
    use node_cluster::ClusterMap;
    use node_protocol::{
        command_table::resolve,
        database::Database,
        resp::{ArgsBuf, Protocol, Value, value::Decoder},
    };

    use super::{APART, UpstreamReply, join};
    use crate::serving::proxy::plan::{Join, Request, Subrequest};

    /// Returns the request for a transaction of these commands, whose keys all belong to one shard.
    fn transaction(lines: &[&str]) -> Request {
        let queued: Vec<ArgsBuf> = lines.iter().map(|line| line.split(' ').collect()).collect();
        let queued = queued.iter().map(|args| (resolve(args.as_args()).unwrap(), args.as_args(), Database::FIRST));
        Request::transaction(queued, [].into_iter(), None, true, &ClusterMap::new()).unwrap()
    }

    fn answer(bytes: &str) -> Option<UpstreamReply> {
        let value = Decoder::default().decode(bytes.as_bytes()).unwrap().value.unwrap();
        Some(UpstreamReply { bytes: bytes.as_bytes().to_vec(), value })
    }

    fn joined(request: &Request) -> String {
        let (mut out, Join::Transaction(joins)) = (Vec::new(), &request.join) else {
            panic!("there is one subrequest")
        };
        join(&request.subrequests, joins, &mut out, Protocol::Resp2).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn subrequest_whose_slots_are_apart_is_divided_by_slot_and_each_command_keeps_its_place() {
        let mut request = transaction(&["INCR a", "INCR b", "GET a"]);
        assert_eq!(request.subrequests.len(), 1);
        // A failover leaves it whole.
        request.subrequests[0].refusal = "CLUSTERDOWN The cluster is down".to_owned();
        assert!(!request.follow_up() && request.subrequests.len() == 1);
        request.subrequests[0].refusal = APART.to_owned();
        request.follow_up();
        assert_eq!(request.subrequests.iter().map(|subrequest| subrequest.replies).collect::<Vec<_>>(), [4, 3]);
        request.subrequests[0].answer = answer("*2\r\n:1\r\n$1\r\n1\r\n");
        request.subrequests[1].answer = answer("*1\r\n:7\r\n");
        assert_eq!(joined(&request), "*3\r\n:1\r\n:7\r\n$1\r\n1\r\n");
    }

    #[test]
    fn pieces_of_a_command_on_several_slots_have_one_reply() {
        let mut request = transaction(&["MSET a 1 b 2", "GET a", "MGET b a b", "DEL a b"]);
        request.subrequests[0].refusal = APART.to_owned();
        request.follow_up();
        // The slot of b comes first.
        request.subrequests[0].answer = answer("*3\r\n+OK\r\n*2\r\n$1\r\n2\r\n$1\r\n2\r\n:1\r\n");
        request.subrequests[1].answer = answer("*4\r\n+OK\r\n$1\r\n1\r\n*1\r\n$1\r\n1\r\n:1\r\n");
        assert_eq!(joined(&request), "*4\r\n+OK\r\n$1\r\n1\r\n*3\r\n$1\r\n2\r\n$1\r\n1\r\n$1\r\n2\r\n:2\r\n");
    }

    #[test]
    fn transaction_with_a_command_that_needs_several_slots_is_never_divided() {
        let mut request = transaction(&["SET b 1", "RENAME a b", "GET b"]);
        request.subrequests[0].refusal = APART.to_owned();
        assert!(!request.follow_up());
        let [Subrequest { answer: Some(answer), .. }] = &request.subrequests[..] else { panic!("not given up") };
        assert_eq!(answer.value, Value::Error(APART.into()));
    }

    #[test]
    fn subrequests_after_a_failed_one_are_not_carried_out() {
        let mut request = transaction(&["INCR a", "INCR b", "GET a"]);
        request.subrequests[0].refusal = APART.to_owned();
        request.follow_up();
        request.subrequests[0].answer = answer("-OOM full\r\n");
        request.follow_up();
        let Some(UpstreamReply { value: Value::Error(why), .. }) = &request.subrequests[1].answer else {
            panic!("not refused")
        };
        assert!(why.starts_with(b"EXECABORT ") && why.ends_with(b"OOM full"));
        let reply = joined(&request);
        assert!(reply.starts_with("*3\r\n-OOM full\r\n-EXECABORT ") && reply.ends_with("-OOM full\r\n"), "{reply}");
    }
}

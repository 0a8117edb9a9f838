//! The commands of Sentinel that clients use, as the Redis documentation has them under "Sentinel client spec".
//!
//! No replica is named: clients would check that it says `slave`, and no proxy port does.

use std::collections::BTreeSet;

use node_protocol::{
    glob::{self, Case},
    number,
    resp::{Args, Protocol, Reply},
};

use crate::{limits::SENTINEL_SUBSCRIPTIONS_MAX, serving::command::REDIS_VERSION};

const SWITCH: &[u8] = b"+switch-master";
const NO_SUCH_NAME: &str = "ERR No such master with that name";

/// What a node knows of its region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct View {
    pub(super) me: String,
    pub(super) primary: Option<Place>,
    pub(super) epoch: u64,
    /// The other nodes that have this port.
    pub(super) sentinels: Vec<Place>,
}

/// A port of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Place {
    pub(super) id: String,
    /// Empty for the address at which the client has reached this node.
    pub(super) host: String,
    pub(super) port: u16,
}

/// The state of one client.
pub(super) struct Dialogue<'c> {
    config: &'c config::Sentinel,
    local: String,
    view: View,
    protocol: Protocol,
    is_admitted: bool,
    is_over: bool,
    /// Each with whether it is a pattern.
    subscriptions: BTreeSet<(bool, Vec<u8>)>,
}

type Done = Result<(), &'static str>;

impl<'c> Dialogue<'c> {
    pub(super) fn new(config: &'c config::Sentinel, local: String, view: View) -> Self {
        let (protocol, subscriptions) = (Protocol::Resp2, BTreeSet::new());
        Self { config, local, view, protocol, is_admitted: !config.login, is_over: false, subscriptions }
    }

    pub(super) const fn is_over(&self) -> bool {
        self.is_over
    }

    /// Tells a subscriber of a new primary.
    pub(super) fn handle_view(&mut self, view: View, output: &mut Vec<u8>) {
        let former = std::mem::replace(&mut self.view, view).primary;
        let Some((old, new)) = former.zip(self.view.primary.as_ref()).filter(|(old, new)| old != *new) else { return };
        let name = &self.config.master_name;
        let message = format!("{name} {} {} {} {}", self.host(&old), old.port, self.host(new), new.port);
        let reply = &mut Reply::new(output, self.protocol);
        for (is_pattern, name) in &self.subscriptions {
            let words: &[&[u8]] = match is_pattern {
                false if name == SWITCH => &[b"message", SWITCH, message.as_bytes()],
                true if glob::matches(name, SWITCH, Case::Sensitive) => {
                    &[b"pmessage", name, SWITCH, message.as_bytes()]
                }
                _ => continue,
            };
            reply.push(words.len());
            words.iter().for_each(|word| reply.bulk(word));
        }
    }

    /// Answers a request. `verify` checks a name and a password.
    pub(super) fn handle_request(
        &mut self,
        args: Args<'_>,
        verify: impl Fn(&[u8], &[u8]) -> bool,
        output: &mut Vec<u8>,
    ) {
        let (words, reply) = (Vec::from_iter(args.iter()), &mut Reply::new(output, self.protocol));
        let Some((command, rest)) = words.split_first() else { return };
        let done = match (&command.to_ascii_lowercase()[..], rest) {
            (b"auth", [password]) => self.log_in(verify, b"default", password).map(|()| reply.ok()),
            (b"auth", [name, password]) => self.log_in(verify, name, password).map(|()| reply.ok()),
            (b"hello", _) => self.hello(rest, verify, reply),
            _ if !self.is_admitted => Err("NOAUTH Authentication required."),
            (b"sentinel", [question, rest @ ..]) => self.answer(&question.to_ascii_lowercase(), rest, reply),
            (kind @ (b"subscribe" | b"psubscribe"), [_, ..]) | (kind @ (b"unsubscribe" | b"punsubscribe"), _) => {
                self.subscribe(kind, rest, reply)
            }
            (command, _) => self.chat(command, rest, reply),
        };
        done.unwrap_or_else(|error| reply.error(error));
    }

    fn log_in(&mut self, verify: impl Fn(&[u8], &[u8]) -> bool, name: &[u8], password: &[u8]) -> Done {
        // Some clients send the password of their server here, too.
        let is_right = !self.config.login || verify(name, password);
        self.is_admitted |= is_right;
        is_right.then_some(()).ok_or("WRONGPASS invalid username-password pair or user is disabled.")
    }

    fn hello(&mut self, words: &[&[u8]], verify: impl Fn(&[u8], &[u8]) -> bool, reply: &mut Reply<'_>) -> Done {
        let wanted = words.first().map(|version| number::parse_i64(version).and_then(Protocol::from_version));
        let protocol = wanted.unwrap_or(Some(self.protocol)).ok_or("NOPROTO unsupported protocol version")?;
        if let Some([_, name, password]) = words.windows(3).find(|words| words[0].eq_ignore_ascii_case(b"auth")) {
            self.log_in(verify, name, password)?;
        }
        self.is_admitted.then_some(()).ok_or("NOAUTH Authentication required.")?;
        self.protocol = protocol;
        reply.set_protocol(protocol);
        reply.map(6);
        ["server", "redis", "version", REDIS_VERSION, "mode", "sentinel"].iter().for_each(|text| reply.text(text));
        for (field, number) in [("proto", protocol.version().into()), ("id", 1)] {
            reply.text(field);
            reply.integer(number);
        }
        reply.text("modules");
        reply.array(0);
        Ok(())
    }

    /// Answers what clients send to any server.
    fn chat(&mut self, command: &[u8], words: &[&[u8]], reply: &mut Reply<'_>) -> Done {
        let is_label = |word: &[u8]| [&b"setname"[..], b"setinfo"].iter().any(|it| word.eq_ignore_ascii_case(it));
        match (command, words) {
            (b"ping", [] | [_]) if !self.subscriptions.is_empty() && self.protocol == Protocol::Resp2 => {
                reply.array(2);
                [b"pong", words.first().copied().unwrap_or_default()].iter().for_each(|word| reply.bulk(word));
            }
            (b"ping", []) => reply.pong(),
            (b"ping", [text]) => reply.bulk(text),
            (b"client", [word, ..]) if is_label(word) => reply.ok(),
            (b"role", []) => {
                reply.array(2);
                reply.text("sentinel");
                reply.array(1);
                reply.text(&self.config.master_name);
            }
            (b"info", _) => reply.verbatim(&self.info()),
            (b"quit", _) => self.is_over = (reply.ok(), true).1,
            _ => return Err("ERR unknown command: this port only answers as a Sentinel"),
        }
        Ok(())
    }

    fn info(&self) -> String {
        let View { me, primary, sentinels, .. } = &self.view;
        let (name, count) = (&self.config.master_name, sentinels.len() + 1);
        let line = primary.as_ref().map(|it| {
            format!(
                "master0:name={name},status=ok,address={}:{},slaves=0,sentinels={count}\r\n",
                self.host(it),
                it.port
            )
        });
        format!(
            "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\nrun_id:{me}\r\n\r\n\
             # Sentinel\r\nsentinel_masters:{}\r\n{}",
            usize::from(line.is_some()),
            line.unwrap_or_default()
        )
    }

    fn answer(&self, question: &[u8], words: &[&[u8]], reply: &mut Reply<'_>) -> Done {
        let View { me, primary, sentinels, .. } = &self.view;
        let named = primary.as_ref().filter(|_| words == [self.config.master_name.as_bytes()]);
        match (question, words, named) {
            (b"myid", [], _) => reply.text(me),
            (b"masters", [], _) => {
                reply.array(primary.iter().len());
                primary.iter().for_each(|place| self.describe(place, true, reply));
            }
            (b"get-master-addr-by-name", [_], None) => reply.null_array(),
            (b"get-master-addr-by-name", _, Some(place)) => {
                reply.array(2);
                [self.host(place), &place.port.to_string()].iter().for_each(|text| reply.text(text));
            }
            (b"master", _, Some(place)) => self.describe(place, true, reply),
            (b"replicas" | b"slaves", _, Some(_)) => reply.array(0),
            (b"sentinels", _, Some(_)) => {
                reply.array(sentinels.len());
                sentinels.iter().for_each(|place| self.describe(place, false, reply));
            }
            (b"master" | b"replicas" | b"slaves" | b"sentinels", [_], None) => return Err(NO_SUCH_NAME),
            _ => return Err("ERR this port only names servers; `meridian cluster` manages them"),
        }
        Ok(())
    }

    fn describe(&self, place: &Place, is_primary: bool, reply: &mut Reply<'_>) {
        let (name, role) = if is_primary { (&self.config.master_name, "master") } else { (&place.id, "sentinel") };
        let (port, epoch, others) = (place.port.to_string(), self.view.epoch.to_string(), self.view.sentinels.len());
        let (others, quorum) = (others.to_string(), (others.div_ceil(2) + 1).to_string());
        let mut fields =
            vec![["name", name], ["ip", self.host(place)], ["port", &port], ["runid", &place.id], ["flags", role]];
        if is_primary {
            fields.extend([["role-reported", role], ["config-epoch", &epoch], ["num-slaves", "0"]]);
            fields.extend([["num-other-sentinels", &others], ["quorum", &quorum]]);
        }
        reply.map(fields.len());
        fields.iter().flatten().for_each(|text| reply.text(text));
    }

    fn subscribe(&mut self, kind: &[u8], names: &[&[u8]], reply: &mut Reply<'_>) -> Done {
        let (is_pattern, ends) = (kind.starts_with(b"p"), kind.ends_with(b"unsubscribe"));
        let mut names: Vec<_> = names.iter().map(|name| Some(name.to_vec())).collect();
        if names.is_empty() {
            names.extend(self.subscriptions.iter().filter(|it| it.0 == is_pattern).map(|it| Some(it.1.clone())));
            names.resize(names.len().max(1), None);
        }
        if !ends && self.subscriptions.len() + names.len() > SENTINEL_SUBSCRIPTIONS_MAX {
            return Err("ERR too many subscriptions");
        }
        for name in names {
            let entry = (is_pattern, name.clone().unwrap_or_default());
            _ = if ends { self.subscriptions.remove(&entry) } else { self.subscriptions.insert(entry) };
            reply.push(3);
            reply.bulk(kind);
            reply.bulk_or_null(name.as_deref());
            reply.count(self.subscriptions.len());
        }
        Ok(())
    }

    fn host<'p>(&'p self, place: &'p Place) -> &'p str {
        if place.host.is_empty() { &self.local } else { &place.host }
    }
}

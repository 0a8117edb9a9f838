//! Executes the requests of the load with the real commands, as a server does once it has routed them.
//!
//! It also notes the stamps of what they write, which no client sees, for the invariants.

use std::{rc::Rc, time::Duration};

use clock::{Now, Stamp, Time};
use node_cluster::{Access, Route};
use node_commands::{Call, cache};
use node_protocol::{
    command_table::{Command, CommandId, Flags, resolve},
    limits::VALUE_BYTES_MAX,
    resp::{ArgsBuf, Protocol, Reply, Value, value::Decoder},
    slot::{Slot, SlotSet},
};
use node_store::{
    Address, Expiry, FeedItem, Flush, Shape,
    keyspace::Keyspace,
    types::{
        score::Score,
        stream::{Entry, Id, Stream},
    },
};
use scenario::{
    fields::{self, Field},
    history::{ClientId, Found, Key, Kind, View},
    load::Request,
    members::{LAST, Type},
    streams,
};

use super::{Load, Process};
use crate::{
    Broken,
    names::{self, SLOTS, stored},
};

/// A request of the load, with its keys as they are stored.
#[derive(Debug)]
pub(crate) struct Parsed {
    pub(super) request: Request,
    pub(super) commands: Vec<(&'static Command, ArgsBuf)>,
    /// Its client, and when that has sent it.
    call: (ClientId, Duration),
}

/// A write that a node has stamped.
#[derive(Clone, Debug)]
pub(crate) struct Written {
    pub(crate) key: Key,
    pub(crate) name: Rc<[u8]>,
    /// The address of the key. It is the same in every store, because all stores of a world have the same hash seed.
    pub(crate) address: Address,
    pub(crate) stamp: Stamp,
    /// The value; `None` for a delete or a flush.
    pub(crate) value: Option<Found>,
    /// Whether the write is part of a flush, which stands for all keys of its slot and database.
    pub(crate) is_flush: bool,
    /// Whether other writes have the same stamp.
    pub(crate) is_joint: bool,
    pub(crate) at: Duration,
}

impl Parsed {
    pub(super) fn new(request: Request, call: (ClientId, Duration), broken: Option<Broken>) -> Self {
        let database = names::database(request.key);
        let parse = |words: &Vec<String>| {
            let sent: ArgsBuf = match (broken, &words.iter().map(String::as_str).collect::<Vec<_>>()[..]) {
                (Some(Broken::FlushesAllDatabases), ["FLUSHDB"]) => ["FLUSHALL"].into_iter().collect(),
                (Some(Broken::FillsWithoutToken), ["CACHE", "SET", key, _, value]) => {
                    ["SETNX", key, value].into_iter().collect()
                }
                (Some(Broken::RemovalDeletes), ["HDEL", key, ..]) => ["DEL", key].into_iter().collect(),
                (_, words) => words.iter().collect(),
            };
            let command = resolve(sent.as_args()).expect("the load sends valid commands");
            (command, if database.is_first() { sent } else { database.request(command, sent.as_args()) })
        };
        Self { commands: request.commands.iter().map(parse).collect(), request, call }
    }

    pub(super) fn writes(&self) -> bool {
        self.commands.iter().any(|(command, _)| command.is(Flags::WRITE))
    }

    pub(super) fn needs_memory(&self) -> bool {
        self.commands.iter().any(|(command, _)| command.is(Flags::DENYOOM))
    }

    fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.commands.iter().flat_map(|(command, args)| command.keys_of(args.as_args()))
    }
}

impl Process {
    /// Executes a request, and returns its reply.
    pub(super) fn run_commands(&mut self, parsed: &Parsed, now: Now) -> Value {
        let (mut out, writes) = (Vec::new(), self.store.counters().writes);
        let before = self.issued_for(parsed.request.key);
        let (mut keyspace, mut reply) = (Keyspace::new(&self.store, now), Reply::new(&mut out, Protocol::Resp2));
        if parsed.commands.len() > 1 {
            reply.array(parsed.commands.len());
            keyspace.hold(parsed.keys());
        }
        for (command, args) in &parsed.commands {
            let (args, database) = (args.as_args(), names::database(parsed.request.key));
            let (keyspace, reply) = (&mut keyspace, &mut reply);
            let mut call = Call { args, keyspace, reply, value_bytes_max: VALUE_BYTES_MAX, random: 0, database };
            let done = match command.id {
                CommandId::CacheGet => {
                    cache::Read::parse(args).and_then(|read| read.answer(call.keyspace, call.reply, || 1.0))
                }
                CommandId::Flushall if self.broken == Some(Broken::FlushesOneStripe) => {
                    self.flush_one_stripe(now);
                    call.reply.ok();
                    Ok(())
                }
                id => node_commands::execute(id, &mut call).expect("the load sends only commands on keys"),
            };
            done.unwrap_or_else(|error| call.reply.error(error));
            node_commands::note_keys_read(command, args, call.keyspace);
        }
        drop(keyspace);
        if parsed.request.is_flush() {
            self.note_flush(parsed);
        } else if self.store.counters().writes > writes {
            self.note_writes(parsed, before, now);
        }
        Decoder::default().decode(&out).ok().and_then(|decoded| decoded.value).expect("each request has a reply")
    }

    fn flush_one_stripe(&self, now: Now) {
        let mut stripe = self.store.lock(0);
        let stamp = stripe.issue_flush(now.wall);
        stripe.flush(self.owned().ranges(), Flush { database: None, stamp });
    }

    /// Returns the slots that the store owns.
    pub(super) fn owned(&self) -> SlotSet {
        self.store.owned().map_or_else(SlotSet::all, |owned| (*owned).clone())
    }

    /// Notes a flush as a write of each shared key that it covers.
    fn note_flush(&mut self, parsed: &Parsed) {
        let (owned, of_all) = (self.owned(), parsed.commands[0].0.id == CommandId::Flushall);
        let stamp = Stamp { time: self.store.last_stamp(), origin: self.store.origin() };
        self.note_stamp(parsed, stamp);
        for database in (0..Key::DATABASES).filter(|database| of_all || *database == parsed.request.key.database) {
            for number in (0..SLOTS).filter(|number| owned.contains(names::slot(*number))) {
                let written = self.written(Key { database, ..Key::new(Kind::Shared, number) }, stamp, None);
                self.wrote.push(Written { is_flush: true, is_joint: true, ..written });
            }
        }
    }

    /// Returns the time of the last stamp of a key's stripe.
    fn issued_for(&self, key: Key) -> Time {
        self.store.lock(self.store.stripe_of(names::slot(key.number))).issued()
    }

    /// Returns the time of a write to a key, which is later than `before`. The node may have issued another stamp since.
    fn time_of_write(&self, key: Key, before: Time) -> Time {
        let name = stored(key);
        let at = self.store.address(&name);
        let held = self.store.lock(self.store.stripe_of(at.slot)).probe(at, &name, Time::ZERO).map(|held| held.stamp);
        let written = held.filter(|stamp| stamp.origin == self.store.origin() && stamp.time > before);
        written.map_or_else(|| self.issued_for(key), |stamp| stamp.time)
    }

    /// Notes the new lives and deletes of keys that are the same in all regions.
    fn note_writes(&mut self, parsed: &Parsed, before: Time, now: Now) {
        let (key, is_joint) = (parsed.request.key, parsed.commands.len() > 1);
        let issued = self.time_of_write(key, before);
        self.note_stamp(parsed, Stamp { time: issued, origin: self.store.origin() });
        if !key.is_everywhere() || parsed.commands[0].0.id == CommandId::Pexpire {
            return;
        }
        let mut keys = if key.set().is_empty() { vec![key] } else { key.set() };
        keys.retain(|key| !is_joint || parsed.keys().any(|name| name == stored(*key)));
        let time = if self.broken == Some(Broken::StampsByTheWall) { now.wall } else { issued };
        for key in keys {
            let value = self.found(&stored(key), now);
            // A drain leaves no stamp on a string that its client has not read.
            if value.is_none() && matches!(key.kind, Kind::Pattern(_)) {
                continue;
            }
            let written = self.written(key, Stamp { time, origin: self.store.origin() }, value);
            self.wrote.push(Written { is_joint, ..written });
        }
    }

    /// Notes the stamp of a request, and its key if that may hold a collection.
    fn note_stamp(&self, Parsed { request, call, .. }: &Parsed, stamp: Stamp) {
        let Load::Mixed { journal, .. } = &self.load else { return };
        if request.key.may_have_members() {
            journal.collections.borrow_mut().insert(stored(request.key), request.key);
        }
        if request.is_flush() || request.key.may_have_members() {
            journal.history.borrow_mut().stamps.insert(*call, stamp);
        }
    }

    fn written(&self, key: Key, stamp: Stamp, value: Option<Found>) -> Written {
        let name: Rc<[u8]> = stored(key).into();
        let (address, at) = (self.store.address(&name), self.load.now());
        Written { key, name, address, stamp, value, is_flush: false, is_joint: false, at }
    }

    /// Returns the value of a stored key.
    pub(crate) fn found(&self, name: &[u8], now: Now) -> Option<Found> {
        let at = self.store.address(name);
        let mut stripe = self.store.lock(self.store.stripe_of(at.slot));
        let held = stripe.peek(at, name, now.wall)?;
        let (Some(shape), Load::Mixed { journal, .. }) = (held.shape, &self.load) else {
            return Some(Found::of_bytes(held.value));
        };
        let (key, view) = (journal.collections.borrow()[name], stripe.view(at, name, shape, false, now.wall).ok()??);
        let (names, last) = (view.iter().map(|(name, _)| name), view.value(LAST.as_bytes()));
        match shape {
            Shape::Hash if key.kind == Kind::Fields => {
                let ms = |expiry: Option<Expiry>| expiry.map_or(-1, |expiry| expiry.unix_ms().cast_signed());
                fields::found(
                    view.fields().map(|((name, value), expiry)| Field::new(name, value, ms(expiry))).collect(),
                )
            }
            Shape::Hash => Type::Hash.found(key, names, last.and_then(|last| str::from_utf8(last).ok()?.parse().ok())),
            Shape::Counter | Shape::Bytes | Shape::Sketch => unreachable!("these are read as strings"),
            Shape::Set => Type::Set.found(key, names, None),
            Shape::SortedSet => Type::SortedSet.found(key, names, last.map(Score::read)),
            Shape::Stream => {
                let value = |entry: Entry<'_>| match Found::parse(&String::from_utf8_lossy(entry.words().last()?)) {
                    Found::Value(value) => Some(value),
                    _ => None,
                };
                Some(streams::found(Stream(view).after(Id::MIN).map(value)))
            }
            Shape::List => Type::List.found(key, view.iter().map(|(_, element)| element), None),
        }
    }

    /// Records what a reader would see of accounts, pieces and collections right after this change has arrived. Clients
    /// would hit few of these moments.
    pub(crate) fn view_after(&self, change: &[FeedItem<'_>], now: Now) {
        let Load::Mixed { place: region, journal } = &self.load else { return };
        self.note_doubts(change, &journal.cut_short.borrow());
        journal.watch.iter().for_each(|watch| watch.note_arrived(&self.label(), change));
        for (key, names) in &journal.sets {
            let own = names::slot(key.number);
            let concerns = |item: &FeedItem<'_>| match item {
                FeedItem::Record { slot, record } => *slot == own && names.iter().any(|name| name == record.key),
                FeedItem::Piece { slot, piece } => *slot == own && names.iter().any(|name| name == piece.key),
                FeedItem::SlotEnd { slot, .. } => *slot == own,
                _ => false,
            };
            if change.iter().any(concerns) && self.would_read(own, now) {
                let found = names.iter().map(|name| self.found(name, now)).collect();
                let view = View { region: *region, key: *key, at: journal.now.get(), found };
                journal.history.borrow_mut().views.push(view);
            }
        }
        for item in change {
            if let FeedItem::Piece { slot, piece } = item
                && let Some(&key) = journal.collections.borrow().get(piece.key)
                && self.would_read(*slot, now)
            {
                let found = vec![self.found(piece.key, now)];
                journal.history.borrow_mut().views.push(View { region: *region, key, at: journal.now.get(), found });
            }
        }
    }

    /// Returns the ids of the region and of the node, for the trace.
    pub(crate) fn label(&self) -> String {
        format!("{}/{}", self.store.origin().region(), self.node.addresses.port - 1)
    }

    /// Returns whether the process would answer a client that accepts replicas.
    fn would_read(&self, slot: Slot, now: Now) -> bool {
        let access = Access { readonly_session: true, leased: self.has_lease(now.monotonic), ..Access::default() };
        self.routing.route(slot, access) == Route::Here
    }
}

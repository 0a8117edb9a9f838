//! The run of a client: its requests that are about to go home, and how they become an errand.

use std::{sync::Arc, time::Duration};

use clock::Stamp;
use node_cluster::homes::{Errand, Guest, Home, Keys};
use node_commands::blocking::Awaited;
use node_protocol::{
    command_table::{Command, CommandId, Flags},
    database::Database,
    resp::{Args, ArgsBuf, Protocol},
    slot::{Slot, SlotRange},
};
use tokio::time::Instant;

use super::{NOT_ON_KEYS, requests, writes};
use crate::{
    limits::{ERRAND_BYTES_MAX, ERRAND_REQUESTS_MAX},
    parts::{failure::Failure, signal::Signal},
    serving::{
        proxy::{encode, runs_anywhere},
        session::{Replies, Session},
        transaction,
        worker::Worker,
    },
};

/// See the module documentation.
pub(crate) struct Run {
    /// The home of all orders when they were admitted.
    region: String,
    pub(super) orders: Vec<Order>,
    bytes: usize,
}

/// One request of a run.
pub(super) struct Order {
    /// The rule that names its home.
    pub(super) rule: Keys,
    /// What the home executes for it, in the client's database. Keys have the names that the client gave.
    commands: Vec<ArgsBuf>,
    slots: Vec<Slot>,
    pub(super) kind: Kind,
    /// Whether it may change anything.
    pub(super) writes: bool,
    /// Whether the client wants the reply.
    pub(super) answers: bool,
    /// The reply, once there is one.
    pub(super) reply: Option<Vec<u8>>,
}

/// What an order means for its client.
pub(super) enum Kind {
    /// It gets the last reply.
    Plain,
    /// The same, and if the transaction has run, the client is in this database.
    Exec(Option<Database>),
    /// The replies are the versions of these stored keys, which it watches from then on.
    Watch(Vec<Vec<u8>>),
    /// It waits for members, until a time or a signal.
    Blocking(CommandId, Option<Instant>, Arc<Signal>),
}

impl Run {
    /// Returns whether a request can join.
    pub(super) fn has_room(&self, home: &Home, command: &Command) -> bool {
        self.takes_more() && self.region == home.region && !command.is(Flags::BLOCKING)
    }

    /// Returns whether any request can join.
    pub(crate) fn takes_more(&self) -> bool {
        let is_open = self.orders.last().is_none_or(|last| matches!(last.kind, Kind::Plain | Kind::Exec(None)));
        is_open && self.orders.len() < ERRAND_REQUESTS_MAX && self.bytes < ERRAND_BYTES_MAX
    }

    /// Returns whether the client waits for members.
    pub(crate) fn may_wait(&self) -> bool {
        matches!(&self.orders[..], [Order { kind: Kind::Blocking(..), .. }])
    }
}

impl Order {
    /// Returns the number of its replies.
    pub(super) const fn replies(&self) -> usize {
        self.commands.len()
    }

    fn encode(&self, bytes: &mut Vec<u8>) {
        for args in self.commands.iter().map(ArgsBuf::as_args) {
            let Kind::Blocking(id, Some(until), _) = &self.kind else {
                encode(args, bytes);
                continue;
            };
            let Some(awaited) = Awaited::of(*id, args) else { continue };
            let left = awaited.timeout_argument(until.saturating_duration_since(Instant::now()).as_millis() + 1);
            let word = |(at, word)| if at == awaited.timeout_at { left.as_bytes() } else { word };
            encode(args.iter().enumerate().map(word).collect::<ArgsBuf>().as_args(), bytes);
        }
    }
}

impl Worker {
    /// Adds a request to the run of its client.
    pub(super) fn join_run(
        &self,
        session: &mut Session,
        home: &Home,
        command: &'static Command,
        args: Args<'_>,
    ) -> Result<(), Failure> {
        let (commands, kind) = match command.id {
            CommandId::Exec => self.transaction_order(session)?,
            CommandId::Watch => {
                let version = |key| [b"REGION", &b"VERSION"[..], Database::split(key).1].into_iter().collect();
                let keys = command.keys_of(args);
                (keys.clone().map(version).collect(), Kind::Watch(keys.map(<[u8]>::to_vec).collect()))
            }
            _ => (vec![self.script_request(command, args, session.database)], self.kind(session, command, args)),
        };
        let keys = requests(session, command, args).flat_map(|(command, args)| command.keys_of(args));
        let (slots, writes) = (keys.map(Slot::of).collect(), writes(session, command) || command.is(Flags::ADMIN));
        let (rule, answers) = (home.keys.clone(), session.replies == Replies::On);
        let new = || Box::new(Run { region: home.region.clone(), orders: Vec::new(), bytes: 0 });
        let run = session.homebound.get_or_insert_with(new);
        run.bytes += commands.iter().map(ArgsBuf::memory).sum::<usize>();
        run.orders.push(Order { rule, commands, slots, kind, writes, answers, reply: None });
        if command.id == CommandId::Exec {
            transaction::forget(session);
        }
        session.client.note_command(command.id);
        (session.wait.asked, session.cluster.asking) = (None, false);
        session.replies = session.replies.after_command();
        Ok(())
    }

    fn kind(&self, session: &Session, command: &Command, args: Args<'_>) -> Kind {
        let awaited = command.is(Flags::BLOCKING).then(|| Awaited::of(command.id, args)).flatten();
        let Some(Awaited { timeout, .. }) = awaited else { return Kind::Plain };
        // The wait may have begun here, before the home moved.
        let left = |until: Duration| until.saturating_sub(self.server.clock.now().monotonic);
        let left = timeout.map(|timeout| session.wait.blocked_until().map_or(timeout, left));
        let signal = Arc::<Signal>::default();
        session.client.note_signal(&signal);
        Kind::Blocking(command.id, left.and_then(|left| Instant::now().checked_add(left)), signal)
    }

    fn transaction_order(&self, session: &Session) -> Result<(Vec<ArgsBuf>, Kind), Failure> {
        let watch = |(key, version): (&[u8], Option<Stamp>)| {
            let version = version.map(|version| version.to_string()).unwrap_or_default();
            [b"REGION", &b"WATCH"[..], key, version.as_bytes()].into_iter().collect()
        };
        let (mut commands, mut selected): (Vec<ArgsBuf>, _) =
            (transaction::watched(session).map(watch).collect(), None);
        if !commands.is_empty() && !session.database.is_first() {
            // Watched keys may be of any database, so they go as they are stored.
            commands.insert(0, select(Database::FIRST));
            commands.push(select(session.database));
        }
        commands.push(["MULTI"].into_iter().collect());
        for (command, args) in transaction::queued(session) {
            if command.keys.is_empty() && !runs_anywhere(command) {
                return Err(NOT_ON_KEYS);
            }
            if command.id == CommandId::Select {
                selected = Database::parse(&args[1]).or(selected);
            }
            commands.push(self.script_request(command, args, selected.unwrap_or(session.database)));
        }
        commands.push(["EXEC"].into_iter().collect());
        Ok((commands, Kind::Exec(selected)))
    }

    /// Returns the errand for some orders of a client. Its first reply belongs to none of them.
    pub(super) fn errand(&self, session: &Session, orders: &[&mut Order]) -> Errand {
        let mut errand = Errand { is_resp3: session.protocol == Protocol::Resp3, ..Errand::default() };
        encode(select(session.database).as_args(), &mut errand.requests);
        for order in orders {
            order.encode(&mut errand.requests);
            if order.writes || matches!(order.kind, Kind::Watch(_)) {
                errand
                    .slots
                    .extend(order.slots.iter().copied().chain(order.slots.is_empty().then_some(SlotRange::ALL.first)));
            }
            let calls = order.commands.iter().filter_map(|args| self.library_of(args.as_args()));
            for library in calls {
                if !errand.libraries.iter().any(|(name, _)| name == library.name()) {
                    errand.libraries.push((library.name().to_owned(), library.code().to_vec().into()));
                }
            }
        }
        errand.guest = session.login.of_script().map(|user| Guest {
            name: format!("{} ({})", user.name(), self.server.config.region.name),
            rules: user.clone().with_password(None).stored(),
        });
        errand
    }
}

fn select(database: Database) -> ArgsBuf {
    ["SELECT", &database.number().to_string()].into_iter().collect()
}

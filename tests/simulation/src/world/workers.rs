//! Runs the clients of the shared load ([`scenario::load`]) in virtual time.
//!
//! A client is a future that only ever waits for its door. The door notes what the client wants, the world turns that
//! into events, and polls the client again when they have happened. So no runtime is needed, and the order is fixed.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    future::poll_fn,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use config::Size;
use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use scenario::{
    History,
    history::{Action, ClientId, Key, Operation, Outcome, RegionIndex},
    key::Prefix,
    load::{Client, Door, Failure, Load, Mix, Reply, Request},
};

use super::{Event, World, WorldOptions};
use crate::{
    journal::Journal,
    names::{self, SLOTS, stored},
};

/// The steps per second of a region's clients, in a world that is not slow.
const RATE: u32 = 80;
/// In a world with collections: their weight in the mix, and the share of typed keys in percent.
const MEMBERS: u16 = 100;
const TYPED: u8 = 60;

/// The clients of a world.
#[derive(Default)]
pub(super) struct Workers {
    all: Vec<Worker>,
    mail: Rc<Mail>,
    /// The bystanders that were seen in a region since its last possible loss, by the number of those.
    sighted: BTreeSet<(usize, usize, Key)>,
}

struct Worker {
    /// `None` once it has ended.
    client: Option<Pin<Box<dyn Future<Output = ()>>>>,
    /// When its pause ends, if it is in one.
    wakes: Option<Duration>,
}

/// What passes between the world and the one client that it polls.
#[derive(Default)]
struct Mail {
    want: Cell<Option<Want>>,
    reply: Cell<Option<Result<Reply, Failure>>>,
}

enum Want {
    Pause(Duration),
    Send(Request),
}

struct Hatch {
    journal: Rc<Journal>,
    mail: Rc<Mail>,
}

impl Hatch {
    /// Tells the world what the client wants, and waits until it polls again.
    async fn want(&self, want: Want) {
        let mut want = Some(want);
        poll_fn(|_| match want.take() {
            Some(want) => {
                self.mail.want.set(Some(want));
                Poll::Pending
            }
            None => Poll::Ready(()),
        })
        .await;
    }
}

impl Door for Hatch {
    const HAS_SERVERS: bool = false;

    fn now(&self) -> Duration {
        self.journal.now.get()
    }

    fn is_over(&self) -> bool {
        self.journal.is_over.get()
    }

    fn tag(&self, number: u32) -> String {
        names::tag(number).to_owned()
    }

    fn history(&self) -> &RefCell<History> {
        &self.journal.history
    }

    async fn pause(&mut self, time: Duration) {
        self.want(Want::Pause(time)).await;
    }

    async fn send(&mut self, request: Request) -> Result<Reply, Failure> {
        self.want(Want::Send(request)).await;
        self.mail.reply.take().expect("a client that has sent a request is polled with the reply")
    }
}

/// The weights of streams, fields, patterns and exchanges in the worlds that have them.
const STREAMS: u16 = 150;
const FIELDS: u16 = 200;
const PATTERNS: u16 = 150;
const EXCHANGES: u16 = 60;

/// Returns the load of a world. Some features change the paths that all keys take, or leave little to lose, so only
/// some worlds have them.
pub(super) fn draw_load(random: &mut Pcg64Mcg, options: &WorldOptions) -> Load {
    let (usual, pace) = (Mix::default(), options.pace());
    let (members, typed) = if options.has_collections { (MEMBERS, TYPED) } else { (0, 0) };
    let streams = if options.has_streams { STREAMS } else { 0 };
    let fields = if options.has_fields { FIELDS } else { 0 };
    let patterns = if options.has_patterns { PATTERNS } else { 0 };
    let exchange = if options.has_exchanges { EXCHANGES } else { 0 };
    let (flushdb, flushall) = [(0, 0), (0, 0), (0, 0), (1, 0), (1, 0), (1, 1)][random.random_range(0..6)];
    let (fill, reach) =
        [(0, 0), (usual.fill, 0), (usual.fill, usual.reach), (usual.fill, usual.reach)][random.random_range(0..4)];
    Load {
        rate: RATE * options.crowding,
        keys: SLOTS,
        value_size: Size::bytes(0),
        ttl: Duration::from_millis(random.random_range(100..1_500)) * pace,
        session: Duration::from_millis(1_500).max(Duration::from_millis(500) * pace),
        wait: Duration::from_secs(3),
        flushed: random.random_ratio(3, 4).into(),
        mix: Mix { flushdb, flushall, fill, reach, members, streams, fields, patterns, exchange, ..usual },
        typed,
        patience: Duration::from_millis(100),
        hold: Duration::from_millis([0, 200][random.random_range(0..2)]),
        pace,
        ..Load::default()
    }
}

impl World {
    /// Starts all clients.
    pub(super) fn start_workers(&mut self) {
        let count = self.regions.len() as u8;
        for seat in self.journal.load.seats::<Hatch>((0..count - u8::from(self.options.is_cramped)).map(RegionIndex)) {
            self.start_worker(Client::new(self.door(), &self.journal.load, self.options.seed, seat, count).run());
        }
    }

    pub(super) fn door(&self) -> impl Door + use<> {
        Hatch { journal: self.journal.clone(), mail: self.workers.mail.clone() }
    }

    pub(super) fn start_worker(&mut self, client: impl Future<Output = ()> + 'static) {
        self.workers.all.push(Worker { client: Some(Box::pin(client)), wakes: None });
        self.resume(self.workers.all.len() - 1, None);
    }

    /// Ends the load, and the pauses of its clients.
    pub(super) fn end_load(&mut self) {
        self.journal.is_over.set(true);
        self.regions.iter_mut().for_each(|region| region.is_over = true);
        for worker in 0..self.workers.all.len() {
            if self.workers.all[worker].wakes.take().is_some() {
                self.resume(worker, None);
            }
        }
    }

    /// Returns whether all clients have ended.
    pub(super) fn have_workers_ended(&self) -> bool {
        self.workers.all.iter().all(|worker| worker.client.is_none())
    }

    /// Ends the pause of a client, unless that has happened early.
    pub(super) fn wake_worker(&mut self, worker: usize) {
        if self.workers.all[worker].wakes.take_if(|at| *at == self.now).is_some() {
            self.resume(worker, None);
        }
    }

    /// Lets a client run until it wants something.
    pub(super) fn resume(&mut self, worker: usize, reply: Option<Result<Reply, Failure>>) {
        let Workers { all, mail, .. } = &mut self.workers;
        let Some(client) = &mut all[worker].client else { return };
        mail.reply.set(reply);
        if client.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready() {
            all[worker].client = None;
        }
        match mail.want.take() {
            Some(Want::Pause(time)) => {
                all[worker].wakes = Some(self.now + time);
                self.after(time, Event::WakeWorker(worker));
            }
            Some(Want::Send(request)) => {
                let region = &mut self.regions[usize::from(request.region.0)];
                region.now = self.now;
                region.submit(worker, request);
            }
            None => {}
        }
    }

    /// Records which bystanders have arrived at the primaries of each region, as reads. A failure is then no reason
    /// for the loss of one that another region had.
    pub(super) fn sight_bystanders(&mut self) {
        let (history, now) = (&mut *self.journal.history.borrow_mut(), self.now);
        for key in history.bystanders.iter().filter(|key| matches!(key.prefix, Prefix::Plain | Prefix::Listed)) {
            for (place, region) in self.regions.iter().enumerate() {
                let sight = (place, region.injuries.len(), *key);
                if self.workers.sighted.contains(&sight) || region.may_have_lost(now) {
                    continue;
                }
                let slot = names::slot(key.number);
                let Some(process) = region.owner_index(slot).map(|index| &region.processes[index]) else { continue };
                let local = process.clock.at(now);
                let serves = process.is_up && process.would_write(slot, local.monotonic);
                let Some(found) = process.found(&stored(*key), local).filter(|_| serves) else { continue };
                self.workers.sighted.insert(sight);
                history.operations.push(Operation {
                    client: ClientId(u16::MAX),
                    region: RegionIndex(place as u8),
                    key: *key,
                    called: now,
                    returned: now,
                    action: Action::Get,
                    outcome: Outcome::Found(Some(found)),
                });
            }
        }
    }
}

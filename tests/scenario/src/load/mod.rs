//! The one workload of all scenarios and simulated worlds, generated from a seed.
//!
//! A [`Client`] sends real commands through a [`Door`] and records the replies in the history. It does not know whether
//! the door leads to processes or to a simulation. `features` has what it does for each weight of the [`Mix`], and is
//! the place for new features; `roles` has those that take time, and `collections` those on members.
//!
//! A load is useful only if its reads can be judged. So every value is written once in a run and names its writer
//! ([`ValueId`](crate::history::ValueId)), and each kind of key has its own commands:
//!
//! | keys | commands | judged as |
//! |---|---|---|
//! | shared | SET, SET with expiry, GET, DEL, reads that follow a client | registers that all regions write |
//! | own | SET, GET, DEL | registers that only one region uses: linearizable |
//! | counters | INCR, HINCRBY or ZINCRBY, and reads | the number of increments in all regions |
//! | fading | SET, EXPIRE, GET | EXPIRE gives a value a new stamp, so the order of values is unknown |
//! | bystanders | one SET or fill, in any database and with any reach; waits, messages | there, unless a reason says why not |
//! | sessions | SET, then EXPIRE all the time | alive in every region |
//! | accounts | DECRBY and INCRBY in a transaction or a script, MGET | their sum is zero |
//! | pieces | two SET in a transaction, MGET | registers; both writes are seen, or none |
//! | rows | CACHE GET, CACHE SET, SET, GET, DEL, with every reach | no old row, and no value beyond its reach |
//! | tracked | GET with tracking, SET | each change is announced |
//! | ids | INCR of a key with a home, REGION HOME | no id is given twice |
//! | members | additions, removals and reads of each type, DEL, SET, EXPIRE | as on one server, and never in part |
//! | streams | XADD, XTRIM, XREADGROUP, XACK | ids increase and differ; the group skips no entry |
//! | fields | HSETEX, HGETEX, HDEL, DEL, HINCRBY with HPEXPIRE | an expiry ends its value, and nothing else |
//! | patterns | SETBIT, APPEND, PFADD, INCR with PEXPIRE, DEL, GETDEL | all increments count once; expiries stay |
//!
//! Some shared keys, own keys, bystanders and sessions are *typed*: their values are [collections](crate::members) too.

mod client;
mod collections;
mod door;
mod features;
mod fields;
mod homes;
mod messages;
mod patterns;
mod roles;
mod streams;

use std::time::Duration;

use config::{Problem, Problems, RegionName, Size, values::duration};
use node_store::{Reach, Rule};
use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use serde::Deserialize;

use self::features::Feature;
pub use self::{
    client::{Client, Role, Seat},
    door::{Door, Failure, Node, Reply, Request, Route},
};
use crate::{
    document::{no_region, out_of_range},
    history::{ClientId, Key, Kind, RegionIndex},
    key::{LISTED, Prefix},
    limits,
};

/// The load of a scenario.
#[derive(Clone, Debug, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Load {
    /// The number of clients in each region that use the mix.
    pub clients: u16,
    /// Their steps per second in each region, if the region answers fast enough.
    pub rate: u32,
    /// How many keys all regions share, each in a slot of its own. All other keys are in these slots too.
    pub keys: u32,
    /// The share of requests for shared keys that use one key, in percent.
    pub hot: u8,
    /// The share of shared keys, own keys, counters and bystanders whose values have any type, in percent.
    pub typed: u8,
    /// The size of a value that is a string.
    pub value_size: Size,
    /// The time to live of values that are written with an expiry.
    #[serde(deserialize_with = "duration::deserialize")]
    pub ttl: Duration,
    /// The time to live of sessions; zero for no sessions.
    #[serde(deserialize_with = "duration::deserialize")]
    pub session: Duration,
    /// How long the clients that wait for other regions do so; zero for no such clients.
    #[serde(deserialize_with = "duration::deserialize")]
    pub wait: Duration,
    /// The database that `FLUSHDB` ends.
    pub flushed: u8,
    /// The regions that have clients; all regions if the list is empty.
    pub regions: Vec<RegionName>,
    /// How often each feature is chosen.
    pub mix: Mix,
    /// How long any other client waits for another region.
    #[serde(skip)]
    pub patience: Duration,
    /// The hold of fills, where there are rules for prefixes.
    #[serde(skip)]
    pub hold: Duration,
    /// A factor for the pauses of clients, for rates below one step per second.
    #[serde(skip)]
    pub pace: u32,
}

impl Default for Load {
    fn default() -> Self {
        Self {
            clients: 4,
            rate: 150,
            keys: 60,
            hot: 0,
            typed: 25,
            value_size: *limits::VALUE_SIZE.start(),
            ttl: Duration::from_secs(1),
            session: Duration::from_secs(2),
            wait: Duration::from_secs(10),
            flushed: 1,
            regions: Vec::new(),
            mix: Mix::default(),
            patience: Duration::from_millis(600),
            hold: Duration::from_millis(500),
            pace: 1,
        }
    }
}

/// The weights of the features.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Mix {
    /// `SET` of a shared key.
    pub set: u16,
    /// `SET` of a shared key with an expiry.
    pub setex: u16,
    /// `GET` of a shared key.
    pub get: u16,
    /// `DEL` of a shared key.
    pub del: u16,
    /// `SET`, `GET` or `DEL` of a key that only this region uses.
    pub own: u16,
    /// `INCR` or `GET` of a counter.
    pub incr: u16,
    /// `SET`, `EXPIRE` or `GET` of a fading key.
    pub expire: u16,
    /// `SET` of a shared key, followed by a `GET` in another region that waits for the token.
    pub follow: u16,
    /// A further bystander, or `GET` of one. Each client writes some at its start in any case.
    pub bystander: u16,
    /// A transfer between two accounts, or `MGET` of all.
    pub transfer: u16,
    /// A transaction that writes two pieces, or `MGET` of all.
    pub transaction: u16,
    /// A fill with a token, or `SET`, `GET` or `DEL` of its row.
    pub fill: u16,
    /// The same under a prefix with a rule. With a weight of zero, nodes have no rules.
    pub reach: u16,
    /// A change or a read of a collection that all regions change.
    pub members: u16,
    /// `FLUSHDB` at one primary.
    pub flushdb: u16,
    /// `FLUSHALL` at one primary.
    pub flushall: u16,
    /// An addition to a stream of all regions, a trim, or a read by its group.
    pub streams: u16,
    /// A write or a read of a hash whose fields expire.
    pub fields: u16,
    /// A step with a bitmap, a log, a HyperLogLog, a buffer that is drained, or the window of a rate limiter.
    pub patterns: u16,
    /// As `transfer`, among accounts that all regions share.
    pub exchange: u16,
}

impl Default for Mix {
    fn default() -> Self {
        Self {
            set: 25,
            setex: 5,
            get: 35,
            del: 10,
            own: 20,
            incr: 4,
            expire: 3,
            follow: 3,
            bystander: 5,
            transfer: 10,
            transaction: 8,
            fill: 4,
            reach: 8,
            members: 25,
            flushdb: 1,
            flushall: 0,
            streams: 12,
            fields: 12,
            patterns: 12,
            exchange: 8,
        }
    }
}

impl Mix {
    const fn weights(&self) -> [(u16, Feature); 20] {
        [
            (self.set, Feature::Set),
            (self.setex, Feature::Setex),
            (self.get, Feature::Get),
            (self.del, Feature::Del),
            (self.own, Feature::Own),
            (self.incr, Feature::Incr),
            (self.expire, Feature::Expire),
            (self.follow, Feature::Follow),
            (self.bystander, Feature::Bystander),
            (self.transfer, Feature::Transfer),
            (self.transaction, Feature::Transaction),
            (self.fill, Feature::Fill),
            (self.reach, Feature::Reach),
            (self.members, Feature::Members),
            (self.flushdb, Feature::Flushdb),
            (self.flushall, Feature::Flushall),
            (self.streams, Feature::Streams),
            (self.fields, Feature::Fields),
            (self.patterns, Feature::Patterns),
            (self.exchange, Feature::Exchange),
        ]
    }

    fn total(&self) -> u32 {
        self.weights().iter().map(|(weight, _)| u32::from(*weight)).sum()
    }

    fn choose(&self, random: &mut Pcg64Mcg) -> Feature {
        let mut choice = random.random_range(0..self.total());
        let chosen = self.weights().into_iter().find(|(weight, _)| {
            let is_chosen = choice < u32::from(*weight);
            choice = choice.saturating_sub(u32::from(*weight));
            is_chosen
        });
        chosen.expect("the choice is below the total").1
    }
}

impl Load {
    pub(crate) fn check(&self, names: &[&RegionName], problems: &mut Problems) {
        problems.require(limits::CLIENTS.contains(&self.clients), || out_of_range("load.clients", "1 to 64"));
        problems.require(limits::RATE.contains(&self.rate), || out_of_range("load.rate", "1 to 20000 per second"));
        problems.require(limits::KEYS.contains(&self.keys), || out_of_range("load.keys", "1 to 100000"));
        problems.require(self.hot <= 100, || out_of_range("load.hot", "a share of up to 100 percent"));
        problems.require(self.typed <= 100, || out_of_range("load.typed", "a share of up to 100 percent"));
        problems.require(limits::VALUE_SIZE.contains(&self.value_size), || {
            out_of_range("load.value_size", "a size of 96 bytes to 1 MiB")
        });
        problems.require(self.session.is_zero() || limits::SESSION.contains(&self.session), || {
            out_of_range("load.session", "100ms to 1 minute, or 0s")
        });
        problems.require(self.flushed < 2, || out_of_range("load.flushed", "0 or 1"));
        problems.require(self.mix.total() > 0, || Problem::new("all weights are zero").at("load.mix"));
        for region in &self.regions {
            problems.require(names.contains(&region), || no_region(region, names).at("load.regions"));
        }
    }

    /// Returns whether a region has clients.
    pub fn has_clients(&self, region: &str) -> bool {
        self.regions.is_empty() || self.regions.iter().any(|name| name.as_str() == region)
    }

    /// Returns the clients of these regions.
    pub fn seats<D: Door>(&self, regions: impl Iterator<Item = RegionIndex>) -> Vec<Seat> {
        let counts = [
            (Role::Mixed, usize::from(self.clients)),
            (Role::Sessions, usize::from(!self.session.is_zero())),
            (Role::Waits, 2 * usize::from(!self.wait.is_zero())),
            (Role::Tracking, usize::from(D::HAS_SERVERS)),
            (Role::Publisher, usize::from(D::HAS_SERVERS)),
            (Role::Subscriber, usize::from(D::HAS_SERVERS)),
            (Role::Ids, usize::from(D::HAS_SERVERS && self.has_rules())),
        ];
        let roles = || counts.into_iter().flat_map(|(role, count)| std::iter::repeat_n(role, count));
        let seats = regions.flat_map(|region| roles().map(move |role| (region, role)));
        seats.zip(0..).map(|((region, role), id)| Seat { id: ClientId(id), region, role }).collect()
    }

    /// Returns whether nodes have rules for prefixes. Whole servers then also give [`Prefix::Homed`] a home.
    pub const fn has_rules(&self) -> bool {
        self.mix.reach > 0
    }

    /// Returns the rules that all stores need, by prefix.
    ///
    /// # Panics
    /// Never: the first region has an id.
    pub fn rules(&self) -> Vec<(String, Rule)> {
        if !self.has_rules() {
            return Vec::new();
        }
        let plain = Rule { hold: self.hold, fill_timeout: self.hold, ..Rule::DEFAULT };
        let with = |reach| Rule { reach, ..plain.clone() };
        let listed = (LISTED.0 + 1).try_into().expect("regions are numbered from 1");
        let rules = [
            (Prefix::Plain, "", plain.clone()),
            (Prefix::Invalidations, "", with(Reach::Invalidations)),
            (Prefix::Deletes, "", with(Reach::Deletes)),
            (Prefix::Nothing, "", with(Reach::Nothing)),
            (Prefix::Listed, "", Rule { regions: Some(vec![listed]), ..plain.clone() }),
            (Prefix::Shipped, "", Rule { ships_fills: true, ..plain.clone() }),
            // A fill that is made within a hold expires, and a bystander must not.
            (Prefix::Deletes, "bystander", Rule { hold: Duration::ZERO, ..with(Reach::Deletes) }),
            (Prefix::Filled, "", Rule { hold: Duration::ZERO, ..plain.clone() }),
        ];
        rules.into_iter().map(|(prefix, more, rule)| (format!("{}{more}", prefix.text()), rule)).collect()
    }

    /// Returns the first of a region's accounts, or of those that all regions share.
    pub fn accounts(&self, home: Option<RegionIndex>) -> Key {
        let number = home.map_or(0, |home| u32::from(home.0) % self.keys);
        Key { database: Key::DATABASES - 1, ..Key::new(Kind::Account(home, 0), number) }
    }

    /// Returns the first key of each set of pieces.
    pub fn pieces(&self) -> [Key; 2] {
        [0, 1].map(|database| Key { database, ..Key::new(Kind::Piece(0), u32::from(database) % self.keys) })
    }

    /// Returns how many of the shared keys are deleted or expire: the first ones. The others last, and have their slots
    /// to themselves.
    pub const fn mortal(&self) -> u32 {
        self.keys - self.keys / 4
    }

    /// Returns how many keys most other kinds have.
    fn fewer(&self) -> u32 {
        (self.keys / 4).max(1)
    }

    /// Returns the mean time between two steps of a client.
    fn interval(&self) -> Duration {
        Duration::from_secs(self.clients.into()) * self.pace / self.rate
    }
}

#[cfg(test)]
mod tests {
    use std::{
        cell::{Cell, RefCell},
        collections::BTreeSet,
        pin::pin,
        task::{Context, Waker},
        time::Duration,
    };

    use node_protocol::resp::Value;

    use super::{Client, Door, Failure, Load, Node, Reply, Request, Role, Seat};
    use crate::history::{ClientId, History, Kind, RegionIndex};

    /// A door behind which every command succeeds at once.
    #[derive(Default)]
    struct Echo {
        now: Cell<Duration>,
        history: RefCell<History>,
        sent: RefCell<Vec<Request>>,
    }

    impl Door for &Echo {
        const HAS_SERVERS: bool = true;

        fn now(&self) -> Duration {
            self.now.get()
        }

        fn is_over(&self) -> bool {
            self.sent.borrow().len() >= 3_000
        }

        fn tag(&self, number: u32) -> String {
            number.to_string()
        }

        fn history(&self) -> &RefCell<History> {
            &self.history
        }

        async fn pause(&mut self, time: Duration) {
            self.now.set(self.now.get() + time);
        }

        async fn send(&mut self, request: Request) -> Result<Reply, Failure> {
            let text = || Value::Bulk(b"token".to_vec());
            let value = match (request.commands[0][0].as_str(), request.commands[0].get(1).map(String::as_str)) {
                ("CACHE", Some("GET")) => Value::Array(vec![Value::Null, Value::Null, text()]),
                ("REGION", Some("TOKEN")) => text(),
                ("GET", _) => Value::Null,
                _ => Value::Integer(1),
            };
            self.sent.borrow_mut().push(request);
            Ok(Reply { value, node: Node(0), flushed: None })
        }
    }

    fn run(load: &Load, seed: u64, client: u16) -> Echo {
        let (door, seat) = (Echo::default(), Seat { id: ClientId(client), region: RegionIndex(0), role: Role::Mixed });
        let polled = pin!(Client::new(&door, load, seed, seat, 2).run()).poll(&mut Context::from_waker(Waker::noop()));
        assert!(polled.is_ready());
        door
    }

    #[test]
    fn the_same_seed_gives_the_same_requests() {
        let requests = |seed, client| run(&Load::default(), seed, client).sent.take();
        assert_eq!(requests(7, 1), requests(7, 1));
        assert_ne!(requests(7, 1), requests(8, 1));
        assert_ne!(requests(7, 1), requests(7, 2));
    }

    #[test]
    fn no_value_and_no_bystander_is_written_twice() {
        let operations: Vec<_> =
            [1, 2].iter().flat_map(|id| run(&Load::default(), 7, *id).history.take().operations).collect();
        let writes: Vec<_> =
            operations.iter().filter_map(|operation| Some((operation.key, operation.value()?))).collect();
        assert_eq!(writes.iter().map(|(_, value)| value).collect::<BTreeSet<_>>().len(), writes.len());
        assert!(writes.iter().all(|(key, value)| !matches!(key.kind, Kind::Bystander(own) if own != *value)));
    }

    #[test]
    fn the_default_mix_uses_every_feature_but_flushall() {
        let sent = run(&Load::default(), 7, 1).sent.take();
        let words: BTreeSet<_> = sent.iter().flat_map(|request| &request.commands).map(|words| &*words[0]).collect();
        let all = "APPEND CACHE DECRBY DEL EVAL EXISTS FLUSHDB GET GETDEL HDEL HGET HGETALL HGETEX HINCRBY HPEXPIRE \
                   HSET HSETEX INCR INCRBY LREM MGET PEXPIRE PFADD REGION RPUSH SADD SET SETBIT SREM TYPE XADD XRANGE \
                   XREADGROUP ZADD ZINCRBY ZREM";
        assert_eq!(words, all.split(' ').collect());
        assert_eq!(sent.iter().map(|request| request.key.database).collect::<BTreeSet<_>>().len(), 3);
        assert_eq!(sent.iter().map(|request| request.key.prefix).collect::<BTreeSet<_>>().len(), 7);
    }

    #[test]
    fn one_key_may_be_hot() {
        let sent = run(&Load { hot: 50, ..Load::default() }, 7, 1).sent.take();
        let shared: Vec<_> = sent.iter().filter(|request| request.key.kind == Kind::Shared).collect();
        let hot = shared.iter().filter(|request| request.key.number == 0).count();
        assert!(hot * 3 > shared.len(), "{hot} of {}", shared.len());
    }
}

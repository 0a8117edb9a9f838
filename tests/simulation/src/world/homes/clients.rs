//! Clients of all regions take ids and a lock. No id is given twice, the lock has one holder, and a client reads its id.
//!
//! A reply binds for as long as some region has its write. Only the faults say when that ends: a region loses what it
//! has got from others with any primary, and what it has written itself with a primary that had no replica
//! with a copy, at its end or when it replied.

use std::{collections::BTreeSet, time::Duration};

use clock::Origin;
use node_cluster::homes::Standing;
use node_commands::Call;
use node_protocol::{
    command_table::resolve,
    database::Database,
    limits::VALUE_BYTES_MAX,
    resp::{ArgsBuf, Protocol, Reply, Value, value::Decoder},
    slot::SlotSet,
};
use node_store::{Token, keyspace::Keyspace};
use rand::RngExt;

use super::{Homes, Place, World};
use crate::{names, world::NAMES};

/// The numbers of the slots with a counter. The first also has the lock.
const NUMBERS: u32 = 4;

/// How often a client tries to find the node that serves, in each step.
const TRIES: usize = 4;

/// How long an errand waits for a replica.
const COPY_MAX: Duration = Duration::from_secs(1);

/// A request that a home has executed.
#[derive(Debug)]
pub(super) struct Errand {
    /// The client's region.
    from: usize,
    at: (Place, Origin),
    number: u32,
    deed: Deed,
    /// When it was executed: in true time, and in that of the node.
    executed: (Duration, Duration),
    /// Its token, once it is acknowledged.
    token: Option<Token>,
    is_given_up: bool,
    /// Whether no replica had a copy when it was acknowledged.
    was_alone: bool,
    /// The regions that have its write.
    holders: BTreeSet<usize>,
    is_lost: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deed {
    /// It has got this id.
    Id(i64),
    /// It has got the lock, or not.
    Lock(bool),
    /// It has released the lock of the errand with this index.
    Unlock(usize),
}

impl Errand {
    fn binds(&self) -> bool {
        self.token.is_some() && !self.is_lost
    }
}

impl Homes {
    /// Sends an errand, and takes the earlier ones further.
    pub(super) fn serve(&mut self, world: &mut World) -> Result<(), String> {
        self.account_for_losses(world);
        if !world.journal.is_over.get() {
            (0..TRIES).find_map(|_| self.send(world));
        }
        (0..self.errands.len()).try_for_each(|index| self.advance(world, index))
    }

    fn account_for_losses(&mut self, world: &World) {
        for (place, region) in world.regions.iter().enumerate() {
            let known = self.injuries.insert(place, region.injuries.len()).unwrap_or_default();
            for injury in region.injuries.iter().skip(known) {
                let is_exposed =
                    |errand: &Errand| errand.at.0.0 != place || errand.was_alone && injury.from <= errand.executed.0;
                for errand in self.errands.iter_mut().filter(|errand| injury.whole || is_exposed(errand)) {
                    errand.holders.remove(&place);
                    errand.is_lost |= errand.holders.is_empty();
                }
            }
        }
    }

    fn send(&mut self, world: &mut World) -> Option<()> {
        let from = self.random.random_range(0..world.regions.len());
        let asked = (from, self.random.random_range(0..world.regions[from].processes.len()));
        let home = NAMES.iter().position(|name| *name == self.nodes[&asked].home().region)?;
        // A stale proxy may try any node.
        let at = (home, self.random.random_range(0..world.regions[home].processes.len()));
        let (number, index) = (self.random.random_range(0..2 * NUMBERS).saturating_sub(NUMBERS), self.errands.len());
        let (process, now) = (world.process(at), world.process(at).clock.at(world.now));
        let may_write = process.speaks.is_some() && process.would_write(names::slot(number), now.monotonic);
        let is_served = world.is_running(at) && may_write && self.nodes[&at].home().standing == Standing::Here;
        (is_served && world.has_line(from, home)).then_some(())?;
        let deed = match (number, self.random.random_range(0..4)) {
            (0, 0..2) => Deed::Lock(execute(world, at, &format!("SET {} {index} NX", key("lock", 0))) != Value::Null),
            (0, 2) => {
                let Value::Bulk(held) = execute(world, at, &format!("GET {}", key("lock", 0))) else { return None };
                let holder = str::from_utf8(&held).ok()?.parse().ok()?;
                execute(world, at, &format!("DELIFEQ {} {holder}", key("lock", 0)));
                Deed::Unlock(holder)
            }
            _ => Deed::Id(if let Value::Integer(id) = execute(world, at, &format!("INCR {}", key("id", number))) {
                id
            } else {
                -1
            }),
        };
        let (at, executed) = ((at, process.store.origin()), (world.now, now.monotonic));
        let holders = BTreeSet::from([home]);
        self.errands.push(Errand {
            from,
            at,
            number,
            deed,
            executed,
            token: None,
            is_given_up: false,
            was_alone: false,
            holders,
            is_lost: false,
        });
        world.note(|| format!("{}{}: errand {index} is {deed:?} of {number}", NAMES[home], at.0.1));
        if world.regions[home].make.is_single {
            let reached = world.process(at.0).store.last_stamp();
            world.regions[home].now = world.now;
            world.regions[home].keep_mark(reached);
        }
        world.follow_region(home);
        Some(())
    }

    fn advance(&mut self, world: &World, index: usize) -> Result<(), String> {
        let errand = &mut self.errands[index];
        let ((at, origin), slot) = (errand.at, names::slot(errand.number));
        let Some(token) = errand.token.as_ref() else {
            let (process, (executed, moment)) = (world.process(at), errand.executed);
            errand.is_given_up |= !process.is_up || process.store.origin() != origin || world.now > executed + COPY_MAX;
            if errand.is_given_up || !world.may_acknowledge(at, moment) {
                return Ok(());
            }
            let region = &world.regions[at.0];
            let has_copy = |node| region.processes[region.index_of(node)].progress.holding().is_some();
            errand.was_alone = !process.followers.iter().any(|(node, _)| has_copy(node));
            errand.token = Some(process.store.token_of(&SlotSet::from_iter([slot])));
            return self.judge(index);
        };
        for region in (0..world.regions.len()).filter(|region| *region != at.0 && !errand.is_lost) {
            let owner = world.regions[region].owner_index(slot).filter(|_| !errand.holders.contains(&region));
            let Some((place, process)) = owner.map(|index| ((region, index), world.process((region, index)))) else {
                continue;
            };
            // What a primary has when it is cut off may never reach its successor.
            let serves = world.is_running(place)
                && world.regions[region].cut_off.is_none_or(|(index, _)| index != place.1)
                && process.would_write(slot, process.clock.at(world.now).monotonic);
            if !serves || process.speaks.is_none() || !token.is_reached_in(&process.store, &SlotSet::from_iter([slot]))
            {
                continue;
            }
            errand.holders.insert(region);
            if let (Deed::Id(id), true) = (errand.deed, region == errand.from) {
                let read = counted(world, place, errand.number);
                (read >= id).then_some(()).ok_or_else(|| format!("{} reads {read} after {errand:?}", NAMES[region]))?;
            }
        }
        Ok(())
    }

    /// Judges a reply by all others that bind.
    fn judge(&self, index: usize) -> Result<(), String> {
        let is_released =
            |lock: usize, before: usize| self.errands[..before].iter().any(|it| it.deed == Deed::Unlock(lock));
        let conflicts = |other: usize| {
            let (first, second) = (other.min(index), other.max(index));
            match (&self.errands[first], &self.errands[second]) {
                (one, next) if one.number != next.number || !one.binds() || !next.binds() => false,
                (Errand { deed: Deed::Id(one), .. }, Errand { deed: Deed::Id(next), .. }) => one >= next,
                (Errand { deed: Deed::Lock(true), .. }, Errand { deed: Deed::Lock(true), .. }) => {
                    !is_released(first, second)
                }
                _ => false,
            }
        };
        match (0..self.errands.len()).find(|other| *other != index && conflicts(*other)) {
            Some(other) => Err(format!(
                "errand {index} contradicts {other}:\n{:?}\n{:?}",
                self.errands[index], self.errands[other]
            )),
            None => Ok(()),
        }
    }

    /// Checks that there is one home, and that each region has all ids that bind, and none that nobody has asked for.
    pub(super) fn check_at_rest(&self, world: &World) -> Result<(), String> {
        self.check_settled()?;
        for (number, region) in (0..NUMBERS).flat_map(|number| (0..world.regions.len()).map(move |it| (number, it))) {
            let errands = || self.errands.iter().filter(move |errand| errand.number == number);
            let id = |errand: &Errand| if let Deed::Id(id) = errand.deed { Some(id) } else { None };
            let least = errands().filter(|errand| errand.binds()).filter_map(id).max().unwrap_or_default();
            let owner = world.regions[region].owner_index(names::slot(number)).ok_or("a slot has no owner")?;
            let found = counted(world, (region, owner), number);
            if !(least..=errands().filter_map(id).count() as i64).contains(&found) {
                return Err(format!("{} has counted {found} ids of {number}, after the id {least}", NAMES[region]));
            }
        }
        Ok(())
    }

    pub(super) fn judged(&self) -> usize {
        self.errands.iter().filter(|errand| errand.binds()).count()
    }
}

fn key(name: &str, number: u32) -> String {
    format!("homed:{name}:{{{}}}", names::tag(number))
}

fn counted(world: &World, at: Place, number: u32) -> i64 {
    let Value::Bulk(digits) = execute(world, at, &format!("GET {}", key("id", number))) else { return 0 };
    String::from_utf8_lossy(&digits).parse().unwrap_or(-1)
}

/// Executes a command in a database that the load never flushes.
fn execute(world: &World, at: Place, line: &str) -> Value {
    let (process, sent) = (world.process(at), line.split(' ').collect::<ArgsBuf>());
    let (command, database) = (resolve(sent.as_args()).expect("it is valid"), Database::new(3).expect("there are 16"));
    let (args, mut out) = (database.request(command, sent.as_args()), Vec::new());
    let keyspace = &mut Keyspace::new(&process.store, process.clock.at(world.now));
    let reply = &mut Reply::new(&mut out, Protocol::Resp2);
    let mut call =
        Call { args: args.as_args(), keyspace, reply, value_bytes_max: VALUE_BYTES_MAX, random: 0, database };
    node_commands::execute(command.id, &mut call).expect("it is a command on keys").expect("it does not fail");
    Decoder::default().decode(&out).ok().and_then(|decoded| decoded.value).expect("each request has a reply")
}

//! Sets of keys whose fate a test follows: each holds its own name, so a lost key and a wrong value both show.
//!
//! Key number `n` of every set has the hash tag `{n}`. So sets share their slots, and what happens to one set happens
//! right beside the keys of the others.

use anyhow::{Context, Result, ensure};
use node_protocol::slot::Slot;
use redis::{Cmd, Connection, FromRedisValue, cmd};

use crate::{Node, Region, members, until};

/// The word that stands for each key of a set in a command.
pub const KEY: &str = "<key>";

/// How many commands one pipeline has at most.
const PIPELINE: usize = 500;

/// Some keys of one database.
#[derive(Clone, Debug)]
pub struct Keys {
    prefix: String,
    database: u8,
    names: Vec<String>,
}

impl Keys {
    /// Names this many keys of database 0, which begin with `prefix`.
    pub fn new(prefix: &str, count: usize) -> Self {
        let names = (0..count).map(|number| format!("{prefix}:{{{number}}}")).collect();
        Self { prefix: prefix.to_owned(), database: 0, names }
    }

    /// Returns the keys with the same names in another database.
    #[must_use]
    pub fn in_database(&self, database: u8) -> Self {
        Self { database, ..self.clone() }
    }

    /// Returns the names.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Runs a command for each key on one connection, and leaves the connection in the database of the keys.
    ///
    /// # Errors
    /// If a command fails. The others of its pipeline have run.
    pub fn send<T: FromRedisValue>(&self, connection: &mut Connection, words: &[&str]) -> Result<Vec<T>> {
        let command = |name: &String| {
            let mut command = Cmd::new();
            words.iter().for_each(|word| _ = command.arg(if *word == KEY { name.as_str() } else { word }));
            command
        };
        self.pipeline(connection, self.names.iter().map(command)).with_context(|| format!("{words:?} of {self}"))
    }

    /// Runs a command for each key at the primary that owns it. The results are in no particular order.
    ///
    /// If a command fails, as it does while its slot moves or its primary has no lease, all are sent again.
    ///
    /// # Errors
    /// If one still fails at the deadline.
    pub fn run<T: FromRedisValue>(&self, region: &Region, words: &[&str]) -> Result<Vec<T>> {
        let results = self.at_primaries(region, |primary, keys| keys.send(&mut primary.connect()?, words))?;
        Ok(results.into_iter().flatten().collect())
    }

    /// Sets each key to its name.
    ///
    /// # Errors
    /// As for [`run`](Self::run).
    pub fn write(&self, region: &Region) -> Result<()> {
        self.run::<()>(region, &["SET", KEY, KEY]).map(drop)
    }

    /// Deletes the keys.
    ///
    /// # Errors
    /// As for [`run`](Self::run).
    pub fn delete(&self, region: &Region) -> Result<()> {
        self.run::<()>(region, &["DEL", KEY]).map(drop)
    }

    /// Fills each key with its name, as a reader does after a miss.
    ///
    /// # Errors
    /// If a command fails, or a key gets no token or its fill is not kept.
    pub fn fill(&self, region: &Region) -> Result<()> {
        for (primary, keys) in self.by_primary(region)? {
            let mut connection = primary.connect()?;
            let found: Vec<(String, Option<String>, String)> = keys.send(&mut connection, &["CACHE", "GET", KEY])?;
            let fills = keys.names.iter().zip(found);
            let fills = fills.map(|(name, (_, _, token))| cmd("CACHE").arg(("SET", name, token, name)).clone());
            let kept: Vec<bool> = keys.pipeline(&mut connection, fills)?;
            ensure!(!kept.contains(&false), "{} has not kept all fills of {self}", primary.name);
        }
        Ok(())
    }

    /// Checks that the primaries of a region hold all these keys.
    ///
    /// # Errors
    /// If one is missing, or has another value.
    pub fn check_held(&self, region: &Region) -> Result<()> {
        self.check(region, self.names.len())
    }

    /// Checks that the primaries of a region hold none of these keys.
    ///
    /// # Errors
    /// If they hold one.
    pub fn check_gone(&self, region: &Region) -> Result<()> {
        self.check(region, 0)
    }

    /// Waits until the primaries of a region hold all these keys.
    ///
    /// # Errors
    /// If they do not by the deadline.
    pub fn until_held(&self, region: &Region) -> Result<()> {
        until("the keys are there", || self.check_held(region).map(Some))
    }

    /// Waits until the primaries of a region hold none of these keys.
    ///
    /// # Errors
    /// If they still do at the deadline.
    pub fn until_gone(&self, region: &Region) -> Result<()> {
        until("the keys are gone", || self.check_gone(region).map(Some))
    }

    /// Returns how many of these keys a node holds. It may be a replica, and its shard must own all of them.
    ///
    /// # Errors
    /// If the node does not serve a key, or has a value that does not begin with the name of its key.
    pub fn held_by(&self, node: &Node) -> Result<usize> {
        let mut connection = node.connect()?;
        // A node outside a cluster refuses this, and does not need it.
        _ = cmd("READONLY").exec(&mut connection);
        let values: Vec<Option<String>> = self.send(&mut connection, &["GET", KEY])?;
        for (name, value) in self.names.iter().zip(&values) {
            ensure!(value.as_ref().is_none_or(|value| value.starts_with(name)), "{name} is {value:?} at {}", node.name);
        }
        Ok(values.iter().flatten().count())
    }

    fn check(&self, region: &Region, expected: usize) -> Result<()> {
        let held: usize = self.at_primaries(region, |primary, keys| keys.held_by(primary))?.into_iter().sum();
        ensure!(held == expected, "{} holds {held} of {self}, instead of {expected}", region.name);
        Ok(())
    }

    /// Asks each primary about its share of the keys, until all of them answer.
    fn at_primaries<T>(&self, region: &Region, ask: impl Fn(&Node, &Self) -> Result<T>) -> Result<Vec<T>> {
        until(&format!("{} serves", region.name), || {
            self.by_primary(region)?.iter().map(|(primary, keys)| ask(primary, keys).map(Some)).collect()
        })
    }

    fn by_primary<'r>(&self, region: &'r Region) -> Result<Vec<(&'r Node, Self)>> {
        if let [node] = &region.nodes[..] {
            return Ok(vec![(node, self.clone())]);
        }
        let owners = members(region)?.into_iter().filter(|member| !member.slots.is_empty());
        let shares = owners.map(|owner| {
            let names = self.names.iter().filter(|name| owner.owns(Slot::of(name.as_bytes()).number()));
            let keys = Self { prefix: self.prefix.clone(), database: self.database, names: names.cloned().collect() };
            (&region.nodes[region.place(&owner.addr)], keys)
        });
        let shares: Vec<_> = shares.collect();
        let owned: usize = shares.iter().map(|(_, keys)| keys.names.len()).sum();
        ensure!(owned == self.names.len(), "only {owned} of {self} have an owner in {}", region.name);
        Ok(shares)
    }

    fn pipeline<T: FromRedisValue>(
        &self,
        connection: &mut Connection,
        commands: impl Iterator<Item = Cmd>,
    ) -> Result<Vec<T>> {
        cmd("SELECT").arg(self.database).exec(connection)?;
        let (mut commands, mut results) = (commands.peekable(), Vec::new());
        while commands.peek().is_some() {
            let mut pipeline = redis::pipe();
            commands.by_ref().take(PIPELINE).for_each(|command| _ = pipeline.add_command(command));
            for value in pipeline.query::<Vec<redis::Value>>(connection)? {
                results.push(redis::from_redis_value(value)?);
            }
        }
        Ok(results)
    }
}

impl std::fmt::Display for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the {} keys {}:* of database {}", self.names.len(), self.prefix, self.database)
    }
}

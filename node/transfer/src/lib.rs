//! `meridian import` and `meridian export`: copy keys between a region and a Redis or an RDB file, as a client of both.
//!
//! What is copied is the state of a key: its DUMP payload and its expiry. The changes of a running source only say which
//! keys to copy again. So any step can be repeated after a failure, commands that the target lacks do no harm, and a key
//! is not lost if it expires at the target while the command that extends it is on its way.
//!
//! ```text
//! place     a file, or the URL of a Redis         servers   one server or a cluster, with pipelines
//! listing   passes over all keys                  keys      reads and writes states of keys
//! input     an RDB file that is being read        file      from and to RDB files
//! replica   a source's changes, by PSYNC          events    a source's changes, by keyspace events
//! wire      the connection of those two           backlog   what each change requires (pure)
//! follow    the loop that applies changes         compare   finds and repairs differences
//! health    restarts, failovers and evictions     report    what was copied, and what was not
//! primacy   whether a source has the last writes  limits    limits and timeouts
//! ```
//!
//! [`invalidate`] is such a client too. It turns the changes of a PostgreSQL database into deletes.

mod backlog;
mod compare;
mod events;
mod file;
mod follow;
mod health;
mod input;
pub mod invalidate;
mod keys;
mod limits;
mod listing;
mod place;
mod primacy;
mod replica;
mod report;
mod servers;
mod wire;

use std::{
    io::{self, IsTerminal as _},
    process::ExitCode,
};

use anyhow::{bail, ensure};
use clap::{Args, ValueEnum};
use config::PeerAddress;
use node_protocol::resp::Value;
use operator::{
    region::connection::ConnectionArgs,
    run_to_end,
    terminal::{ask, grouped},
};
use rdb::Dialect;

use self::{
    follow::Options,
    input::Input,
    keys::Target,
    place::{AddressParser, Place, PlaceParser, RedisArgs},
    primacy::Primacy,
    report::say,
    servers::{Request, Servers, text},
};

/// Copy the keys of a running Redis or Valkey, or of an RDB file, into a region
///
/// A running server is followed while applications write to it. When the command says that it is ready: stop the
/// writers, press Ctrl-C, and start them again with the region's address. Exit codes: 0 success, 1 failure or keys that
/// were not copied, 2 wrong usage.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// An RDB file (- for standard input), or the URL of a server or of any node of a cluster: redis://HOST:PORT, with
    /// USER:PASSWORD@ before the host if needed; rediss:// for TLS
    #[arg(value_parser = PlaceParser)]
    source: Place,

    /// Any node of the region, by its address for clients
    #[arg(long, value_name = "HOST:PORT", value_parser = AddressParser, default_value = "127.0.0.1:6379")]
    to: PeerAddress,

    /// Use SCAN and keyspace events, even if the server accepts replicas
    #[arg(long)]
    scan: bool,

    /// Go on if it cannot be checked that the source has the latest writes: its primary or its Sentinels do not answer
    #[arg(long)]
    trust_source: bool,

    /// Copy only those keys and libraries of a file that the region lacks, and change no other
    #[arg(long, conflicts_with = "overwrite")]
    missing: bool,

    #[command(flatten)]
    common: CommonArgs,
}

/// Copy the keys of a region to a running Redis or Valkey, or to an RDB file
///
/// A running server gets the changes of the region, too. When the command says that it is ready: stop the writers, press
/// Ctrl-C, and start them again with the server's address. Exit codes: 0 success, 1 failure or keys that were not
/// copied, 2 wrong usage.
#[derive(Debug, Args)]
pub struct ExportArgs {
    /// An RDB file, or the URL of a server or of any node of a cluster: redis://HOST:PORT, with USER:PASSWORD@ before the
    /// host if needed; rediss:// for TLS
    #[arg(value_parser = PlaceParser)]
    target: Place,

    /// Any node of the region, by its address for clients
    #[arg(long, value_name = "HOST:PORT", value_parser = AddressParser, default_value = "127.0.0.1:6379")]
    from: PeerAddress,

    /// The server for which a file is written
    #[arg(long, value_enum, default_value = "redis-7.0")]
    format: Format,

    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Debug, Args)]
struct CommonArgs {
    /// End after the copy and the comparison, instead of following the source
    #[arg(long)]
    once: bool,

    /// Accept a target that is not empty. With a running source, the keys that only the target has are deleted
    #[arg(long)]
    overwrite: bool,

    /// Do not ask at the terminal before keys are overwritten
    #[arg(long, requires = "overwrite")]
    yes: bool,

    #[command(flatten)]
    region: ConnectionArgs,

    #[command(flatten)]
    redis: RedisArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// Hash fields lose their expiry
    #[value(name = "redis-7.0")]
    Redis70,
    #[value(name = "redis-7.4")]
    Redis74,
    #[value(name = "redis-8.8")]
    Redis88,
    #[value(name = "valkey-9.0")]
    Valkey90,
    /// From Valkey 9.1 on
    #[value(name = "valkey-9")]
    Valkey9,
}

/// Runs `meridian import`.
///
/// # Errors
/// If the source or the region fails. Keys that were copied stay.
pub fn import(args: ImportArgs) -> anyhow::Result<ExitCode> {
    let ImportArgs { source, to, scan, trust_source, missing, common } = args;
    run_to_end(async {
        let region = Servers::connect(common.region.dialler()?, to.to_string()).await?;
        match source {
            Place::File(path) if missing => {
                file::import(Input::open(&path)?, Target::new(region, Dialect::Redis74).await?.only_adding()).await
            }
            Place::Server(_) if missing => bail!("--missing needs a file; `meridian export` writes one"),
            Place::File(path) => {
                let input = Input::open(&path)?;
                let loss = "those that are in the file go back to their state there";
                file::import(input, common.target(region, Dialect::Redis74, loss).await?).await
            }
            Place::Server(url) => {
                let mut source = Servers::connect(common.redis.dialler(&url)?, url.address).await?;
                let primacy = Some(Primacy::begin(&mut source, trust_source).await?);
                let target = common.target(region, Dialect::Redis74, ALL_REPLACED).await?;
                follow::run(source, target, Options { scans: scan, ends: common.once, primacy }).await
            }
        }
    })
}

/// Runs `meridian export`.
///
/// # Errors
/// If the region or the target fails. Keys that were copied to a server stay; a file is written whole or not at all.
pub fn export(ExportArgs { target, from, format, common }: ExportArgs) -> anyhow::Result<ExitCode> {
    run_to_end(async {
        let region = Servers::connect(common.region.dialler()?, from.to_string()).await?;
        match target {
            Place::File(path) => file::export(region, &path, format.into(), common.overwrite).await,
            Place::Server(url) => {
                let mut servers = Servers::connect(common.redis.dialler(&url)?, url.address).await?;
                let dialect = keys::dialect(&mut servers).await?;
                let target = common.target(servers, dialect, ALL_REPLACED).await?;
                follow::run(region, target, Options { scans: true, ends: common.once, primacy: None }).await
            }
        }
    })
}

impl CommonArgs {
    /// Makes servers the target. If they have keys, it says what becomes of those, and that needs consent.
    async fn target(&self, mut servers: Servers, dialect: Dialect, loss: &str) -> anyhow::Result<Target> {
        let count = listing::count(&mut servers).await?.total();
        if count > 0 {
            let mut loss = loss.to_owned();
            if let Value::Array(lags) = servers.ask_one(Request::at(0, 0).and(&[b"REGION", b"LAG"])).await? {
                lags.iter().step_by(2).for_each(|name| loss += &format!(", also in the region {}", text(name)));
            }
            let has = format!("{} has {} keys", servers.seed, grouped(count));
            ensure!(self.overwrite, "{has}; see --overwrite, with which {loss}");
            say(&format!("{has}: {loss}"));
            // In a script, --overwrite is the consent.
            ensure!(self.yes || !io::stdin().is_terminal() || ask()?, "nothing was changed");
        }
        Target::new(servers, dialect).await
    }
}

const ALL_REPLACED: &str = "they are replaced, and those that the source lacks are deleted";

impl From<Format> for Dialect {
    fn from(format: Format) -> Self {
        match format {
            Format::Redis70 => Self::Redis70,
            Format::Redis74 => Self::Redis74,
            Format::Redis88 => Self::Redis88,
            Format::Valkey90 => Self::Valkey90,
            Format::Valkey9 => Self::Valkey9,
        }
    }
}

//! `meridian invalidate`: follows the log of a PostgreSQL database, and deletes the keys of the rows that change.
//!
//! Deletes can be repeated. So every doubt has one answer: the session ends, and the next one reads again from the
//! position that the database has as confirmed. Whatever cannot be expressed as deletes of single keys, from a TRUNCATE
//! to a lost slot, has one answer too: a sweep of the rule's keys in every region.
//!
//! ```text
//! rules     which keys belong to a row (pure)       changes   from the log to keys (pure)
//! address   where the database is, as psql takes it secure    TLS to the database
//! postgres  a connection to the database            setup     its settings, publication and slot
//! region    deletes, and when they are safe         ledger    what the copies of this command share
//! session   the loops that follow the log           sweep     ends all keys of a rule
//! status    metrics and health                      limits    limits and timeouts
//! ```

mod address;
mod changes;
mod ledger;
mod limits;
mod postgres;
mod region;
mod rules;
mod secure;
mod session;
mod setup;
mod status;
mod sweep;

use std::{env, net::SocketAddr, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context as _, Result};
use clap::Args;
use config::PeerAddress;
use futures_util::future::join_all;
use operator::{UsageError, region::connection::ConnectionArgs, run_to_end};
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
    time::sleep,
};

use self::{address::Address, limits::RETRY_PAUSE, postgres::Postgres, rules::Rule, session::End, status::Status};
use crate::{place::AddressParser, report::say, servers::Servers};

/// Delete keys when the rows of a PostgreSQL database change
///
/// Follows the database's log until it is stopped. It creates a publication and a replication slot if it may, and
/// otherwise says what to do. Further copies stand by. Exit codes: 0 stopped, 1 it cannot begin, 2 wrong usage.
#[derive(Debug, Args)]
pub struct InvalidateArgs {
    /// The database as psql takes it, such as postgres://app@db/shop. The variables PGPASSWORD and so on, and ~/.pgpass,
    /// apply
    #[arg(default_value = "", hide_default_value = true)]
    database: String,

    /// A node of the region that gets the deletes. Repeat it for each other region in which no copy of this command
    /// runs: TRUNCATE has to find keys there
    #[arg(long, value_name = "HOST:PORT", value_parser = AddressParser, default_value = "127.0.0.1:6379")]
    to: Vec<PeerAddress>,

    /// A rule, such as 'users=user:{id}': a table, and its key with columns in braces
    #[arg(long, value_name = "TABLE=KEY", required_unless_present_any = ["rules", "remove"])]
    key: Vec<Rule>,

    /// A file of rules: [[rule]] with table, key, and optionally database
    #[arg(long, value_name = "FILE")]
    rules: Option<PathBuf>,

    /// The name of the slot and the publication
    #[arg(long, default_value = "meridian", value_parser = name)]
    name: String,

    /// The longest hold of the rules' prefixes. A search for all keys of a rule is repeated after it
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = config::values::duration::parse)]
    hold: Duration,

    /// Where /metrics and /health/ready are served
    #[arg(long, value_name = "IP:PORT")]
    admin: Option<SocketAddr>,

    /// Never connect to the database; only search this region when another copy asks for it
    #[arg(long, conflicts_with_all = ["database", "remove"])]
    sweep_only: bool,

    /// Remove the slot and the publication, and end
    #[arg(long)]
    remove: bool,

    #[command(flatten)]
    connection: ConnectionArgs,
}

/// What all parts of the command know.
struct Job {
    name: String,
    rules: Vec<Rule>,
    hold: Duration,
    status: Status,
}

/// Runs `meridian invalidate`.
///
/// # Errors
/// If it cannot begin. Later failures are logged, and it tries again.
pub fn run(args: InvalidateArgs) -> Result<ExitCode> {
    run_to_end(async {
        let address = Address::parse(&args.database, |name| env::var(name).ok()).map_err(UsageError::new)?;
        let rules = rules::all(args.key, args.rules.as_deref()).map_err(UsageError::new)?;
        let (dialler, seeds) = (args.connection.dialler()?, Vec::from_iter(args.to.iter().map(ToString::to_string)));
        if args.remove {
            setup::remove(&mut Postgres::connect(&address, false).await?, &args.name).await?;
            say(&format!("There is no slot and no publication {} now.", args.name));
            return Ok(ExitCode::SUCCESS);
        }
        let job = Job { status: Status::new(&args.name, args.sweep_only), name: args.name, rules, hold: args.hold };
        let listener = match args.admin {
            Some(admin) => Some(TcpListener::bind(admin).await.with_context(|| format!("cannot listen at {admin}"))?),
            None => None,
        };
        let work = async {
            let mut servers = region::connect(&dialler, &seeds[0], &job.rules).await?;
            let sweepers = seeds.iter().enumerate().map(|(index, seed)| sweep::serve(&job, &dialler, seed, index == 0));
            tokio::select! {
                failure = follow(&job, &address, &mut servers), if !args.sweep_only => failure,
                _ = join_all(sweepers) => unreachable!("there is a sweeper, and it never ends"),
            }
        };
        let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
        tokio::select! {
            Err(error) = work => Err(error),
            Err(error) = job.status.serve(listener) => Err(error.into()),
            _ = terminate.recv() => Ok(ExitCode::SUCCESS),
            _ = interrupt.recv() => Ok(ExitCode::SUCCESS),
        }
    })
}

/// Runs one session after the other. Fails only if the first one does not begin.
async fn follow(job: &Job, address: &Address, servers: &mut Servers) -> Result<!> {
    let mut told = String::new();
    loop {
        let Err(end) = session::run(job, address, servers).await;
        match end {
            End::Taken => job.status.note_standing_by(),
            End::Failed(error) if !job.status.has_begun() => return Err(error),
            End::Failed(error) => {
                let error = format!("{error:#}");
                if job.status.note_failure(&error) || told != error {
                    tracing::warn!(error, "the log will be read again from the confirmed position");
                }
                told = error;
            }
        }
        sleep(RETRY_PAUSE).await;
    }
}

fn name(text: &str) -> Result<String, &'static str> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_');
    let is_name = is_plain && text.len() <= 63 && text.starts_with(|first: char| first.is_ascii_lowercase());
    is_name.then(|| text.to_owned()).ok_or("a name has up to 63 small letters, digits and _, and begins with a letter")
}

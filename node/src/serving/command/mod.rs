//! Commands that concern the server and its connections: one file for each family.
//!
//! Commands on keys are pure functions in [`node_commands`]. The commands here also need the session, the
//! configuration or the statistics. [`execute`] is the one place that tells the two kinds apart.

mod acl;
mod backup;
mod blocking;
mod cache;
mod channels;
mod client;
mod cluster;
mod config;
mod confirmation;
mod connection;
mod info;
mod latency;
mod memory;
mod region;
mod replication;
mod save;
mod script;
mod server;
mod slowlog;
mod swapdb;
mod tracking;
mod words;

use std::sync::atomic::Ordering::Relaxed;

use node_commands::{Call, ShellCommand, execute_hot};
use node_protocol::{
    command_table,
    command_table::{Command, Flags},
    resp::{Args, Reply},
};
use node_store::keyspace::Keyspace;

use self::cluster::in_cluster;
pub(crate) use self::{
    backup::{BackupWish, Download},
    blocking::{Blocked, UNBLOCKED},
    cache::{FILLING, FillWait},
    channels::refusal_to_subscriber,
    client::{describe as describe_client, kills_asker},
    confirmation::{Confirmation, Question},
    connection::REDIS_VERSION,
    region::{rule_of, stamp},
    script::{Runtime, go_aside, only_reads, stays_with_its_keys},
    slowlog::slow_entries_wanted,
    words::utf8,
};
use crate::{
    limits::GROWTH_BYTES_MIN,
    parts::{
        channels::{Audience, Kind},
        failure::Failure,
    },
    server::Server,
    serving::{session::Session, transaction, worker::Worker},
};

/// One call of a command of this crate.
pub(crate) struct Context<'c, 's, 'r> {
    /// The worker that executes the command.
    pub(crate) worker: &'c Worker,
    /// The session of the client that sent it.
    pub(crate) session: &'c mut Session,
    /// The command's name and its arguments.
    pub(crate) args: Args<'c>,
    /// The keys. A transaction already holds some or all stripes, so a command reaches the store only through this.
    pub(crate) keyspace: &'c mut Keyspace<'s>,
    /// Where the reply is written.
    pub(crate) reply: &'c mut Reply<'r>,
}

impl Context<'_, '_, '_> {
    /// State that all threads of the node share.
    pub(crate) fn server(&self) -> &Server {
        &self.worker.server
    }
}

/// The result of a command: either the reply is written, or this error is the reply.
pub(crate) type Done = Result<(), Failure>;

/// Executes a command from the command table. Only [`call`](crate::serving::call) does so, after the number of
/// arguments is checked.
///
/// # Errors
/// [`Failure`], which becomes the reply.
// Without the attribute, the compiler inlines this function into none of its callers.
#[inline(always)]
pub(crate) fn execute(command: &Command, call: Context<'_, '_, '_>) -> Done {
    // Taken apart, so that a hot command never has a `Context` in memory.
    let Context { worker, session, args, keyspace, reply } = call;
    let (value_bytes_max, database) = (value_bytes_max(worker), session.database);
    match execute_hot(command.id, &mut Call { args, keyspace, reply, value_bytes_max, random: 0, database }) {
        Some(done) => Ok(done?),
        None => execute_rare(command, Context { worker, session, args, keyspace, reply }),
    }
}

#[inline(never)]
fn execute_rare(command: &Command, call: Context<'_, '_, '_>) -> Done {
    // Transactions and scripts hold their keys, and never wait.
    if command.is(Flags::BLOCKING) && !call.keyspace.is_holding() {
        return blocking::execute(command, call);
    }
    execute_now(command, call)
}

#[inline(always)]
fn execute_now(command: &Command, call: Context<'_, '_, '_>) -> Done {
    let mut in_core = Call {
        args: call.args,
        keyspace: call.keyspace,
        reply: call.reply,
        value_bytes_max: value_bytes_max(call.worker),
        random: if command.is(Flags::RANDOM) { rand::random() } else { 0 },
        database: call.session.database,
    };
    match node_commands::execute(command.id, &mut in_core) {
        Ok(done) => Ok(done?),
        Err(id) => execute_here(id, command, call),
    }
}

/// Returns how large a value may become. A short request must not take more than all memory.
#[inline(always)]
fn value_bytes_max(worker: &Worker) -> usize {
    let (server, limit) = (&worker.server, worker.server.store.settings().max_memory());
    // No limit is zero.
    (server.parameters.bulk_bytes_max.load(Relaxed) as usize).min(limit.wrapping_sub(1).max(GROWTH_BYTES_MIN))
}

/// Executes a command of this crate. A row of the command table that says `in shell` does not compile without an arm.
fn execute_here(id: ShellCommand, command: &Command, call: Context<'_, '_, '_>) -> Done {
    use ShellCommand as C;
    match id {
        C::Ping => connection::ping(call),
        C::Echo => connection::echo(call),
        C::Select => connection::select(call),
        C::Swapdb => swapdb::swapdb(call),
        C::Auth => connection::auth(call),
        C::Hello => connection::hello(call),
        C::Reset => connection::reset(call),
        C::Quit => connection::quit(call),

        C::AclCat => acl::cat(call),
        C::AclDeluser => acl::deluser(call),
        C::AclDryrun => acl::dryrun(call),
        C::AclGenpass => acl::genpass(call),
        C::AclGetuser => acl::getuser(call),
        C::AclList => acl::list(call, |user| user.line()),
        C::AclLoad => acl::load(call),
        C::AclLog => acl::log(call),
        C::AclSave => acl::save(call),
        C::AclSetuser => acl::setuser(call),
        C::AclUsers => acl::list(call, |user| user.name().into()),
        C::AclWhoami => acl::whoami(call),

        C::Publish => channels::publish(call, Audience::All),
        C::Spublish => channels::publish(call, Audience::Sharded),
        C::Subscribe => channels::subscribe(call, Kind::Channel, command),
        C::Psubscribe => channels::subscribe(call, Kind::Pattern, command),
        C::Ssubscribe => channels::subscribe(call, Kind::Sharded, command),
        C::Unsubscribe => channels::unsubscribe(call, Kind::Channel, command),
        C::Punsubscribe => channels::unsubscribe(call, Kind::Pattern, command),
        C::Sunsubscribe => channels::unsubscribe(call, Kind::Sharded, command),
        C::PubsubChannels => channels::list(call, Kind::Channel),
        C::PubsubShardchannels => channels::list(call, Kind::Sharded),
        C::PubsubNumsub => channels::count_subscribers(call, Kind::Channel),
        C::PubsubShardnumsub => channels::count_subscribers(call, Kind::Sharded),
        C::PubsubNumpat => channels::count_patterns(call),

        C::CacheGet | C::CacheMget => cache::get(call),
        C::Multi => transaction::multi(call),
        C::Exec => transaction::exec(call, command),
        C::Discard => transaction::discard(call),
        C::Watch => transaction::watch(call),
        C::Unwatch => transaction::unwatch(call),
        C::Eval | C::EvalRo => script::eval(call),
        C::Evalsha | C::EvalshaRo => script::evalsha(call),
        C::Fcall | C::FcallRo => script::functions::fcall(call),
        C::FunctionDelete => script::functions::delete(call),
        C::FunctionDump => script::functions::dump(call),
        C::FunctionFlush => script::functions::flush(call),
        C::FunctionKill => script::kill(call, true),
        C::FunctionList => script::functions::list(call),
        C::FunctionLoad => script::functions::load(call),
        C::FunctionRestore => script::functions::restore(call),
        C::FunctionStats => script::functions::stats(call),
        C::ScriptDebug => script::debug(call),
        C::ScriptExists => script::exists(call),
        C::ScriptFlush => script::flush(call),
        C::ScriptKill => script::kill(call, false),
        C::ScriptLoad => script::load(call),
        C::ClientId => client::id(call),
        C::ClientInfo => client::info(call),
        C::ClientList => client::list(call),
        C::ClientKill => client::kill(call),
        C::ClientGetname => client::getname(call),
        C::ClientSetname => client::setname(call),
        C::ClientSetinfo => client::setinfo(call),
        C::ClientReply => client::replies(call),
        C::ClientPause => client::pause(call),
        C::ClientUnpause => client::unpause(call),
        C::ClientUnblock => client::unblock(call),
        C::ClientTracking => tracking::tracking(call),
        C::ClientTrackinginfo => tracking::trackinginfo(call),
        C::ClientCaching => tracking::caching(call),
        C::ClientGetredir => tracking::getredir(call),
        C::ClientNoEvict => client::set_flag(call, |client| &client.no_evict),
        C::ClientNoTouch => client::set_flag(call, |client| &client.no_touch),
        C::ConfigGet => config::get(call),
        C::ConfigSet => config::set(call),
        C::ConfigResetstat => config::resetstat(call),
        C::ConfigRewrite => config::rewrite(call),
        C::Info => info::info(call),
        C::SlowlogGet => slowlog::get(call),
        C::SlowlogLen => slowlog::len(call),
        C::SlowlogReset => slowlog::reset(call),
        C::LatencyLatest => latency::latest(call),
        C::LatencyHistory => latency::history(call),
        C::LatencyReset => latency::reset(call),
        C::LatencyHistogram => latency::histogram(call),
        C::LatencyDoctor => latency::doctor(call),
        C::LatencyGraph => latency::graph(call),
        C::MemoryStats => memory::stats(call),
        C::MemoryDoctor => memory::doctor(call),
        C::MemoryMallocStats => memory::malloc_stats(call),
        C::MemoryPurge => memory::purge(call),
        C::HotkeysGet => server::hotkeys_get(call),
        C::HotkeysReset => server::hotkeys_reset(call),
        C::Time => server::time(call),
        C::Role => replication::role(call),
        C::Wait => replication::wait(call),
        C::Waitaof => replication::waitaof(call),
        C::Monitor => server::monitor(call),
        C::Lolwut => server::lolwut(call),
        C::ModuleList => server::module_list(call),
        C::Save => save::save(call),
        C::Bgsave => save::bgsave(call),
        C::Lastsave => save::lastsave(call),
        C::Shutdown => server::shutdown(call),
        C::DebugSleep => server::debug_sleep(call),
        C::DebugObject => server::debug_object(call),
        C::DebugSetActiveExpire => server::debug_set_active_expire(call),
        C::ClusterKeyslot => cluster::slots::keyslot(call),
        C::ClusterCountkeysinslot => cluster::slots::countkeysinslot(call),
        C::ClusterGetkeysinslot => cluster::slots::getkeysinslot(call),
        C::CacheKeys => cluster::slots::keys_and_fills(call),
        C::Asking => cluster::set_mode(call, |mode| mode.asking = true),
        C::Readonly => cluster::set_mode(call, |mode| mode.readonly = true),
        C::Readwrite => cluster::set_mode(call, |mode| mode.readonly = false),
        C::ClusterSlots => in_cluster(call, cluster::topology::slots),
        C::ClusterShards => in_cluster(call, cluster::topology::shards),
        C::ClusterNodes => in_cluster(call, cluster::nodes::nodes),
        C::ClusterReplicas | C::ClusterSlaves => in_cluster(call, cluster::nodes::replicas),
        C::ClusterInfo => in_cluster(call, cluster::state::info),
        C::ClusterMyid => in_cluster(call, cluster::state::myid),
        C::ClusterMyshardid => in_cluster(call, cluster::state::myshardid),
        C::ClusterLinks => in_cluster(call, cluster::state::links),
        C::ClusterCountFailureReports => in_cluster(call, cluster::state::count_failure_reports),
        C::ClusterFailover => in_cluster(call, cluster::orders::failover),
        C::ClusterAddslots
        | C::ClusterAddslotsrange
        | C::ClusterBumpepoch
        | C::ClusterDelslots
        | C::ClusterDelslotsrange
        | C::ClusterFlushslots
        | C::ClusterForget
        | C::ClusterMeet
        | C::ClusterReplicate
        | C::ClusterReset
        | C::ClusterSaveconfig
        | C::ClusterSetConfigEpoch
        | C::ClusterSetslot => in_cluster(call, |_, _| cluster::orders::refused(command)),
        C::Replconf => backup::replconf(call),
        C::Sync => backup::sync(call),
        C::Failover | C::Psync | C::Replicaof | C::Slaveof => {
            let name = command.name.to_uppercase();
            Err(Failure::from(format!("ERR {name} is refused: replicas are managed by `meridian cluster`")))
        }
        C::RegionStatus => region::status(call),
        C::RegionHome => region::home(call),
        C::RegionHomes => region::homes(call),
        C::RegionReleased => region::released(call),
        C::RegionSet => config::set_for_region(call),
        C::RegionSettings => config::settings(call),
        C::RegionUnset => config::unset(call),
        C::RegionLag => region::lag(call),
        C::RegionWait => region::wait(call),
        C::RegionToken => region::token(call),
        C::RegionAwait => region::await_token(call),
        C::RegionConfirm => region::confirm(call),
        C::RegionConflicts => region::conflicts(call),
        C::RegionAdd => region::add(call),
        C::RegionRemove => region::remove(call),
        C::RegionPause => region::pause(call),
        C::RegionResume => region::resume(call),
        C::RegionLimit => region::limit(call),
        C::RegionRestamp => region::restamp(call),
        C::RegionDigest => region::digest(call),
        C::RegionRows => region::rows(call),
        C::RegionFetch => region::fetch(call),
        C::RegionMerge => region::merge(call),
        C::RegionVersion => region::version(call),
        C::RegionWatch => region::watch(call),
        C::CommandTable
        | C::CommandCount
        | C::CommandDocs
        | C::CommandGetkeys
        | C::CommandGetkeysandflags
        | C::CommandHelp
        | C::CommandInfo
        | C::CommandList => {
            command_table::answer(command, call.args, call.reply);
            Ok(())
        }
    }
}

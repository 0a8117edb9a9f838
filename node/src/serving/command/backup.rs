//! REPLCONF and SYNC, as far as `redis-cli --rdb` uses them. Servers that want to become replicas are refused.
//!
//! ```text
//! [REPLCONF capa eof]  [REPLCONF rdb-only 1]  [REPLCONF rdb-filter-only functions]
//! SYNC                 $EOF:<mark> CRLF, the file, and the mark again
//! ```
//!
//! SYNC appends one step of the [`Backup`] to its reply, and then waits. So other clients get their turns, and the next
//! step is made only when the socket has taken the last. The connection ends with the file, or without the mark if the
//! backup fails.

use node_commands::Backup;
use node_protocol::slot::SlotSet;

use super::{Context, Done, Failure, script::functions, words::is};
use crate::serving::wait::{Asked, Reason};

const NO_REPLICAS: &str = "ERR only `redis-cli --rdb` is served: use `meridian export` to feed a server";
const SEVERAL_SHARDS: &str =
    "ERR this node has only a part of the keys: use `meridian export`, or `redis-cli --cluster backup`";

/// What a client has asked for with REPLCONF.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct BackupWish {
    /// Whether the client has named its port, as a replica does. That would try SYNC after PSYNC, again and again.
    is_replica: bool,
    is_without_keys: bool,
}

/// A backup on its way to a client.
pub(crate) struct Download {
    backup: Backup,
    /// Ends the file. It is random, so that no value can imitate it.
    mark: String,
}

/// `REPLCONF option value [option value …]`
pub(super) fn replconf(call: Context<'_, '_, '_>) -> Done {
    let (mut words, wish) = (call.args.from(1).iter(), &mut call.session.backup);
    while let Some(option) = words.next() {
        let value = words.next().ok_or(Failure::SYNTAX)?;
        wish.is_replica |= is(option, "listening-port");
        if is(option, "rdb-filter-only") && is(value, "functions") {
            wish.is_without_keys = true;
        } else if !is(option, "capa") && !is(option, "rdb-only") {
            return Err(Failure::text(NO_REPLICAS));
        }
    }
    call.reply.ok();
    Ok(())
}

/// `SYNC`
pub(super) fn sync(mut call: Context<'_, '_, '_>) -> Done {
    if call.server().swap.is_running() {
        call.session.wait.reason = Reason::Swap;
        return Err(Failure::Waits);
    }
    let mut download = match call.session.wait.asked.take() {
        Some(Asked::Backup(download)) => download,
        _ => begin(&mut call)?,
    };
    let Some(bytes) = download.backup.step(call.keyspace).map_err(|error| {
        tracing::warn!(%error, "a backup has failed");
        Failure::from(format!("ERR {error}"))
    })?
    else {
        call.reply.raw(download.mark.as_bytes());
        return Ok(());
    };
    call.reply.raw(bytes);
    call.session.wait.ask(Asked::Backup(download));
    Err(Failure::Waits)
}

fn begin(call: &mut Context<'_, '_, '_>) -> Result<Box<Download>, Failure> {
    let wish = call.session.backup;
    let owned = call.server().store.owned().map_or_else(SlotSet::all, |owned| SlotSet::clone(&owned));
    if wish.is_replica {
        return Err(Failure::text(NO_REPLICAS));
    }
    if call.session.proxied.is_some() && !wish.is_without_keys && owned != SlotSet::all() {
        return Err(Failure::text(SEVERAL_SHARDS));
    }
    let (loaded, slots) = (functions::loaded(call), if wish.is_without_keys { SlotSet::new() } else { owned });
    let backup = Backup::begin(call.keyspace, loaded.libraries.values().map(|library| library.code()), slots);
    let mark: String = (0..5).map(|_| format!("{:08x}", rand::random::<u32>())).collect();
    call.reply.raw(format!("$EOF:{mark}\r\n").as_bytes());
    call.session.closing = true;
    Ok(Box::new(Download { backup, mark }))
}

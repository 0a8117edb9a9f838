//! TIME, LOLWUT, SHUTDOWN, DEBUG: commands about the whole server.

use std::{sync::atomic::Ordering::Relaxed, thread, time::Duration};

use node_commands::object::encoding_of;
use node_protocol::{number, slot::Slot};
use node_store::Present;

use super::{
    Context, Done, Failure,
    words::{is, utf8},
};
use crate::limits::DEBUG_SLEEP_MAX;

/// `HOTKEYS GET`, with the reply of Valkey.
pub(super) fn hotkeys_get(call: Context<'_, '_, '_>) -> Done {
    let top = call.server().hot_keys.top();
    call.reply.array(top.len());
    top.iter().for_each(|hot| {
        node_commands::keyspace_wide::write_key_figure(&hot.key, "qps", hot.per_second as usize, call.reply)
    });
    Ok(())
}

/// `HOTKEYS RESET`
pub(super) fn hotkeys_reset(call: Context<'_, '_, '_>) -> Done {
    call.server().hot_keys.reset();
    call.reply.ok();
    Ok(())
}

/// `MODULE LIST`. Clients ask it to find out what a server can do.
pub(super) fn module_list(call: Context<'_, '_, '_>) -> Done {
    call.reply.array(0);
    Ok(())
}

/// `MONITOR`
pub(super) fn monitor(call: Context<'_, '_, '_>) -> Done {
    let (server, session) = (&call.worker.server, call.session);
    session.client.is_proxied.store(session.proxied.is_some(), Relaxed);
    session.monitoring.get_or_insert_with(|| server.monitors.add(&session.client));
    server.channels.changed.notify_one();
    call.reply.ok();
    Ok(())
}

/// `TIME`
pub(super) fn time(call: Context<'_, '_, '_>) -> Done {
    let now = call.keyspace.now().wall.unix();
    call.reply.array(2);
    call.reply.bulk_integer(now.as_secs().cast_signed());
    call.reply.bulk_integer(now.subsec_micros().into());
    Ok(())
}

/// A globe with its meridians.
const ART: &str = r"
            .-'''''-.
         .'  /  |  \  '.
        /   |   |   |   \
       |----|---|---|----|
       |    |   |   |    |
       |----|---|---|----|
        \   |   |   |   /
         '.  \  |  /  .'
            '-.....-'
";

/// `LOLWUT [VERSION version]`
pub(super) fn lolwut(call: Context<'_, '_, '_>) -> Done {
    let region = &call.worker.server.config.region.name;
    let version = env!("CARGO_PKG_VERSION");
    call.reply.verbatim(&format!("{ART}\nMeridian ver. {version}, region {region}\n"));
    Ok(())
}

/// `SHUTDOWN [NOSAVE|SAVE] [NOW] [FORCE] [ABORT]`. Stops the node like a signal. With an option it does not wait
/// for a long script.
pub(super) fn shutdown(call: Context<'_, '_, '_>) -> Done {
    let (mut aborts, mut saves) = (false, None);
    for word in call.args.from(1).iter() {
        match word.to_ascii_lowercase().as_slice() {
            b"now" | b"force" => {}
            b"nosave" if saves != Some(true) => saves = Some(false),
            b"save" if saves != Some(false) => saves = Some(true),
            b"abort" => aborts = true,
            _ => return Err(Failure::SYNTAX),
        }
    }
    if aborts {
        return Err(Failure::text("ERR No shutdown in progress."));
    }
    if let (Some(true), Err(reason)) = (saves, call.server().may_save()) {
        tracing::warn!(reason, "SHUTDOWN SAVE is refused");
        return Err(Failure::text("ERR Errors trying to SHUTDOWN. Check logs."));
    }
    call.server().snapshots.status().at_stop = saves;
    tracing::info!(client = call.session.client.id, "a client requested a shutdown");
    call.session.closing = true;
    let server = call.server();
    if call.args.len() > 1 && server.scripts.is_any_long() {
        let has_written = server.scripts.long().iter().any(|run| run.has_written.load(Relaxed));
        server.abandons_scripts.store(has_written, Relaxed);
        server.stopping.cancel();
    }
    server.ending.cancel();
    Ok(())
}

/// `DEBUG SLEEP seconds`. Blocks a worker for a while. Only available in builds with the feature `debug-commands`,
/// because it delays all clients of the worker.
pub(super) fn debug_sleep(call: Context<'_, '_, '_>) -> Done {
    if !cfg!(feature = "debug-commands") {
        return Err(NO_DEBUG);
    }
    let seconds = number::parse_double(&call.args[2]).filter(|seconds| *seconds >= 0.0);
    let seconds = seconds.ok_or(Failure::text("ERR value is not a valid float"))?;
    thread::sleep(Duration::try_from_secs_f64(seconds).unwrap_or(DEBUG_SLEEP_MAX).min(DEBUG_SLEEP_MAX));
    call.reply.ok();
    Ok(())
}

/// `DEBUG SET-ACTIVE-EXPIRE 0|1`
pub(super) fn debug_set_active_expire(call: Context<'_, '_, '_>) -> Done {
    if !cfg!(feature = "debug-commands") {
        return Err(NO_DEBUG);
    }
    let on = !is(&call.args[2], "0");
    call.server().parameters.active_expire.store(on, Relaxed);
    call.reply.ok();
    Ok(())
}

const NO_DEBUG: Failure =
    Failure::text("ERR DEBUG command not allowed: it requires a build with the feature debug-commands");

/// `DEBUG OBJECT key`
pub(super) fn debug_object(call: Context<'_, '_, '_>) -> Done {
    let (key, slot, now) = (&call.args[2], Slot::of(&call.args[2]), call.keyspace.now());
    let described = call.keyspace.with(key, |mut key| {
        let (bytes, idle) = (key.memory_bytes()?, key.access()?.idle_seconds);
        let (Present { length, stamp, .. }, encoding) = (key.probe()?, encoding_of(&mut key)?);
        let lru = (now.unix_ms() / 1_000).saturating_sub(idle) & 0x00ff_ffff;
        Some(format!(
            "Value at:0x0 refcount:1 encoding:{encoding} serializedlength:{length} lru:{lru} \
             lru_seconds_idle:{idle} slot:{slot} bytes:{bytes} stamp:{stamp:?}"
        ))
    });
    let described = described.ok_or(Failure::text("ERR no such key"))?;
    call.reply.simple(&utf8(described.as_bytes()));
    Ok(())
}

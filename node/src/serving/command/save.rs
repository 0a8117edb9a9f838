//! SAVE, BGSAVE and LASTSAVE. Another thread writes the [snapshot](crate::parts::snapshots), so SAVE delays only its
//! client.

use super::{Context, Done, Failure, words::is};
use crate::{server::Server, serving::wait::Asked};

/// `SAVE`. If a snapshot is being written, it waits for the next one, which has the client's writes.
pub(super) fn save(call: Context<'_, '_, '_>) -> Done {
    let server = &call.worker.server;
    let number = match call.session.wait.asked.take() {
        Some(Asked::Snapshot(number)) => number,
        _ => request(server)?,
    };
    let status = server.snapshots.status().clone();
    if status.ended() < number {
        call.session.wait.ask(Asked::Snapshot(number));
        return Err(Failure::Waits);
    }
    status.failure.map_or(Ok(()), |reason| Err(refusal(&reason)))?;
    call.reply.ok();
    Ok(())
}

/// `BGSAVE [SCHEDULE]`
pub(super) fn bgsave(call: Context<'_, '_, '_>) -> Done {
    let may_wait = call.args.len() == 2 && is(&call.args[1], "schedule");
    if call.args.len() > 1 && !may_wait {
        return Err(Failure::SYNTAX);
    }
    let status = call.server().snapshots.status().clone();
    let is_busy = status.is_wanted || status.running_since.is_some();
    if is_busy && !may_wait {
        return Err(Failure::text("ERR Background save already in progress"));
    }
    request(call.server())?;
    call.reply.simple(if is_busy { "Background saving scheduled" } else { "Background saving started" });
    Ok(())
}

/// `LASTSAVE`
pub(super) fn lastsave(call: Context<'_, '_, '_>) -> Done {
    call.reply.integer(last_save_time(call.server()).into());
    Ok(())
}

/// Returns when the last snapshot was saved, in seconds since 1970. As in Redis, the start counts as one.
pub(super) fn last_save_time(server: &Server) -> u32 {
    server.snapshots.status().last.map_or(server.started.wall, |last| last.at).unix_seconds()
}

fn request(server: &Server) -> Result<u64, Failure> {
    server.may_save().map(|_| server.snapshots.request()).map_err(refusal)
}

fn refusal(reason: &str) -> Failure {
    format!("ERR cannot save a snapshot: {reason}").into()
}

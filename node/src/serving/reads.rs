//! Notes what a client reads, for [client-side caching](crate::parts::tracking).

use node_protocol::{
    command_table::{Command, CommandId, Flags},
    database::Database,
    resp::Args,
};
use node_store::keyspace::Keyspace;

use crate::{server::Server, serving::session::Session};

/// Notes the client as a reader of the keys of a command, before the command reads them.
#[cold]
pub(crate) fn note_reads(
    server: &Server,
    session: &Session,
    command: &Command,
    args: Args<'_>,
    keyspace: &mut Keyspace<'_>,
) {
    // A script need not read the keys that it is given. Its commands are noted one by one.
    if is_tracked(session, command) && !command.is(Flags::NO_MANDATORY_KEYS) {
        let keys_max = server.parameters.tracked_keys_max();
        if session.proxied.is_some() {
            let names = command.keys_of(args).map(|key| Database::split(key).1);
            return names
                .for_each(|name| server.tracking.note_relayed(&server.clients, name, session.client.id, keys_max));
        }
        let now = keyspace.now().wall;
        for key in command.keys_of(args) {
            keyspace.on(key, |stripe, at| {
                // A value that has ended is dropped first. Otherwise the read would drop it, and use up the note.
                stripe.probe(at, key, now);
                stripe.note_reader(at.slot, key, session.client.id, keys_max);
            });
        }
    }
}

/// Returns whether the client wants to hear of the keys of this command, if it reads them.
pub(crate) fn is_tracked(session: &Session, command: &Command) -> bool {
    let Some(mode) = &session.tracking else { return false };
    // CLIENT CACHING is about the next command or transaction alone.
    let said = session.caching;
    let counts =
        mode.prefixes.is_none() && (!mode.opt_in || said == Some(true)) && !(mode.opt_out && said == Some(false));
    let reads = command.is(Flags::READONLY) || matches!(command.id, CommandId::CacheGet | CommandId::CacheMget);
    counts && (reads || command.is(Flags::NO_MANDATORY_KEYS))
}

//! PING, ECHO, SELECT, AUTH, HELLO, RESET, QUIT: commands about the connection itself.
//!
//! The proxies of other nodes log in as [`node_acl::NODE`]. Its secret is exchanged between nodes, so passwords can be
//! changed node by node.

use std::sync::atomic::Ordering::Relaxed;

use node_commands::rename::parse_database;
use node_protocol::{
    database::Database,
    number,
    resp::{Args, Protocol},
};

use super::{Context, Done, Failure, client};
use crate::serving::{
    session::{Replies, Session},
    transaction,
};

/// The Redis version whose behaviour clients can expect.
pub(crate) const REDIS_VERSION: &str = "7.4.0";

/// `PING [message]`
pub(super) fn ping(call: Context<'_, '_, '_>) -> Done {
    match (call.args.get(1), call.args.len()) {
        (message, 1 | 2) if call.session.only_listens() => {
            call.reply.array(2);
            call.reply.text("pong");
            call.reply.bulk(message.unwrap_or_default());
        }
        (None, _) => call.reply.pong(),
        (Some(message), 2) => call.reply.bulk(message),
        _ => return Err(Failure::text("ERR wrong number of arguments for 'ping' command")),
    }
    Ok(())
}

/// `ECHO message`
pub(super) fn echo(call: Context<'_, '_, '_>) -> Done {
    call.reply.bulk(&call.args[1]);
    Ok(())
}

/// `SELECT index`
pub(super) fn select(call: Context<'_, '_, '_>) -> Done {
    let database = parse_database(&call.args[1])?;
    call.session.select(database);
    call.reply.ok();
    Ok(())
}

/// `QUIT`
pub(super) fn quit(call: Context<'_, '_, '_>) -> Done {
    call.session.client.has_quit.store(true, Relaxed);
    call.session.closing = true;
    call.reply.ok();
    Ok(())
}

/// `RESET`
pub(super) fn reset(call: Context<'_, '_, '_>) -> Done {
    transaction::forget(call.session);
    let session = call.session;
    call.worker.server.welcome(session);
    session.replies = Replies::On;
    session.cluster.readonly = false;
    session.cluster.asking = false;
    session.select(Database::FIRST);
    session.tracking = None;
    session.subscriptions = None;
    session.monitoring = None;
    super::channels::flush_mail(session, call.reply);
    call.worker.server.tracking.forget(session.client.id, &call.worker.server.store);
    set_protocol(session, Protocol::Resp2);
    session.client.update_labels(|labels| labels.name.clear());
    session.client.no_evict.store(false, Relaxed);
    session.client.no_touch.store(false, Relaxed);
    call.reply.set_protocol(Protocol::Resp2);
    call.reply.simple("RESET");
    Ok(())
}

/// `AUTH [username] password`
pub(super) fn auth(call: Context<'_, '_, '_>) -> Done {
    let server = &call.worker.server;
    let (user, password) = match call.args.len() {
        2 if server.users.default_user().needs_no_password() => {
            return Err(server.refuse_stranger(
                &call.session.client,
                "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
                 configuration is correct?",
            ));
        }
        2 => (node_acl::DEFAULT.as_bytes(), &call.args[1]),
        3 => (&call.args[1], &call.args[2]),
        _ => return Err(Failure::SYNTAX),
    };
    server.log_in(call.session, user, password)?;
    call.reply.ok();
    Ok(())
}

/// The options of HELLO.
#[derive(Default)]
struct Wishes<'a> {
    protocol: Option<Protocol>,
    credentials: Option<(&'a [u8], &'a [u8])>,
    name: Option<&'a [u8]>,
}

impl<'a> Wishes<'a> {
    /// Parses `[protover [AUTH username password] [SETNAME clientname]]`.
    fn parse(args: Args<'a>) -> Result<Self, Failure> {
        let mut wishes = Self::default();
        let mut words = args.iter();
        let Some(version) = words.next() else { return Ok(wishes) };
        let version = number::parse_i64(version)
            .ok_or(Failure::text("ERR Protocol version is not an integer or out of range"))?;
        let known = Protocol::from_version(version);
        wishes.protocol = Some(known.ok_or(Failure::text("NOPROTO unsupported protocol version"))?);
        while let Some(word) = words.next() {
            let unknown = || {
                let option = String::from_utf8_lossy(word);
                Failure::from(format!("ERR Syntax error in HELLO option '{option}'"))
            };
            match word.to_ascii_lowercase().as_slice() {
                b"auth" => {
                    let (Some(user), Some(password)) = (words.next(), words.next()) else { return Err(unknown()) };
                    wishes.credentials = Some((user, password));
                }
                b"setname" => wishes.name = Some(words.next().ok_or_else(unknown)?),
                _ => return Err(unknown()),
            }
        }
        Ok(wishes)
    }
}

/// `HELLO [protover [AUTH username password] [SETNAME clientname]]`
pub(super) fn hello(call: Context<'_, '_, '_>) -> Done {
    let wishes = Wishes::parse(call.args.from(1))?;
    if let Some((user, password)) = wishes.credentials {
        call.worker.server.log_in(call.session, user, password)?;
    }
    if !call.session.is_authenticated() {
        return Err(call.server().refuse_stranger(
            &call.session.client,
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH \
             <user> <pass> option can be used to authenticate the client and select the RESP protocol version at the \
             same time",
        ));
    }
    if let Some(name) = wishes.name {
        client::set_name(&call.session.client, name)?;
    }
    if let Some(protocol) = wishes.protocol {
        set_protocol(call.session, protocol);
        call.reply.set_protocol(protocol);
    }
    let cluster = &call.worker.server.cluster;
    let mode = if call.session.sees(cluster) { "cluster" } else { "standalone" };
    let is_replica = call.session.sees(cluster) && cluster.is_replica();
    let (session, reply) = (call.session, call.reply);
    let zone = call.worker.server.config.node.zone.as_deref();
    reply.map(7 + usize::from(zone.is_some()));
    for (field, value) in [("server", "redis"), ("version", REDIS_VERSION)] {
        reply.text(field);
        reply.text(value);
    }
    reply.text("proto");
    reply.integer(session.protocol.version().into());
    reply.text("id");
    reply.integer(session.client.id.cast_signed());
    for (field, value) in [("mode", mode), ("role", if is_replica { "replica" } else { "master" })] {
        reply.text(field);
        reply.text(value);
    }
    reply.text("modules");
    reply.array(0);
    zone.into_iter().flat_map(|zone| ["availability_zone", zone]).for_each(|text| reply.text(text));
    Ok(())
}

fn set_protocol(session: &mut Session, protocol: Protocol) {
    session.protocol = protocol;
    session.client.protocol.store(protocol.version(), Relaxed);
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::Ordering::Relaxed;

    use crate::serving::{
        testing::{Client, lone_worker},
        worker::Worker,
    };

    fn client_at<'w>(worker: &'w Worker, address: &str) -> Client<'w> {
        Client::at(worker, address.parse().unwrap())
    }

    #[test]
    fn protected_mode_admits_only_local_clients_without_a_password() {
        let worker = lone_worker();
        let parameters = &worker.server.parameters;
        for address in ["127.0.0.1:1", "10.0.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "[fd00::1]:1"] {
            assert_eq!(client_at(&worker, address).raw("PING"), "+PONG\r\n", "protected mode is off");
        }
        parameters.protected_mode.store(true, Relaxed);
        for address in ["127.0.0.1:1", "[::1]:1", "[::ffff:127.0.0.1]:1"] {
            assert_eq!(client_at(&worker, address).raw("PING"), "+PONG\r\n", "{address}");
        }
        for address in ["10.0.0.1:1", "[fd00::1]:1"] {
            let mut client = client_at(&worker, address);
            for request in
                ["PING", "AUTH x", "AUTH default x", "HELLO 3", "HELLO 3 AUTH default x", "GET k", "RESET", "GET k"]
            {
                let reply = client.raw(request);
                assert!(reply.starts_with("-DENIED ") || request == "RESET", "{address}: {request}: {reply}");
            }
            // The proxy of another node may still forward requests.
            let secret = worker.server.admission.expose().to_owned();
            client.gives(&[(&format!("AUTH meridian-node {secret}"), "+OK"), ("PING", "+PONG")]);
        }
        worker.server.users.set_password(Some(config::Secret::new("secret")), clock::Time::ZERO);
        let mut client = client_at(&worker, "10.0.0.1:1");
        client.gives(&[("GET k", "-NOAUTH Authentication required."), ("AUTH secret", "+OK"), ("GET k", "$-1")]);
    }

    #[test]
    fn read_only_region_serves_reads_and_refuses_writes() {
        let worker = lone_worker();
        let mut client = Client::of(&worker);
        client.gives(&[("SET k v", "+OK"), ("CONFIG SET region-read-only yes", "+OK"), ("GET k", "$1 v")]);
        for write in ["SET k w", "DEL k", "EXPIRE k 9", "FLUSHALL", "GETDEL k"] {
            assert!(client.raw(write).starts_with("-READONLY This region only follows"), "{write}");
        }
        client.gives(&[("CONFIG SET region-read-only no", "+OK"), ("DEL k", ":1")]);
    }
}

//! CLIENT: lists, names, pauses and disconnects clients.

use std::{
    fmt::Write as _,
    net::SocketAddr,
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use node_protocol::{number, resp::Args};

use super::{
    Context, Done, Failure,
    words::{is, is_yes, utf8},
};
use crate::{
    limits::CLIENT_NAME_BYTES,
    parts::{clients::Client, pause::Paused},
    server::Server,
    serving::session::{Replies, Session},
};

/// `CLIENT ID`
pub(super) fn id(call: Context<'_, '_, '_>) -> Done {
    call.reply.integer(call.session.client.id.cast_signed());
    Ok(())
}

/// `CLIENT GETNAME`
pub(super) fn getname(call: Context<'_, '_, '_>) -> Done {
    let name = call.session.client.labels().name;
    call.reply.bulk_or_null(Some(name.as_bytes()).filter(|name| !name.is_empty()));
    Ok(())
}

/// `CLIENT SETNAME connection-name`
pub(super) fn setname(call: Context<'_, '_, '_>) -> Done {
    set_name(&call.session.client, &call.args[2])?;
    call.reply.ok();
    Ok(())
}

/// Sets the name of a client.
///
/// # Errors
/// If the name could be misread in a list of clients.
pub(super) fn set_name(client: &Client, name: &[u8]) -> Done {
    let name =
        label(name).ok_or(Failure::text("ERR Client names cannot contain spaces, newlines or special characters."))?;
    client.update_labels(|labels| labels.name = name);
    Ok(())
}

/// Returns a text that can be shown in a list of clients, or `None` if it contains other characters or is too long.
fn label(text: &[u8]) -> Option<String> {
    let printable = text.iter().all(|byte| (b'!'..=b'~').contains(byte));
    (printable && text.len() <= CLIENT_NAME_BYTES).then(|| utf8(text).into_owned())
}

/// `CLIENT SETINFO LIB-NAME|LIB-VER value`
pub(super) fn setinfo(call: Context<'_, '_, '_>) -> Done {
    let (option, value) = (&call.args[2], label(&call.args[3]));
    let client = &call.session.client;
    let name = utf8(option).to_ascii_lowercase();
    if !matches!(name.as_str(), "lib-name" | "lib-ver") {
        return Err(format!("ERR Unrecognized option '{}'", utf8(option)).into());
    }
    let value = value.ok_or_else(|| format!("ERR {name} cannot contain spaces, newlines or special characters."))?;
    client.update_labels(|labels| {
        *if name == "lib-name" { &mut labels.library } else { &mut labels.library_version } = value;
    });
    call.reply.ok();
    Ok(())
}

/// `CLIENT INFO`
pub(super) fn info(call: Context<'_, '_, '_>) -> Done {
    let line = describe(call.server(), &call.session.client, call.keyspace.now().monotonic);
    call.reply.verbatim(&line);
    Ok(())
}

/// `CLIENT LIST [TYPE type | ID client-id ...]`
pub(super) fn list(call: Context<'_, '_, '_>) -> Done {
    let mut clients = call.server().clients.matching(|client| is_shown(client, call.session));
    match (call.args.get(2), call.args.get(3)) {
        (None, _) => {}
        (Some(word), Some(kind)) if is(word, "type") && call.args.len() == 4 => {
            let wanted = parse_type(kind)?;
            clients.retain(|client| Type::of(client) == wanted);
        }
        (Some(word), Some(_)) if is(word, "id") => {
            let ids: Result<Vec<_>, _> = call.args.from(3).iter().map(client_id).collect();
            let ids = ids.map_err(|_| Failure::text("ERR Invalid client ID"))?;
            clients.retain(|client| ids.contains(&client.id));
        }
        _ => return Err(Failure::SYNTAX),
    }
    let now = call.keyspace.now().monotonic;
    let lines: String = clients.iter().map(|client| describe(call.server(), client, now)).collect();
    call.reply.verbatim(&lines);
    Ok(())
}

/// To a client of a proxy port, the connections between nodes do not exist.
fn is_shown(client: &Client, asker: &Session) -> bool {
    !(asker.is_through_proxy() && client.is_node.load(Relaxed))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Type {
    Normal,
    Subscriber,
    /// Primaries and replicas are not clients here.
    Node,
}

impl Type {
    fn of(client: &Client) -> Self {
        if client.is_subscribed.load(Relaxed) { Self::Subscriber } else { Self::Normal }
    }
}

fn parse_type(kind: &[u8]) -> Result<Type, Failure> {
    match kind.to_ascii_lowercase().as_slice() {
        b"normal" => Ok(Type::Normal),
        b"pubsub" => Ok(Type::Subscriber),
        b"master" | b"replica" | b"slave" => Ok(Type::Node),
        _ => Err(format!("ERR Unknown client type '{}'", utf8(kind)).into()),
    }
}

fn client_id(text: &[u8]) -> Result<u64, Failure> {
    let id = number::parse_i64(text).filter(|id| *id > 0);
    id.map(i64::cast_unsigned).ok_or(Failure::text("ERR client-id should be greater than 0"))
}

/// Describes a client in one line of CLIENT LIST, with the fields of Redis 7.0 and the two of 7.2 that name the
/// library.
pub(crate) fn describe(server: &Server, client: &Client, now: Duration) -> String {
    let (labels, mode) = (client.labels(), server.tracking.mode(client.id));
    let seconds = |since: Duration| now.saturating_sub(since).as_secs();
    let queued = client.queued.load(Relaxed);
    let (mut flags, path) =
        (String::new(), server.config.node.unixsocket.as_ref().filter(|_| client.local.port() == 0));
    for (set, flag) in [
        (client.is_monitor.load(Relaxed), 'O'),
        (client.is_subscribed.load(Relaxed), 'P'),
        (queued >= 0, 'x'),
        (client.blocked.load(Relaxed), 'b'),
        (path.is_some(), 'U'),
        (client.no_evict.load(Relaxed), 'e'),
        (client.no_touch.load(Relaxed), 'T'),
        (mode.is_some(), 't'),
        (mode.as_ref().is_some_and(|mode| mode.prefixes.is_some()), 'B'),
    ] {
        if set {
            flags.push(flag);
        }
    }
    if flags.is_empty() {
        flags.push('N');
    }
    let (pending, unsent) = (client.pending_bytes.load(Relaxed), client.unsent_bytes.load(Relaxed));
    let shown = |address: SocketAddr| path.map_or_else(|| address.to_string(), |path| format!("{}:0", path.display()));
    let mut line =
        format!("id={} addr={} laddr={} fd={}", client.id, shown(client.address), shown(client.local), client.fd);
    // Writing to a string cannot fail.
    let _ = write!(line, " name={} age={} idle={}", labels.name, seconds(client.since), seconds(client.active()));
    let (database, watched) = (client.database.load(Relaxed), client.watched.load(Relaxed));
    let [channels, patterns, sharded] = client.subscriptions.each_ref().map(|count| count.load(Relaxed));
    let _ = write!(line, " flags={flags} db={database} sub={channels} psub={patterns} ssub={sharded}");
    let _ = write!(line, " multi={queued} watch={watched}");
    let _ = write!(line, " qbuf={pending} qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl={unsent} oll=0");
    let _ = write!(
        line,
        " omem={} tot-mem={} events=r",
        client.output_bytes(),
        size_of::<Client>() + client.buffer_bytes()
    );
    let redirect = mode.map_or(-1, |mode| mode.redirect.map_or(0, u64::cast_signed));
    let _ = write!(
        line,
        " cmd={} user={} redir={redirect}",
        client.last_command().map_or("NULL", |command| command.name),
        client.user().as_deref().unwrap_or(node_acl::DEFAULT)
    );
    let _ = write!(line, " resp={}", client.protocol.load(Relaxed));
    let _ = writeln!(line, " lib-name={} lib-ver={}", labels.library, labels.library_version);
    line
}

/// The clients that CLIENT KILL closes: those that match every filter.
#[derive(Default)]
struct Filter {
    id: Option<u64>,
    /// `Some(None)` for a text that is no address, here and in `local`.
    address: Option<Option<SocketAddr>>,
    local: Option<Option<SocketAddr>>,
    spared: Vec<u64>,
    of_type: Option<Type>,
    user: Option<Vec<u8>>,
    max_age: Option<Duration>,
    includes_self: bool,
}

impl Filter {
    /// Parses pairs of a name and a value, or a single address, which is the old form. Also returns whether it was the
    /// old form.
    fn parse(args: Args<'_>) -> Result<(Self, bool), Failure> {
        let mut filter = Self::default();
        if args.len() == 1 {
            filter.address = Some(utf8(&args[0]).parse().ok());
            filter.includes_self = true;
            return Ok((filter, true));
        }
        let mut words = args.iter();
        while let Some(word) = words.next() {
            let value = words.next().ok_or(Failure::SYNTAX)?;
            match word.to_ascii_lowercase().as_slice() {
                b"id" => filter.id = Some(client_id(value)?),
                b"addr" => filter.address = Some(utf8(value).parse().ok()),
                b"laddr" => filter.local = Some(utf8(value).parse().ok()),
                b"not-id" => filter.spared.push(client_id(value)?),
                b"type" => filter.of_type = Some(parse_type(value)?),
                b"user" => filter.user = Some(value.to_vec()),
                b"skipme" => filter.includes_self = !is_yes(value).ok_or(Failure::SYNTAX)?,
                b"maxage" => {
                    let seconds = number::parse_i64(value).ok_or(Failure::NOT_AN_INTEGER)?;
                    let age = seconds.try_into().ok().filter(|age| *age > 0);
                    let age = age.ok_or(Failure::text("ERR maxage should be greater than 0"))?;
                    filter.max_age = Some(Duration::from_secs(age));
                }
                _ => return Err(Failure::SYNTAX),
            }
        }
        Ok((filter, false))
    }

    fn takes(&self, client: &Client, now: Duration) -> bool {
        let address = |wanted: Option<Option<SocketAddr>>, is| wanted.is_none_or(|wanted| wanted == Some(is));
        self.id.is_none_or(|id| id == client.id)
            && address(self.address, client.address)
            && address(self.local, client.local)
            && !self.spared.contains(&client.id)
            && self.of_type.is_none_or(|wanted| wanted == Type::of(client))
            && self
                .user
                .as_ref()
                .is_none_or(|name| name == client.user().as_deref().unwrap_or(node_acl::DEFAULT).as_bytes())
            && self.max_age.is_none_or(|least| now.saturating_sub(client.since) >= least)
    }
}

/// Returns whether a CLIENT KILL also closes the client that sends it.
pub(crate) fn kills_asker(args: Args<'_>, asker: &Client, now: Duration) -> bool {
    Filter::parse(args.from(2)).is_ok_and(|(it, _)| it.includes_self && it.takes(asker, now))
}

/// `CLIENT KILL ip:port` and `CLIENT KILL filter value [filter value …]`
pub(super) fn kill(call: Context<'_, '_, '_>) -> Done {
    let (filter, is_old_form) = Filter::parse(call.args.from(2))?;
    if let Some(name) = filter.user.as_ref().filter(|name| call.server().users.get(name).is_none()) {
        return Err(format!("ERR No such user '{}'", utf8(name)).into());
    }
    let (own, now) = (call.session.client.id, call.keyspace.now().monotonic);
    let mut closed = 0;
    for client in call.server().clients.matching(|client| is_shown(client, call.session) && filter.takes(client, now)) {
        let own = client.id == own;
        if own && !filter.includes_self {
            continue;
        }
        closed += 1;
        if own {
            // Closes only after the reply, which reports success.
            call.session.closing = true;
        } else {
            client.close();
        }
    }
    match (is_old_form, closed) {
        (true, 0) => return Err(Failure::text("ERR No such client")),
        (true, _) => call.reply.ok(),
        (false, closed) => call.reply.integer(closed),
    }
    Ok(())
}

/// `CLIENT NO-EVICT ON|OFF` and `CLIENT NO-TOUCH ON|OFF`. NO-EVICT keeps the client from being closed when the buffers
/// of all clients hold too much; NO-TOUCH is stored and shown, but has no effect.
pub(super) fn set_flag(
    call: Context<'_, '_, '_>,
    flag: impl FnOnce(&Arc<Client>) -> &std::sync::atomic::AtomicBool,
) -> Done {
    let on = match call.args[2].to_ascii_lowercase().as_slice() {
        b"on" => true,
        b"off" => false,
        _ => return Err(Failure::SYNTAX),
    };
    flag(&call.session.client).store(on, Relaxed);
    call.reply.ok();
    Ok(())
}

/// `CLIENT REPLY ON|OFF|SKIP`
pub(super) fn replies(call: Context<'_, '_, '_>) -> Done {
    call.session.replies = match call.args[2].to_ascii_lowercase().as_slice() {
        b"on" => Replies::On,
        b"off" => Replies::Off,
        b"skip" => Replies::SkipNext,
        _ => return Err(Failure::SYNTAX),
    };
    // The reply is only sent if replies are on.
    call.reply.ok();
    Ok(())
}

/// `CLIENT PAUSE timeout [WRITE|ALL]`
pub(super) fn pause(call: Context<'_, '_, '_>) -> Done {
    let ms = number::parse_i64(&call.args[2]).ok_or(Failure::text("ERR timeout is not an integer or out of range"))?;
    let ms = u64::try_from(ms).map_err(|_| Failure::text("ERR timeout is negative"))?;
    let scope = match call.args.get(3).map(<[u8]>::to_ascii_lowercase).as_deref() {
        None | Some(b"all") => Paused::All,
        Some(b"write") => Paused::Writes,
        Some(_) => return Err(Failure::text("ERR CLIENT PAUSE mode must be WRITE or ALL")),
    };
    let end = call.keyspace.now().monotonic.saturating_add(Duration::from_millis(ms));
    call.server().pause.begin(scope, end);
    call.server().store.settings().set_keeps_expired(true);
    call.reply.ok();
    Ok(())
}

/// `CLIENT UNPAUSE`
pub(super) fn unpause(call: Context<'_, '_, '_>) -> Done {
    call.server().pause.end();
    call.server().store.settings().set_keeps_expired(false);
    call.reply.ok();
    Ok(())
}

/// `CLIENT UNBLOCK client-id [TIMEOUT|ERROR]`. It ends only a wait for members.
pub(super) fn unblock(call: Context<'_, '_, '_>) -> Done {
    let id = number::parse_i64(&call.args[2]).ok_or(Failure::NOT_AN_INTEGER)?;
    if call.args.get(3).is_some_and(|how| !is(how, "timeout") && !is(how, "error")) {
        return Err(Failure::text("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"));
    }
    let signal = call.server().clients.find(id.cast_unsigned()).and_then(|client| client.signal());
    signal.iter().for_each(|signal| signal.unblock(call.args.get(3).is_some_and(|how| is(how, "error"))));
    call.reply.integer(signal.is_some().into());
    Ok(())
}

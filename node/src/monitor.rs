//! MONITOR: a line for each command, for the clients that ask for them.
//!
//! A monitor at the port of a node sees what that node executes. One at a proxy port sees each command of the region
//! once: the node of the client shows it, whichever node executes it, and sends the line to the nodes that have
//! [announced](crate::interests) such a monitor. The commands of a script are shown by the node that runs it.
//!
//! Lines wait in the outbox of the client, so a slow monitor is closed like a slow subscriber.

use std::{
    cell::LazyCell,
    collections::BTreeMap,
    io::Write,
    sync::{
        Arc, PoisonError, RwLock, RwLockReadGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use clock::Time;
use node_acl::NODE;
use node_cluster::NodeId;
use node_protocol::{
    command_table::{Command, CommandId, Flags},
    database::Database,
    resp::Args,
};

use crate::{
    channels::{Audience, Message},
    clients::Client,
    limits::MONITOR_LINE_BYTES,
    server::{Server, session::Session},
};

/// The monitors that want the commands of this node.
#[derive(Debug, Default)]
pub(crate) struct Monitors {
    are_any: AtomicBool,
    all: RwLock<All>,
}

#[derive(Debug, Default)]
struct All {
    clients: BTreeMap<u64, Arc<Client>>,
    /// The other nodes that have one at their proxy port.
    nodes: Vec<NodeId>,
    /// Counts the periods with monitors.
    period: u64,
}

/// Makes a client a monitor until this is dropped.
#[derive(Debug)]
pub(crate) struct Monitoring(Arc<Monitors>, Arc<Client>);

/// How a command comes to be shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// This node executes it for a client.
    Client,
    /// This node executes it for a script.
    Script,
    /// The proxy forwards it.
    Forwarded,
}

impl Monitors {
    /// Returns whether commands have to be [shown](Server::show).
    #[inline]
    pub(crate) fn are_any(&self) -> bool {
        self.are_any.load(Relaxed)
    }

    /// Returns whether a client of this node's proxy is a monitor.
    pub(crate) fn has_proxied(&self) -> bool {
        self.read().clients.values().any(|client| client.is_proxied.load(Relaxed))
    }

    /// Returns a number that stays the same for as long as there are monitors.
    pub(crate) fn period(&self) -> Option<u64> {
        self.are_any().then(|| self.read().period)
    }

    pub(crate) fn add(self: &Arc<Self>, client: &Arc<Client>) -> Monitoring {
        client.is_monitor.store(true, Relaxed);
        self.change(|all| _ = all.clients.insert(client.id, client.clone()));
        Monitoring(self.clone(), client.clone())
    }

    /// Sets the other nodes that have a monitor at their proxy port.
    pub(crate) fn set_nodes(&self, nodes: Vec<NodeId>) {
        self.change(|all| all.nodes = nodes);
    }

    /// Posts a line to the monitors of this node for which `is_wanted` holds. It is told whether they use the proxy.
    pub(crate) fn deliver(&self, line: &[u8], is_wanted: impl Fn(bool) -> bool, now: Duration) {
        let all = self.read();
        all.clients.values().filter(|it| is_wanted(it.is_proxied.load(Relaxed))).for_each(|it| it.post(line, now));
    }

    fn read(&self) -> RwLockReadGuard<'_, All> {
        self.all.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut All)) {
        let mut all = self.all.write().unwrap_or_else(PoisonError::into_inner);
        change(&mut all);
        let are_any = !all.clients.is_empty() || !all.nodes.is_empty();
        all.period += u64::from(self.are_any.swap(are_any, Relaxed) != are_any);
    }
}

impl Drop for Monitoring {
    fn drop(&mut self) {
        let Self(monitors, client) = self;
        monitors.change(|all| _ = all.clients.remove(&client.id));
        client.is_monitor.store(false, Relaxed);
    }
}

impl Server {
    /// Shows a command to the monitors, if there are any. As in Redis, commands of operators are left out.
    #[inline]
    pub(crate) fn show(&self, session: &Session, command: &Command, args: Args<'_>, source: Source) {
        if self.monitors.are_any() && !command.is(Flags::ADMIN) {
            self.show_line(session, command, args, source);
        }
    }

    /// As [`show`](Self::show), for a request that may have been shown before it had to wait.
    #[cold]
    pub(crate) fn show_request(&self, session: &mut Session, command: &Command, args: Args<'_>, source: Source) {
        // EXEC follows the commands of its transaction. A monitor would take its own RESET for the reply.
        let is_left_out =
            command.id == CommandId::Exec || command.id == CommandId::Reset && session.monitoring.is_some();
        if session.wait.shown_in.take() != self.monitors.period() && !is_left_out {
            self.show(session, command, args, source);
        }
    }

    #[cold]
    fn show_line(&self, session: &Session, command: &Command, args: Args<'_>, source: Source) {
        let now = self.clock.now();
        let caller = if source == Source::Script { "lua".to_owned() } else { session.client.address.to_string() };
        let line = line(now.wall, session.database, &caller, command, args);
        // The proxy that has forwarded a command has shown it.
        let is_login = command.id == CommandId::Auth && args.get(1) == Some(NODE.as_bytes());
        let is_for_region = source == Source::Script || !(session.is_node() || is_login);
        let is_wanted = |is_proxied| if is_proxied { is_for_region } else { source != Source::Forwarded };
        self.monitors.deliver(&line, is_wanted, now.monotonic);
        let all = self.monitors.read();
        if is_for_region && !all.nodes.is_empty() {
            let frame =
                LazyCell::new(|| Message { audience: Audience::Monitors, channel: b"", payload: &line }.frame());
            self.cluster.broadcast(|node, _| all.nodes.contains(&node).then(|| frame.clone()));
        }
    }
}

/// Returns the line for a command whose keys are as they are stored.
fn line(time: Time, selected: Database, caller: &str, command: &Command, args: Args<'_>) -> Vec<u8> {
    // Requests of proxies name their database in their keys alone.
    let database = command.keys_of(args).next().map_or(selected, |key| Database::split(key).0);
    let (micros, mut line) = (time.since(Time::ZERO).as_micros(), Vec::new());
    _ = write!(line, "+{}.{:06} [{} {caller}]", micros / 1_000_000, micros % 1_000_000, database.number());
    let mut keys = command.key_indexes(args).peekable();
    for (index, word) in args.iter().enumerate() {
        let Some(room) = MONITOR_LINE_BYTES.checked_sub(line.len()) else {
            _ = write!(line, " \"... ({} more arguments)\"", args.len() - index);
            break;
        };
        let word = match keys.next_if_eq(&index) {
            _ if is_secret(command, args, index) => b"(redacted)",
            Some(_) => Database::split(word).1,
            None => word,
        };
        line.extend_from_slice(b" \"");
        word.iter().take(room).for_each(|byte| escape(*byte, &mut line));
        if word.len() > room {
            _ = write!(line, "... ({} more bytes)", word.len() - room);
        }
        line.push(b'"');
    }
    line.extend_from_slice(b"\r\n");
    line
}

/// Returns whether an argument may be a user's name or password.
fn is_secret(command: &Command, args: Args<'_>, index: usize) -> bool {
    let follows_auth = || (index.saturating_sub(2)..index).any(|at| args[at].eq_ignore_ascii_case(b"auth"));
    command.id == CommandId::Auth && index > 0 || command.id == CommandId::Hello && follows_auth()
}

fn escape(byte: u8, line: &mut Vec<u8>) {
    match byte {
        0x07 => line.extend_from_slice(b"\\a"),
        0x08 => line.extend_from_slice(b"\\b"),
        b'\'' => line.push(byte),
        _ => line.extend(byte.escape_ascii()),
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        limits::{MESSAGE_BYTES_MAX, MONITOR_LINE_BYTES},
        server::testing::{Client, lone_worker},
    };

    /// Returns the lines that wait for a monitor, without their times.
    fn lines(monitor: &Client<'_>) -> Vec<String> {
        let mail = String::from_utf8(monitor.session.client.take_mail().unwrap_or_default()).unwrap();
        mail.lines().map(|line| line.split_once(' ').unwrap().1.replace("127.0.0.1:1", "client")).collect()
    }

    #[test]
    fn commands_are_shown_in_the_order_of_their_execution_and_without_secrets() {
        let worker = lone_worker();
        let (mut client, mut monitor) = (Client::of(&worker), Client::of(&worker));
        monitor.gives(&[("MONITOR", "+OK"), ("MONITOR", "+OK")]);
        let script = "EVAL redis.call('get',KEYS[1]) 1 k";
        for request in [
            "SELECT 2",
            "MULTI",
            "SET k \"\r\n\u{e9}",
            script,
            "EXEC",
            "CONFIG SET requirepass pw",
            "AUTH pw",
            "HELLO 2 AUTH default pw SETNAME n",
        ] {
            client.raw(request);
        }
        let expected = [
            r#"[0 client] "SELECT" "2""#,
            r#"[2 client] "MULTI""#,
            r#"[2 client] "SET" "k" "\"\r\n\xc3\xa9""#,
            r#"[2 client] "EVAL" "redis.call('get',KEYS[1])" "1" "k""#,
            r#"[2 lua] "get" "k""#,
            r#"[2 client] "EXEC""#,
            r#"[2 client] "AUTH" "(redacted)""#,
            r#"[2 client] "HELLO" "2" "AUTH" "(redacted)" "(redacted)" "SETNAME" "n""#,
        ];
        assert_eq!(lines(&monitor), expected);
        monitor.gives(&[("RESET", "+RESET")]);
        client.raw("PING");
        assert!(lines(&monitor).is_empty() && !worker.server.monitors.are_any());
    }

    #[test]
    fn command_that_waits_is_shown_once() {
        let worker = lone_worker();
        let [mut client, mut other, mut monitor] = [(); 3].map(|()| Client::of(&worker));
        monitor.raw("MONITOR");
        (0..2).for_each(|_| _ = client.turn("BLPOP k 0"));
        other.raw("LPUSH k 1");
        client.gives(&[("BLPOP k 0", "*2 $1 k $1 1"), ("PING", "+PONG")]);
        assert_eq!(
            lines(&monitor),
            [r#"[0 client] "BLPOP" "k" "0""#, r#"[0 client] "LPUSH" "k" "1""#, r#"[0 client] "PING""#]
        );
    }

    #[test]
    fn long_lines_are_cut_and_a_monitor_that_does_not_read_is_closed() {
        let worker = lone_worker();
        let (mut client, mut monitor) = (Client::of(&worker), Client::of(&worker));
        monitor.raw("MONITOR");
        let request = format!("EXISTS {} k", "x".repeat(MONITOR_LINE_BYTES));
        client.raw(&request);
        assert!(lines(&monitor)[0].ends_with(r#" more bytes)" "... (1 more arguments)""#));
        (0..=MESSAGE_BYTES_MAX / MONITOR_LINE_BYTES).for_each(|_| _ = client.raw(&request));
        assert!(monitor.session.client.is_closing() && !client.session.client.is_closing());
    }
}

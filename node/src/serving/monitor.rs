//! Shows commands to the [monitors](crate::parts::monitor).

use std::{cell::LazyCell, io::Write};

use clock::Time;
use node_acl::NODE;
use node_protocol::{
    command_table::{Command, CommandId, Flags},
    database::Database,
    resp::Args,
};

use crate::{
    limits::MONITOR_LINE_BYTES,
    parts::channels::{Audience, Message},
    server::Server,
    serving::session::Session,
};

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
        if is_for_region {
            self.monitors.with_nodes(|nodes| {
                let frame =
                    LazyCell::new(|| Message { audience: Audience::Monitors, channel: b"", payload: &line }.frame());
                self.cluster.broadcast(|node, _| nodes.contains(&node).then(|| frame.clone()));
            });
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
        serving::testing::{Client, lone_worker},
    };

    /// Returns the lines that wait for a monitor, without their times.
    fn lines(monitor: &Client<'_>) -> Vec<String> {
        let mail = String::from_utf8(monitor.session.client.take_mail().unwrap_or_default().joined()).unwrap();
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

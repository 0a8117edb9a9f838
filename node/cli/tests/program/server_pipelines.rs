//! Tests of clients that send much before they read, or move large values slowly.

use std::{thread, time::Duration};

use crate::{
    raw::{Raw, field},
    server::{Server, options},
};

const MIB: usize = 1 << 20;

fn set(key: &str, value: &[u8]) -> Vec<u8> {
    [format!("*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n", key.len()).as_bytes(), &bulk(value)].concat()
}

fn bulk(value: &[u8]) -> Vec<u8> {
    [format!("${}\r\n", value.len()).as_bytes(), value, b"\r\n"].concat()
}

/// Connects a client that fails if the server stops reading.
fn sender(server: &Server) -> Raw {
    let client = server.connect();
    client.set_write_timeout(Duration::from_secs(30));
    client
}

#[test]
fn a_pipeline_finishes_although_the_client_reads_only_after_sending_it() {
    let server = Server::start(options());
    for (value_bytes, rounds) in [(5 * MIB, 8), (100_000, 300)] {
        let (mut client, value) = (sender(&server), vec![b'x'; value_bytes]);
        client.send(&[&set("k", &value)[..], b"GET k\r\n"].concat().repeat(rounds));
        (0..rounds).for_each(|_| client.expect(&[b"+OK\r\n", &bulk(&value)[..]].concat()));
    }
    let (mut client, key, value) = (sender(&server), "k".repeat(300), [b'x'; 1_000]);
    client.send(
        &[set(&key, &value), format!("GET {key}\r\n").repeat(50_000).into_bytes(), b"QUIT\r\n".to_vec()].concat(),
    );
    client.expect(&[b"+OK\r\n", &bulk(&value).repeat(50_000)[..], b"+OK\r\n"].concat());
    client.expect_end();
}

#[test]
fn a_pipeline_of_writes_may_exceed_the_limit_of_buffers_while_its_replies_do_not() {
    let server = Server::start(options().toml("[memory]\nmaxmemory_clients = \"24MiB\""));
    let (mut client, value) = (sender(&server), vec![b'x'; 100_000]);
    let echo = [b"*2\r\n$4\r\nECHO\r\n", &bulk(&value)[..]].concat();
    // The replies to these fill the socket.
    client.send(&echo.repeat(70));
    client.send(&set("k", &value).repeat(600));
    client.expect(&[bulk(&value).repeat(70), b"+OK\r\n".repeat(600)].concat());
}

#[test]
fn a_client_that_never_reads_is_told_which_limit_closes_it() {
    let limits = "[limits]\nclient_query_buffer_limit = \"2MiB\"\nproto_max_bulk_len = \"1MiB\"";
    let cases =
        [(limits, "client-query-buffer-limit"), ("[memory]\nmaxmemory_clients = \"4MiB\"", "maxmemory-clients")];
    thread::scope(|scope| {
        for (toml, limit) in cases {
            scope.spawn(move || {
                let server = Server::start(options().toml(toml));
                let (mut client, value) = (sender(&server), vec![b'x'; 10_000]);
                client.ask("SET k", &[&value], b"+OK\r\n");
                client.send(&b"GET k\r\n".repeat(6 * MIB));
                let error = loop {
                    match client.line() {
                        header if header == "$10000" => client.expect(&[&value[..], b"\r\n"].concat()),
                        error => break error,
                    }
                };
                assert!(error.starts_with("-ERR closing the connection") && error.ends_with(limit), "{error}");
                client.expect_end();
            });
        }
    });
}

#[test]
fn a_value_beyond_the_limit_of_buffers_passes_a_slow_connection() {
    let server = Server::start(options().toml("[memory]\nmaxmemory_clients = \"4MiB\""));
    let (mut client, value) = (sender(&server), vec![b'x'; 20 * MIB]);
    let pause = || thread::sleep(Duration::from_millis(60));
    set("k", &value).chunks(MIB).for_each(|piece| (client.send(piece), pause()).0);
    client.expect(b"+OK\r\n");
    client.send(b"GET k\r\n");
    bulk(&value).chunks(MIB).for_each(|piece| (client.expect(piece), pause()).0);
    assert_eq!(field(&client.info("stats"), "evicted_clients"), "0");
}

#[test]
fn a_pipeline_of_slow_commands_lets_other_connections_have_their_turns() {
    let server = Server::start(options().workers(1));
    let (mut client, mut other) = (server.connect(), server.connect());
    // Each KEYS visits all slots. The other client's write arrives after the first of them.
    client.send(&[&b"SET begun 1\r\n"[..], &b"KEYS none*\r\n".repeat(2_000), b"GET other\r\n"].concat());
    client.expect(b"+OK\r\n");
    other.ask("SET other 1", &[], b"+OK\r\n");
    client.expect(&[&b"*0\r\n".repeat(2_000)[..], b"$1\r\n1\r\n"].concat());
}

#[test]
fn a_client_that_is_still_sending_gets_its_protocol_error() {
    let server = Server::start(options().toml("[limits]\nproto_max_bulk_len = \"1MiB\""));
    let mut client = sender(&server);
    client.send(&set("k", &vec![b'x'; 40 * MIB]));
    client.expect(b"-ERR Protocol error: invalid bulk length\r\n");
}

#[test]
fn an_exchange_of_large_databases_is_seen_whole_from_its_reply_on() {
    const KEYS: usize = 20_000;
    let server = Server::start(options());
    let (mut swapper, mut reader) = (sender(&server), sender(&server));
    swapper.send(&(0..KEYS).flat_map(|key| set(&format!("k{key}"), b"old")).collect::<Vec<u8>>());
    swapper.expect(&b"+OK\r\n".repeat(KEYS));
    swapper.send(b"SWAPDB 0 1\r\n");
    swapper.expect(b"+OK\r\n");
    for key in (0..KEYS).step_by(100) {
        reader.send(format!("SELECT 0\r\nGET k{key}\r\nSET k{key} new\r\nSELECT 1\r\nGET k{key}\r\n").as_bytes());
        reader.expect(b"+OK\r\n$-1\r\n+OK\r\n+OK\r\n$3\r\nold\r\n");
    }
    swapper.send(b"SWAPDB 1 2\r\nDBSIZE\r\nSELECT 1\r\nDBSIZE\r\nSELECT 2\r\nDBSIZE\r\n");
    swapper.expect(format!("+OK\r\n:{}\r\n+OK\r\n:0\r\n+OK\r\n:{KEYS}\r\n", KEYS / 100).as_bytes());
}

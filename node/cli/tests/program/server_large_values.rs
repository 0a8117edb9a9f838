//! Tests of values that are not copied: the store takes over their request's buffer, and lends them to replies.

use crate::{
    raw::{Raw, field},
    server::{Server, options},
};

const OK: &[u8] = b"+OK\r\n";
const NULL: &[u8] = b"$-1\r\n";

/// Returns a value that can be compressed, and in which every place can be told from its neighbours.
fn value(bytes: usize, seed: usize) -> Vec<u8> {
    (0..bytes).map(|place| (place % 251 + seed + place / 50_000) as u8).collect()
}

fn bulk(value: &[u8]) -> Vec<u8> {
    [format!("${}\r\n", value.len()).as_bytes(), value, b"\r\n"].concat()
}

fn integer(client: &mut Raw, words: &str) -> usize {
    client.request(words, &[]);
    client.line()[1..].parse().unwrap()
}

#[test]
fn values_of_any_size_come_back_in_every_kind_of_storage() {
    let settings = ["", "[memory]\ncompress_from = \"64\"", "[[prefix]]\nstarts_with = \"k\"\nreach = \"deletes\""];
    for toml in settings {
        let server = Server::start(options().toml(toml));
        let mut client = server.connect();
        for (seed, bytes) in
            [49_151, 49_152, 65_535, 65_536, 100_000, 500_000, 1_600_000, 5_000_000].into_iter().enumerate()
        {
            // No key is used twice: a fill after a delete would end with the hold.
            let (value, key) = (value(bytes, seed), "k".repeat(1 + 60 * seed));
            client.ask(&format!("SELECT {}", seed % 2), &[], OK);
            client.ask(&format!("SET {key}"), &[&value], OK);
            client.ask(&format!("GET {key}"), &[], &bulk(&value));
            client.ask(&format!("SETEX {key} 100"), &[&value[1..]], OK);
            client.ask(&format!("APPEND {key} end"), &[], format!(":{}\r\n", bytes + 2).as_bytes());
            client.ask(&format!("GET {key}"), &[], &bulk(&[&value[1..], b"end"].concat()));
            assert!((1..=100).contains(&integer(&mut client, &format!("TTL {key}"))));
            client.ask(&format!("DEL {key}"), &[], b":1\r\n");
        }
        assert!(!client.info("keysizes").contains('='), "the census is empty again");
    }
}

#[test]
fn options_of_a_large_set_work_as_usual() {
    let server = Server::start(options());
    let (mut client, [old, new]) = (server.connect(), [1, 2].map(|seed| value(300_000, seed)));
    client.ask("SET k", &[&old, b"XX"], NULL);
    client.ask("SET k", &[&old, b"NX", b"EX", b"100"], OK);
    client.ask("SET k", &[&new, b"NX"], NULL);
    client.ask("SET k", &[&new, b"EX", b"soon"], b"-ERR value is not an integer or out of range\r\n");
    client.ask("SET k", &[&new, b"IFEQ", &new], NULL);
    client.ask("SET k", &[&new, b"KEEPTTL", b"GET"], &bulk(&old));
    client.ask("GET k", &[], &bulk(&new));
    assert!((1..=100).contains(&integer(&mut client, "TTL k")));
    assert!((300_000..303_000).contains(&integer(&mut client, "MEMORY USAGE k")));
    client.ask("SET k", &[&old, b"PXAT", b"1"], OK);
    client.ask("GET k", &[], NULL);
    client.ask("LPUSH k element", &[], b":1\r\n");
    client.ask("SET k", &[&old], OK);
    client.ask("MULTI", &[], OK);
    client.ask("GET k", &[], b"+QUEUED\r\n");
    client.ask("SET k", &[&new], b"+QUEUED\r\n");
    client.ask("GET k", &[], b"+QUEUED\r\n");
    client.ask("EXEC", &[], &[b"*3\r\n", &bulk(&old)[..], OK, &bulk(&new)].concat());
    client.send(b"CLIENT REPLY SKIP\r\nGET k\r\nPING\r\n");
    client.expect(b"+PONG\r\n");
}

#[test]
fn a_large_set_keeps_its_value_through_a_pause_and_shows_in_the_slow_log() {
    let server = Server::start(options());
    let (mut client, mut operator, value) = (server.connect(), server.connect(), vec![b'v'; 300_000]);
    operator.ask("CLIENT PAUSE 60000 WRITE", &[], OK);
    client.request("SET k", &[&value]);
    client.request("GET k", &[]);
    crate::up::until("the write waits", || field(&operator.info("clients"), "blocked_clients") == "1");
    operator.ask("CLIENT UNPAUSE", &[], OK);
    client.expect(&[OK, &bulk(&value)].concat());
    client.ask("CONFIG SET slowlog-log-slower-than 0", &[], OK);
    client.ask("SET k", &[&value], OK);
    client.request("SLOWLOG GET 1", &[]);
    let shown = std::iter::repeat_with(|| client.line()).find(|line| line.starts_with('v')).unwrap();
    assert_eq!(shown, format!("{}... (299900 more bytes)", "v".repeat(100)));
}

#[test]
fn a_reply_that_is_on_its_way_does_not_change_with_its_key() {
    let server = Server::start(options());
    // More than the buffers of a socket hold.
    let (mut writer, old) = (server.connect(), value(24 << 20, 1));
    let end = (old.len() - 3).to_string();
    for (words, reply) in [(&*format!("SETRANGE k {end} new"), ":25165824"), ("DEL k", ":1"), ("FLUSHALL", "+OK")] {
        writer.ask("SET k", &[&old], OK);
        let mut reader = server.connect();
        reader.send(b"GET k\r\nPING\r\n");
        assert_eq!(reader.line(), format!("${}", old.len()));
        writer.ask(words, &[], format!("{reply}\r\n").as_bytes());
        reader.expect(&[&old[..], b"\r\n+PONG\r\n"].concat());
    }
}

//! Tests of scripts beside other clients: long runs, pauses, the slow log, and the memory that scripts keep.

use std::{thread, time::Duration};

use crate::{
    raw::{Raw, field},
    server::{Server, options},
};

/// Loops as long as its argument says.
const LOOP: &[u8] = b"for i = 1, ARGV[1] do end return 1";

fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    assert!((0..2_000).any(|_| is_so() || (thread::sleep(Duration::from_millis(10)), false).1), "{what}");
}

fn answer(client: &mut Raw, words: &str) -> String {
    client.request(words, &[]);
    client.line()
}

/// Starts a server with one worker, and connects two clients to it.
fn one_worker() -> (Raw, Raw, Server) {
    let server = Server::start(options().workers(1));
    let (mut runner, mut other) = (server.connect(), server.connect());
    runner.ask("CONFIG SET busy-reply-threshold 50", &[], b"+OK\r\n");
    other.ask("PING", &[], b"+PONG\r\n");
    (runner, other, server)
}

#[test]
fn an_endless_script_silences_no_connection_of_its_worker() {
    for case in ["first run", "later run", "transaction", "later transaction", "function"] {
        let (mut runner, mut other, _server) = one_worker();
        if case.starts_with("later") {
            runner.ask("EVAL", &[LOOP, b"1", b"k", b"1"], b":1\r\n");
        }
        if case.ends_with("transaction") {
            runner.ask("MULTI", &[], b"+OK\r\n");
        }
        if case == "function" {
            let library = b"#!lua name=l\nredis.register_function('f', function() while true do end end)";
            runner.ask("FUNCTION LOAD", &[library], b"$1\r\nl\r\n");
            runner.request("FCALL f 0", &[]);
        } else {
            runner.request("EVAL", &[LOOP, b"1", b"k", b"1e18"]);
        }
        if case.ends_with("transaction") {
            runner.ask("EXEC", &[], b"+QUEUED\r\n");
        }
        until(case, || answer(&mut other, "DBSIZE").starts_with("-BUSY"));
        other.ask("PING", &[], b"+PONG\r\n");
        other.request("EVAL", &[b"return 1", b"0"]);
        assert!(other.line().starts_with("-BUSY"), "{case}");
        other.ask(if case == "function" { "FUNCTION KILL" } else { "SCRIPT KILL" }, &[], b"+OK\r\n");
        if case.ends_with("transaction") {
            runner.expect(b"*1\r\n");
        }
        assert!(runner.line().starts_with("-ERR Script killed by user"), "{case}");
        runner.ask("DBSIZE", &[], b":0\r\n");
    }
}

#[test]
fn a_long_script_that_has_written_silences_no_connection_of_its_worker() {
    // It runs until the other client has sent ECHO, unless its argument is 0.
    let body = "redis.call('SET', 'k', 1) while ARGV[1] ~= '0' \
                and not redis.call('INFO', 'commandstats'):find('cmdstat_echo') do for _ = 1, 1e5 do end end return 1";
    for case in ["first run", "function", "many arguments", "lists keys"] {
        let (mut runner, mut other, _server) = one_worker();
        let script = if case == "lists keys" { format!("redis.call('KEYS', '*') {body}") } else { body.to_owned() };
        let mut arguments = vec![script.as_bytes(), b"0", b"1"];
        match case {
            "first run" => {}
            "function" => {
                let library = format!("#!lua name=l\nredis.register_function('f', function(_, ARGV) {body} end)");
                runner.ask("FUNCTION LOAD", &[library.as_bytes()], b"$1\r\nl\r\n");
                arguments[0] = b"f";
            }
            _ => (0..20).for_each(|_| runner.ask("EVAL", &[script.as_bytes(), b"0", b"0"], b":1\r\n")),
        }
        if case == "many arguments" {
            arguments.resize(2_000, b"1");
        }
        runner.request(if case == "function" { "FCALL" } else { "EVAL" }, &arguments);
        until(case, || answer(&mut other, "EXISTS k").starts_with("-BUSY"));
        let kill = if case == "function" { "FUNCTION KILL" } else { "SCRIPT KILL" };
        assert!(answer(&mut other, kill).starts_with("-UNKILLABLE"), "{case}");
        other.ask("ECHO end", &[], b"$3\r\nend\r\n");
        runner.expect(b":1\r\n");
    }
}

#[test]
fn scripts_on_other_keys_run_beside_an_endless_one() {
    let (mut runner, mut other, _server) = one_worker();
    let count = b"return redis.call('INCR', KEYS[1])";
    runner.ask("EVAL", &[LOOP, b"1", b"k", b"1"], b":1\r\n");
    // A busy machine may make a run look long.
    (1..=50).for_each(|run| other.ask("EVAL", &[count, b"1", b"a"], format!(":{run}\r\n").as_bytes()));
    runner.request("EVAL", &[LOOP, b"1", b"k", b"1e18"]);
    until("the script is busy", || answer(&mut other, "EXISTS k").starts_with("-BUSY"));
    other.ask("EVAL", &[count, b"1", b"a"], b":51\r\n");
    other.request("EVAL", &[count, b"1", b"k"]);
    assert!(other.line().starts_with("-BUSY"));
    other.ask("SCRIPT KILL", &[], b"+OK\r\n");
}

#[test]
fn a_pause_of_writes_holds_only_scripts_that_may_write() {
    let (mut reader, mut writer, _server) = one_worker();
    let library = b"#!lua name=l\nredis.register_function{function_name='f', callback=function() return 2 end, \
                    flags={'no-writes'}}";
    reader.ask("FUNCTION LOAD", &[library], b"$1\r\nl\r\n");
    reader.ask("CLIENT PAUSE 600000 WRITE", &[], b"+OK\r\n");
    writer.request("EVAL", &[b"return 3", b"0"]);
    reader.ask("EVAL", &[b"#!lua flags=no-writes\nreturn 1", b"0"], b":1\r\n");
    reader.send(b"FCALL f 0\r\nMULTI\r\nFCALL f 0\r\nEXEC\r\n");
    reader.expect(b":2\r\n+OK\r\n+QUEUED\r\n*1\r\n:2\r\n");
    assert!(writer.is_silent_for(Duration::from_millis(100)));
    reader.ask("CLIENT UNPAUSE", &[], b"+OK\r\n");
    writer.expect(b":3\r\n");
}

#[test]
fn commands_of_scripts_and_transactions_are_in_the_slow_log() {
    let (mut client, _, _server) = one_worker();
    client.ask("CONFIG SET slowlog-log-slower-than 0", &[], b"+OK\r\n");
    client.ask(
        "EVAL",
        &[b"return {server.call('DEL', 'in-' .. 'script'), redis.call('WAIT', 0, 0)}", b"0"],
        b"*2\r\n:0\r\n:0\r\n",
    );
    client.send(b"MULTI\r\nDELETE in-queue\r\nEXEC\r\nSLOWLOG GET\r\nECHO end\r\n");
    let lines: Vec<_> = std::iter::repeat_with(|| client.line()).take_while(|line| line != "end").collect();
    assert!(["in-script", "in-queue"].iter().all(|key| lines.iter().any(|line| line == key)), "{lines:?}");
}

#[test]
fn scripts_of_eval_are_forgotten_unless_they_are_called_by_digest() {
    let (mut client, _, _server) = one_worker();
    client.ask("EVAL", &[b"return 1", b"0"], b":1\r\n");
    let loaded = client.bulk("SCRIPT LOAD return(2)");
    for number in 0..200 {
        client.ask("EVAL", &[format!("return 3 -- {number} {}", "x".repeat(100_000)).as_bytes(), b"0"], b":3\r\n");
        client.ask("EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0", &[], b":1\r\n");
    }
    client.ask(&format!("EVALSHA {loaded} 0"), &[], b":2\r\n");
    let bytes: usize = field(&client.info("memory"), "used_memory_scripts").parse().unwrap();
    assert!(bytes < 5 << 20, "{bytes} bytes");
}

#[test]
fn restoring_functions_adds_all_libraries_or_none() {
    let (_, _, server) = one_worker();
    let mut client = redis::Client::open(format!("redis://{}", server.address())).unwrap().get_connection().unwrap();
    let mut function = |words: &[&[u8]]| redis::cmd("FUNCTION").arg(words).query::<redis::Value>(&mut client);
    for name in ["a", "b"] {
        let library = format!("#!lua name={name}\nredis.register_function('{name}', function() end)");
        function(&[b"LOAD", library.as_bytes()]).unwrap();
    }
    let redis::Value::BulkString(both) = function(&[b"DUMP"]).unwrap() else { panic!("a dump is a string") };
    function(&[b"DELETE", b"a"]).unwrap();
    let before = function(&[b"LIST"]).unwrap();
    assert!(function(&[b"RESTORE", &both]).unwrap_err().to_string().contains("Library b already exists"));
    assert_eq!(function(&[b"LIST"]).unwrap(), before);
    function(&[b"RESTORE", &both, b"REPLACE"]).unwrap();
    assert_eq!(function(&[b"DUMP"]).unwrap(), redis::Value::BulkString(both));
}

#[test]
fn an_empty_node_is_full_under_a_limit_of_one_byte() {
    let (mut client, _, _server) = one_worker();
    client.ask("CONFIG SET maxmemory 1", &[], b"+OK\r\n");
    assert!(answer(&mut client, "SET x 1").starts_with("-OOM"));
}

#[test]
fn a_paused_client_may_leave_and_its_request_is_dropped() {
    let (mut operator, mut writer, _server) = one_worker();
    operator.ask("CLIENT PAUSE 60000 WRITE", &[], b"+OK\r\n");
    writer.request("SET k v", &[]);
    until("it waits", || field(&operator.info("clients"), "blocked_clients") == "1");
    drop(writer);
    until("it is gone", || field(&operator.info("clients"), "connected_clients") == "1");
    operator.ask("CLIENT UNPAUSE", &[], b"+OK\r\n");
    operator.ask("GET k", &[], b"$-1\r\n");
}

#[test]
fn a_client_that_waits_for_a_fill_gets_its_invalidations_and_may_leave() {
    let (mut filler, mut waiter, _server) = one_worker();
    let blocked = |client: &mut Raw| field(&client.info("clients"), "blocked_clients");
    filler.send(b"CACHE GET row\r\nECHO end\r\n");
    waiter.send(b"HELLO 3\r\nCLIENT TRACKING ON\r\nGET k\r\nECHO end\r\n");
    [&mut filler, &mut waiter].into_iter().for_each(|client| while client.line() != "end" {});
    waiter.request("CACHE GET row WAIT 60000", &[]);
    until("it waits", || blocked(&mut filler) == "1");
    filler.ask("SET k 1", &[], b"+OK\r\n");
    waiter.expect(b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n");
    assert_eq!(blocked(&mut filler), "1");
    drop(waiter);
    until("it is gone", || field(&filler.info("clients"), "connected_clients") == "1");
}

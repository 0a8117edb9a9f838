//! Tests of what a script may touch, and of scripts that run for long.

use std::{thread, time::Duration};

use node_protocol::resp::ArgsBuf;

use crate::serving::{
    execute::Flow,
    testing::{Client, lone_worker},
    worker::Worker,
};

impl Client<'_> {
    /// Runs a script. `rest` is what follows it in the request. Returns the reply on one line.
    fn eval(&mut self, script: &str, rest: &str) -> String {
        let (output, flow) = self.turn_of(&["EVAL", script].into_iter().chain(rest.split(' ')).collect::<ArgsBuf>());
        assert_eq!(flow, Flow::Next);
        String::from_utf8(output).unwrap().trim_end().replace("\r\n", " ")
    }
}

/// Adds one to a key, and to another one that KEYS does not name, but only if there is such an argument.
const STRAYS: &str = "if ARGV[1] then redis.call('INCR', ARGV[1]) end return redis.call('INCR', KEYS[1])";
/// The same in the other order.
const STRAYS_LATE: &str = "redis.call('INCR', KEYS[1]) return ARGV[1] and redis.call('INCR', ARGV[1])";

#[test]
fn script_that_touches_other_keys_after_many_runs_changes_each_once() {
    let worker = lone_worker();
    let mut client = Client::of(&worker);
    for script in [STRAYS, STRAYS_LATE] {
        client.raw("FLUSHALL");
        (0..3).for_each(|_| _ = client.eval(script, "1 a"));
        // The keys are in different stripes.
        client.eval(script, "1 a b");
        client.eval(script, "1 a c");
        client.gives(&[("MGET a b c", "*3 $1 5 $1 1 $1 1")]);
    }
}

#[test]
fn scripts_see_the_names_of_keys_in_their_database() {
    let worker = lone_worker();
    let mut client = Client::of(&worker);
    client.gives(&[("SELECT 3", "+OK")]);
    assert_eq!(client.eval("return {KEYS[1], redis.call('SET', KEYS[1], 3)}", "1 k"), "*2 $1 k +OK");
    assert_eq!(client.eval("redis.call('SELECT', 4) return redis.call('GET', 'k')", "0"), "$-1");
    client.gives(&[("GET k", "$1 3"), ("DBSIZE", ":1"), ("SELECT 0", "+OK"), ("GET k", "$-1")]);
}

#[test]
fn scripts_run_where_writes_are_refused_and_only_their_writes_fail() {
    let worker = lone_worker();
    let mut client = Client::of(&worker);
    client.gives(&[("SET k v", "+OK"), ("CONFIG SET region-read-only yes", "+OK")]);
    assert_eq!(client.eval("return redis.call('GET', KEYS[1])", "1 k"), "$1 v");
    assert!(client.eval("return redis.call('DEL', KEYS[1])", "1 k").starts_with("-READONLY This region only follows"));
    assert!(client.eval("#!lua\nreturn 1", "0").starts_with("-READONLY This region only follows"));
    client.gives(&[("GET k", "$1 v")]);
}

#[test]
fn transaction_runs_its_scripts_among_its_commands() {
    let worker = lone_worker();
    let mut client = Client::of(&worker);
    client.gives(&[("MULTI", "+OK"), ("SET a 1", "+QUEUED")]);
    assert_eq!(client.eval("return redis.call('INCRBY', KEYS[1], redis.call('DBSIZE'))", "1 a"), "+QUEUED");
    client.gives(&[("GET a", "+QUEUED"), ("EXEC", "*3 +OK :2 $1 2")]);
}

#[test]
fn databases_are_exchanged_only_where_no_other_region_is_linked() {
    let worker = lone_worker();
    let mut client = Client::of(&worker);
    client.gives(&[
        ("SET k 0", "+OK"),
        ("SWAPDB 0 1", "+OK"),
        ("GET k", "$-1"),
        ("SELECT 1", "+OK"),
        ("GET k", "$1 0"),
    ]);
    let other = node_cluster::Peer::new("eu-west", clock::RegionId::new(2).unwrap(), Vec::new());
    worker.server.regions.configure(vec![other]);
    let refusal = "-ERR SWAPDB is only possible on a single node without links to other regions";
    client.gives(&[("SWAPDB 0 1", refusal), ("GET k", "$1 0")]);
}

/// Runs a script on another worker of the same node until `test` has ended it, and returns the reply to it.
fn beside(script: &'static str, test: impl FnOnce(&mut Client<'_>)) -> String {
    let worker = lone_worker();
    let server = worker.server.clone();
    let running = thread::spawn(move || Client::of(&Worker::new(server, 1)).eval(script, "1 held"));
    while !worker.server.scripts.is_any_long() {
        thread::sleep(Duration::from_millis(1));
    }
    test(&mut Client::of(&worker));
    running.join().unwrap()
}

#[test]
fn endless_script_can_be_killed_and_its_keys_are_busy_until_then() {
    let reply = beside("while true do pcall(function() while true do end end) end", |client| {
        assert_eq!(client.turn("GET held").1, Flow::Wait);
        client.gives(&[("CONFIG SET busy-reply-threshold 0", "+OK")]);
        assert!(
            client.raw("GET held").starts_with("-BUSY Redis is busy running a script. You can only call SCRIPT KILL")
        );
        client.gives(&[("PING", "+PONG"), ("FUNCTION KILL", "-NOTBUSY No scripts in execution right now.")]);
        client.gives(&[("SCRIPT KILL", "+OK")]);
        while client.worker.server.scripts.is_any_long() {
            thread::sleep(Duration::from_millis(1));
        }
        client.gives(&[("GET held", "$-1"), ("SCRIPT KILL", "-NOTBUSY No scripts in execution right now.")]);
    });
    assert!(reply.starts_with('-') && reply.contains("killed by user"), "{reply}");
}

/// Lua that runs until a client has sent ECHO.
const UNTIL_ECHO: &str =
    "repeat for _ = 1, 1e5 do end until string.find(redis.call('INFO', 'commandstats'), 'cmdstat_echo')";

#[test]
fn script_that_has_written_runs_to_its_end_whatever_happens() {
    let rest = "for _ = 1, 1e6 do end return redis.call('INCR', KEYS[1])";
    let reply = beside(format!("redis.call('SET', KEYS[1], 1) {UNTIL_ECHO} {rest}").leak(), |client| {
        assert!(client.raw("SCRIPT KILL").starts_with("-UNKILLABLE Sorry the script already executed write commands"));
        client.worker.server.cluster.set_lease(Duration::ZERO);
        client.worker.server.stopping.cancel();
        client.gives(&[("ECHO x", "$1 x")]);
    });
    assert_eq!(reply, ":2");
}

#[test]
fn script_that_has_written_waits_for_a_key_that_a_waiting_command_has_locked() {
    let worker = lone_worker();
    let (server, store) = (&worker.server, &worker.server.store);
    let key_in = |stripe| {
        (0..).map(|n| format!("k{n}")).find(|key| store.stripe_of(store.address(key.as_bytes()).slot) == stripe)
    };
    let [low, middle, high] = [0, 1, 2].map(|stripe| key_in(stripe).unwrap());
    let script = "redis.call('INCR', KEYS[1]) for _, key in ipairs(ARGV) do redis.call('INCR', key) end return 1";
    let mut client = Client::of(&worker);
    assert_eq!(client.eval(script, &format!("1 {high}")), ":1");
    let in_use = store.lock(1);
    thread::scope(|scope| {
        let keys = format!("1 {high} {middle} {low}");
        let running = scope.spawn(move || Client::of(&Worker::new(server.clone(), 1)).eval(script, &keys));
        while !server.scripts.is_any_long() && !running.is_finished() {
            thread::sleep(Duration::from_millis(1));
        }
        // As a command does that began just before the script.
        let both = [low.as_bytes(), high.as_bytes()];
        let command = scope
            .spawn(move || _ = node_store::keyspace::Keyspace::new(store, server.clock.now()).hold(both.into_iter()));
        drop(in_use);
        assert_eq!(running.join().unwrap(), ":1");
        command.join().unwrap();
    });
    client.gives(&[(&format!("MGET {low} {middle} {high}"), "*3 $1 1 $1 1 $1 2")]);
}

#[test]
fn library_that_another_node_was_told_of_is_loaded_without_an_error() {
    let (one, other) = (lone_worker(), lone_worker());
    let code = "#!lua name=lib\nredis.register_function('f', function(keys) return redis.call('INCR', keys[1]) end)";
    let load = |client: &mut Client<'_>| {
        let (reply, _) = client.turn_of(&["FUNCTION", "LOAD", code].into_iter().collect());
        String::from_utf8(reply).unwrap()
    };
    let exists = "-ERR Library 'lib' already exists\r\n";
    let (mut client, mut late) = (Client::of(&one), Client::of(&other));
    assert_eq!((load(&mut client), load(&mut client)), ("$3\r\nlib\r\n".to_owned(), exists.to_owned()));
    other.server.functions.merge(&one.server.functions.texts_now());
    late.gives(&[("FCALL f 1 k", ":1"), ("fcall F 1 k", ":2")]);
    assert_eq!((load(&mut late), load(&mut late)), ("$3\r\nlib\r\n".to_owned(), exists.to_owned()));
    client.gives(&[("FUNCTION DELETE lib", "+OK"), ("FUNCTION DELETE lib", "-ERR Library not found")]);
    other.server.functions.merge(&one.server.functions.texts_now());
    late.gives(&[("FCALL f 1 k", "-ERR Function not found"), ("FUNCTION DELETE lib", "+OK")]);
    late.gives(&[("FUNCTION DELETE lib", "-ERR Library not found")]);
}

#[test]
fn no_command_waits_for_the_stripes_of_its_own_script_or_transaction() {
    let (begins, begun) = std::sync::mpsc::channel();
    let commands = thread::spawn(move || {
        let worker = lone_worker();
        for command in &node_protocol::command_table::TABLE {
            let words = command.name.split('|').chain(std::iter::repeat("1"));
            let request = words.take(command.arity.unsigned_abs().into()).collect::<Vec<_>>().join(" ");
            begins.send(request.clone()).unwrap();
            // Ends a CLIENT PAUSE.
            worker.server.pause.expire(Duration::MAX);
            let mut client = Client::of(&worker);
            client.eval("redis.call('DBSIZE') redis.pcall(unpack(ARGV))", &format!("0 {request}"));
            ["MULTI", "DBSIZE", &request, "EXEC"].into_iter().for_each(|request| _ = client.turn(request));
        }
    });
    let mut last = String::new();
    loop {
        match begun.recv_timeout(Duration::from_secs(60)) {
            Ok(request) => last = request,
            Err(std::sync::mpsc::RecvTimeoutError::Timeout) => panic!("{last} does not end"),
            Err(std::sync::mpsc::RecvTimeoutError::Disconnected) => return commands.join().unwrap(),
        }
    }
}

#[test]
fn error_that_a_script_passes_on_is_counted_once() {
    let worker = lone_worker();
    let mut client = Client::of(&worker);
    client.eval("return redis.call('SELECT', 99)", "0");
    client.eval("return redis.pcall('SELECT', 99)", "0");
    client.eval("#!lua flags=no-writes\nreturn redis.call('SET', 'a', 1)", "0");
    client.eval("redis.pcall('SELECT', 99) return redis.error_reply('OWN error')", "0");
    let info = client.raw("INFO errorstats commandstats");
    assert!(info.contains("errorstat_ERR:count=4\r") && info.contains("errorstat_OWN:count=1\r"), "{info}");
    let set = info.lines().find(|line| line.starts_with("cmdstat_set:calls=0,"));
    assert!(set.is_some_and(|line| line.contains("rejected_calls=1,")), "{info}");
}

#[test]
fn only_keys_that_a_script_reads_are_tracked() {
    let worker = lone_worker();
    let mut client = Client::of_resp3(&worker);
    client.gives(&[("CLIENT TRACKING ON", "+OK"), ("EVAL_RO return(redis.call('EXISTS',KEYS[1])) 3 a b c", ":0")]);
    assert!(client.raw("INFO stats").contains("tracking_total_keys:1\r"));
}

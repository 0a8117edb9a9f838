//! Tests of a node's memory use, as reported by the kernel for a separate process. They stay apart from the other
//! tests, whose load would change what they measure.

#[path = "program/raw.rs"]
mod raw;
#[path = "program/up.rs"]
mod up;

use std::{
    fs::{
        File, {self},
    },
    net::SocketAddr,
    process::{Child, Command},
    thread,
};

use raw::{Raw, field};
use up::until;

const MIB: usize = 1024 * 1024;
/// The memory that the configuration reference allows a process in addition to its limit.
const PROCESS_BYTES: usize = 64 * MIB;

/// A node as a separate process, which ends when this is dropped.
struct Process {
    child: Child,
    address: SocketAddr,
    _folder: tempfile::TempDir,
}

impl Process {
    fn start(memory: &str) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let [file, log] = ["node.toml", "log"].map(|name| folder.path().join(name));
        fs::write(&file, format!("[memory]\n{memory}")).unwrap();
        let mut child = Command::new(env!("CARGO_BIN_EXE_meridian"))
            .args(["node", "--admin", "off", "--workers", "2", "--listen", "127.0.0.1:0", "--config"])
            .arg(file)
            .stderr(File::create(&log).unwrap())
            .spawn()
            .unwrap();
        Self { address: up::address(&mut child, &log, "redis"), child, _folder: folder }
    }

    fn connect(&self) -> Raw {
        Raw::connect(self.address)
    }

    /// Returns the resident set size, in bytes.
    fn resident(&self) -> usize {
        self.bytes("VmRSS:")
    }

    /// Returns a size in the kernel's status of the process, in bytes.
    fn bytes(&self, name: &str) -> usize {
        let status = fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        line.trim().strip_suffix(" kB").unwrap().parse::<usize>().unwrap() * 1024
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A pseudo-random number generator (Marsaglia's xorshift) with a fixed sequence.
struct Numbers(u64);

impl Numbers {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 >> 8
    }

    /// Returns a number in this range. Each power of two is equally likely, so small numbers are as frequent as large
    /// ones.
    fn between(&mut self, least: usize, most: usize) -> usize {
        let share = (self.next() % 1_000_000) as f64 / 1_000_000.0;
        (least as f64 * (most as f64 / least as f64).powf(share)) as usize
    }
}

/// Writes entries with a total size of `bytes` and value sizes in this range. Keys with small numbers are more
/// frequent. Calls `look` after each pipeline.
fn write(client: &mut Raw, numbers: &mut Numbers, bytes: usize, sizes: (usize, usize), mut look: impl FnMut()) {
    const PIPELINE: usize = 64;
    /// The approximate overhead of an entry.
    const ENTRY: usize = 100;
    let (mut written, content) = (0, vec![b'x'; sizes.1]);
    while written < bytes {
        let mut requests = Vec::new();
        for _ in 0..PIPELINE {
            let (key, size) = (numbers.between(1, 1_000_000), numbers.between(sizes.0, sizes.1));
            requests.extend(format!("*3\r\n$3\r\nSET\r\n$8\r\n{key:08}\r\n${size}\r\n").into_bytes());
            requests.extend(&content[..size]);
            requests.extend(b"\r\n");
            written += size + ENTRY;
        }
        client.send(&requests);
        for reply in client.lines(PIPELINE) {
            assert!(reply == "+OK" || reply.starts_with("-OOM"), "{reply}");
        }
        look();
    }
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn the_resident_set_stays_near_the_limit_for_all_value_sizes() {
    const LIMIT: usize = 64 * MIB;
    for policy in ["allkeys-lru", "allkeys-random", "noeviction"] {
        let process = Process::start(&format!("maxmemory = \"64MiB\"\nmaxmemory_policy = \"{policy}\""));
        let (mut client, mut numbers) = (process.connect(), Numbers(7));
        let mut greatest = 0;
        for sizes in [(100, 10_000), (40, 20_000), (40, 200), (2_000, 3_000)] {
            write(&mut client, &mut numbers, 3 * LIMIT, sizes, || greatest = greatest.max(process.resident()));
        }
        println!("{policy}: at most {} MiB", greatest / MIB);
        assert!(greatest <= LIMIT + LIMIT / 10 + PROCESS_BYTES, "{policy}: {} MiB", greatest / MIB);
        let used: usize = field(&client.info("memory"), "used_memory").parse().unwrap();
        // The store also has to use most of the limit.
        assert!(used > LIMIT / 2 && used < greatest, "{policy}: {} MiB are in use", used / MIB);
    }
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn large_values_that_evict_small_ones_cause_no_peak() {
    const LIMIT: usize = 200 * MIB;
    let process = Process::start("maxmemory = \"200MiB\"\nmaxmemory_policy = \"allkeys-s3fifo\"");
    let mut client = process.connect();
    for size in [17_000, 2_000_000] {
        let value = vec![b'x'; size];
        (0..2 * LIMIT / size).for_each(|key| client.ask(&format!("SET {size}:{key}"), &[&value], b"+OK\r\n"));
    }
    let peak = process.bytes("VmHWM:");
    assert!(peak <= LIMIT + LIMIT / 10 + PROCESS_BYTES, "{} MiB", peak / MIB);
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn a_lowered_limit_returns_memory_and_keeps_most_of_what_fits() {
    const LIMIT: usize = 256 * MIB;
    let process = Process::start("log_records = 1024\nmaxmemory_policy = \"allkeys-random\"");
    let (mut client, mut numbers, content) = (process.connect(), Numbers(7), [b'x'; 6_000]);
    for batch in 0..1_600 {
        (0..100).for_each(|key| {
            client.request(&format!("SET {batch}:{key}"), &[&content[..numbers.between(2_000, 6_000)]])
        });
        client.expect("+OK\r\n".repeat(100).as_bytes());
    }
    client.ask("CONFIG SET maxmemory 256mb", &[], b"+OK\r\n");
    until("memory is returned", || process.resident() < LIMIT + PROCESS_BYTES);
    let kept: usize = field(&client.info("memory"), "used_memory_dataset").parse().unwrap();
    assert!(kept > LIMIT / 4 * 3, "{} MiB are left", kept / MIB);
}

#[test]
fn a_lowered_limit_returns_the_memory_of_large_values_and_no_write_evicts_them_all() {
    let process = Process::start("maxmemory_policy = \"allkeys-random\"");
    let (mut client, value) = (process.connect(), vec![b'x'; 100_000]);
    (0..3_000).for_each(|key| client.ask(&format!("SET {key}"), &[&value], b"+OK\r\n"));
    client.send(b"CONFIG SET maxmemory 50mb\r\nSET one more\r\nDBSIZE\r\n");
    let left: usize = client.lines(3)[2][1..].parse().unwrap();
    assert!(left > 1_000, "{left} keys are left");
    until("memory is returned", || process.resident() < 55 * MIB + PROCESS_BYTES);
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn one_value_that_is_named_many_times_takes_bounded_memory() {
    let process = Process::start("[limits]\nproto_max_bulk_len = \"2MiB\"\nclient_output_buffer_limit = \"64MiB\"");
    let mut client = process.connect();
    client.ask("SET k", &[&vec![b'x'; MIB]], b"+OK\r\n");
    for (word, command) in [("redis.call('GET', 'k')", "EXISTS"), ("'k'", "MGET")] {
        let script = format!(
            "local w, t = {word}, {{}} for i = 1, 7000 do t[i] = w end return redis.call('{command}', unpack(t))"
        );
        client.request("EVAL", &[script.as_bytes(), b"0"]);
        assert!(client.line().contains("memory"), "{command}");
    }
    for requests in
        [format!("MGET{}\r\n", " k".repeat(7_000)), format!("MULTI\r\n{}EXEC\r\n", "GET k\r\n".repeat(3_000))]
    {
        let mut greedy = process.connect();
        greedy.send(requests.as_bytes());
        greedy.read_to_end();
    }
    assert!(process.bytes("VmHWM:") < 1_024 * MIB, "{} MiB", process.bytes("VmHWM:") / MIB);
    until("memory is returned", || process.resident() < 2 * PROCESS_BYTES);
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn memory_of_lua_evicts_no_key() {
    let process = Process::start("maxmemory = \"64MiB\"\nmaxmemory_policy = \"allkeys-lru\"");
    let (mut client, value) = (process.connect(), vec![b'x'; 10_000]);
    (0..3_400).for_each(|key| client.ask(&format!("SET {key}"), &[&value], b"+OK\r\n"));
    let script = b"local t = {} for i = 1, 150000 do t[i] = ('x'):rep(1000) .. i end \
                   local began = os.clock() while os.clock() < began + 1 do end return 1";
    client.ask("EVAL", &[script, b"0"], b":1\r\n");
    client.ask("DBSIZE", &[], b":3400\r\n");
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn memory_is_returned_after_a_flush_without_further_writes() {
    let process = Process::start("log_records = 1024");
    let mut client = process.connect();
    client.ask("PING", &[], b"+PONG\r\n");
    let empty = process.resident();
    write(&mut client, &mut Numbers(7), 200 * MIB, (100, 1_000), || {});
    let full = process.resident();
    assert!(full > empty + 50 * MIB, "{} MiB of {} MiB", full / MIB, empty / MIB);
    client.ask("FLUSHALL", &[], b"+OK\r\n");
    until("memory is returned after a flush", || process.resident() < empty + (full - empty) / 3);
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn memory_of_deleted_entries_is_returned_despite_scattered_survivors() {
    const KEYS: usize = 400_000;
    let process = Process::start("log_records = 1024\ntombstone_budget = 0");
    let mut client = process.connect();
    let value = "x".repeat(300);
    let requests: String = (0..KEYS).map(|key| format!("SET {key} {value}\r\n")).collect();
    let mut sender = client.clone();
    let sending = thread::spawn(move || sender.send(requests.as_bytes()));
    (0..KEYS).for_each(|_| client.expect(b"+OK\r\n"));
    sending.join().unwrap();
    let full = process.resident();
    let deletes: String = (0..KEYS).filter(|key| key % 10 != 0).map(|key| format!("DEL {key}\r\n")).collect();
    let mut sender = client.clone();
    let sending = thread::spawn(move || sender.send(deletes.as_bytes()));
    (0..KEYS / 10 * 9).for_each(|_| client.expect(b":1\r\n"));
    sending.join().unwrap();
    client.ask("MEMORY PURGE", &[], b"+OK\r\n");
    until("memory of deleted entries is returned", || process.resident() < full / 2);
    for key in (0..KEYS).step_by(KEYS / 10) {
        assert_eq!(client.bulk(&format!("GET {key}")), value);
    }
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn only_clients_that_do_not_read_are_closed_when_replies_use_too_much_memory() {
    const VALUE: usize = MIB;
    let process = Process::start("maxmemory_clients = \"48MiB\"");
    let mut client = process.connect();
    client.ask("SET k", &[&vec![b'x'; VALUE]], b"+OK\r\n");
    let before = process.resident();
    let all = ["MGET", &"k ".repeat(40)].join(" ");
    // The replies to this client alone stay below the limit, and the client asks not to be closed.
    let mut spared = process.connect();
    spared.ask("CLIENT NO-EVICT ON", &[], b"+OK\r\n");
    spared.request(all.trim_end(), &[]);
    // Its buffer is complete before the others grow. Otherwise its unused end may lie on their resident pages.
    assert_eq!(spared.line(), "*40");
    let mut greedy: Vec<_> = (0..4).map(|_| process.connect()).collect();
    greedy.iter_mut().for_each(|client| client.request(all.trim_end(), &[]));
    until("the clients that do not read are closed", || field(&client.info("stats"), "evicted_clients") == "4");
    greedy.iter_mut().for_each(Raw::read_to_end);
    until("their memory is returned", || process.resident() < before + 64 * MIB);
    // A worker closes the socket before it stops counting the client.
    until("two clients are left", || field(&client.info("clients"), "connected_clients") == "2");
    for _ in 0..40 {
        assert_eq!(spared.line(), format!("${VALUE}"));
        spared.expect(&[&vec![b'x'; VALUE][..], b"\r\n"].concat());
    }
    spared.ask("PING", &[], b"+PONG\r\n");
    client.ask("CONFIG SET maxmemory-clients 0", &[], b"+OK\r\n");
    client.ask("CONFIG GET maxmemory-clients", &[], b"*2\r\n$17\r\nmaxmemory-clients\r\n$1\r\n0\r\n");
}

#[test]
fn large_values_take_little_more_than_their_size() {
    const VALUE: usize = 400_000;
    let process = Process::start("");
    let (mut client, value) = (process.connect(), vec![b'x'; VALUE]);
    let before = process.resident();
    (0..500).for_each(|key| client.ask(&format!("SET {key}"), &[&value], b"+OK\r\n"));
    let grown = process.resident() - before;
    assert!(grown < 500 * VALUE / 100 * 105, "{grown}");
}

//! Runs the script of a rate limiter many times, to count what a script costs besides its commands.
//!
//! ```text
//! cargo build --release -p meridian-script --example rate_limiter
//! for runs in 10000 20000; do valgrind --tool=callgrind target/release/examples/rate_limiter $runs; done
//! ```
//! The difference of the two totals is the cost of 10,000 runs. A second argument chooses another script of the list,
//! or after the last one a function of a library that does what the first script does.

use std::hint::black_box;

use node_protocol::resp::{Args, ArgsBuf, Protocol, Reply};
use script::{Host, Interpreter, Limits, LogLevel, Script};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const SCRIPTS: [&str; 7] = [
    "local n = redis.call('INCR', KEYS[1]) if n == 1 then redis.call('PEXPIRE', KEYS[1], ARGV[1]) end return n",
    "return 1",
    "return redis.call('INCR', KEYS[1])",
    "return redis.status_reply('OK')",
    "return {1, 2, 3, 'four'}",
    "return cjson.encode(cjson.decode(ARGV[2]))",
    "return string.match(ARGV[2], '\"name\":\"(%w+)\"')",
];

const LIBRARY: &str = "#!lua name=limits
redis.register_function('limit', function(keys, arguments)
    local n = redis.call('INCR', keys[1]) if n == 1 then redis.call('PEXPIRE', keys[1], arguments[1]) end return n
end)";

/// A host whose commands cost next to nothing.
struct Constant;

impl Host for Constant {
    fn call(&mut self, args: Args<'_>, _protocol: Protocol, reply: &mut Vec<u8>) {
        black_box(args);
        reply.extend_from_slice(b":1\r\n");
    }

    fn log(&mut self, _level: LogLevel, _message: &[u8]) {}

    fn is_killed(&mut self) -> bool {
        false
    }

    fn may_call(&mut self, _args: Args<'_>) -> Option<bool> {
        Some(true)
    }
}

fn main() {
    let mut arguments = std::env::args().skip(1).map(|argument| argument.parse::<usize>().expect("a number"));
    let (runs, number) = (arguments.next().unwrap_or(1), arguments.next().unwrap_or(0));
    let body = SCRIPTS.get(number).copied().unwrap_or_default();
    let script = Script::new(body.as_bytes()).expect("the script has no header");
    let mut interpreter = Interpreter::new(Limits::default(), 0);
    let library = interpreter.register(LIBRARY.as_bytes(), &mut Constant).expect("the library is valid");
    let keys: ArgsBuf = ["limit:{user:1234}"].into_iter().collect();
    let values = ["60000", r#"{"id":7,"name":"meridian","tags":["a","b"]}"#];
    let values: ArgsBuf = values.into_iter().take(1 + body.matches("ARGV[2]").count()).collect();
    let mut out = Vec::new();
    for _ in 0..runs {
        out.clear();
        let mut reply = Reply::new(&mut out, Protocol::Resp2);
        let (keys, values, host) = (keys.as_args(), values.as_args(), &mut Constant);
        let result = if number < SCRIPTS.len() {
            interpreter.run(&script, keys, values, host, &mut reply)
        } else {
            interpreter.call(&library, "limit", keys, values, host, &mut reply)
        };
        result.expect("the script runs");
    }
    println!("{}", out.escape_ascii());
}

//! Feeds arbitrary bytes to the libraries of Lua that are written in Rust.
//!
//! The bytes before the first zero are `ARGV[1]`, the rest is `ARGV[2]`, and all of them are `ARGV[3]`. A library may
//! raise an error. Each script returns 0 if the results contradict each other.

use std::cell::RefCell;

use node_protocol::resp::{Args, ArgsBuf, Protocol, Reply};
use script::{Host, Interpreter, Limits, LogLevel, Script};

const LIMITS: Limits = Limits { memory_bytes: 16 << 20 };
/// After this many checks a script is killed: a pattern may take exponential time.
const CHECKS_MAX: usize = 20;

thread_local! {
    /// One interpreter runs all inputs, as on a worker. Making it takes far longer than most of them.
    static INTERPRETER: RefCell<Interpreter> = RefCell::new(Interpreter::new(LIMITS, 0));
}

/// `cjson`: the second encoding of a document is as long as the first.
pub fn lua_cjson(bytes: &[u8]) {
    run(
        "local text = cjson.encode(cjson.decode(ARGV[3]))
         local ok, again = pcall(function() return cjson.encode(cjson.decode(text)) end)
         return ok and #again == #text and 1 or 0",
        bytes,
    );
}

/// `cmsgpack`: once tables that are too deep are gone, packing again changes no length.
pub fn lua_cmsgpack(bytes: &[u8]) {
    run(
        "local function again(packed) return cmsgpack.pack(cmsgpack.unpack(packed)) end
         pcall(cmsgpack.unpack_one, ARGV[2], #ARGV[1])
         pcall(cmsgpack.unpack_limit, ARGV[2], 2, #ARGV[1])
         local packed = again(again(ARGV[3]))
         return #again(packed) == #packed and 1 or 0",
        bytes,
    );
}

/// `struct`: a format of a fixed size unpacks that many bytes.
pub fn lua_struct(bytes: &[u8]) {
    run(
        "local values = {struct.unpack(ARGV[1], ARGV[2])}
         pcall(struct.pack, ARGV[1], unpack(values))
         return struct.size(ARGV[1]) == values[#values] - 1 and 1 or 0",
        bytes,
    );
}

/// Patterns: `find`, `match` and `gsub` agree on whether there is a match.
pub fn lua_patterns(bytes: &[u8]) {
    run(
        "local pattern, text = ARGV[1], ARGV[2]
         pcall(function() for _ in text:gmatch(pattern) do end end)
         pcall(string.gsub, text, pattern, text)
         local found, matched, _, count = text:find(pattern), text:match(pattern), text:gsub(pattern, '')
         return not found == not matched and not found == (count == 0) and 1 or 0",
        bytes,
    );
}

fn run(body: &str, bytes: &[u8]) {
    let mut halves = bytes.splitn(2, |byte| *byte == 0);
    let arguments: ArgsBuf =
        [halves.next().unwrap_or_default(), halves.next().unwrap_or_default(), bytes].into_iter().collect();
    let (script, keys, mut out) = (Script::new(body.as_bytes()).expect("it has no flags"), ArgsBuf::new(), Vec::new());
    let reply = &mut Reply::new(&mut out, Protocol::Resp2);
    let result = INTERPRETER.with_borrow_mut(|interpreter| {
        interpreter.check(&script).expect("it is Lua");
        interpreter.run(&script, keys.as_args(), arguments.as_args(), &mut Impatient(0), reply)
    });
    if result.is_ok() {
        assert_eq!(out, b":1\r\n", "{body}");
    }
}

/// A host without commands, and how often it was asked whether the script is killed.
struct Impatient(usize);

impl Host for Impatient {
    fn call(&mut self, _args: Args<'_>, _protocol: Protocol, _reply: &mut Vec<u8>) {}

    fn log(&mut self, _level: LogLevel, _message: &[u8]) {}

    fn is_killed(&mut self) -> bool {
        self.0 += 1;
        self.0 > CHECKS_MAX
    }

    fn may_call(&mut self, _args: Args<'_>) -> Option<bool> {
        None
    }
}

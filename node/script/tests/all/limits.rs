//! What a script cannot do: use more memory or time than it may, or leave something for the next one.

use node_protocol::resp::{Args, ArgsBuf, Protocol, Reply};
use script::{Host, Interpreter, Limits, LogLevel, Script, ScriptError};

use crate::host::Server;

/// The memory of a run in these tests.
const MEMORY_BYTES: usize = 8 << 20;

/// A host that ends each script after some checks.
struct Ending {
    checks_left: u32,
}

impl Host for Ending {
    fn call(&mut self, _args: Args<'_>, _protocol: Protocol, reply: &mut Vec<u8>) {
        reply.extend_from_slice(b"+OK\r\n");
    }

    fn log(&mut self, _level: LogLevel, _message: &[u8]) {}

    fn is_killed(&mut self) -> bool {
        self.checks_left = self.checks_left.saturating_sub(1);
        self.checks_left == 0
    }

    fn may_call(&mut self, _args: Args<'_>) -> Option<bool> {
        None
    }
}

struct Runner(Interpreter);

impl Runner {
    fn new() -> Self {
        Self(Interpreter::new(Limits { memory_bytes: MEMORY_BYTES }, 0))
    }

    fn run(&mut self, body: &str, checks: u32) -> Result<String, ScriptError> {
        let (script, none, mut out) = (Script::new(body.as_bytes())?, ArgsBuf::new(), Vec::new());
        let mut reply = Reply::new(&mut out, Protocol::Resp2);
        let mut host = Ending { checks_left: checks };
        self.0.run(&script, none.as_args(), none.as_args(), &mut host, &mut reply)?;
        Ok(out.escape_ascii().to_string())
    }

    /// Runs a script that has to fail with this text, and checks that the next one runs as ever.
    #[track_caller]
    fn fails(&mut self, body: &str, checks: u32, text: &str) {
        let error = self.run(body, checks).expect_err(body).to_string();
        assert!(error.contains(text), "{body}: {error}");
        assert_eq!(self.run("return string.rep('a', 3)", u32::MAX).as_deref(), Ok("$3\\r\\naaa\\r\\n"), "after {body}");
    }
}

#[test]
fn memory_is_bounded_however_it_is_used() {
    let mut runner = Runner::new();
    for body in [
        "local t = {} for i = 1, 1e9 do t[i] = i end",
        "local s = 'x' while true do s = s .. s end",
        "return string.rep('x', 1e9)",
        "return ('x'):rep(2^31 - 1)",
        "local s = ('x'):rep(2e6) return table.concat({s, s, s, s, s})",
        "local s = ('x'):rep(2e6) return {s, s, s, s, s}",
        "local s = ('x'):rep(2e6) return cjson.encode({s, s, s, s, s})",
        "local s = ('x'):rep(2e6) return cmsgpack.pack(s, s, s, s, s)",
        "local s = ('x'):rep(2e6) return struct.pack('sssss', s, s, s, s, s)",
        "return ('x'):rep(2e6):gsub('x', 'abcdef')",
        "return cjson.decode('[' .. ('[],'):rep(1e6) .. '1]')",
        "return cmsgpack.unpack('\\220\\255\\255' .. ('\\145\\1'):rep(65535 * 100):sub(1, 65535 * 50)) or \
         {cmsgpack.unpack('\\221\\0\\15\\255\\255' .. ('\\144'):rep(2^20 - 1))}",
        "local t = {} for i = 1, 40 do t = {t, t} end return t",
        "local t = {} for i = 1, 40 do t = {t, t} end return cjson.encode(t)",
        "local f, e = load(function() return 'xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx' end) error(e, 0)",
        "local t = {} for i = 1, 1e9 do t[i] = coroutine.create(function() end) end",
        "redis.log(redis.LOG_NOTICE, ('x'):rep(3e6), ('y'):rep(3e6), ('z'):rep(3e6))",
    ] {
        runner.fails(body, u32::MAX, "not enough memory");
    }
}

#[test]
fn garbage_does_not_count() {
    let body = "for i = 1, 2000 do local s = ('x'):rep(1e5 + i) end return 1";
    assert_eq!(Runner::new().run(body, u32::MAX).as_deref(), Ok(":1\\r\\n"));
}

#[test]
fn a_killed_script_ends_whatever_it_catches() {
    let mut runner = Runner::new();
    for body in [
        "while true do end",
        "while true do pcall(function() while true do end end) end",
        "while true do pcall(pcall, pcall, function() while true do end end) end",
        "while true do xpcall(function() while true do end end, function() while true do end end) end",
        "while true do coroutine.resume(coroutine.create(function() while true do end end)) end",
        "while true do pcall(coroutine.wrap(function() pcall(function() while true do end end) end)) end",
        "local function f() pcall(coroutine.wrap(function() while true do pcall(f) end end)) end f()",
        "return ('a'):rep(40):find(('a?'):rep(40) .. ('a'):rep(40) .. 'b')",
        "return ('a'):rep(1e5):match('.-.-.-.-b')",
        "while true do ('a'):gsub('a', function() while true do end end) end",
        "while true do pcall(string.gsub, 'a', 'a', function() while true do end end) end",
        "while true do pcall(string.find, ('a'):rep(1e5), '.-.-.-.-b') end",
        "return setmetatable({}, {__index = function(t, k) while true do end end}).x",
        "table.sort({3, 2, 1}, function() while true do end end)",
        "for a in ('x'):gmatch('x') do while true do end end",
        "load(function() while true do end end)",
        "local s = ('x'):rep(2e6) while true do local t = s .. 'y' end",
        "while true do cjson.encode(('x'):rep(1e6)) end",
    ] {
        runner.fails(body, 3, "ERR Script killed by user with SCRIPT KILL...");
    }
}

#[test]
fn a_script_is_killed_within_few_instructions_if_they_read_long_texts() {
    let mut runner = Runner::new();
    let texts = "local s = (' '):rep(1e6) .. '1' local t = s .. ' '";
    for work in ["local u = s .. ' '", "local u = s < t", "local u = s <= t", "local u = s + 1", "for i = s, 0 do end"]
    {
        // Too few instructions for a check, but a gigabyte to read.
        let body = format!("{texts} for _ = 1, 1000 do {work} end");
        runner.fails(&body, 2, "Script killed");
        runner.fails(&format!("coroutine.wrap(function() {body} end)()"), 2, "Script killed");
    }
}

#[test]
fn the_error_of_a_killed_script_tells_where_it_was() {
    let error = Runner::new().run("\nlocal function f()\n while true do end\n end f()", 3).expect_err("it is killed");
    let text = "ERR Script killed by user with SCRIPT KILL... script: 042a3243de78da6b1a8689581642c7f07c500781, \
                on @user_script:3.";
    assert_eq!(error.to_string(), text);
}

#[test]
fn deep_calls_and_values_are_errors_or_work() {
    let mut runner = Runner::new();
    runner.fails("local function f() return 1 + f() end return f()", u32::MAX, "stack overflow");
    runner.fails("local function f() return coroutine.wrap(f)() end return f()", u32::MAX, "C stack overflow");
    runner.fails("local function f() return 1 + coroutine.wrap(f)() end f()", u32::MAX, "C stack overflow");
    let nested = "local function f() return ('x'):gsub('x', f) end return f()";
    runner.fails(nested, u32::MAX, "stack overflow");
    let nested =
        "local t = setmetatable({}, {}) getmetatable(t).__index = function(t, k) return t[k + 1] end return t[1]";
    runner.fails(nested, u32::MAX, "stack overflow");
    runner.fails("local t = {} t[1] = t return cjson.encode(t)", u32::MAX, "excessive nesting");
    runner.fails("return {unpack({}, 1, 1e7)}", u32::MAX, "too many results to unpack");
    runner.fails("return cmsgpack.unpack(('\\145'):rep(1e5))", u32::MAX, "stack overflow");
    let deep = "local t = {} for i = 1, 5000 do t = {t} end return t";
    assert!(runner.run(deep, u32::MAX).is_ok_and(|reply| reply.ends_with("*1\\r\\n*0\\r\\n")));
    let deep = "cjson.encode_max_depth(1e5) local t = {} for i = 1, 3000 do t = {t} end return #cjson.encode(t)";
    assert_eq!(runner.run(deep, u32::MAX).as_deref(), Ok(":6002\\r\\n"));
    let deep = "cjson.decode_max_depth(1e5) return #cjson.decode(('['):rep(3000) .. (']'):rep(3000))";
    assert_eq!(runner.run(deep, u32::MAX).as_deref(), Ok(":1\\r\\n"));
    let text = "return ('a'):rep(1e5):find(('a?'):rep(1e5))";
    assert_eq!(runner.run(text, u32::MAX).as_deref(), Ok(":1\\r\\n"));
}

#[test]
fn nothing_of_a_script_is_visible_to_the_next_one() {
    let mut runner = Runner::new();
    for (first, next, reply) in [
        ("cjson.encode_max_depth(1)", "return cjson.encode({{{}}})", "$6\\r\\n[[{}]]\\r\\n"),
        ("redis.setresp(3)", "return true", ":1\\r\\n"),
        ("return pcall(table.insert, redis, 'x')", "return #redis", ":0\\r\\n"),
        ("return pcall(rawset, string, 'x', 1)", "return tostring(string.x)", "$3\\r\\nnil\\r\\n"),
        ("local t = getmetatable('').__index pcall(rawset, t, 'x', 1)", "return tostring(('').x)", "$3\\r\\nnil\\r\\n"),
        (
            "for k, v in pairs(_G) do pcall(function() _G[k] = 1 end) end",
            "return type(redis.call)",
            "$8\\r\\nfunction\\r\\n",
        ),
        (
            "for k, v in pairs(redis) do pcall(function() redis[k] = 1 end) end",
            "return type(redis.log)",
            "$8\\r\\nfunction\\r\\n",
        ),
        ("collectgarbage('stop')", "return collectgarbage('setpause')", ":200\\r\\n"),
        ("KEYS[1] = 'x' ARGV[1] = 'y'", "return {#KEYS, #ARGV}", "*2\\r\\n:0\\r\\n:0\\r\\n"),
        ("KEYS.x = 'x'", "return {tostring(KEYS.x), tostring(ARGV.x)}", "*2\\r\\n$3\\r\\nnil\\r\\n$3\\r\\nnil\\r\\n"),
    ] {
        runner.run(first, u32::MAX).unwrap_or_else(|error| panic!("{first}: {error}"));
        assert_eq!(runner.run(next, u32::MAX).as_deref(), Ok(reply), "{next} after {first}");
    }
}

#[test]
fn arguments_are_those_of_the_current_run() {
    let mut server = Server::new(Protocol::Resp2);
    let mut run = |words: &[&str]| {
        let request: ArgsBuf = words.iter().collect();
        server.execute(request.as_args()).expect("EVAL is known").escape_ascii().to_string()
    };
    for script in ["return {#KEYS, KEYS[2], #ARGV, ARGV[1]}", "local k, a = KEYS, ARGV return {#k, k[2], #a, a[1]}"] {
        assert_eq!(
            run(&["EVAL", script, "2", "a", "b", "c"]),
            "*4\\r\\n:2\\r\\n$1\\r\\nb\\r\\n:1\\r\\n$1\\r\\nc\\r\\n"
        );
        assert_eq!(run(&["EVAL", script, "1", "a"]), "*1\\r\\n:1\\r\\n");
        assert_eq!(run(&["EVAL", script, "0", &"x".repeat(100_000), "y"]), "*1\\r\\n:0\\r\\n");
        assert_eq!(run(&["EVAL", script, "2", "d", "e"]), "*3\\r\\n:2\\r\\n$1\\r\\ne\\r\\n:0\\r\\n");
    }
}

#[test]
#[should_panic(expected = "the host is broken")]
fn a_panic_of_the_host_passes_through() {
    struct Broken;
    impl Host for Broken {
        fn call(&mut self, _args: Args<'_>, _protocol: Protocol, _reply: &mut Vec<u8>) {
            panic!("the host is broken");
        }
        fn log(&mut self, _level: LogLevel, _message: &[u8]) {}
        fn is_killed(&mut self) -> bool {
            false
        }
        fn may_call(&mut self, _args: Args<'_>) -> Option<bool> {
            None
        }
    }
    let (none, mut out) = (ArgsBuf::new(), Vec::new());
    let script = Script::new(b"while true do pcall(redis.call, 'PING') end").expect("the script has no header");
    let mut reply = Reply::new(&mut out, Protocol::Resp2);
    let mut interpreter = Interpreter::new(Limits::default(), 0);
    let _ = interpreter.run(&script, none.as_args(), none.as_args(), &mut Broken, &mut reply);
}

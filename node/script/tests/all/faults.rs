//! The published faults of Lua 5.1 that `LUA.md` lists, and the memory that stays between runs.

use node_protocol::resp::{Args, ArgsBuf, Protocol, Reply};
use script::{Host, Interpreter, Library, Limits, LogLevel, Script};

const MIB: usize = 1 << 20;

struct NoCommands;

impl Host for NoCommands {
    fn call(&mut self, _args: Args<'_>, _protocol: Protocol, _reply: &mut Vec<u8>) {}

    fn log(&mut self, _level: LogLevel, _message: &[u8]) {}

    fn is_killed(&mut self) -> bool {
        false
    }

    fn may_call(&mut self, _args: Args<'_>) -> Option<bool> {
        None
    }
}

fn interpreter() -> Interpreter {
    Interpreter::new(Limits { memory_bytes: 16 * MIB }, 0)
}

/// Returns the reply of a script on one line, or its error.
fn run(interpreter: &mut Interpreter, body: &str) -> String {
    let (script, none, mut out) = (Script::new(body.as_bytes()).unwrap(), ArgsBuf::new(), Vec::new());
    let done = interpreter.run(
        &script,
        none.as_args(),
        none.as_args(),
        &mut NoCommands,
        &mut Reply::new(&mut out, Protocol::Resp2),
    );
    done.map_or_else(|error| error.to_string(), |()| String::from_utf8_lossy(&out).trim_end().replace("\r\n", " "))
}

fn call(interpreter: &mut Interpreter, library: &Library) -> String {
    let (none, mut out) = (ArgsBuf::new(), Vec::new());
    let reply = &mut Reply::new(&mut out, Protocol::Resp2);
    interpreter.call(library, "f", none.as_args(), none.as_args(), &mut NoCommands, reply).unwrap();
    String::from_utf8_lossy(&out).trim_end().to_owned()
}

#[test]
fn scripts_that_reach_published_faults_get_ordinary_results() {
    let parameters = (0..150).map(|number| format!("p{number}, ")).collect::<String>();
    let variadic =
        format!("local function f({parameters}...) return 1 end return coroutine.wrap(function() return f() end)()");
    let mut interpreter = interpreter();
    for (body, expected) in [
        (&*variadic, ":1"),
        ("return select(2, loadstring(string.dump(function() end)))", "unexpected symbol"),
        ("local code = string.dump(function() end) return select(2, load(function() return code end))", "unexpected symbol"),
        ("return struct.pack('>I2147483648', 1)", "overflow"),
        ("return {unpack({}, -2^31, 2^31 - 1)}", "too many results"),
        ("local t = {1} t[-2^31] = 7 return (unpack(t, -2^31, -2^31))", ":7"),
        ("return bit.tohex(65535, -2^31)", "0000FFFF"),
        ("getmetatable('').__index = {}", "readonly table"),
        ("return getfenv", "nonexistent global"),
        ("return setfenv", "nonexistent global"),
        ("return newproxy", "nonexistent global"),
        // Only the parser refers to the part of the name before its zero byte.
        (
            "local pieces = {'return function() ', 'error(\"x\") end'}
             local function read() collectgarbage() for i = 1, 99 do local s = 'gone-' .. i end return table.remove(pieces, 1) end
             return select(2, pcall(load(read, '=name-' .. 42 .. '\\0rest')()))",
            "name-42:1: x",
        ),
    ] {
        let reply = run(&mut interpreter, body);
        assert!(reply.contains(expected), "{body}: {reply}");
    }
}

#[test]
fn every_byte_of_a_long_string_counts_for_its_hash() {
    // With one hash for all, a table would list its keys in the order of their arrival, or the reverse.
    let body = "local t, turns, last = {}, 0, 0
                for i = 1, 200 do t[('x'):rep(3000) .. string.char(i) .. 'x'] = i end
                for _, i in pairs(t) do if math.abs(i - last) > 1 then turns = turns + 1 end last = i end
                return turns > 100";
    assert_eq!(run(&mut interpreter(), body), ":1");
}

#[test]
fn errors_at_the_memory_limit_do_not_end_the_process() {
    let fill = "local list pcall(function() while true do list = {list} end end)
                pcall(function() while true do list = function() return list end end end)";
    for (before, at_limit) in [
        (
            "local co co = coroutine.create(function(f) f() return coroutine.resume(co) end)",
            "coroutine.resume(co, fill)",
        ),
        ("local function fail() error() end", "fill() xpcall(fail, fail)"),
        ("local function deep() return coroutine.resume(coroutine.create(deep)) end", "fill() pcall(deep)"),
    ] {
        let mut interpreter = interpreter();
        let reply = run(
            &mut interpreter,
            &format!("local kept local function fill() {fill} kept = list end {before} {at_limit} return 1"),
        );
        assert!(reply == ":1" || reply.contains("not enough memory"), "{at_limit}: {reply}");
        assert_eq!(run(&mut interpreter, "return 2"), ":2");
    }
}

#[test]
fn garbage_is_collected_before_the_limit_refuses_memory() {
    let live = "local t = {} for i = 1, 110 do t[i] = ('x'):rep(1e5) .. i end";
    for garbage in ["t[1] .. i", "t[1]:rep(10) .. i", "cjson.encode({t[1], t[2], i})", "{{i}, {}, {}}"] {
        let body = format!("{live} for i = 1, 500 do local s = {garbage} end return #t");
        assert_eq!(run(&mut interpreter(), &body), ":110", "{garbage}");
    }
}

#[test]
fn local_variables_of_functions_are_bounded_and_go_with_their_library() {
    let code = b"#!lua name=l\nlocal kept = {}
                 redis.register_function('f', function() kept[#kept + 1] = ('x'):rep(2^20) .. #kept return #kept end)";
    let mut interpreter = interpreter();
    let library = interpreter.register(code, &mut NoCommands).unwrap();
    assert_eq!([(); 2].map(|()| call(&mut interpreter, &library)), [":1", ":2"]);
    interpreter.keep_libraries([&library]);
    assert_eq!(call(&mut interpreter, &library), ":3");
    for _ in 0..50 {
        call(&mut interpreter, &library);
        assert!(interpreter.memory_used() <= 6 * MIB);
    }
    (0..2).for_each(|_| _ = call(&mut interpreter, &library));
    interpreter.keep_libraries([]);
    assert!(interpreter.memory_used() < MIB);
}

#[test]
fn random_numbers_differ_between_runs_and_interpreters_whatever_was_seeded() {
    let draw = |interpreter: &mut Interpreter| {
        run(interpreter, "math.randomseed(1)");
        run(interpreter, "return math.random(1e9)")
    };
    let mut interpreters = [1, 1_000].map(|entropy| Interpreter::new(Limits::default(), entropy));
    let drawn: std::collections::BTreeSet<_> = (0..200).map(|turn| draw(&mut interpreters[turn % 2])).collect();
    assert_eq!(drawn.len(), 200);
}

#[test]
fn empty_arrays_of_json_stay_arrays_on_request() {
    let body = "return cjson.encode(cjson.decode('{\"a\":[[],{}]}'))";
    assert_eq!(run(&mut interpreter(), body), "$13 {\"a\":[{},{}]}");
    assert_eq!(
        run(&mut interpreter(), &format!("cjson.decode_array_with_array_mt(true) {body}")),
        "$13 {\"a\":[[],{}]}"
    );
}

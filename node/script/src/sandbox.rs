//! What scripts find in Lua: the globals, and read-only tables.
//!
//! Redis has changed Lua so that a table can be read-only. In an unchanged Lua, a table that scripts must not change is
//! an empty one, its *front*. Its metatable leads reads to the real table, which scripts never get, and writes to an
//! error. The functions of Lua that look past metatables are replaced by ones that know fronts ([`base`]).
//!
//! Scripts that cannot change a table get the real ones, which is faster ([`analysis`](crate::analysis)).
//!
//! There are three sets of globals: for scripts, for functions of libraries, and for the text of a library while it is
//! loaded. The first two share the tables of Lua's libraries.

use std::borrow::Cow;

use crate::{
    base,
    host::LogLevel,
    libraries::{bit, cjson, cmsgpack, string, structs, table},
    lua::{Library, Original, Raise, Stack, Value},
    random, redis, registration,
};

/// Redis's text for an attempt to change a read-only table.
pub(crate) const READ_ONLY: &str = "Attempt to modify a readonly table";

/// The functions and constants that Lua's base library has and scripts keep.
const BASE: [&str; 22] = [
    "_VERSION",
    "assert",
    "collectgarbage",
    "error",
    "gcinfo",
    "getmetatable",
    "ipairs",
    "load",
    "loadstring",
    "next",
    "pairs",
    "pcall",
    "rawequal",
    "rawget",
    "rawset",
    "select",
    "setmetatable",
    "tonumber",
    "tostring",
    "type",
    "unpack",
    "xpcall",
];
/// The tables of functions.
const LIBRARIES: [&str; 9] = ["bit", "cjson", "cmsgpack", "coroutine", "math", "os", "string", "struct", "table"];

/// The sets of globals, as slots on the stack.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Globals {
    /// The globals of scripts, as they see them.
    pub(crate) scripts: i32,
    /// The table behind them, which gets KEYS and ARGV.
    pub(crate) scripts_real: i32,
    /// The same globals with the real tables, for scripts that only [read](crate::analysis) them.
    pub(crate) scripts_direct: i32,
    /// The globals of functions, as they see them.
    pub(crate) functions: i32,
    pub(crate) functions_real: i32,
    /// The metatable that leads functions to their globals. While a library is loaded, it leads to other ones.
    pub(crate) functions_link: i32,
    /// The globals of a library while it is loaded.
    pub(crate) loading: i32,
    /// A table whose first item gets the callbacks that a library registers.
    pub(crate) callbacks: i32,
}

/// Creates the globals in a new state and leaves them on the stack. `on_error` is the slot of the function that adds to
/// an error where it happened.
pub(crate) fn open(stack: &mut Stack<'_>, on_error: i32) -> Globals {
    let all = open_libraries(stack);

    let scripts_real = copy_globals(stack, all);
    push_redis(stack);
    stack.set_function("breakpoint", redis::breakpoint);
    stack.set_function("debug", redis::debug);
    stack.set_function("replicate_commands", redis::replicate_commands);
    push_front(stack);
    set_redis(stack, scripts_real);
    stack.push_copy(on_error);
    stack.set_field(scripts_real, "__redis__err__handler");
    let (scripts, _) = push_globals_front(stack, scripts_real);

    let scripts_direct = push_direct(stack, scripts_real);

    let functions_real = copy_globals(stack, all);
    push_redis(stack);
    push_front(stack);
    set_redis(stack, functions_real);
    let (functions, functions_link) = push_globals_front(stack, functions_real);

    stack.push_table(0);
    let callbacks = stack.top();
    stack.push_table(0);
    let loading = stack.top();
    stack.push_table(0);
    push_log(stack);
    stack.push_copy(callbacks);
    stack.push_function(registration::register_function, 1);
    stack.set_field(stack.top() - 1, "register_function");
    refuse_missing(stack);
    push_front(stack);
    set_redis(stack, loading);
    refuse_missing(stack);
    Globals { scripts, scripts_real, scripts_direct, functions, functions_real, functions_link, loading, callbacks }
}

/// Pushes a table with everything that Lua and our libraries have, with fronts in place of the tables of libraries.
fn open_libraries(stack: &mut Stack<'_>) -> i32 {
    stack.push_table(0);
    let all = stack.top();
    stack.push_copy(all);
    stack.set_globals();
    for library in [Library::Base, Library::Math, Library::Os, Library::String, Library::Table] {
        stack.open(library);
    }
    base::open(stack, all);
    change(stack, all, "coroutine", |stack| {
        for (name, original) in [("resume", Original::Resume), ("wrap", Original::Wrap)] {
            stack.push_field(stack.top(), name);
            stack.surround(original);
            stack.set_field(stack.top() - 1, name);
        }
    });
    change(stack, all, "math", |stack| {
        stack.set_function("random", random::random);
        stack.set_function("randomseed", random::randomseed);
    });
    change(stack, all, "string", string::open);
    change(stack, all, "table", table::open);
    // Of `os` scripts get the clock and nothing else.
    stack.push_field(all, "os");
    stack.push_field(stack.top(), "clock");
    stack.push_table(0);
    stack.insert(stack.top() - 1);
    stack.set_field(stack.top() - 1, "clock");
    stack.set_field(all, "os");
    stack.pop();
    for (name, open) in [
        ("bit", bit::open as fn(&mut Stack<'_>)),
        ("cjson", cjson::open),
        ("cmsgpack", cmsgpack::open),
        ("struct", structs::open),
    ] {
        open(stack);
        stack.set_field(all, name);
    }
    for name in LIBRARIES {
        stack.push_field(all, name);
        push_front(stack);
        stack.set_field(all, name);
    }
    base::protect_strings(stack, all);
    all
}

/// Pushes a copy of the globals of scripts with the real tables in place of their fronts.
fn push_direct(stack: &mut Stack<'_>, globals: i32) -> i32 {
    stack.push_table(0);
    let direct = stack.top();
    for name in BASE.iter().chain(&LIBRARIES).chain(&["redis", "server"]) {
        stack.push_field(globals, name);
        if stack.push_real_table(stack.top()) {
            stack.replace(stack.top() - 1);
        }
        stack.set_field(direct, name);
    }
    for name in ["_G", "__redis__err__handler"] {
        stack.push_field(globals, name);
        stack.set_field(direct, name);
    }
    refuse_missing(stack);
    direct
}

/// Calls a function that changes a library of Lua, whose table is then at the top of the stack.
fn change(stack: &mut Stack<'_>, all: i32, library: &str, change: impl FnOnce(&mut Stack<'_>)) {
    stack.push_field(all, library);
    change(stack);
    stack.pop();
}

/// Pushes a table with what all scripts and functions have.
fn copy_globals(stack: &mut Stack<'_>, all: i32) -> i32 {
    stack.push_table(0);
    let globals = stack.top();
    for name in BASE.iter().chain(&LIBRARIES) {
        stack.push_field(all, name);
        stack.set_field(globals, name);
    }
    refuse_missing(stack);
    globals
}

/// Pushes the front of a table of globals and its metatable. The globals contain their front as `_G`.
fn push_globals_front(stack: &mut Stack<'_>, real: i32) -> (i32, i32) {
    stack.push_copy(real);
    push_front(stack);
    let front = stack.top();
    stack.push_copy(front);
    stack.set_field(real, "_G");
    stack.push_metatable(front);
    (front, stack.top())
}

/// Replaces the table at the top of the stack by its front.
pub(crate) fn push_front(stack: &mut Stack<'_>) {
    let real = stack.top();
    stack.push_table(0);
    let metatable = stack.top();
    stack.push_copy(real);
    stack.set_field(metatable, "__index");
    stack.push_function(refuse_change, 0);
    stack.set_field(metatable, "__newindex");
    stack.push_copy(real);
    stack.set_real_table(metatable);
    stack.push_table(0);
    stack.replace(real);
    stack.set_metatable(real);
}

/// Makes it an error to read what the table at the top of the stack does not have.
fn refuse_missing(stack: &mut Stack<'_>) {
    stack.push_table(0);
    stack.push_function(missing, 0);
    stack.set_field(stack.top() - 1, "__index");
    stack.set_metatable(stack.top() - 1);
}

fn refuse_change(_stack: &mut Stack<'_>) -> Result<i32, Raise> {
    Err(Raise::text(READ_ONLY))
}

fn missing(stack: &mut Stack<'_>) -> Result<i32, Raise> {
    let name = stack.text(2).map_err(|_| Raise::text("the name of a global variable must be a string or number"))?;
    let text = [b"Script attempted to access nonexistent global variable '", redis::until_zero(name), b"'"].concat();
    Err(Raise::Text(Cow::Owned(text)))
}

/// Moves the table at the top of the stack into a table of globals, as `redis` and under Valkey's name for it.
fn set_redis(stack: &mut Stack<'_>, globals: i32) {
    stack.push_copy(stack.top());
    stack.set_field(globals, "redis");
    stack.set_field(globals, "server");
}

/// Pushes the table `redis` that scripts and functions have.
fn push_redis(stack: &mut Stack<'_>) {
    stack.push_table(0);
    push_log(stack);
    stack.set_function("acl_check_cmd", redis::acl_check_cmd);
    stack.set_function("call", redis::call);
    stack.set_function("error_reply", redis::error_reply);
    stack.set_function("pcall", redis::pcall);
    stack.set_function("set_repl", redis::set_repl);
    stack.set_function("setresp", redis::setresp);
    stack.set_function("sha1hex", redis::sha1hex);
    stack.set_function("status_reply", redis::status_reply);
    for (name, flags) in
        [("REPL_NONE", 0), ("REPL_AOF", 1), ("REPL_SLAVE", 2), ("REPL_REPLICA", 2), ("REPL_ALL", redis::REPLICATE_ALL)]
    {
        stack.push_number(flags.into());
        stack.set_field(stack.top() - 1, name);
    }
}

/// Adds to the table at the top of the stack what libraries have already while they are loaded.
fn push_log(stack: &mut Stack<'_>) {
    let table = stack.top();
    stack.set_function("log", redis::log);
    for (name, level) in ["LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"].iter().zip(LogLevel::ALL) {
        stack.push_number(f64::from(level as u8));
        stack.set_field(table, name);
    }
    stack.push_text(redis::VERSION.as_bytes());
    stack.set_field(table, "REDIS_VERSION");
    stack.push_number(redis::VERSION_NUMBER.into());
    stack.set_field(table, "REDIS_VERSION_NUM");
    debug_assert_eq!(stack.value(table), Value::Table);
}

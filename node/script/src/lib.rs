//! The Lua interpreter behind EVAL, EVALSHA, SCRIPT, FUNCTION and FCALL.
//!
//! Scripts find what Redis 7.0 offers them: Lua 5.1, the table `redis`, and the libraries `cjson`, `cmsgpack`, `struct`
//! and `bit`. Replies and errors are those of Redis, byte for byte, with these differences:
//!
//! * Nothing that one script does is visible to another. So `math.randomseed` and the settings of `cjson` last
//!   for one run.
//! * `os.clock`, the name `server` and `cjson.decode_array_with_array_mt` exist, as in later versions of Redis and
//!   Valkey.
//! * Doubles have the fewest digits that identify them, as everywhere in Meridian.
//! * What makes Redis crash or hang is an error here, for example `error({})`.
//!
//! This crate neither executes commands nor keeps the list of scripts: a [`Host`] does the first, and
//! [`Script`] and [`Library`] are values that can be kept and shared. Each worker thread has an [`Interpreter`] of its
//! own.
//!
//! # What is bounded
//! * **Memory**: [`Limits::memory_bytes`] for Lua and for what functions build outside of it, such as JSON.
//!   Compiled code and the local variables of libraries may keep a quarter of that between runs.
//! * **Time**: the host is asked regularly whether the script has to end, also during searches with patterns and while
//!   long texts are copied. Other functions need no more time than it takes to go once through the memory of the
//!   script.
//! * **Depth**: values, patterns and JSON need no stack of the thread, however deep they are. Calls may nest as in
//!   Redis, and coroutines as far as the stack allows. A run needs less than 1 MiB of it.

mod analysis;
mod base;
mod compiled;
mod error;
mod failure;
mod header;
mod host;
mod interpreter;
mod libraries;
mod library;
pub mod limits;
mod lua;
mod number;
mod random;
mod redis;
mod registration;
mod reply;
mod sandbox;
mod script;
mod session;

pub use error::ScriptError;
pub use host::{Host, LogLevel};
pub use interpreter::Interpreter;
pub use library::{Function, Library};
pub use limits::Limits;
pub use lua::memory_in_use;
pub use script::{Script, ScriptFlags};

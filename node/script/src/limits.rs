//! What a script may use, and what happens beyond it.

use std::time::Duration;

/// The limits of an [`Interpreter`](crate::Interpreter).
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The memory of the interpreter, in bytes; at most [`MEMORY_BYTES_MAX`]. Policy: garbage is collected, and then
    /// the script gets the error `not enough memory`.
    pub memory_bytes: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self { memory_bytes: 256 << 20 }
    }
}

/// The greatest value of [`Limits::memory_bytes`]. Below it no table of Lua reaches the size that Lua refuses.
pub const MEMORY_BYTES_MAX: usize = 1 << 30;
/// How many instructions of Lua run between two calls of [`Host::is_killed`](crate::Host::is_killed).
pub const INSTRUCTIONS_PER_CHECK: u32 = 20_000;
/// Texts up to this length do not count towards the next such call, in bytes: the instructions that they need do.
pub(crate) const SHORT_BYTES_MAX: usize = 4 << 10;
/// How long the text of a library may run while it is loaded. Policy: the library is refused.
pub const LOAD_MAX: Duration = Duration::from_millis(500);
/// The number of scripts, and of libraries, that an interpreter keeps compiled. Policy: all are dropped, and compiled
/// again when they are next used.
pub const COMPILED_MAX: usize = 2_000;
/// The length of the texts that an interpreter keeps compiled, in bytes. Policy: as for [`COMPILED_MAX`].
pub const COMPILED_BYTES_MAX: usize = 16 << 20;
/// What stays between runs may take the memory of the interpreter divided by this. Policy: all code is dropped and
/// loaded again, so the local variables of libraries start anew.
pub(crate) const KEPT_SHARE: usize = 4;
/// The number of independent configurations that a script may create with `cjson.new`. Policy: an error.
pub(crate) const JSON_CONFIGURATIONS_MAX: usize = 10_000;
/// Buffers that grew beyond this size are released after the run, in bytes.
pub(crate) const BUFFER_BYTES_KEPT: usize = 64 << 10;
/// After a run that added more than this to the memory of Lua, the garbage is collected at once, in bytes.
pub(crate) const GARBAGE_BYTES_KEPT: usize = 4 << 20;

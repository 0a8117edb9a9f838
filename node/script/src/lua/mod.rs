//! Lua, as the rest of the crate sees it: a state, a stack of values, and a walk through a value.
//!
//! Lua's C interface reports errors with `longjmp`, which skips every frame up to the last protected call. These files
//! turn that into ordinary results, at a fraction of the cost of a protected call for each operation. The only unsafe
//! code of the crate is here. It rests on these rules:
//!
//! * **While Rust code runs, no operation of Lua fails.** Lua's operations can fail for want of memory, through a
//!   metamethod, or for a key that no table takes. So the allocator refuses nothing while Rust code runs ([`state`]),
//!   [`Stack`] has only operations that call no metamethod, and it checks keys and indexes itself. There are no
//!   finalizers in this Lua: scripts cannot create userdata.
//! * **While Lua code runs, no Rust value with a destructor is in a frame that an error can skip.** Rust enters Lua
//!   only through protected calls. Lua enters Rust through one function, which ends the Rust code before it raises the
//!   error.
//! * **No panic crosses C.** It is caught where Lua enters Rust, ends the script, and continues after the run.
//!
//! SAFETY comments that say *slots* mean: the `top` of a [`Stack`] is Lua's own, at most `room`, for which Lua has
//! space, and the method has checked the slots that it uses against it.

mod calls;
mod originals;
mod raise;
mod stack;
mod state;
mod tables;
mod walk;

pub use self::state::memory_in_use;
pub(crate) use self::{
    calls::Position,
    originals::{Library, Original},
    raise::Raise,
    stack::{Stack, Value},
    state::{Context, State},
    walk::{Step, Visit, Walk},
};

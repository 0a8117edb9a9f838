//! The Lua state: its memory, the way from Lua into Rust, and the end of a script by force.
//!
//! The allocator counts the bytes that Lua uses. While Lua code runs, it refuses what exceeds the limit, and Lua
//! reports `not enough memory`. While Rust code runs, it refuses nothing, and the code has to check the limit where
//! it allocates in a loop ([`Stack::check_memory`]).

#![allow(unsafe_code, reason = "Lua is a C library; the rules are in the header of the module `lua`")]

use std::{
    alloc::{self, Layout},
    any::Any,
    cell::Cell,
    ffi::c_void,
    mem,
    panic::{self, AssertUnwindSafe},
    ptr::{self, NonNull},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

use mlua_sys::{
    LUA_MASKCOUNT, LUA_MINSTACK, lua_Alloc, lua_Debug, lua_State, lua_checkstack, lua_close, lua_error, lua_getallocf,
    lua_gethookcount, lua_newstate, lua_sethook, lua_tolstring, luaL_argerror,
};

use super::{raise::Raise, stack::Stack};
use crate::{
    host::Host,
    limits::{INSTRUCTIONS_PER_CHECK, SHORT_BYTES_MAX},
    session::Session,
};

/// After how many bytes that were allocated, read or written the host is asked whether the script has to end, whatever
/// the number of instructions. A script that appends to a long text copies it with each instruction.
const BYTES_PER_CHECK: usize = 64 << 20;
/// The alignment of Lua's objects: that of pointers and doubles.
const ALIGNMENT: usize = 8;
/// The step in which a state adds its memory to [`ALL_BYTES`], so that threads rarely share that line.
const COUNTED_STEP_BYTES: usize = 64 << 10;

static ALL_BYTES: AtomicUsize = AtomicUsize::new(0);

unsafe extern "C-unwind" {
    /// Makes the collector keep the memory under a ceiling, and sets the second allocator and the counter of work.
    /// `build.rs` adds it to Lua.
    fn lua_setlimits(lua: *mut lua_State, ceiling: usize, insist: lua_Alloc, count: Count);
}

/// A function that Lua calls before it reads a long text, with the length in bytes.
type Count = unsafe extern "C" fn(*mut lua_State, usize);

/// A Lua state of one thread.
pub(crate) struct State {
    lua: NonNull<lua_State>,
    /// From `Box::into_raw`: the allocator and the functions reach it through Lua.
    context: NonNull<Context>,
}

/// What belongs to a Lua state besides Lua's own data.
pub(crate) struct Context {
    memory: Memory,
    /// The main thread of Lua. A coroutine has another state.
    main: Cell<*mut lua_State>,
    /// The host of the current run, while no function uses it.
    host: Cell<Option<NonNull<dyn Host>>>,
    /// Set when the script has to end: from then on every instruction of Lua is an error.
    ended: Cell<bool>,
    /// A panic in a function that Lua called.
    panic: Cell<Option<Box<dyn Any + Send>>>,
    /// An address in the stack of the thread where the run began.
    stack_start: Cell<usize>,
    /// The data of our functions.
    pub(crate) session: Session,
}

#[derive(Default)]
struct Memory {
    used: Cell<usize>,
    limit: usize,
    /// Whether an allocation beyond the limit is refused.
    strict: Cell<bool>,
    /// The number of bytes that were allocated, read or written since the host was asked.
    since_check: Cell<usize>,
}

impl Memory {
    #[inline]
    fn set_used(&self, used: usize) {
        let [before, after] = [self.used.replace(used), used].map(|bytes| bytes & !(COUNTED_STEP_BYTES - 1));
        if before != after {
            ALL_BYTES.fetch_add(after.wrapping_sub(before), Relaxed);
        }
    }
}

/// Returns the memory that all interpreters of the process use, in bytes, also while they run. Each is rounded down to
/// 64 KiB.
pub fn memory_in_use() -> usize {
    ALL_BYTES.load(Relaxed)
}

impl State {
    /// Creates a state that may use this much memory.
    pub(crate) fn new(memory_bytes: usize, session: Session) -> Self {
        let context = NonNull::from(Box::leak(Box::new(Context {
            memory: Memory { limit: memory_bytes, ..Memory::default() },
            main: Cell::new(ptr::null_mut()),
            host: Cell::new(None),
            ended: Cell::new(false),
            panic: Cell::new(None),
            stack_start: Cell::new(0),
            session,
        })));
        // SAFETY: the context lives until `drop`, after Lua has released its last block. The allocator refuses nothing,
        // so there is a state.
        let lua = unsafe { lua_newstate(allocate, context.as_ptr().cast()) };
        let lua = NonNull::new(lua).expect("the allocator does not refuse the memory of a new state");
        // SAFETY: both allocators take the same context, and manage the same blocks.
        unsafe { lua_setlimits(lua.as_ptr(), memory_bytes, insist, count) };
        let state = Self { lua, context };
        state.context().main.set(lua.as_ptr());
        state.watch();
        state
    }

    fn context(&self) -> &Context {
        // SAFETY: it is released only in `drop`, and no mutable reference exists.
        unsafe { self.context.as_ref() }
    }

    /// Returns the stack of the main thread. Values that stay on it are there the next time.
    pub(crate) fn stack(&mut self) -> Stack<'_> {
        let lua = self.lua.as_ptr();
        // SAFETY: no Lua code runs, since that would need the mutable reference, too. Outside of functions Lua does not
        // provide the slots by itself.
        unsafe {
            lua_checkstack(lua, LUA_MINSTACK);
            Stack::new(lua, self.context())
        }
    }

    /// Runs `body` for a host.
    ///
    /// # Panics
    /// If the host or a function has panicked, with the same panic.
    pub(crate) fn run<R>(&mut self, host: &mut dyn Host, body: impl FnOnce(&mut Stack<'_>) -> R) -> R {
        // SAFETY: only the lifetime changes, and `Lent` removes the pointer before the reference ends.
        let host = unsafe { mem::transmute::<NonNull<dyn Host + '_>, NonNull<dyn Host>>(NonNull::from(host)) };
        // SAFETY: as in `context`. The stack does not change which context there is.
        let context = unsafe { &*self.context.as_ptr() };
        context.host.set(Some(host));
        context.stack_start.set(stack_address());
        let lent = Lent(context);
        let result = body(&mut self.stack());
        drop(lent);
        if context.ended.take() {
            self.watch();
        }
        if let Some(panic) = context.panic.take() {
            panic::resume_unwind(panic);
        }
        result
    }

    /// Makes Lua call [`watch`] regularly.
    fn watch(&self) {
        // SAFETY: the hook of a thread may be changed at any time.
        unsafe { lua_sethook(self.lua.as_ptr(), Some(watch), LUA_MASKCOUNT, INSTRUCTIONS_PER_CHECK as i32) };
    }
}

impl Drop for State {
    fn drop(&mut self) {
        // SAFETY: no Lua code runs. Lua releases all its memory first, and then nothing refers to the context.
        unsafe {
            lua_close(self.lua.as_ptr());
            drop(Box::from_raw(self.context.as_ptr()));
        }
    }
}

/// Ends the use of the host, also after a panic.
struct Lent<'a>(&'a Context);

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        self.0.host.set(None);
    }
}

impl Context {
    /// Returns the context of a Lua state.
    ///
    /// # Safety
    /// The state must come from [`State::new`], or be a coroutine of such a state, and must outlive `'a`.
    unsafe fn of<'a>(lua: *mut lua_State) -> &'a Self {
        let mut context = ptr::null_mut();
        // SAFETY: as the caller ensures; the argument of the allocator is a context.
        unsafe {
            lua_getallocf(lua, &mut context);
            &*context.cast::<Self>()
        }
    }

    /// Calls the host of the run. `None` if there is no run, or if the host has panicked.
    pub(crate) fn with_host<R>(&self, call: impl FnOnce(&mut dyn Host) -> R) -> Option<R> {
        let mut host = self.host.take()?;
        // SAFETY: the reference was mutable and lives until the end of the run. It was taken out of the cell, so there
        // is no second one.
        let result = call(unsafe { host.as_mut() });
        self.host.set(Some(host));
        Some(result)
    }

    /// Returns whether the script has to end, and asks the host if that is not known.
    pub(crate) fn must_end(&self) -> bool {
        if !self.ended.get() && (self.with_host(|host| host.is_killed()) == Some(true) || self.session.is_late()) {
            self.end();
        }
        self.ended.get()
    }

    /// Makes every further instruction of Lua an error, on the main thread at once, and on coroutines at the latest
    /// after the usual number of instructions.
    fn end(&self) {
        self.ended.set(true);
        self.check_soon();
    }

    /// Counts the bytes of a text that a function reads or writes.
    #[inline]
    pub(super) fn count_text(&self, text: &[u8]) {
        if text.len() > SHORT_BYTES_MAX {
            self.count_bytes(text.len());
        }
    }

    #[inline]
    fn count_bytes(&self, bytes: usize) {
        let count = self.memory.since_check.get().saturating_add(bytes);
        self.memory.since_check.set(count);
        if count > BYTES_PER_CHECK {
            self.check_soon();
        }
    }

    /// Makes Lua call [`watch`] before the next instruction of the main thread.
    fn check_soon(&self) {
        self.memory.since_check.set(0);
        // SAFETY: the main thread lives as long as the context, and its hook may be changed at any time.
        unsafe { lua_sethook(self.main.get(), Some(watch), LUA_MASKCOUNT, 1) };
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.ended.get()
    }

    /// Returns how much of the thread's stack the run uses, in bytes.
    pub(super) fn stack_used(&self) -> usize {
        self.stack_start.get().abs_diff(stack_address())
    }

    /// Returns the number of bytes that Lua uses.
    pub(crate) fn memory_used(&self) -> usize {
        self.memory.used.get()
    }

    /// Returns the number of bytes that may still be allocated.
    pub(crate) fn memory_left(&self) -> usize {
        self.memory.limit.saturating_sub(self.memory.used.get())
    }

    /// Runs Lua code: from here on allocations beyond the limit are refused.
    pub(super) fn strictly<R>(&self, call: impl FnOnce() -> R) -> R {
        self.memory.strict.set(true);
        let result = call();
        self.memory.strict.set(false);
        result
    }
}

/// Returns an address in the current frame.
#[inline(never)]
fn stack_address() -> usize {
    let here = 0_u8;
    (&raw const here).addr()
}

/// Lua's allocator.
///
/// # Safety
/// `context` must be a [`Context`], and `block` a block of this function with `old` bytes, or null.
unsafe extern "C" fn allocate(context: *mut c_void, block: *mut c_void, old: usize, new: usize) -> *mut c_void {
    // SAFETY: as the caller ensures. Sizes come from Lua's objects and stay far below `isize::MAX`.
    unsafe {
        let context = &*context.cast::<Context>();
        let memory = &context.memory;
        let used = (memory.used.get() - old).saturating_add(new);
        let is_strict = memory.strict.get();
        if new > old {
            if is_strict && used > memory.limit {
                return ptr::null_mut();
            }
            context.count_bytes(new);
        }
        let layout = |size| Layout::from_size_align_unchecked(size, ALIGNMENT);
        let allocated = match (old, new) {
            (0, 0) => return ptr::null_mut(),
            (0, _) => alloc::alloc(layout(new)),
            (_, 0) => {
                memory.set_used(used);
                alloc::dealloc(block.cast(), layout(old));
                return ptr::null_mut();
            }
            _ => alloc::realloc(block.cast(), layout(old), new),
        };
        if !allocated.is_null() {
            memory.set_used(used);
        } else if !is_strict {
            alloc::handle_alloc_error(layout(new));
        }
        allocated.cast()
    }
}

/// Lua's allocator where no protected call would catch a refusal.
///
/// # Safety
/// As for [`allocate`].
unsafe extern "C" fn insist(context: *mut c_void, block: *mut c_void, old: usize, new: usize) -> *mut c_void {
    // SAFETY: as the caller ensures.
    unsafe {
        let strict = &(*context.cast::<Context>()).memory.strict;
        let was_strict = strict.replace(false);
        let allocated = allocate(context, block, old, new);
        strict.set(was_strict);
        allocated
    }
}

/// Counts a long text that a thread of Lua is about to read. If a check is due, a coroutine makes it, too.
///
/// # Safety
/// As for [`Context::of`].
unsafe extern "C" fn count(lua: *mut lua_State, bytes: usize) {
    // SAFETY: as the caller ensures. Hooks may be read and changed at any time.
    unsafe {
        let context = Context::of(lua);
        context.count_bytes(bytes);
        if lua_gethookcount(context.main.get()) == 1 {
            lua_sethook(lua, Some(watch), LUA_MASKCOUNT, 1);
        }
    }
}

/// The hook that Lua calls after a number of instructions.
unsafe extern "C-unwind" fn watch(lua: *mut lua_State, _event: *mut lua_Debug) {
    let check = |stack: &mut Stack<'_>| {
        let must_end = stack.context().must_end();
        let instructions = if must_end { 1 } else { INSTRUCTIONS_PER_CHECK as i32 };
        // SAFETY: the thread runs, and its hook may be changed at any time.
        unsafe { lua_sethook(lua, Some(watch), LUA_MASKCOUNT, instructions) };
        if must_end { Err(Raise::Ended) } else { Ok(0) }
    };
    // SAFETY: Lua calls the hook where an error may be raised.
    unsafe { enter(lua, check) };
}

/// A function for Lua. It is called with its arguments on the stack, and returns how many values at the top of the
/// stack are its results.
pub(crate) trait Function: Fn(&mut Stack<'_>) -> Result<i32, Raise> + Copy {}

impl<F: Fn(&mut Stack<'_>) -> Result<i32, Raise> + Copy> Function for F {}

/// What is left to do after the Rust code of a function has ended.
enum Outcome {
    Results(i32),
    /// The error is at the top of the stack.
    Error,
    /// The text is at the top of the stack; Lua adds which argument of which function is wrong.
    ArgumentError(i32),
}

/// Calls Rust from Lua. It either returns the number of results or raises an error in Lua.
///
/// # Safety
/// Lua must have called the function that calls this one, and that function's frame must hold nothing with a
/// destructor.
pub(super) unsafe fn enter(lua: *mut lua_State, function: impl Function) -> i32 {
    // SAFETY: when `call` returns, all Rust values are gone, and `function` is `Copy`, so it has no destructor.
    unsafe {
        match call(lua, function) {
            Outcome::Results(count) => count,
            Outcome::Error => lua_error(lua),
            Outcome::ArgumentError(index) => luaL_argerror(lua, index, lua_tolstring(lua, -1, ptr::null_mut())),
        }
    }
}

/// Calls Rust code and pushes its error, if any. Nothing here raises an error in Lua.
///
/// # Safety
/// As for [`enter`].
#[inline]
unsafe fn call(lua: *mut lua_State, function: impl Function) -> Outcome {
    // SAFETY: the caller ensures that the state is one of ours.
    let context = unsafe { Context::of(lua) };
    let strict = context.memory.strict.replace(false);
    // SAFETY: Lua is waiting for this function.
    let mut stack = unsafe { Stack::new(lua, context) };
    let result = panic::catch_unwind(AssertUnwindSafe(|| function(&mut stack)));
    let outcome = match result {
        Ok(Ok(count)) => Outcome::Results(count),
        Ok(Err(raise)) => match stack.push_error(raise) {
            Some(index) => Outcome::ArgumentError(index),
            None => Outcome::Error,
        },
        Err(panic) => {
            context.panic.set(Some(panic));
            context.end();
            stack.push_error(Raise::Ended);
            Outcome::Error
        }
    };
    context.memory.strict.set(strict);
    outcome
}

/// The C function for a Rust function without data.
///
/// # Safety
/// Only Lua may call it, and only [`Stack::push_function`] may register it.
pub(super) unsafe extern "C-unwind" fn bridge<F: Function>(lua: *mut lua_State) -> i32 {
    // SAFETY: `F` has no size, and a value of it existed when the function was registered, so any aligned pointer
    // points to one.
    unsafe {
        let function = NonNull::<F>::dangling().read();
        enter(lua, function)
    }
}

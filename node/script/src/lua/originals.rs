//! Functions of Lua that ours surround: they run unchanged, but something is checked before or after them.
//!
//! They are called in the frame of the function that surrounds them, so that arguments, results and error texts stay
//! theirs. Nothing in these frames has a destructor, since they may end by an error.
//!
//! Coroutines are surrounded because Lua counts the nesting of C calls for each of them alone. Coroutines that start
//! one another would otherwise use up the stack of the thread.

#![allow(unsafe_code, reason = "Lua is a C library; the rules are in the header of the module `lua`")]

use mlua_sys::{
    lua_CFunction, lua_State, lua_gettable_, lua_getupvalue, lua_insert, lua_pushcclosure, lua_tocfunction,
    lua_upvalueindex, luaopen_base, luaopen_math, luaopen_os, luaopen_string, luaopen_table,
};

use super::{
    raise::Raise,
    stack::{Stack, Value},
    state::enter,
};
use crate::libraries::table;

/// How much of the thread's stack may be in use when a coroutine starts or goes on, in bytes. Policy: the error
/// `C stack overflow`. A coroutine needs at most as much again.
const STACK_BYTES_MAX: usize = 512 << 10;

/// A function of Lua that is surrounded.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Original {
    /// `next`, which also looks into read-only tables.
    Next,
    /// `coroutine.resume`
    Resume,
    /// `coroutine.wrap`
    Wrap,
    /// `table.sort`, which sorts numbers or strings without Lua's function.
    Sort,
}

/// A library of Lua.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Library {
    /// The global functions and `coroutine`.
    Base,
    Math,
    Os,
    String,
    Table,
}

impl Stack<'_> {
    /// Replaces Lua's own function at the top of the stack by the one that surrounds it.
    pub(crate) fn surround(&mut self, original: Original) {
        assert_eq!(self.value(self.top()), Value::Function, "a function is surrounded");
        let function: lua_CFunction = match original {
            Original::Next => next,
            Original::Resume => resume,
            Original::Wrap => wrap,
            Original::Sort => sort,
        };
        self.push_c_function(function, 1);
    }

    /// Creates a library of Lua in the current globals.
    pub(crate) fn open(&mut self, library: Library) {
        let open: lua_CFunction = match library {
            Library::Base => luaopen_base,
            Library::Math => luaopen_math,
            Library::Os => luaopen_os,
            Library::String => luaopen_string,
            Library::Table => luaopen_table,
        };
        self.push_c_function(open, 0);
        self.push_text(b"");
        self.call(1, Some(0), None).expect("a new state takes the libraries of Lua");
    }
}

impl Stack<'_> {
    /// Replaces the key at the top of the stack by its value in a table, as Lua code does: a metatable may decide. Also
    /// removes the value below the key.
    pub(crate) fn index(&mut self, table: i32) -> Result<(), Raise> {
        let key = self.top();
        if self.push_metatable(table) {
            self.pop();
            self.push_c_function(index, 0);
            self.replace(key - 1);
            self.push_copy(table);
            return self.call(2, Some(1), None);
        }
        self.get(table);
        self.replace(key - 1);
        Ok(())
    }
}

unsafe extern "C-unwind" fn index(lua: *mut lua_State) -> i32 {
    // SAFETY: the arguments are a key and a table. An error of a metamethod is one of this function.
    unsafe {
        lua_insert(lua, 1);
        lua_gettable_(lua, 1);
        1
    }
}

/// Calls the function of Lua that the running one keeps under this number.
///
/// # Safety
/// As for that function. Only [`Stack::surround`] and [`wrap`] may have created the running one.
unsafe fn original(lua: *mut lua_State, number: i32) -> i32 {
    // SAFETY: as the caller ensures.
    unsafe {
        match lua_tocfunction(lua, lua_upvalueindex(number)) {
            Some(function) => function(lua),
            None => 0,
        }
    }
}

unsafe extern "C-unwind" fn next(lua: *mut lua_State) -> i32 {
    // SAFETY: Lua calls this function with its arguments, and they stay in place for the other one.
    unsafe {
        enter(lua, |stack| {
            if stack.push_real_table(1) {
                stack.replace(1);
            }
            Ok(0)
        });
        original(lua, 1)
    }
}

unsafe extern "C-unwind" fn sort(lua: *mut lua_State) -> i32 {
    // SAFETY: as above. The function returns a number, but leaves the stack as it was.
    unsafe { if enter(lua, table::sort_plain) == table::SORTED { 0 } else { original(lua, 1) } }
}

unsafe extern "C-unwind" fn resume(lua: *mut lua_State) -> i32 {
    // SAFETY: as above. The results are at the top of the stack, and checking leaves them there.
    unsafe {
        enter(lua, check_depth);
        let results = original(lua, 1);
        enter(lua, |stack| {
            // The script has caught an error, unless it has to end.
            stack.context().session.raised_at.take();
            if stack.context().has_ended() { Err(Raise::Ended) } else { Ok(0) }
        });
        results
    }
}

/// Lua's function returns one that keeps the coroutine as its first value. Ours keeps that, and the function, too.
unsafe extern "C-unwind" fn wrap(lua: *mut lua_State) -> i32 {
    // SAFETY: as above. Lua provides space for some more values than these.
    unsafe {
        original(lua, 1);
        lua_getupvalue(lua, -1, 1);
        lua_insert(lua, -2);
        lua_pushcclosure(lua, wrapped, 2);
        1
    }
}

unsafe extern "C-unwind" fn wrapped(lua: *mut lua_State) -> i32 {
    // SAFETY: as above. The other function finds the coroutine where it has put it.
    unsafe {
        enter(lua, check_depth);
        original(lua, 2)
    }
}

/// Fails if too little of the thread's stack is left for another coroutine.
fn check_depth(stack: &mut Stack<'_>) -> Result<i32, Raise> {
    if stack.context().stack_used() > STACK_BYTES_MAX { Err(Raise::text("C stack overflow")) } else { Ok(0) }
}

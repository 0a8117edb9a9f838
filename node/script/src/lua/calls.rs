//! Functions on the stack: those of Rust that Lua calls, those of Lua that Rust calls, and what happens when one fails.

#![allow(unsafe_code, reason = "Lua is a C library; the rules are in the header of the module `lua`")]

use std::{
    ffi::{CStr, c_void},
    mem::MaybeUninit,
    slice,
};

use mlua_sys::{
    LUA_GCCOLLECT, LUA_MULTRET, LUA_TNONE, lua_CFunction, lua_Debug, lua_State, lua_concat, lua_dump_, lua_gc,
    lua_getinfo, lua_getstack, lua_pcall, lua_pushcclosure, lua_pushvalue, lua_replace, lua_type, lua_upvalueindex,
    luaL_loadbuffer, luaL_where,
};

use super::{
    raise::Raise,
    stack::{Stack, Value},
    state::{Function, bridge},
};

/// Where Lua code stands.
#[derive(Debug, PartialEq)]
pub(crate) struct Position {
    pub(crate) source: Vec<u8>,
    /// -1 in a function of Rust or C.
    pub(crate) line: i32,
    pub(crate) is_lua: bool,
}

impl Stack<'_> {
    /// Pushes a function. It keeps the `upvalues` highest values of the stack for itself.
    pub(crate) fn push_function<F: Function>(&mut self, _function: F, upvalues: i32) {
        const { assert!(size_of::<F>() == 0, "the function has no data of its own") };
        self.push_c_function(bridge::<F>, upvalues);
    }

    pub(super) fn push_c_function(&mut self, function: lua_CFunction, upvalues: i32) {
        assert!((0..=self.top - self.fixed).contains(&upvalues), "the upvalues are on the stack");
        self.grow();
        // SAFETY: *slots*.
        unsafe { lua_pushcclosure(self.lua, function, upvalues) };
        self.top -= upvalues;
    }

    /// Pushes a value that the running function keeps.
    pub(crate) fn push_upvalue(&mut self, number: i32) {
        self.grow();
        // SAFETY: *slots*; beyond the last upvalue Lua finds nil.
        unsafe { lua_pushvalue(self.lua, lua_upvalueindex(number)) };
    }

    /// Moves the highest value to those that the running function keeps.
    pub(crate) fn set_upvalue(&mut self, number: i32) {
        self.check_free(self.top);
        // SAFETY: *slots*, and there is such an upvalue.
        unsafe {
            assert!(lua_type(self.lua, lua_upvalueindex(number)) != LUA_TNONE, "there is an upvalue {number}");
            lua_replace(self.lua, lua_upvalueindex(number));
        }
        self.top -= 1;
    }

    /// Compiles a text and pushes the function. Compiled code is refused like any other text that is not Lua.
    ///
    /// # Errors
    /// The message of the compiler is at the top of the stack.
    pub(crate) fn load(&mut self, text: &[u8], name: &CStr) -> Result<(), Raise> {
        self.grow();
        // SAFETY: *slots*; Lua copies what it needs of the text, and reports errors as a result.
        let load = || unsafe { luaL_loadbuffer(self.lua, text.as_ptr().cast(), text.len(), name.as_ptr()) };
        let status = self.context.strictly(load);
        if status == 0 { Ok(()) } else { Err(Raise::Value) }
    }

    /// Returns the compiled code of the Lua function at the top of the stack.
    pub(crate) fn compiled(&self) -> Vec<u8> {
        /// Appends a piece of the code.
        unsafe extern "C-unwind" fn write(
            _: *mut lua_State,
            piece: *const c_void,
            size: usize,
            out: *mut c_void,
        ) -> i32 {
            // SAFETY: Lua passes the vector from below, and a piece of this size.
            unsafe { (*out.cast::<Vec<u8>>()).extend_from_slice(slice::from_raw_parts(piece.cast(), size)) };
            0
        }
        assert_eq!(self.value(self.top), Value::Function, "only functions are compiled");
        let mut code = Vec::new();
        // SAFETY: *slots*. Of a function that is not Lua nothing is written. Nothing here raises an error.
        unsafe { lua_dump_(self.lua, write, (&raw mut code).cast()) };
        code
    }

    /// Calls a function with the `arguments` highest values; the function is below them. All are replaced by the
    /// results: this number of them, or as many as there are.
    ///
    /// # Errors
    /// The error is at the top of the stack, in place of function and arguments. If `handler` is a slot, the function
    /// in it has made that value of the original one, where the error happened.
    pub(crate) fn call(&mut self, arguments: i32, results: Option<i32>, handler: Option<i32>) -> Result<(), Raise> {
        self.check_free(self.top - arguments);
        let handler = handler.inspect(|&slot| self.check(slot)).unwrap_or_default();
        let results = results.unwrap_or(LUA_MULTRET);
        assert!(self.reserve(results.max(1)), "the results need few slots");
        // SAFETY: *slots*. This frame has nothing with a destructor, and Lua reports errors as a result.
        let call = || unsafe { lua_pcall(self.lua, arguments, results, handler) };
        let status = self.context.strictly(call);
        self.refresh();
        match status {
            0 => Ok(()),
            _ if self.context.has_ended() => Err(Raise::Ended),
            _ => Err(Raise::Value),
        }
    }

    /// Returns where the function stands that is `level` calls above the running one.
    fn position(&self, level: i32) -> Option<Position> {
        let mut activation = MaybeUninit::<lua_Debug>::zeroed();
        // SAFETY: zero is a value of each field; Lua fills in those that are read. `source` ends with a zero byte and
        // lives as long as the function, which is being called.
        unsafe {
            let activation = activation.assume_init_mut();
            if lua_getstack(self.lua, level, activation) == 0 {
                return None;
            }
            lua_getinfo(self.lua, c"Sl".as_ptr(), activation);
            Some(Position {
                source: CStr::from_ptr(activation.source).to_bytes().to_vec(),
                line: activation.currentline,
                is_lua: *activation.what.cast::<u8>() != b'C',
            })
        }
    }

    /// Returns where the error happened that the running function handles: in Lua code, or where that has called a
    /// function that is not Lua.
    pub(crate) fn raised_at(&self) -> Option<Position> {
        let position = self.position(1)?;
        if position.is_lua { Some(position) } else { self.position(2) }
    }

    /// Pushes the value of an error. Returns the number of the argument if it is about one.
    #[cold]
    pub(crate) fn push_error(&mut self, raise: Raise) -> Option<i32> {
        if raise != Raise::Value && self.top + 4 > self.room {
            self.fixed = 0;
            self.truncate(0);
        }
        match raise {
            Raise::Value => {}
            Raise::Memory => self.push_text(b"not enough memory"),
            Raise::Plain(text) => self.push_text(text.as_bytes()),
            Raise::Reply(text) => self.push_error_reply(text.as_bytes()),
            Raise::Ended => self.push_error_reply(self.context.session.end_reason().as_bytes()),
            Raise::Argument(index, text) => {
                self.push_text(&text);
                return Some(index);
            }
            Raise::Text(text) => {
                self.grow();
                // SAFETY: *slots*.
                unsafe { luaL_where(self.lua, 1) };
                self.push_text(&text);
                // SAFETY: *slots*; both are strings.
                unsafe { lua_concat(self.lua, 2) };
                self.top -= 1;
            }
        }
        None
    }

    /// Pushes an error as `redis.pcall` returns it.
    pub(crate) fn push_error_reply(&mut self, text: &[u8]) {
        self.push_table(0);
        self.push_text(text);
        self.set_field(self.top - 1, "err");
    }

    /// Fails if there is no room for this many bytes. Code that allocates in a loop has to call this.
    #[inline]
    pub(crate) fn check_memory(&self, planned: usize) -> Result<(), Raise> {
        if planned < self.context.memory_left() { Ok(()) } else { self.check_without_garbage(planned) }
    }

    #[cold]
    fn check_without_garbage(&self, planned: usize) -> Result<(), Raise> {
        self.collect_garbage();
        // Without a margin, each round of a loop might collect again.
        let margin = self.context.memory_used() / 16;
        if planned.saturating_add(margin) < self.context.memory_left() { Ok(()) } else { Err(Raise::Memory) }
    }

    /// Releases all memory that nothing refers to.
    pub(crate) fn collect_garbage(&self) {
        // SAFETY: there are no finalizers, so no code runs. A text that is borrowed from a slot stays where it is.
        unsafe { lua_gc(self.lua, LUA_GCCOLLECT, 0) };
    }
}

//! The stack through which Rust code exchanges values with Lua.
//!
//! Slots have numbers from 1 on. A function finds its arguments in the first ones. Every method checks the slots that
//! it uses, so a mistake is a panic and not a wrong access.

#![allow(unsafe_code, reason = "Lua is a C library; the rules are in the header of the module `lua`")]

use std::{ffi::CStr, marker::PhantomData, ptr, slice};

use mlua_sys::{
    LUA_MINSTACK, LUA_TBOOLEAN, LUA_TFUNCTION, LUA_TLIGHTUSERDATA, LUA_TNIL, LUA_TNONE, LUA_TNUMBER, LUA_TSTRING,
    LUA_TTABLE, lua_State, lua_checkstack, lua_gettop, lua_insert, lua_isnumber, lua_pushboolean,
    lua_pushlightuserdata, lua_pushlstring_, lua_pushnil, lua_pushnumber, lua_pushvalue, lua_replace, lua_settop,
    lua_toboolean, lua_tolstring, lua_tonumber, lua_topointer, lua_touserdata, lua_type, lua_typename,
};

use super::{raise::Raise, state::Context};

/// The values that a function exchanges with Lua.
pub(crate) struct Stack<'call> {
    pub(super) lua: *mut lua_State,
    pub(super) context: &'call Context,
    /// The number of slots in use.
    pub(super) top: i32,
    /// The number of slots that are allocated.
    pub(super) room: i32,
    /// The slots up to this one keep their values until the function returns.
    pub(super) fixed: i32,
    call: PhantomData<&'call mut ()>,
}

/// A value as Rust sees it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Value<'a> {
    /// No value: a slot beyond the top.
    None,
    Nil,
    Boolean(bool),
    Number(f64),
    Text(&'a [u8]),
    /// `cjson.null`
    Null,
    Table,
    Function,
    /// A coroutine, the only other type.
    Thread,
}

impl<'call> Stack<'call> {
    /// # Safety
    /// The state must belong to the context and live for `'call`. No Lua code may run in it except between calls of
    /// the methods.
    #[inline]
    pub(super) unsafe fn new(lua: *mut lua_State, context: &'call Context) -> Self {
        // SAFETY: as the caller ensures. Lua allocates LUA_MINSTACK slots for each function, and the main thread has
        // more.
        let top = unsafe { lua_gettop(lua) };
        Self { lua, context, top, room: top + LUA_MINSTACK, fixed: 0, call: PhantomData }
    }

    pub(crate) fn context(&self) -> &'call Context {
        self.context
    }

    /// Returns the number of the highest slot.
    pub(crate) fn top(&self) -> i32 {
        self.top
    }

    /// Ensures that this many values can be pushed. `false` if the stack would exceed Lua's limit of 8,000.
    #[inline]
    pub(crate) fn reserve(&mut self, slots: i32) -> bool {
        if self.top + slots <= self.room {
            return true;
        }
        // More than is needed, so that this happens seldom; only what is needed close to the limit.
        let reserved = [slots.max(LUA_MINSTACK), slots].into_iter().find(|&slots| {
            // SAFETY: Lua may move its stack, to which nothing here refers.
            unsafe { lua_checkstack(self.lua, slots) != 0 }
        });
        self.room = reserved.map_or(self.room, |slots| self.top + slots);
        reserved.is_some()
    }

    /// Counts a slot that is about to be used.
    #[inline]
    pub(super) fn grow(&mut self) {
        assert!(self.top < self.room || self.reserve(1), "the caller reserves slots");
        self.top += 1;
    }

    /// Corrects the number of slots after Lua has changed it.
    pub(super) fn refresh(&mut self) {
        // SAFETY: the state lives.
        self.top = unsafe { lua_gettop(self.lua) };
        self.room = self.room.max(self.top);
    }

    #[inline]
    pub(super) fn check(&self, slot: i32) {
        assert!(slot >= 1 && slot <= self.top, "slot {slot} of {}", self.top);
    }

    #[inline]
    pub(super) fn check_free(&self, slot: i32) {
        assert!(slot > self.fixed && slot <= self.top, "slot {slot} of {}, {} fixed", self.top, self.fixed);
    }

    #[inline]
    pub(super) fn check_table(&self, slot: i32) {
        self.check(slot);
        // SAFETY: *slots*.
        assert!(unsafe { lua_type(self.lua, slot) } == LUA_TTABLE, "slot {slot} is a table");
    }

    /// Removes all slots above this one.
    #[inline]
    pub(crate) fn truncate(&mut self, top: i32) {
        assert!(top >= self.fixed && top <= self.top, "{top} of {} slots", self.top);
        // SAFETY: *slots*.
        unsafe { lua_settop(self.lua, top) };
        self.top = top;
    }

    pub(crate) fn pop(&mut self) {
        self.truncate(self.top - 1);
    }

    /// Moves the highest value to this slot, and those above it up by one.
    pub(crate) fn insert(&mut self, slot: i32) {
        self.check_free(slot);
        // SAFETY: *slots*.
        unsafe { lua_insert(self.lua, slot) };
    }

    /// Moves the highest value to this slot, whose value is dropped.
    pub(crate) fn replace(&mut self, slot: i32) {
        self.check_free(slot);
        // SAFETY: *slots*.
        unsafe { lua_replace(self.lua, slot) };
        self.top -= 1;
    }

    /// Returns the value in a slot.
    #[inline]
    pub(crate) fn value(&self, slot: i32) -> Value<'_> {
        if slot < 1 || slot > self.top {
            return Value::None;
        }
        // SAFETY: *slots*; each value is read as what it is. A string stays where it is while the slot has it, and the
        // slot cannot change while `self` is borrowed.
        unsafe {
            match lua_type(self.lua, slot) {
                LUA_TNIL => Value::Nil,
                LUA_TBOOLEAN => Value::Boolean(lua_toboolean(self.lua, slot) != 0),
                LUA_TNUMBER => Value::Number(lua_tonumber(self.lua, slot)),
                LUA_TSTRING => Value::Text(self.bytes(slot)),
                LUA_TLIGHTUSERDATA if lua_touserdata(self.lua, slot).is_null() => Value::Null,
                LUA_TTABLE => Value::Table,
                LUA_TFUNCTION => Value::Function,
                _ => Value::Thread,
            }
        }
    }

    /// Returns the bytes of a string.
    ///
    /// # Safety
    /// The slot must have a string or a number, and keep it for `'a`. A number becomes a string.
    unsafe fn bytes<'a>(&self, slot: i32) -> &'a [u8] {
        let mut length = 0;
        // SAFETY: as the caller ensures.
        unsafe {
            let start = lua_tolstring(self.lua, slot, &mut length);
            slice::from_raw_parts(start.cast(), length)
        }
    }

    /// Returns an argument that has to be a string; a number becomes one. The slots up to it keep their values from now
    /// on.
    pub(crate) fn text(&mut self, slot: i32) -> Result<&'call [u8], Raise> {
        if !matches!(self.value(slot), Value::Text(_) | Value::Number(_)) {
            return Err(self.wrong_type(slot, "string"));
        }
        self.fixed = self.fixed.max(slot);
        // SAFETY: the type was checked, and the slot does not change until the function returns.
        let text = unsafe { self.bytes(slot) };
        self.context.count_text(text);
        Ok(text)
    }

    /// Returns an argument that has to be a number, or a string that is one.
    #[inline]
    pub(crate) fn number(&self, slot: i32) -> Result<f64, Raise> {
        self.to_number(slot).ok_or_else(|| self.wrong_type(slot, "number"))
    }

    /// Returns a number, also from a string that is one.
    #[inline]
    pub(crate) fn to_number(&self, slot: i32) -> Option<f64> {
        if slot < 1 || slot > self.top {
            return None;
        }
        // SAFETY: *slots*.
        unsafe {
            let number = lua_tonumber(self.lua, slot);
            (number != 0.0 || lua_isnumber(self.lua, slot) != 0).then_some(number)
        }
    }

    /// Fails if an argument is not a table.
    pub(crate) fn table(&self, slot: i32) -> Result<(), Raise> {
        if self.value(slot) == Value::Table { Ok(()) } else { Err(self.wrong_type(slot, "table")) }
    }

    /// Returns Lua's error for an argument of another type.
    #[cold]
    pub(crate) fn wrong_type(&self, slot: i32, expected: &str) -> Raise {
        Raise::argument(slot, format!("{expected} expected, got {}", self.type_name(slot)))
    }

    /// Returns Lua's name for the type of a value.
    pub(crate) fn type_name(&self, slot: i32) -> &'static str {
        // SAFETY: *slots*; the names are constants.
        unsafe {
            let kind = if slot >= 1 && slot <= self.top { lua_type(self.lua, slot) } else { LUA_TNONE };
            CStr::from_ptr(lua_typename(self.lua, kind)).to_str().expect("the names of types are ASCII")
        }
    }

    /// Returns a number that identifies a table or function while it exists.
    pub(crate) fn identity(&self, slot: i32) -> usize {
        self.check(slot);
        // SAFETY: *slots*.
        unsafe { lua_topointer(self.lua, slot) }.addr()
    }

    pub(crate) fn push_nil(&mut self) {
        self.grow();
        // SAFETY: *slots*.
        unsafe { lua_pushnil(self.lua) };
    }

    pub(crate) fn push_boolean(&mut self, value: bool) {
        self.grow();
        // SAFETY: *slots*.
        unsafe { lua_pushboolean(self.lua, value.into()) };
    }

    #[inline]
    pub(crate) fn push_number(&mut self, value: f64) {
        self.grow();
        // SAFETY: *slots*.
        unsafe { lua_pushnumber(self.lua, value) };
    }

    #[inline]
    pub(crate) fn push_text(&mut self, text: &[u8]) {
        self.context.count_text(text);
        self.grow();
        // SAFETY: *slots*; Lua copies the bytes.
        unsafe { lua_pushlstring_(self.lua, text.as_ptr().cast(), text.len()) };
    }

    /// Pushes `cjson.null`.
    pub(crate) fn push_null(&mut self) {
        self.push_address(0);
    }

    pub(super) fn push_address(&mut self, address: usize) {
        self.grow();
        // SAFETY: *slots*; the address is never used as a pointer.
        unsafe { lua_pushlightuserdata(self.lua, ptr::without_provenance_mut(address)) };
    }

    /// Pushes a copy of a value.
    #[inline]
    pub(crate) fn push_copy(&mut self, slot: i32) {
        self.check(slot);
        self.grow();
        // SAFETY: *slots*.
        unsafe { lua_pushvalue(self.lua, slot) };
    }
}

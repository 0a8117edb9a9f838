//! Tables on the stack. They are read and written without their metatables, so no Lua code runs.

#![allow(unsafe_code, reason = "Lua is a C library; the rules are in the header of the module `lua`")]

use mlua_sys::{
    LUA_GLOBALSINDEX, lua_createtable, lua_getmetatable, lua_objlen, lua_pushlstring_, lua_rawget_, lua_rawgeti_,
    lua_rawset, lua_rawseti_, lua_replace, lua_setfenv, lua_setmetatable,
};
use node_protocol::resp::Args;

use super::{
    raise::Raise,
    stack::{Stack, Value},
    state::Function,
};

/// The address that is the key of the real table in the metatable of a read-only one. Scripts have no addresses except
/// `cjson.null`.
const REAL_TABLE: usize = 1;

impl Stack<'_> {
    /// Pushes an empty table with space for this many items. Their number is rounded up as if they came one by one.
    #[inline]
    pub(crate) fn push_table(&mut self, items: usize) {
        self.grow();
        let items = if items == 0 { 0 } else { items.min(1 << 24).next_power_of_two() as i32 };
        // SAFETY: *slots*.
        unsafe { lua_createtable(self.lua, items, 0) };
    }

    /// Pushes an empty table with space for this many fields.
    pub(crate) fn push_record(&mut self, fields: i32) {
        assert!((0..100).contains(&fields), "a record has few fields");
        self.grow();
        // SAFETY: *slots*.
        unsafe { lua_createtable(self.lua, 0, fields) };
    }

    /// Pushes a table of strings.
    #[inline]
    pub(crate) fn push_texts(&mut self, texts: Args<'_>) {
        self.push_table(texts.len());
        self.set_texts(self.top, texts);
    }

    /// Sets the first items of a table.
    #[inline]
    pub(crate) fn set_texts(&mut self, table: i32, texts: Args<'_>) {
        self.check_table(table);
        assert!(self.reserve(1), "a run starts with a small stack");
        for (text, position) in texts.iter().zip(1..) {
            // SAFETY: *slots*; it is a table, and there is space for the string, which is taken from the stack again.
            unsafe {
                lua_pushlstring_(self.lua, text.as_ptr().cast(), text.len());
                lua_rawseti_(self.lua, table, position);
            }
        }
    }

    /// Pushes an item of a table.
    #[inline]
    pub(crate) fn push_item(&mut self, table: i32, position: i32) {
        self.check_table(table);
        self.grow();
        // SAFETY: *slots*; it is a table.
        unsafe { lua_rawgeti_(self.lua, table, position) };
    }

    /// Takes the highest value from the stack and makes it an item of a table.
    #[inline]
    pub(crate) fn set_item(&mut self, table: i32, position: i32) {
        self.check_table(table);
        self.check_free(self.top);
        // SAFETY: *slots*; it is a table.
        unsafe { lua_rawseti_(self.lua, table, position) };
        self.top -= 1;
    }

    /// Replaces the key at the top of the stack by its value in a table.
    #[inline]
    pub(crate) fn get(&mut self, table: i32) {
        self.check_table(table);
        self.check_free(self.top);
        // SAFETY: *slots*; it is a table.
        unsafe { lua_rawget_(self.lua, table) };
    }

    /// Takes a key and the value above it from the stack and puts them into a table.
    #[inline]
    pub(crate) fn set(&mut self, table: i32) -> Result<(), Raise> {
        self.check_table(table);
        self.check_free(self.top - 1);
        match self.value(self.top - 1) {
            Value::Nil => return Err(Raise::Plain("table index is nil")),
            Value::Number(key) if key.is_nan() => return Err(Raise::Plain("table index is NaN")),
            _ => {}
        }
        // SAFETY: *slots*; it is a table, and it takes all other keys.
        unsafe { lua_rawset(self.lua, table) };
        self.top -= 2;
        Ok(())
    }

    /// Pushes a field of a table.
    pub(crate) fn push_field(&mut self, table: i32, name: &str) {
        self.push_text(name.as_bytes());
        self.get(table);
    }

    /// Takes the highest value from the stack and makes it a field of a table.
    pub(crate) fn set_field(&mut self, table: i32, name: &str) {
        self.check_table(table);
        self.check_free(self.top);
        self.push_text(name.as_bytes());
        self.insert(self.top - 1);
        // SAFETY: *slots*; it is a table, and a string is a key.
        unsafe { lua_rawset(self.lua, table) };
        self.top -= 2;
    }

    /// Puts a function into the table at the top of the stack.
    pub(crate) fn set_function<F: Function>(&mut self, name: &str, function: F) {
        self.push_function(function, 0);
        self.set_field(self.top - 1, name);
    }

    /// Returns the length of a table as `#` does.
    pub(crate) fn length(&self, table: i32) -> usize {
        self.check_table(table);
        // SAFETY: *slots*; it is a table.
        unsafe { lua_objlen(self.lua, table) }
    }

    /// Pushes the metatable of a value. `false` if it has none; then nothing is pushed.
    #[inline]
    pub(crate) fn push_metatable(&mut self, slot: i32) -> bool {
        self.check(slot);
        self.grow();
        // SAFETY: *slots*.
        let exists = unsafe { lua_getmetatable(self.lua, slot) } != 0;
        self.top -= i32::from(!exists);
        exists
    }

    /// Takes a table or nil from the stack and makes it the metatable of a value.
    pub(crate) fn set_metatable(&mut self, slot: i32) {
        assert!(matches!(self.value(self.top), Value::Table | Value::Nil), "a metatable is a table or nil");
        self.check(slot);
        self.check_free(self.top);
        // SAFETY: *slots*; the type was checked.
        unsafe { lua_setmetatable(self.lua, slot) };
        self.top -= 1;
    }

    /// Takes the real table of a read-only one from the stack, and notes it in the metatable in this slot, where no
    /// script can.
    pub(crate) fn set_real_table(&mut self, metatable: i32) {
        self.check_table(self.top);
        self.push_address(REAL_TABLE);
        self.insert(self.top - 1);
        self.set(metatable).expect("an address is a key");
    }

    /// Pushes the real table of a read-only one. `false` if the value is anything else; then nothing is pushed.
    #[inline]
    pub(crate) fn push_real_table(&mut self, slot: i32) -> bool {
        if self.value(slot) != Value::Table || !self.push_metatable(slot) {
            return false;
        }
        let metatable = self.top;
        self.push_address(REAL_TABLE);
        self.get(metatable);
        let exists = self.value(self.top) == Value::Table;
        if exists {
            self.replace(metatable);
        } else {
            self.truncate(metatable - 1);
        }
        exists
    }

    /// Takes a table from the stack. Code that is loaded from now on, and new coroutines, find their globals there.
    pub(crate) fn set_globals(&mut self) {
        self.check_table(self.top);
        self.check_free(self.top);
        // SAFETY: *slots*; it is a table.
        unsafe { lua_replace(self.lua, LUA_GLOBALSINDEX) };
        self.top -= 1;
    }

    /// Takes a table from the stack. The function that is then at the top finds its globals there.
    pub(crate) fn set_environment(&mut self) {
        self.check_table(self.top);
        assert_eq!(self.value(self.top - 1), Value::Function, "a function has an environment");
        // SAFETY: *slots*; the types were checked.
        unsafe { lua_setfenv(self.lua, self.top - 1) };
        self.top -= 1;
    }
}

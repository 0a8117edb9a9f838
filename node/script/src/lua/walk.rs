//! A walk through a value and all that it contains, for the encoders: replies, JSON, MessagePack.
//!
//! The walk needs no recursion, so the depth of a value does not matter to the stack of the thread. What the encoders
//! need is the value at the current place, and what comes next. Nothing can change a table meanwhile, which Lua demands
//! of scripts that read one key after the other.

#![allow(unsafe_code, reason = "Lua is a C library; the rules are in the header of the module `lua`")]

use std::ops::Range;

use mlua_sys::{LUA_TNIL, lua_State, lua_next, lua_pushvalue, lua_rawget_, lua_rawgeti_, lua_settop, lua_type};

use super::{
    raise::Raise,
    stack::{Stack, Value},
};

/// The slots that one level of a table takes: key, value, and a copy of the key.
const SLOTS_PER_LEVEL: i32 = 4;

/// A place within a value. The value there is at the top of the stack.
pub(crate) struct Walk<'stack, 'call> {
    stack: &'stack mut Stack<'call>,
    levels: Vec<Level>,
    bottom: i32,
}

/// What to visit of a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visit {
    /// The items from 1 to this number.
    Items(i32),
    /// Each value; [`Walk::key`] returns its key.
    Values,
    /// Each key, and after it its value.
    KeysAndValues,
    /// Each key.
    Keys,
}

/// What [`Walk::next`] found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The next value of the innermost table that was entered; `first` if it is the first one there.
    Value { visit: Visit, first: bool },
    /// The innermost table has no more values. The walk has left it.
    End(Visit),
    /// The value from which the walk started is complete.
    Done,
}

struct Level {
    /// The slot of the table.
    table: i32,
    visit: Visit,
    /// The number of values that were visited.
    visited: i32,
    /// Whether the current value is a key whose value comes next.
    at_key: bool,
}

impl<'stack, 'call> Walk<'stack, 'call> {
    /// Starts at the value at the top of the stack.
    pub(crate) fn new(stack: &'stack mut Stack<'call>) -> Self {
        let bottom = stack.top();
        Self { stack, levels: Vec::new(), bottom }
    }

    /// Returns the current value.
    #[inline]
    pub(crate) fn value(&self) -> Value<'_> {
        self.stack.value(self.stack.top())
    }

    /// Returns the key of the current value, within [`Visit::Values`].
    pub(crate) fn key(&self) -> Value<'_> {
        self.stack.value(self.stack.top() - 1)
    }

    /// Returns Lua's name for the type of the current value.
    pub(crate) fn type_name(&self) -> &'static str {
        self.stack.type_name(self.stack.top())
    }

    /// Returns Lua's name for the type of the key of the current value.
    pub(crate) fn key_type_name(&self) -> &'static str {
        self.stack.type_name(self.stack.top() - 1)
    }

    /// Returns the number of tables around the current value.
    pub(crate) fn depth(&self) -> usize {
        self.levels.len()
    }

    /// Fails if the run has no memory for this many bytes.
    pub(crate) fn check_memory(&self, planned: usize) -> Result<(), Raise> {
        self.stack.check_memory(planned)
    }

    /// Returns the number of items in the current table up to the first one that is nil.
    pub(crate) fn count_items(&mut self) -> i32 {
        let (lua, table) = self.table_and_room();
        let mut count = 0;
        // SAFETY: there is a table, and room for the item.
        while unsafe { !is_nil(lua, table, || lua_rawgeti_(lua, table, count + 1)) } {
            count += 1;
        }
        count
    }

    /// Returns whether the current table has one of the fields whose names are in these slots.
    pub(crate) fn has_field(&mut self, mut names: Range<i32>) -> bool {
        let (lua, table) = self.table_and_room();
        names.any(|name| {
            self.stack.check(name);
            // SAFETY: there is a table, room for the name and then its value, and the name is in its slot.
            unsafe {
                !is_nil(lua, table, || {
                    lua_pushvalue(lua, name);
                    lua_rawget_(lua, table);
                })
            }
        })
    }

    /// Returns the length of the current table, if its metatable has this field and that counts as true.
    pub(crate) fn length_if_marked(&mut self, mark: &str) -> Option<i32> {
        let table = self.stack.top();
        if !self.stack.reserve(2) || !self.stack.push_metatable(table) {
            return None;
        }
        self.stack.push_field(table + 1, mark);
        let is_marked = !matches!(self.value(), Value::Nil | Value::Boolean(false));
        self.stack.truncate(table);
        is_marked.then(|| self.stack.length(table) as i32)
    }

    /// Checks that the current value is a table with room for a value above it.
    fn table_and_room(&mut self) -> (*mut lua_State, i32) {
        let table = self.stack.top();
        self.stack.check_table(table);
        assert!(self.stack.reserve(1), "there is room for the contents of the table");
        (self.stack.lua, table)
    }

    /// Calls `visit` for each key of the current table, until it returns false.
    pub(crate) fn all_keys(&mut self, mut visit: impl FnMut(Value<'_>) -> bool) -> bool {
        let table = self.stack.top();
        self.stack.push_nil();
        while self.advance(table) {
            self.stack.pop();
            if !visit(self.value()) {
                self.stack.pop();
                return false;
            }
        }
        true
    }

    /// Looks at the field of the current table whose name is in a slot.
    pub(crate) fn field<R>(&mut self, name: i32, accept: impl FnOnce(Value<'_>) -> R) -> R {
        let table = self.stack.top();
        self.stack.push_copy(name);
        self.stack.get(table);
        let result = accept(self.value());
        self.stack.pop();
        result
    }

    /// Looks at an item of the current table.
    pub(crate) fn item<R>(&mut self, position: i32, accept: impl FnOnce(Value<'_>) -> R) -> R {
        self.stack.push_item(self.stack.top(), position);
        let result = accept(self.value());
        self.stack.pop();
        result
    }

    /// Looks at the table in a field of the current one. `false` if there is none.
    pub(crate) fn inner(&mut self, name: i32, accept: impl FnOnce(&mut Self) -> bool) -> bool {
        let table = self.stack.top();
        self.stack.push_copy(name);
        self.stack.get(table);
        let result = self.value() == Value::Table && accept(self);
        self.stack.truncate(table);
        result
    }

    /// Returns the number of keys in the current table.
    pub(crate) fn count_keys(&mut self) -> usize {
        let mut count = 0;
        self.all_keys(|_| {
            count += 1;
            true
        });
        count
    }

    /// Replaces the current table by one in a field of it.
    pub(crate) fn replace_by_field(&mut self, name: i32) {
        let table = self.stack.top();
        self.stack.push_copy(name);
        self.stack.get(table);
        self.stack.replace(table);
    }

    /// Returns whether Lua's stack has room for the contents of one more table.
    pub(crate) fn has_room(&mut self) -> bool {
        self.stack.reserve(SLOTS_PER_LEVEL)
    }

    /// Enters the current table, for which there must be [room](Self::has_room). [`next`](Self::next) goes to its first
    /// value.
    pub(crate) fn enter(&mut self, visit: Visit) {
        let table = self.stack.top();
        assert!(self.value() == Value::Table, "only tables are entered");
        if !matches!(visit, Visit::Items(_)) {
            self.stack.push_nil();
        }
        self.levels.push(Level { table, visit, visited: 0, at_key: false });
    }

    /// Goes to the value after the current one and what it contains.
    pub(crate) fn next(&mut self) -> Step {
        let Some(level) = self.levels.last_mut() else {
            debug_assert_eq!(self.stack.top(), self.bottom, "all tables were left");
            return Step::Done;
        };
        let (table, visit, first) = (level.table, level.visit, level.visited == 0);
        let found = match visit {
            Visit::Items(count) => {
                self.stack.truncate(table);
                let found = level.visited < count;
                if found {
                    self.stack.push_item(table, level.visited + 1);
                }
                found
            }
            Visit::KeysAndValues if level.at_key => {
                level.at_key = false;
                self.stack.truncate(table + 2);
                return Step::Value { visit, first: false };
            }
            _ => {
                self.stack.truncate(table + 1);
                level.at_key = visit == Visit::KeysAndValues;
                let found = self.advance(table);
                if found && matches!(visit, Visit::Keys | Visit::KeysAndValues) {
                    self.stack.push_copy(table + 1);
                }
                found
            }
        };
        if !found {
            self.levels.pop();
            return Step::End(visit);
        }
        if let Some(level) = self.levels.last_mut() {
            level.visited += 1;
        }
        Step::Value { visit, first }
    }

    /// Replaces the key at the top of the stack by the next one and pushes its value. At the end the key is dropped.
    fn advance(&mut self, table: i32) -> bool {
        debug_assert_eq!(self.stack.top(), table + 1, "the key is above its table");
        assert!(self.stack.reserve(2), "space was reserved with the table");
        // SAFETY: the slot above the table has nil or what the last call has left there, since only `Walk` uses the
        // stack, and the table has not changed since then. So Lua finds the key.
        let found = unsafe { lua_next(self.stack.lua, table) } != 0;
        self.stack.refresh();
        found
    }
}

/// Returns whether `push` pushes nil, and removes the value.
///
/// # Safety
/// `top` must be the highest slot, and `push` must push one value.
#[inline]
unsafe fn is_nil(lua: *mut lua_State, top: i32, push: impl FnOnce()) -> bool {
    push();
    // SAFETY: as the caller ensures.
    unsafe {
        let is_nil = lua_type(lua, -1) == LUA_TNIL;
        lua_settop(lua, top);
        is_nil
    }
}

/// A walk that is given up leaves no values behind.
impl Drop for Walk<'_, '_> {
    fn drop(&mut self) {
        // SAFETY: a stack can always become shorter, and `bottom` was its height.
        unsafe { lua_settop(self.stack.lua, self.bottom.min(self.stack.top())) };
        self.stack.refresh();
    }
}

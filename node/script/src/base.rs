//! Global functions of Lua that have to know read-only tables, the limits of a run, or what Redis has changed.
//!
//! * `pairs`, `rawget`, `rawset`, `getmetatable` and `setmetatable` know the fronts of read-only tables
//!   ([`sandbox`](crate::sandbox)).
//! * `pcall` returns the text of an error reply instead of its table, as scripts for older versions of Redis expect.
//!   Neither `pcall` nor `xpcall` catches the end of a script by force.
//! * `collectgarbage` has no lasting effect on the collector, which all scripts share.
//! * `unpack` computes the number of results without an overflow.

use std::borrow::Cow;

use crate::{
    lua::{Original, Raise, Stack, Value},
    number::{NUMBER_PRECISION, c_int, write_general},
    redis::until_zero,
    sandbox::{READ_ONLY, push_front},
};

type Result = std::result::Result<i32, Raise>;

/// What `collectgarbage` returns as the previous pause and step multiplier: Lua's defaults.
const COLLECTOR_SETTING: f64 = 200.0;

/// Replaces the functions in a table of globals.
pub(crate) fn open(stack: &mut Stack<'_>, globals: i32) {
    // `pairs` returns Lua's own `next` for ordinary tables, since that is faster.
    stack.push_field(globals, "next");
    stack.push_copy(stack.top());
    stack.surround(Original::Next);
    stack.push_copy(stack.top());
    stack.set_field(globals, "next");
    stack.push_function(pairs, 2);
    stack.set_field(globals, "pairs");
    stack.push_copy(globals);
    stack.set_function("collectgarbage", collectgarbage);
    stack.set_function("gcinfo", gcinfo);
    stack.set_function("pcall", pcall);
    stack.set_function("rawget", rawget);
    stack.set_function("rawset", rawset);
    stack.set_function("setmetatable", setmetatable);
    stack.set_function("unpack", unpack);
    stack.set_function("xpcall", xpcall);
    stack.pop();
}

/// Adds `getmetatable` to the globals, which shows scripts a read-only copy of the metatable of strings.
pub(crate) fn protect_strings(stack: &mut Stack<'_>, globals: i32) {
    stack.push_table(0);
    stack.push_field(globals, "string");
    stack.set_field(stack.top() - 1, "__index");
    push_front(stack);
    stack.push_function(getmetatable, 1);
    stack.set_field(globals, "getmetatable");
}

/// Handles an error that ends a script: makes it a table with the place where it happened.
pub(crate) fn on_error(stack: &mut Stack<'_>) -> Result {
    let position = stack.context().session.raised_at.take().or_else(|| stack.raised_at());
    if stack.value(1) != Value::Table || stack.push_real_table(1) {
        let mut text = b"ERR ".to_vec();
        match stack.value(1) {
            Value::Text(error) => text.extend_from_slice(error),
            Value::Number(error) => write_general(error, NUMBER_PRECISION, &mut text),
            Value::Boolean(error) => text.extend_from_slice(error.to_string().as_bytes()),
            Value::None | Value::Nil => text.extend_from_slice(b"nil"),
            _ => text.extend_from_slice(format!("{}: {:#x}", stack.type_name(1), stack.identity(1)).as_bytes()),
        }
        stack.push_error_reply(&text);
    } else {
        stack.push_copy(1);
    }
    if let Some(position) = position {
        let table = stack.top();
        stack.push_text(&position.source);
        stack.set_field(table, "source");
        stack.push_number(position.line.into());
        stack.set_field(table, "line");
    }
    Ok(1)
}

/// Notes where an error happened that one of our functions passes on.
pub(crate) fn note_position(stack: &mut Stack<'_>) -> Result {
    let position = stack.raised_at();
    stack.context().session.raised_at.replace(position);
    stack.push_copy(1);
    Ok(1)
}

fn pcall(stack: &mut Stack<'_>) -> Result {
    if stack.top() == 0 {
        // Redis calls the value that it returns on success.
        stack.push_boolean(false);
        stack.push_text(b"attempt to call a boolean value");
        return Ok(2);
    }
    let arguments = stack.top() - 1;
    stack.push_boolean(true);
    stack.insert(1);
    match stack.call(arguments, None, None) {
        Err(Raise::Value) => {}
        result => return result.map(|()| stack.top()),
    }
    stack.context().session.raised_at.take();
    if stack.value(2) == Value::Table && !stack.push_real_table(2) {
        stack.push_field(2, "err");
        if matches!(stack.value(3), Value::Text(_) | Value::Number(_)) {
            stack.replace(2);
        }
    }
    stack.truncate(2);
    stack.push_boolean(false);
    stack.replace(1);
    Ok(2)
}

fn xpcall(stack: &mut Stack<'_>) -> Result {
    if stack.top() < 2 {
        return Err(Raise::argument(2, "value expected"));
    }
    stack.truncate(2);
    stack.push_function(handle, 1);
    stack.insert(1);
    stack.push_boolean(true);
    stack.insert(2);
    // The slots are now: handler, result, function.
    match stack.call(0, None, Some(1)) {
        Err(Raise::Value) => {}
        result => return result.map(|()| stack.top() - 1),
    }
    stack.context().session.raised_at.take();
    stack.push_boolean(false);
    stack.replace(2);
    Ok(2)
}

/// Calls the handler of `xpcall`, unless the script has to end: then Lua would not interrupt it.
fn handle(stack: &mut Stack<'_>) -> Result {
    stack.truncate(1);
    if !stack.context().has_ended() {
        stack.push_upvalue(1);
        stack.insert(1);
        stack.call(1, Some(1), None)?;
    }
    Ok(1)
}

fn pairs(stack: &mut Stack<'_>) -> Result {
    stack.table(1)?;
    let is_read_only = stack.push_real_table(1);
    stack.push_upvalue(if is_read_only { 2 } else { 1 });
    stack.push_copy(1);
    stack.push_nil();
    Ok(3)
}

fn rawget(stack: &mut Stack<'_>) -> Result {
    stack.table(1)?;
    check_any(stack, 2)?;
    stack.truncate(2);
    let table = if stack.push_real_table(1) { 3 } else { 1 };
    stack.push_copy(2);
    stack.get(table);
    Ok(1)
}

fn rawset(stack: &mut Stack<'_>) -> Result {
    stack.table(1)?;
    check_any(stack, 2)?;
    check_any(stack, 3)?;
    stack.truncate(3);
    if stack.push_real_table(1) {
        return Err(Raise::Plain(READ_ONLY));
    }
    stack.set(1)?;
    Ok(1)
}

fn check_any(stack: &Stack<'_>, slot: i32) -> std::result::Result<(), Raise> {
    if slot <= stack.top() { Ok(()) } else { Err(Raise::argument(slot, "value expected")) }
}

fn getmetatable(stack: &mut Stack<'_>) -> Result {
    check_any(stack, 1)?;
    if matches!(stack.value(1), Value::Text(_)) {
        stack.push_upvalue(1);
        return Ok(1);
    }
    let is_read_only = stack.push_real_table(1);
    if !stack.push_metatable(if is_read_only { stack.top() } else { 1 }) {
        stack.push_nil();
    } else if is_read_only {
        push_front(stack);
    } else {
        stack.push_field(stack.top(), "__metatable");
        if stack.value(stack.top()) == Value::Nil {
            stack.pop();
        }
    }
    Ok(1)
}

fn setmetatable(stack: &mut Stack<'_>) -> Result {
    stack.table(1)?;
    if !matches!(stack.value(2), Value::Nil | Value::Table) {
        return Err(Raise::argument(2, "nil or table expected"));
    }
    stack.truncate(2);
    if stack.push_real_table(1) {
        return Err(Raise::Plain(READ_ONLY));
    }
    if stack.push_metatable(1) {
        stack.push_field(3, "__metatable");
        if stack.value(4) != Value::Nil {
            return Err(Raise::text("cannot change a protected metatable"));
        }
        stack.truncate(2);
    }
    stack.set_metatable(1);
    Ok(1)
}

fn collectgarbage(stack: &mut Stack<'_>) -> Result {
    let option = if matches!(stack.value(1), Value::None | Value::Nil) { &b"collect"[..] } else { stack.text(1)? };
    match until_zero(option) {
        b"collect" => {
            stack.collect_garbage();
            stack.push_number(0.0);
        }
        b"step" => {
            stack.collect_garbage();
            stack.push_boolean(true);
        }
        b"count" => stack.push_number(stack.context().memory_used() as f64 / 1024.0),
        b"stop" | b"restart" => stack.push_number(0.0),
        b"setpause" | b"setstepmul" => stack.push_number(COLLECTOR_SETTING),
        option => {
            let text = [b"invalid option '", option, b"'"].concat();
            return Err(Raise::Argument(1, Cow::Owned(text)));
        }
    }
    Ok(1)
}

fn gcinfo(stack: &mut Stack<'_>) -> Result {
    stack.push_number((stack.context().memory_used() / 1024) as f64);
    Ok(1)
}

fn unpack(stack: &mut Stack<'_>) -> Result {
    stack.table(1)?;
    let optional = |stack: &Stack<'_>, slot, default| match stack.value(slot) {
        Value::None | Value::Nil => Ok(default),
        _ => stack.number(slot).map(c_int),
    };
    let from = optional(stack, 2, 1)?;
    let to = optional(stack, 3, stack.length(1) as i32)?;
    if from > to {
        return Ok(0);
    }
    let count = i64::from(to) - i64::from(from) + 1;
    let count = i32::try_from(count).ok().filter(|&count| stack.reserve(count));
    let count = count.ok_or_else(|| Raise::text("too many results to unpack"))?;
    for position in from..=to {
        stack.push_item(1, position);
    }
    Ok(count)
}

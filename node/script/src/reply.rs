//! Replies: from a command into Lua, and from Lua to the client.
//!
//! A reply of a command comes from the host and is trusted to be whole. A value of a script can be anything, so what is
//! written is bounded by the memory of the run.

use node_protocol::{
    number::{parse_double, parse_i64},
    resp::{Protocol, Reply},
};

use crate::{
    error::without_line_ends,
    lua::{Raise, Stack, Step, Value, Visit, Walk},
    number::c_long,
    redis::until_zero,
};

/// The fields that make a table more than an array, in the order in which Redis looks for them, and those of a verbatim
/// string.
pub(crate) const FIELDS: [&str; 9] =
    ["err", "ok", "double", "big_number", "verbatim_string", "map", "set", "string", "format"];
/// The number of the former.
const TYPES: i32 = 7;

/// Pushes the reply of a command as a Lua value.
pub(crate) fn push(stack: &mut Stack<'_>, reply: &[u8]) -> Result<(), Raise> {
    let rest = push_next(stack, reply)?;
    debug_assert!(rest.is_empty(), "a command replies once");
    Ok(())
}

/// Pushes the first value and returns what follows it.
fn push_next<'a>(stack: &mut Stack<'_>, reply: &'a [u8]) -> Result<&'a [u8], Raise> {
    let (&kind, rest) = reply.split_first().ok_or_else(broken)?;
    let end = match kind {
        b'+' | b'-' | b'(' => memchr::memchr(b'\r', rest),
        // Most lines are a short number.
        _ => rest.iter().position(|&byte| byte == b'\r'),
    };
    let end = end.ok_or_else(broken)?;
    let (line, rest) = (&rest[..end], rest.get(end + 2..).ok_or_else(broken)?);
    if !stack.reserve(4) {
        return Err(Raise::text("reached lua stack limit"));
    }
    match kind {
        b':' => stack.push_number(parse_i64(line).ok_or_else(broken)? as f64),
        b'$' | b'=' => {
            let Some(length) = length(line)? else {
                stack.push_boolean(false);
                return Ok(rest);
            };
            let text = rest.get(..length).ok_or_else(broken)?;
            match text.split_at_checked(4) {
                Some((format, text)) if kind == b'=' => push_verbatim(stack, &format[..3], text),
                _ => stack.push_text(text),
            }
            return rest.get(length + 2..).ok_or_else(broken);
        }
        b'+' => push_wrapped(stack, "ok", |stack| stack.push_text(line)),
        b'-' => push_error(stack, line),
        b'*' | b'~' | b'%' => {
            let Some(length) = length(line)? else {
                stack.push_boolean(false);
                return Ok(rest);
            };
            return match kind {
                b'*' => push_array(stack, length, rest),
                b'~' => push_collection(stack, "set", length, rest),
                _ => push_collection(stack, "map", length, rest),
            };
        }
        b'_' => stack.push_nil(),
        b'#' => stack.push_boolean(line == b"t"),
        b',' => {
            let number = parse_double(line).ok_or_else(broken)?;
            push_wrapped(stack, "double", |stack| stack.push_number(number));
        }
        b'(' => push_wrapped(stack, "big_number", |stack| stack.push_text(line)),
        _ => return Err(broken()),
    }
    Ok(rest)
}

#[cold]
fn broken() -> Raise {
    Raise::text("the command has sent a broken reply")
}

/// Reads a length; `None` is the -1 of a null.
#[inline]
fn length(line: &[u8]) -> Result<Option<usize>, Raise> {
    if let [digit @ b'0'..=b'9'] = line {
        return Ok(Some(usize::from(digit - b'0')));
    }
    match parse_i64(line).ok_or_else(broken)? {
        -1 => Ok(None),
        length => usize::try_from(length).map(Some).map_err(|_| broken()),
    }
}

/// Pushes a table with one field.
fn push_wrapped(stack: &mut Stack<'_>, field: &str, push: impl FnOnce(&mut Stack<'_>)) {
    stack.push_record(1);
    let table = stack.top();
    push(stack);
    stack.set_field(table, field);
}

fn push_verbatim(stack: &mut Stack<'_>, format: &[u8], text: &[u8]) {
    push_wrapped(stack, "verbatim_string", |stack| {
        push_wrapped(stack, "string", |stack| stack.push_text(text));
        stack.push_text(format);
        stack.set_field(stack.top() - 1, "format");
    });
}

/// Pushes an error of a command. The second field tells Redis not to count the error twice; scripts see it.
fn push_error(stack: &mut Stack<'_>, text: &[u8]) {
    stack.push_error_reply(text);
    stack.push_boolean(true);
    stack.set_field(stack.top() - 1, "ignore_error_stats_update");
}

fn push_array<'a>(stack: &mut Stack<'_>, length: usize, mut rest: &'a [u8]) -> Result<&'a [u8], Raise> {
    // A null of RESP3 is nil and leaves a gap. What `#` then returns depends on how the table has grown, so it has to
    // grow as in Redis.
    let grows = stack.context().session.protocol.get() == Protocol::Resp3;
    stack.push_table(if grows { 0 } else { length });
    let table = stack.top();
    for position in 1..=length {
        rest = push_next(stack, rest)?;
        stack.set_item(table, position as i32);
        stack.check_memory(0)?;
    }
    Ok(rest)
}

/// Pushes a set or a map.
fn push_collection<'a>(
    stack: &mut Stack<'_>,
    kind: &str,
    length: usize,
    mut rest: &'a [u8],
) -> Result<&'a [u8], Raise> {
    stack.push_table(0);
    let outer = stack.top();
    stack.push_table(0);
    for _ in 0..length {
        rest = push_next(stack, rest)?;
        if kind == "map" {
            rest = push_next(stack, rest)?;
        } else {
            stack.push_boolean(true);
        }
        stack.set(outer + 1)?;
        stack.check_memory(0)?;
    }
    stack.set_field(outer, kind);
    Ok(rest)
}

/// Writes the value at the top of the stack as the reply of the script. The names of [`FIELDS`] are in the slots from
/// `fields` on.
pub(crate) fn write(stack: &mut Stack<'_>, fields: i32, reply: &mut Reply<'_>) -> Result<(), Raise> {
    let session = &stack.context().session;
    let protocol = session.protocol.get();
    if stack.value(stack.top()) != Value::Table {
        write_value(stack.value(stack.top()), protocol, reply);
        return Ok(());
    }
    // The table may be too large for the memory of the run, and then nothing of it must be written.
    let mut bytes = session.reply.borrow_mut();
    bytes.clear();
    let mut buffer = Reply::new(&mut bytes, reply.protocol());
    let mut walk = Walk::new(stack);
    'value: loop {
        if walk.value() != Value::Table {
            write_value(walk.value(), protocol, &mut buffer);
        } else if !walk.has_room() {
            buffer.error("ERR reached lua stack limit");
        } else if !walk.has_field(fields..fields + TYPES) {
            enter_items(&mut walk, &mut buffer);
        } else if !write_scalar(&mut walk, fields, &mut buffer) {
            enter_collection(&mut walk, fields, &mut buffer);
        }
        walk.check_memory(buffer.buffered())?;
        loop {
            match walk.next() {
                Step::Value { .. } => continue 'value,
                Step::End(_) => {}
                Step::Done => break 'value,
            }
        }
    }
    reply.raw(&bytes);
    Ok(())
}

/// Writes a value that is not a table. `protocol` is what the script has chosen.
fn write_value(value: Value<'_>, protocol: Protocol, reply: &mut Reply<'_>) {
    match value {
        Value::Number(number) => reply.integer(c_long(number)),
        Value::Text(text) => reply.bulk(text),
        Value::Boolean(value) if protocol == Protocol::Resp3 => reply.boolean(value),
        Value::Boolean(true) => reply.integer(1),
        _ => reply.null(),
    }
}

/// Writes the current table if one of its fields makes it a single value. Otherwise returns false.
fn write_scalar(walk: &mut Walk<'_, '_>, fields: i32, reply: &mut Reply<'_>) -> bool {
    let [err, ok, double, big_number, verbatim_string] = std::array::from_fn(|position| fields + position as i32);
    walk.field(err, |value| if_text(value, |text| reply.error_bytes(without_line_ends(until_zero(text)))))
        || walk.field(ok, |value| {
            if_text(value, |text| reply.raw(&[b"+", &*one_line(until_zero(text)), b"\r\n"].concat()))
        })
        || walk.field(double, |value| {
            let Value::Number(number) = value else { return false };
            reply.double(number);
            true
        })
        || walk.field(big_number, |value| {
            if_text(value, |digits| reply.big_number(&String::from_utf8_lossy(&one_line(digits))))
        })
        || walk.inner(verbatim_string, |walk| write_verbatim(walk, fields, reply))
}

/// Writes a value if it is a string. Otherwise returns false.
fn if_text(value: Value<'_>, write: impl FnOnce(&[u8])) -> bool {
    let Value::Text(text) = value else { return false };
    write(text);
    true
}

/// Writes a text with its format, which has three letters, if the current table has both.
fn write_verbatim(walk: &mut Walk<'_, '_>, fields: i32, reply: &mut Reply<'_>) -> bool {
    let text = |value: Value<'_>| if let Value::Text(text) = value { Some(text.to_vec()) } else { None };
    let [string, format] = [fields + 7, fields + 8].map(|name| walk.field(name, text));
    let (Some(string), Some(mut format)) = (string, format) else { return false };
    if reply.protocol() == Protocol::Resp2 {
        reply.bulk(&string);
        return true;
    }
    format.resize(3, b' ');
    let header = format!("={}\r\n", string.len() + 4);
    reply.raw(&[header.as_bytes(), &format, b":", &string, b"\r\n"].concat());
    true
}

/// Writes the beginning of a map or a set, and goes into it. Any other table is an array.
fn enter_collection(walk: &mut Walk<'_, '_>, fields: i32, reply: &mut Reply<'_>) {
    let is_table = |value: Value<'_>| value == Value::Table;
    let [map, set] = [fields + 5, fields + 6];
    if walk.field(map, is_table) {
        walk.replace_by_field(map);
        reply.map(walk.count_keys());
        walk.enter(Visit::KeysAndValues);
    } else if walk.field(set, is_table) {
        walk.replace_by_field(set);
        reply.set(walk.count_keys());
        walk.enter(Visit::Keys);
    } else {
        enter_items(walk, reply);
    }
}

/// Writes the beginning of an array, which ends at its first nil, and goes into it.
fn enter_items(walk: &mut Walk<'_, '_>, reply: &mut Reply<'_>) {
    let count = walk.count_items();
    reply.array(count as usize);
    walk.enter(Visit::Items(count));
}

/// Returns a text without line ends: they become blanks.
fn one_line(text: &[u8]) -> Vec<u8> {
    text.iter().map(|&byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }).collect()
}

//! `cjson.encode`

use super::{ARRAY_MARK, Configuration, InvalidNumbers, Result, configuration};
use crate::{
    lua::{Raise, Stack, Step, Value, Visit, Walk},
    number::write_general,
};

/// `cjson.encode(value)`
pub(super) fn encode(stack: &mut Stack<'_>) -> Result {
    if stack.top() != 1 {
        return Err(Raise::argument(1, "expected 1 argument"));
    }
    let options = configuration(stack);
    let session = &stack.context().session;
    let mut json = session.reply.borrow_mut();
    json.clear();
    let mut walk = Walk::new(stack);
    'value: loop {
        write_value(&mut walk, &options, &mut json)?;
        // The text exists twice when it is done.
        walk.check_memory(2 * json.len())?;
        loop {
            match walk.next() {
                Step::Value { visit, first } => {
                    if !first {
                        json.push(b',');
                    }
                    if visit == Visit::Values {
                        write_key(&walk, &options, &mut json)?;
                    }
                    continue 'value;
                }
                Step::End(Visit::Items(_)) => json.push(b']'),
                Step::End(_) => json.push(b'}'),
                Step::Done => break 'value,
            }
        }
    }
    drop(walk);
    stack.push_text(&json);
    Ok(1)
}

/// Writes the current value, or its beginning if it is a table, and enters that.
fn write_value(walk: &mut Walk<'_, '_>, options: &Configuration, json: &mut Vec<u8>) -> Result<()> {
    match walk.value() {
        Value::Text(text) => write_string(text, json),
        Value::Number(number) => write_number(number, options, json)?,
        Value::Boolean(value) => json.extend_from_slice(if value { b"true" } else { b"false" }),
        Value::Nil | Value::Null => json.extend_from_slice(b"null"),
        Value::Table => {
            let depth = walk.depth() + 1;
            if depth > options.encode_depth_max as usize || !walk.has_room() {
                return Err(Raise::text(format!("Cannot serialise, excessive nesting ({depth})")));
            }
            match array_length(walk, options)? {
                Some(length) => {
                    json.push(b'[');
                    walk.enter(Visit::Items(length));
                }
                None => {
                    json.push(b'{');
                    walk.enter(Visit::Values);
                }
            }
        }
        _ => return Err(refusal(walk.type_name(), "type not supported")),
    }
    Ok(())
}

fn refusal(kind: &str, reason: &str) -> Raise {
    Raise::text(format!("Cannot serialise {kind}: {reason}"))
}

/// Returns the last position of the current table if it is an array: if all keys are positions.
fn array_length(walk: &mut Walk<'_, '_>, options: &Configuration) -> Result<Option<i32>> {
    if let Some(length) = walk.length_if_marked(ARRAY_MARK) {
        return Ok(Some(length));
    }
    let (mut last, mut count) = (0_i32, 0_i32);
    let is_array = walk.all_keys(|key| {
        let Value::Number(key) = key else { return false };
        if key < 1.0 || key.floor() != key {
            return false;
        }
        if key > last.into() {
            // What does not fit becomes the least integer, as in C.
            last = if key <= i32::MAX.into() { key as i32 } else { i32::MIN };
        }
        count += 1;
        true
    });
    if !is_array || last <= 0 {
        return Ok(None);
    }
    if options.sparse_ratio > 0 && last > count.wrapping_mul(options.sparse_ratio) && last > options.sparse_safe {
        let refusal = || refusal("table", "excessively sparse array");
        return if options.sparse_convert { Ok(None) } else { Err(refusal()) };
    }
    Ok(Some(last))
}

fn write_key(walk: &Walk<'_, '_>, options: &Configuration, json: &mut Vec<u8>) -> Result<()> {
    match walk.key() {
        Value::Text(key) => write_string(key, json),
        Value::Number(key) => {
            json.push(b'"');
            write_number(key, options, json)?;
            json.push(b'"');
        }
        _ => return Err(refusal(walk.key_type_name(), "table key must be a number or string")),
    }
    json.push(b':');
    Ok(())
}

fn write_number(number: f64, options: &Configuration, json: &mut Vec<u8>) -> Result<()> {
    if !number.is_finite() {
        match options.encode_invalid {
            InvalidNumbers::Refused => return Err(refusal("number", "must not be NaN or Inf")),
            InvalidNumbers::Null => {
                json.extend_from_slice(b"null");
                return Ok(());
            }
            InvalidNumbers::Written if number.is_nan() => {
                json.extend_from_slice(b"nan");
                return Ok(());
            }
            InvalidNumbers::Written => {}
        }
    }
    write_general(number, options.encode_precision as usize, json);
    Ok(())
}

fn write_string(text: &[u8], json: &mut Vec<u8>) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    json.reserve(text.len() + 2);
    json.push(b'"');
    let mut rest = text;
    while let Some(at) = rest.iter().position(|&byte| matches!(byte, ..0x20 | b'"' | b'\\' | b'/' | 0x7f)) {
        json.extend_from_slice(&rest[..at]);
        let byte = rest[at];
        match byte {
            b'"' | b'\\' | b'/' => json.extend_from_slice(&[b'\\', byte]),
            0x08 => json.extend_from_slice(b"\\b"),
            b'\t' => json.extend_from_slice(b"\\t"),
            b'\n' => json.extend_from_slice(b"\\n"),
            0x0c => json.extend_from_slice(b"\\f"),
            b'\r' => json.extend_from_slice(b"\\r"),
            _ => {
                let [high, low] = [byte >> 4, byte & 15].map(|digit| DIGITS[usize::from(digit)]);
                json.extend_from_slice(&[b'\\', b'u', b'0', b'0', high, low]);
            }
        }
        rest = &rest[at + 1..];
    }
    json.extend_from_slice(rest);
    json.push(b'"');
}

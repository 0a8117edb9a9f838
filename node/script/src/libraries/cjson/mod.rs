//! The library `cjson`: JSON as lua-cjson 2.1 writes and reads it.

mod decode;
mod encode;

use std::borrow::Cow;

use crate::{
    limits::JSON_CONFIGURATIONS_MAX,
    lua::{Raise, Stack, Value},
    number::c_int,
    redis::until_zero,
};

type Result<T = i32> = std::result::Result<T, Raise>;

/// The field of a metatable by which a table is written as an array, even if it is empty.
const ARRAY_MARK: &str = "__is_cjson_array";

/// How one instance of the library writes and reads.
#[derive(Clone, Copy)]
struct Configuration {
    /// Whether an array with too many gaps becomes an object. Otherwise it is an error.
    sparse_convert: bool,
    /// An array has too many gaps if its last position is more than this many times the number of items; 0 if it never
    /// has.
    sparse_ratio: i32,
    /// Up to this last position an array never has too many gaps.
    sparse_safe: i32,
    encode_depth_max: i32,
    decode_depth_max: i32,
    encode_precision: i32,
    encode_invalid: InvalidNumbers,
    decode_invalid: bool,
    /// Whether decoded arrays get a metatable with [`ARRAY_MARK`].
    marks_arrays: bool,
    /// Without a meaning here: buffers are always kept.
    keep_buffer: bool,
}

/// What becomes of infinite numbers, and of those that are none.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InvalidNumbers {
    Refused,
    Written,
    Null,
}

impl Default for Configuration {
    fn default() -> Self {
        Self {
            sparse_convert: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth_max: 1000,
            decode_depth_max: 1000,
            encode_precision: 14,
            encode_invalid: InvalidNumbers::Refused,
            decode_invalid: true,
            marks_arrays: false,
            keep_buffer: true,
        }
    }
}

/// The configurations that the current run has changed. The first one is that of the global `cjson`, the others belong
/// to the results of `cjson.new`. Functions know theirs by its position.
#[derive(Default)]
pub(crate) struct Configurations(Vec<Configuration>);

impl Configurations {
    pub(crate) fn reset(&mut self) {
        self.0.clear();
    }

    fn get(&self, position: usize) -> Configuration {
        self.0.get(position).copied().unwrap_or_default()
    }

    fn get_mut(&mut self, position: usize) -> &mut Configuration {
        if self.0.len() <= position {
            self.0.resize(position + 1, Configuration::default());
        }
        &mut self.0[position]
    }
}

/// Pushes the library.
pub(crate) fn open(stack: &mut Stack<'_>) {
    push_instance(stack, 0);
}

/// `cjson.new()`
fn new(stack: &mut Stack<'_>) -> Result {
    let position = {
        let mut configurations = stack.context().session.json.borrow_mut();
        let position = configurations.0.len().max(1);
        if position >= JSON_CONFIGURATIONS_MAX {
            return Err(Raise::text("too many instances of cjson"));
        }
        configurations.get_mut(position);
        position
    };
    push_instance(stack, position);
    Ok(1)
}

fn push_instance(stack: &mut Stack<'_>, position: usize) {
    stack.push_table(0);
    let table = stack.top();
    macro_rules! set {
        ($($name:literal: $function:expr),*) => {$(
            stack.push_number(position as f64);
            stack.push_function($function, 1);
            stack.set_field(table, $name);
        )*};
    }
    set!(
        "encode": encode::encode,
        "decode": decode::decode,
        "encode_sparse_array": encode_sparse_array,
        "encode_max_depth": |stack: &mut Stack<'_>| {
            option(stack, |stack, options| integer(stack, 1, &mut options.encode_depth_max, 1, i32::MAX))
        },
        "decode_max_depth": |stack: &mut Stack<'_>| {
            option(stack, |stack, options| integer(stack, 1, &mut options.decode_depth_max, 1, i32::MAX))
        },
        "encode_number_precision": |stack: &mut Stack<'_>| {
            option(stack, |stack, options| integer(stack, 1, &mut options.encode_precision, 1, 14))
        },
        "encode_keep_buffer": |stack: &mut Stack<'_>| {
            option(stack, |stack, options| boolean(stack, 1, &mut options.keep_buffer))
        },
        "encode_invalid_numbers": |stack: &mut Stack<'_>| option(stack, encode_invalid_numbers),
        "decode_invalid_numbers": |stack: &mut Stack<'_>| {
            option(stack, |stack, options| boolean(stack, 1, &mut options.decode_invalid))
        },
        "decode_array_with_array_mt": |stack: &mut Stack<'_>| {
            option(stack, |stack, options| boolean(stack, 1, &mut options.marks_arrays))
        },
        "new": new
    );
    stack.push_null();
    stack.set_field(table, "null");
    stack.push_text(b"cjson");
    stack.set_field(table, "_NAME");
    stack.push_text(b"2.1.0");
    stack.set_field(table, "_VERSION");
}

/// Returns the position of the configuration that belongs to the running function.
fn position(stack: &mut Stack<'_>) -> usize {
    stack.push_upvalue(1);
    let position = stack.to_number(stack.top()).unwrap_or_default() as usize;
    stack.pop();
    position
}

fn configuration(stack: &mut Stack<'_>) -> Configuration {
    let position = position(stack);
    stack.context().session.json.borrow().get(position)
}

/// Carries out a function that changes one option, if there is an argument, and returns it.
fn option(stack: &mut Stack<'_>, change: impl FnOnce(&mut Stack<'_>, &mut Configuration) -> Result<()>) -> Result {
    change_options(stack, 1, change)
}

fn change_options(
    stack: &mut Stack<'_>,
    arguments: i32,
    change: impl FnOnce(&mut Stack<'_>, &mut Configuration) -> Result<()>,
) -> Result {
    if stack.top() > arguments {
        return Err(Raise::argument(arguments + 1, "found too many arguments"));
    }
    let position = position(stack);
    let mut configurations = stack.context().session.json.borrow_mut();
    change(stack, configurations.get_mut(position))?;
    Ok(arguments)
}

fn encode_sparse_array(stack: &mut Stack<'_>) -> Result {
    change_options(stack, 3, |stack, options| {
        while stack.top() < 3 {
            stack.push_nil();
        }
        boolean(stack, 1, &mut options.sparse_convert)?;
        integer(stack, 2, &mut options.sparse_ratio, 0, i32::MAX)?;
        integer(stack, 3, &mut options.sparse_safe, 0, i32::MAX)
    })
}

/// Reads an option that is an integer, if it is given, and pushes it.
fn integer(stack: &mut Stack<'_>, slot: i32, option: &mut i32, least: i32, most: i32) -> Result<()> {
    if !is_missing(stack, slot) {
        let value = c_int(stack.number(slot)?);
        if !(least..=most).contains(&value) {
            return Err(Raise::argument(1, format!("expected integer between {least} and {most}")));
        }
        *option = value;
    }
    stack.push_number((*option).into());
    Ok(())
}

/// Reads an option that is on or off, if it is given, and pushes it.
fn boolean(stack: &mut Stack<'_>, slot: i32, option: &mut bool) -> Result<()> {
    if let Value::Boolean(value) = stack.value(slot) {
        *option = value;
    } else if !is_missing(stack, slot) {
        *option = choice(stack, slot, &["off", "on"])? == 1;
    }
    stack.push_boolean(*option);
    Ok(())
}

fn encode_invalid_numbers(stack: &mut Stack<'_>, options: &mut Configuration) -> Result<()> {
    use InvalidNumbers::{Null, Refused, Written};
    if let Value::Boolean(value) = stack.value(1) {
        options.encode_invalid = if value { Written } else { Refused };
    } else if !is_missing(stack, 1) {
        options.encode_invalid = [Refused, Written, Null][choice(stack, 1, &["off", "on", "null"])?];
    }
    match options.encode_invalid {
        Null => stack.push_text(b"null"),
        value => stack.push_boolean(value == Written),
    }
    Ok(())
}

fn is_missing(stack: &Stack<'_>, slot: i32) -> bool {
    matches!(stack.value(slot), Value::None | Value::Nil)
}

/// Returns the position of an argument in a list of words.
fn choice(stack: &mut Stack<'_>, slot: i32, words: &[&str]) -> Result<usize> {
    let word = until_zero(stack.text(slot)?);
    let position = words.iter().position(|candidate| candidate.as_bytes() == word);
    position.ok_or_else(|| Raise::Argument(slot, Cow::Owned([b"invalid option '", word, b"'"].concat())))
}

//! `redis.register_function`: how a library says what it offers while it is loaded.

use std::{borrow::Cow, time::Instant};

use crate::{
    library::{Function, INVALID_NAME, valid_name},
    limits::LOAD_MAX,
    lua::{Raise, Stack, Step, Value, Visit, Walk},
    number::{NUMBER_PRECISION, write_general},
    script::ScriptFlags,
};

/// A library that is being loaded.
pub(crate) struct Loading {
    /// The functions that it has registered so far.
    pub(crate) functions: Vec<Function>,
    /// When it began, if it may be refused for taking too long.
    since: Option<Instant>,
}

impl Loading {
    /// For a library that has not been loaded before.
    pub(crate) fn first() -> Self {
        Self { functions: Vec::new(), since: Some(Instant::now()) }
    }

    /// For a library that was quick enough the first time. A busy machine must not refuse it now.
    pub(crate) fn again() -> Self {
        Self { functions: Vec::new(), since: None }
    }

    /// Returns whether the library takes too long.
    pub(crate) fn is_late(&self) -> bool {
        self.since.is_some_and(|since| since.elapsed() > LOAD_MAX)
    }
}

/// `redis.register_function(name, callback)` and `redis.register_function{function_name = …, callback = …, …}`.
///
/// The callback goes into the first item of the table that the running function keeps, under the name of the function.
pub(crate) fn register_function(stack: &mut Stack<'_>) -> Result<i32, Raise> {
    let function = match stack.top() {
        1 => read_named(stack)?,
        2 => read_positional(stack)?,
        _ => return Err(refusal("wrong number of arguments to redis.register_function")),
    };
    let mut loading = stack.context().session.loading.borrow_mut();
    let functions = &mut loading
        .as_mut()
        .ok_or_else(|| refusal("redis.register_function can only be called on FUNCTION LOAD command"))?
        .functions;
    if functions.iter().any(|other| other.name == function.name) {
        return Err(refusal("Function already exists in the library"));
    }
    // The callback is at the top of the stack.
    let callback = stack.top();
    stack.push_upvalue(1);
    stack.push_item(callback + 1, 1);
    stack.push_copy(callback);
    stack.set_field(callback + 2, &function.name);
    functions.push(function);
    Ok(0)
}

fn refusal(text: &'static str) -> Raise {
    Raise::Reply(Cow::Owned(format!("ERR {text}")))
}

fn read_positional(stack: &mut Stack<'_>) -> Result<Function, Raise> {
    let name = stack.text(1).map_err(|_| refusal("first argument to redis.register_function must be a string"))?;
    if stack.value(2) != Value::Function {
        return Err(refusal("second argument to redis.register_function must be a function"));
    }
    function(name, None, ScriptFlags::default())
}

fn function(name: &[u8], description: Option<Vec<u8>>, flags: ScriptFlags) -> Result<Function, Raise> {
    let name = valid_name(name).ok_or_else(|| refusal(INVALID_NAME))?;
    Ok(Function { name, description, flags: ScriptFlags { has_header: true, ..flags } })
}

fn read_named(stack: &mut Stack<'_>) -> Result<Function, Raise> {
    if stack.value(1) != Value::Table {
        let text = "calling redis.register_function with a single argument is only applicable to Lua table \
                    (representing named arguments).";
        return Err(refusal(text));
    }
    let (mut name, mut description, mut callback, mut flags) = (None, None, None, ScriptFlags::default());
    let mut walk = Walk::new(stack);
    walk.enter(Visit::Values);
    while let Step::Value { .. } = walk.next() {
        let key = match walk.key() {
            Value::Text(key) => key.to_vec(),
            Value::Number(_) => Vec::new(),
            _ => return Err(refusal("named argument key given to redis.register_function is not a string")),
        };
        match key.to_ascii_lowercase().as_slice() {
            b"function_name" => {
                let text = "function_name argument given to redis.register_function must be a string";
                name = Some(string(walk.value()).ok_or_else(|| refusal(text))?);
            }
            b"description" => {
                let text = "description argument given to redis.register_function must be a string";
                description = Some(string(walk.value()).ok_or_else(|| refusal(text))?);
            }
            b"callback" if walk.value() == Value::Function => callback = Some(key),
            b"callback" => {
                return Err(refusal("callback argument given to redis.register_function must be a function"));
            }
            b"flags" => flags = read_flags(&mut walk)?,
            _ => return Err(refusal("unknown argument given to redis.register_function")),
        }
    }
    drop(walk);
    let name = name.ok_or_else(|| refusal("redis.register_function must get a function name argument"))?;
    let callback = callback.ok_or_else(|| refusal("redis.register_function must get a callback argument"))?;
    stack.push_text(&callback);
    stack.get(1);
    function(&name, description, flags)
}

/// Returns a string, also of a number.
fn string(value: Value<'_>) -> Option<Vec<u8>> {
    match value {
        Value::Text(text) => Some(text.to_vec()),
        Value::Number(number) => {
            let mut text = Vec::new();
            write_general(number, NUMBER_PRECISION, &mut text);
            Some(text)
        }
        _ => None,
    }
}

/// Reads the names of flags in the current table.
fn read_flags(walk: &mut Walk<'_, '_>) -> Result<ScriptFlags, Raise> {
    if walk.value() != Value::Table {
        return Err(refusal("flags argument to redis.register_function must be a table representing function flags"));
    }
    let mut flags = ScriptFlags::default();
    for position in 1..=walk.count_items() {
        let name = walk.item(position, string).unwrap_or_default().to_ascii_lowercase();
        *flags.named(&name).ok_or_else(|| refusal("unknown flag given"))? = true;
    }
    Ok(flags)
}

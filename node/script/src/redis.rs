//! The functions of the table `redis`.

use std::borrow::Cow;

use node_protocol::resp::{ArgsBuf, Protocol};
use sha1_smol::Sha1;

use crate::{
    error::without_line_ends,
    host::LogLevel,
    lua::{Raise, Stack, Value},
    number::{c_int, write_general},
    reply,
    script::hexadecimal,
};

/// The version that scripts see. It is the one that the server reports.
pub(crate) const VERSION: &str = "7.4.0";
/// The same as a number: a byte for each part.
pub(crate) const VERSION_NUMBER: u32 = 0x07_04_00;
/// `redis.REPL_ALL`: all flags of `redis.set_repl`.
pub(crate) const REPLICATE_ALL: i32 = 3;

/// The digits with which a number becomes an argument of a command. They identify it.
const ARGUMENT_PRECISION: usize = 17;

type Result = std::result::Result<i32, Raise>;

/// `redis.call(command, …)`: an error of the command ends the script.
pub(crate) fn call(stack: &mut Stack<'_>) -> Result {
    if run_command(stack)? { Ok(1) } else { Err(Raise::Value) }
}

/// `redis.pcall(command, …)`: an error of the command is a result.
pub(crate) fn pcall(stack: &mut Stack<'_>) -> Result {
    match run_command(stack) {
        Err(Raise::Reply(text)) => stack.push_error_reply(text.as_bytes()),
        result => _ = result?,
    }
    Ok(1)
}

/// Runs a command and pushes its reply. Returns whether it succeeded.
fn run_command(stack: &mut Stack<'_>) -> std::result::Result<bool, Raise> {
    let context = stack.context();
    let mut arguments = context.session.arguments.borrow_mut();
    read_arguments(stack, &mut arguments)?;
    stack.truncate(0);
    let mut bytes = context.session.reply.borrow_mut();
    bytes.clear();
    let protocol = context.session.protocol.get();
    context.with_host(|host| host.call(arguments.as_args(), protocol, &mut bytes)).ok_or(Raise::Ended)?;
    stack.check_memory(bytes.len())?;
    reply::push(stack, &bytes)?;
    Ok(bytes.first() != Some(&b'-'))
}

/// Reads the arguments of a command from the stack.
fn read_arguments(stack: &Stack<'_>, arguments: &mut ArgsBuf) -> std::result::Result<(), Raise> {
    arguments.clear();
    if stack.top() == 0 {
        return Err(refusal("Please specify at least one argument for this redis lib call"));
    }
    for slot in 1..=stack.top() {
        match stack.value(slot) {
            Value::Text(text) => {
                // Each argument is a copy, even if all are one string of Lua.
                stack.check_memory(arguments.size() + text.len())?;
                arguments.push(text);
            }
            Value::Number(number) => {
                let mut text = Vec::with_capacity(32);
                write_general(number, ARGUMENT_PRECISION, &mut text);
                arguments.push(&text);
            }
            _ => return Err(refusal("Lua redis lib command arguments must be strings or integers")),
        }
    }
    Ok(())
}

fn refusal(text: &str) -> Raise {
    Raise::Reply(Cow::Owned(format!("ERR {text}")))
}

/// `redis.error_reply(text)`
pub(crate) fn error_reply(stack: &mut Stack<'_>) -> Result {
    let text = match (stack.top(), stack.value(1)) {
        (1, Value::Text(text)) => error_text(text),
        _ => b"ERR wrong number or type of arguments".to_vec(),
    };
    stack.push_error_reply(&text);
    Ok(1)
}

/// Returns the text of an error reply: without its `-`, and with the code `ERR` if there is only one word.
fn error_text(text: &[u8]) -> Vec<u8> {
    let text = until_zero(text);
    let text = text.strip_prefix(b"-").unwrap_or(text);
    let (code, message) = match memchr::memchr(b' ', text) {
        Some(blank) => (&text[..blank], &text[blank + 1..]),
        None => (&b"ERR"[..], text),
    };
    let start = message.iter().position(|byte| !matches!(byte, b'\r' | b'\n')).unwrap_or(message.len());
    [code, b" ", without_line_ends(&message[start..])].concat()
}

/// Returns the part of a text that Redis sees where it uses strings of C.
pub(crate) fn until_zero(text: &[u8]) -> &[u8] {
    &text[..memchr::memchr(0, text).unwrap_or(text.len())]
}

/// `redis.status_reply(text)`
pub(crate) fn status_reply(stack: &mut Stack<'_>) -> Result {
    if stack.top() != 1 || !matches!(stack.value(1), Value::Text(_)) {
        stack.push_error_reply(b"ERR wrong number or type of arguments");
        return Ok(1);
    }
    stack.push_record(1);
    stack.push_copy(1);
    stack.set_field(2, "ok");
    Ok(1)
}

/// `redis.sha1hex(text)`
pub(crate) fn sha1hex(stack: &mut Stack<'_>) -> Result {
    if stack.top() != 1 {
        return Err(refusal("wrong number of arguments"));
    }
    let digest = Sha1::from(stack.text(1).unwrap_or_default()).digest();
    stack.push_text(hexadecimal(digest.bytes()).as_bytes());
    Ok(1)
}

/// `redis.log(level, text, …)`
pub(crate) fn log(stack: &mut Stack<'_>) -> Result {
    if stack.top() < 2 {
        return Err(refusal("redis.log() requires two arguments or more."));
    }
    let level = stack.to_number(1).ok_or_else(|| refusal("First argument must be a number (log level)."))?;
    let level = usize::try_from(c_int(level)).ok().and_then(|level| LogLevel::ALL.get(level));
    let level = *level.ok_or_else(|| refusal("Invalid debug level."))?;
    let mut message = Vec::new();
    for slot in 2..=stack.top() {
        if let Ok(text) = stack.text(slot) {
            if slot > 2 {
                message.push(b' ');
            }
            message.extend_from_slice(text);
            stack.check_memory(message.len())?;
        }
    }
    stack.context().with_host(|host| host.log(level, &message));
    Ok(0)
}

/// `redis.setresp(version)`
pub(crate) fn setresp(stack: &mut Stack<'_>) -> Result {
    if stack.top() != 1 {
        return Err(refusal("redis.setresp() requires one argument."));
    }
    let version = stack.to_number(1).map_or(0, c_int);
    let protocol = Protocol::from_version(version.into()).ok_or_else(|| refusal("RESP version must be 2 or 3."))?;
    stack.context().session.protocol.set(protocol);
    Ok(0)
}

/// `redis.set_repl(flags)`: checks the flags. What a script writes is always replicated, since a replica would
/// otherwise differ from its primary.
pub(crate) fn set_repl(stack: &mut Stack<'_>) -> Result {
    if stack.top() != 1 {
        return Err(refusal("redis.set_repl() requires two arguments."));
    }
    if stack.to_number(1).map_or(0, c_int) & !REPLICATE_ALL != 0 {
        return Err(refusal("Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE."));
    }
    Ok(0)
}

/// `redis.replicate_commands()`: Redis has replicated commands instead of scripts since version 7.
pub(crate) fn replicate_commands(stack: &mut Stack<'_>) -> Result {
    stack.push_boolean(true);
    Ok(1)
}

/// `redis.breakpoint()`: there is no debugger, so no stop.
pub(crate) fn breakpoint(stack: &mut Stack<'_>) -> Result {
    stack.push_boolean(false);
    Ok(1)
}

/// `redis.debug(…)`: there is no debugger to print to.
pub(crate) fn debug(_stack: &mut Stack<'_>) -> Result {
    Ok(0)
}

/// `redis.acl_check_cmd(command, …)`
pub(crate) fn acl_check_cmd(stack: &mut Stack<'_>) -> Result {
    let context = stack.context();
    let mut arguments = context.session.arguments.borrow_mut();
    read_arguments(stack, &mut arguments)?;
    let may_call = context.with_host(|host| host.may_call(arguments.as_args())).ok_or(Raise::Ended)?;
    stack.push_boolean(may_call.ok_or_else(|| refusal("Invalid command passed to redis.acl_check_cmd()"))?);
    Ok(1)
}

#[cfg(test)]
mod tests {
    use super::error_text;

    #[test]
    fn error_replies_have_a_code() {
        for (text, expected) in
            [("x", "ERR x"), ("-x y", "x y"), ("", "ERR "), ("x \r\ny z\r\n", "x y z"), ("a\0b c", "ERR a")]
        {
            assert_eq!(error_text(text.as_bytes()).escape_ascii().to_string(), expected);
        }
    }
}

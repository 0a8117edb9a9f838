//! `cjson.decode`

use std::borrow::Cow;

use super::{ARRAY_MARK, Configuration, Result, configuration};
use crate::{
    lua::{Raise, Stack},
    number::read_number,
    redis::until_zero,
};

/// `cjson.decode(text)`
pub(super) fn decode(stack: &mut Stack<'_>) -> Result {
    if stack.top() != 1 {
        return Err(Raise::argument(1, "expected 1 argument"));
    }
    let options = configuration(stack);
    let text = stack.text(1)?;
    if matches!(text, [0, _, ..] | [_, 0, ..]) {
        return Err(Raise::text("JSON parser does not support UTF-16 or UTF-32"));
    }
    // A zero byte ends the text, as a string of C.
    let mut reader = Reader { text: until_zero(text), at: 0, token_at: 0, options };
    let mut open: Vec<Open> = Vec::new();
    let mut token = reader.next();
    let metatable = options.marks_arrays.then(|| {
        stack.push_record(1);
        stack.push_boolean(true);
        stack.set_field(stack.top() - 1, ARRAY_MARK);
        stack.top()
    });
    'value: loop {
        match token {
            Token::String(text) => stack.push_text(&text),
            Token::Number(number) => stack.push_number(number),
            Token::Boolean(value) => stack.push_boolean(value),
            Token::Null => stack.push_null(),
            Token::ObjectStart => {
                reader.check_depth(stack, open.len() + 1)?;
                stack.push_table(0);
                token = reader.next();
                if !matches!(token, Token::ObjectEnd) {
                    open.push(Open { table: stack.top(), items: None });
                    token = reader.key(stack, token)?;
                    continue;
                }
            }
            Token::ArrayStart => {
                reader.check_depth(stack, open.len() + 1)?;
                stack.push_table(0);
                if let Some(metatable) = metatable {
                    stack.push_copy(metatable);
                    stack.set_metatable(stack.top() - 1);
                }
                token = reader.next();
                if !matches!(token, Token::ArrayEnd) {
                    open.push(Open { table: stack.top(), items: Some(0) });
                    continue;
                }
            }
            _ => return Err(reader.unexpected("value", &token)),
        }
        stack.check_memory(0)?;
        // The value is complete. Perhaps it also completes those around it.
        while let Some(Open { table, items }) = open.last_mut() {
            if let Some(count) = items {
                *count += 1;
                stack.set_item(*table, *count);
            } else {
                stack.set(*table)?;
            }
            token = reader.next();
            match (&token, &items) {
                (Token::ArrayEnd, Some(_)) | (Token::ObjectEnd, None) => _ = open.pop(),
                (Token::Comma, Some(_)) => {
                    token = reader.next();
                    continue 'value;
                }
                (Token::Comma, None) => {
                    token = reader.next();
                    token = reader.key(stack, token)?;
                    continue 'value;
                }
                (_, Some(_)) => return Err(reader.unexpected("comma or array end", &token)),
                (_, None) => return Err(reader.unexpected("comma or object end", &token)),
            }
        }
        return match reader.next() {
            Token::End => Ok(1),
            token => Err(reader.unexpected("the end", &token)),
        };
    }
}

/// An array or object whose end was not read yet.
struct Open {
    /// The slot of its table.
    table: i32,
    /// The number of items if it is an array.
    items: Option<i32>,
}

enum Token<'a> {
    ObjectStart,
    ObjectEnd,
    ArrayStart,
    ArrayEnd,
    Colon,
    Comma,
    String(Cow<'a, [u8]>),
    Number(f64),
    Boolean(bool),
    Null,
    End,
    /// What is wrong with the text.
    Error(&'static str),
}

struct Reader<'a> {
    text: &'a [u8],
    at: usize,
    /// Where the last token begins, or where it is wrong.
    token_at: usize,
    options: Configuration,
}

impl<'a> Reader<'a> {
    /// Reads the key of an object, which `token` has to be, and the colon. Returns what follows.
    fn key(&mut self, stack: &mut Stack<'_>, token: Token<'a>) -> Result<Token<'a>> {
        let Token::String(key) = token else { return Err(self.unexpected("object key string", &token)) };
        stack.push_text(&key);
        match self.next() {
            Token::Colon => Ok(self.next()),
            token => Err(self.unexpected("colon", &token)),
        }
    }

    fn check_depth(&self, stack: &mut Stack<'_>, depth: usize) -> Result<()> {
        // A table, a key and a value.
        if depth <= self.options.decode_depth_max as usize && stack.reserve(3) {
            return Ok(());
        }
        Err(Raise::text(format!("Found too many nested data structures ({depth}) at character {}", self.at)))
    }

    #[cold]
    fn unexpected(&self, expected: &str, token: &Token<'_>) -> Raise {
        let found = match token {
            Token::ObjectStart => "T_OBJ_BEGIN",
            Token::ObjectEnd => "T_OBJ_END",
            Token::ArrayStart => "T_ARR_BEGIN",
            Token::ArrayEnd => "T_ARR_END",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::String(_) => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::End => "T_END",
            Token::Error(error) => error,
        };
        Raise::text(format!("Expected {expected} but found {found} at character {}", self.token_at + 1))
    }

    fn next(&mut self) -> Token<'a> {
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
        self.token_at = self.at;
        let rest = &self.text[self.at..];
        let (token, length) = match rest {
            [] => return Token::End,
            [b'{', ..] => (Token::ObjectStart, 1),
            [b'}', ..] => (Token::ObjectEnd, 1),
            [b'[', ..] => (Token::ArrayStart, 1),
            [b']', ..] => (Token::ArrayEnd, 1),
            [b',', ..] => (Token::Comma, 1),
            [b':', ..] => (Token::Colon, 1),
            [b'"', ..] => return self.string(),
            [b'-' | b'0'..=b'9', ..] => return self.number(),
            [b't', b'r', b'u', b'e', ..] => (Token::Boolean(true), 4),
            [b'f', b'a', b'l', b's', b'e', ..] => (Token::Boolean(false), 5),
            [b'n', b'u', b'l', b'l', ..] => (Token::Null, 4),
            [b'+' | b'i' | b'I' | b'n' | b'N', ..] if self.options.decode_invalid && is_invalid(rest) => {
                return self.number();
            }
            _ => return Token::Error("invalid token"),
        };
        self.at += length;
        token
    }

    fn number(&mut self) -> Token<'a> {
        let rest = &self.text[self.at..];
        if !self.options.decode_invalid && is_invalid(rest) {
            return Token::Error("invalid number");
        }
        match read_number(rest) {
            Some((number, length)) => {
                self.at += length;
                Token::Number(number)
            }
            None => Token::Error("invalid number"),
        }
    }

    /// Reads a string, whose opening quote is next.
    fn string(&mut self) -> Token<'a> {
        self.at += 1;
        let mut decoded: Cow<'a, [u8]> = Cow::Borrowed(&[]);
        loop {
            let rest = &self.text[self.at..];
            let Some(length) = memchr::memchr2(b'"', b'\\', rest) else {
                return self.string_error(self.text.len(), "unexpected end of string");
            };
            if decoded.is_empty() {
                decoded = Cow::Borrowed(&rest[..length]);
            } else {
                decoded.to_mut().extend_from_slice(&rest[..length]);
            }
            self.at += length;
            if rest[length] == b'"' {
                self.at += 1;
                return Token::String(decoded);
            }
            let escape = &rest[length + 1..];
            let decoded = decoded.to_mut();
            match escape.first() {
                Some(&byte @ (b'"' | b'\\' | b'/')) => decoded.push(byte),
                Some(b'b') => decoded.push(0x08),
                Some(b't') => decoded.push(b'\t'),
                Some(b'n') => decoded.push(b'\n'),
                Some(b'f') => decoded.push(0x0c),
                Some(b'r') => decoded.push(b'\r'),
                Some(b'u') => match code_point(&escape[1..]) {
                    Some((character, digits)) => {
                        decoded.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                        self.at += digits;
                    }
                    None => return self.string_error(self.at, "invalid unicode escape code"),
                },
                _ => return self.string_error(self.at, "invalid escape code"),
            }
            self.at += 2;
        }
    }

    fn string_error(&mut self, at: usize, error: &'static str) -> Token<'a> {
        self.token_at = at;
        Token::Error(error)
    }
}

/// Reads the digits after `\u`. Returns the character with the number of bytes that it took. Two escapes may form one
/// character.
fn code_point(text: &[u8]) -> Option<(char, usize)> {
    let unit = |at: usize| {
        let digits = text.get(at..at + 4)?;
        digits.iter().try_fold(0, |unit, &digit| Some(unit << 4 | char::from(digit).to_digit(16)?))
    };
    let high = unit(0)?;
    if high & 0xf800 != 0xd800 {
        return char::from_u32(high).map(|character| (character, 4));
    }
    let low = if text[4..].starts_with(b"\\u") { unit(6)? } else { return None };
    if high & 0x400 != 0 || low & 0xfc00 != 0xdc00 {
        return None;
    }
    char::from_u32(0x10000 + ((high & 0x3ff) << 10 | low & 0x3ff)).map(|character| (character, 10))
}

/// Returns whether a text begins with a number that `strtod` accepts and JSON does not.
fn is_invalid(text: &[u8]) -> bool {
    let unsigned = text.strip_prefix(b"-").unwrap_or(text);
    match unsigned {
        _ if text[0] == b'+' => true,
        [b'0', next, ..] => matches!(next, b'x' | b'X' | b'0'..=b'9'),
        [..=b'9', ..] => false,
        _ => unsigned.get(..3).is_some_and(|name| [&b"inf"[..], b"nan"].iter().any(|n| name.eq_ignore_ascii_case(n))),
    }
}

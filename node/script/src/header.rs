//! The first line of a script or library: `#!lua flags=no-writes`, `#!lua name=mylib`.
//!
//! It is split into words as a line that a person types to the server is, with the same quotes and escapes.

use node_protocol::resp::{ArgsBuf, Limits, Parsed, Parser};

/// What the first line can lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HeaderError {
    /// The text does not begin with `#!`.
    Missing,
    /// The line has no end.
    Unfinished,
    /// A quote is not closed.
    Malformed,
}

/// Splits the first line of `text` into words. Returns them with the length of the line without its end: the code that
/// follows keeps the line end, so that its lines have the numbers that they have for the author.
pub(crate) fn split(text: &[u8]) -> Result<(ArgsBuf, usize), HeaderError> {
    if !text.starts_with(b"#!") {
        return Err(HeaderError::Missing);
    }
    let length = memchr::memchr(b'\n', text).ok_or(HeaderError::Unfinished)?;
    match Parser::new().parse(&text[..=length], &Limits::DEFAULT) {
        Ok(Parsed::Request { args, .. }) => Ok((args.into(), length)),
        _ => Err(HeaderError::Malformed),
    }
}

#[cfg(test)]
mod tests {
    use super::{HeaderError, split};

    #[test]
    fn the_first_line_is_split_like_a_typed_command() {
        let (words, length) = split(b"#!lua \"flags=a b\"\nreturn 1").unwrap();
        assert_eq!(words.as_args().iter().collect::<Vec<_>>(), [&b"#!lua"[..], b"flags=a b"]);
        assert_eq!(length, 17);
        assert_eq!(split(b"return 1\n").unwrap_err(), HeaderError::Missing);
        assert_eq!(split(b"#!lua").unwrap_err(), HeaderError::Unfinished);
        assert_eq!(split(b"#!lua 'a\n").unwrap_err(), HeaderError::Malformed);
    }
}

//! A script that a client sent: its text, its digest and its flags.

use std::hash::{Hash, Hasher};

use sha1_smol::Sha1;

use crate::{
    error::ScriptError,
    header::{self, HeaderError},
};

/// A script by its text. It can be shared between threads; each [`Interpreter`](crate::Interpreter) compiles it for
/// itself.
#[derive(Debug)]
pub struct Script {
    body: Box<[u8]>,
    /// The length of the first line, if that is a header.
    header: usize,
    flags: ScriptFlags,
    digest: String,
    id: ScriptId,
}

/// What a script says of itself in its first line, `#!lua flags=…`, or a function when it is registered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScriptFlags {
    /// Whether there is a header at all. Scripts without one run in Redis's compatibility mode: they are not refused
    /// as a whole, but each of their commands is checked.
    pub has_header: bool,
    /// `no-writes`: the script calls no command that writes.
    pub no_writes: bool,
    /// `allow-oom`: the script may run when the node is out of memory.
    pub allow_oom: bool,
    /// `allow-stale`: the script may run on a replica without a primary.
    pub allow_stale: bool,
    /// `no-cluster`: the script does not run in cluster mode.
    pub no_cluster: bool,
    /// `allow-cross-slot-keys`: the script may use keys of several slots.
    pub allow_cross_slot_keys: bool,
}

/// The digest in binary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ScriptId([u8; 20]);

/// Any part of a digest is a good hash.
impl Hash for ScriptId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let [a, b, c, d, e, f, g, h, ..] = self.0;
        state.write_u64(u64::from_ne_bytes([a, b, c, d, e, f, g, h]));
    }
}

impl Script {
    /// Reads the header and computes the digest. The text is not compiled yet.
    ///
    /// The digest of a short script costs about as much as running it. So a caller that gets the same text again and
    /// again should keep the result.
    ///
    /// # Errors
    /// [`ScriptError`] with Redis's text if the header is not one that Redis 7.0 accepts.
    pub fn new(body: &[u8]) -> Result<Self, ScriptError> {
        let (flags, header) = match header::split(body) {
            Err(HeaderError::Missing) => (ScriptFlags::default(), 0),
            Err(HeaderError::Unfinished) => return Err(ScriptError::new("ERR Invalid script shebang")),
            Err(HeaderError::Malformed) => return Err(ScriptError::new("ERR Invalid engine in script shebang")),
            Ok((words, length)) => (ScriptFlags::from_header(words.as_args().iter())?, length),
        };
        let id = Sha1::from(body).digest().bytes();
        Ok(Self { body: body.into(), header, flags, digest: hexadecimal(id), id: ScriptId(id) })
    }

    /// Returns the SHA-1 of the body: 40 lower-case hexadecimal digits.
    pub fn digest(&self) -> &str {
        &self.digest
    }

    /// Returns the text, with its header.
    pub fn body(&self) -> &[u8] {
        &self.body
    }

    /// Returns what the header says.
    pub fn flags(&self) -> ScriptFlags {
        self.flags
    }

    pub(crate) fn id(&self) -> &ScriptId {
        &self.id
    }

    /// Returns the text that is compiled.
    pub(crate) fn code(&self) -> &[u8] {
        &self.body[self.header..]
    }
}

impl ScriptFlags {
    fn from_header<'a>(mut words: impl Iterator<Item = &'a [u8]>) -> Result<Self, ScriptError> {
        let engine = words.next().unwrap_or_default();
        if engine != b"#!lua" {
            return Err(refusal("Unexpected engine in script shebang: ", engine));
        }
        let mut flags = Self { has_header: true, ..Self::default() };
        for word in words {
            let names = word.strip_prefix(b"flags=").ok_or_else(|| refusal("Unknown lua shebang option: ", word))?;
            if names.is_empty() {
                continue;
            }
            for name in names.split(|&byte| byte == b',') {
                *flags.named(name).ok_or_else(|| refusal("Unexpected flag in script shebang: ", name))? = true;
            }
        }
        Ok(flags)
    }

    /// Returns the flag with this name.
    pub(crate) fn named(&mut self, name: &[u8]) -> Option<&mut bool> {
        match name {
            b"no-writes" => Some(&mut self.no_writes),
            b"allow-oom" => Some(&mut self.allow_oom),
            b"allow-stale" => Some(&mut self.allow_stale),
            b"no-cluster" => Some(&mut self.no_cluster),
            b"allow-cross-slot-keys" => Some(&mut self.allow_cross_slot_keys),
            _ => None,
        }
    }
}

/// Returns the lower-case digits of a digest.
pub(crate) fn hexadecimal(digest: [u8; 20]) -> String {
    let digits = digest.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)])).collect()
}

fn refusal(text: &str, word: &[u8]) -> ScriptError {
    ScriptError::new([b"ERR ", text.as_bytes(), word].concat())
}

#[cfg(test)]
mod tests {
    use super::{Script, ScriptFlags};

    #[test]
    fn a_script_without_header_has_a_digest_and_no_flags() {
        let script = Script::new(b"return 1").unwrap();
        assert_eq!(script.digest(), "e0e1f9fabfc9d4800c877a703b823ac0578ff8db");
        assert_eq!((script.flags(), script.code()), (ScriptFlags::default(), &b"return 1"[..]));
    }

    #[test]
    fn a_header_has_flags_and_its_line_end_stays_in_the_code() {
        let script = Script::new(b"#!lua flags=no-writes,allow-oom flags=no-cluster\nreturn 1").unwrap();
        let expected =
            ScriptFlags { has_header: true, no_writes: true, allow_oom: true, no_cluster: true, ..Default::default() };
        assert_eq!((script.flags(), script.code()), (expected, &b"\nreturn 1"[..]));
        assert!(Script::new(b"#!lua flags=\nreturn 1").unwrap().flags().has_header);
    }

    #[test]
    fn wrong_headers_are_refused_with_the_texts_of_redis() {
        for (body, text) in [
            (&b"#!lua"[..], "ERR Invalid script shebang"),
            (b"#!lua \"a\nreturn 1", "ERR Invalid engine in script shebang"),
            (b"#!python\nreturn 1", "ERR Unexpected engine in script shebang: #!python"),
            (b"#!lua name=x\nreturn 1", "ERR Unknown lua shebang option: name=x"),
            (b"#!lua flags=no-writes,\nreturn 1", "ERR Unexpected flag in script shebang: "),
            (b"#!lua flags=NO-WRITES\nreturn 1", "ERR Unexpected flag in script shebang: NO-WRITES"),
        ] {
            assert_eq!(Script::new(body).unwrap_err().to_string(), text);
        }
    }
}

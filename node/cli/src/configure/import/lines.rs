//! Reads a redis.conf and the files that it includes, as Redis does.

use std::{
    fs,
    path::{Path, PathBuf},
};

use node_protocol::{
    glob::{self, Case},
    resp::{Limits, Parsed, Parser},
};

/// How deep includes may nest. Policy: an error, since a file probably includes itself.
const DEPTH_MAX: usize = 16;

/// A setting: its name in lower case, and at least one value.
pub(super) type Line = (String, Vec<String>);

/// Returns the settings of a file in their order, with those of an included file in its place.
pub(super) fn read(path: &Path) -> Result<Vec<Line>, String> {
    let mut lines = Vec::new();
    add_file(path, 0, &mut lines).map(|()| lines)
}

fn add_file(path: &Path, depth: usize, lines: &mut Vec<Line>) -> Result<(), String> {
    let named = |reason: String| format!("{}: {reason}", path.display());
    let text = config::text::read(path).map_err(|error| named(error.to_string()))?;
    for (name, values) in parse(&text).map_err(named)? {
        if name != "include" {
            lines.push((name, values));
        } else if depth == DEPTH_MAX {
            return Err(named("it includes itself".to_owned()));
        } else {
            let dir = lines.iter().rfind(|(name, _)| name == "dir").map(|(_, values)| PathBuf::from(&values[0]));
            // Redis looks in its working directory, which is only known after `dir`.
            let places = [dir.unwrap_or_default().join(&values[0]), path.with_file_name(&values[0])];
            let found = places.iter().filter_map(|place| expand(place)).max_by_key(Vec::len);
            let found = found.ok_or_else(|| named(format!("cannot find {}, which it includes", values[0])))?;
            found.iter().try_for_each(|included| add_file(included, depth + 1, lines))?;
        }
    }
    Ok(())
}

/// Returns the files of a path that may have wildcards in its last part; `None` if that file or folder does not exist.
fn expand(path: &Path) -> Option<Vec<PathBuf>> {
    let pattern = path.file_name()?.as_encoded_bytes();
    if !pattern.iter().any(|byte| b"*?[".contains(byte)) {
        return path.exists().then(|| vec![path.to_owned()]);
    }
    let fits = |name: &[u8]| glob::matches(pattern, name, Case::Sensitive) && (name[0] != b'.' || pattern[0] == b'.');
    let entries = fs::read_dir(path.with_file_name(".")).ok()?.flatten();
    let mut files: Vec<_> = entries.filter(|it| fits(it.file_name().as_encoded_bytes())).map(|it| it.path()).collect();
    files.sort();
    Some(files)
}

pub(super) fn parse(text: &[u8]) -> Result<Vec<Line>, String> {
    if text.contains(&0) {
        return Err("it is not plain text; save it as UTF-8".to_owned());
    }
    let end = if text.contains(&b'\n') { b'\n' } else { b'\r' };
    let mut lines = Vec::new();
    for (number, line) in (1..).zip(text.split(|byte| *byte == end).map(<[u8]>::trim_ascii)) {
        if line.contains(&b'\r') {
            return Err(format!("line {number} has a carriage return within it, which may hide a setting"));
        }
        if line.is_empty() || line.starts_with(b"#") {
            continue;
        }
        let mut values = words(line).ok_or(format!("line {number} has an open quote or an invalid escape"))?;
        let name = values.remove(0).to_lowercase();
        if values.is_empty() || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!("line {number} is not a name and a value"));
        }
        let is_secret = matches!(&*name, "requirepass" | "user");
        if is_secret && values.iter().any(|value| value.contains(char::REPLACEMENT_CHARACTER)) {
            return Err(format!("line {number} is not UTF-8"));
        }
        if name == "requirepass" && values.len() > 1 {
            return Err(format!("line {number} has a password with a space, and no quotes"));
        }
        lines.push((name, values));
    }
    Ok(lines)
}

/// Splits a line as Redis does, which is also how it splits an inline command.
fn words(line: &[u8]) -> Option<Vec<String>> {
    let (mut parser, line) = (Parser::new(), [line, b"\r\n"].concat());
    let Parsed::Request { args, .. } = parser.parse(&line, &Limits::DEFAULT).ok()? else { return None };
    Some(args.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect())
}

//! Rules: which key belongs to a row of a table.

use std::{collections::BTreeSet, fmt, path::Path, str::FromStr};

use serde::Deserialize;

/// A table, and the form of its keys.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Rule {
    /// As in SQL.
    pub(super) table: String,
    pub(super) key: Template,
    #[serde(default)]
    pub(super) database: u64,
}

/// A text with columns in braces. Doubled braces stand for themselves.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub(super) struct Template {
    text: String,
    /// What precedes the first column. It is not empty.
    prefix: String,
    /// Each column, and what follows it.
    parts: Vec<(String, String)>,
}

/// The letters for what a column can hold. They keep a sweep for `user:{id}` away from `user:7:cart`.
pub(super) const NUMBER: char = 'n';
pub(super) const UUID: char = 'u';
pub(super) const TEXT: char = 't';

/// Returns the rules of the command line and of a file.
pub(super) fn all(mut rules: Vec<Rule>, file: Option<&Path>) -> Result<Vec<Rule>, String> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct File {
        rule: Vec<Rule>,
    }
    if let Some(path) = file {
        let failed = |error: &dyn fmt::Display| format!("cannot use {}: {error}", path.display());
        let text = config::text::read_to_string(path).map_err(|error| failed(&error))?;
        rules.extend(toml::from_str::<File>(&text).map_err(|error| failed(&error))?.rule);
        rules.first().ok_or_else(|| failed(&"it has no rule"))?;
    }
    let mut seen = BTreeSet::new();
    rules.retain(|rule| seen.insert(rule.to_string()));
    Ok(rules)
}

impl FromStr for Rule {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (table, key) = text.split_once('=').ok_or("write TABLE=KEY, such as 'users=user:{id}'")?;
        Ok(Self { table: table.to_owned(), key: key.to_owned().try_into()?, database: 0 })
    }
}

/// The name of a rule in messages and in the ledger.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.table, self.key.text)?;
        if self.database == 0 { Ok(()) } else { write!(f, " in database {}", self.database) }
    }
}

impl TryFrom<String> for Template {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let (mut prefix, mut parts, mut rest) = (String::new(), Vec::<(String, String)>::new(), text.as_str());
        while let Some(letter) = rest.chars().next() {
            rest = &rest[letter.len_utf8()..];
            if matches!(letter, '{' | '}') {
                if let Some(after) = rest.strip_prefix(letter) {
                    rest = after;
                } else {
                    let column = rest.split_once('}').filter(|(name, _)| letter == '{' && !name.is_empty());
                    let (name, after) = column.ok_or("write a column as {name}, and a brace of the key as {{ or }}")?;
                    parts.push((name.to_owned(), String::new()));
                    rest = after;
                    continue;
                }
            }
            parts.last_mut().map_or(&mut prefix, |(_, after)| after).push(letter);
        }
        if prefix.is_empty() {
            return Err("a key has to begin with a fixed text, or TRUNCATE would delete the keys of others");
        }
        Ok(Self { text, prefix, parts })
    }
}

impl Template {
    pub(super) fn prefix(&self) -> &str {
        &self.prefix
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().map(|(column, _)| column.as_str())
    }

    /// Returns the key for these values of the columns.
    pub(super) fn fill(&self, values: &[&[u8]]) -> Vec<u8> {
        let mut key = self.prefix.as_bytes().to_vec();
        for (value, (_, after)) in values.iter().zip(&self.parts) {
            key.extend_from_slice(value);
            key.extend_from_slice(after.as_bytes());
        }
        key
    }

    /// Returns whether any row could have this key. `kinds` has a letter for each column.
    pub(super) fn matches(&self, key: &[u8], kinds: &str) -> bool {
        let Some(key) = key.strip_prefix(self.prefix.as_bytes()) else { return false };
        // The places at which the parts so far may end.
        let mut ends = vec![false; key.len() + 1];
        ends[0] = true;
        for ((_, after), kind) in self.parts.iter().zip(kinds.chars().chain(std::iter::repeat(TEXT))) {
            let fits = |byte: u8| match kind {
                NUMBER => byte.is_ascii_digit() || byte == b'-',
                UUID => byte.is_ascii_hexdigit() || byte == b'-',
                _ => true,
            };
            let (begins, mut is_within) = (std::mem::replace(&mut ends, vec![false; key.len() + 1]), false);
            for at in 0..=key.len() {
                if (is_within || begins[at] && kind == TEXT) && key[at..].starts_with(after.as_bytes()) {
                    ends[at + after.len()] = true;
                }
                is_within = (is_within || begins[at]) && key.get(at).is_some_and(|byte| fits(*byte));
            }
        }
        ends[key.len()]
    }
}

#[cfg(test)]
mod tests {
    use super::Rule;

    #[test]
    fn key_has_the_values_of_its_columns_and_single_braces() {
        let rule: Rule = "shop.orders=ordér:{{{user}}}:{id}=".parse().unwrap();
        assert_eq!((&*rule.table, Vec::from_iter(rule.key.columns())), ("shop.orders", vec!["user", "id"]));
        assert_eq!(rule.key.fill(&[b"ann", b"7"]), "ordér:{ann}:7=".as_bytes());
        for text in ["users", "users=", "users={id}", "users=u:{id", "users=u:id}", "users=u:{}"] {
            text.parse::<Rule>().unwrap_err();
        }
    }

    #[test]
    fn sweep_matches_only_what_a_row_could_have() {
        for (key, kinds, fitting, others) in [
            ("user:{id}", "n", &["user:7", "user:-70"][..], &["user:", "user:7:cart", "users:7", "user:a"][..]),
            ("u:{mail}:{id}!", "tn", &["u:a:b:1!", "u::1!"], &["u:a:1", "u:a:b!", "u:1!"]),
            ("s:{id}", "u", &["s:0a-1F"], &["s:0a-1g"]),
            ("all", "", &["all"], &["all:1"]),
        ] {
            let template = format!("t={key}").parse::<Rule>().unwrap().key;
            assert!(fitting.iter().all(|key| template.matches(key.as_bytes(), kinds)), "{key}");
            assert!(!others.iter().any(|key| template.matches(key.as_bytes(), kinds)), "{key}");
        }
    }
}

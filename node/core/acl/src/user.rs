//! A user: whether it may log in and with which passwords, and its selectors.

use std::fmt::Write as _;

use node_protocol::{command_table::CommandId, database::Database};

use super::{Denial, Dialect, Fault, Hash, Request, RuleError, Selector, Shortcut};
use crate::limits::USER_RULES_MAX;

/// A user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    name: String,
    is_enabled: bool,
    /// `None` accepts any password.
    passwords: Option<Vec<Hash>>,
    /// Only kept: the payload of RESTORE is always checked.
    skips_sanitizing: bool,
    root: Selector,
    /// The selectors in parentheses.
    selectors: Vec<Selector>,
}

impl User {
    /// Creates a user that cannot log in, and may run no command.
    pub fn new(name: &str, all_channels: bool) -> Self {
        Self {
            name: name.to_owned(),
            is_enabled: false,
            passwords: Some(Vec::new()),
            skips_sanitizing: false,
            root: Selector::new(all_channels),
            selectors: Vec::new(),
        }
    }

    /// Creates a user that needs no password, and may do everything.
    pub fn unrestricted(name: &str) -> Self {
        Self { is_enabled: true, passwords: None, root: Selector::all(), ..Self::new(name, true) }
    }

    /// Reads what [`stored`](Self::stored) has written, here or in a later version. A command or category that only
    /// that version knows is skipped.
    ///
    /// # Errors
    /// [`Fault`], if any other rule is not understood.
    pub fn restore(name: &str, stored: &[u8], dialect: Dialect) -> Result<Self, Fault> {
        let mut user = Self::new(name, false);
        for (index, line) in stored.split(|byte| *byte == b'\n').enumerate() {
            user.selectors.extend((index > 0).then(|| Selector::new(false)));
            for rule in line.split(|byte| *byte == b' ') {
                let applied = match user.selectors.last_mut() {
                    Some(selector) => selector.apply(rule),
                    None => user.apply(rule, dialect),
                };
                if applied != Err(Fault::Unknown) {
                    applied?;
                }
            }
        }
        Ok(user)
    }

    /// Returns this user after these rules. A selector may be spread over several of them.
    ///
    /// # Errors
    /// The first rule that is refused.
    pub fn with<'r>(mut self, rules: impl Iterator<Item = &'r [u8]>, dialect: Dialect) -> Result<Self, RuleError> {
        let (rules, mut words) = (join_selectors(rules)?, 0);
        for rule in &rules {
            words += 1 + rule.iter().filter(|byte| **byte == b' ').count();
            let applied = if words > USER_RULES_MAX { Err(Fault::TooMany) } else { self.apply(rule, dialect) };
            applied.map_err(|fault| RuleError { rule: rule.clone(), fault })?;
        }
        if self.lines().map(|rules| rules.len()).sum::<usize>() > USER_RULES_MAX {
            return Err(RuleError { rule: rules.last().cloned().unwrap_or_default(), fault: Fault::TooMany });
        }
        Ok(self)
    }

    /// Returns this user with only one password, or with `nopass`.
    #[must_use]
    pub fn with_password(self, hash: Option<Hash>) -> Self {
        Self { passwords: hash.map(|hash| vec![hash]), ..self }
    }

    fn apply(&mut self, rule: &[u8], dialect: Dialect) -> Result<(), Fault> {
        match (&rule.to_ascii_lowercase()[..], rule) {
            (b"", _) => {}
            (word @ (b"on" | b"off"), _) => self.is_enabled = word == b"on",
            (b"nopass", _) => self.passwords = None,
            (b"resetpass", _) => self.passwords = Some(Vec::new()),
            (b"sanitize-payload", _) => self.skips_sanitizing = false,
            (b"skip-sanitize-payload", _) => self.skips_sanitizing = true,
            (b"clearselectors", _) => self.selectors.clear(),
            (b"reset", _) => *self = Self::new(&self.name, dialect.all_channels),
            (_, [b'>', password @ ..]) => self.add_password((dialect.hash)(password)),
            (_, [b'#', digits @ ..]) => self.add_password(parse_hash(digits)?),
            (_, [b'<', password @ ..]) => self.remove_password((dialect.hash)(password))?,
            (_, [b'!', digits @ ..]) => self.remove_password(parse_hash(digits)?)?,
            (_, [b'(', rules @ .., b')']) => {
                let mut selector = Selector::new(dialect.all_channels);
                let rules = rules.split(u8::is_ascii_whitespace);
                rules.filter(|rule| !rule.is_empty()).try_for_each(|rule| selector.apply(rule))?;
                self.selectors.push(selector);
            }
            _ => self.root.apply(rule)?,
        }
        Ok(())
    }

    fn add_password(&mut self, hash: Hash) {
        let passwords = self.passwords.get_or_insert_default();
        if !passwords.contains(&hash) {
            passwords.push(hash);
        }
    }

    fn remove_password(&mut self, hash: Hash) -> Result<(), Fault> {
        let passwords = self.passwords.as_mut().filter(|passwords| passwords.contains(&hash));
        passwords.ok_or(Fault::NoSuchPassword)?.retain(|known| *known != hash);
        Ok(())
    }

    /// Returns the name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns whether the user may log in.
    pub const fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Returns whether any password will do.
    pub const fn needs_no_password(&self) -> bool {
        self.passwords.is_none()
    }

    /// Returns whether anybody may log in as this user.
    pub const fn is_open(&self) -> bool {
        self.is_enabled && self.needs_no_password()
    }

    /// Returns whether the user may log in with the password that has this hash. The duration does not depend on where
    /// hashes differ.
    pub fn accepts(&self, hash: &Hash) -> bool {
        let is_same = |known: &Hash| known.iter().zip(hash).fold(0, |sum, (one, other)| sum | (one ^ other)) == 0;
        self.is_enabled && self.passwords.as_ref().is_none_or(|passwords| passwords.iter().any(is_same))
    }

    /// Checks whether the user may send a request.
    ///
    /// # Errors
    /// The [`Denial`] of the selector that comes closest to allowing it.
    #[inline]
    pub fn check(&self, request: &Request<'_>) -> Result<(), Denial> {
        self.root.check(request).or_else(|denial| self.check_selectors(request, denial))
    }

    /// Returns a faster check for the most common requests of this user.
    pub fn shortcut(&self) -> Shortcut {
        Shortcut::new(self.all_selectors().flat_map(Selector::prefixes))
    }

    /// Returns whether the user may run a command, at least with some keys and channels.
    pub fn may_run(&self, id: CommandId) -> bool {
        self.all_selectors().any(|selector| selector.has_command(id))
    }

    /// Returns whether a pattern allows the user to read a key, which is given as it is stored.
    pub fn may_see(&self, stored: &[u8]) -> bool {
        self.all_selectors().any(|selector| selector.may_read(Database::split(stored).1))
    }

    fn check_selectors(&self, request: &Request<'_>, mut closest: Denial) -> Result<(), Denial> {
        for selector in &self.selectors {
            let Err(denial) = selector.check(request) else { return Ok(()) };
            closest = closest.max(denial);
        }
        Err(closest)
    }

    /// Returns whether no request can be denied.
    pub fn is_unrestricted(&self) -> bool {
        self.all_selectors().any(Selector::is_all)
    }

    /// Returns whether the user may keep a subscription to a channel or a pattern.
    pub fn has_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        self.all_selectors().any(|selector| selector.has_channel(name, is_pattern))
    }

    /// Returns the rules outside parentheses, and the further selectors.
    pub fn selectors(&self) -> (&Selector, &[Selector]) {
        (&self.root, &self.selectors)
    }

    fn all_selectors(&self) -> impl Iterator<Item = &Selector> {
        [&self.root].into_iter().chain(&self.selectors)
    }

    /// Returns the flags of ACL GETUSER.
    pub fn flags(&self) -> Vec<&'static str> {
        let payload = if self.skips_sanitizing { "skip-sanitize-payload" } else { "sanitize-payload" };
        let state = if self.is_enabled { "on" } else { "off" };
        [state].into_iter().chain(self.needs_no_password().then_some("nopass")).chain([payload]).collect()
    }

    /// Returns the hashes of the passwords, as hexadecimal digits.
    pub fn hashes(&self) -> Vec<String> {
        let digits = |hash: &Hash| {
            let mut digits = String::new();
            hash.iter().for_each(|byte| _ = write!(digits, "{byte:02x}"));
            digits
        };
        self.passwords.iter().flatten().map(digits).collect()
    }

    /// Returns the rules that create this user: first those outside parentheses, then those of each selector.
    fn lines(&self) -> impl Iterator<Item = Vec<Vec<u8>>> {
        let flags = self.flags().into_iter().map(|flag| flag.as_bytes().to_vec());
        let hashes = self.hashes().into_iter().map(|digits| format!("#{digits}").into_bytes());
        let own = flags.chain(hashes).chain(self.root.rules()).collect();
        [own].into_iter().chain(self.selectors.iter().map(Selector::rules))
    }

    /// Returns the rules as nodes store and exchange them. Each selector has a line instead of parentheses, which a
    /// pattern could close.
    pub fn stored(&self) -> Vec<u8> {
        self.lines().map(|rules| rules.join(&b' ')).collect::<Vec<_>>().join(&b'\n')
    }

    /// Returns the line of ACL LIST and of a file.
    pub fn line(&self) -> Vec<u8> {
        let mut line = format!("user {}", self.name).into_bytes();
        for (index, rules) in self.lines().enumerate() {
            let (open, close) = if index == 0 { (" ", "") } else { (" (", ")") };
            line.extend([open.as_bytes(), &rules.join(&b' '), close.as_bytes()].concat());
        }
        line
    }
}

/// Returns whether a rule changes the passwords of a user.
pub(super) fn changes_passwords(rule: &[u8]) -> bool {
    matches!(&rule.to_ascii_lowercase()[..], b"nopass" | b"resetpass" | b"reset" | [b'>' | b'<' | b'#' | b'!', ..])
}

/// Makes one rule of the words from an opening parenthesis to a closing one.
fn join_selectors<'r>(mut words: impl Iterator<Item = &'r [u8]>) -> Result<Vec<Vec<u8>>, RuleError> {
    let mut rules = Vec::new();
    while let Some(first) = words.next() {
        let mut rule = first.to_vec();
        while first.starts_with(b"(") && !rule.ends_with(b")") {
            let word = words.next().ok_or_else(|| RuleError { rule: first.to_vec(), fault: Fault::Unmatched })?;
            rule.extend([b" ", word].concat());
        }
        rules.push(rule);
    }
    Ok(rules)
}

fn parse_hash(digits: &[u8]) -> Result<Hash, Fault> {
    let value = |digit: u8| b"0123456789abcdef".iter().position(|known| *known == digit).map(|value| value as u8);
    let (pairs, []) = digits.as_chunks() else { return Err(Fault::Hash) };
    let bytes: Option<Vec<u8>> = pairs.iter().map(|[high, low]| Some(value(*high)? << 4 | value(*low)?)).collect();
    bytes.and_then(|bytes| bytes.try_into().ok()).ok_or(Fault::Hash)
}

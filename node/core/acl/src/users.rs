//! The users of a node: what its configuration defines, and what commands have changed in its region.
//!
//! # Two layers
//! The *configuration* is a file of users and the password of `default`. It belongs to one node, so it can be replaced
//! node by node. The *changes* are [`Texts`] that all nodes of the region share and persist. A change has the whole
//! user, and hides its line in the file.
//!
//! An operator who edits that line expects an effect. So a node remembers the configuration that it has read last. If
//! the line of a changed user is different at the next reading, that becomes the latest change.
//!
//! # The password of `default`
//! `requirepass` applies while `default` has the rule `nopass`. So a change of its permissions does not copy the
//! password to other nodes, and no change from another node makes this one accept any password.
//!
//! # Repeated requests
//! Tools for Redis Cluster send ACL SETUSER to every node, and some rules fail the second time. So a change begins with
//! a digest of its request, and the same request again changes nothing.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use clock::Time;
use node_cluster::{Texts, TooLarge, Topic};
use serde::{Deserialize, Serialize};

use super::{DEFAULT, Dialect, Hash, RuleError, User, user::changes_passwords};

/// The users of a node. See the module documentation.
#[derive(Debug)]
pub struct Users {
    /// How new rules are read.
    pub dialect: Dialect,
    saved: Saved,
    file: BTreeMap<String, User>,
    /// The hash of `requirepass`, which a client may have set.
    password: Option<Hash>,
    /// The result of both layers.
    present: BTreeMap<String, Arc<User>>,
    /// The names whose user has changed since the last poll.
    changed: BTreeSet<String>,
}

/// What a node persists of its users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Saved {
    changes: Texts,
    /// A digest of each user in the file that was read last.
    lines: BTreeMap<String, Hash>,
    /// The hash of the password that was configured last.
    password: Option<Hash>,
}

/// Why users are not changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeError {
    /// A rule is refused.
    Rule(RuleError),
    /// The users would be too large.
    TooLarge(TooLarge),
}

impl Users {
    /// Creates the users of a node that has not read its configuration yet.
    pub fn new(saved: Saved, dialect: Dialect) -> Self {
        let (file, present, changed) = Default::default();
        let mut users = Self { dialect, saved, file, password: None, present, changed };
        users.resolve_all();
        users
    }

    /// Returns a user.
    pub fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.present.get(std::str::from_utf8(name).ok()?)
    }

    /// Returns the user `default`, which always exists.
    pub fn default_user(&self) -> &Arc<User> {
        &self.present[DEFAULT]
    }

    /// Returns all users, ordered by name.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &Arc<User>> {
        self.present.values()
    }

    /// Returns what other nodes have to know.
    pub const fn changes(&self) -> &Texts {
        &self.saved.changes
    }

    /// Returns what has to be persisted; `None` if the configuration says it all.
    pub fn saved(&self) -> Option<&Saved> {
        (!self.saved.changes.is_empty() || self.is_in_file(self.saved.password)).then_some(&self.saved)
    }

    /// Returns the names whose user was added, changed or deleted since the last call.
    pub fn poll_changed(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.changed)
    }

    /// Takes the configuration, at the start and at a reload. A password that a client has set stays in use until the
    /// configured one changes. A line does not replace a change that was made after the file was `written`.
    pub fn configure(&mut self, file: Vec<User>, written: Time, password: Option<Hash>, now: Time) {
        let before = self.set_file(file);
        let differs = |name: &&String| before.get(*name) != self.saved.lines.get(*name);
        let edited: BTreeSet<_> = before.keys().chain(self.saved.lines.keys()).filter(differs).cloned().collect();
        for name in edited {
            let is_removed = !self.file.contains_key(&name);
            if self.saved.changes.get(&name).is_some_and(|change| is_removed || change.at <= written) {
                self.saved.changes.set(&name, self.file.get(&name).map(|user| text(user, &NO_REQUEST)), now);
            }
        }
        let is_changed = self.saved.changes.get(DEFAULT).is_some_and(|text| text.code.is_some());
        let former = std::mem::replace(&mut self.saved.password, password);
        // ACL SAVE writes `requirepass` to the file, where it would hide its successor.
        let is_hidden = is_changed || self.is_in_file(former) && !self.is_in_file(password);
        if former != password && password.is_some() && is_hidden {
            self.set_password(password, now);
        }
        self.resolve_all();
    }

    /// Sets or removes `requirepass`, and leaves the passwords that rules have given `default` as they are.
    pub fn require(&mut self, password: Option<Hash>) {
        self.password = password;
        self.resolve(DEFAULT);
    }

    /// Makes this the only password of `default`, as CONFIG SET does. If rules have given it others, that is a change
    /// for the whole region.
    pub fn set_password(&mut self, password: Option<Hash>, now: Time) {
        if let Some(user) = self.defined(DEFAULT).filter(|user| !user.needs_no_password()) {
            self.saved.changes.set(DEFAULT, Some(text(&user.with_password(password), &NO_REQUEST)), now);
        }
        self.require(password);
    }

    /// Returns whether `requirepass` is set. The rule `nopass` for `default` removes it.
    pub const fn has_password(&self) -> bool {
        self.password.is_some()
    }

    /// Applies rules to a user, which is created if necessary.
    ///
    /// # Errors
    /// [`ChangeError`]; nothing changed.
    pub fn set(&mut self, name: &str, rules: &[&[u8]], now: Time) -> Result<(), ChangeError> {
        let has_passwords = rules.iter().any(|rule| changes_passwords(rule));
        let words = rules.iter().flat_map(|rule| [&rule.len().to_be_bytes()[..], rule].concat());
        let request = (self.dialect.hash)(&words.collect::<Vec<_>>());
        let latest = self.saved.changes.get(name).and_then(|text| text.code.as_deref());
        if !latest.is_some_and(|text| text.starts_with(&request)) {
            let before = if has_passwords { self.present.get(name).map(|user| User::clone(user)) } else { None };
            let before = before.or_else(|| self.defined(name));
            let user = before.unwrap_or_else(|| User::new(name, self.dialect.all_channels));
            let user = user.with(rules.iter().copied(), self.dialect).map_err(ChangeError::Rule)?;
            self.change([(name, Some(text(&user, &request)))].into_iter(), now).map_err(ChangeError::TooLarge)?;
        }
        // Other rules only hide `requirepass`. It has to apply again if a file gives `default` the rule `nopass`.
        if name == DEFAULT && has_passwords && self.defined(name).is_some_and(|user| user.needs_no_password()) {
            self.password = None;
        }
        self.resolve(name);
        Ok(())
    }

    /// Deletes a user other than `default`. Returns whether it existed.
    pub fn delete(&mut self, name: &str, now: Time) -> bool {
        let exists = name != DEFAULT && self.present.contains_key(name);
        if exists {
            // Old deletes are forgotten, but an empty text goes on hiding the line.
            self.saved.changes.set(name, self.file.contains_key(name).then(Vec::new), now);
            self.resolve(name);
        }
        exists
    }

    /// Makes the users of a file those of the region.
    ///
    /// # Errors
    /// [`TooLarge`]; nothing changed.
    pub fn load(&mut self, file: Vec<User>, now: Time) -> Result<(), TooLarge> {
        // Other nodes may keep the line of a removed user. An empty text hides it, and is never forgotten.
        let removal = |name: &String| (name.clone(), (name != DEFAULT && self.file.contains_key(name)).then(Vec::new));
        let mut texts: BTreeMap<_, _> = self.present.keys().map(removal).collect();
        texts.extend(file.iter().map(|user| (user.name().to_owned(), Some(text(user, &NO_REQUEST)))));
        self.change(texts.iter().map(|(name, text)| (name.as_str(), text.clone())), now)?;
        self.set_file(file);
        self.resolve_all();
        Ok(())
    }

    /// Records that the present users were written to the file, so that reading them again is no change.
    pub fn note_written(&mut self) {
        self.set_file(self.all().map(|user| User::clone(user)).collect());
    }

    /// Takes over the later changes that another node knows. Returns whether there were any.
    pub fn merge(&mut self, other: &Texts) -> bool {
        let before = self.saved.changes.clone();
        let is_news = self.saved.changes.merge(other);
        let differs = |name: &&str| before.get(name) != self.saved.changes.get(name);
        let names: Vec<_> = other.names().chain(before.names()).filter(differs).collect();
        names.into_iter().for_each(|name| self.resolve(name));
        is_news
    }

    fn change<'n>(
        &mut self,
        texts: impl Iterator<Item = (&'n str, Option<Vec<u8>>)>,
        now: Time,
    ) -> Result<(), TooLarge> {
        let mut changes = self.saved.changes.clone();
        texts.for_each(|(name, text)| changes.set(name, text, now));
        // Nodes may have exceeded the limit together. Permissions can still be taken away then.
        if changes.bytes() > self.saved.changes.bytes() {
            changes.fit(Topic::Users)?;
        }
        self.saved.changes = changes;
        Ok(())
    }

    /// Returns whether the file gives `default` this password.
    fn is_in_file(&self, password: Option<Hash>) -> bool {
        let user = self.file.get(DEFAULT).filter(|user| !user.needs_no_password());
        user.zip(password).is_some_and(|(user, password)| user.accepts(&password))
    }

    /// Returns the digests of the file before.
    fn set_file(&mut self, file: Vec<User>) -> BTreeMap<String, Hash> {
        let lines = file.iter().map(|user| (user.name().to_owned(), (self.dialect.hash)(&user.stored()))).collect();
        self.file = file.into_iter().map(|user| (user.name().to_owned(), user)).collect();
        std::mem::replace(&mut self.saved.lines, lines)
    }

    /// Returns a user as its rules define it, without `requirepass`.
    fn defined(&self, name: &str) -> Option<User> {
        let change = self.saved.changes.get(name);
        match change.and_then(|text| text.code.as_deref()?.get(NO_REQUEST.len()..)) {
            // A rule of a later version may forbid something, so such a user can do nothing here.
            Some(stored) => Some(User::restore(name, stored, self.dialect).unwrap_or_else(|_| User::new(name, false))),
            None if name == DEFAULT => Some(self.file.get(name).cloned().unwrap_or_else(|| User::unrestricted(name))),
            None => self.file.get(name).filter(|_| change.is_none()).cloned(),
        }
    }

    fn resolve_all(&mut self) {
        let known = self.present.keys().chain(self.file.keys()).map(String::as_str).chain(self.saved.changes.names());
        let names: BTreeSet<_> = known.chain([DEFAULT]).map(str::to_owned).collect();
        names.iter().for_each(|name| self.resolve(name));
    }

    fn resolve(&mut self, name: &str) {
        let user = match self.defined(name) {
            Some(user) if name == DEFAULT && user.needs_no_password() => Some(user.with_password(self.password)),
            other => other,
        };
        if user.as_ref() != self.present.get(name).map(|user| &**user) {
            self.changed.insert(name.to_owned());
            match user {
                Some(user) => self.present.insert(name.to_owned(), Arc::new(user)),
                None => self.present.remove(name),
            };
        }
    }
}

/// Stands for the digest of the request in a change that ACL SETUSER has not made.
const NO_REQUEST: Hash = [0; _];

fn text(user: &User, request: &Hash) -> Vec<u8> {
    [request, &user.stored()[..]].concat()
}

#[cfg(test)]
mod tests {
    use clock::Time;
    use node_cluster::limits::{TEXTS_DELETED_MAX, USER_BYTES_MAX};

    use super::{ChangeError, Saved, Users};
    use crate::{file, tests::DIALECT};

    /// Starts a node at a time, with what it has persisted, a file and `requirepass`.
    fn start(saved: Option<&Saved>, file: &str, password: Option<&str>, second: u64) -> Users {
        let mut users = Users::new(saved.cloned().unwrap_or_default(), DIALECT);
        let password = password.map(|password| (DIALECT.hash)(password.as_bytes()));
        users.configure(file::parse(file.as_bytes(), DIALECT).unwrap(), at(second), password, at(second));
        users.require(password);
        users
    }

    fn at(second: u64) -> Time {
        Time::from_unix_ms(second * 1_000)
    }

    fn set(users: &mut Users, line: &str, second: u64) -> Result<(), ChangeError> {
        let (name, rules) = line.split_once(' ').unwrap();
        users.set(name, &rules.split(' ').map(str::as_bytes).collect::<Vec<_>>(), at(second))
    }

    /// Returns which of the passwords `a`, `b` and `c` a user accepts.
    fn accepted(users: &Users, name: &str) -> String {
        let accepts = |it: &char| users.get(name.as_bytes()).is_some_and(|user| user.accepts(&[*it as u8; 32]));
        "abc".chars().filter(accepts).collect()
    }

    #[test]
    fn change_hides_the_line_in_the_file_until_that_is_edited() {
        let mut node = start(None, "user u on >a", None, 1);
        assert_eq!(node.saved(), None);
        set(&mut node, "u >b", 2).unwrap();
        let mut other = start(None, "user u on >a", None, 3);
        other.merge(node.changes());
        assert_eq!([&other, &start(node.saved(), "user u on >a", None, 4)].map(|it| accepted(it, "u")), ["ab"; 2]);
        for (file, passwords) in [("user u on >c", "c"), ("", "")] {
            let edited = start(node.saved(), file, None, other.changes().get("u").unwrap().at.unix_ms() / 1_000 + 1);
            other.merge(edited.changes());
            assert_eq!([&edited, &other].map(|it| accepted(it, "u")), [passwords; 2]);
        }
    }

    #[test]
    fn file_that_is_older_than_a_change_does_not_undo_it() {
        let mut node = start(None, "", None, 1);
        set(&mut node, "u on >a", 2).unwrap();
        node.delete("u", at(4));
        node.configure(file::parse(b"user u on >a", DIALECT).unwrap(), at(3), None, at(5));
        assert_eq!(accepted(&node, "u"), "");
    }

    #[test]
    fn requirepass_can_be_changed_after_it_was_written_to_the_file() {
        let mut node = start(None, "", Some("a"), 1);
        node.note_written();
        assert_eq!(accepted(&start(node.saved(), "user default on >a", Some("b"), 2), "default"), "b");
    }

    #[test]
    fn deleted_user_of_the_file_stays_deleted() {
        let mut node = start(None, "user u on >a", None, 1);
        assert!(node.delete("u", at(2)) && !node.delete("u", at(2)) && !node.delete("default", at(2)));
        for second in 3..4 + TEXTS_DELETED_MAX as u64 {
            set(&mut node, &format!("u{second} on"), second).unwrap();
            node.delete(&format!("u{second}"), at(second));
        }
        assert_eq!(start(node.saved(), "user u on >a", None, 9_999).all().len(), 1);
    }

    #[test]
    fn each_node_keeps_its_requirepass_until_rules_name_passwords() {
        let (mut node, mut other) = (start(None, "", Some("a"), 1), start(None, "", Some("b"), 1));
        let mut after = |rules: &str, second| {
            set(&mut node, rules, second).unwrap();
            other.merge(node.changes());
            [accepted(&node, "default"), accepted(&other, "default")]
        };
        assert_eq!(after("default -keys", 2), ["a", "b"]);
        assert_eq!(after("default >c", 3), ["ac", "ac"]);
        assert_eq!(after("default nopass", 4), ["abc", "b"]);
        assert_eq!(after("default >c", 5), ["c", "c"]);
        assert_eq!(accepted(&start(node.saved(), "", Some("a"), 6), "default"), "c");
        assert_eq!(accepted(&start(node.saved(), "", None, 6), "default"), "c");
        let rotated = start(node.saved(), "", Some("b"), 6);
        assert_eq!(accepted(&rotated, "default"), "b");
        assert!(rotated.default_user().line().ends_with(b"-keys"));
    }

    #[test]
    fn requirepass_applies_again_when_a_file_is_loaded() {
        let mut node = start(None, "", Some("a"), 1);
        set(&mut node, "default >c", 2).unwrap();
        node.load(Vec::new(), at(3)).unwrap();
        assert_eq!(accepted(&node, "default"), "a");
    }

    #[test]
    fn request_may_be_repeated_at_every_node() {
        let [mut node, mut other] = [(); 2].map(|()| start(None, "user u on >a >b", None, 1));
        set(&mut node, "u <a (+get)", 2).unwrap();
        other.merge(node.changes());
        set(&mut other, "u <a (+get)", 3).unwrap();
        assert_eq!(other.changes(), node.changes());
        assert!(set(&mut other, "u <a", 4).is_err());
    }

    #[test]
    fn loaded_file_replaces_the_users_of_other_nodes() {
        let [mut node, mut other] = [(); 2].map(|()| start(None, "user u on >a\nuser v on >a", Some("a"), 1));
        set(&mut node, "w on >a", 2).unwrap();
        node.load(file::parse(b"user u on >b", DIALECT).unwrap(), at(3)).unwrap();
        other.merge(node.changes());
        assert_eq!(["default", "u", "v", "w"].map(|name| accepted(&other, name)), ["a", "b", "", ""]);
    }

    #[test]
    fn users_are_limited_together() {
        let (mut node, half) = (start(None, "", None, 1), "x".repeat(USER_BYTES_MAX / 2));
        set(&mut node, &format!("u ~{half}"), 2).unwrap();
        assert!(matches!(set(&mut node, &format!("v ~{half}"), 3), Err(ChangeError::TooLarge(_))));
        assert_eq!(node.all().len(), 2);
    }
}

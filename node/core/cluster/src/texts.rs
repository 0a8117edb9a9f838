//! Named texts that a region has agreed on: a set that every node keeps, and that any two nodes can merge. There is one
//! set for the libraries of functions, one for the users, and one for the settings.
//!
//! Operators change a text at any node. The node stamps the text and sends the set to the others; and since each node
//! also compares its set with that of some other node from time to time, a node that was away or is new gets it as
//! well. The latest text of a name wins, and so does a delete. So the order in which nodes meet has no effect.

use std::collections::BTreeMap;

use clock::Time;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use crate::limits::{LIBRARY_BYTES_MAX, TEXTS_DELETED_MAX, USER_BYTES_MAX};

/// What a set of texts is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// The source code of libraries of functions.
    Libraries,
    /// The rules of users.
    Users,
    /// The values of parameters, and what each node says about itself.
    Settings,
}

impl Topic {
    /// Returns the name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Libraries => "libraries",
            Self::Users => "users",
            Self::Settings => "settings",
        }
    }

    /// Returns the limit for all names and texts together.
    pub const fn bytes_max(self) -> usize {
        match self {
            Self::Libraries => LIBRARY_BYTES_MAX,
            Self::Users | Self::Settings => USER_BYTES_MAX,
        }
    }
}

/// The texts of one topic. See the module documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Texts(BTreeMap<String, Text>);

/// The latest text of a name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Text {
    /// When it was set or deleted. Two changes of one name have different times.
    pub at: Time,
    /// The text; `None` if it was deleted.
    #[serde(with = "serde_bytes")]
    pub code: Option<Vec<u8>>,
}

/// The texts together are too large.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {} of a region have at most {} bytes together", .0.name(), .0.bytes_max())]
pub struct TooLarge(pub Topic);

impl Texts {
    /// Returns the latest text of a name, if there ever was one.
    pub fn get(&self, name: &str) -> Option<&Text> {
        self.0.get(name)
    }

    /// Returns the present texts, ordered by name.
    pub fn present(&self) -> impl Iterator<Item = (&str, &[u8])> {
        self.0.iter().filter_map(|(name, text)| Some((name.as_str(), text.code.as_deref()?)))
    }

    /// Returns the names of the present texts, and of the deleted ones that are remembered.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns whether no text was ever set.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Checks the size of the texts.
    ///
    /// # Errors
    /// [`TooLarge`]
    pub fn fit(&self, topic: Topic) -> Result<(), TooLarge> {
        if self.bytes() > topic.bytes_max() { Err(TooLarge(topic)) } else { Ok(()) }
    }

    /// Returns the size of the present names and texts.
    pub fn bytes(&self) -> usize {
        self.present().map(|(name, code)| name.len() + code.len()).sum()
    }

    /// Adds, replaces or deletes a text.
    pub fn set(&mut self, name: &str, code: Option<Vec<u8>>, now: Time) {
        let at = self.0.get(name).map_or(now, |text| now.max(text.at.next()));
        let deletes = code.is_none();
        self.0.insert(name.to_owned(), Text { at, code });
        if deletes {
            self.forget_deleted();
        }
    }

    /// Takes over whatever is later in another set. Returns whether anything was.
    pub fn merge(&mut self, other: &Self) -> bool {
        let mut has_changed = false;
        for (name, text) in &other.0 {
            if self.0.get(name).is_none_or(|held| held < text) {
                self.0.insert(name.clone(), text.clone());
                has_changed = true;
            }
        }
        self.forget_deleted();
        has_changed
    }

    /// Returns a number that two equal sets share, and two different ones practically never.
    pub fn digest(&self) -> u64 {
        let mut hasher = Xxh3::new();
        for (name, text) in &self.0 {
            hasher.update(name.as_bytes());
            hasher.update(&[0, u8::from(text.code.is_some())]);
            hasher.update(&text.at.ntp64().to_le_bytes());
            hasher.update(text.code.as_deref().unwrap_or_default());
        }
        hasher.digest()
    }

    /// Forgets the oldest deletes if there are too many.
    fn forget_deleted(&mut self) {
        let mut deleted: Vec<Time> = self.0.values().filter(|text| text.code.is_none()).map(|text| text.at).collect();
        if deleted.len() > TEXTS_DELETED_MAX {
            deleted.sort_unstable();
            let kept_from = deleted[deleted.len() - TEXTS_DELETED_MAX];
            self.0.retain(|_, text| text.code.is_some() || text.at >= kept_from);
        }
    }
}

#[cfg(test)]
mod tests {
    use clock::Time;
    use proptest::{
        collection::vec,
        option,
        prelude::{Strategy, any, prop_assert, prop_assert_eq, proptest},
    };

    use super::{LIBRARY_BYTES_MAX, Texts, TooLarge, Topic};

    fn libraries() -> impl Strategy<Value = Texts> {
        vec(("[abc]", option::of(vec(any::<u8>(), 0..3)), 0..9_u64), 0..9).prop_map(|changes| {
            let mut libraries = Texts::default();
            for (name, code, at) in changes {
                libraries.set(&name, code, Time::from_ntp64(at));
            }
            libraries
        })
    }

    proptest! {
        #[test]
        fn nodes_agree_in_whatever_order_they_meet(a in libraries(), b in libraries(), c in libraries()) {
            let merged = |sets: [&Texts; 3]| {
                let mut all = Texts::default();
                sets.iter().for_each(|set| _ = all.merge(set));
                all
            };
            let all = merged([&a, &b, &c]);
            prop_assert_eq!(&all, &merged([&c, &a, &b]));
            prop_assert!(!all.clone().merge(&b), "a second time changes nothing");
            prop_assert_eq!(all.digest() == a.digest(), all == a);
        }
    }

    #[test]
    fn later_change_wins_whatever_the_clock_says() {
        let mut libraries = Texts::default();
        libraries.set("lib", Some(b"new".to_vec()), Time::from_ntp64(9));
        libraries.set("lib", None, Time::from_ntp64(5));
        assert_eq!(libraries.present().count(), 0);
        let mut other = Texts::default();
        other.set("lib", Some(b"old".to_vec()), Time::from_ntp64(9));
        assert!(other.merge(&libraries) && other == libraries);
    }

    #[test]
    fn texts_are_limited_together() {
        let (mut libraries, half) = (Texts::default(), vec![b'x'; LIBRARY_BYTES_MAX / 2 + 1]);
        libraries.set("a", Some(half.clone()), Time::ZERO);
        libraries.set("a", Some(half.clone()), Time::ZERO);
        assert_eq!(libraries.fit(Topic::Libraries), Ok(()));
        libraries.set("b", Some(half), Time::ZERO);
        assert_eq!(libraries.fit(Topic::Libraries), Err(TooLarge(Topic::Libraries)));
    }
}

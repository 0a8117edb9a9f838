//! Events: what has happened to a key, for keyspace notifications. Their names and classes are those of Redis.
//!
//! The listener gets an event while the stripe of its key is locked. So the events of a key are in the order of its
//! changes, and a subscriber that reads the key sees the change.

use std::{
    fmt::{self, Write},
    str::FromStr,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicU16, Ordering::Relaxed},
    },
};

use node_protocol::{
    database::Database,
    slot::{Slot, SlotSet},
};

use super::collection::Shape;

/// A group of events that is turned on as a whole.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// Commands for any type, such as DEL and EXPIRE.
    Generic,
    /// Commands on strings.
    String,
    /// Commands on lists.
    List,
    /// Commands on sets.
    Set,
    /// Commands on hashes.
    Hash,
    /// Commands on sorted sets.
    SortedSet,
    /// A value has expired.
    Expired,
    /// A value was evicted.
    Evicted,
    /// Commands on streams.
    Stream,
    /// A key without a value has got one.
    New = 10,
    /// A reader has found no value.
    Miss = 13,
}

/// The value of `notify-keyspace-events`: the classes that are published, and on which channels.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Classes(u16);

/// The letter of each bit of [`Classes`]. `d` stands for the events of modules, which never occur.
const LETTERS: &str = "g$lshzxetdnKEm";
/// The bits that `A` stands for.
const ALL: u16 = (1 << Class::New as u16) - 1;
const BY_KEY: u16 = 1 << 11;
const BY_EVENT: u16 = 1 << 12;

/// A letter that names no class.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown class of events")]
pub struct UnknownClass;

/// What has happened to a key.
#[derive(Clone, Copy, Debug)]
pub struct Event<'a> {
    /// Its class.
    pub class: Class,
    /// Its name, such as `lpush`.
    pub name: &'static str,
    /// The key as it is stored.
    pub key: &'a [u8],
    wanted: Classes,
}

type Listener = Box<dyn Fn(Event<'_>) + Send + Sync>;

/// Which events of a store are wanted, and who gets them.
#[derive(Default)]
pub struct Events {
    /// As they were set.
    classes: AtomicU16,
    /// The same, or none if they name no channel.
    wanted: AtomicU16,
    listener: OnceLock<Listener>,
    /// The slots that the node owns; `None` means all.
    owned: Mutex<Option<Arc<SlotSet>>>,
}

impl Events {
    /// Sets the listener, unless there is one.
    pub fn listen(&self, listener: impl Fn(Event<'_>) + Send + Sync + 'static) {
        _ = self.listener.set(Box::new(listener));
    }

    /// Returns the classes as they were set.
    pub fn classes(&self) -> Classes {
        Classes(self.classes.load(Relaxed))
    }

    /// Sets the classes that the listener gets.
    pub fn set_classes(&self, Classes(bits): Classes) {
        self.classes.store(bits, Relaxed);
        self.wanted.store(if bits & (BY_KEY | BY_EVENT) == 0 { 0 } else { bits }, Relaxed);
    }

    #[inline(always)]
    pub(super) fn are_wanted(&self) -> bool {
        self.wanted.load(Relaxed) != 0
    }

    #[cold]
    pub(super) fn tell(&self, class: Class, name: &'static str, key: &[u8]) {
        let wanted = Classes(self.wanted.load(Relaxed));
        if let Some(listener) = self.listener.get().filter(|_| wanted.0 >> class as u16 & 1 == 1) {
            listener(Event { class, name, key, wanted });
        }
    }

    pub(super) fn set_owned(&self, slots: Option<Arc<SlotSet>>) {
        *self.owned.lock().unwrap_or_else(PoisonError::into_inner) = slots;
    }

    pub(super) fn owns(&self, slot: Slot) -> bool {
        self.owned.lock().unwrap_or_else(PoisonError::into_inner).as_ref().is_none_or(|owned| owned.contains(slot))
    }
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Events").field("classes", &self.classes()).finish_non_exhaustive()
    }
}

impl Event<'_> {
    /// Calls `publish` with the channel and the payload of each message that announces the event.
    pub fn announce(self, mut publish: impl FnMut(&[u8], &[u8])) {
        let ((database, key), name) = (Database::split(self.key), self.name.as_bytes());
        let mut digits = itoa::Buffer::new();
        let number = digits.format(database.number()).as_bytes();
        if self.wanted.0 & BY_KEY != 0 {
            publish(&[b"__keyspace@", number, b"__:", key].concat(), name);
        }
        if self.wanted.0 & BY_EVENT != 0 {
            publish(&[b"__keyevent@", number, b"__:", name].concat(), key);
        }
    }
}

impl Class {
    /// Returns the class of the commands on a collection.
    pub const fn of(shape: Shape) -> Self {
        match shape {
            Shape::Hash => Self::Hash,
            Shape::Set => Self::Set,
            Shape::SortedSet => Self::SortedSet,
            Shape::List => Self::List,
            Shape::Counter | Shape::Bytes | Shape::Sketch => Self::String,
            Shape::Stream => Self::Stream,
        }
    }
}

/// Returns the event for a write of another region to a collection. It is unknown which command has made it.
pub(super) const fn name_of_arrival(shape: Shape, has_shrunk: bool) -> &'static str {
    let (added, removed) = match shape {
        Shape::Hash => ("hset", "hdel"),
        Shape::Set => ("sadd", "srem"),
        Shape::SortedSet => ("zadd", "zrem"),
        Shape::List => ("rpush", "lrem"),
        Shape::Counter => ("incrby", "incrby"),
        Shape::Bytes | Shape::Sketch => ("set", "set"),
        Shape::Stream => ("xadd", "xdel"),
    };
    if has_shrunk { removed } else { added }
}

impl FromStr for Classes {
    type Err = UnknownClass;

    fn from_str(text: &str) -> Result<Self, UnknownClass> {
        let bits = |letter| if letter == 'A' { Some(ALL) } else { LETTERS.find(letter).map(|place| 1 << place) };
        text.chars().try_fold(0, |all, letter| Some(all | bits(letter)?)).map(Self).ok_or(UnknownClass)
    }
}

impl fmt::Display for Classes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut left = self.0;
        if left & ALL == ALL {
            f.write_char('A')?;
            left &= !ALL;
        }
        LETTERS.char_indices().filter(|(place, _)| left >> place & 1 == 1).try_for_each(|(_, it)| f.write_char(it))
    }
}

//! Databases: sixteen key spaces in one store.
//!
//! A key of database 0 is stored under its own name. In another database, six bytes precede the name: a mark, the
//! number of the database, and a checksum that makes the CRC16 of the six bytes zero. So a key has the same slot in
//! every database, whichever program computes it, and clients of a cluster find it as in Valkey.
//!
//! Only commands know about databases. The store, feeds and links carry keys as they are stored, so a node or a region
//! of a version without databases holds them all: under names that no application uses, until it is upgraded. A client
//! of database 0 whose binary key begins with these six bytes reaches a key of another database; for random keys the
//! odds are 15 in 2^48.

use crate::{
    command_table::Command,
    number,
    resp::{Args, ArgsBuf},
    slot::CRC16,
};

/// The bytes before the number of the database. Text never contains the first of them.
const MARK: [u8; 3] = [0xff, b'd', b'b'];
const PREFIX_BYTES: usize = MARK.len() + 3;
/// For each database what precedes the names of its keys. Database 0 does not use its own.
const PREFIXES: [[u8; PREFIX_BYTES]; Database::COUNT] = prefixes();

/// The number of a database: 0 to 15.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Database(u8);

impl Database {
    /// The number of databases, as Redis has them by default.
    pub const COUNT: usize = 16;
    /// Database 0, in which every connection begins.
    pub const FIRST: Self = Self(0);

    /// Returns the database with this number, if there is one.
    pub fn new(number: i64) -> Option<Self> {
        u8::try_from(number).ok().filter(|number| usize::from(*number) < Self::COUNT).map(Self)
    }

    /// Parses a client's number.
    pub fn parse(text: &[u8]) -> Option<Self> {
        number::parse_i64(text).and_then(Self::new)
    }

    /// Returns all databases, in order.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..Self::COUNT as u8).map(Self)
    }

    /// Returns the number.
    pub fn number(self) -> usize {
        self.0.into()
    }

    /// Returns whether this is database 0, whose keys have no prefix.
    #[inline]
    pub const fn is_first(self) -> bool {
        self.0 == 0
    }

    /// Returns the database of a stored key, and the key's name there.
    #[inline]
    pub fn split(stored: &[u8]) -> (Self, &[u8]) {
        if stored.first() == Some(&MARK[0]) { Self::split_marked(stored) } else { (Self::FIRST, stored) }
    }

    #[cold]
    fn split_marked(stored: &[u8]) -> (Self, &[u8]) {
        let others = Self::all().skip(1);
        let found = others.filter_map(|database| Some((database, stored.strip_prefix(&database.prefix()[..])?))).next();
        found.unwrap_or((Self::FIRST, stored))
    }

    /// Returns the name of a stored key, if the key is in this database.
    #[inline]
    pub fn name_of(self, stored: &[u8]) -> Option<&[u8]> {
        let (database, name) = Self::split(stored);
        (database == self).then_some(name)
    }

    /// Returns how a key with this name is stored.
    pub fn stored(self, name: &[u8]) -> Vec<u8> {
        if self.is_first() { name.to_vec() } else { [&self.prefix(), name].concat() }
    }

    /// Returns a request as the store takes it: with each key as it is stored.
    pub fn request(self, command: &Command, args: Args<'_>) -> ArgsBuf {
        let (mut keys, mut request) = (command.key_indexes(args).peekable(), ArgsBuf::new());
        for (index, argument) in args.iter().enumerate() {
            if keys.next_if_eq(&index).is_some() {
                request.push_parts(&[&self.prefix(), argument]);
            } else {
                request.push(argument);
            }
        }
        request
    }

    const fn prefix(self) -> [u8; PREFIX_BYTES] {
        PREFIXES[self.0 as usize]
    }
}

const fn prefixes() -> [[u8; PREFIX_BYTES]; Database::COUNT] {
    let mut prefixes = [[0; PREFIX_BYTES]; Database::COUNT];
    let mut number = 0;
    while number < Database::COUNT {
        let [first, second, third] = MARK;
        let marked = [first, second, third, number as u8];
        // A message that is followed by its own CRC has the CRC zero.
        let [high, low] = CRC16.checksum(&marked).to_be_bytes();
        assert!(high != b'{' && low != b'{', "a prefix must not begin a hash tag");
        prefixes[number] = [first, second, third, number as u8, high, low];
        number += 1;
    }
    prefixes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::Database;
    use crate::{command_table::resolve, resp::ArgsBuf, slot::Slot};

    proptest! {
        #[test]
        fn keys_keep_their_slot_and_name_in_every_database(name: Vec<u8>, tag in "[{}a]{0,6}", number in 0..16_i64) {
            let database = Database::new(number).unwrap();
            let name = [&name[..], tag.as_bytes()].concat();
            let stored = database.stored(&name);
            prop_assert_eq!(Slot::of(&stored), Slot::of(&name));
            prop_assert_eq!(Database::split(&stored), (database, &name[..]));
        }

        #[test]
        fn numbers_beyond_the_last_database_name_none(number in any::<i64>()) {
            prop_assert_eq!(Database::new(number).is_some(), (0..16).contains(&number));
        }
    }

    #[test]
    fn only_the_keys_of_a_request_are_changed() {
        let database = Database::new(3).unwrap();
        for (line, keys) in [("MSET a 1 b 2", &[1, 3][..]), ("PING a", &[]), ("EVAL s 2 a b c", &[3, 4])] {
            let args: ArgsBuf = line.split(' ').collect();
            let request = database.request(resolve(args.as_args()).unwrap(), args.as_args());
            for (index, (before, after)) in args.as_args().iter().zip(request.as_args().iter()).enumerate() {
                let expected = if keys.contains(&index) { database.stored(before) } else { before.to_vec() };
                assert_eq!(after, expected, "{line}");
            }
        }
    }
}

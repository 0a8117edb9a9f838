//! Listing keys: SCAN in steps, KEYS all at once.
//!
//! ```text
//! SCAN cursor [MATCH pattern] [COUNT n] [TYPE type]      the next cursor, and keys; 0 begins and ends a scan
//! KEYS pattern
//! ```
//!
//! A cursor contains the whole state of a scan: the slot, and the place in its table. So the server stores nothing, any
//! number of scans may run, and a scan may be abandoned or repeated. The guarantees are those of Redis: a key that
//! exists from the beginning to the end of a scan is returned at least once. A key that is added or removed during the
//! scan may be returned or not. A key may be returned twice, since a slot whose table grows during its scan begins
//! again.
//!
//! COUNT limits the number of keys that one call examines, whether or not they match. A call continues from slot to
//! slot until it has examined that many. So one call lists a small keyspace, even if its keys are far apart: visiting
//! all 16,384 slots of an empty keyspace took 75 us. Entries without a value count a tenth
//! ([`SCAN_ENTRIES_PER_KEY`]). Slots without a key of the database are skipped, and in the others the entries of a
//! larger database count less ([`SCAN_DILUTION_MAX`]). A lock is held for at most [`SCAN_ENTRIES_PER_HOLD`] entries.
//!
//! KEYS holds the lock for one slot at a time. It never lists a key twice, and it is not a snapshot of all slots.
//!
//! Both list only the slots that the node owns, not those that it is receiving or has given away.
//!
//! If a pattern contains a hash tag before its first wildcard, as in `{user:7}:*`, it can match only keys of one slot,
//! and only that slot is searched. Valkey does so since version 8.

use clock::Time;
use node_protocol::{
    command_table::CommandId,
    database::Database,
    glob,
    glob::Case,
    resp::{Args, Reply},
    slot::{Slot, SlotRange, SlotSet},
};
use node_store::{ScanPosition, Stripe, keyspace::Type, limits::SCAN_ENTRIES_PER_HOLD};

use super::{Call, CommandError, Done, integer};
use crate::limits::{SCAN_DILUTION_MAX, SCAN_ENTRIES_PER_KEY};

/// The default number of keys that a call examines.
pub(super) const COUNT_DEFAULT: usize = 10;

/// `SCAN cursor [MATCH pattern] [COUNT n] [TYPE type]`
///
/// # Errors
/// [`CommandError::InvalidCursor`], [`CommandError::Syntax`], [`CommandError::NotAnInteger`].
pub fn scan(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, now, database) = (call.args, call.keyspace.now().wall, call.database);
    let cursor = ScanCursor::parse(&args[1])?;
    let options = Options::parse(args.from(2))?;
    let (slots, owned) = (options.pattern.slots(), call.keyspace.store().owned());
    let mut next = cursor.and_then(|cursor| cursor.within(&slots)).filter(|_| options.wanted != Some(None));
    let mut left =
        Budget { keys: options.count, entries: options.count.saturating_mul(SCAN_ENTRIES_PER_KEY * SCAN_DILUTION_MAX) };
    // The reply has the next cursor before the keys, but the cursor is known only after them.
    let (mut listed, mut count) = (Vec::new(), 0);
    let mut list = Reply::new(&mut listed, call.reply.protocol());
    while let Some(from) = next
        && !left.is_spent()
    {
        let stripe = call.keyspace.store().stripe_of(from.slot);
        next = call.keyspace.on_stripe(stripe, |stripe| {
            scan_stripe(stripe, from, (&slots, owned.as_deref()), now, (database, &mut left), |key, held| {
                if options.takes(key, held) {
                    list.bulk(key);
                    count += 1;
                }
            })
        });
    }
    call.reply.array(2);
    call.reply.bulk(itoa::Buffer::new().format(next.map_or(0, ScanCursor::to_number)).as_bytes());
    call.reply.array(count);
    call.reply.raw(&listed);
    Ok(())
}

/// `KEYS pattern`
///
/// # Errors
/// None.
pub fn keys(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, now) = (call.args, call.keyspace.now().wall);
    let (pattern, owned) = (Pattern(&args[1]), call.keyspace.store().owned());
    let (list, mut count) = (call.reply.begin_array(), 0);
    for slot in pattern.slots().iter().filter(|slot| owned.as_ref().is_none_or(|owned| owned.contains(*slot))) {
        let stripe = call.keyspace.store().stripe_of(slot);
        call.keyspace.on_stripe(stripe, |stripe| {
            if !stripe.may_have(slot, call.database) {
                return None;
            }
            let (start, mut no_bound) = (ScanPosition::default(), usize::MAX);
            stripe.scan_keys(slot, start, now, &mut no_bound, |key, _| {
                if let Some(key) = call.database.name_of(key).filter(|key| pattern.matches(key)) {
                    call.reply.bulk(key);
                    count += 1;
                }
                true
            })
        });
    }
    call.reply.end_array(list, count);
    Ok(())
}

/// Returns the slots that a command on the whole keyspace concerns. A pattern may limit them to one.
pub fn slots_of(command: CommandId, args: Args<'_>) -> SlotRange {
    match command {
        CommandId::Keys => Pattern(&args[1]).slots(),
        CommandId::Scan => Options::parse(args.from(2)).map_or(SlotRange::ALL, |options| options.pattern.slots()),
        _ => SlotRange::ALL,
    }
}

/// Continues a scan of `slots` during one hold of a stripe's lock. Returns where the scan continues, or `None` when it
/// is complete.
fn scan_stripe(
    stripe: &Stripe,
    mut from: ScanCursor,
    (slots, owned): (&SlotRange, Option<&SlotSet>),
    now: Time,
    (database, left): (Database, &mut Budget),
    mut visit: impl FnMut(&[u8], Type),
) -> Option<ScanCursor> {
    let census = stripe.census();
    let dilution = (census.values / census.of(database).values.max(1)).clamp(1, SCAN_DILUTION_MAX);
    let price = SCAN_DILUTION_MAX / dilution;
    let granted = left.entries.div_ceil(price).min(SCAN_ENTRIES_PER_HOLD);
    let mut hold = granted;
    let next = loop {
        let look = |key: &[u8], present| {
            if let Some(name) = database.name_of(key) {
                visit(name, Type::of(present));
                left.keys -= 1;
            }
            left.keys > 0
        };
        let is_wanted = stripe.may_have(from.slot, database) && owned.is_none_or(|owned| owned.contains(from.slot));
        let stopped = if is_wanted { stripe.scan_keys(from.slot, from.position, now, &mut hold, look) } else { None };
        if let Some(position) = stopped {
            break Some(ScanCursor { position, ..from });
        }
        match ScanCursor::after(from.slot, slots) {
            Some(next) if hold > 0 && left.keys > 0 && stripe.slots().contains(next.slot) => from = next,
            next => break next,
        }
    };
    left.entries = left.entries.saturating_sub((granted - hold) * price);
    next
}

/// The remaining budget of a call of SCAN.
struct Budget {
    /// The number of keys to examine.
    keys: usize,
    /// The number of entries of any kind to examine, at the greatest dilution.
    entries: usize,
}

impl Budget {
    const fn is_spent(&self) -> bool {
        self.keys == 0 || self.entries == 0
    }
}

/// The position of a scan.
///
/// On the wire it is a number of 53 bits: 14 for the slot, 8 for the layout, 31 for the bucket. Some clients store
/// cursors as doubles, which are exact up to that size. The 31 bits of the bucket begin with the prefix of its segment
/// in the slot's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanCursor {
    slot: Slot,
    position: ScanPosition,
}

impl ScanCursor {
    const LAYOUT_BITS: u32 = 8;
    const BUCKET_BITS: u32 = 31;
    /// The position of the layout in the bits of a [`ScanPosition`].
    const LAYOUT_SHIFT: u32 = 32;

    /// Parses a result of [`to_number`](Self::to_number). Zero is the start, and any other number is some position.
    /// `None` stands for a number after all positions: as in Redis, such a scan has come to its end. A negative number
    /// is one, too.
    ///
    /// # Errors
    /// [`CommandError::InvalidCursor`].
    pub fn parse(text: &[u8]) -> Result<Option<Self>, CommandError> {
        let number = parse_cursor(text)?;
        let bits = |shift: u32, width: u32| number >> shift & ((1 << width) - 1);
        let position = bits(Self::BUCKET_BITS, Self::LAYOUT_BITS) << Self::LAYOUT_SHIFT | bits(0, Self::BUCKET_BITS);
        let slot = u16::try_from(number >> (Self::LAYOUT_BITS + Self::BUCKET_BITS)).ok().and_then(Slot::new);
        Ok(slot.map(|slot| Self { slot, position: ScanPosition::from_bits(position) }))
    }

    /// Creates the cursor for a position in a slot.
    pub const fn new(slot: Slot, position: ScanPosition) -> Self {
        Self { slot, position }
    }

    /// Returns the position within the slot.
    pub const fn position(self) -> ScanPosition {
        self.position
    }

    /// Returns the slot.
    pub const fn slot(self) -> Slot {
        self.slot
    }

    /// Returns the number on the wire.
    pub fn to_number(self) -> u64 {
        let (slot, position) = (u64::from(self.slot.number()), self.position.to_bits());
        let (layout, bucket) = (position >> Self::LAYOUT_SHIFT, position & ((1 << Self::BUCKET_BITS) - 1));
        slot << (Self::LAYOUT_BITS + Self::BUCKET_BITS) | layout << Self::BUCKET_BITS | bucket
    }

    /// Returns the start of a slot. The start of the first slot is zero on the wire, so a scan never stops there.
    pub fn start_of(slot: Slot) -> Self {
        Self { slot, position: ScanPosition::default() }
    }

    /// Returns the start of the next slot, if it is one of `slots`.
    fn after(slot: Slot, slots: &SlotRange) -> Option<Self> {
        Slot::new(slot.number() + 1).filter(|next| slots.contains(*next)).map(Self::start_of)
    }

    /// Returns where a scan of `slots` continues from this cursor: at the start of `slots`, if it has not reached them;
    /// `None` if it is past them.
    pub fn within(self, slots: &SlotRange) -> Option<Self> {
        if self.slot < slots.first {
            Some(Self::start_of(slots.first))
        } else {
            slots.contains(self.slot).then_some(self)
        }
    }
}

/// Parses the number of a cursor. A negative one wraps around.
pub(super) fn parse_cursor(text: &[u8]) -> Result<u64, CommandError> {
    let parse = |text: &[u8]| std::str::from_utf8(text).ok().and_then(|text| text.parse::<u64>().ok());
    let number = match text.strip_prefix(b"-") {
        Some(digits) => parse(digits).map(u64::wrapping_neg),
        None => parse(text),
    };
    number.ok_or(CommandError::InvalidCursor)
}

/// The options of SCAN.
struct Options<'a> {
    pattern: Pattern<'a>,
    count: usize,
    /// The requested type; `Some(None)` if there is no such type.
    wanted: Option<Option<Type>>,
}

impl<'a> Options<'a> {
    fn parse(options: Args<'a>) -> Result<Self, CommandError> {
        let mut parsed = Self { pattern: Pattern(b"*"), count: COUNT_DEFAULT, wanted: None };
        let mut options = options.iter();
        while let Some(option) = options.next() {
            let argument = options.next().ok_or(CommandError::Syntax)?;
            match option.to_ascii_lowercase().as_slice() {
                b"match" => parsed.pattern = Pattern(argument),
                b"count" => match integer(argument)? {
                    count @ 1.. => parsed.count = usize::try_from(count).unwrap_or(usize::MAX),
                    _ => return Err(CommandError::Syntax),
                },
                b"type" => parsed.wanted = Some(Type::named(argument)),
                _ => return Err(CommandError::Syntax),
            }
        }
        Ok(parsed)
    }

    fn takes(&self, key: &[u8], held: Type) -> bool {
        self.wanted.is_none_or(|wanted| wanted == Some(held)) && self.pattern.matches(key)
    }
}

/// A glob pattern for keys.
#[derive(Clone, Copy)]
struct Pattern<'a>(&'a [u8]);

impl Pattern<'_> {
    fn matches(self, key: &[u8]) -> bool {
        glob::matches_all(self.0) || glob::matches(self.0, key, Case::Sensitive)
    }

    /// Returns the slots that can contain matching keys.
    fn slots(self) -> SlotRange {
        match self.only_slot() {
            Some(slot) => SlotRange { first: slot, last: slot },
            None => SlotRange::ALL,
        }
    }

    /// Returns the slot of all matching keys, if the pattern determines it: by its hash tag, or by the whole pattern if
    /// that has no wildcard.
    fn only_slot(self) -> Option<Slot> {
        let wildcard = self.0.iter().position(|byte| matches!(byte, b'*' | b'?' | b'[' | b'\\'));
        let literal = &self.0[..wildcard.unwrap_or(self.0.len())];
        let open = memchr::memchr(b'{', literal);
        let tagged = open.is_some_and(|open| memchr::memchr(b'}', &literal[open + 1..]).is_some_and(|close| close > 0));
        (tagged || wildcard.is_none()).then(|| Slot::of(literal))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use node_protocol::{
        database::Database,
        slot::{Slot, SlotRange},
    };
    use node_store::ScanPosition;
    use proptest::prelude::{any, prop_assert_eq, proptest};

    use super::{Pattern, ScanCursor};
    use crate::testing::Server;

    /// Returns the next cursor and the keys in the reply to one call.
    fn call(server: &mut Server, command: &str) -> (String, Vec<String>) {
        let reply = server.send(command);
        let (cursor, keys) = reply.strip_prefix("['").and_then(|rest| rest.split_once("', [")).expect(&reply);
        let keys = keys.trim_end_matches("]]").split(", ").filter(|key| !key.is_empty());
        (cursor.to_owned(), keys.map(|key| key.trim_matches('\'').to_owned()).collect())
    }

    /// Returns all keys that a scan lists, and the number of calls.
    fn scan(server: &mut Server, options: &str) -> (Vec<String>, usize) {
        let (mut cursor, mut keys, mut calls) = ("0".to_owned(), vec![], 0);
        loop {
            let (next, found) = call(server, format!("SCAN {cursor} {options}").trim_end());
            keys.extend(found);
            calls += 1;
            if next == "0" {
                keys.sort_unstable();
                return (keys, calls);
            }
            cursor = next;
        }
    }

    fn with_keys(count: usize) -> (Server, Vec<String>) {
        let (mut server, mut keys) = (Server::new(), vec![]);
        for key in 0..count {
            server.gives(&[(&format!("SET key:{key} v"), "OK")]);
            keys.push(format!("key:{key}"));
        }
        keys.sort_unstable();
        (server, keys)
    }

    #[test]
    fn scan_lists_each_key_once_if_nothing_changes() {
        let (mut server, keys) = with_keys(300);
        assert_eq!(scan(&mut server, ""), (keys.clone(), 31));
        assert_eq!(scan(&mut server, "COUNT 1000"), (keys.clone(), 1));
        assert_eq!(scan(&mut server, "COUNT 1 TYPE string").0, keys);
        assert_eq!(scan(&mut server, "MATCH * MATCH key:1?").0.len(), 10);
        assert_eq!(scan(&mut server, "TYPE unknown"), (vec![], 1));
        server.gives(&[("HSET hash field 1", "1")]);
        assert_eq!(scan(&mut server, "TYPE hash").0, ["hash"]);
    }

    #[test]
    fn slot_with_many_keys_is_scanned_in_steps() {
        for stripes in [1, 64] {
            let mut server = Server::with_stripes(stripes);
            let mut keys: Vec<_> = (0..3_000).map(|key| format!("{{tag}}{key}")).collect();
            keys.iter().for_each(|key| server.gives(&[(&format!("SET {key} v"), "OK")]));
            keys.sort_unstable();
            assert_eq!(scan(&mut server, "COUNT 100").0, keys);
            assert_eq!(scan(&mut server, "COUNT 9223372036854775807"), (keys.clone(), 1));
            assert_eq!(scan(&mut server, "MATCH {tag}2* COUNT 3000").0.len(), 1_111);
        }
    }

    #[test]
    fn lasting_keys_are_listed_while_others_come_and_go() {
        let (mut server, keys) = with_keys(200);
        let (mut cursor, mut listed, mut step) = ("0".to_owned(), BTreeSet::new(), 0);
        loop {
            let (next, found) = call(&mut server, &format!("SCAN {cursor} COUNT 7"));
            listed.extend(found.into_iter().filter(|key| key.starts_with("key:")));
            for _ in 0..5 {
                // All keys belong to slots that are in use, so that tables grow during the scan.
                server.gives(&[(&format!("SET {{key:{}}}{step} v", step % 200), "OK")]);
                step += 1;
            }
            server.send(&format!("DEL {{key:{}}}{}", step % 200, step / 2));
            if next == "0" {
                break;
            }
            cursor = next;
        }
        assert_eq!(listed.into_iter().collect::<Vec<_>>(), keys);
    }

    #[test]
    fn deleted_and_expired_keys_are_not_listed_and_do_not_prolong_a_call() {
        let mut server = Server::new();
        for key in 0..500 {
            server.gives(&[(&format!("SET {{t}}{key} v PX 5"), "OK"), (&format!("DEL {{t}}x{key}"), "0")]);
        }
        server.wait_ms(6);
        server.gives(&[("SET {t}last v", "OK"), ("KEYS *", "['{t}last']")]);
        let (keys, calls) = scan(&mut server, "");
        assert_eq!(keys, ["{t}last"]);
        assert!((10..=15).contains(&calls), "1001 entries at 100 a call, except those that KEYS dropped: {calls}");
    }

    #[test]
    fn each_database_lists_its_own_keys() {
        let (mut server, keys) = with_keys(300);
        server.database = Database::new(7).unwrap();
        server.gives(&[
            ("SCAN 0 COUNT 100", "['0', []]"),
            ("KEYS *", "[]"),
            ("SET key:1 v", "OK"),
            ("KEYS key:?", "['key:1']"),
        ]);
        assert_eq!(scan(&mut server, "").0, ["key:1"]);
        server.database = Database::FIRST;
        assert_eq!(scan(&mut server, "").0, keys);
    }

    #[test]
    fn small_database_beside_a_large_one_takes_few_calls() {
        for (large, small) in [(0, 1), (1, 0), (1, 2)] {
            let mut server = Server::new();
            for (number, count) in [(large, 30_000), (small, 20)] {
                server.database = Database::new(number).unwrap();
                (0..count).for_each(|key| server.gives(&[(&format!("SET {{{}}}{key} v", key % 300), "OK")]));
            }
            let (keys, calls) = scan(&mut server, "");
            assert!(keys.len() == 20 && calls <= 4, "{} keys in {calls} calls", keys.len());
        }
    }

    #[test]
    fn keys_lists_matching_keys() {
        let (mut server, _) = with_keys(20);
        server.gives(&[
            ("KEYS key:7", "['key:7']"),
            ("KEYS x*", "[]"),
            ("KEYS ''", "[]"),
            ("SET '' v", "OK"),
            ("KEYS ''", "['']"),
            ("KEYS ?", "[]"),
            ("SET {a}b v", "OK"),
            ("KEYS {a}*", "['{a}b']"),
            ("KEYS {b}*", "[]"),
            ("KEYS {[ab]}*", "['{a}b']"),
        ]);
        assert_eq!(server.send("KEYS *").split(", ").count(), 22);
    }

    #[test]
    fn cursors_and_options_are_checked() {
        let mut server = Server::new();
        for cursor in ["x", "--1", "1.0", "0x", "''", "18446744073709551616"] {
            server.gives(&[(&format!("SCAN {cursor} x"), "-ERR invalid cursor")]);
        }
        server.gives(&[("SET a 1", "OK")]);
        for cursor in ["-1", "18446744073709551615", "9007199254740992"] {
            server.gives(&[(&format!("SCAN {cursor}"), "['0', []]")]);
        }
        for (options, error) in [
            ("COUNT 0", "-ERR syntax error"),
            ("COUNT -1", "-ERR syntax error"),
            ("COUNT x", "-ERR value is not an integer or out of range"),
            ("COUNT", "-ERR syntax error"),
            ("MATCH", "-ERR syntax error"),
            ("x 1", "-ERR syntax error"),
        ] {
            server.gives(&[(&format!("SCAN 0 {options}"), error)]);
        }
        server.gives(&[("SCAN 9007199254740991", "['0', []]"), ("SCAN 0 MATCH {a}*", "['0', []]")]);
    }

    #[test]
    fn pattern_with_a_hash_tag_determines_its_slot() {
        for (pattern, slot) in [
            ("{a}*", Some("a")),
            ("x{a}*", Some("a")),
            ("{a}", Some("a")),
            ("abc", Some("abc")),
            ("{}a", Some("{}a")),
            ("{}*", None),
            ("{}{a}*", None),
            ("{a*}", None),
            ("*{a}", None),
            ("[x]{a}", None),
            ("\\{a}", None),
            ("{a\\}*", None),
        ] {
            assert_eq!(Pattern(pattern.as_bytes()).only_slot(), slot.map(|key| Slot::of(key.as_bytes())), "{pattern}");
        }
    }

    proptest! {
        #[test]
        fn cursors_survive_a_round_trip_as_text(slot in 0..16_384_u16, layout: u8, bucket in 0..1_u32 << 31) {
            let position = ScanPosition::from_bits(u64::from(layout) << 32 | u64::from(bucket));
            let cursor = ScanCursor { slot: Slot::new(slot).unwrap(), position };
            prop_assert_eq!(ScanCursor::parse(cursor.to_number().to_string().as_bytes()), Ok(Some(cursor)));
            prop_assert_eq!(cursor.to_number() as f64 as u64, cursor.to_number());
        }

        #[test]
        fn any_number_is_a_valid_cursor_or_an_error(number in any::<u64>()) {
            if let Ok(Some(cursor)) = ScanCursor::parse(number.to_string().as_bytes()) {
                prop_assert_eq!(cursor.within(&SlotRange::ALL), Some(cursor));
            }
        }
    }
}

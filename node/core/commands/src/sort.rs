//! SORT and SORT_RO: the elements of a list, a set or a sorted set in order, or the values that they lead to.
//!
//! A *pattern* names a string, or after `->` a field of a hash. Each element in turn takes the place of its first `*`.
//! Such keys are not routed. So unless the node owns all slots, a pattern has to begin with the hash tag of the key.

use std::{cmp::Ordering, collections::BTreeMap, rc::Rc};

use node_protocol::{
    database::Database,
    resp::{Args, Repeats},
    slot::{Slot, SlotSet},
};
use node_store::{
    Shape,
    keyspace::{Key, Keyspace, Type, WrongType},
    types::{list, list::End},
};

use super::{Call, CommandError, Done, double, integer, members::is};

/// `SORT key [BY pattern] [LIMIT offset count] [GET pattern …] [ASC|DESC] [ALPHA] [STORE destination]`
pub(super) fn sort(call: &mut Call<'_, '_, '_>) -> Done {
    run(call, &Options::parse(call.args, true)?)
}

/// `SORT_RO key [BY pattern] [LIMIT offset count] [GET pattern …] [ASC|DESC] [ALPHA]`
pub(super) fn sort_ro(call: &mut Call<'_, '_, '_>) -> Done {
    run(call, &Options::parse(call.args, false)?)
}

struct Options<'a> {
    /// What the elements are sorted by. If that is [`Pattern::Nothing`], they keep their order.
    by: Pattern<'a>,
    get: Vec<Pattern<'a>>,
    offset: usize,
    count: usize,
    is_descending: bool,
    is_alphabetic: bool,
    destination: Option<&'a [u8]>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Pattern<'a> {
    /// `#`.
    Element,
    /// A text without a star.
    Nothing,
    Key {
        database: Database,
        /// As it is stored.
        before: Vec<u8>,
        after: &'a [u8],
        field: Option<&'a [u8]>,
    },
}

/// A weight that is compared as text.
#[derive(Clone, PartialEq, Eq)]
struct Text(Rc<[u8]>);

/// Elements share a weight that is longer than they are by more than this.
const SHORT_WEIGHT_BYTES: usize = 32;

impl PartialOrd for Text {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(if Rc::ptr_eq(&self.0, &other.0) { Ordering::Equal } else { self.0.cmp(&other.0) })
    }
}

impl<'a> Options<'a> {
    fn parse(args: Args<'a>, may_store: bool) -> Result<Self, CommandError> {
        let (database, mut words) = (Database::split(&args[1]).0, args.from(2).iter());
        let (by, get, destination) = (Pattern::Element, Vec::new(), None);
        let mut options =
            Self { by, get, offset: 0, count: usize::MAX, is_descending: false, is_alphabetic: false, destination };
        while let Some(word) = words.next() {
            let mut next = || words.next().ok_or(CommandError::Syntax);
            match word {
                _ if is(word, "asc") || is(word, "desc") => options.is_descending = is(word, "desc"),
                _ if is(word, "alpha") => options.is_alphabetic = true,
                _ if is(word, "limit") => {
                    let (offset, count) = (next()?, next()?);
                    options.offset = integer(offset)?.try_into().unwrap_or(0);
                    options.count = integer(count)?.try_into().unwrap_or(usize::MAX);
                }
                _ if is(word, "store") && may_store => options.destination = Some(next()?),
                _ if is(word, "by") => options.by = Pattern::parse(next()?, database),
                _ if is(word, "get") => {
                    let text = next()?;
                    options.get.push(if text == b"#" { Pattern::Element } else { Pattern::parse(text, database) });
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        if options.get.is_empty() {
            options.get.push(Pattern::Element);
        }
        Ok(options)
    }

    /// Holds all keys that the command may touch.
    fn hold(&self, keyspace: &mut Keyspace<'_>, key: &[u8]) -> Done {
        let strays = |pattern: &Pattern<'_>| !pattern.stays_in(Slot::of(key));
        let option = if strays(&self.by) { Some("BY") } else { self.get.iter().any(strays).then_some("GET") };
        match option {
            None => _ = keyspace.hold([key].into_iter().chain(self.destination)),
            Some(option) => {
                keyspace.hold_all();
                if keyspace.store().owned().is_some_and(|owned| *owned != SlotSet::all()) {
                    let reason = "keys formed by the pattern may be in different slots";
                    return Err(CommandError::Composed(format!(
                        "{option} option of SORT denied in Cluster mode when {reason}."
                    )));
                }
            }
        }
        Ok(())
    }

    /// Copies the elements of a key. If they keep their order, it copies only those within the limit.
    fn elements(&self, mut key: Key<'_>) -> Result<Vec<Vec<u8>>, WrongType> {
        let shape = match key.value_type() {
            Some(Type::Collection(shape @ (Shape::Set | Shape::SortedSet))) => shape,
            _ => Shape::List,
        };
        let view = key.read_collection(shape)?;
        let copy = |(name, value): (&[u8], &[u8])| if shape == Shape::List { value } else { name }.to_vec();
        Ok(match self.by {
            // Sets have no order, but pages and stored results need one.
            Pattern::Nothing if shape == Shape::Set => {
                self.select(view.iter().map(copy).map(|element| ((), element)).collect())
            }
            Pattern::Nothing if self.is_descending => {
                view.descending(view.len().saturating_sub(self.offset)).take(self.count).map(copy).collect()
            }
            Pattern::Nothing => view.ascending(self.offset).take(self.count).map(copy).collect(),
            _ => view.iter().map(copy).collect(),
        })
    }

    fn sort(&self, elements: Vec<Vec<u8>>, keyspace: &mut Keyspace<'_>) -> Result<Vec<Vec<u8>>, CommandError> {
        if matches!(self.by, Pattern::Nothing) {
            return Ok(elements);
        }
        let elements = elements.into_iter();
        if self.is_alphabetic {
            // An element may occur many times. Different ones have different keys.
            let mut long = BTreeMap::<Vec<u8>, Text>::new();
            let mut weight = |element: &[u8]| {
                long.get(element).cloned().or_else(|| {
                    let text = self.by.look_up(element, keyspace, |text| text.map(|text| Text(text.into())))?;
                    long.extend(
                        (text.0.len() > element.len() + SHORT_WEIGHT_BYTES).then(|| (element.to_vec(), text.clone())),
                    );
                    Some(text)
                })
            };
            return Ok(self.select(elements.map(|element| (weight(&element), element)).collect()));
        }
        let parse = |text: Option<&[u8]>| match text {
            None | Some([]) => Some(0.0),
            Some(text) => double(text.trim_ascii_start()),
        };
        let weighted = elements.map(|element| Some((self.by.look_up(&element, keyspace, parse)?, element)));
        let weighted = weighted.collect::<Option<_>>();
        Ok(self.select(weighted.ok_or(CommandError::Other("One or more scores can't be converted into double"))?))
    }

    /// Returns the elements within the limit, in the order of their weights, and else in their own.
    fn select<W: PartialOrd>(&self, mut weighted: Vec<(W, Vec<u8>)>) -> Vec<Vec<u8>> {
        let compare = |one: &(W, Vec<u8>), other: &(W, Vec<u8>)| {
            if self.is_descending { other.partial_cmp(one) } else { one.partial_cmp(other) }.unwrap_or(Ordering::Equal)
        };
        let end = self.offset.saturating_add(self.count);
        if end < weighted.len() {
            weighted.select_nth_unstable_by(end, compare);
            weighted.truncate(end);
        }
        weighted.sort_unstable_by(compare);
        weighted.into_iter().skip(self.offset).map(|(_, element)| element).collect()
    }
}

impl<'a> Pattern<'a> {
    fn parse(text: &'a [u8], database: Database) -> Self {
        let Some(star) = memchr::memchr(b'*', text) else { return Self::Nothing };
        let (before, rest) = (database.stored(&text[..star]), &text[star + 1..]);
        match memchr::memmem::find(rest, b"->").filter(|arrow| arrow + 2 < rest.len()) {
            Some(arrow) => Self::Key { database, before, after: &rest[..arrow], field: Some(&rest[arrow + 2..]) },
            None => Self::Key { database, before, after: rest, field: None },
        }
    }

    /// Returns whether all keys of the pattern have this slot.
    fn stays_in(&self, slot: Slot) -> bool {
        let Self::Key { before, .. } = self else { return true };
        let tag = Database::split(before).1.splitn(2, |byte| *byte == b'{').nth(1);
        tag.and_then(|tag| memchr::memchr(b'}', tag)).is_some_and(|length| length > 0) && Slot::of(before) == slot
    }

    /// Shows the value for an element to `look`. A key of another type has none.
    fn look_up<T>(&self, element: &[u8], keyspace: &mut Keyspace<'_>, look: impl FnOnce(Option<&[u8]>) -> T) -> T {
        let Self::Key { database, before, after, field } = self else {
            return look(matches!(self, Self::Element).then_some(element));
        };
        let stored = [before, element, after].concat();
        // In database 0, a name could begin with the prefix of another, which the user may not be allowed to select.
        if database.name_of(&stored).is_none() {
            return look(None);
        }
        keyspace.with(&stored, |mut key| match field {
            Some(field) => look(key.read_collection(Shape::Hash).ok().and_then(|hash| hash.value(field))),
            None => look(key.read_string().ok().flatten().map(|found| found.value)),
        })
    }
}

fn run(call: &mut Call<'_, '_, '_>, options: &Options<'_>) -> Done {
    let (keyspace, reply) = (&mut *call.keyspace, &mut *call.reply);
    options.hold(keyspace, &call.args[1])?;
    let elements = keyspace.with(&call.args[1], |key| options.elements(key))?;
    let elements = options.sort(elements, keyspace)?;
    let results = elements.iter().flat_map(|element| options.get.iter().map(move |pattern| (element, pattern)));
    let count = elements.len() * options.get.len();
    let Some(destination) = options.destination else {
        reply.array(count);
        let mut repeats = Repeats::of(reply);
        for (element, pattern) in results {
            pattern.look_up(element, keyspace, |value| reply.bulk_or_null(value));
            repeats.note(reply, (element, pattern));
            if reply.is_too_large() {
                break;
            }
        }
        return Ok(());
    };
    // Patterns can multiply a short request.
    let (mut values, mut room) = (Vec::new(), call.value_bytes_max);
    for (element, pattern) in results {
        let value = values.push_mut(pattern.look_up(element, keyspace, |value| value.unwrap_or_default().to_vec()));
        let too_large = CommandError::Other("the result of SORT exceeds proto-max-bulk-len");
        room = room.checked_sub(value.len() + size_of::<Vec<u8>>()).ok_or(too_large)?;
    }
    let values = values.iter().map(Vec::as_slice);
    keyspace.with(destination, |mut key| {
        key.store_collection(Shape::List, "sortstore", |it| list::push(it, End::Right, values))
    })?;
    reply.count(count);
    Ok(())
}

#[cfg(test)]
mod tests {
    use node_protocol::database::Database;

    use crate::testing::Server;

    #[test]
    fn patterns_and_the_last_destination_stay_in_the_database_of_the_client() {
        let mut server = Server::new();
        server.gives(&[("MSET w:a 1 w:b 2", "OK")]);
        server.database = Database::new(3).unwrap();
        server.gives(&[
            ("RPUSH l a b", "2"),
            ("MSET w:a 9 w:b 8", "OK"),
            ("SORT l GET store STORE x BY w:* GET w:* STORE y", "4"),
            ("EXISTS x", "0"),
            ("LINDEX y 1", "'8'"),
        ]);
    }
}

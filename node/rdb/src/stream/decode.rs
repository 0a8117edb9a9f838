//! Reads a stream in any of its five versions.

use super::{Consumer, DELETED, Entry, Group, Id, Pending, SAME_NAMES, Stream};
use crate::{
    Bytes, Error, Result, codes,
    input::{Input, parse},
    packed::listpack,
};

const INVALID: Error = Error::Invalid("stream");

pub(crate) fn decode<'a>(input: &mut Input<'a>, kind: u8) -> Result<Stream<'a>> {
    let entries: Vec<_> = input.list(node)?.into_iter().flatten().collect();
    let top = entries.iter().try_fold(Id::default(), |before, entry| (before < entry.id).then_some(entry.id));
    // Some versions of Redis have stored a wrong length, and servers load such a stream.
    input.skip_lengths(1)?;
    let (length, last) = (entries.len() as u64, id(input)?.max(top.ok_or(INVALID)?));
    let mut stream = Stream { entries, last, added: length, ..Stream::default() };
    if kind >= codes::STREAM_2 {
        let _first = id(input)?;
        (stream.deleted_max, stream.added) = (id(input)?, input.length()?.max(length));
    }
    stream.groups = input.list(|input| group(input, kind))?;
    if kind < codes::STREAM_2 {
        // The format has no count of read entries. As in Redis, it follows for a group at either end.
        let first = stream.entries.first().map(|entry| entry.id);
        for group in &mut stream.groups {
            group.read = match first {
                Some(first) if group.last <= first => Some((group.last == first).into()),
                Some(_) if group.last != last => None,
                _ => Some(length),
            };
        }
    }
    if kind >= codes::STREAM_4 {
        input.skip_lengths(2)?;
        let request = |input: &mut Input<'a>| input.string().and_then(|_| input.skip_lengths(2));
        stream.producers = input.list(|input| input.string().and_then(|_| input.list(request)))?.len();
        input.skip_lengths(2)?;
    }
    Ok(stream)
}

fn node<'a>(input: &mut Input<'a>) -> Result<Vec<Entry<'a>>> {
    let base = Id::from_bytes((*input.string()?).try_into().map_err(|_| INVALID)?);
    let mut elements = Elements(listpack(input)?.into_iter());
    let (count, _deleted, names) = (elements.integer()?, elements.integer()?, elements.integer()?);
    let names = elements.take(names)?;
    elements.integer()?;
    let mut entries = Vec::new();
    while elements.0.len() > 0 {
        let flags = elements.integer()?;
        let ms = base.ms.wrapping_add_signed(elements.integer()?);
        let id = Id { ms, sequence: base.sequence.wrapping_add_signed(elements.integer()?) };
        let mut words = Vec::new();
        if flags & SAME_NAMES == 0 {
            let fields = elements.integer()?;
            words = elements.take(fields.saturating_mul(2))?;
        } else {
            for name in &names {
                words.extend([input.copy(name)?, elements.0.next().ok_or(INVALID)?]);
            }
        }
        elements.integer()?;
        if flags & DELETED == 0 {
            entries.push(Entry { id, words });
        }
    }
    let is_valid = entries.len() as i64 == count && entries.iter().all(|entry| !entry.words.is_empty());
    if is_valid { Ok(entries) } else { Err(INVALID) }
}

/// The rest of the listpack of a node.
struct Elements<'a>(std::vec::IntoIter<Bytes<'a>>);

impl<'a> Elements<'a> {
    fn integer(&mut self) -> Result<i64> {
        parse(&self.0.next().ok_or(INVALID)?, "stream")
    }

    fn take(&mut self, count: i64) -> Result<Vec<Bytes<'a>>> {
        let count = usize::try_from(count).ok().filter(|count| *count <= self.0.len()).ok_or(INVALID)?;
        Ok(self.0.by_ref().take(count).collect())
    }
}

fn group<'a>(input: &mut Input<'a>, kind: u8) -> Result<Group<'a>> {
    let (name, last) = (input.string()?, id(input)?);
    // An unknown count is -1.
    let read = if kind >= codes::STREAM_2 { Some(input.length()?).filter(|it| it.cast_signed() >= 0) } else { None };
    let mut pending = input.list(|input| {
        let (id, delivered_ms) = (Id::from_bytes(input.array()?), input.time()?.unwrap_or(0));
        Ok(Pending { id, consumer: Bytes::default(), delivered_ms, deliveries: input.length()? })
    })?;
    if !pending.is_sorted_by(|one, next| one.id < next.id) {
        return Err(INVALID);
    }
    let consumers = input.list(|input| {
        let (name, seen_ms) = (input.string()?, input.time()?.unwrap_or(0));
        let active_ms = if kind >= codes::STREAM_3 { input.time()? } else { Some(seen_ms) };
        input.list(|input| {
            let id = Id::from_bytes(input.array()?);
            let at = pending.binary_search_by_key(&id, |pending| pending.id).map_err(|_| INVALID)?;
            input.copy(&name).map(|name| pending[at].consumer = name)
        })?;
        Ok(Consumer { name, seen_ms, active_ms })
    })?;
    if kind >= codes::STREAM_5 {
        // The ids of the pending entries that no consumer has named.
        input.list(Input::array::<16>)?;
    }
    Ok(Group { name, last, read, consumers, pending })
}

fn id(input: &mut Input<'_>) -> Result<Id> {
    Ok(Id { ms: input.length()?, sequence: input.length()? })
}

#[cfg(test)]
mod tests {
    use super::{Input, codes, decode};
    use crate::{
        Dialect,
        stream::{Entry, Id, Stream, encode},
    };

    #[test]
    fn stored_length_may_be_wrong() {
        let entry = Entry { id: Id { ms: 1, sequence: 0 }, words: vec![b"a"[..].into(); 2] };
        let stream = Stream { last: entry.id, entries: vec![entry], added: 1, ..Stream::default() };
        let mut bytes = Vec::new();
        encode(&mut bytes, &stream, Dialect::Redis70);
        // Three ids, a count and the number of groups follow it.
        let length = bytes.len() - 9;
        assert_eq!(std::mem::replace(&mut bytes[length], 7), 1);
        assert_eq!(decode(&mut Input::new(&bytes, usize::MAX), codes::STREAM_2), Ok(stream));
    }

    #[test]
    fn group_in_the_first_format_has_a_count_of_read_entries_if_it_is_at_either_end() {
        let entry = |ms| Entry { id: Id { ms, sequence: 0 }, words: vec![b"a"[..].into(); 2] };
        let stream = Stream { entries: [2, 3, 4].map(entry).into(), last: entry(4).id, ..Stream::default() };
        let mut bytes = Vec::new();
        encode(&mut bytes, &stream, Dialect::Redis70);
        // Two ids and a count that the first format lacks, and the number of groups.
        bytes.truncate(bytes.len() - 6);
        bytes.push(4);
        // A name, an id, no pending entries and no consumers.
        (1..=4).for_each(|ms| bytes.extend([1, b'a' + ms, ms, 0, 0, 0]));
        let groups = decode(&mut Input::new(&bytes, usize::MAX), codes::STREAM_1).unwrap().groups;
        assert_eq!(groups.iter().map(|group| group.read).collect::<Vec<_>>(), [Some(0), Some(1), None, Some(3)]);
    }
}

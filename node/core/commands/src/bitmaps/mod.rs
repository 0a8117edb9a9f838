//! Strings as rows of bits. Bit 0 is the highest bit of the first byte. [`field`] has the commands on integers in them.
//!
//! With other regions, a bit is written even if it has that value here: another write may be on its way.

pub(super) mod field;

use std::ops::Range;

use node_protocol::{limits::VALUE_BYTES_MAX, number, resp::Args};
use node_store::{Class, Patch};

use super::{Call, CommandError, Done, integer, members::is};

/// `GETBIT key offset`
pub(super) fn getbit(call: &mut Call<'_, '_, '_>) -> Done {
    let offset = offset(call, &call.args[2], 1)?;
    call.keyspace.with(&call.args[1], |mut key| {
        call.reply.integer(key.read_string()?.is_some_and(|found| bit_at(found.value, offset)).into());
        Ok(())
    })
}

/// `SETBIT key offset bit`
pub(super) fn setbit(call: &mut Call<'_, '_, '_>) -> Done {
    let offset = offset(call, &call.args[2], 1)?;
    let bit = parse_bit(&call.args[3]).ok_or(CommandError::Other("bit is not an integer or out of range"))?;
    call.keyspace.with(&call.args[1], |mut key| {
        let (held, mask) = (key.peek_string()?.and_then(|found| found.value.get(offset / 8).copied()), mask_of(offset));
        let byte = held.unwrap_or(0) & !mask | if bit { mask } else { 0 };
        match key.patch_string(&Patch::Bits(offset..offset + 1, &[byte]))? {
            true => {}
            false if held == Some(byte) => _ = key.touch(),
            false => _ = key.overwrite_string(offset / 8, &[byte])?,
        }
        if held != Some(byte) {
            key.notify(Class::String, "setbit");
        }
        call.reply.integer((held.unwrap_or(0) & mask != 0).into());
        Ok(())
    })
}

/// `BITCOUNT key [start [end [BYTE|BIT]]]`
pub(super) fn bitcount(call: &mut Call<'_, '_, '_>) -> Done {
    let span = Span::parse(call.args.from(2))?;
    call.keyspace.with(&call.args[1], |mut key| {
        let value = key.read_string()?.map_or(&[][..], |found| found.value);
        let is_reversed = span.end.is_some_and(|end| end < span.start && span.start < 0);
        call.reply.count(if is_reversed { 0 } else { count_ones(value, span.bits(value)) });
        Ok(())
    })
}

/// `BITPOS key bit [start [end [BYTE|BIT]]]`
pub(super) fn bitpos(call: &mut Call<'_, '_, '_>) -> Done {
    integer(&call.args[2])?;
    let bit = parse_bit(&call.args[2]).ok_or(CommandError::Other("The bit argument must be 1 or 0."))?;
    let span = Span::parse(call.args.from(3))?;
    call.keyspace.with(&call.args[1], |mut key| {
        let position = key.read_string()?.map_or((!bit).then_some(0), |found| {
            let bits = span.bits(found.value);
            // Zeros follow the value, unless the client has named an end.
            let beyond = (!bit && span.end.is_none() && !bits.is_empty()).then_some(bits.end);
            find(found.value, bits, bit).or(beyond)
        });
        call.reply.integer(position.map_or(-1, |position| position as i64));
        Ok(())
    })
}

/// `BITOP AND|OR|XOR|NOT destination key [key …]`
pub(super) fn bitop(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, keyspace) = (call.args, &mut *call.keyspace);
    let operation = ["and", "or", "xor", "not"].into_iter().find(|name| is(&args[1], name));
    let operation = operation.ok_or(CommandError::Syntax)?;
    if operation == "not" && args.len() > 4 {
        return Err(CommandError::Other("BITOP NOT must be called with a single source key."));
    }
    keyspace.hold(args.from(2).iter());
    let (mut result, mut length) = (Vec::new(), 0);
    for (index, source) in args.from(3).iter().enumerate() {
        keyspace.with(source, |mut key| {
            let value = key.read_string()?.map_or(&[][..], |found| found.value);
            length = length.max(value.len());
            let intersects = operation == "and" && index > 0;
            result.resize(if intersects { result.len().min(value.len()) } else { length }, 0);
            let pairs = result.iter_mut().zip(value);
            match operation {
                _ if intersects => pairs.for_each(|(result, byte)| *result &= byte),
                "xor" => pairs.for_each(|(result, byte)| *result ^= byte),
                "not" => pairs.for_each(|(result, byte)| *result = !byte),
                _ => pairs.for_each(|(result, byte)| *result |= byte),
            }
            Ok::<_, CommandError>(())
        })?;
    }
    result.resize(length, 0);
    keyspace.with(&args[2], |mut key| if length == 0 { key.del().map(drop) } else { key.set(&result, None) })?;
    call.reply.count(length);
    Ok(())
}

/// A part of a value, as a client names it. Both ends belong to it, and negative numbers count from the end.
#[derive(Clone, Copy)]
struct Span {
    start: i64,
    end: Option<i64>,
    /// The bits of what is counted.
    unit: usize,
}

impl Span {
    fn parse(args: Args<'_>) -> Result<Self, CommandError> {
        if args.len() > 3 {
            return Err(CommandError::Syntax);
        }
        let start = args.get(0).map_or(Ok(0), integer)?;
        let unit = match args.get(2) {
            Some(word) if is(word, "bit") => 1,
            Some(word) if !is(word, "byte") => return Err(CommandError::Syntax),
            _ => 8,
        };
        Ok(Self { start, end: args.get(1).map(integer).transpose()?, unit })
    }

    fn bits(self, value: &[u8]) -> Range<usize> {
        let length = 8 * value.len() / self.unit;
        let from_start = |index: i64| if index < 0 { (index + length as i64).max(0) } else { index } as usize;
        let end = length.min(from_start(self.end.unwrap_or(-1)) + 1);
        from_start(self.start).min(end) * self.unit..end * self.unit
    }
}

/// Parses the offset of a bit, which is counted in steps of this many.
fn offset(call: &Call<'_, '_, '_>, text: &[u8], step: usize) -> Result<usize, CommandError> {
    let offset = number::parse_i64(text).and_then(|number| usize::try_from(number).ok()?.checked_mul(step));
    let offset = offset.filter(|offset| offset / 8 < call.value_bytes_max.min(VALUE_BYTES_MAX));
    offset.ok_or(CommandError::Other("bit offset is not an integer or out of range"))
}

fn parse_bit(text: &[u8]) -> Option<bool> {
    matches!(text, b"0" | b"1").then(|| text == b"1")
}

const fn mask_of(offset: usize) -> u8 {
    0x80 >> (offset % 8)
}

fn bit_at(value: &[u8], offset: usize) -> bool {
    value.get(offset / 8).is_some_and(|byte| byte & mask_of(offset) != 0)
}

/// Splits bits into those before the first whole word, the words, and those after them.
fn in_words(value: &[u8], bits: Range<usize>) -> (Range<usize>, &[[u8; 8]], Range<usize>) {
    let start = bits.start.next_multiple_of(8).min(bits.end);
    let words = value[start / 8..bits.end / 8].as_chunks().0;
    (bits.start..start, words, start + 64 * words.len()..bits.end)
}

fn count_ones(value: &[u8], bits: Range<usize>) -> usize {
    let (before, words, after) = in_words(value, bits);
    let in_words: usize = words.iter().map(|word| u64::from_ne_bytes(*word).count_ones() as usize).sum();
    in_words + before.chain(after).filter(|offset| bit_at(value, *offset)).count()
}

fn find(value: &[u8], bits: Range<usize>, bit: bool) -> Option<usize> {
    let ((before, words, after), other) = (in_words(value, bits), [if bit { 0 } else { u8::MAX }; 8]);
    let from = before.end + 64 * words.iter().take_while(|word| **word == other).count();
    before.chain(from..after.end).find(|offset| bit_at(value, *offset) == bit)
}

#[cfg(test)]
mod tests {
    use proptest::{
        collection::vec,
        prelude::{prop_assert_eq, proptest},
        sample::select,
    };

    use super::{bit_at, count_ones, find};
    use crate::testing::Server;

    #[test]
    fn only_a_changed_bit_is_replicated() {
        let mut server = Server::new();
        server.gives(&[("SETBIT k 9 0", "0"), ("SETBIT k 1 1", "0"), ("EXPIRE k 9", "1"), ("SETBIT k 7 1", "0")]);
        let writes = server.writes();
        server.gives(&[("SETBIT k 7 1", "1"), ("SETBIT k 9 0", "0"), ("BITFIELD k SET u8 0 65", "[65]")]);
        server.gives(&[("STRLEN k", "2"), ("TTL k", "9")]);
        assert_eq!(server.writes(), writes);
    }

    proptest! {
        #[test]
        fn words_give_what_single_bits_give(
            value in vec(select(&[0, 0, 0, 0, 255, 255, 255, 255, 0x10, 0xfd][..]), 0..4),
            ends in vec(0..300_usize, 2),
            bit: bool,
        ) {
            let value: Vec<u8> = value.into_iter().flat_map(|byte| [byte; 11]).collect();
            let bits = ends[0].min(ends[1]).min(8 * value.len())..ends[0].max(ends[1]).min(8 * value.len());
            let with = |bit| bits.clone().filter(|offset| bit_at(&value, *offset) == bit).collect::<Vec<_>>();
            prop_assert_eq!(count_ones(&value, bits.clone()), with(true).len());
            prop_assert_eq!(find(&value, bits.clone(), bit), with(bit).first().copied());
        }
    }
}

//! BITFIELD: integers of 1 to 64 bits at any offset of a string.

use std::{collections::BTreeMap, ops::Range};

use node_protocol::number;
use node_store::{Class, Patch};

use super::{mask_of, offset};
use crate::{Call, CommandError, Done, integer, members::is};

const BAD_TYPE: &str = "Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.";

/// `BITFIELD key [GET type offset | SET type offset value | INCRBY type offset increment | OVERFLOW WRAP|SAT|FAIL] …`
pub(crate) fn bitfield(call: &mut Call<'_, '_, '_>) -> Done {
    let operations = parse(call)?;
    run(call, &operations)
}

/// `BITFIELD_RO key [GET type offset] …`
pub(crate) fn bitfield_ro(call: &mut Call<'_, '_, '_>) -> Done {
    let operations = parse(call)?;
    if operations.iter().any(Operation::writes) {
        return Err(CommandError::Other("BITFIELD_RO only supports the GET subcommand"));
    }
    run(call, &operations)
}

struct Operation {
    bits: Range<usize>,
    is_signed: bool,
    action: Action,
    overflow: Overflow,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Get,
    Set(i64),
    Add(i64),
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

/// A value, and the bytes that the operations so far have changed.
struct Draft<'v> {
    value: &'v [u8],
    changes: BTreeMap<usize, u8>,
}

fn parse(call: &Call<'_, '_, '_>) -> Result<Vec<Operation>, CommandError> {
    let (mut rest, mut operations, mut overflow) = (call.args.from(2), Vec::new(), Overflow::Wrap);
    while let Some(word) = rest.get(0) {
        let forms = [("get", 3), ("set", 4), ("incrby", 4), ("overflow", 2)];
        let form = forms.into_iter().find(|(name, length)| is(word, name) && *length <= rest.len());
        let (name, length) = form.ok_or(CommandError::Syntax)?;
        if name == "overflow" {
            let ways = [("wrap", Overflow::Wrap), ("sat", Overflow::Saturate), ("fail", Overflow::Fail)];
            let way = ways.into_iter().find(|(name, _)| is(&rest[1], name));
            overflow = way.ok_or(CommandError::Other("Invalid OVERFLOW type specified"))?.1;
        } else {
            let (is_signed, width) = parse_type(&rest[1]).ok_or(CommandError::Other(BAD_TYPE))?;
            let (text, step) = rest[2].strip_prefix(b"#").map_or((&rest[2], 1), |text| (text, width));
            let start = offset(call, text, step)?;
            let action = match name {
                "get" => Action::Get,
                "set" => Action::Set(integer(&rest[3])?),
                _ => Action::Add(integer(&rest[3])?),
            };
            let operation = operations.push_mut(Operation { bits: start..start + width, is_signed, action, overflow });
            if operation.writes() {
                offset(call, itoa::Buffer::new().format(operation.bits.end - 1).as_bytes(), 1)?;
            }
        }
        rest = rest.from(length);
    }
    Ok(operations)
}

fn parse_type(text: &[u8]) -> Option<(bool, usize)> {
    let (sign, width) = text.split_first()?;
    let (is_signed, width) = (sign.eq_ignore_ascii_case(&b'i'), usize::try_from(number::parse_i64(width)?).ok()?);
    let is_valid =
        (is_signed || sign.eq_ignore_ascii_case(&b'u')) && (1..=63 + usize::from(is_signed)).contains(&width);
    is_valid.then_some((is_signed, width))
}

fn run(call: &mut Call<'_, '_, '_>, operations: &[Operation]) -> Done {
    let last_written = operations.iter().filter(|it| it.writes()).map(|it| (it.bits.end - 1) / 8).max();
    // All writes are one change.
    call.keyspace.hold(last_written.map(|_| &call.args[1]).into_iter());
    call.keyspace.with(&call.args[1], |mut key| {
        let found = if last_written.is_some() { (key.touch(), key.peek_string()?).1 } else { key.read_string()? };
        let mut draft = Draft { value: found.map_or(&[], |found| found.value), changes: BTreeMap::new() };
        // The value grows even for a write that fails.
        draft.changes.extend(last_written.map(|last| (last, draft.byte(last))));
        let results: Vec<_> = operations.iter().map(|operation| operation.apply(&mut draft)).collect();
        let patches = draft.patches(operations, &results);
        let changes = draft.changes.into_iter().filter(|(index, byte)| draft.value.get(*index) != Some(byte));
        let (changes, mut is_patched): (Vec<_>, _) = (changes.collect(), true);
        for (bits, bytes) in patches {
            is_patched = is_patched && key.patch_string(&Patch::Bits(bits, &bytes))?;
        }
        // The last bytes first, so that the value grows once.
        for run in changes.chunk_by(|one, next| one.0 + 1 == next.0).rev().filter(|_| !is_patched) {
            key.overwrite_string(run[0].0, &run.iter().map(|(_, byte)| *byte).collect::<Vec<_>>())?;
        }
        if !changes.is_empty() {
            key.notify(Class::String, "setbit");
        }
        call.reply.array(results.len());
        for result in results {
            match result {
                Some(number) => call.reply.integer(number as i64),
                None => call.reply.null(),
            }
        }
        Ok(())
    })
}

impl Operation {
    fn writes(&self) -> bool {
        self.action != Action::Get
    }

    /// Returns the reply; `None` if the operation fails for an overflow.
    fn apply(&self, draft: &mut Draft<'_>) -> Option<i128> {
        let count = 1_i128 << self.bits.len();
        let least = if self.is_signed { -count / 2 } else { 0 };
        let wrapped = |number: i128| (number - least).rem_euclid(count) + least;
        let held = wrapped(draft.read(self.bits.clone()));
        let wanted = match self.action {
            Action::Get => return Some(held),
            Action::Set(number) if self.is_signed => number.into(),
            Action::Set(number) => number.cast_unsigned().into(),
            Action::Add(number) => held + i128::from(number),
        };
        let stored = match self.overflow {
            Overflow::Wrap => wrapped(wanted),
            Overflow::Saturate => wanted.clamp(least, least + count - 1),
            Overflow::Fail => Some(wanted).filter(|wanted| *wanted == wrapped(*wanted))?,
        };
        draft.write(self.bits.clone(), stored);
        Some(if matches!(self.action, Action::Set(_)) { held } else { stored })
    }
}

impl Draft<'_> {
    fn byte(&self, index: usize) -> u8 {
        self.changes.get(&index).or(self.value.get(index)).copied().unwrap_or(0)
    }

    /// Returns the bits that were written, with the bytes in which they lie. An operation that has failed only counts if
    /// it makes the value longer.
    fn patches(&self, operations: &[Operation], results: &[Option<i128>]) -> Vec<(Range<usize>, Vec<u8>)> {
        let counts = |(it, result): &(&Operation, &Option<i128>)| {
            it.writes() && (result.is_some() || it.bits.end > 8 * self.value.len())
        };
        let bytes =
            |bits: &Range<usize>| (bits.start / 8..bits.end.div_ceil(8)).map(|index| self.byte(index)).collect();
        operations.iter().zip(results).filter(counts).map(|(it, _)| (it.bits.clone(), bytes(&it.bits))).collect()
    }

    /// Returns a number whose lowest bits are these.
    fn read(&self, bits: Range<usize>) -> i128 {
        let bytes = (bits.start / 8..bits.end.div_ceil(8)).map(|index| i128::from(self.byte(index)));
        bytes.fold(0, |number, byte| number << 8 | byte) >> (bits.end.next_multiple_of(8) - bits.end)
    }

    fn write(&mut self, bits: Range<usize>, number: i128) {
        for index in bits.start / 8..bits.end.div_ceil(8) {
            let mask = (8 * index..8 * index + 8).filter(|bit| bits.contains(bit)).map(mask_of).sum::<u8>();
            let part = (number << 8 >> (bits.end - 8 * index)) as u8;
            self.changes.insert(index, self.byte(index) & !mask | part & mask);
        }
    }
}

//! The format of FUNCTION DUMP: a part of Redis's RDB format, so that dumps can be exchanged with Redis and Valkey.
//!
//! ```text
//! 245  length  text        for each library
//! version (2 bytes)  CRC-64 of everything before it (8 bytes), both little-endian
//! ```
//!
//! A length has 6, 14 or 32 bits, as its first two bits say. Redis compresses texts with LZF; this is read but not
//! written.

use crc::{CRC_64_REDIS, Crc, Table};

const LIBRARY: u8 = 245;
/// The version of the RDB format of Redis 7.0. Later versions do not change the part that is used here.
const VERSION: u16 = 10;
const CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);
/// The greatest size of a text. Policy: the dump is refused.
const TEXT_BYTES_MAX: usize = node_core::limits::LIBRARY_BYTES_MAX;

/// Encodes the texts of libraries.
pub(super) fn write<'a>(texts: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut dump = Vec::new();
    for text in texts {
        dump.push(LIBRARY);
        dump.push(0x80);
        dump.extend_from_slice(&(text.len() as u32).to_be_bytes());
        dump.extend_from_slice(text);
    }
    dump.extend_from_slice(&VERSION.to_le_bytes());
    let sum = CRC.checksum(&dump);
    dump.extend_from_slice(&sum.to_le_bytes());
    dump
}

/// Decodes the texts of libraries; `None` if the dump is damaged, or has a later format.
pub(super) fn read(dump: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (content, sum) = dump.split_last_chunk()?;
    let (mut rest, version) = content.split_last_chunk()?;
    if CRC.checksum(content) != u64::from_le_bytes(*sum) || u16::from_le_bytes(*version) < VERSION {
        return None;
    }
    let mut texts = Vec::new();
    while let Some((LIBRARY, more)) = rest.split_first().map(|(kind, more)| (*kind, more)) {
        rest = more;
        texts.push(text(&mut rest)?);
    }
    rest.is_empty().then_some(texts)
}

fn text(rest: &mut &[u8]) -> Option<Vec<u8>> {
    if rest.first() == Some(&0xc3) {
        *rest = &rest[1..];
        let (packed, unpacked) = (length(rest)?, length(rest)?);
        return decompress(take(rest, packed)?, unpacked);
    }
    let length = length(rest)?;
    take(rest, length).map(<[u8]>::to_vec)
}

fn length(rest: &mut &[u8]) -> Option<usize> {
    let first = take(rest, 1)?[0];
    let length = match first >> 6 {
        0 => usize::from(first),
        1 => usize::from(first & 0x3f) << 8 | usize::from(take(rest, 1)?[0]),
        _ if first == 0x80 => u32::from_be_bytes(take(rest, 4)?.try_into().ok()?) as usize,
        _ => return None,
    };
    (length <= TEXT_BYTES_MAX).then_some(length)
}

fn take<'a>(rest: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (taken, more) = rest.split_at_checked(count)?;
    *rest = more;
    Some(taken)
}

/// Decompresses LZF: runs of literal bytes, and references to earlier output by length and distance.
fn decompress(mut packed: &[u8], size: usize) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    while !packed.is_empty() {
        let control = usize::from(take(&mut packed, 1)?[0]);
        if control < 32 {
            out.extend_from_slice(take(&mut packed, control + 1)?);
        } else {
            let mut count = control >> 5;
            if count == 7 {
                count += usize::from(take(&mut packed, 1)?[0]);
            }
            let distance = ((control & 0x1f) << 8 | usize::from(take(&mut packed, 1)?[0])) + 1;
            let start = out.len().checked_sub(distance)?;
            // The copy may overlap its own output.
            (start..start + count + 2).for_each(|at| out.push(out[at]));
        }
        if out.len() > size {
            return None;
        }
    }
    (out.len() == size).then_some(out)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::{prop_assert_eq, proptest};

    use super::{read, write};

    proptest! {
        #[test]
        fn texts_survive_a_dump(
            texts in proptest::collection::vec(proptest::collection::vec(0..=255_u8, 0..99), 0..4)
        ) {
            prop_assert_eq!(read(&write(texts.iter().map(Vec::as_slice))), Some(texts));
        }

        #[test]
        fn any_bytes_are_read_without_panic(bytes: Vec<u8>) {
            read(&bytes);
        }
    }

    #[test]
    fn dump_of_redis_is_read() {
        let dump = include_bytes!("redis-7.0.dump");
        let text = "#!lua name=lib1\n\
         redis.register_function('f1', function(keys, args) return {keys[1], args[1]} end)\n\
                    redis.register_function{function_name='f2', callback=function() return 2 end, flags={'no-writes'}, \
                    description='two'}";
        assert_eq!(read(dump), Some(vec![text.as_bytes().to_vec()]));
        let mut damaged = dump.to_vec();
        damaged[9] ^= 1;
        assert_eq!(read(&damaged), None);
    }
}

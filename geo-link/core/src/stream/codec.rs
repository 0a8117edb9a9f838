//! The compression of batch bodies.
//!
//! A body with one or two records repeats nothing of itself, but much of the body before it. So both ends of a
//! connection keep the last short body as a [`Dictionary`] for the next short one.

use lz4_flex::block::{
    compress_into, compress_into_with_dict, decompress_into, decompress_into_with_dict, get_maximum_output_size,
};

use crate::{
    limits::{COMPRESS_BYTES_MAX, COMPRESS_BYTES_MIN, DICTIONARY_BYTES},
    stream::Malformed,
};

/// Uncompressed.
pub(super) const STORED: u8 = 0;
/// An LZ4 block.
const LZ4: u8 = 1;
/// An LZ4 block that may refer to the dictionary.
const LZ4_WITH_DICTIONARY: u8 = 2;

/// Added to the codec of a body that begins with the fragments before it, and has nothing to do with the dictionary.
pub(super) const FRAGMENTED: u8 = 0x80;

/// The last body of a connection whose length is within [`DICTIONARY_BYTES`].
#[derive(Debug, Default)]
pub(super) struct Dictionary(Vec<u8>);

impl Dictionary {
    /// Returns the codec and the bytes to send for a body. `buffer` is room for them.
    pub(super) fn compress<'a>(&mut self, raw: &'a [u8], buffer: &'a mut Vec<u8>) -> (u8, &'a [u8]) {
        if !(COMPRESS_BYTES_MIN..=COMPRESS_BYTES_MAX).contains(&raw.len()) {
            return (STORED, raw);
        }
        buffer.resize(buffer.len().max(get_maximum_output_size(raw.len())), 0);
        let (codec, length) = if DICTIONARY_BYTES.contains(&raw.len()) && !self.0.is_empty() {
            (LZ4_WITH_DICTIONARY, compress_into_with_dict(raw, buffer, &self.0))
        } else {
            (LZ4, compress_into(raw, buffer))
        };
        self.note(raw);
        match length {
            Ok(length) if length < raw.len() => (codec, &buffer[..length]),
            _ => (STORED, raw),
        }
    }

    /// Restores a body into `raw`. The caller has checked `raw_bytes`, the length that it claims to have.
    pub(super) fn expand(
        &mut self,
        codec: u8,
        body: &[u8],
        raw_bytes: usize,
        raw: &mut Vec<u8>,
    ) -> Result<(), Malformed> {
        raw.resize(if codec == STORED { 0 } else { raw_bytes }, 0);
        let length = match codec {
            STORED => {
                raw.extend_from_slice(body);
                Ok(body.len())
            }
            LZ4 => decompress_into(body, raw),
            LZ4_WITH_DICTIONARY => decompress_into_with_dict(body, raw, &self.0),
            _ => return Err(Malformed::Codec(codec)),
        };
        if length.map_err(|error| Malformed::Compression(error.to_string()))? != raw_bytes {
            return Err(Malformed::RawLength(raw_bytes));
        }
        self.note(raw);
        Ok(())
    }

    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    fn note(&mut self, raw: &[u8]) {
        if DICTIONARY_BYTES.contains(&raw.len()) {
            raw.clone_into(&mut self.0);
        }
    }
}

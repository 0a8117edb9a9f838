//! What DUMP and FUNCTION DUMP reply, and RESTORE and FUNCTION RESTORE take.
//!
//! ```text
//! type  value          version (2 bytes)  CRC-64 of everything before it (8 bytes), both little-endian
//! { 245  library }     version  CRC-64
//! ```

use crate::{
    Bytes, Dialect, Error, Result, Value,
    codes::{self, CRC, Family},
    decode, encode,
    input::Input,
};

/// Serializes a value; `None` if it is foreign. The payload has the version of Redis 7.0, unless it needs the later one
/// of its dialect for hash fields that expire.
pub fn dump(value: &Value<'_>, dialect: Dialect) -> Option<Vec<u8>> {
    let kind = encode::kind(value, dialect)?;
    // Most values are small, and a string then needs no second allocation.
    let mut payload = Vec::with_capacity(32 + if let Value::String(string) = value { string.len() } else { 256 });
    payload.push(kind);
    encode::value(&mut payload, value, kind, dialect);
    Some(seal(payload, if value.has_expiring_fields() { dialect } else { Dialect::Redis70 }))
}

/// Reads a value, which may take about `bytes_max` bytes of memory. It is never [empty](Value::is_empty). What modules
/// have attached to its key is dropped.
///
/// # Errors
/// [`Error::Checksum`] or [`Error::Version`] if the end of the payload is wrong, and any other if its content is.
pub fn restore(payload: &[u8], bytes_max: usize) -> Result<Value<'_>> {
    let (content, version) = open(payload)?;
    let (family, mut input) = (Family::of(version)?, Input::new(content, bytes_max));
    let mut kind = input.byte()?;
    if kind == codes::KEY_METADATA && family == Family::Redis {
        decode::skip_key_metadata(&mut input)?;
        kind = input.byte()?;
    }
    let value = decode::value(&mut input, kind, family)?;
    // KeyDB appends the time of the last write.
    if let [codes::PROPERTY, rest @ ..] = input.rest {
        input.rest = rest;
        input.string().and_then(|_name| input.string())?;
    }
    if input.rest.is_empty() && !value.is_empty() { Ok(value) } else { Err(Error::Invalid("payload")) }
}

/// Returns whether a payload claims to hold a stream.
pub const fn is_stream(payload: &[u8]) -> bool {
    matches!(payload, [codes::STREAM_1 | codes::STREAM_2 | codes::STREAM_3 | codes::STREAM_4 | codes::STREAM_5, ..])
}

/// Returns whether a payload claims to hold a hash with fields that expire.
pub const fn has_expiring_fields(payload: &[u8]) -> bool {
    matches!(payload, [codes::VALKEY_HASH_EXPIRING | codes::HASH_EXPIRING | codes::HASH_EXPIRING_LISTPACK, ..])
}

/// Serializes the texts of libraries.
pub fn dump_libraries<'a>(texts: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut payload = Vec::new();
    for text in texts {
        payload.push(codes::LIBRARY);
        encode::string(&mut payload, text);
    }
    seal(payload, Dialect::Redis70)
}

/// Reads the texts of libraries, which may take about `bytes_max` bytes together. No version has changed their format,
/// so any is accepted.
///
/// # Errors
/// If the payload is damaged or too large.
pub fn restore_libraries(payload: &[u8], bytes_max: usize) -> Result<Vec<Bytes<'_>>> {
    let (mut input, mut texts) = (Input::new(open(payload)?.0, bytes_max), Vec::new());
    while !input.rest.is_empty() {
        match input.byte()? {
            codes::LIBRARY => texts.push(input.string()?),
            kind => return Err(Error::UnknownType(kind)),
        }
    }
    Ok(texts)
}

fn seal(mut payload: Vec<u8>, dialect: Dialect) -> Vec<u8> {
    payload.extend_from_slice(&dialect.version().to_le_bytes());
    payload.extend_from_slice(&CRC.checksum(&payload).to_le_bytes());
    payload
}

/// Returns the content and the version.
fn open(payload: &[u8]) -> Result<(&[u8], u16)> {
    let (summed, sum) = payload.split_last_chunk().ok_or(Error::Checksum)?;
    let (content, version) = summed.split_last_chunk().ok_or(Error::Checksum)?;
    let is_intact = CRC.checksum(summed) == u64::from_le_bytes(*sum);
    if is_intact { Ok((content, u16::from_le_bytes(*version))) } else { Err(Error::Checksum) }
}

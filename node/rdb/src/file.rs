//! RDB files, which servers also send to their replicas.
//!
//! ```text
//! REDIS0010 | VALKEY080    { code  item }    255    CRC-64 of everything before it, or 0
//! ```
//!
//! The item of a key has the type of its value as its code. Its database and its expiry are items in front of it.

use crc::{Digest, Table};

use crate::{
    Bytes, Dialect, Error, Result, Value,
    codes::{self, CRC, Family},
    decode, encode,
    input::{Input, parse},
};

/// A part of a file.
#[derive(Clone, Debug, PartialEq)]
pub enum Item<'a> {
    /// A key.
    Entry(Entry<'a>),
    /// The text of a library of functions.
    Library(Bytes<'a>),
    /// The name and the value of a fact about the server or the file, such as `redis-ver`.
    Property(Bytes<'a>, Bytes<'a>),
    /// Names data of a module that is no value, such as the definition of an index. The data is not read.
    Foreign(String),
    /// The end. The checksum is right, or the server wrote none.
    End,
}

/// A key with its value.
#[derive(Clone, Debug, PartialEq)]
pub struct Entry<'a> {
    /// The number of its database.
    pub database: u64,
    /// Its name.
    pub key: Bytes<'a>,
    /// When it expires, in milliseconds since the Unix epoch. That may have passed.
    pub expiry_ms: Option<u64>,
    /// Its value, which is not [empty](Value::is_empty).
    pub value: Value<'a>,
}

/// Reads a file from bytes as they arrive. Only the current item has to be in memory.
///
/// The checksum is at the end, so the items of a damaged file are returned before the damage is known.
pub struct Reader {
    bytes_max: usize,
    /// `None` before the header.
    family: Option<Family>,
    database: u64,
    /// The expiry of the next key.
    expiry_ms: Option<u64>,
    /// The key whose value could not be read.
    failed: Option<Vec<u8>>,
    sum: Digest<'static, u64, Table<16>>,
}

impl Reader {
    /// Creates a reader for which one item may take about `bytes_max` bytes, in the file and in memory.
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, family: None, database: 0, expiry_ms: None, failed: None, sum: CRC.digest() }
    }

    /// Returns the database and the name of the key at which [`read`](Self::read) has failed, if it was in a value.
    pub fn failed_key(&self) -> Option<(u64, &[u8])> {
        self.failed.as_deref().map(|key| (self.database, key))
    }

    /// Reads the next item from the start of `bytes`, and advances them past all that is done with.
    ///
    /// Returns `None` if the item is not complete. The next call begins it again, so a caller should double what it
    /// has, if it can.
    ///
    /// # Errors
    /// If the file is damaged, too new, or has an item that is too large. The reader cannot be used after that.
    pub fn read<'a>(&mut self, bytes: &mut &'a [u8]) -> Result<Option<Item<'a>>> {
        loop {
            let mut input = Input::new(bytes, self.bytes_max);
            let item = match self.step(&mut input) {
                Err(Error::Truncated) if bytes.len() > self.bytes_max => return Err(Error::TooLarge),
                Err(Error::Truncated) => return Ok(None),
                item => item?,
            };
            self.sum.update(&bytes[..bytes.len() - input.rest.len()]);
            *bytes = input.rest;
            if item.is_some() {
                return Ok(item);
            }
        }
    }

    /// Reads the header, or what one code announces. Changes nothing unless that is complete.
    fn step<'a>(&mut self, input: &mut Input<'a>) -> Result<Option<Item<'a>>> {
        let Some(family) = self.family else {
            self.family = Some(header(input)?);
            return Ok(None);
        };
        match input.byte()? {
            codes::DATABASE => self.database = input.length()?,
            codes::EXPIRY_MS => self.expiry_ms = Some(input.time()?.unwrap_or(0)),
            codes::EXPIRY_SECONDS => self.expiry_ms = Some(u64::from(u32::from_le_bytes(input.array()?)) * 1000),
            codes::FREQUENCY => _ = input.byte()?,
            codes::IDLE => input.skip_lengths(1)?,
            codes::DATABASE_SIZES => input.skip_lengths(2)?,
            codes::SLOT_SIZES => input.skip_lengths(3)?,
            codes::PROPERTY => return Ok(Some(Item::Property(input.string()?, input.string()?))),
            codes::LIBRARY => return Ok(Some(Item::Library(input.string()?))),
            codes::MODULE_DATA => return Ok(Some(Item::Foreign(decode::module(input)?))),
            codes::KEY_METADATA if family == Family::Valkey => return Err(Error::SlotImport),
            codes::KEY_METADATA => {
                return decode::skip_key_metadata(input).map(|()| Some(Item::Foreign("key metadata".to_owned())));
            }
            codes::END => {
                let (claimed, mut sum) = (u64::from_le_bytes(input.array()?), self.sum.clone());
                sum.update(&[codes::END]);
                return if claimed == 0 || claimed == sum.finalize() {
                    Ok(Some(Item::End))
                } else {
                    Err(Error::Checksum)
                };
            }
            kind if kind > codes::ARRAY && kind != codes::KEYDB_CRON => return Err(Error::UnknownType(kind)),
            kind => {
                let (key, value) = (input.string()?, decode::value(input, kind, family));
                self.failed = value.as_ref().is_err_and(|error| *error != Error::Truncated).then(|| key.to_vec());
                let value = value?;
                let entry = Entry { database: self.database, key, expiry_ms: self.expiry_ms.take(), value };
                // Old versions of Redis could leave a collection without members behind.
                return Ok((!entry.value.is_empty()).then_some(Item::Entry(entry)));
            }
        }
        Ok(None)
    }
}

fn header(input: &mut Input<'_>) -> Result<Family> {
    let header = input.array::<9>()?;
    let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY")).ok_or(Error::NotRdb)?;
    Family::of(parse(digits, "version")?)
}

/// Writes a file, piece by piece.
pub struct Writer {
    dialect: Dialect,
    database: Option<u64>,
    output: Vec<u8>,
    sum: Digest<'static, u64, Table<16>>,
}

impl Writer {
    /// Begins a file.
    pub fn new(dialect: Dialect) -> Self {
        let name = if dialect.is_valkey() { "VALKEY" } else { "REDIS0" };
        let output = format!("{name}{:03}", dialect.version()).into_bytes();
        Self { dialect, database: None, output, sum: CRC.digest() }
    }

    /// Adds a library of functions.
    pub fn library(&mut self, text: &[u8]) {
        self.output.push(codes::LIBRARY);
        encode::string(&mut self.output, text);
    }

    /// Adds a key, unless its value is foreign. Returns whether it did. Redis refuses a file that has a key twice.
    pub fn entry(&mut self, entry: &Entry<'_>) -> bool {
        let Some(kind) = encode::kind(&entry.value, self.dialect) else { return false };
        let output = &mut self.output;
        if self.database.replace(entry.database) != Some(entry.database) {
            output.push(codes::DATABASE);
            encode::length(output, entry.database);
        }
        if entry.expiry_ms.is_some() {
            output.push(codes::EXPIRY_MS);
            encode::time(output, entry.expiry_ms);
        }
        output.push(kind);
        encode::string(output, &entry.key);
        encode::value(output, &entry.value, kind, self.dialect);
        true
    }

    /// Returns the size of the next piece so far, in bytes.
    pub const fn buffered(&self) -> usize {
        self.output.len()
    }

    /// Returns the next piece of the file: all that was added since the last one.
    pub fn take(&mut self) -> Vec<u8> {
        self.sum.update(&self.output);
        std::mem::take(&mut self.output)
    }

    /// Returns the last piece of the file.
    pub fn finish(mut self) -> Vec<u8> {
        self.output.push(codes::END);
        let mut piece = self.take();
        piece.extend_from_slice(&self.sum.finalize().to_le_bytes());
        piece
    }
}

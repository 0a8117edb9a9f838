//! The tests of the package, in one program.

mod damage;
mod round_trips;
mod servers;

use rdb::{Error, Item, Reader};

const BYTES_MAX: usize = 16 << 20;

/// Reads a whole file, whose bytes arrive `step` at a time.
fn items(file: &[u8], step: usize) -> Result<Vec<Item<'_>>, Error> {
    let (mut reader, mut items, mut start, mut end) = (Reader::new(BYTES_MAX), Vec::new(), 0, 0);
    loop {
        let mut rest = &file[start..end];
        match reader.read(&mut rest)? {
            Some(Item::End) => return Ok(items),
            Some(item) => items.push(item),
            None if end == file.len() => return Err(Error::Truncated),
            None => {
                (start, end) = (end - rest.len(), end.saturating_add(step).min(file.len()));
                continue;
            }
        }
        start = end - rest.len();
    }
}

/// Returns the payload with this content and version.
fn sealed(content: &[u8], version: u16) -> Vec<u8> {
    static CRC: crc::Crc<u64> = crc::Crc::<u64>::new(&crc::CRC_64_REDIS);
    let summed = [content, &version.to_le_bytes()].concat();
    [&summed[..], &CRC.checksum(&summed).to_le_bytes()].concat()
}

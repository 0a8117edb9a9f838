//! A backup: the keys of a node as an RDB file, in steps that each hold a stripe for one key or one short scan.
//!
//! It is not a snapshot. Each key is read at a moment of its own, and appears at most once, as Redis requires.

use std::collections::HashSet;

use node_protocol::{
    database::Database,
    slot::{Slot, SlotSet},
};
use node_store::{Expiry, ScanPosition, keyspace::Keyspace, limits::SCAN_ENTRIES_PER_HOLD};
use rdb::{Dialect, Entry, Writer};

use super::serializable;
use crate::limits::BACKUP_STEP_BYTES;

/// A backup that is being written.
pub struct Backup {
    /// `None` when the file is complete.
    writer: Option<Writer>,
    dialect: Dialect,
    /// The slots that are not scanned to their end, and where the first of them continues.
    slots: SlotSet,
    position: ScanPosition,
    /// The keys that were found in that slot. Its scan begins again if its table grows.
    found: HashSet<Box<[u8]>>,
    /// The keys that were found and not read yet.
    unread: Vec<Box<[u8]>>,
    /// Bytes of the file, and how many of them were handed out.
    bytes: Vec<u8>,
    handed: usize,
}

/// Why a backup cannot be completed. Another attempt may succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    /// The node has given away a slot that the backup lacks.
    #[error("slots have moved during the backup")]
    Moved,
    /// The version at the start of the file cannot hold the expiry.
    #[error("a hash has got the first field with an expiry during the backup")]
    Format,
}

impl Backup {
    /// Begins a backup with these libraries of functions and the keys of these slots. It has the format of Redis 7.0,
    /// which all later servers read, unless the expiry of fields needs that of 7.4.
    pub fn begin<'l>(keyspace: &mut Keyspace<'_>, libraries: impl Iterator<Item = &'l [u8]>, slots: SlotSet) -> Self {
        let mut has_expiring_fields = false;
        keyspace.on_every_stripe(|stripe| has_expiring_fields |= stripe.may_have_expiring_fields());
        let dialect = if has_expiring_fields { Dialect::Redis74 } else { Dialect::Redis70 };
        let mut writer = Writer::new(dialect);
        libraries.for_each(|text| writer.library(text));
        let (position, found, unread, bytes) = Default::default();
        Self { writer: Some(writer), dialect, slots, position, found, unread, bytes, handed: 0 }
    }

    /// Returns the next bytes of the file, which may be none for the moment; `None` after its end.
    ///
    /// # Errors
    /// [`BackupError`]; the backup cannot be continued.
    pub fn step(&mut self, keyspace: &mut Keyspace<'_>) -> Result<Option<&[u8]>, BackupError> {
        if self.handed == self.bytes.len() {
            let Some(mut writer) = self.writer.take() else { return Ok(None) };
            let is_complete = self.write(&mut writer, keyspace)?;
            (self.bytes, self.handed) = if is_complete { (writer.finish(), 0) } else { (self.keep(writer), 0) };
        }
        let start = self.handed;
        self.handed = self.bytes.len().min(start + BACKUP_STEP_BYTES);
        Ok(Some(&self.bytes[start..self.handed]))
    }

    fn keep(&mut self, writer: Writer) -> Vec<u8> {
        self.writer.insert(writer).take()
    }

    /// Writes the keys of one step. Returns whether all are written.
    fn write(&mut self, writer: &mut Writer, keyspace: &mut Keyspace<'_>) -> Result<bool, BackupError> {
        let mut budget = SCAN_ENTRIES_PER_HOLD;
        while writer.buffered() < BACKUP_STEP_BYTES {
            let slot = self.slots.iter().next();
            match (self.unread.pop(), slot) {
                (Some(key), _) => self.write_key(writer, keyspace, &key)?,
                (None, Some(slot)) if budget > 0 => self.scan(keyspace, slot, &mut budget)?,
                (None, slot) => return Ok(slot.is_none()),
            }
        }
        Ok(false)
    }

    fn scan(&mut self, keyspace: &mut Keyspace<'_>, slot: Slot, budget: &mut usize) -> Result<(), BackupError> {
        let (now, Self { position, found, unread, .. }) = (keyspace.now().wall, &mut *self);
        let note = |key: &[u8], _| {
            unread.extend(found.insert(key.into()).then(|| key.into()));
            true
        };
        let stripe = keyspace.store().stripe_of(slot);
        let stopped = keyspace.on_stripe(stripe, |stripe| stripe.scan_keys(slot, *position, now, budget, note));
        self.position = stopped.unwrap_or_default();
        if stopped.is_none() {
            self.slots.remove(slot);
            self.found = HashSet::new();
            *budget = budget.saturating_sub(1);
        }
        check_owned(keyspace, slot)
    }

    fn write_key(&self, writer: &mut Writer, keyspace: &mut Keyspace<'_>, stored: &[u8]) -> Result<(), BackupError> {
        let (database, name) = Database::split(stored);
        let fits = keyspace.with(stored, |mut key| {
            let expiry_ms = key.probe()?.expiry.map(Expiry::unix_ms);
            let value = serializable(&mut key)?;
            let fits = self.dialect != Dialect::Redis70 || !value.has_expiring_fields();
            writer.entry(&Entry { database: database.number() as u64, key: name.into(), expiry_ms, value });
            Some(fits)
        });
        if fits == Some(false) { Err(BackupError::Format) } else { check_owned(keyspace, Slot::of(stored)) }
    }
}

/// Checks a slot after it was read. A node drops the keys of a slot only when it no longer owns it.
fn check_owned(keyspace: &Keyspace<'_>, slot: Slot) -> Result<(), BackupError> {
    if keyspace.store().owned().is_none_or(|owned| owned.contains(slot)) { Ok(()) } else { Err(BackupError::Moved) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use node_protocol::slot::SlotSet;
    use rdb::{Item, Reader};

    use super::{Backup, BackupError};
    use crate::{limits::BACKUP_STEP_BYTES, testing::Server};

    /// Makes a backup, and calls `between` after each step.
    fn backup(server: &mut Server, mut between: impl FnMut(&mut Server)) -> Result<Vec<u8>, BackupError> {
        let (mut backup, mut file) =
            (Backup::begin(&mut server.keyspace(), [].into_iter(), SlotSet::all()), Vec::new());
        loop {
            let Some(bytes) = backup.step(&mut server.keyspace())? else { return Ok(file) };
            assert!(bytes.len() <= BACKUP_STEP_BYTES);
            file.extend_from_slice(bytes);
            between(server);
        }
    }

    #[test]
    fn each_key_that_stays_appears_once_although_its_slot_grows() {
        let (mut server, mut added) = (Server::new(), 0..8_000);
        let mut add =
            |server: &mut Server| added.by_ref().take(2_000).for_each(|n| _ = server.send(&format!("SET {{b}}{n} v")));
        add(&mut server);
        server.send(&format!("SETRANGE large {} x", 3 * BACKUP_STEP_BYTES));
        // The slot of the tag is reached in the fourth step.
        let mut steps = 0;
        let file = backup(&mut server, |server| {
            steps += 1;
            if steps >= 4 {
                add(server);
            }
        });
        let (mut reader, mut rest, mut keys) = (Reader::new(usize::MAX), &file.unwrap()[..], BTreeSet::new());
        while let Item::Entry(entry) = reader.read(&mut rest).unwrap().unwrap() {
            assert!(keys.insert(String::from_utf8(entry.key.into_owned()).unwrap()), "a key appears twice");
        }
        assert!(rest.is_empty() && keys.contains("large") && keys.len() > 2_001);
        assert!((0..2_000).all(|number| keys.contains(&format!("{{b}}{number}"))));
    }

    #[test]
    fn expiry_of_a_field_needs_the_later_format_and_is_never_left_out() {
        let mut server = Server::new();
        server.send("HSET a field value");
        assert!(backup(&mut server, |_| ()).unwrap().starts_with(b"REDIS0010"));
        let expire = |server: &mut Server| _ = server.send("HEXPIRE a 100 FIELDS 1 field");
        assert_eq!(backup(&mut server, expire), Err(BackupError::Format));
        assert!(backup(&mut server, |_| ()).unwrap().starts_with(b"REDIS0012"));
    }

    #[test]
    fn backup_fails_if_it_lacks_a_slot_that_moves_away() {
        let give_away = |server: &mut Server| server.keyspace().store().set_owned(SlotSet::new(), 1);
        assert_eq!(backup(&mut Server::new(), give_away), Err(BackupError::Moved));
    }
}

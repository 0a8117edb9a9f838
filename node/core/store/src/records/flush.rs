//! A flush as feeds carry it.

use clock::Stamp;
use node_protocol::database::Database;

/// The end of everything that was written to a database up to a stamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Flush {
    /// The database; `None` means all.
    pub database: Option<Database>,
    /// Records at or under this stamp have ended.
    pub stamp: Stamp,
}

impl Flush {
    /// Returns whether a stored key belongs to what is flushed.
    pub(crate) fn covers(self, key: &[u8]) -> bool {
        self.database.is_none_or(|database| Database::split(key).0 == database)
    }
}

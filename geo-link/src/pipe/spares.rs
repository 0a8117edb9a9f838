//! Empty buffers of a busy connection. A new one of some megabytes would cost as much in page faults as it does to fill.

use std::{
    mem,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use bytes::Bytes;

use crate::limits::{PUMP_SPARE_BYTES_MAX, PUMP_SPARES_MAX};

/// See the module documentation.
#[derive(Clone, Debug, Default)]
pub(super) struct Spares(Arc<Mutex<Vec<Vec<u8>>>>);

struct Loan(Vec<u8>, Spares);

impl Spares {
    pub(super) fn take(&self) -> Vec<u8> {
        self.lock().pop().unwrap_or_default()
    }

    pub(super) fn put(&self, mut buffer: Vec<u8>) {
        buffer.clear();
        let mut spares = self.lock();
        if spares.len() < PUMP_SPARES_MAX && (1..=PUMP_SPARE_BYTES_MAX).contains(&buffer.capacity()) {
            spares.push(buffer);
        }
    }

    /// Shares the bytes of a buffer, which comes here when no part of them is in use any more.
    pub(super) fn lend(&self, buffer: Vec<u8>) -> Bytes {
        Bytes::from_owner(Loan(buffer, self.clone()))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsRef<[u8]> for Loan {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Loan {
    fn drop(&mut self) {
        self.1.put(mem::take(&mut self.0));
    }
}

//! The exchange of two databases, which SWAPDB asks for.
//!
//! The database is part of a stored key, so every key has to be written again. An exchange takes effect at once, and is
//! carried out slot by slot. Until it is complete, a command first [prepares](Swap::prepare) the slots that it needs.

use std::sync::{
    Mutex, MutexGuard, PoisonError,
    atomic::{AtomicBool, Ordering},
};

use node_protocol::{
    command_table::{Command, Flags},
    database::Database,
    resp::Args,
    slot::{Slot, SlotSet},
};
use node_store::keyspace::{Key, Keyspace};

use super::{CommandError, Done, integer, rename::parse_database};

/// The exchange that is under way in a store, if there is one.
///
/// Its methods fail only with [`CommandError::HeapFull`]. Then some keys of one slot have stayed in their database.
#[derive(Debug, Default)]
pub struct Swap {
    is_running: AtomicBool,
    /// Locked after a stripe, never before.
    rest: Mutex<Option<Rest>>,
}

#[derive(Debug)]
struct Rest {
    databases: [Database; 2],
    slots: SlotSet,
}

/// Parses `SWAPDB index1 index2`.
///
/// # Errors
/// A database that does not exist.
pub fn parse(args: Args<'_>) -> Result<[Database; 2], CommandError> {
    for (index, invalid) in [(1, "invalid first DB index"), (2, "invalid second DB index")] {
        integer(&args[index]).ok().and_then(|number| i32::try_from(number).ok()).ok_or(CommandError::Other(invalid))?;
    }
    Ok([parse_database(&args[1])?, parse_database(&args[2])?])
}

impl Swap {
    /// Returns whether some slots are not exchanged yet.
    #[inline]
    pub fn is_running(&self) -> bool {
        self.is_running.load(Ordering::Acquire)
    }

    /// Begins an exchange, after completing the one before. Holds all stripes from this call on.
    ///
    /// A command that has already asked [`Self::is_running`] may see a part of the exchange. So either no other command
    /// is under way, or the caller [finishes](Self::finish) before it releases the stripes.
    ///
    /// # Errors
    /// See [`Swap`].
    pub fn begin(&self, databases: [Database; 2], keyspace: &mut Keyspace<'_>) -> Done {
        keyspace.hold_all();
        self.finish(keyspace)?;
        if databases[0] != databases[1] {
            *self.rest() = Some(Rest { databases, slots: SlotSet::all() });
            self.is_running.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Exchanges the slots that a command needs.
    ///
    /// # Errors
    /// See [`Swap`].
    #[inline]
    pub fn prepare(&self, command: &Command, args: Args<'_>, keyspace: &mut Keyspace<'_>) -> Done {
        if !self.is_running() {
            Ok(())
        } else if command.is(Flags::ALL_KEYS) {
            self.finish(keyspace)
        } else {
            command.keys_of(args).try_for_each(|key| self.exchange(Slot::of(key), keyspace))
        }
    }

    /// Exchanges all remaining slots.
    ///
    /// # Errors
    /// See [`Swap`].
    pub fn finish(&self, keyspace: &mut Keyspace<'_>) -> Done {
        let mut done = Ok(());
        while self.is_running() {
            done = done.and(self.step(keyspace));
        }
        done
    }

    /// Exchanges one of the remaining slots.
    ///
    /// # Errors
    /// See [`Swap`].
    pub fn step(&self, keyspace: &mut Keyspace<'_>) -> Done {
        let next = self.rest().as_ref().and_then(|rest| rest.slots.iter().next());
        next.map_or(Ok(()), |slot| self.exchange(slot, keyspace))
    }

    /// Exchanges a slot, unless that is done.
    ///
    /// # Errors
    /// See [`Swap`].
    #[cold]
    pub fn exchange(&self, slot: Slot, keyspace: &mut Keyspace<'_>) -> Done {
        let (store, now) = (keyspace.store(), keyspace.now().wall);
        keyspace.on_stripe(store.stripe_of(slot), |stripe| {
            let Some(databases) = self.take(slot) else { return Ok(()) };
            let stored = stripe.keys_with_values(slot).map(Database::split);
            let mut names: Vec<_> =
                stored.filter(|(database, _)| databases.contains(database)).map(|(_, name)| name.to_vec()).collect();
            names.sort_unstable();
            names.dedup();
            for name in names {
                let keys = databases.map(|database| database.stored(&name));
                let taken =
                    [&keys[1], &keys[0]].map(|key| Key::new(stripe, store.address_in(slot, key), key, now).copy());
                for (key, taken) in keys.iter().zip(taken) {
                    let mut key = Key::new(stripe, store.address_in(slot, key), key, now);
                    match taken {
                        Some(taken) => key.unannounced(|key| key.put(&taken))?,
                        None => _ = key.delete()?,
                    }
                }
            }
            Ok(())
        })
    }

    /// Removes a slot from the remaining ones, while its stripe is locked. Returns the databases if it was among them.
    fn take(&self, slot: Slot) -> Option<[Database; 2]> {
        let mut rest = self.rest();
        let rest = rest.as_mut()?;
        let was_left = rest.slots.remove(slot);
        self.is_running.store(!rest.slots.is_empty(), Ordering::Release);
        was_left.then_some(rest.databases)
    }

    fn rest(&self) -> MutexGuard<'_, Option<Rest>> {
        self.rest.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

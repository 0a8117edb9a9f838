//! The number of keys that clients see at a node: those of the slots that it owns. It also holds the keys of slots that
//! are moving to it, and for a moment those of slots that it has given away.

use node_protocol::{database::Database, slot::SlotSet};

use crate::{keyspace::Keyspace, memory::Share};

/// The values of each database.
type Shares = [Share; Database::COUNT];

impl Keyspace<'_> {
    /// Returns the values of each database in the slots that this node owns. Visits the keys of all other slots.
    pub fn owned_shares(&mut self) -> Shares {
        let (mut shares, mut others) = (Shares::default(), SlotSet::all());
        others.subtract(&self.store().owned_or_all());
        self.on_every_stripe(|stripe| {
            let census = stripe.census();
            for (share, database) in shares.iter_mut().zip(Database::all()) {
                share.values += census.of(database).values;
                share.volatile += census.of(database).volatile;
            }
            let others = others.ranges_in(stripe.slots()).flat_map(|slots| slots.iter());
            others.filter(|slot| stripe.table(*slot).values > 0).for_each(|slot| stripe.leave_out(slot, &mut shares));
        });
        shares
    }
}

//! Commands that compute the slot of a key, or list the keys of a slot on this node.

use node_protocol::{number, slot::Slot};
use node_store::ScanPosition;

use crate::{
    parts::failure::Failure,
    serving::command::{Context, Done, words::slot},
};

/// `CLUSTER KEYSLOT key`
pub(crate) fn keyslot(call: Context<'_, '_, '_>) -> Done {
    call.reply.integer(Slot::of(&call.args[2]).number().into());
    Ok(())
}

/// `CLUSTER COUNTKEYSINSLOT slot`
pub(crate) fn countkeysinslot(call: Context<'_, '_, '_>) -> Done {
    let slot = slot(&call.args[2])?;
    let stripe = call.keyspace.store().stripe_of(slot);
    let count = call.keyspace.on_stripe(stripe, |stripe| stripe.count_values(slot));
    call.reply.count(count);
    Ok(())
}

/// `CLUSTER GETKEYSINSLOT slot count`. Returns keys of the client's database, as SCAN does.
pub(crate) fn getkeysinslot(call: Context<'_, '_, '_>) -> Done {
    let (slot, count, database) = (slot(&call.args[2])?, count(&call.args[3])?, call.session.database);
    let (stripe, now) = (call.keyspace.store().stripe_of(slot), call.keyspace.now().wall);
    let (mut keys, mut no_bound) = (Vec::<Vec<u8>>::new(), usize::MAX);
    if count > 0 {
        call.keyspace.on_stripe(stripe, |stripe| {
            stripe.scan_keys(slot, ScanPosition::default(), now, &mut no_bound, |key, _| {
                keys.extend(database.name_of(key).map(<[u8]>::to_vec));
                keys.len() < count
            })
        });
    }
    call.reply.array(keys.len());
    keys.iter().for_each(|key| call.reply.bulk(key));
    Ok(())
}

/// `CACHE KEYS slot count`. As GETKEYSINSLOT, but with stale and null fills, and also without a cluster.
pub(crate) fn keys_and_fills(call: Context<'_, '_, '_>) -> Done {
    let (slot, count, database) = (slot(&call.args[2])?, count(&call.args[3])?, call.session.database);
    let keys: Vec<_> = call.keyspace.on_stripe(call.keyspace.store().stripe_of(slot), |stripe| {
        stripe.keys_with_values(slot).filter_map(|key| database.name_of(key)).take(count).map(<[u8]>::to_vec).collect()
    });
    call.reply.array(keys.len());
    keys.iter().for_each(|key| call.reply.bulk(key));
    Ok(())
}

fn count(word: &[u8]) -> Result<usize, Failure> {
    let count = number::parse_i64(word).and_then(|count| usize::try_from(count).ok());
    count.ok_or(Failure::text("ERR Invalid number of keys"))
}

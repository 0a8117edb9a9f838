//! PFADD, PFCOUNT and PFMERGE, on [sketches](node_store::types::hyperloglog). A change replicates the whole value.

use node_store::{
    Class,
    types::hyperloglog::{Sketch, Union},
};

use super::{Call, CommandError, Done};

/// `PFADD key [element …]`
pub(super) fn pfadd(call: &mut Call<'_, '_, '_>) -> Done {
    call.keyspace.with(&call.args[1], |mut key| {
        let found = key.peek_string()?;
        let sketch = found.map_or(Ok(Sketch::EMPTY), |found| Sketch::new(found.value))?;
        let changed = sketch.with(call.args.from(2).iter())?;
        let changed = changed.or_else(|| found.is_none().then(|| sketch.bytes().to_vec()));
        match (&changed, found.and_then(|found| found.expiry)) {
            (Some(bytes), expiry) => key.set_string(bytes, expiry).map(|()| key.notify(Class::String, "pfadd"))?,
            (None, _) => _ = key.touch(),
        }
        call.reply.integer(changed.is_some().into());
        Ok(())
    })
}

/// `PFCOUNT key [key …]`
pub(super) fn pfcount(call: &mut Call<'_, '_, '_>) -> Done {
    let count = if call.args.len() > 2 {
        unite(call)?.count()
    } else {
        call.keyspace.with(&call.args[1], |mut key| {
            key.read_string()?.map_or(Ok::<_, CommandError>(0), |found| Ok(Sketch::new(found.value)?.count()?))
        })?
    };
    call.reply.integer(count.try_into().unwrap_or(i64::MAX));
    Ok(())
}

/// `PFMERGE destination [source …]`
pub(super) fn pfmerge(call: &mut Call<'_, '_, '_>) -> Done {
    let bytes = unite(call)?.bytes();
    call.keyspace.with(&call.args[1], |mut key| {
        let expiry = key.probe().and_then(|present| present.expiry);
        key.set_string(&bytes, expiry).map(|()| key.notify(Class::String, "pfadd"))
    })?;
    call.reply.ok();
    Ok(())
}

/// Holds all keys of the command, and returns their union.
fn unite(call: &mut Call<'_, '_, '_>) -> Result<Union, CommandError> {
    let (keys, mut union) = (call.args.from(1), Union::default());
    call.keyspace.hold(keys.iter());
    for key in keys.iter() {
        call.keyspace.with(key, |mut key| {
            key.read_string()?.map_or(Ok::<_, CommandError>(()), |found| Ok(union.add(Sketch::new(found.value)?)?))
        })?;
    }
    Ok(union)
}

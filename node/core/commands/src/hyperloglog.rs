//! PFADD, PFCOUNT and PFMERGE, on [sketches](node_store::types::hyperloglog).
//!
//! With other regions, an addition is written even if it raises nothing here: a delete may be on its way.

use node_protocol::resp::Args;
use node_store::{
    Class, Patch,
    types::hyperloglog::{Sketch, Union, register_of},
};

use super::{Call, CommandError, Done};

/// `PFADD key [element …]`
pub(super) fn pfadd(call: &mut Call<'_, '_, '_>) -> Done {
    let registers: Vec<_> = call.args.from(2).iter().map(register_of).collect();
    call.keyspace.with(&call.args[1], |mut key| {
        let sketch = key.peek_string()?.map(|found| Sketch::new(found.value)).transpose()?;
        let is_changed = sketch.map_or(Ok(true), |sketch| sketch.is_raised_by(&registers))?;
        if !key.patch_string(&Patch::Registers(&registers, false))? {
            if is_changed {
                let found = key.peek_string()?;
                let sketch = found.map_or(Ok(Sketch::EMPTY), |found| Sketch::new(found.value))?;
                let (bytes, expiry) = (sketch.with(&registers)?, found.and_then(|found| found.expiry));
                key.set_string(&bytes, expiry)?;
            } else {
                key.touch();
            }
        }
        if is_changed {
            key.notify(Class::String, "pfadd");
        }
        call.reply.integer(is_changed.into());
        Ok(())
    })
}

/// `PFCOUNT key [key …]`
pub(super) fn pfcount(call: &mut Call<'_, '_, '_>) -> Done {
    let count = if call.args.len() > 2 {
        unite(call, call.args.from(1))?.count()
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
    call.keyspace.hold(call.args.from(1).iter());
    let (own, sources) = (unite(call, call.args.until(2).from(1))?, unite(call, call.args.from(2))?);
    call.keyspace.with(&call.args[1], |mut key| {
        if !key.patch_string(&Patch::Registers(&sources.registers(), sources.is_dense()))? {
            let expiry = key.probe().and_then(|present| present.expiry);
            key.set_string(&own.with(&sources).bytes(), expiry)?;
        }
        key.notify(Class::String, "pfadd");
        Ok::<_, CommandError>(())
    })?;
    call.reply.ok();
    Ok(())
}

/// Holds some keys, and returns their union.
fn unite(call: &mut Call<'_, '_, '_>, keys: Args<'_>) -> Result<Union, CommandError> {
    let mut union = Union::default();
    call.keyspace.hold(keys.iter());
    for key in keys.iter() {
        call.keyspace.with(key, |mut key| {
            key.read_string()?.map_or(Ok::<_, CommandError>(()), |found| Ok(union.add(Sketch::new(found.value)?)?))
        })?;
    }
    Ok(union)
}

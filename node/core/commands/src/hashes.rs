//! Hashes: HSET, HGET and the other commands that begin with H.
//!
//! A small hash lists its fields in the order of their arrival, as in Redis. That order may differ between regions.

use node_protocol::{
    number,
    number::Float,
    resp::{Args, Repeats},
};
use node_store::{Class, Edit, Shape::Hash};

use super::{
    Call, CommandError, Done, integer,
    members::{self, change_counting, read},
};

/// `HSET key field value [field value …]`
pub(super) fn hset(call: &mut Call<'_, '_, '_>) -> Done {
    let pairs = pairs(call.args, "hset")?;
    write(call, "hset", |hash| Ok(hash.put_all(pairs.iter()))).map(|count| call.reply.count(count))
}

/// `HMSET key field value [field value …]`
pub(super) fn hmset(call: &mut Call<'_, '_, '_>) -> Done {
    let pairs = pairs(call.args, "hmset")?;
    write(call, "hset", |hash| Ok(hash.put_all(pairs.iter()))).map(|_| call.reply.ok())
}

/// Changes the hash of the first key, and reports the event unless that fails.
#[inline]
fn write<T>(
    call: &mut Call<'_, '_, '_>,
    event: &'static str,
    change: impl FnOnce(&mut Edit<'_>) -> Result<T, CommandError>,
) -> Result<T, CommandError> {
    call.keyspace
        .with(&call.args[1], |mut key| key.edit_collection(Hash, change)?.inspect(|_| key.notify(Class::Hash, event)))
}

fn pairs<'a>(args: Args<'a>, command: &'static str) -> Result<Args<'a>, CommandError> {
    args.len().is_multiple_of(2).then(|| args.from(2)).ok_or(CommandError::WrongArity(command))
}

/// `HSETNX key field value`
pub(super) fn hsetnx(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    change_counting(call, Hash, "hset", |hash| {
        (hash.view().value(&args[2]).is_none() && hash.put(&args[2], &args[3])).into()
    })
}

/// `HDEL key field [field …]`
pub(super) fn hdel(call: &mut Call<'_, '_, '_>) -> Done {
    members::remove(call, Hash)
}

/// `HINCRBY key field increment`
pub(super) fn hincrby(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, increment) = (call.args, integer(&call.args[3])?);
    let sum = write(call, "hincrby", |hash| {
        let held = hash.view().value(&args[2]).map_or(Some(0), number::parse_i64);
        let held = held.ok_or(CommandError::Other("hash value is not an integer"))?;
        let sum = held.checked_add(increment).ok_or(CommandError::Overflow)?;
        let stored = hash.add(&args[2], &args[3], itoa::Buffer::new().format(sum).as_bytes());
        Ok(number::parse_i64(&stored).unwrap_or(sum))
    })?;
    call.reply.integer(sum);
    Ok(())
}

/// `HINCRBYFLOAT key field increment`
pub(super) fn hincrbyfloat(call: &mut Call<'_, '_, '_>) -> Done {
    let (args, increment) = (call.args, Float::parse(&call.args[3]).ok_or(CommandError::NotAFloat)?);
    if Float::parse(b"0").and_then(|zero| zero.checked_add(increment)).is_none() {
        return Err(CommandError::Other("value is NaN or Infinity"));
    }
    let sum = write(call, "hincrbyfloat", |hash| {
        let held = Float::parse(hash.view().value(&args[2]).unwrap_or(b"0"));
        let held = held.ok_or(CommandError::Other("hash value is not a float"))?;
        let sum = held.checked_add(increment).ok_or(CommandError::NotFinite)?.to_string();
        Ok(hash.add(&args[2], increment.to_string().as_bytes(), sum.as_bytes()))
    })?;
    call.reply.bulk(&sum);
    Ok(())
}

/// `HGET key field`
pub(super) fn hget(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    read(call, Hash, |hash, reply| reply.bulk_or_null(hash.value(&args[2])))
}

/// `HMGET key field [field …]`
pub(super) fn hmget(call: &mut Call<'_, '_, '_>) -> Done {
    let fields = call.args.from(2);
    read(call, Hash, |hash, reply| {
        reply.array(fields.len());
        let mut repeats = Repeats::of(reply);
        for field in fields.iter() {
            reply.bulk_or_null(hash.value(field));
            repeats.note(reply, field);
            reply.drop_excess();
        }
    })
}

/// `HEXISTS key field`
pub(super) fn hexists(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    read(call, Hash, |hash, reply| reply.integer(hash.value(&args[2]).is_some().into()))
}

/// `HSTRLEN key field`
pub(super) fn hstrlen(call: &mut Call<'_, '_, '_>) -> Done {
    let args = call.args;
    read(call, Hash, |hash, reply| reply.count(hash.value(&args[2]).map_or(0, <[u8]>::len)))
}

/// `HLEN key`
pub(super) fn hlen(call: &mut Call<'_, '_, '_>) -> Done {
    members::length(call, Hash)
}

/// `HGETALL key`
pub(super) fn hgetall(call: &mut Call<'_, '_, '_>) -> Done {
    read(call, Hash, |hash, reply| {
        reply.map(hash.len());
        for (field, value) in hash.iter() {
            reply.bulk(field);
            reply.bulk(value);
        }
    })
}

/// `HKEYS key`
pub(super) fn hkeys(call: &mut Call<'_, '_, '_>) -> Done {
    read(call, Hash, |hash, reply| {
        reply.array(hash.len());
        hash.iter().for_each(|(field, _)| reply.bulk(field));
    })
}

/// `HVALS key`
pub(super) fn hvals(call: &mut Call<'_, '_, '_>) -> Done {
    read(call, Hash, |hash, reply| {
        reply.array(hash.len());
        hash.iter().for_each(|(_, value)| reply.bulk(value));
    })
}

/// `HRANDFIELD key [count [WITHVALUES]]`
pub(super) fn hrandfield(call: &mut Call<'_, '_, '_>) -> Done {
    members::random(call, Hash, Some("withvalues"))
}

/// `HSCAN key cursor [MATCH pattern] [COUNT count] [NOVALUES]`
pub(super) fn hscan(call: &mut Call<'_, '_, '_>) -> Done {
    members::scan(call, Hash)
}

#[cfg(test)]
mod tests {
    use crate::testing::Server;

    #[test]
    fn hash_keeps_the_order_of_its_fields_and_ends_with_the_last() {
        Server::new().gives(&[
            ("HSET h z 1 a 2 z 3", "2"),
            ("HGETALL h", "['z', '3', 'a', '2']"),
            ("TYPE h", "hash"),
            ("GET h", "-WRONGTYPE Operation against a key holding the wrong kind of value"),
            ("MGET h", "[nil]"),
            ("EXPIRE h 100", "1"),
            ("HINCRBY h a 5", "7"),
            ("TTL h", "100"),
            ("HDEL h z a none", "2"),
            ("EXISTS h", "0"),
            ("HSETNX h a 1", "1"),
            ("TTL h", "-1"),
        ]);
    }

    #[test]
    fn expired_hash_begins_anew() {
        let mut server = Server::new();
        server.gives(&[("HSET h a 1", "1"), ("PEXPIRE h 10", "1"), ("HSET h b 2", "1")]);
        server.wait_ms(11);
        server.gives(&[("HLEN h", "0"), ("HSET h c 3", "1"), ("HKEYS h", "['c']"), ("TTL h", "-1")]);
    }

    #[test]
    fn scan_of_a_large_hash_returns_each_field_in_few_steps() {
        let (mut server, mut cursor, mut fields) = (Server::new(), "0".to_owned(), Vec::new());
        (0..1_000).for_each(|field| server.gives(&[(&format!("HSET h f{field} v"), "1")]));
        for step in 0.. {
            let reply = server.send(&format!("HSCAN h {cursor} COUNT 100 NOVALUES"));
            let mut words = reply.split('\'').skip(1).step_by(2).map(str::to_owned);
            cursor = words.next().unwrap();
            fields.extend(words);
            if cursor == "0" {
                assert!((5..=10).contains(&step), "{step}");
                break;
            }
        }
        fields.sort_unstable();
        assert!(fields.len() == 1_000 && fields.is_sorted_by(|one, next| one < next));
    }
}

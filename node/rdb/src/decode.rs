//! Reads a value in any of its encodings.

use crate::{
    Bytes, Error, Field, Result, Value,
    codes::{self, Family},
    input::{Input, parse},
    packed::{intset, listpack, ziplist},
    stream,
};

/// The characters of the name of a module's type. Each takes six bits of its id.
const MODULE_ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

pub(crate) fn value<'a>(input: &mut Input<'a>, kind: u8, family: Family) -> Result<Value<'a>> {
    Ok(match kind {
        codes::STRING => Value::String(input.string()?),
        codes::LIST => Value::List(input.list(Input::string)?),
        codes::LIST_ZIPLIST => Value::List(ziplist(input)?),
        codes::LIST_ZIPLISTS => Value::List(input.list(ziplist)?.into_iter().flatten().collect()),
        codes::LIST_LISTPACKS => Value::List(input.list(list_node)?.into_iter().flatten().collect()),
        codes::SET => Value::Set(input.list(Input::string)?),
        codes::SET_INTSET => Value::Set(intset(input)?),
        codes::SET_LISTPACK => Value::Set(listpack(input)?),
        codes::SORTED_SET => {
            Value::SortedSet(input.list(|input| scored(input.string()?, f64::from_le_bytes(input.array()?)))?)
        }
        codes::SORTED_SET_TEXT => Value::SortedSet(input.list(|input| scored(input.string()?, text_score(input)?))?),
        codes::SORTED_SET_ZIPLIST => packed_sorted_set(ziplist(input)?)?,
        codes::SORTED_SET_LISTPACK => packed_sorted_set(listpack(input)?)?,
        codes::HASH => Value::Hash(input.list(field)?),
        codes::HASH_ZIPLIST => packed_hash(ziplist(input)?)?,
        codes::HASH_LISTPACK => packed_hash(listpack(input)?)?,
        codes::STREAM_1 | codes::STREAM_2 | codes::STREAM_3 => Value::Stream(stream::decode(input, kind)?.into()),
        codes::MODULE => Value::Foreign(module(input)?),
        _ if family == Family::Redis => redis_value(input, kind)?,
        codes::VALKEY_HASH_EXPIRING => {
            Value::Hash(input.list(|input| field(input).and_then(|it| Ok(Field { expiry_ms: input.time()?, ..it })))?)
        }
        _ => return Err(Error::UnknownType(kind)),
    })
}

/// Reads a value of a type that Valkey does not have.
fn redis_value<'a>(input: &mut Input<'a>, kind: u8) -> Result<Value<'a>> {
    Ok(match kind {
        codes::HASH_EXPIRING => {
            let earliest = input.time()?.ok_or(Error::Invalid("expiry of a field"))?;
            Value::Hash(input.list(|input| {
                let expiry_ms = input.length()?.checked_sub(1).map(|later| earliest.saturating_add(later));
                Ok(Field { expiry_ms, ..field(input)? })
            })?)
        }
        codes::HASH_EXPIRING_LISTPACK => {
            input.time()?;
            Value::Hash(tuples(listpack(input)?, |[name, value, expiry]| {
                Ok(Field { name, value, expiry_ms: Some(parse(&expiry, "expiry of a field")?).filter(|ms| *ms > 0) })
            })?)
        }
        codes::STREAM_4 | codes::STREAM_5 => Value::Stream(stream::decode(input, kind)?.into()),
        codes::KEYDB_CRON => skip_cron_job(input).map(|()| Value::Foreign("cron job".to_owned()))?,
        codes::ARRAY => skip_array(input).map(|()| Value::Foreign("array".to_owned()))?,
        _ => return Err(Error::UnknownType(kind)),
    })
}

fn list_node<'a>(input: &mut Input<'a>) -> Result<Vec<Bytes<'a>>> {
    match input.length()? {
        1 => Ok(vec![input.string()?]),
        2 => listpack(input),
        _ => Err(Error::Invalid("list")),
    }
}

fn field<'a>(input: &mut Input<'a>) -> Result<Field<'a>> {
    Ok(Field { name: input.string()?, value: input.string()?, expiry_ms: None })
}

fn scored(member: Bytes<'_>, score: f64) -> Result<(Bytes<'_>, f64)> {
    if score.is_nan() { Err(Error::Invalid("score")) } else { Ok((member, score)) }
}

fn text_score(input: &mut Input<'_>) -> Result<f64> {
    match input.byte()? {
        253 => Ok(f64::NAN),
        254 => Ok(f64::INFINITY),
        255 => Ok(f64::NEG_INFINITY),
        length => parse(input.take(length.into())?, "score"),
    }
}

fn packed_sorted_set(elements: Vec<Bytes<'_>>) -> Result<Value<'_>> {
    tuples(elements, |[member, score]| scored(member, parse(&score, "score")?)).map(Value::SortedSet)
}

fn packed_hash(elements: Vec<Bytes<'_>>) -> Result<Value<'_>> {
    tuples(elements, |[name, value]| Ok(Field { name, value, expiry_ms: None })).map(Value::Hash)
}

/// Makes one member of every `N` elements.
fn tuples<'a, const N: usize, T>(
    mut elements: Vec<Bytes<'a>>,
    member: impl Fn([Bytes<'a>; N]) -> Result<T>,
) -> Result<Vec<T>> {
    let (tuples, []) = elements.as_chunks_mut::<N>() else { return Err(Error::Invalid("number of elements")) };
    tuples.iter_mut().map(|tuple| member(tuple.each_mut().map(std::mem::take))).collect()
}

/// Skips what a module has written. Returns the name of its type.
pub(crate) fn module(input: &mut Input<'_>) -> Result<String> {
    let id = input.length()?;
    skip_module_content(input)?;
    Ok((0..9).map(|at| char::from(MODULE_ALPHABET[(id >> (58 - 6 * at)) as usize & 63])).collect())
}

/// Skips what modules have attached to a key.
pub(crate) fn skip_key_metadata(input: &mut Input<'_>) -> Result<()> {
    input.list(|input| input.array::<4>().and_then(|_class| skip_module_content(input))).map(drop)
}

fn skip_module_content(input: &mut Input<'_>) -> Result<()> {
    loop {
        match input.length()? {
            0 => return Ok(()),
            1 | 2 => _ = input.length()?,
            3 => _ = input.array::<4>()?,
            4 => _ = input.array::<8>()?,
            5 => _ = input.string()?,
            _ => return Err(Error::Invalid("data of a module")),
        }
    }
}

/// Skips a script with its start, its interval, its keys and its arguments.
fn skip_cron_job(input: &mut Input<'_>) -> Result<()> {
    input.string()?;
    input.array::<16>()?;
    (0..2).try_for_each(|_| input.list(Input::string).map(drop))
}

fn skip_array(input: &mut Input<'_>) -> Result<()> {
    let (count, has_cursor) = (input.length()?, input.length()? != 0);
    input.spend(count)?;
    input.skip_lengths(has_cursor.into())?;
    (0..count).try_for_each(|_| match (input.length()?, input.length()?) {
        (_index, 0 | 3) => input.string().map(drop),
        (_index, 1 | 2) => input.array::<8>().map(drop),
        _ => Err(Error::Invalid("array")),
    })
}

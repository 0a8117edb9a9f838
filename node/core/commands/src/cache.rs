//! Reading through the cache: CACHE GET, MGET, SET, MSET, SETNULL and RELEASE.
//!
//! ```text
//! CACHE GET key [WAIT ms] [TIMEOUT ms] [BETA factor]       -> [hit | stale | miss, value or null, token or null]
//! CACHE MGET numkeys key [key …] [the same options]        -> that for each key
//! CACHE SET key token value [EX | PX | EXAT | PXAT n] [STALE ms]   -> 1 if the fill is kept, else 0
//! CACHE MSET numkeys key [key …] token value [token value …] [the same options]   -> that for each key
//! CACHE SETNULL key token [the same options]               the row does not exist
//! CACHE RELEASE key token                                  the reader cannot fill the key
//! ```
//!
//! The shell carries out the reads, through [`Read`], since only it can wait. If an option is repeated, the last
//! counts.

use std::{task::Waker, time::Duration};

use clock::{Stamp, Time};
use node_protocol::{
    number,
    resp::{Args, Repeats, Reply},
};
use node_store::{Asking, Computed, Freshness, Lookup, keyspace::Keyspace};

use super::{Call, CommandError, Done, expire::ExpiryForm, integer};
use crate::limits::FILL_TIME_MAX;

/// A call of CACHE GET or CACHE MGET.
#[derive(Clone, Copy, Debug)]
pub struct Read<'a> {
    /// The keys.
    pub keys: Args<'a>,
    /// How long the reader waits for the fills of others.
    pub wait: Duration,
    timeout: Option<Duration>,
    beta: f64,
    is_single: bool,
}

impl<'a> Read<'a> {
    /// Parses a request of either command.
    ///
    /// # Errors
    /// [`CommandError::Syntax`], or a number that is out of range.
    pub fn parse(args: Args<'a>) -> Result<Self, CommandError> {
        let is_single = args[1].eq_ignore_ascii_case(b"get");
        let (keys, rest) = if is_single { (args.from(2).until(1), args.from(3)) } else { counted_keys(args, 1)? };
        let mut read = Self { keys, wait: Duration::ZERO, timeout: None, beta: 1.0, is_single };
        for (option, value) in pairs(rest)? {
            if option.eq_ignore_ascii_case(b"wait") {
                read.wait = duration(value)?;
            } else if option.eq_ignore_ascii_case(b"timeout") {
                read.timeout = Some(duration(value)?);
            } else if option.eq_ignore_ascii_case(b"beta") {
                let beta = number::parse_double(value).filter(|beta| beta.is_finite() && *beta >= 0.0);
                read.beta = beta.ok_or(CommandError::Other("BETA must be a number that is not negative"))?;
            } else {
                return Err(CommandError::Syntax);
            }
        }
        Ok(read)
    }

    /// Returns until when the reader has to wait at most before it asks again, if another reader fills one of its keys.
    /// The caller holds the stripes of the keys.
    ///
    /// A reader takes no token while it waits, so two readers never wait for each other.
    pub fn awaits(&self, keyspace: &mut Keyspace<'_>, patience: Duration) -> Option<Time> {
        let now = keyspace.now().wall;
        // Asks for all keys, so that their elections run at the same time.
        let awaits = |key| keyspace.on(key, |stripe, at| stripe.awaits_fill(at, key, now, now.after(patience)));
        self.keys.iter().filter_map(awaits).min()
    }

    /// Wakes a client that [waits](Self::awaits) when one of its keys changes.
    pub fn wake_after_fills(&self, keyspace: &mut Keyspace<'_>, client: u64, waker: &Waker) {
        self.keys.iter().for_each(|key| keyspace.on(key, |stripe, at| stripe.wake_after_fill(at, client, waker)));
    }

    /// Looks up the keys and replies. `random` returns numbers above 0 and up to 1.
    ///
    /// # Errors
    /// [`CommandError::WrongType`].
    pub fn answer(&self, keyspace: &mut Keyspace<'_>, reply: &mut Reply<'_>, mut random: impl FnMut() -> f64) -> Done {
        if !self.is_single {
            keyspace.hold(self.keys.iter());
            reply.array(self.keys.len());
        }
        let mut repeats = Repeats::of(reply);
        for key in self.keys.iter() {
            let asking = Asking { timeout: self.timeout, lead: -self.beta * random().ln() };
            keyspace.with(key, |mut key| key.look_up_string(asking).map(|lookup| write_lookup(lookup, reply)))?;
            repeats.note(reply, key);
            if reply.is_too_large() {
                break;
            }
        }
        Ok(())
    }
}

/// `CACHE SET key token value [options]`
///
/// # Errors
/// [`CommandError::Syntax`], a text that is not a token, a time that is out of range, [`CommandError::HeapFull`].
pub fn set(call: &mut Call<'_, '_, '_>) -> Done {
    fill_one(call, call.args.get(4), call.args.from(5))
}

/// `CACHE SETNULL key token [options]`
///
/// # Errors
/// As for CACHE SET.
pub fn setnull(call: &mut Call<'_, '_, '_>) -> Done {
    fill_one(call, None, call.args.from(4))
}

/// `CACHE MSET numkeys key [key …] token value [token value …] [options]`
///
/// # Errors
/// As for CACHE SET.
pub fn mset(call: &mut Call<'_, '_, '_>) -> Done {
    let ((keys, rest), now) = (counted_keys(call.args, 3)?, call.keyspace.now().wall);
    let terms = parse_terms(rest.from(2 * keys.len()), now)?;
    let fills = pairs(rest.until(2 * keys.len()))?.map(|(text, value)| Ok((token(text)?, value)));
    let fills = fills.collect::<Result<Vec<_>, CommandError>>()?;
    call.keyspace.hold(keys.iter());
    let kept = keys.iter().zip(fills).map(|(key, (token, value))| {
        call.keyspace.with(key, |mut key| key.fill(token, Computed { value: Some(value), ..terms }))
    });
    let kept = kept.collect::<Result<Vec<_>, _>>()?;
    call.reply.array(kept.len());
    kept.into_iter().for_each(|is_kept| call.reply.integer(is_kept.into()));
    Ok(())
}

/// `CACHE RELEASE key token`
///
/// # Errors
/// A text that is not a token.
pub fn release(call: &mut Call<'_, '_, '_>) -> Done {
    let token = token(&call.args[3])?;
    let was_valid = call.keyspace.on(&call.args[2], |stripe, at| stripe.release_token(at, token));
    call.reply.integer(was_valid.into());
    Ok(())
}

/// Returns the keys of CACHE MGET or CACHE MSET, and the arguments after them. Each key needs `width` arguments.
///
/// # Errors
/// If the number of keys does not fit the arguments.
pub fn counted_keys(args: Args<'_>, width: usize) -> Result<(Args<'_>, Args<'_>), CommandError> {
    let rest = args.from(3);
    match usize::try_from(integer(&args[2])?) {
        Ok(0) | Err(_) => Err(CommandError::Other("numkeys should be greater than 0")),
        Ok(count) if count > rest.len() / width => Err(CommandError::Other("too few arguments for numkeys")),
        Ok(count) => Ok((rest.until(count), rest.from(count))),
    }
}

fn fill_one(call: &mut Call<'_, '_, '_>, value: Option<&[u8]>, options: Args<'_>) -> Done {
    let (key, token, now) = (&call.args[2], token(&call.args[3])?, call.keyspace.now().wall);
    let computed = Computed { value, ..parse_terms(options, now)? };
    let is_kept = call.keyspace.with(key, |mut key| key.fill(token, computed))?;
    call.reply.integer(is_kept.into());
    Ok(())
}

fn parse_terms(options: Args<'_>, now: Time) -> Result<Computed<'static>, CommandError> {
    let mut terms = Computed::default();
    for (option, value) in pairs(options)? {
        if option.eq_ignore_ascii_case(b"stale") {
            terms.stale_ms = u64::try_from(integer(value)?).map_err(|_| CommandError::NotAnInteger)?;
        } else {
            let form = ExpiryForm::from_option(option).ok_or(CommandError::Syntax)?;
            terms.fresh_until = Some(form.positive(value, "cache", now.unix_ms())?);
        }
    }
    match terms.fresh_until {
        None if terms.stale_ms > 0 => Err(CommandError::Other("STALE needs an expiry")),
        Some(soft) if i64::try_from(soft.unix_ms() + terms.stale_ms).is_err() => {
            Err(CommandError::InvalidExpiry("cache"))
        }
        _ => Ok(terms),
    }
}

fn write_lookup(Lookup { freshness, value, token }: Lookup<'_>, reply: &mut Reply<'_>) {
    reply.array(3);
    reply.text(match freshness {
        Freshness::Hit => "hit",
        Freshness::Stale => "stale",
        Freshness::Miss => "miss",
    });
    reply.bulk_or_null(value);
    reply.bulk_or_null(token.map(|token| token.to_string()).as_deref().map(str::as_bytes));
}

fn pairs(args: Args<'_>) -> Result<impl Iterator<Item = (&[u8], &[u8])>, CommandError> {
    let pairs = args.iter().zip(args.iter().skip(1)).step_by(2);
    if args.len().is_multiple_of(2) { Ok(pairs) } else { Err(CommandError::Syntax) }
}

fn token(text: &[u8]) -> Result<Stamp, CommandError> {
    let token = str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    token.ok_or(CommandError::Other("not a token of CACHE GET"))
}

fn duration(text: &[u8]) -> Result<Duration, CommandError> {
    let duration = u64::try_from(integer(text)?).ok().map(Duration::from_millis);
    let within = duration.filter(|duration| *duration <= FILL_TIME_MAX);
    within.ok_or(CommandError::Other("WAIT and TIMEOUT take milliseconds, up to one hour"))
}

//! The expiry of the fields of a hash: HEXPIRE, HTTL and their variants, HPERSIST, HGETEX, HSETEX and HGETDEL.
//!
//! Each command has `FIELDS count field…`, and all but HSETEX reply with one element for each field. Options may stand
//! before the fields or after them. An expiry in the past removes a field, as HDEL does. Errors, events and rounding are
//! those of Redis 8.8. Options that only Valkey has are accepted too.

use node_protocol::resp::{Args, ArgsBuf, Repeats};
use node_store::{Class, Edit, Expiry, Shape::Hash, keyspace::Key};

use super::{
    Call, CommandError, Done,
    expire::{Conditions, ExpiryForm},
    integer,
    members::{at_least, change, is, read},
};

/// The reply for a field that is not there, and for one without an expiry.
const ABSENT: i64 = -2;
const NEVER_ENDS: i64 = -1;
/// The latest expiry that Redis accepts for a field.
const EXPIRY_MAX: Expiry = Expiry::at_unix_ms((1 << 46) - 1);

const BAD_COUNT: &str = "invalid number of fields";

/// What a command does to the expiry of fields.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Keep,
    Persist,
    Expire(Expiry),
    /// The expiry is in the past.
    Remove,
}

/// `HEXPIRE key seconds [NX | XX | GT | LT] FIELDS count field…`
pub(super) fn hexpire(call: &mut Call<'_, '_, '_>) -> Done {
    expire(call, ExpiryForm::InSeconds, "hexpire")
}

/// `HPEXPIRE key milliseconds [NX | XX | GT | LT] FIELDS count field…`
pub(super) fn hpexpire(call: &mut Call<'_, '_, '_>) -> Done {
    expire(call, ExpiryForm::InMilliseconds, "hpexpire")
}

/// `HEXPIREAT key seconds [NX | XX | GT | LT] FIELDS count field…`
pub(super) fn hexpireat(call: &mut Call<'_, '_, '_>) -> Done {
    expire(call, ExpiryForm::AtSecond, "hexpireat")
}

/// `HPEXPIREAT key milliseconds [NX | XX | GT | LT] FIELDS count field…`
pub(super) fn hpexpireat(call: &mut Call<'_, '_, '_>) -> Done {
    expire(call, ExpiryForm::AtMillisecond, "hpexpireat")
}

fn expire(call: &mut Call<'_, '_, '_>, form: ExpiryForm, command: &'static str) -> Done {
    let (now_ms, mut flags) = (call.keyspace.now().unix_ms(), ArgsBuf::default());
    let expiry = parse_expiry(form, &call.args[2], command, now_ms)?;
    let fields = parse_options(call.args.from(3), 1, "Parameter `numFields` should be greater than 0", |rest| {
        let is_flag = ["nx", "xx", "gt", "lt"].iter().any(|flag| is(&rest[0], flag));
        is_flag.then(|| flags.push(&rest[0])).map(|()| 1).ok_or_else(|| unknown(&rest[0]))
    })?;
    let conditions =
        Conditions::parse(flags.as_args()).map_err(|_| CommandError::Other("Multiple condition flags specified"))?;
    change_each(call, fields, Change::to(expiry, now_ms), |held| (!conditions.allow(held, expiry)).then_some(0))
}

/// `HPERSIST key FIELDS count field…`
pub(super) fn hpersist(call: &mut Call<'_, '_, '_>) -> Done {
    let fields = parse_fields(call.args.from(2))?;
    change_each(call, fields, Change::Persist, |held| held.is_none().then_some(NEVER_ENDS))
}

/// Changes each field, unless `refuse` has a reply for its expiry. The reply for a change is 1, or 2 for a removal.
fn change_each(
    call: &mut Call<'_, '_, '_>,
    fields: Args<'_>,
    to: Change,
    refuse: impl Fn(Option<Expiry>) -> Option<i64>,
) -> Done {
    let mut replies = Vec::new();
    change(call, Hash, to.event(), |hash, _| {
        replies.extend(fields.iter().map(|field| {
            hash.expiry_to_change(field).map_or(Some(ABSENT), &refuse).unwrap_or_else(|| {
                to.apply(hash, field);
                1 + i64::from(to == Change::Remove)
            })
        }));
        replies.iter().filter(|reply| **reply > 0).count()
    })?;
    call.reply.array(replies.len());
    replies.into_iter().for_each(|reply| call.reply.integer(reply));
    Ok(())
}

/// `HTTL key FIELDS count field…`
pub(super) fn httl(call: &mut Call<'_, '_, '_>) -> Done {
    reply_expiries(call, call.keyspace.now().unix_ms(), 1_000)
}

/// `HPTTL key FIELDS count field…`
pub(super) fn hpttl(call: &mut Call<'_, '_, '_>) -> Done {
    reply_expiries(call, call.keyspace.now().unix_ms(), 1)
}

/// `HEXPIRETIME key FIELDS count field…`
pub(super) fn hexpiretime(call: &mut Call<'_, '_, '_>) -> Done {
    reply_expiries(call, 0, 1_000)
}

/// `HPEXPIRETIME key FIELDS count field…`
pub(super) fn hpexpiretime(call: &mut Call<'_, '_, '_>) -> Done {
    reply_expiries(call, 0, 1)
}

/// Replies with the time from `since_ms` to each expiry, rounded up to whole units.
fn reply_expiries(call: &mut Call<'_, '_, '_>, since_ms: u64, unit_ms: u64) -> Done {
    let fields = parse_fields(call.args.from(2))?;
    let measure = |expiry: Expiry| expiry.min(EXPIRY_MAX).unix_ms().saturating_sub(since_ms).div_ceil(unit_ms) as i64;
    read(call, Hash, |hash, reply| {
        reply.array(fields.len());
        for field in fields.iter() {
            reply.integer(hash.field(field).map_or(ABSENT, |(_, expiry)| expiry.map_or(NEVER_ENDS, measure)));
        }
    })
}

/// `HGETDEL key FIELDS count field…`
pub(super) fn hgetdel(call: &mut Call<'_, '_, '_>) -> Done {
    get_and_change(call, parse_fields(call.args.from(2))?, Change::Remove)
}

/// `HGETEX key [EX seconds | PX milliseconds | EXAT seconds | PXAT milliseconds | PERSIST] FIELDS count field…`
pub(super) fn hgetex(call: &mut Call<'_, '_, '_>) -> Done {
    let (now_ms, mut to) = (call.keyspace.now().unix_ms(), None);
    let fields = parse_options(call.args.from(2), 1, BAD_COUNT, |rest| {
        let option = parse_change(rest, ("persist", Change::Persist), "hgetex", now_ms)?;
        let (change, words) = option.ok_or_else(|| unknown(&rest[0]))?;
        set_once(&mut to, change, "Only one of EX, PX, EXAT, PXAT or PERSIST arguments can be specified")?;
        Ok(words)
    })?;
    get_and_change(call, fields, to.unwrap_or(Change::Keep))
}

fn get_and_change(call: &mut Call<'_, '_, '_>, fields: Args<'_>, to: Change) -> Done {
    let changed = change(call, Hash, to.event(), |hash, reply| {
        reply.array(fields.len());
        hash.note_read();
        let (mut repeats, mut changed) = (Repeats::of(reply), 0);
        for field in fields.iter() {
            let value = hash.view().value(field);
            // A hidden field would take a new expiry, although the client is told that there is none.
            let applies = value.is_some() || to == Change::Remove;
            reply.bulk_or_null(value);
            repeats.note(reply, field);
            reply.drop_excess();
            changed += usize::from(applies && to.apply(hash, field));
        }
        changed
    });
    changed.map(drop)
}

/// `HSETEX key [NX | XX] [FNX | FXX] [EX seconds | … | KEEPTTL] FIELDS count field value…`
///
/// NX and XX require that the key is absent or present. FNX and FXX require that of all fields.
pub(super) fn hsetex(call: &mut Call<'_, '_, '_>) -> Done {
    let (now_ms, mut to, mut has_key, mut has_fields) = (call.keyspace.now().unix_ms(), None, None, None);
    let pairs = parse_options(call.args.from(2), 2, BAD_COUNT, |rest| {
        if let Some((change, words)) = parse_change(rest, ("keepttl", Change::Keep), "hsetex", now_ms)? {
            set_once(&mut to, change, "Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified")?;
            return Ok(words);
        }
        let word = &rest[0];
        match &*word.to_ascii_lowercase() {
            b"nx" | b"xx" => set_once(&mut has_key, is(word, "xx"), "Only one of NX or XX arguments can be specified"),
            b"fnx" | b"fxx" => {
                set_once(&mut has_fields, is(word, "fxx"), "Only one of FXX or FNX arguments can be specified")
            }
            _ => Err(unknown(word)),
        }?;
        Ok(1)
    })?;
    let to = to.unwrap_or(Change::Persist);
    let is_set = call.keyspace.with(&call.args[1], |mut key| {
        let hash = key.peek_collection(Hash)?;
        let is_met = has_key.is_none_or(|has| has != hash.is_empty())
            && has_fields.is_none_or(|has| pairs.iter().step_by(2).all(|field| hash.value(field).is_some() == has));
        is_met.then(|| set(&mut key, pairs, to)).transpose()
    })?;
    call.reply.integer(is_set.is_some().into());
    Ok(())
}

fn set(key: &mut Key<'_>, pairs: Args<'_>, to: Change) -> Done {
    let is_fleeting = to == Change::Remove && key.probe().is_none();
    key.edit_collection(Hash, |hash| {
        for (field, value) in pairs.iter().step_by(2).zip(pairs.iter().skip(1).step_by(2)) {
            match to {
                Change::Keep => hash.put_field(field, value, hash.view().field(field).and_then(|(_, held)| held)),
                Change::Persist => hash.put_field(field, value, None),
                Change::Expire(expiry) => hash.put_field(field, value, Some(expiry)),
                Change::Remove => _ = hash.remove(field),
            }
        }
    })?;
    if is_fleeting {
        // Redis creates the key before it removes the fields. Here it never exists, so the store does not report it.
        key.notify(Class::New, "new");
    }
    key.notify(Class::Hash, "hset");
    if matches!(to, Change::Expire(_) | Change::Remove) {
        key.notify_removal(Class::Hash, to.event());
    }
    Ok(())
}

impl Change {
    const fn to(expiry: Expiry, now_ms: u64) -> Self {
        if expiry.is_in_the_past(now_ms) { Self::Remove } else { Self::Expire(expiry) }
    }

    /// Returns whether that has changed a field that was there.
    fn apply(self, hash: &mut Edit<'_>, field: &[u8]) -> bool {
        let expiry = match (self, hash.expiry_to_change(field)) {
            (Self::Remove, _) => return hash.remove(field),
            (Self::Expire(expiry), Some(_)) => Some(expiry),
            (Self::Persist, Some(Some(_))) => None,
            _ => return false,
        };
        hash.set_field_expiry(field, expiry);
        true
    }

    const fn event(self) -> &'static str {
        match self {
            Self::Keep | Self::Persist => "hpersist",
            Self::Expire(_) => "hexpire",
            Self::Remove => "hdel",
        }
    }
}

/// Parses `FIELDS count field…` for a command without options.
fn parse_fields(args: Args<'_>) -> Result<Args<'_>, CommandError> {
    let misplaced = CommandError::Other("Mandatory argument FIELDS is missing or not at the right position");
    let count = args.get(1).filter(|_| is(&args[0], "fields")).ok_or(misplaced)?;
    if at_least(1, count, "Number of fields must be a positive integer")? != args.len() - 2 {
        return Err(CommandError::Other("The `numfields` parameter must match the number of arguments"));
    }
    Ok(args.from(2))
}

/// Parses options around `FIELDS count …`, and returns the words after the count: `width` for each field. A count that
/// is not positive fails with `bad_count`. `option` takes one option from the start of the rest, and returns its length.
fn parse_options<'a>(
    mut rest: Args<'a>,
    width: usize,
    bad_count: &'static str,
    mut option: impl FnMut(Args<'a>) -> Result<usize, CommandError>,
) -> Result<Args<'a>, CommandError> {
    const TOO_FEW: CommandError = CommandError::Other("wrong number of arguments");
    let mut fields = None;
    while let Some(word) = rest.get(0) {
        if !is(word, "fields") {
            rest = rest.from(option(rest)?);
            continue;
        }
        let words = at_least(1, rest.get(1).ok_or(TOO_FEW)?, bad_count)?.checked_mul(width);
        let end = 2 + words.filter(|words| *words <= rest.len() - 2).ok_or(TOO_FEW)?;
        set_once(&mut fields, rest.until(end).from(2), "FIELDS keyword specified multiple times")?;
        rest = rest.from(end);
    }
    fields.ok_or(CommandError::Other("missing FIELDS argument"))
}

/// Parses an expiry, or else the word that stands for `other`, at the start of the arguments. Also returns its length.
fn parse_change(
    args: Args<'_>,
    (word, other): (&str, Change),
    command: &'static str,
    now_ms: u64,
) -> Result<Option<(Change, usize)>, CommandError> {
    let Some(form) = ExpiryForm::from_option(&args[0]) else { return Ok(is(&args[0], word).then_some((other, 1))) };
    let time = args.get(1).ok_or(CommandError::Other("missing expire time"))?;
    Ok(Some((Change::to(parse_expiry(form, time, command, now_ms)?, now_ms), 2)))
}

fn unknown(word: &[u8]) -> CommandError {
    CommandError::Composed(format!("unknown argument: {}", String::from_utf8_lossy(word)))
}

fn parse_expiry(form: ExpiryForm, text: &[u8], command: &'static str, now_ms: u64) -> Result<Expiry, CommandError> {
    let number = integer(text)?;
    if number < 0 {
        return Err(CommandError::Other("invalid expire time, must be >= 0"));
    }
    Some(form.resolve(number, command, now_ms)?)
        .filter(|it| *it <= EXPIRY_MAX)
        .ok_or(CommandError::InvalidExpiry(command))
}

fn set_once<T>(option: &mut Option<T>, value: T, error: &'static str) -> Done {
    option.replace(value).map_or(Ok(()), |_| Err(CommandError::Other(error)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::testing::Server;

    #[test]
    fn field_is_there_until_the_millisecond_of_its_expiry_is_over() {
        let mut server = Server::new();
        server.gives(&[
            ("HSET h a 1 b 2 c 3", "3"),
            ("HPEXPIRE h 1001 FIELDS 3 a b x", "[1, 1, -2]"),
            ("HTTL h FIELDS 3 a c x", "[2, -1, -2]"),
            ("HEXPIRETIME h FIELDS 1 a", "[1700000002]"),
            ("HINCRBY h a 1", "2"),
            ("HSET h b 5", "0"),
            ("HPTTL h FIELDS 2 a b", "[1001, -1]"),
        ]);
        server.wait_ms(1_001);
        server.gives(&[("HGET h a", "'2'")]);
        server.wait_ms(1);
        let writes = server.writes();
        server.gives(&[("HLEN h", "2"), ("HKEYS h", "['b', 'c']"), ("HPERSIST h FIELDS 2 a b", "[-2, -1]")]);
        assert_eq!(server.writes(), writes, "an expiry is no write");
        server.gives(&[("HINCRBY h a 1", "1"), ("HTTL h FIELDS 1 a", "[-1]")]);
    }

    #[test]
    fn key_and_its_expiry_end_with_the_last_field() {
        let mut server = Server::new();
        server.gives(&[("HSETEX h PX 10 FIELDS 1 a 1", "1"), ("TTL h", "-1"), ("EXPIRE h 100", "1")]);
        server.wait_ms(11);
        server.gives(&[
            ("KEYS *", "[]"),
            ("RANDOMKEY", "nil"),
            ("TYPE h", "none"),
            ("HSET h b 2", "1"),
            ("TTL h", "-1"),
        ]);
    }

    /// Returns a server whose hash `h` has 20,000 fields that have expired, and others that have not.
    fn with_backlog(lasting: usize) -> Server {
        let mut server = Server::new();
        let pairs = |name, count| (0..count).map(|number| format!(" {name}{number} 1")).collect::<String>();
        server.gives(&[(&format!("HSETEX h PX 10 FIELDS 20000{}", pairs("old", 20_000)), "1")]);
        if lasting > 0 {
            server.gives(&[(&format!("HSETEX h PX 99 FIELDS {lasting}{}", pairs("new", lasting)), "1")]);
        }
        server.wait_ms(11);
        server
    }

    #[test]
    fn expired_fields_are_hidden_before_they_are_removed() {
        for lasting in [50, 30_000] {
            let mut server = with_backlog(lasting);
            server.gives(&[
                ("HLEN h", &lasting.to_string()),
                ("HMGET h old9999 new1", "[nil, '1']"),
                ("HDEL h old9998", "0"),
                ("HEXPIRE h 10 FIELDS 1 old9997", "[-2]"),
            ]);
            let reads = ["HKEYS h", "HRANDFIELD h 40", "HRANDFIELD h 99999", "HSCAN h 0 COUNT 99999 NOVALUES"];
            for (read, count) in reads.into_iter().zip([lasting, 40, lasting, lasting]) {
                let reply = server.send(read);
                let fields: BTreeSet<_> = reply.split('\'').filter(|word| word.starts_with("new")).collect();
                assert!(fields.len() == count && !reply.contains("old"), "{read}");
            }
            assert_eq!(server.send("HRANDFIELD h -70").matches("new").count(), 70);
            server.gives(&[
                ("HSET h old9996 2", "1"),
                ("HINCRBY h old9995 2", "2"),
                ("HTTL h FIELDS 1 old9995", "[-1]"),
            ]);
        }
        with_backlog(0).gives(&[("EXISTS h", "0"), ("KEYS *", "[]"), ("HSET h a 1", "1"), ("HKEYS h", "['a']")]);
    }

    #[test]
    fn copies_and_moves_keep_the_expiries() {
        let mut small = Server::new();
        small.gives(&[("HSETEX h PX 88 FIELDS 2 new0 1 new1 1", "1")]);
        for mut server in [small, with_backlog(300)] {
            server.gives(&[("HPERSIST h FIELDS 1 new0", "[1]"), ("COPY h copy", "1"), ("RENAME h moved", "OK")]);
            for key in ["copy", "moved"] {
                server.gives(&[(&format!("HPTTL {key} FIELDS 3 new0 new1 old9999"), "[-1, 88, -2]")]);
            }
            server.wait_ms(89);
            server.gives(&[("HKEYS copy", "['new0']"), ("HKEYS moved", "['new0']")]);
        }
    }

    #[test]
    fn options_may_follow_the_fields() {
        Server::new().gives(&[
            ("HSETEX h FIELDS 2 a 1 nx 2 FNX EX 10", "1"),
            ("HSETEX h KEEPTTL FIELDS 1 a 3 FNX", "0"),
            ("HEXPIRE h 5 FIELDS 1 a GT", "[0]"),
            ("HEXPIRE h 20 XX FIELDS 2 a nx GT", "[1, 1]"),
            ("HGETEX h FIELDS 1 a PERSIST", "['1']"),
            ("HGETEX h FIELDS 1 nx EX 30", "['2']"),
            ("HTTL h FIELDS 2 a nx", "[-1, 30]"),
        ]);
    }

    #[test]
    fn errors_are_those_of_redis() {
        let mismatch = "-ERR The `numfields` parameter must match the number of arguments";
        Server::new().gives(&[
            ("HEXPIRE h -1 FIELDS 1 a", "-ERR invalid expire time, must be >= 0"),
            ("HPEXPIREAT h 70368744177664 FIELDS 1 a", "-ERR invalid expire time in 'hpexpireat' command"),
            ("HPEXPIREAT h 70368744177663 FIELDS 1 a", "[-2]"),
            ("HEXPIRE h 1 NX FIELD 1 a", "-ERR unknown argument: FIELD"),
            ("HTTL h FIELD 1 a", "-ERR Mandatory argument FIELDS is missing or not at the right position"),
            ("HEXPIRE h 1 NX NX NX", "-ERR missing FIELDS argument"),
            ("HEXPIRE h 1 NX FIELDS 1 a XX", "-ERR Multiple condition flags specified"),
            ("HGETEX h FIELDS 1 a FIELDS 1 b", "-ERR FIELDS keyword specified multiple times"),
            ("HGETEX h FIELDS 1 a EX", "-ERR missing expire time"),
            ("HEXPIRE h 1 FIELDS 0 a", "-ERR Parameter `numFields` should be greater than 0"),
            ("HTTL h FIELDS x a", "-ERR Number of fields must be a positive integer"),
            ("HTTL h FIELDS 2 a", mismatch),
            ("HGETDEL h FIELDS 1 a b", mismatch),
            ("HSETEX h FNX FXX FIELDS 1 a 1", "-ERR Only one of FXX or FNX arguments can be specified"),
            ("HSETEX h GT FIELDS 1 a 1", "-ERR unknown argument: GT"),
            ("HSETEX h FIELDS 2 a 1", "-ERR wrong number of arguments"),
        ]);
    }
}

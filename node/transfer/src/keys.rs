//! Reads the states of keys with DUMP, and writes them with RESTORE.

use std::{
    collections::BTreeSet,
    time::{SystemTime, UNIX_EPOCH},
};

use anyhow::{Context as _, Result, bail, ensure};
use node_protocol::resp::Value;
use rdb::{Dialect, payload};

use super::{
    backlog::{Key, Position, State},
    health::Primaries,
    limits::{PAYLOAD_BYTES_MAX, VALUE_BYTES_MAX},
    report::Report,
    servers::{Request, Servers, accepted, bulk, field, text},
};

/// The errors of a target that all further keys would get as well.
const FATAL: [&str; 4] = ["OOM ", "NOPERM ", "MISCONF ", "ERR unknown command"];

/// Keys with their states. A key without one is absent.
pub(crate) type States = Vec<(Key, Option<State>)>;

/// The servers to which keys are copied.
pub(crate) struct Target {
    pub(crate) servers: Servers,
    pub(crate) dialect: Dialect,
    pub(crate) report: Report,
    primaries: Primaries,
    /// Whether keys and libraries that exist are replaced.
    replaces: bool,
    /// The names of the libraries of functions that were copied.
    libraries: BTreeSet<Vec<u8>>,
}

impl Target {
    pub(crate) async fn new(mut servers: Servers, dialect: Dialect) -> Result<Self> {
        let mut primaries = Primaries::default();
        primaries.check(&mut servers).await?;
        Ok(Self { servers, dialect, report: Report::default(), primaries, replaces: true, libraries: BTreeSet::new() })
    }

    /// Makes it leave alone what it has.
    pub(crate) fn only_adding(self) -> Self {
        Self { replaces: false, ..self }
    }

    /// Reports evictions. Returns whether a restart or a failover may have lost writes since the last call.
    pub(crate) async fn may_have_lost(&mut self) -> Result<bool> {
        let checkup = self.primaries.check(&mut self.servers).await?;
        self.report.evicted += checkup.evicted;
        Ok(checkup.has_new_primary)
    }

    /// Gives keys these states. A key whose state is refused is deleted, is reported, and has none afterwards.
    pub(crate) async fn store(&mut self, states: &mut States) -> Result<()> {
        let requests: Vec<_> = states.iter_mut().map(|(key, state)| self.request(key, state)).collect();
        let mut deletes = Vec::new();
        for ((key, state), mut replies) in states.iter_mut().zip(self.servers.ask(&requests).await?) {
            match replies.pop() {
                Some(Value::Error(error)) if error.starts_with(b"BUSYKEY ") => self.report.left += 1,
                Some(error @ Value::Error(_)) => {
                    let error = text(&error);
                    ensure!(!FATAL.iter().any(|code| error.starts_with(code)), "{}: {error}", self.servers.seed);
                    if state.take().is_some() {
                        self.report.note_missed(key, error.trim_start_matches("ERR "));
                        deletes.push(self.removal(key));
                    }
                }
                _ => self.report.copied += u64::from(state.is_some()),
            }
        }
        self.servers.ask(&deletes).await.map(drop)
    }

    /// Adds libraries of functions. They replace those with the same names.
    pub(crate) async fn add_libraries(&mut self, libraries: &[Vec<u8>]) -> Result<()> {
        for library in libraries {
            let words = [&[&b"FUNCTION"[..], b"LOAD"], self.replacing(), &[library]].concat();
            match accepted(self.on_all_shards(&words).await?) {
                Ok(name) => self.libraries.extend(bulk(name)),
                Err(error) if !self.replaces && error.to_string().ends_with("' already exists") => {}
                Err(error) => _ = self.report.libraries.insert(error.to_string()),
            }
        }
        Ok(())
    }

    /// Copies the libraries of a source, and deletes those that were copied before and that it no longer has.
    pub(crate) async fn copy_libraries(&mut self, source: &mut Servers) -> Result<()> {
        self.report.libraries.clear();
        let Some(libraries) = libraries(source, &mut self.report).await? else { return Ok(()) };
        let before = std::mem::take(&mut self.libraries);
        // A function may have moved to another library, which cannot be loaded while the former one exists.
        self.add_libraries(&libraries).await?;
        let gone = &before - &self.libraries;
        for name in &gone {
            self.on_all_shards(&[b"FUNCTION", b"DELETE", name]).await?;
        }
        if !gone.is_empty() {
            self.report.libraries.clear();
            self.add_libraries(&libraries).await?;
        }
        Ok(())
    }

    /// Returns an error that a primary has replied, or else any reply.
    async fn on_all_shards(&mut self, words: &[&[u8]]) -> Result<Value> {
        let requests: Vec<_> = self.servers.shards().into_iter().map(|slot| Request::at(slot, 0).and(words)).collect();
        let replies = self.servers.ask(&requests).await?.into_iter().flatten();
        replies.max_by_key(|reply| matches!(reply, Value::Error(_))).context("there is a shard")
    }

    fn request(&mut self, key: &Key, state: &mut Option<State>) -> Request {
        self.report.forget_missed(key);
        if let Some(Err(reason)) = state.as_mut().map(|state| self.translate(state)) {
            self.report.note_missed(key, &reason.to_string());
            *state = None;
        }
        let Some(state) = state else { return self.removal(key) };
        let expiry = state.expiry_ms.map_or(0, |ms| ms.max(1)).to_string();
        let words = [b"RESTORE", &key.name[..], expiry.as_bytes(), &state.payload, b"ABSTTL"];
        Request::on(key).and(&[&words, self.replacing()].concat())
    }

    fn removal(&self, key: &Key) -> Request {
        Request::on(key).and(&[if self.replaces { b"DEL" } else { b"EXISTS" }, &key.name])
    }

    const fn replacing(&self) -> &'static [&'static [u8]] {
        if self.replaces { &[b"REPLACE"] } else { &[] }
    }

    /// Writes a payload anew if servers differ in how they write it.
    fn translate(&mut self, State { payload: dumped, is_translated, .. }: &mut State) -> Result<()> {
        if !*is_translated && (payload::is_stream(dumped) || payload::has_expiring_fields(dumped)) {
            let value = payload::restore(dumped, VALUE_BYTES_MAX)?;
            self.report.note_losses(&value, self.dialect);
            *dumped = payload::dump(&value, self.dialect).context("the type is not supported")?;
        }
        ensure!(dumped.len() <= PAYLOAD_BYTES_MAX, "the value is larger than {} MiB", PAYLOAD_BYTES_MAX >> 20);
        Ok(())
    }
}

/// Reads the states of keys. A value and its expiry may be from different moments, unless the position is wanted too.
pub(crate) async fn fetch(servers: &mut Servers, keys: Vec<Key>, with_position: bool) -> Result<States> {
    let is_exact = servers.has_exact_expiries;
    let request = |key: &Key| {
        let expiry: &[u8] = if is_exact { b"PEXPIRETIME" } else { b"PTTL" };
        let read = |request: Request| request.and(&[b"DUMP", &key.name]).and(&[expiry, &key.name]);
        if with_position {
            read(Request::on(key).and(&[b"MULTI"])).and(&[b"INFO", b"replication"]).and(&[b"EXEC"])
        } else {
            read(Request::on(key))
        }
    };
    let replies = servers.ask(&keys.iter().map(request).collect::<Vec<_>>()).await?;
    let start_ms = if is_exact { 0 } else { now_ms() };
    let states = replies.into_iter().map(|replies| state(replies, start_ms));
    let states = states.collect::<Result<Vec<_>>>().with_context(|| format!("cannot read keys of {}", servers.seed))?;
    Ok(keys.into_iter().zip(states).collect())
}

fn state(mut replies: Vec<Value>, start_ms: u64) -> Result<Option<State>> {
    if let Some(Value::Array(executed)) = replies.last_mut() {
        replies = std::mem::take(executed);
    }
    let mut replies = replies.into_iter();
    let (payload, expiry) = (replies.next().map(accepted).transpose()?, replies.next().map(accepted).transpose()?);
    let position = replies.next().and_then(|info| position(&text(&info)));
    match (payload, expiry) {
        (Some(Value::Null), _) | (_, Some(Value::Integer(-2))) => Ok(None),
        (Some(Value::Bulk(payload)), Some(Value::Integer(ms))) => Ok(Some(State {
            payload,
            is_translated: false,
            expiry_ms: u64::try_from(ms).ok().map(|ms| start_ms + ms),
            position,
        })),
        _ => bail!("the replies to DUMP and PTTL do not fit"),
    }
}

/// Reads the position of a server from its INFO.
pub(crate) fn position(info: &str) -> Option<Position> {
    let offset = field(info, "master_repl_offset")?.parse().ok()?;
    Some(Position { history: field(info, "master_replid")?.into(), offset })
}

/// Returns the libraries of functions. If the servers refuse to tell, that is reported.
pub(crate) async fn libraries(servers: &mut Servers, report: &mut Report) -> Result<Option<Vec<Vec<u8>>>> {
    let refusal = match servers.ask_one(Request::at(0, 0).and(&[b"FUNCTION", b"DUMP"])).await? {
        Value::Bulk(dumped) => {
            let texts = payload::restore_libraries(&dumped, VALUE_BYTES_MAX)?;
            return Ok(Some(texts.into_iter().map(|text| text.into_owned()).collect()));
        }
        refusal => text(&refusal),
    };
    let has_none = match field(&servers.info(0, &["memory"]).await?, "number_of_libraries") {
        Some(count) => count == "0",
        None => !refusal.starts_with("NOPERM"),
    };
    if !has_none {
        report.libraries.insert(format!("{} refuses FUNCTION DUMP: {refusal}", servers.seed));
    }
    Ok(has_none.then(Vec::new))
}

/// Finds out which payloads a Redis or Valkey reads.
pub(crate) async fn dialect(servers: &mut Servers) -> Result<Dialect> {
    let info = servers.info(0, &["server"]).await?;
    let version = |name| {
        let mut numbers = field(&info, name)?.split('.').map(|number| number.parse::<u32>().ok());
        numbers.next()?.zip(numbers.next()?)
    };
    Ok(match version("redis_version") {
        _ if version("valkey_version") >= Some((9, 1)) => Dialect::Valkey9,
        _ if version("valkey_version") >= Some((9, 0)) => Dialect::Valkey90,
        Some((..7, _)) => bail!("{} is older than Redis 7.0", servers.seed),
        version if version >= Some((8, 8)) => Dialect::Redis88,
        version if version >= Some((7, 4)) => Dialect::Redis74,
        _ => Dialect::Redis70,
    })
}

/// Returns when nothing is left of a key with this value and expiry, in milliseconds since the Unix epoch.
pub(crate) fn end_ms(value: &rdb::Value<'_>, expiry_ms: Option<u64>) -> u64 {
    let fields = if let rdb::Value::Hash(fields) = value { &fields[..] } else { &[] };
    let last = fields.iter().map(|field| field.expiry_ms.unwrap_or(u64::MAX)).max();
    last.into_iter().chain(expiry_ms).min().unwrap_or(u64::MAX)
}

/// Returns the milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

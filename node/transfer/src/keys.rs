//! Reads the states of keys with DUMP, and writes them with RESTORE.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail, ensure};
use node_protocol::resp::Value;
use operator::terminal::grouped;
use rdb::{Dialect, payload};

use super::{
    backlog::{Key, Position, State},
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
}

impl Target {
    /// Fails if the servers have keys, unless they may be overwritten.
    pub(crate) async fn new(mut servers: Servers, dialect: Dialect, overwrites: bool) -> Result<Self> {
        let count = servers.scan().await?.total;
        ensure!(overwrites || count == 0, "{} has {} keys; see --overwrite", servers.seed, grouped(count));
        Ok(Self { servers, dialect, report: Report::default() })
    }

    /// Gives keys these states. A key whose state is refused is deleted, is reported, and has none afterwards.
    pub(crate) async fn store(&mut self, states: &mut States) -> Result<()> {
        let requests: Vec<_> = states.iter_mut().map(|(key, state)| self.request(key, state)).collect();
        let mut deletes = Vec::new();
        for ((key, state), mut replies) in states.iter_mut().zip(self.servers.ask(&requests).await?) {
            match replies.pop() {
                Some(error @ Value::Error(_)) => {
                    let error = text(&error);
                    ensure!(!FATAL.iter().any(|code| error.starts_with(code)), "{}: {error}", self.servers.seed);
                    if state.take().is_some() {
                        self.report.note_missed(key, error.trim_start_matches("ERR "));
                        deletes.push(Request::on(key).and(&[b"DEL", &key.name]));
                    }
                }
                _ => self.report.copied += u64::from(state.is_some()),
            }
        }
        self.servers.ask(&deletes).await.map(drop)
    }

    /// Adds libraries of functions, from the payload of FUNCTION DUMP. They replace those with the same names.
    pub(crate) async fn store_libraries(&mut self, dumped: &[u8]) -> Result<()> {
        for library in payload::restore_libraries(dumped, VALUE_BYTES_MAX)? {
            for slot in self.servers.shards() {
                let request = Request::at(slot, 0).and(&[b"FUNCTION", b"LOAD", b"REPLACE", &library]);
                if let Err(error) = accepted(self.servers.ask_one(request).await?) {
                    self.report.note_dropped(format!("libraries of functions ({error})"));
                    break;
                }
            }
        }
        Ok(())
    }

    fn request(&mut self, key: &Key, state: &mut Option<State>) -> Request {
        self.report.forget_missed(key);
        if let Some(Err(reason)) = state.as_mut().map(|state| self.translate(state)) {
            self.report.note_missed(key, &reason.to_string());
            *state = None;
        }
        let Some(state) = state else { return Request::on(key).and(&[b"DEL", &key.name]) };
        let expiry = state.expiry_ms.map_or(0, |ms| ms.max(1)).to_string();
        Request::on(key).and(&[b"RESTORE", &key.name, expiry.as_bytes(), &state.payload, b"REPLACE", b"ABSTTL"])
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

/// Returns the payload of FUNCTION DUMP, unless the servers have no functions or refuse to tell.
pub(crate) async fn libraries(servers: &mut Servers) -> Result<Option<Vec<u8>>> {
    servers.ask_one(Request::at(0, 0).and(&[b"FUNCTION", b"DUMP"])).await.map(bulk)
}

/// Finds out which payloads a Redis or Valkey reads.
pub(crate) async fn dialect(servers: &mut Servers) -> Result<Dialect> {
    let info = servers.info(0, "server").await?;
    let version = |name| {
        let mut numbers = field(&info, name)?.split('.').map(|number| number.parse::<u32>().ok());
        numbers.next()?.zip(numbers.next()?)
    };
    Ok(match version("redis_version") {
        _ if version("valkey_version") >= Some((9, 0)) => Dialect::Valkey9,
        Some((..7, _)) => bail!("{} is older than Redis 7.0", servers.seed),
        version if version >= Some((8, 8)) => Dialect::Redis88,
        version if version >= Some((7, 4)) => Dialect::Redis74,
        _ => Dialect::Redis70,
    })
}

/// Returns the milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

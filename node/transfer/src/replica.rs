//! Follows one shard of a Redis, Valkey or KeyDB as a replica: first a full copy in the RDB format, then commands.
//!
//! After a break it continues where it was, also at another primary, if the server still has the commands since then.
//!
//! # The server must not rely on it
//! - It acknowledges only the offset 0. So WAIT does not count it, and FAILOVER does not choose it.
//! - It announces a port that cannot exist, so Sentinel ignores it.
//! - It ends a FAILOVER that has no other replica to wait for, and leaves a server that shuts down.
//! - `min-replicas-to-write` would count it, so such a server is [refused](Refused).

use std::collections::VecDeque;

use anyhow::{Context as _, Result, bail, ensure};
use node_protocol::resp::{ArgsBuf, Value, value::Decoder};
use tokio::time::{Instant, sleep_until};

use super::{
    backlog::Position,
    file::Chunk,
    health::Run,
    keys,
    limits::{FULL_COPIES_MAX, MARK_EVERY, MARKS_MAX, VALUE_BYTES_MAX},
    report::{MEMBER_EXPIRIES, say},
    servers::{Request, Servers, bulk, field},
    wire::{Change, Changes, Wire, pass_on, reconnect},
};

const NO_PORT: &str = "65536";

const WOULD_COUNT: &str = "min-replicas-to-write would count the import as a replica";

/// A server does not accept replicas, or not from this user, or would rely on this one.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct Refused(String);

/// See the module documentation.
pub(crate) struct Replica {
    /// Pinned to the shard.
    servers: Servers,
    /// The name of the shard in marks.
    slot: u16,
    session: Session,
    run: Run,
    /// The database of the next command.
    database: u64,
    copies: usize,
    /// Whether the server waited for this replica to take over when it was last asked.
    is_failing_over: bool,
}

/// A connection whose PSYNC was accepted.
struct Session {
    wire: Wire,
    /// The end of the last command, or the place of the full copy.
    position: Position,
    /// A time before the full copy, until that has arrived.
    awaits_copy: Option<Instant>,
}

impl Replica {
    /// Asks the primary of a shard for a full copy. The error may be [`Refused`].
    pub(crate) async fn open(mut servers: Servers, slot: u16) -> Result<Self> {
        let (run, info) = (Run::of(&mut servers).await?, servers.info(0, &["replication"]).await?);
        if field(&info, "min_slaves_good_slaves").is_some() {
            bail!(Refused(WOULD_COUNT.to_owned()));
        }
        if !servers.is_cluster {
            ensure_failovers_end(&mut servers).await?;
        }
        let session = Session::open(&mut servers, None).await?;
        Ok(Self { servers, slot, session, run, database: 0, copies: 0, is_failing_over: false })
    }

    /// Passes on changes until it fails for good.
    pub(crate) async fn run(mut self, changes: Changes) -> Result<()> {
        loop {
            let Err(failure) = self.follow(&changes).await;
            if failure.is::<rdb::Error>() {
                return Err(failure.context(format!("cannot read the copy of {}", self.servers.primary(0))));
            }
            ensure!(!failure.is::<Refused>(), "{failure}; run the command again with --scan and --overwrite");
            let (heard, history) = (self.session.wire.close().await, self.session.position.history.clone());
            let reached = self.session.awaits_copy.is_none().then_some(&self.session.position);
            let open = async |servers: &mut Servers| Session::open(servers, reached).await;
            self.session = reconnect(&mut self.servers, failure, open).await?;
            let is_full = self.session.awaits_copy.is_some();
            if is_full {
                self.run.resume(&mut self.servers, heard.elapsed(), Some(&history)).await?;
            } else {
                self.run = Run::of(&mut self.servers).await?;
            }
            ensure!(
                !is_full || self.copies < FULL_COPIES_MAX,
                "gave up after {FULL_COPIES_MAX} full copies; raise client-output-buffer-limit for replicas and \
                 repl-backlog-size at the source, or use --scan"
            );
            say(&format!(
                "resumed {} with {}",
                self.servers.primary(0),
                if is_full { "a full copy" } else { "its backlog" }
            ));
        }
    }

    async fn follow(&mut self, changes: &Changes) -> Result<!> {
        if let Some(asked) = self.session.awaits_copy {
            self.copies += 1;
            self.read_copy(changes).await?;
            self.session.awaits_copy = None;
            // A copy does not say which keys were deleted since the one before it.
            let gap = (self.copies > 1).then_some(Change::Gap);
            pass_on(changes, gap.into_iter().chain([Change::Mark(self.slot, asked)]).collect()).await;
        }
        // At each of these times, the server was not beyond the offset.
        let (mut marks, mut next_mark) = (VecDeque::<(Instant, u64)>::new(), Instant::now());
        loop {
            let mut batch = Vec::new();
            // What is read has to be passed on, even before an error: the position is beyond it.
            let read = self.read_commands(&mut batch);
            while let Some((time, _)) = marks.pop_front_if(|(_, offset)| *offset <= self.session.position.offset) {
                batch.push(Change::Mark(self.slot, time));
            }
            pass_on(changes, batch).await;
            read?;
            if Instant::now() < next_mark {
                tokio::select! {
                    filled = self.session.wire.fill() => filled?,
                    () = sleep_until(next_mark) => {}
                }
                continue;
            }
            self.session.wire.send(&["REPLCONF", "ACK", "0"]).await?;
            let (time, info) = (Instant::now(), self.servers.info(0, &["replication", "server"]).await?);
            let position = keys::position(&info).context("INFO has no replication offset")?;
            ensure!(position.history == self.session.position.history, "the server has another history");
            self.stand_back(&info, &position).await?;
            // A replica without its primary may lack any change.
            let is_current = field(&info, "master_link_status") != Some("down");
            marks.extend((is_current && marks.len() < MARKS_MAX).then_some((time, position.offset)));
            next_mark = Instant::now() + MARK_EVERY;
        }
    }

    /// Ends what a server with this INFO does because it waits for this replica.
    async fn stand_back(&mut self, info: &str, position: &Position) -> Result<()> {
        let is_shutting_down = field(info, "shutdown_in_milliseconds").is_some();
        ensure!(!is_shutting_down || self.session.position.offset < position.offset, "the server shuts down");
        let is_real = |line: &str| {
            line.starts_with("slave") && line.contains(":ip=") && !line.contains(&format!("port={NO_PORT},"))
        };
        ensure!(field(info, "min_slaves_good_slaves").is_none(), Refused(WOULD_COUNT.to_owned()));
        let waits = field(info, "master_failover_state") == Some("waiting-for-sync") && !info.lines().any(is_real);
        if waits && !self.is_failing_over {
            say("ending a FAILOVER of the source, which has no replica to take over");
        }
        let reply = if waits {
            self.servers.ask_one(Request::at(0, 0).and(&[b"FAILOVER", b"ABORT"])).await?
        } else {
            Value::Null
        };
        if !std::mem::replace(&mut self.is_failing_over, waits) && is_forbidden(&reply) {
            say("warning: that is refused; the source takes no writes until you send it FAILOVER ABORT");
        }
        Ok(())
    }

    async fn read_copy(&mut self, changes: &Changes) -> Result<()> {
        let Session { wire, position, .. } = &mut self.session;
        let header = wire.line().await?;
        ensure!(header.starts_with('$'), "the server sends no copy: {header}");
        let mut reader = rdb::Reader::new(VALUE_BYTES_MAX);
        self.database = 0;
        loop {
            let (chunk, bytes) = Chunk::read(&mut reader, wire.unread(), position)?;
            let is_last = chunk.is_last;
            self.database = chunk.next_database.unwrap_or(self.database);
            wire.consume(bytes);
            pass_on(changes, vec![Change::Copy(chunk)]).await;
            if is_last {
                break;
            }
            wire.double().await?;
        }
        // A copy that was not written to a disk first has no length. A random text follows it instead.
        let end = header.strip_prefix("$EOF:").unwrap_or_default().as_bytes();
        while wire.unread().len() < end.len() {
            wire.fill().await?;
        }
        ensure!(wire.unread().starts_with(end), "the copy goes on after its end");
        wire.consume(end.len());
        Ok(())
    }

    fn read_commands(&mut self, batch: &mut Vec<Change>) -> Result<()> {
        while let Some((command, bytes)) = self.session.wire.value()? {
            self.session.position.offset += bytes as u64;
            interpret(command, &mut self.database, &self.session.position, batch)?;
        }
        Ok(())
    }
}

/// Refuses a server at which a FAILOVER could wait for this replica for good.
async fn ensure_failovers_end(servers: &mut Servers) -> Result<()> {
    // A wrong argument only tests the permission.
    let reply = servers.ask_one(Request::at(0, 0).and(&[b"FAILOVER", b"meridian-import"])).await?;
    ensure!(!is_forbidden(&reply), Refused("this user could not end a FAILOVER that waits for the import".to_owned()));
    Ok(())
}

/// Takes a server beyond the offset that is acknowledged, with a message that has no listeners.
async fn leave_offset_zero(servers: &mut Servers) -> Result<()> {
    let reply = servers.ask_one(Request::at(0, 0).and(&[b"PUBLISH", b"__meridian__:import", b""])).await?;
    ensure!(
        !is_forbidden(&reply),
        Refused("this user may not PUBLISH, so FAILOVER could choose the import".to_owned())
    );
    Ok(())
}

fn is_forbidden(reply: &Value) -> bool {
    matches!(reply, Value::Error(error) if error.starts_with(b"NOPERM"))
}

/// Adds the changes of a command that ends at a position, and follows the `database` that it selects.
fn interpret(command: Value, database: &mut u64, at: &Position, batch: &mut Vec<Change>) -> Result<()> {
    let mut commands = VecDeque::from([command]);
    while let Some(command) = commands.pop_front() {
        let Value::Array(words) = command else { bail!("the server sends something else than commands") };
        let args: ArgsBuf = words.into_iter().filter_map(bulk).collect();
        let words = args.as_args();
        let is = |name: &str| words.get(0).is_some_and(|first| first.eq_ignore_ascii_case(name.as_bytes()));
        if let Some(number) = words.get(1).filter(|_| is("select")) {
            *database = str::from_utf8(number)?.parse()?;
        } else if let Some(mut wrapped) = words.get(2).filter(|_| is("rreplay")) {
            // An active replica of KeyDB sends `RREPLAY server commands database time`, also around another RREPLAY.
            *database = words.get(3).map_or(Ok(*database), |number| String::from_utf8_lossy(number).parse())?;
            while !wrapped.is_empty() {
                let decoded = Decoder::new(VALUE_BYTES_MAX).decode(wrapped)?;
                commands.push_back(decoded.value.context("RREPLAY has a part of a command")?);
                wrapped = &wrapped[decoded.consumed..];
            }
        } else if ["expiremember", "expirememberat", "pexpirememberat"].into_iter().any(is) {
            batch.push(Change::Dropped(MEMBER_EXPIRIES));
        } else {
            batch.push(Change::Command { database: *database, args, at: at.clone() });
        }
    }
    Ok(())
}

impl Session {
    async fn open(servers: &mut Servers, reached: Option<&Position>) -> Result<Self> {
        let (mut wire, asked) = (Wire::open(servers).await?, Instant::now());
        // Redis refuses the version. Valkey needs it to send hash fields that expire.
        let (port, version) = (["REPLCONF", "listening-port", NO_PORT], ["REPLCONF", "version", "9.0.0"]);
        for option in [&port[..], &["REPLCONF", "capa", "eof", "capa", "psync2"], &version] {
            wire.send(option).await?;
            wire.line().await?;
        }
        let (history, next) = reached.map_or(("?", "-1".to_owned()), |at| (&at.history, (at.offset + 1).to_string()));
        wire.send(&["PSYNC", history, &next]).await?;
        let reply = wire.line().await?;
        let (history, offset, awaits_copy) = match (&reply.split(' ').collect::<Vec<_>>()[..], reached) {
            (["+FULLRESYNC", history, offset], _) => (*history, offset.parse()?, Some(asked)),
            (["+CONTINUE", new @ ..], Some(at)) => (*new.first().unwrap_or(&history), at.offset, None),
            _ => return Err(Refused(reply.trim_start_matches('-').to_owned()).into()),
        };
        if offset == 0 && !servers.is_cluster {
            leave_offset_zero(servers).await?;
        }
        Ok(Self { wire, position: Position { history: history.into(), offset }, awaits_copy })
    }
}

#[cfg(test)]
mod tests {
    use node_client::put_command;
    use node_protocol::resp::Value;

    use super::{Change, Position, interpret};

    #[test]
    fn commands_that_keydb_has_wrapped_are_found_with_their_database() {
        let encoded = |words: &[&[u8]]| {
            let mut bytes = Vec::new();
            put_command(words.iter().copied(), &mut bytes);
            bytes
        };
        let inner = encoded(&[b"RREPLAY", b"first", &encoded(&[b"DEL", b"key"]), b"3", b"17"]);
        let outer = [&b"RREPLAY"[..], b"second", &inner, b"0", b"18"].map(|word| Value::Bulk(word.into()));
        let (at, mut batch) = (Position { history: "h".into(), offset: 1 }, Vec::new());
        interpret(Value::Array(outer.into()), &mut 0, &at, &mut batch).unwrap();
        let [Change::Command { database: 3, args, .. }] = &batch[..] else { panic!("not one command in database 3") };
        assert_eq!(args.as_args().iter().collect::<Vec<_>>(), [b"DEL", b"key"]);
    }
}

//! A connection to PostgreSQL: the login, simple queries, and the stream of the log.
//!
//! Requests and the methods of login come from `postgres-protocol`. The client of that project cannot stream.

use std::str::FromStr;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use operator::region::connection::Socket;
use postgres_protocol::{
    authentication::{
        md5_hash,
        sasl::{ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256},
    },
    message::frontend,
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, ReadHalf, WriteHalf},
    net::{TcpStream, UnixStream},
    time::timeout,
};

use super::{
    address::{Address, Mode},
    changes::Lsn,
    limits::{DATABASE_PATIENCE, MESSAGE_BYTES_MAX, READ_BYTES},
    secure,
};

/// The settings that decide how values are written, and with them the keys.
const SETTINGS: [(&str, &str); 6] = [
    ("application_name", "meridian invalidate"),
    ("client_encoding", "UTF8"),
    ("DateStyle", "ISO"),
    ("IntervalStyle", "postgres"),
    ("TimeZone", "UTC"),
    ("bytea_output", "hex"),
];

/// See the module documentation.
pub(super) struct Postgres {
    pub(super) input: Input,
    pub(super) output: Output,
}

/// The messages of the database.
pub(super) struct Input {
    stream: ReadHalf<Box<dyn Socket>>,
    buffer: BytesMut,
}

/// The way to the database.
pub(super) struct Output(WriteHalf<Box<dyn Socket>>);

/// An error that the database has sent.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct Refusal {
    code: String,
    message: String,
}

/// A row of a result. A null is an empty text.
pub(super) struct Row(Vec<String>);

impl Postgres {
    /// Connects to the first host that is a primary.
    pub(super) async fn connect(address: &Address, streams: bool) -> Result<Self> {
        let mut failures = Vec::new();
        for (host, port) in &address.hosts {
            let connecting = timeout(DATABASE_PATIENCE, Self::connect_to(address, (host, *port), streams));
            match connecting.await.unwrap_or_else(|_| Err(anyhow!("it does not answer"))) {
                Ok(connection) => return Ok(connection),
                Err(error) => {
                    failures.push(format!("cannot connect to the database at {host}, port {port}: {error:#}"))
                }
            }
        }
        bail!(failures.join("; "))
    }

    async fn connect_to(address: &Address, (host, port): (&str, u16), streams: bool) -> Result<Self> {
        let (stream, binding) = open(address, host, port).await?;
        let (stream, output) = tokio::io::split(stream);
        let mut this = Self { input: Input { stream, buffer: BytesMut::new() }, output: Output(output) };
        let own = [("user", address.user.as_str()), ("database", &address.database)];
        let more =
            [streams.then_some(("replication", "database")), address.options.as_deref().map(|it| ("options", it))];
        let parameters = own.into_iter().chain(more.into_iter().flatten()).chain(SETTINGS);
        this.output.send(|bytes| frontend::startup_message(parameters, bytes)).await?;
        this.log_in(address, (host, port), binding).await?;
        while this.input.next().await?.0 != b'Z' {}
        ensure!(this.row("SELECT pg_is_in_recovery()").await?.text(0) == "f", "it is a standby; name the primary");
        Ok(this)
    }

    async fn log_in(&mut self, address: &Address, (host, port): (&str, u16), binding: Option<Vec<u8>>) -> Result<()> {
        let (method, data) = self.input.step_of_login().await?;
        let binding = binding.filter(|_| address.needs_binding);
        ensure!(!address.needs_binding || method == 10 && binding.is_some(), "channel_binding needs TLS and SCRAM");
        if method == 0 {
            return Ok(());
        }
        ensure!([3, 5, 10].contains(&method), "it wants a login other than by password or certificate");
        let password = address.password(host, port).map_err(|reason| anyhow!(reason))?;
        let password = password.expose().as_bytes();
        match method {
            3 => self.output.send(|bytes| frontend::password_message(password, bytes)).await?,
            5 => {
                let hash = md5_hash(address.user.as_bytes(), password, data[..].try_into()?);
                self.output.send(|bytes| frontend::password_message(hash.as_bytes(), bytes)).await?;
            }
            _ => {
                let name = if binding.is_some() { SCRAM_SHA_256_PLUS } else { SCRAM_SHA_256 };
                let binding = binding.map_or_else(ChannelBinding::unsupported, ChannelBinding::tls_server_end_point);
                let mut scram = ScramSha256::new(password, binding);
                self.output.send(|bytes| frontend::sasl_initial_response(name, scram.message(), bytes)).await?;
                scram.update(&self.input.step_of_login().await?.1)?;
                self.output.send(|bytes| frontend::sasl_response(scram.message(), bytes)).await?;
                scram.finish(&self.input.step_of_login().await?.1)?;
            }
        }
        ensure!(self.input.step_of_login().await?.0 == 0, "it has not accepted the login");
        Ok(())
    }

    /// Returns the rows of a query.
    pub(super) async fn rows(&mut self, sql: &str) -> Result<Vec<Row>> {
        timeout(DATABASE_PATIENCE, self.run(sql)).await.context("the database does not answer")?
    }

    /// Returns the first row of a query.
    pub(super) async fn row(&mut self, sql: &str) -> Result<Row> {
        self.rows(sql).await?.into_iter().next().context("the database has sent no row")
    }

    /// Runs a statement for as long as it takes. After START_REPLICATION, the connection carries the log.
    pub(super) async fn run(&mut self, sql: &str) -> Result<Vec<Row>> {
        self.output.send(|bytes| frontend::query(sql, bytes)).await?;
        let mut outcome = Ok(Vec::new());
        loop {
            match (self.input.next().await, &mut outcome) {
                (Ok((b'Z' | b'W', _)), _) => return outcome,
                (Ok((b'D', body)), Ok(rows)) => rows.push(Row::parse(body).context("a row is damaged")?),
                (Err(error), Ok(_)) if error.is::<Refusal>() => outcome = Err(error),
                (Err(error), _) => return outcome.and(Err(error)),
                _ => {}
            }
        }
    }
}

async fn open(address: &Address, host: &str, port: u16) -> Result<(Box<dyn Socket>, Option<Vec<u8>>)> {
    if host.starts_with('/') {
        return Ok((Box::new(UnixStream::connect(format!("{host}/.s.PGSQL.{port}")).await?), None));
    }
    let mut stream = TcpStream::connect((host, port)).await?;
    stream.set_nodelay(true)?;
    if address.mode > Mode::Disable {
        let mut request = BytesMut::new();
        frontend::ssl_request(&mut request);
        stream.write_all(&request).await?;
        match stream.read_u8().await? {
            b'S' => {
                let (stream, binding) = secure::handshake(stream, host, address).await?;
                return Ok((Box::new(stream), Some(binding)));
            }
            b'N' => ensure!(address.mode == Mode::Prefer, "it has no TLS, which sslmode requires"),
            _ => bail!("that is no PostgreSQL"),
        }
    }
    Ok((Box::new(stream), None))
}

impl Input {
    /// Returns the kind and the body of the next message. An error of the database is a [`Refusal`].
    pub(super) async fn next(&mut self) -> Result<(u8, Bytes)> {
        loop {
            if let Some(message) = self.buffered()? {
                return Ok(message);
            }
            self.buffer.reserve(READ_BYTES);
            let read = (&mut self.stream).take(READ_BYTES as u64).read_buf(&mut self.buffer).await;
            ensure!(read.is_ok_and(|count| count > 0), "the connection to the database has ended");
        }
    }

    /// As [`next`](Self::next), if that message has arrived.
    pub(super) fn buffered(&mut self) -> Result<Option<(u8, Bytes)>> {
        let Some(&[kind, a, b, c, d]) = self.buffer.first_chunk() else { return Ok(None) };
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        ensure!((4..=MESSAGE_BYTES_MAX).contains(&length), "the database has sent no valid message");
        if self.buffer.len() <= length {
            return Ok(None);
        }
        let body = self.buffer.split_to(length + 1).freeze().slice(5..);
        if kind == b'E' { Err(Refusal::parse(&body).into()) } else { Ok(Some((kind, body))) }
    }

    async fn step_of_login(&mut self) -> Result<(u32, Bytes)> {
        let (kind, mut body) = self.next().await?;
        Ok((body.try_get_u32().ok().filter(|_| kind == b'R').context("that is no PostgreSQL")?, body))
    }
}

impl Output {
    /// Tells the database that it may forget its log up to here, and asks how far it has sent it.
    pub(super) async fn confirm(&mut self, Lsn(position): Lsn) -> Result<()> {
        // Written, flushed and applied; then no time.
        let update = [&b"r"[..], &position.to_be_bytes().repeat(3), &[0; 8], &[1]].concat();
        self.send(|bytes| frontend::CopyData::new(&update[..]).map(|data| data.write(bytes))).await
    }

    async fn send(&mut self, write: impl FnOnce(&mut BytesMut) -> std::io::Result<()>) -> Result<()> {
        let mut bytes = BytesMut::new();
        write(&mut bytes)?;
        self.0.write_all(&bytes).await.and(self.0.flush().await).context("the connection to the database has ended")
    }
}

impl Refusal {
    /// Returns whether an error is a refusal with this SQLSTATE.
    pub(super) fn has_code(error: &anyhow::Error, code: &str) -> bool {
        error.downcast_ref::<Self>().is_some_and(|refusal| refusal.code == code)
    }

    fn parse(body: &[u8]) -> Self {
        let field = |kind| {
            let text = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[kind]));
            String::from_utf8_lossy(text.unwrap_or_default()).into_owned()
        };
        Self { code: field(b'C'), message: format!("{} {}", field(b'M'), field(b'H')).trim_end().to_owned() }
    }
}

impl Row {
    pub(super) fn text(&self, column: usize) -> &str {
        self.0.get(column).map_or("", String::as_str)
    }

    pub(super) fn value<T: FromStr>(&self, column: usize) -> Result<T> {
        self.text(column).parse().ok().context("the database has sent an unexpected value")
    }

    fn parse(mut body: Bytes) -> Option<Self> {
        let count = body.try_get_u16().ok()?;
        let value = |_| {
            let length = usize::try_from(body.try_get_i32().ok()?).unwrap_or(0);
            (length <= body.len()).then(|| String::from_utf8_lossy(&body.split_to(length)).into_owned())
        };
        (0..count).map(value).collect::<Option<_>>().map(Self)
    }
}

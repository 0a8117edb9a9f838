//! A client connection to one node: one request at a time, with every byte counted.
//!
//! It is built from the same parts as the proxy's connections, the core's encoder and decoder, and uses no client
//! library. The cost of a comparison is promised in bytes, and they are counted here: as plain RESP, before TLS and TCP
//! add their own.

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use anyhow::Context;
use clap::Args;
use config::Secret;
use node_client::{Received, ReplyLimits, RespClient, put_command, tls};
use node_protocol::resp::Value;
use rustls::pki_types::ServerName;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;

use super::limits::{ANSWER_MAX, REPLY_BYTES_MAX};

/// How to connect to nodes.
#[derive(Debug, Args)]
#[command(next_help_heading = "Connection")]
pub struct ConnectionArgs {
    /// The user to log in as; `default` if none is named
    #[arg(long, value_name = "NAME", env = "MERIDIAN_USER")]
    user: Option<String>,

    /// A file with the password; repeat it if regions have different ones (in the environment: separated by commas),
    /// and each is tried
    #[arg(long, value_name = "FILE", env = "MERIDIAN_PASSWORD_FILE", value_delimiter = ',')]
    password_file: Vec<PathBuf>,

    /// Connect over TLS, to nodes with certificates signed by these authorities, PEM
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,

    /// The client certificate, PEM; needed where nodes require one
    #[arg(long, value_name = "FILE", requires_all = ["tls_ca", "tls_key"])]
    tls_cert: Option<PathBuf>,

    /// The certificate's private key, PEM
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    tls_key: Option<PathBuf>,
}

impl ConnectionArgs {
    /// Reads the password and certificate files.
    ///
    /// # Errors
    /// If a file cannot be read or used.
    pub fn dialler(&self) -> anyhow::Result<Dialler> {
        let passwords = self.password_file.iter().map(|file| password(file)).collect::<anyhow::Result<Vec<_>>>()?;
        let tls = self.tls_ca.as_ref().map(|ca| {
            let own = self.tls_cert.as_deref().zip(self.tls_key.as_deref());
            tls::connector(ca, own).context("cannot use the certificates")
        });
        let passwords = passwords.into_iter().flatten().collect();
        Ok(Dialler::new(self.user.clone(), passwords, tls.transpose()?))
    }
}

/// Reads a password file.
///
/// # Errors
/// If it cannot be read, or is empty.
pub fn password(file: &Path) -> anyhow::Result<Option<Secret>> {
    let auth = config::Auth { requirepass_file: Some(file.to_owned()), ..config::Auth::default() };
    auth.password().with_context(|| format!("cannot use the password file {}", file.display()))
}

/// The bytes that were sent and received over all connections.
#[derive(Debug, Default)]
pub(super) struct Traffic {
    sent: AtomicU64,
    received: AtomicU64,
}

impl Traffic {
    /// Returns the bytes sent to nodes, and the bytes received from them.
    pub(super) fn bytes(&self) -> (u64, u64) {
        (self.sent.load(Relaxed), self.received.load(Relaxed))
    }
}

/// Opens connections.
#[derive(Clone)]
pub struct Dialler {
    /// The user, unless it is the default one.
    user: Option<String>,
    /// The passwords of all regions.
    passwords: Vec<Secret>,
    tls: Option<TlsConnector>,
    traffic: Arc<Traffic>,
}

impl std::fmt::Debug for Dialler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Dialler").field("over_tls", &self.tls.is_some()).finish_non_exhaustive()
    }
}

/// Why a node has not answered, or not with what was requested.
#[derive(Debug, thiserror::Error)]
pub enum AskError {
    /// The node does not answer.
    #[error("{address} does not answer: {error}")]
    Unreachable {
        /// The address of the node.
        address: String,
        /// The cause.
        error: io::Error,
    },
    /// The node refuses the request.
    #[error("{address} refuses: {reason}")]
    Refused {
        /// The address of the node.
        address: String,
        /// The error that the node sent.
        reason: String,
    },
    /// The node sent an answer that does not fit the request.
    #[error("{0} sent an answer that does not fit the request; does it run another version?")]
    UnexpectedAnswer(String),
    /// No node holds a slot.
    #[error("no node of {region} serves slot {slot}")]
    Unserved {
        /// The region.
        region: String,
        /// The slot.
        slot: u16,
    },
}

impl AskError {
    /// Returns whether the error may pass soon: because of a redirection, a failover, or a slot that changes its owner.
    pub(super) fn may_pass(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Unserved { .. } => true,
            Self::Refused { reason, .. } => ["MOVED ", "TRYAGAIN ", "CLUSTERDOWN ", "LOADING ", "MASTERDOWN "]
                .iter()
                .any(|code| reason.starts_with(code)),
            Self::UnexpectedAnswer(_) => false,
        }
    }
}

impl Dialler {
    /// Creates a dialler that tries each of these passwords.
    pub fn new(user: Option<String>, passwords: Vec<Secret>, tls: Option<TlsConnector>) -> Self {
        Self { user, passwords, tls, traffic: Arc::default() }
    }

    /// Connects to a node, for a caller that speaks the protocol itself.
    ///
    /// # Errors
    /// [`AskError`]
    pub async fn open(&self, address: &str) -> Result<Box<dyn Socket>, AskError> {
        Ok(self.dial(address).await?.client.into_stream())
    }

    /// Returns the traffic of all connections that this dialler and its clones have opened.
    pub(super) fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Connects to a node, and logs in if there are passwords.
    ///
    /// # Errors
    /// [`AskError`]
    pub(super) async fn dial(&self, address: &str) -> Result<Connection, AskError> {
        let unreachable = |error| AskError::Unreachable { address: address.to_owned(), error };
        let stream = timeout(ANSWER_MAX, self.connect(address)).await.map_err(|late| unreachable(late.into()))?;
        let stream = stream.map_err(unreachable)?;
        let (client, traffic) = (RespClient::new(stream), self.traffic.clone());
        let mut connection = Connection { address: address.to_owned(), client, traffic };
        self.log_in(&mut connection).await?;
        Ok(connection)
    }

    /// Logs in with the first password that the node accepts. A node without a password accepts every client.
    async fn log_in(&self, connection: &mut Connection) -> Result<(), AskError> {
        let mut refused = Ok(());
        for password in &self.passwords {
            let words = [Some("AUTH"), self.user.as_deref(), Some(password.expose())];
            match connection.ask(&words.into_iter().flatten().map(str::as_bytes).collect::<Vec<_>>()).await {
                Ok(_) => return Ok(()),
                Err(AskError::Refused { reason, .. }) if reason.contains("without any password configured") => {
                    return Ok(());
                }
                Err(error @ AskError::Refused { .. }) => refused = Err(error),
                Err(error) => return Err(error),
            }
        }
        refused
    }

    async fn connect(&self, address: &str) -> io::Result<Box<dyn Socket>> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = &self.tls else { return Ok(Box::new(stream)) };
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Ok(Box::new(tls.connect(name, stream).await?))
    }
}

/// A socket, plain or with TLS. There are only a few, so dynamic dispatch costs nothing.
pub trait Socket: AsyncRead + AsyncWrite + Unpin {}

impl<S: AsyncRead + AsyncWrite + Unpin> Socket for S {}

/// A connection to one node: see the module documentation. It cannot be used after [`AskError::Unreachable`].
pub(super) struct Connection {
    address: String,
    client: RespClient<Box<dyn Socket>>,
    traffic: Arc<Traffic>,
}

impl Connection {
    /// Sends one request, and returns the answer.
    ///
    /// # Errors
    /// [`AskError`]; an error reply of the node becomes one as well.
    pub(super) async fn ask(&mut self, words: &[&[u8]]) -> Result<Value, AskError> {
        match self.exchange(words).await {
            Ok(Value::Error(reason)) => {
                let reason = String::from_utf8_lossy(&reason).into_owned();
                Err(AskError::Refused { address: self.address.clone(), reason })
            }
            Ok(value) => Ok(value),
            Err(error) => Err(AskError::Unreachable { address: self.address.clone(), error }),
        }
    }

    async fn exchange(&mut self, words: &[&[u8]]) -> io::Result<Value> {
        let (mut request, mut reply, mut bytes) = (Vec::new(), Value::Null, 0);
        put_command(words.iter().copied(), &mut request);
        let limits = ReplyLimits { bytes_max: REPLY_BYTES_MAX, silence_max: Some(ANSWER_MAX) };
        let receive = |received: Received<'_>| match received {
            Received::Bytes(more) => bytes += more.len() as u64,
            Received::Reply(value) => reply = value,
        };
        self.client.exchange(&request, 1, limits, receive).await?;
        self.traffic.sent.fetch_add(request.len() as u64, Relaxed);
        self.traffic.received.fetch_add(bytes, Relaxed);
        Ok(reply)
    }
}

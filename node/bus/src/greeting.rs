//! The first bytes of a connection: its purpose, and whether the listener accepts it.
//!
//! ```text
//! dialler:   "MBUS"  1        channel
//! listener:  "MBUS"  version  verdict
//! ```
//! The dialler waits for the verdict before it sends anything else. That costs one round trip per connection, but both
//! ends learn why a connection was refused. Without it a refusal would look like a broken connection, because with TLS
//! 1.3 a client finishes its handshake before the server has checked the client's certificate.
//!
//! # Versions
//! The listener answers with its own [`Version`], and the dialler adapts to it. The dialler always sends 1, because a
//! listener of version 1 refuses everything else. So no connection fails because of a version: a dialler of version 1
//! ignores the version in the answer, and a later one adapts to it.
//!
//! A listener of version 2 or later accepts a greeting of any version. Once no node of version 1 has to be reached any
//! more, diallers can send their own version. An unknown verdict becomes [`GreetingReply::Other`].

use std::{fmt, io};

use geo_link_core::limits::{DATABASES_SINCE, PARTS_SINCE, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::Channel;

/// The first bytes from both ends.
const MAGIC: [u8; 4] = *b"MBUS";

/// The version that a dialler sends: the only one that a listener of version 1 accepts.
const GREETING: Version = Version::FIRST;

/// The version of the bus that a node speaks. The documentation of the [`bus`](super) says when it is raised.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(pub(super) u8);

impl Version {
    /// Meridian 0.1.0.
    pub const FIRST: Self = Self(1);
    /// Knows [`Request::Outlive`](node_cluster::control::Request::Outlive).
    pub(super) const OUTLIVE: Self = Self(3);
    /// Knows [`Request::Admit`](node_cluster::control::Request::Admit).
    pub(super) const ADMIT: Self = Self(4);
    /// Knows [`Request::Libraries`](node_cluster::control::Request::Libraries).
    pub(super) const LIBRARIES: Self = Self(5);
    /// Reads feeds with the flushes of single databases.
    pub const DATABASES: Self = Self(6);
    /// Knows [`Request::Inspect`](node_cluster::control::Request::Inspect).
    pub(super) const INSPECT: Self = Self(7);
    /// Knows [`Request::Users`](node_cluster::control::Request::Users).
    pub(super) const USERS: Self = Self(7);
    /// Knows [`Request::Settings`](node_cluster::control::Request::Settings).
    pub(super) const SETTINGS: Self = Self(8);
    /// Reads feeds with traces.
    const TRACES: Self = Self(8);
    /// The version of this build.
    pub const OWN: Self = Self::TRACES;

    /// Returns the latest version of the protocol between regions that such a node can read; feeds use this protocol,
    /// too. A receiver does not refuse a later version: it accepts the greeting, and ends the connection at the first
    /// batch. So each new version of that protocol needs a new version of the bus.
    pub const fn feeds(self) -> u16 {
        match self {
            Self::FIRST => PROTOCOL_VERSION_MIN,
            _ if self.0 < Self::DATABASES.0 => PARTS_SINCE,
            _ if self.0 < Self::TRACES.0 => DATABASES_SINCE,
            _ => PROTOCOL_VERSION,
        }
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The listener's answer to a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GreetingReply {
    /// The connection is accepted.
    #[error("welcome")]
    Welcome,
    /// The certificate belongs to another region.
    #[error("this node's certificate belongs to another region")]
    Region,
    /// The version of the greeting is not supported.
    #[error("it does not support this version of the protocol")]
    Version,
    /// The channel is unknown.
    #[error("it does not know the channel")]
    Channel,
    /// The limit of connections is reached.
    #[error("it has reached its limit of connections")]
    Full,
    /// A reason that only later versions know. Never sent.
    #[error("this version does not know the reason")]
    Other = 255,
}

impl GreetingReply {
    const ALL: [Self; 5] = [Self::Welcome, Self::Region, Self::Version, Self::Channel, Self::Full];
}

/// Why there was no greeting.
#[derive(Debug, thiserror::Error)]
pub enum GreetingError {
    /// The bytes are not a greeting.
    #[error("it does not speak the protocol of nodes")]
    Garbage,
    /// Reading or writing has failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Sends the purpose of the connection, and waits for the listener's version and verdict.
///
/// # Errors
/// [`GreetingError`]
pub(crate) async fn dial<S: AsyncRead + AsyncWrite + Unpin>(
    stream: &mut S,
    channel: Channel,
) -> Result<(Version, GreetingReply), GreetingError> {
    say(stream, GREETING, channel as u8).await?;
    let (version, verdict) = hear(stream).await?;
    Ok((version, GreetingReply::ALL.into_iter().find(|known| *known as u8 == verdict).unwrap_or(GreetingReply::Other)))
}

/// Reads the purpose of a connection. Returns the verdict if the connection has to be refused.
///
/// # Errors
/// [`GreetingError`]
pub(crate) async fn listen<S: AsyncRead + Unpin>(
    stream: &mut S,
) -> Result<Result<Channel, GreetingReply>, GreetingError> {
    let (version, channel) = hear(stream).await?;
    if version < Version::FIRST {
        return Ok(Err(GreetingReply::Version));
    }
    Ok(Channel::ALL.into_iter().find(|known| *known as u8 == channel).ok_or(GreetingReply::Channel))
}

/// Sends the verdict.
///
/// # Errors
/// If the stream fails.
pub(crate) async fn answer<S: AsyncWrite + Unpin>(stream: &mut S, verdict: GreetingReply) -> io::Result<()> {
    say(stream, Version::OWN, verdict as u8).await
}

async fn say<S: AsyncWrite + Unpin>(stream: &mut S, version: Version, what: u8) -> io::Result<()> {
    let [a, b, c, d] = MAGIC;
    stream.write_all(&[a, b, c, d, version.0, what]).await?;
    stream.flush().await
}

async fn hear<S: AsyncRead + Unpin>(stream: &mut S) -> Result<(Version, u8), GreetingError> {
    let mut bytes = [0; MAGIC.len() + 2];
    stream.read_exact(&mut bytes).await?;
    match bytes {
        [a, b, c, d, version, what] if [a, b, c, d] == MAGIC => Ok((Version(version), what)),
        _ => Err(GreetingError::Garbage),
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::{Channel, GreetingError, GreetingReply, MAGIC, Version, answer, dial, listen};

    #[tokio::test]
    async fn both_ends_learn_what_the_other_sent() {
        for (channel, verdict) in Channel::ALL.into_iter().zip(GreetingReply::ALL) {
            let (mut here, mut there) = tokio::io::duplex(64);
            let listener = async {
                let heard = listen(&mut there).await.unwrap();
                answer(&mut there, verdict).await.unwrap();
                heard
            };
            let (told, heard) = tokio::join!(dial(&mut here, channel), listener);
            assert_eq!((told.unwrap(), heard), ((Version::OWN, verdict), Ok(channel)));
        }
    }

    #[tokio::test]
    async fn later_version_is_accepted_but_unknown_channel_or_protocol_is_refused() {
        let with = |version, channel| [&MAGIC[..], &[version, channel]].concat();
        assert_eq!(listen(&mut &with(Version::OWN.0 + 1, 1)[..]).await.unwrap(), Ok(Channel::Raft));
        assert_eq!(listen(&mut &with(0, 1)[..]).await.unwrap(), Err(GreetingReply::Version));
        assert_eq!(listen(&mut &with(1, 99)[..]).await.unwrap(), Err(GreetingReply::Channel));
        assert!(matches!(listen(&mut &b"GET / HTTP/1.1"[..]).await, Err(GreetingError::Garbage)));
        assert!(matches!(listen(&mut &MAGIC[..]).await, Err(GreetingError::Io(_))));
    }

    /// A listener of version 1 compares for equality, so the first bytes must never change.
    #[tokio::test]
    async fn listener_of_the_first_version_accepts_the_greeting() {
        let (mut here, mut there) = tokio::io::duplex(64);
        let listener = async {
            let mut greeting = [0; 6];
            there.read_exact(&mut greeting).await.unwrap();
            there.write_all(b"MBUS\x01\x00").await.unwrap();
            greeting
        };
        let (told, greeting) = tokio::join!(dial(&mut here, Channel::Control), listener);
        assert_eq!(&greeting, b"MBUS\x01\x04");
        assert_eq!(told.unwrap(), (Version::FIRST, GreetingReply::Welcome));
    }

    #[tokio::test]
    async fn unknown_verdict_of_a_later_version_is_a_refusal() {
        let (mut here, mut there) = tokio::io::duplex(64);
        there.write_all(b"MBUS\x09\x63").await.unwrap();
        assert_eq!(dial(&mut here, Channel::Raft).await.unwrap(), (Version(9), GreetingReply::Other));
    }
}

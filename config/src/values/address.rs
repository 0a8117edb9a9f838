//! Addresses to listen on, and addresses to dial.
//!
//! They differ. An address to listen on is an IP address of this machine, or `off`. An address to dial may be a host
//! name, which is resolved at every attempt, because the address behind a name changes when a region moves.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    str::FromStr,
};

use super::{Text, serde_as_text};

/// The address on which to accept connections, if any.
///
/// Written `"127.0.0.1:6379"`, `"[::]:6379"` or `"off"`. With port 0 the system chooses one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Listen {
    /// Accepts no connections.
    #[default]
    Off,
    /// Accepts connections on this address.
    At(SocketAddr),
}

impl Listen {
    /// Returns the address, or `None` if it is off.
    pub const fn address(self) -> Option<SocketAddr> {
        match self {
            Self::Off => None,
            Self::At(address) => Some(address),
        }
    }

    /// Returns whether connections are accepted.
    pub const fn is_on(self) -> bool {
        matches!(self, Self::At(_))
    }

    /// Returns whether one process cannot bind both at the same time.
    pub fn clashes_with(self, other: Self) -> bool {
        let (Self::At(a), Self::At(b)) = (self, other) else { return false };
        let same_ip = a.ip() == b.ip() || a.ip().is_unspecified() || b.ip().is_unspecified();
        a.port() != 0 && a.port() == b.port() && same_ip
    }
}

impl FromStr for Listen {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        match text.trim() {
            "off" => Ok(Self::Off),
            text => text.parse().map(Self::At).map_err(|_| InvalidAddress::Listen),
        }
    }
}

impl fmt::Display for Listen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Off => f.write_str("off"),
            Self::At(address) => address.fmt(f),
        }
    }
}

impl Text for Listen {
    const EXPECTED: &'static str = "an address or \"off\", such as \"127.0.0.1:6379\"";
}

serde_as_text!(Listen);

/// A host, by name or by address, and a port: the target of a link.
///
/// Written `"gateway.eu-west.example:7203"`, `"10.0.0.7:7203"` or `"[fd00::7]:7203"`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PeerAddress {
    host: String,
    port: u16,
}

impl PeerAddress {
    /// The maximum length of a host name in bytes (RFC 1035).
    pub const MAX_HOST_LEN: usize = 253;

    /// Creates an address, or returns `None` if the port is 0.
    pub fn new(host: String, port: u16) -> Option<Self> {
        (port != 0).then_some(Self { host, port })
    }

    /// Returns the host: a name or an address. An IPv6 address has no brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port, which is never 0.
    pub const fn port(&self) -> u16 {
        self.port
    }
}

impl FromStr for PeerAddress {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let text = text.trim();
        if let Ok(address) = text.parse::<SocketAddr>() {
            return match address.port() {
                0 => Err(InvalidAddress::Peer),
                port => Ok(Self { host: address.ip().to_string(), port }),
            };
        }
        let (host, port) = text.rsplit_once(':').ok_or(InvalidAddress::Peer)?;
        let port = port.parse().ok().filter(|port| *port != 0).ok_or(InvalidAddress::Peer)?;
        let host = name(host).ok_or(InvalidAddress::Peer)?;
        Ok(Self { host, port })
    }
}

impl fmt::Display for PeerAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Only an IPv6 address contains a colon.
        if self.host.contains(':') {
            write!(f, "[{}]:{}", self.host, self.port)
        } else {
            write!(f, "{}:{}", self.host, self.port)
        }
    }
}

impl Text for PeerAddress {
    const EXPECTED: &'static str = "a host and port, such as \"gateway.eu-west.example:7203\"";
}

serde_as_text!(PeerAddress);

/// The address that other processes and clients use to reach this process: a host by name or by address, and a port if
/// it differs from the local one.
///
/// Written `"node-1.eu-west.example"`, `"10.0.0.7:7001"`, `"fd00::7"` or `"[fd00::7]:7001"`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Announced {
    host: String,
    port: Option<u16>,
}

impl Announced {
    /// Returns the host: a name or an address. An IPv6 address has no brackets.
    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the port, which is never 0, or `None` if it is the local one.
    pub const fn port(&self) -> Option<u16> {
        self.port
    }
}

impl FromStr for Announced {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let text = text.trim();
        let (host, port) = match text.parse::<PeerAddress>() {
            Ok(PeerAddress { host, port }) => (host, Some(port)),
            Err(_) => (text.to_owned(), None),
        };
        let host = match host.parse::<IpAddr>() {
            // An unspecified address is valid for listening, but nothing can connect to it.
            Ok(address) if address.is_unspecified() => None,
            Ok(address) => Some(address.to_string()),
            Err(_) => name(&host),
        };
        host.map(|host| Self { host, port }).ok_or(InvalidAddress::Announced)
    }
}

impl fmt::Display for Announced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.port {
            Some(port) => PeerAddress { host: self.host.clone(), port }.fmt(f),
            None => f.write_str(&self.host),
        }
    }
}

impl Text for Announced {
    const EXPECTED: &'static str = "a host, and a port if it is mapped, such as \"node-1.eu-west.example\"";
}

serde_as_text!(Announced);

/// Returns the host name in its stored form, if `text` is one.
fn name(text: &str) -> Option<String> {
    let in_name = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_');
    let is_name = !text.is_empty() && text.len() <= PeerAddress::MAX_HOST_LEN && text.bytes().all(in_name);
    is_name.then(|| text.to_ascii_lowercase())
}

/// Text that is not a valid address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAddress {
    /// Not an address to listen on.
    #[error("not an address to listen on: write an IP address and a port, such as \"127.0.0.1:6379\", or \"off\"")]
    Listen,
    /// Not an address to dial.
    #[error("not an address to dial: write a host and a port, such as \"gateway.eu-west.example:7203\"")]
    Peer,
    /// Not an address to announce.
    #[error(
        "not an address to announce: write a name or an IP address, such as \"node-1.eu-west.example\", and a port \
         only if it is mapped, such as \"203.0.113.7:7001\""
    )]
    Announced,
}

#[cfg(test)]
mod tests {
    use super::{Announced, Listen, PeerAddress};

    #[test]
    fn peer_address_takes_names_and_both_families() {
        for (text, host) in
            [("eu-west.example:7203", "eu-west.example"), ("10.0.0.7:1", "10.0.0.7"), ("[fd00::7]:7203", "fd00::7")]
        {
            let address: PeerAddress = text.parse().unwrap();
            assert_eq!((address.host(), address.to_string().as_str()), (host, text));
        }
        for text in ["", "host", ":1", "host:0", "host:65536", "10.0.0.7:0", "a b:1", "fd00::7:1", "http://x:1"] {
            assert!(text.parse::<PeerAddress>().is_err(), "{text}");
        }
    }

    #[test]
    fn announced_is_a_host_that_can_be_reached_with_or_without_a_port() {
        for (text, host, port) in [
            ("node-1.eu-west.example", "node-1.eu-west.example", None),
            ("10.0.0.7", "10.0.0.7", None),
            ("fd00::7", "fd00::7", None),
            ("node-1:7001", "node-1", Some(7001)),
            ("10.0.0.7:1", "10.0.0.7", Some(1)),
            ("[fd00::7]:7001", "fd00::7", Some(7001)),
        ] {
            let announced: Announced = text.parse().unwrap();
            assert_eq!((announced.host(), announced.port(), announced.to_string().as_str()), (host, port, text));
        }
        for text in
            ["", "host:0", "host:65536", "0.0.0.0", "0.0.0.0:1", "::", "[::]:1", "[fd00::7]", "a b", "10.0.0.7:"]
        {
            assert!(text.parse::<Announced>().is_err(), "{text}");
        }
    }

    #[test]
    fn listening_on_all_addresses_clashes_with_each_of_them() {
        let listen = |text: &str| text.parse::<Listen>().unwrap();
        assert!(listen("0.0.0.0:1").clashes_with(listen("127.0.0.1:1")));
        assert!(!listen("127.0.0.2:1").clashes_with(listen("127.0.0.1:1")));
        assert!(!listen("127.0.0.1:0").clashes_with(listen("127.0.0.1:0")));
        assert!(!listen("off").clashes_with(listen("off")));
        assert!("localhost:1".parse::<Listen>().is_err());
    }
}

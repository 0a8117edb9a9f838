//! Connects a gateway to a peer: over TCP and TLS, to any of the peer's gateways. The addresses are tried in
//! turn, starting with a random one. A slow attempt goes on while the next one begins: the peer may be far away, or
//! that gateway may be down.

use std::{io, sync::Arc};

use rustls::pki_types::InvalidDnsNameError;
use tokio::{
    net::TcpStream,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_rustls::{TlsConnector, client::TlsStream};

use crate::{
    limits::{DIAL_MAX, DIAL_STAGGER},
    options::Peer,
    outgoing::Connect,
    region::entropy,
    tls::{self, Credentials},
};

/// Connects to a peer; see the module documentation.
pub(crate) struct Dial {
    pub(crate) peer: Peer,
    pub(crate) credentials: Arc<Credentials>,
}

/// Why a peer cannot be reached.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("the peer has no address")]
    NoAddress,
    #[error("cannot connect in time")]
    Timeout,
    #[error("cannot connect: {}", crate::words::plain(.0))]
    Connect(io::Error),
    #[error("the region's name is not a valid DNS label: {0}")]
    Name(#[from] InvalidDnsNameError),
    #[error(transparent)]
    Broken(tls::Broken),
}

impl Connect for Dial {
    type Stream = TlsStream<TcpStream>;
    type Error = DialError;

    async fn connect(&self) -> Result<Self::Stream, DialError> {
        dial(&self.peer, &self.credentials, |_, _| {}).await.map(|(stream, _)| stream)
    }
}

/// Connects to any gateway of a peer. Returns the connection and its address. Calls `failed` for each address that
/// cannot be reached.
pub(crate) async fn dial(
    peer: &Peer,
    credentials: &Credentials,
    mut failed: impl FnMut(&str, &DialError),
) -> Result<(TlsStream<TcpStream>, String), DialError> {
    let (mut addresses, mut attempts, mut last) = (turns(&peer.addrs, entropy()), JoinSet::new(), DialError::NoAddress);
    loop {
        if let Some(address) = addresses.next() {
            let (region, address, connector) = (peer.name.clone(), address.to_owned(), credentials.client().into());
            attempts.spawn(async move { (dial_one(&region, &address, connector).await, address) });
        }
        tokio::select! {
            ended = attempts.join_next() => match ended {
                Some(Ok((Ok(stream), address))) => return Ok((stream, address)),
                Some(Ok((Err(error), address))) => {
                    failed(&address, &error);
                    last = error;
                }
                Some(Err(panic)) => last = DialError::Connect(io::Error::other(panic)),
                None => return Err(last),
            },
            () = sleep(DIAL_STAGGER) => {}
        }
    }
}

/// Connects to one gateway of a region.
async fn dial_one(region: &str, address: &str, connector: TlsConnector) -> Result<TlsStream<TcpStream>, DialError> {
    let name = tls::server_name(region)?;
    let attempt = async {
        let stream = TcpStream::connect(address).await.map_err(DialError::Connect)?;
        stream.set_nodelay(true).map_err(DialError::Connect)?;
        connector.connect(name, stream).await.map_err(|error| DialError::Broken(error.into()))
    };
    timeout(DIAL_MAX, attempt).await.unwrap_or(Err(DialError::Timeout))
}

/// Returns each address once, starting with a random one.
fn turns(addresses: &[String], entropy: u64) -> impl Iterator<Item = &str> {
    let first = entropy.checked_rem(addresses.len() as u64).unwrap_or_default() as usize;
    let (before, after) = addresses.split_at(first);
    after.iter().chain(before).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use super::turns;

    #[test]
    fn every_address_is_tried_and_any_can_be_first() {
        let addresses = ["a", "b", "c"].map(str::to_owned);
        for (entropy, expected) in [(0, "abc"), (1, "bca"), (2, "cab"), (3, "abc"), (u64::MAX, "abc")] {
            assert_eq!(turns(&addresses, entropy).collect::<String>(), expected);
        }
        assert_eq!(turns(&[], 7).count(), 0);
    }
}

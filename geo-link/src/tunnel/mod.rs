//! Tunnels: the sending half of a gateway that is a separate process.
//!
//! # Purpose
//! Each primary of a cluster sends its own writes to every other region, because decisions about sending and conflating
//! belong where the log is. But primaries may have no network route to other regions, and the region's private key
//! should not be on every node. A gateway has both. A primary connects to a gateway and names the target region in its
//! first frame ([`greeting`]). The gateway connects to one of that region's gateways over TLS, with the region's
//! certificate. After that it forwards bytes in both directions, unchanged. Only the two ends speak the protocol of
//! links.
//!
//! # Guarantees
//! - **A gateway stores nothing.** A stream has two buffers of
//!   [`TUNNEL_BUFFER_BYTES`](crate::limits::TUNNEL_BUFFER_BYTES); when they are full, the faster side waits. Gateways
//!   acknowledge nothing, so the loss of a gateway costs only time.
//! - **The two halves of a stream end together.** When one side has ended, the data that it sent is delivered, and the
//!   other side is closed; that side has [`FAREWELL`](crate::limits::FAREWELL) to send its last message.
//! - **Dead streams are detected.** Links are never silent: at least a heartbeat flows in each direction. If nothing
//!   was transferred on a stream for [`TUNNEL_SILENCE_MAX`](crate::limits::TUNNEL_SILENCE_MAX), its ends are gone, and
//!   it is closed. The ends themselves notice failures sooner.
//! - **Streams do not harm one another.** Each is served by its own future, and there are at most [`TUNNELS_MAX`].
//!
//! # Modules
//! `greeting` contains the first messages of the two ends, `reach` connects to a peer, and `carry` forwards bytes. This
//! module decides which primaries are admitted, and tracks their streams.
//!
//! The gateway deliberately does not inspect the forwarded data. A gateway that understood links would have to be
//! upgraded together with them.

mod carry;
pub mod greeting;
mod reach;
mod status;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use metrics::counter;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite},
    sync::Semaphore,
    time::Instant,
};
use tokio_util::sync::CancellationToken;

use self::{
    carry::{Carried, Ended},
    greeting::{GreetingReply, Wanted},
    reach::PeerRoute,
};
pub use self::{
    greeting::TunnelRefusal,
    status::{StreamStatus, TunnelPeerStatus, TunnelsStatus},
};
use crate::{
    Peer, TlsMaterial,
    limits::TUNNELS_MAX,
    names,
    peers::{Entry, Peers, end_with},
    tls::{Broken, Credentials, LINK, TlsError},
};

/// The protocol name of tunnels in the TLS handshake. It is that of links, since links run through tunnels.
pub const PROTOCOL: &[u8] = LINK;

/// The options of tunnels.
#[derive(Clone, Debug)]
pub struct TunnelOptions {
    /// The name of the local region.
    pub region: String,
    /// The regions that tunnels lead to.
    pub peers: Vec<Peer>,
    /// The region's certificate for links; `None` disables tunnels.
    pub tls: Option<TlsMaterial>,
}

/// All tunnels of a gateway; see the module documentation.
#[derive(Debug)]
pub struct Tunnels {
    /// `None` disables tunnels.
    credentials: Option<Credentials>,
    ways: Peers<PeerRoute>,
    room: Semaphore,
    next: AtomicU64,
    streams: Mutex<BTreeMap<u64, Arc<TunnelStream>>>,
}

/// An open stream.
#[derive(Debug)]
struct TunnelStream {
    from: String,
    to: String,
    address: String,
    since: Instant,
    carried: Carried,
}

impl Tunnels {
    /// Creates the tunnels, without any stream. Install the metrics recorder first; otherwise nothing is measured.
    ///
    /// # Errors
    /// [`TlsError`]: the certificates cannot be used.
    pub fn new(options: &TunnelOptions) -> Result<Self, TlsError> {
        Ok(Self {
            credentials: options
                .tls
                .as_ref()
                .map(|material| Credentials::new(&options.region, PROTOCOL, material))
                .transpose()?,
            ways: Peers::new(&options.peers, PeerRoute::new),
            room: Semaphore::new(TUNNELS_MAX),
            next: AtomicU64::new(0),
            streams: Mutex::default(),
        })
    }

    /// Sets the regions that tunnels lead to. Streams to other regions end.
    pub fn set_peers(&self, peers: &[Peer]) {
        self.ways.set(peers, PeerRoute::new);
    }

    /// Replaces the certificates for new connections. Open streams stay open.
    ///
    /// # Errors
    /// [`TlsError`]; the previous certificates remain in use.
    pub fn reload_tls(&self, material: &TlsMaterial) -> Result<(), TlsError> {
        self.credentials.as_ref().map_or(Ok(()), |credentials| credentials.reload(material))
    }

    /// Serves a connected primary, whose first frame is `first`, until its stream ends or `shutdown` is cancelled.
    pub async fn serve<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        first: &[u8],
        mut primary: S,
        shutdown: &CancellationToken,
    ) {
        let Err(refusal) = self.admit(first, &mut primary, shutdown).await else { return };
        counter!(names::TUNNEL_REFUSED_TOTAL, "reason" => refusal.reason()).increment(1);
        tracing::debug!(%refusal, "refused a primary");
        // The primary may have disconnected; that is no error.
        let _ = greeting::answer(&mut primary, &GreetingReply::Refused(refusal)).await;
    }

    /// Returns the open streams and the state of the routes to peers.
    pub fn status(&self) -> TunnelsStatus {
        TunnelsStatus {
            peers: self.ways.all().iter().map(|way| way.status()).collect(),
            streams: self.streams().values().map(|stream| stream.status()).collect(),
        }
    }

    /// Admits a primary and forwards its stream until that ends. Returns an error if the stream cannot start.
    async fn admit<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        first: &[u8],
        primary: &mut S,
        shutdown: &CancellationToken,
    ) -> Result<(), TunnelRefusal> {
        let wanted = Wanted::read(first)?;
        let way = self.ways.of(wanted.to).zip(self.credentials.as_ref());
        let (way, credentials) = way.ok_or(TunnelRefusal::UnknownRegion)?;
        let ending = shutdown.child_token();
        let _room = self.room.try_acquire().map_err(|_| TunnelRefusal::Full)?;
        let (peer, address) = tokio::select! {
            reached = way.reach(credentials) => reached?,
            // The primary sends nothing before it gets an answer, unless it disconnects.
            said = primary.read_u8() => return said.map_or(Ok(()), |_| Err(TunnelRefusal::Malformed)),
            () = shutdown.cancelled() => return Err(TunnelRefusal::Stopping),
        };
        if greeting::answer(primary, &GreetingReply::Connected).await.is_err() {
            return Ok(());
        }
        let stream = Arc::new(TunnelStream {
            from: wanted.from,
            to: way.peer.name.clone(),
            address,
            since: Instant::now(),
            carried: Carried::new(&way.metrics),
        });
        let _open = self.open(stream.clone(), &way);
        tracing::info!(from = stream.from, to = stream.to, address = stream.address, "stream opened");
        let ended = tokio::select! {
            ended = carry::carry(primary, peer, &stream.carried, &ending) => ended,
            never = way.clear_error_when_heard(&stream.carried) => match never {},
            never = end_with(way.gone(), &ending) => match never {},
        };
        tracing::info!(from = stream.from, to = stream.to, reason = %ended, "stream ended");
        if let Ended::Broken(error @ (Broken::Certificate(_) | Broken::Tls(_))) = ended
            && stream.carried.in_bytes() == 0
        {
            // With TLS 1.3 the dialling end learns only at this point that its certificate was refused.
            way.failed(&format!("{}: {error}", stream.address));
        }
        Ok(())
    }

    /// Registers an open stream until the returned guard is dropped.
    fn open<'a>(&'a self, stream: Arc<TunnelStream>, way: &'a PeerRoute) -> Open<'a> {
        let number = self.next.fetch_add(1, Relaxed);
        way.opened();
        self.streams().insert(number, stream);
        Open { tunnels: self, way, number }
    }

    fn streams(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<TunnelStream>>> {
        self.streams.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TunnelStream {
    fn status(&self) -> StreamStatus {
        StreamStatus {
            from: self.from.clone(),
            to: self.to.clone(),
            addr: self.address.clone(),
            seconds: self.since.elapsed().as_secs_f64(),
            out_bytes: self.carried.out_bytes(),
            in_bytes: self.carried.in_bytes(),
        }
    }
}

/// Removes a stream from the table when dropped.
struct Open<'a> {
    tunnels: &'a Tunnels,
    way: &'a PeerRoute,
    number: u64,
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.tunnels.streams().remove(&self.number);
        self.way.closed();
    }
}

//! The port for clients that ask a Sentinel for their server.
//!
//! No Sentinel process runs. Each node answers from its map, so all nodes name the same server: the proxy port of the
//! primary that owns the first slot. A client that misses a change still works, since every proxy port takes writes.
//! The port serves no key, so it is separate from the workers and needs no login unless that is configured.

mod dialogue;

use std::{
    io,
    net::IpAddr,
    os::fd::AsRawFd as _,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use node_cluster::{Health, NodeId};
use node_protocol::{
    resp::{Limits, Parsed, Parser},
    slot::SlotRange,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::TcpListener,
    sync::watch,
    task::JoinSet,
    time::{MissedTickBehavior, interval, timeout},
};

use self::dialogue::{Dialogue, Place, View};
use super::{
    acceptor::{Port, accept},
    tls::Handshakes,
};
use crate::{
    limits::{HANDSHAKE_MAX, SENTINEL_CHECK_INTERVAL, SENTINEL_REQUEST_BYTES_MAX, STALL_MAX},
    machine::process::is_reserved,
    server::Server,
};

/// Serves the port. It has as many clients as `maxclients` allows, beside those of the workers.
pub(super) async fn serve(server: Arc<Server>, Port { listener, tls }: Port) -> io::Result<()> {
    let (listener, views) = (TcpListener::from_std(listener)?, watch::Sender::new(view_of(&server)));
    let (mut clients, mut checks) = (JoinSet::new(), interval(SENTINEL_CHECK_INTERVAL));
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let refresh = || {
        let next = view_of(&server);
        views.send_if_modified(|view| std::mem::replace(view, next) != *view);
    };
    loop {
        tokio::select! {
            (stream, _) = accept(&listener) => {
                let is_full = clients.len() >= server.parameters.max_clients.load(Relaxed) as usize;
                if is_full || is_reserved(stream.as_raw_fd(), server.file_limit) {
                    continue;
                }
                refresh();
                let (server, views, tls) = (server.clone(), views.subscribe(), tls.as_deref().map(Handshakes::acceptor));
                clients.spawn(async move {
                    let local = stream.local_addr()?.ip();
                    match tls {
                        Some(tls) => converse(&server, timeout(HANDSHAKE_MAX, tls.accept(stream)).await??, local, views).await,
                        None => converse(&server, stream, local, views).await,
                    }
                });
            }
            Some(_) = clients.join_next() => {}
            _ = checks.tick(), if !clients.is_empty() => refresh(),
        }
    }
}

async fn converse(
    server: &Server,
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    local: IpAddr,
    mut views: watch::Receiver<View>,
) -> io::Result<()> {
    let mut dialogue = Dialogue::new(&server.config.sentinel, local.to_canonical().to_string(), views.borrow().clone());
    let verify = |name: &[u8], password: &[u8]| server.users.verify(name, password).is_some();
    let (mut parser, mut input) = (Parser::new(), Vec::new());
    while !dialogue.is_over() && input.len() <= SENTINEL_REQUEST_BYTES_MAX {
        let mut output = Vec::new();
        tokio::select! {
            Ok(()) = views.changed() => dialogue.handle_view(views.borrow_and_update().clone(), &mut output),
            read = stream.read_buf(&mut input) => if read? == 0 { break },
        }
        while !dialogue.is_over() {
            match parser.parse(&input, &Limits::DEFAULT).map_err(io::Error::other)? {
                Parsed::Request { args, consumed } => {
                    dialogue.handle_request(args, verify, &mut output);
                    input.drain(..consumed);
                }
                Parsed::Incomplete { consumed, .. } => {
                    input.drain(..consumed);
                    break;
                }
            }
        }
        timeout(STALL_MAX, async { stream.write_all(&output).await.and(stream.flush().await) }).await??;
    }
    Ok(())
}

fn view_of(server: &Server) -> View {
    let (cluster, map) = (&server.cluster, server.cluster.map());
    let place = |id: NodeId, port: u16| {
        let announced = server.config.cluster.announce.as_ref().map(|announced| announced.host());
        let host = if cluster.is_enabled { &map.node(id)?.addresses.host } else { announced.unwrap_or_default() };
        (port != 0).then(|| Place { id: id.to_string(), host: host.to_owned(), port })
    };
    let proxy = |id| {
        let profile = server.profile_of(id);
        place(id, if server.config.sentinel.tls { profile.tls_proxy_port } else { profile.proxy_port })
    };
    let up = || map.nodes().filter(|(_, node)| node.health == Health::Up).map(|(id, _)| id);
    let owner = map.owner(SlotRange::ALL.first).and_then(|shard| map.shard(shard));
    let others = up().filter(|id| *id != cluster.me);
    View {
        me: cluster.me.to_string(),
        // The primary may have failed for good, or be of an older version.
        primary: up().filter(|id| owner.is_some_and(|shard| shard.primary == *id)).chain(up()).find_map(proxy),
        epoch: owner.map_or(0, |shard| shard.since.0),
        sentinels: others.filter_map(|id| place(id, server.profile_of(id).sentinel_port)).collect(),
    }
}

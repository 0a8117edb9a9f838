//! Tests of sockets on a real ring. They skip where the system has none.

use std::{net, rc::Rc, sync::Arc, time::Duration};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use socket2::SockRef;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    runtime::{Builder, LocalOptions},
    task::{JoinSet, spawn_local, yield_now},
    time::timeout,
};

use super::{Output, Ring, Socket};
use crate::{
    limits::{RING_BUFFER_BYTES, RING_BUFFERS, RING_BUSY_FROM, RING_CALM_CALLS},
    parts::clients,
    serving::{
        connection::Connection,
        socket::ClientSocket,
        testing::{Client, lone_worker},
    },
};

/// Runs a test, and waits until the ring has closed all its sockets.
fn with_ring(test: impl AsyncFnOnce(&Rc<Ring>)) {
    Builder::new_current_thread().enable_all().build_local(LocalOptions::default()).unwrap().block_on(async {
        let ring = match Ring::new() {
            Ok(ring) => ring,
            Err(error) => return eprintln!("SKIPPED: no io_uring: {error}"),
        };
        spawn_local(ring.clone().drive());
        let all = async {
            test(&ring).await;
            while !ring.shared.borrow().sockets.is_empty() {
                yield_now().await;
            }
        };
        timeout(Duration::from_secs(120), all).await.unwrap();
    });
}

/// Returns a socket that is soon full, and its client.
fn pair(ring: &Rc<Ring>) -> (Socket, TcpStream) {
    thread_local!(static OWNER: Arc<clients::Client> = Client::of(&lone_worker()).session.client);
    let (socket, client) = connected();
    (ring.clone().attach(socket, OWNER.with(Arc::clone)), client)
}

fn connected() -> (net::TcpStream, TcpStream) {
    let listener = net::TcpListener::bind("127.0.0.1:0").unwrap();
    let client = net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (socket, _) = listener.accept().unwrap();
    SockRef::from(&socket).set_send_buffer_size(RING_BUFFER_BYTES).unwrap();
    for stream in [&socket, &client] {
        stream.set_nonblocking(true).unwrap();
        stream.set_nodelay(true).unwrap();
    }
    (socket, TcpStream::from_std(client).unwrap())
}

#[test]
fn more_sockets_than_buffers_echo_pieces_of_all_sizes_in_order() {
    let size =
        |random: &mut StdRng| random.random_range(1..=4 * RING_BUFFER_BYTES).div_ceil(random.random_range(1..20));
    with_ring(async |ring| {
        let mut tasks = JoinSet::new();
        for seed in 0..3 * u64::from(RING_BUFFERS) {
            let ((mut socket, mut client), mut random) = (pair(ring), StdRng::seed_from_u64(seed));
            let pieces: Vec<_> = (0..40).map(|_| vec![random.random::<u8>(); size(&mut random)]).collect();
            tasks.spawn_local(async move {
                let mut buffer = vec![0; 4 * RING_BUFFER_BYTES];
                while let count @ 1.. = socket.read(&mut buffer[..size(&mut random)]).await.unwrap() {
                    socket.write_all(&buffer[..count]).await.unwrap();
                }
                socket.shutdown().await.unwrap();
            });
            tasks.spawn_local(async move {
                let ((mut reader, mut writer), mut echo) = (client.split(), Vec::new());
                let send = async {
                    for piece in &pieces {
                        writer.write_all(piece).await?;
                        yield_now().await;
                    }
                    writer.shutdown().await
                };
                tokio::try_join!(send, reader.read_to_end(&mut echo)).unwrap();
                assert!(echo == pieces.concat(), "seed {seed}");
            });
        }
        tasks.join_all().await;
    });
}

/// Writes short pieces until the ring holds one that the socket does not take. Returns all of them.
async fn fill(socket: &mut Socket) -> Vec<u8> {
    let mut sent = Vec::new();
    while socket.ring.shared.borrow().sockets[socket.number].output == Output::Free {
        let piece = [sent.len() as u8; 5_001];
        socket.write_all(&piece).await.unwrap();
        sent.extend(piece);
        yield_now().await;
    }
    sent
}

#[test]
fn accepted_bytes_reach_a_slow_client_while_the_connection_does_something_else() {
    with_ring(async |ring| {
        let (mut socket, mut client) = pair(ring);
        let sent = fill(&mut socket).await;
        let mut received = vec![0; sent.len()];
        client.read_exact(&mut received).await.unwrap();
        assert!(received == sent);
    });
}

#[test]
fn bytes_for_a_full_socket_count_as_buffers_of_its_client() {
    with_ring(async |ring| {
        let (mut socket, mut client) = pair(ring);
        let held = || ring.shared.borrow().sockets[0].client.buffer_bytes();
        let mut sent = fill(&mut socket).await;
        yield_now().await;
        let unsent = ring.shared.borrow().sockets[0].unsent.len();
        assert!(unsent > 0 && held() >= unsent);
        client.read_exact(&mut sent).await.unwrap();
        assert_eq!(held(), 0);
    });
}

#[test]
fn socket_that_waits_for_bytes_and_for_room_is_closed_when_dropped() {
    with_ring(async |ring| {
        let (mut socket, mut client) = pair(ring);
        assert!(timeout(Duration::from_millis(1), socket.read_u8()).await.is_err());
        let (sent, mut received) = (fill(&mut socket).await, Vec::new());
        drop(socket);
        client.read_to_end(&mut received).await.unwrap();
        assert!(sent.starts_with(&received));
    });
}

#[test]
fn write_to_a_full_socket_fails_when_its_client_has_gone() {
    with_ring(async |ring| {
        let (mut socket, client) = pair(ring);
        let sent = fill(&mut socket).await;
        drop(client);
        assert!(socket.write_all(&sent).await.is_err());
    });
}

#[test]
fn connections_move_to_the_ring_under_load_and_back_after_it() {
    with_ring(async |ring| {
        let worker = Rc::new(lone_worker());
        worker.ring.get_or_init(|| ring.clone());
        let connect = |_| {
            let (socket, client) = connected();
            let stream = ClientSocket::Plain(TcpStream::from_std(socket).unwrap());
            spawn_local(Connection::new(stream, Client::of(&worker).session).serve(worker.clone()));
            client
        };
        let mut clients: Vec<_> = (0..3 * RING_BUSY_FROM).map(connect).collect();
        let ask = async |clients: &mut [TcpStream], rounds: u32| {
            for round in 0..rounds {
                let reply = |place: usize| format!("$8\r\n{round:04}{place:04}\r\n");
                for (place, client) in clients.iter_mut().enumerate() {
                    client.write_all(format!("*2\r\n$4\r\nECHO\r\n{}", reply(place)).as_bytes()).await.unwrap();
                }
                for (place, client) in clients.iter_mut().enumerate() {
                    let mut read = [0; 14];
                    client.read_exact(&mut read).await.unwrap();
                    assert_eq!(read, reply(place).as_bytes());
                }
            }
            ring.shared.borrow().sockets.len()
        };
        assert_eq!(ask(&mut clients[..1], 10).await, 0);
        for _ in 0..3 {
            assert_eq!(ask(&mut clients, 10).await, clients.len());
            assert_eq!(ask(&mut clients[..1], 2 * RING_CALM_CALLS).await, clients.len() - 1);
        }
    });
}

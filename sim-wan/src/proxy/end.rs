//! One end of a connection, between a real socket and the two lines.
//!
//! The ends of the client and of the target differ only in the handshake. The kernel accepts the client before the
//! proxy knows of it, so the client's `connect` returns at once. But the proxy reads no data before the handshake has
//! crossed the lines. So apart from that the client sees the same timing as over a real WAN:
//!
//! ```text
//! client      client's end                                        target's end      target
//!   | connect     |                                                     |              |
//!   |------------>| Open -------------------- line there -------------> |   connect    |
//!   |             |                                                     |------------->|
//!   |             | <--------------------- line back ---------- Accept  |              |
//!   |  (reading)  | Ready, Data… ------------------------------------>  | (reading)    |
//! ```
//!
//! After that an end reads and writes concurrently, until both directions have ended or the connection fails. An end of
//! stream and a reset share the queue with the data, so data that was sent before them arrives before them.

use std::io;

use bytes::{BufMut, Bytes, BytesMut};
use tokio::{
    io::AsyncWriteExt,
    net::{
        TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
};

use super::{
    hub::{Connection, Gone, Inbox, Packet},
    socket::Socket,
};
use crate::{
    limits::{READ_BLOCK, READ_ROOM_MIN},
    model::{Direction, Frame},
    topology::Target,
};

/// One end of a connection.
pub(super) struct End<'a> {
    connection: &'a Connection,
    /// The direction of the data that is read from this end's socket.
    out: Direction,
    inbox: Inbox,
}

/// The reason why an end stops before both directions have ended. Its socket is then reset.
#[derive(Debug)]
enum Broken {
    /// The socket of this end failed. The other end has to be told.
    Here,
    /// The whole connection or the other end failed.
    There,
}

impl From<Gone> for Broken {
    fn from(Gone: Gone) -> Self {
        Self::There
    }
}

impl<'a> End<'a> {
    pub(super) fn new(connection: &'a Connection, out: Direction, inbox: Inbox) -> Self {
        Self { connection, out, inbox }
    }

    /// Runs the client's end: sends `Open`, and passes data once the other side has accepted.
    pub(super) async fn run_client(mut self, client: Socket) {
        // If the send is refused, the connection is gone, and no answer arrives either.
        let _ = self.connection.send(self.out, Frame::Open).await;
        if let Some(Frame::Accept) = self.receive().await {
            let _ = self.connection.send(self.out, Frame::Ready).await;
            self.talk(client).await;
        }
    }

    /// Runs the target's end: dials after `Open`, answers, and passes data once `Ready` has arrived.
    pub(super) async fn run_target(mut self, target: &Target) {
        let Some(Frame::Open) = self.receive().await else { return };
        let socket = match TcpStream::connect(target.as_str()).await.and_then(Socket::new) {
            Ok(socket) => socket,
            Err(error) => {
                tracing::debug!(connection = %self.connection.id(), address = %target, %error, "target unreachable");
                let _ = self.connection.send(self.out, Frame::Reset).await;
                return;
            }
        };
        let _ = self.connection.send(self.out, Frame::Accept).await;
        if let Some(Frame::Ready) = self.receive().await {
            self.talk(socket).await;
        }
    }

    /// Receives the next packet of the handshake.
    async fn receive(&mut self) -> Option<Packet> {
        let packet = self.inbox.recv().await?;
        self.connection.release(self.out.reverse(), packet.size());
        Some(packet)
    }

    /// Transfers bytes in both directions until both have ended.
    async fn talk(mut self, mut socket: Socket) {
        let (reader, writer) = socket.stream().split();
        let outcome = tokio::try_join!(
            read_socket(self.connection, self.out, reader),
            write_socket(self.connection, self.out.reverse(), &mut self.inbox, writer),
        );
        match outcome {
            Ok(_) => socket.close(),
            Err(Broken::There) => {}
            Err(Broken::Here) => {
                drop(socket);
                let _ = self.connection.send(self.out, Frame::Reset).await;
            }
        }
    }
}

/// Copies from the socket into the line, no faster than the line accepts data.
async fn read_socket(connection: &Connection, way: Direction, mut reader: ReadHalf<'_>) -> Result<(), Broken> {
    let mut block = BytesMut::new();
    loop {
        let most = connection.room(way).await?;
        let Some(bytes) = read_chunk(&mut reader, &mut block, most).await? else { break };
        connection.send(way, Frame::Data(bytes)).await?;
    }
    connection.send(way, Frame::End).await?;
    Ok(())
}

/// Reads available data, up to `most` bytes, as a slice of `block`. Returns `None` at the end of the stream.
async fn read_chunk(reader: &mut ReadHalf<'_>, block: &mut BytesMut, most: usize) -> Result<Option<Bytes>, Broken> {
    loop {
        // Waits before allocating, so that an idle connection holds no block.
        reader.readable().await.map_err(|_| Broken::Here)?;
        if block.capacity() < READ_ROOM_MIN {
            *block = BytesMut::with_capacity(READ_BLOCK);
        }
        match reader.try_read_buf(&mut block.limit(most)) {
            Ok(0) => return Ok(None),
            Ok(_) => return Ok(Some(block.split().freeze())),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(_) => return Err(Broken::Here),
        }
    }
}

/// Copies from the line into the socket. Releases each packet once the kernel has taken it.
async fn write_socket(
    connection: &Connection,
    way: Direction,
    inbox: &mut Inbox,
    mut writer: WriteHalf<'_>,
) -> Result<(), Broken> {
    while let Some(packet) = inbox.recv().await {
        let size = packet.size();
        match packet {
            Frame::Data(bytes) => writer.write_all(&bytes).await.map_err(|_| Broken::Here)?,
            Frame::End => {
                writer.shutdown().await.map_err(|_| Broken::Here)?;
                connection.release(way, size);
                return Ok(());
            }
            Frame::Reset => return Err(Broken::There),
            // Each end sends its part of the handshake once, before anything else.
            Frame::Open | Frame::Accept | Frame::Ready => {}
        }
        connection.release(way, size);
    }
    Err(Broken::There)
}

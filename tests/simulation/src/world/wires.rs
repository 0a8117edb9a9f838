//! Connections between regions: from a primary, through a gateway of its region, to a gateway of another region.
//!
//! The gateway in between relays bytes without interpreting them, so it is only a place that can hang or end. Frames
//! that arrive while a gateway hangs wait in its sockets. Frames that a slow line does not accept yet wait at the
//! sender. Either end may close a connection; the other end learns of it when that message arrives, or by a timeout.

use std::{collections::VecDeque, time::Duration};

use sim_wan::model::{ConnectionId, Direction, Frame, Room, SendError};

use super::{EndId, Event, LOCAL, World};

/// How many chunks may wait in a socket before the sender stops writing.
const SOCKET_CHUNKS: usize = 4;
/// The pause before a line is checked again that waits for the other end.
const AGAIN: Duration = Duration::from_millis(10);

/// A connection, and its two ends.
#[derive(Debug)]
pub(super) struct Wire {
    pub(super) outgoing: Option<EndId>,
    pub(super) split: Option<EndId>,
    /// The gateway that relays the connection, and the one where it ends.
    pub(super) through: usize,
    pub(super) to: usize,
    /// What the line has not accepted yet, in each direction.
    sockets: [Socket; 2],
}

/// What waits at one end of a connection.
#[derive(Debug, Default)]
struct Socket {
    waiting: VecDeque<Frame<Vec<u8>>>,
    /// Whether a check is scheduled.
    is_due: bool,
}

impl Wire {
    /// Creates the connection of a stream, through one gateway to another.
    pub(super) fn new(end: EndId, through: usize, to: usize) -> Self {
        Self { outgoing: Some(end), split: None, through, to, sockets: Default::default() }
    }

    const fn socket(&mut self, way: Direction) -> &mut Socket {
        let [there, back] = &mut self.sockets;
        match way {
            Direction::There => there,
            Direction::Back => back,
        }
    }

    /// Returns whether the primary may write more.
    pub(super) fn has_room(&self) -> bool {
        self.sockets[0].waiting.len() < SOCKET_CHUNKS
    }
}

/// A frame that waits in the sockets of a gateway that hangs.
#[derive(Debug)]
pub(super) struct Held {
    connection: ConnectionId,
    way: Direction,
    frame: Frame<Vec<u8>>,
    /// Whether the frame has already crossed the network.
    has_crossed: bool,
}

impl World {
    /// Sends a frame from the primary or from the remote gateway.
    pub(super) fn send(&mut self, connection: ConnectionId, way: Direction, frame: Frame<Vec<u8>>) {
        let Some(wire) = self.wires.get(&connection) else { return };
        let gateway = wire.through;
        if way == Direction::There && self.gateways[gateway].is_stopped {
            return self.gateways[gateway].held.push(Held { connection, way, frame, has_crossed: false });
        }
        self.cross(connection, way, frame);
    }

    fn cross(&mut self, connection: ConnectionId, way: Direction, frame: Frame<Vec<u8>>) {
        let Some(wire) = self.wires.get_mut(&connection) else { return };
        let waiting = &mut wire.socket(way).waiting;
        if frame == Frame::Reset {
            waiting.clear();
        }
        waiting.push_back(frame);
        self.empty_socket(connection, way);
    }

    /// Sends what waits at one end of a connection, as far as the line accepts it.
    fn empty_socket(&mut self, connection: ConnectionId, way: Direction) {
        let Some(wire) = self.wires.get_mut(&connection) else { return };
        let socket = wire.socket(way);
        while let Some(frame) = socket.waiting.pop_front() {
            let size = frame.size();
            // Frames for a closed connection are dropped.
            if let Err(SendError::Full(frame)) = self.network.send(self.now, connection, way, size, frame) {
                socket.waiting.push_front(frame);
                break;
            }
        }
        if socket.waiting.is_empty() || socket.is_due {
            return;
        }
        socket.is_due = true;
        let at = match self.network.room(self.now, connection, way) {
            Room::At(at) => at,
            Room::Now(_) | Room::AfterRelease | Room::Closed => self.now + AGAIN,
        };
        self.at(at, Event::Socket(connection, way));
    }

    /// Continues to send what waits, when the line may accept more.
    pub(super) fn look_at_socket(&mut self, connection: ConnectionId, way: Direction) {
        let Some(wire) = self.wires.get_mut(&connection) else { return };
        wire.socket(way).is_due = false;
        let end = wire.outgoing.filter(|_| way == Direction::There);
        self.empty_socket(connection, way);
        end.into_iter().for_each(|end| self.wake_outgoing_at(end, self.now));
    }

    /// Delivers a frame that has crossed the network.
    pub(super) fn deliver(&mut self, connection: ConnectionId, way: Direction, frame: Frame<Vec<u8>>) {
        let Some(wire) = self.wires.get(&connection) else { return };
        let gateway = if way == Direction::There { wire.to } else { wire.through };
        if self.gateways[gateway].is_stopped {
            return self.gateways[gateway].held.push(Held { connection, way, frame, has_crossed: true });
        }
        match way {
            Direction::There => self.deliver_there(connection, frame),
            Direction::Back => self.deliver_back(connection, frame),
        }
    }

    /// Delivers what waited in the sockets of a gateway.
    pub(super) fn release(&mut self, gateway: usize) {
        for Held { connection, way, frame, has_crossed } in std::mem::take(&mut self.gateways[gateway].held) {
            if has_crossed {
                self.deliver(connection, way, frame);
            } else {
                self.cross(connection, way, frame);
            }
        }
    }

    fn deliver_there(&mut self, connection: ConnectionId, frame: Frame<Vec<u8>>) {
        match frame {
            Frame::Open => self.let_in(connection),
            Frame::Data(bytes) => {
                let again = self.echo(connection, &bytes);
                self.bytes_to_split(connection, &bytes);
                again.into_iter().for_each(|bytes| self.bytes_again_to_split(connection, &bytes));
            }
            Frame::End | Frame::Reset => {
                if let Some(split) = self.wires.get_mut(&connection).and_then(|wire| wire.split.take()) {
                    self.end_split(split);
                }
                self.forget_if_over(connection);
            }
            Frame::Accept | Frame::Ready => {}
        }
    }

    fn deliver_back(&mut self, connection: ConnectionId, frame: Frame<Vec<u8>>) {
        let Some(end) = self.wires.get(&connection).and_then(|wire| wire.outgoing) else { return };
        match frame {
            Frame::Accept => self.outgoing_connected(end),
            Frame::Data(bytes) => self.bytes_to_outgoing(end, &bytes),
            Frame::End | Frame::Reset => self.break_outgoing(end, connection),
            Frame::Open | Frame::Ready => {}
        }
    }

    /// Closes the end at the primary.
    pub(super) fn close_outgoing_end(&mut self, connection: ConnectionId) {
        let Some(wire) = self.wires.get_mut(&connection) else { return };
        wire.outgoing = None;
        self.send(connection, Direction::There, Frame::End);
        self.forget_if_over(connection);
    }

    /// Closes the end at the remote gateway.
    pub(super) fn close_split_end(&mut self, connection: ConnectionId) {
        let Some(wire) = self.wires.get_mut(&connection) else { return };
        wire.split = None;
        self.send(connection, Direction::Back, Frame::End);
        self.forget_if_over(connection);
    }

    fn forget_if_over(&mut self, connection: ConnectionId) {
        let is_over = |wire: &Wire| wire.outgoing.is_none() && wire.split.is_none();
        if self.wires.get(&connection).is_some_and(is_over) {
            self.wires.remove(&connection);
            self.network.close(connection);
        }
    }

    /// Handles a connection that the network has closed.
    pub(super) fn close_both(&mut self, connection: ConnectionId) {
        let Some(wire) = self.wires.remove(&connection) else { return };
        wire.outgoing.into_iter().for_each(|end| self.break_outgoing(end, connection));
        wire.split.into_iter().for_each(|split| self.end_split(split));
    }

    /// Ends all connections through and to a gateway that has ended, and tells the other ends.
    pub(super) fn break_wires_of(&mut self, gateway: usize) {
        let through: Vec<_> =
            self.wires.iter().filter(|(_, wire)| wire.through == gateway).map(|(id, _)| *id).collect();
        for connection in through {
            if let Some(end) = self.wires.get_mut(&connection).and_then(|wire| wire.outgoing.take()) {
                self.after(LOCAL, Event::Broken(end, connection));
            }
            self.cross(connection, Direction::There, Frame::Reset);
            self.forget_if_over(connection);
        }
        let to: Vec<_> = self.wires.iter().filter(|(_, wire)| wire.to == gateway).map(|(id, _)| *id).collect();
        for connection in to {
            if let Some(split) = self.wires.get_mut(&connection).and_then(|wire| wire.split.take()) {
                self.end_split(split);
            }
            self.cross(connection, Direction::Back, Frame::Reset);
            self.forget_if_over(connection);
        }
    }
}

//! Stands in for the ring on systems other than Linux.

use std::{io, rc::Rc, sync::Arc};

use crate::parts::clients::Client;

pub(super) type Socket = tokio::io::Empty;

pub(super) enum Ring {}

impl Ring {
    pub(super) fn new() -> io::Result<Rc<Self>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) const fn note_waiting(&self, _: usize) {
        match *self {}
    }

    pub(super) const fn is_busy(&self) -> bool {
        match *self {}
    }

    pub(super) fn attach(self: Rc<Self>, _: std::net::TcpStream, _: Arc<Client>) -> Socket {
        match *self {}
    }

    pub(super) async fn drive(self: Rc<Self>) -> io::Result<!> {
        match *self {}
    }
}

pub(super) const fn detach(_: &mut Socket) -> Option<std::net::TcpStream> {
    None
}

pub(super) const fn is_batched(_: &Socket, _: usize) -> bool {
    false
}

//! Lines: connections that carry requests to the home of their keys. PROTOCOL.md has the bytes.
//!
//! A line is dialled like a stream, but has its own connection, so it never waits behind replication. This crate only
//! tells the two apart, and brings a line to a node.

use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncWrite};

/// The first bytes of a line. To a version that knows no homes they are a greeting in protocol 32769, which it refuses.
pub const OPENING: [u8; 19] = [0, 0, 0, 15, 1, 0x99, 0xcd, 0x80, 1, 0xa0, 0xcd, 4, 0, 0, 0, 0xc2, 0, 0, 0x90];

/// The first byte in the frame of that refusal.
pub const REFUSAL: u8 = 3;

/// A connection of either kind, with or without TLS.
pub trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Duplex for S {}

/// Returns whether a connection begins as a line, and if so, consumes the opening. That is sent in one TLS record.
pub(crate) async fn is_opened(stream: &mut (impl AsyncBufRead + Unpin)) -> bool {
    let is_line = stream.fill_buf().await.is_ok_and(|first| first.starts_with(&OPENING));
    stream.consume(if is_line { OPENING.len() } else { 0 });
    is_line
}

#[cfg(test)]
mod tests {
    use geo_link_core::{
        link::check_version,
        stream::{Hello, Refusal},
    };

    use super::OPENING;

    #[test]
    fn opening_is_a_greeting_that_links_refuse() {
        assert!(matches!(check_version(&Hello::read(&OPENING[5..]).unwrap()), Err(Refusal::Version(_))));
    }
}

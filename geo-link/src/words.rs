//! Errors of sockets in words for operators. They appear in the status of a link and in the console.

use std::io::{Error, ErrorKind};

/// Says what has happened, without the numbers and web addresses of libraries.
pub(crate) fn plain(error: &Error) -> String {
    let words = match error.kind() {
        ErrorKind::ConnectionRefused => "nothing listens at the address",
        ErrorKind::UnexpectedEof | ErrorKind::WriteZero | ErrorKind::BrokenPipe => "the other end has closed it",
        ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted => "the other end or the network has reset it",
        ErrorKind::TimedOut => "the other end does not answer",
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable | ErrorKind::NetworkDown => "there is no route",
        _ => return error.to_string().split(" (os error").next().unwrap_or_default().to_owned(),
    };
    words.to_owned()
}

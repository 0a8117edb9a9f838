//! Ports for servers that a test starts, and whose address it has to know beforehand.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
};

/// Returns a loopback address without a listener. For a minute, Linux gives its port only to a socket that names it.
///
/// A port that was merely bound and released may go to the next outgoing connection, or to another test. This one is
/// left in `TIME_WAIT`, which does not hinder a server that sets `SO_REUSEADDR`.
///
/// # Errors
/// If the loopback has no free port.
pub fn free_address() -> io::Result<SocketAddr> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = listener.local_addr()?;
    let _client = TcpStream::connect(address)?;
    // The end that closes first is the one that waits.
    drop(listener.accept()?);
    Ok(address)
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, net::TcpListener};

    use super::free_address;

    #[test]
    fn reserved_port_goes_only_to_a_server_that_names_it() {
        let reserved: BTreeSet<_> = (0..50).map(|_| free_address().unwrap()).collect();
        assert_eq!(reserved.len(), 50);
        let any = || TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        assert!((0..5_000).all(|_| !reserved.contains(&any())));
        assert!(reserved.iter().all(|address| TcpListener::bind(address).is_ok()));
    }
}

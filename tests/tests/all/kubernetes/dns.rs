//! The DNS server of a test's network. The test and its containers resolve all names through it.

use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, UdpSocket},
    process::Command,
    sync::{Arc, Mutex},
    thread,
};

use anyhow::Result;
use meridian_tests::Network;

use super::succeed;

/// The addresses of each name.
pub(super) type Names = BTreeMap<String, Vec<Ipv4Addr>>;

/// The length of a message's header.
const HEADER: usize = 12;

/// Starts the server, which runs until the test's process ends. Returns the names that it knows.
pub(super) fn serve(network: &Network) -> Result<Arc<Mutex<Names>>> {
    let (socket, names) = (UdpSocket::bind((Network::OWN_ADDRESS, 53))?, Arc::<Mutex<Names>>::default());
    let file = network.dir().join("resolv.conf");
    fs::write(&file, format!("nameserver {}\n", Network::OWN_ADDRESS))?;
    // The test has a mount namespace of its own.
    succeed(Command::new("mount").arg("--bind").arg(file).arg("/etc/resolv.conf"))?;
    let known = names.clone();
    thread::spawn(move || {
        let mut query = [0; 512];
        while let Ok((length, from)) = socket.recv_from(&mut query) {
            if let Some(answer) = answer(&query[..length], &known.lock().expect("nothing panics with the lock")) {
                // The container may be gone.
                let _ = socket.send_to(&answer, from);
            }
        }
    });
    Ok(names)
}

/// Returns the answer to a query with one question (RFC 1035, section 4.1).
fn answer(query: &[u8], names: &Names) -> Option<Vec<u8>> {
    let (mut labels, mut at) = (Vec::new(), HEADER);
    while let length @ 1.. = usize::from(*query.get(at)?) {
        labels.push(str::from_utf8(query.get(at + 1..=at + length)?).ok()?);
        at += 1 + length;
    }
    let question = query.get(HEADER..at + 5)?;
    let known = names.get(&labels.join("."));
    let addresses = known.filter(|_| question.ends_with(&[0, 1, 0, 1])).map_or(&[][..], Vec::as_slice);
    let code = if known.is_some() { 0 } else { 3 };
    let mut answer = vec![query[0], query[1], 0x85, 0x80 | code, 0, 1, 0, addresses.len() as u8, 0, 0, 0, 0];
    answer.extend(question);
    for address in addresses {
        // The name of the question, type A, class IN, no time to live, four bytes.
        answer.extend([0xc0, HEADER as u8, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
        answer.extend(address.octets());
    }
    Some(answer)
}

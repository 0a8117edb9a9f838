//! Who may read what at the admin port: whoever could send the matching command as a client.

use std::{net::IpAddr, sync::atomic::Ordering::Relaxed};

use node_acl::{Event, Reason, Request};
use node_protocol::{command_table, database::Database, resp::ArgsBuf};

use super::KeyList;
use crate::server::Server;

/// What a request wants to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reading {
    /// Whether the region serves. Every user may know that.
    Availability,
    /// Metrics and status, as INFO shows them.
    Figures,
    /// The names of keys.
    Keys(KeyList),
}

/// Why a reader is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Denied {
    /// It has not logged in, or with a wrong name or password.
    #[error("this needs the name and password of a user")]
    Unknown,
    /// Its user has no password, so the log-in proves nothing.
    #[error("a user without a password can log in only from the machine of the node, at localhost")]
    NoPassword,
    /// Its user may not send the matching command.
    #[error("{0}")]
    NoPermission(String),
}

/// Checks that a reader at `address` has the name and password of a user who may read this. A wrong password is noted
/// in ACL LOG. `is_named_local` says that the request has no name for the node that a foreign web page could own.
///
/// # Errors
/// [`Denied`]
pub fn check(
    server: &Server,
    (address, is_named_local): (IpAddr, bool),
    name: &[u8],
    password: &[u8],
    reading: Reading,
) -> Result<(), Denied> {
    let name = if name.is_empty() { node_acl::DEFAULT.as_bytes() } else { name };
    let Some(user) = server.users.verify(name, password) else {
        let (event, client) =
            (Event::new(Reason::Auth, "toplevel", b"AUTH", name), format!("addr={address} port=admin"));
        let entries_max = server.parameters.acl_log_max.load(Relaxed) as usize;
        server.users.log().note(event, client, server.clock.now().wall, entries_max);
        return Err(Denied::Unknown);
    };
    if user.needs_no_password() && !(address.is_loopback() && is_named_local) {
        return Err(Denied::NoPassword);
    }
    let mut words = ArgsBuf::new();
    match reading {
        Reading::Availability => return Ok(()),
        Reading::Figures => words.push(b"INFO"),
        Reading::Keys(list) => list.command().iter().for_each(|word| words.push(word.as_bytes())),
    }
    let args = words.as_args();
    let command = command_table::identify(args).expect("each reading has a command of the table");
    let request = Request { command, args, database: Database::FIRST };
    user.check(&request).map_err(|denial| Denied::NoPermission(request.explain(denial, user.name(), false)))
}

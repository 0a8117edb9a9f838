//! A region of a lab.

use std::ops::{Deref, DerefMut};

use anyhow::Result;
use serde::Deserialize;

use crate::{Client, Node, http, members, until};

/// A region: a single node, or the nodes of a cluster.
///
/// A region dereferences to its first node. To its clients, a region of one node is that node. In a cluster the first
/// node is one of several, and serves only its own slots.
#[derive(Debug)]
pub struct Region {
    /// Its name.
    pub name: String,
    /// The region id.
    pub id: u8,
    /// Its nodes, at least one. Those that were primaries when the lab was ready come first.
    pub nodes: Vec<Node>,
    /// Its gateways: separate processes, or the one embedded in its only node.
    pub gateways: Vec<Gateway>,
}

/// A gateway, where links start and end.
#[derive(Debug, Deserialize)]
pub struct Gateway {
    /// The name of its files, or the id of the node if the gateway is embedded in one.
    pub id: String,
    /// The address of its metrics and its status.
    pub admin: String,
    /// The process id.
    pub pid: u32,
}

impl Gateway {
    /// Returns the sum of all samples of a metric of the gateway's process; zero if there are none.
    ///
    /// # Errors
    /// If the gateway does not answer, or not with metrics.
    pub fn metric(&self, name: &str) -> Result<f64> {
        http::metric(&self.admin, name)
    }
}

impl Region {
    /// Returns the addresses at which clients connect to the nodes.
    pub fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.addr.clone()).collect()
    }

    /// Returns a client that finds the node that owns a key.
    pub fn client(&self) -> Client {
        Client::new(self.addresses())
    }

    /// Returns the index of the node with this address.
    ///
    /// # Panics
    /// If there is no such node.
    pub fn place(&self, addr: &str) -> usize {
        let place = self.nodes.iter().position(|node| node.addr == addr);
        place.unwrap_or_else(|| panic!("{} has no node at {addr}", self.name))
    }

    /// Returns the nodes that are primaries now.
    ///
    /// # Errors
    /// If the first node does not answer.
    pub fn primaries(&self) -> Result<Vec<&Node>> {
        if let [node] = &self.nodes[..] {
            return Ok(vec![node]);
        }
        let primaries = members(self)?.into_iter().filter(|member| member.is_primary);
        Ok(primaries.map(|member| &self.nodes[self.place(&member.addr)]).collect())
    }

    /// Flushes one database at every primary.
    ///
    /// # Errors
    /// If a primary has not done that by the deadline.
    pub fn flush(&self, database: u8) -> Result<()> {
        for primary in self.primaries()? {
            let mut flush = redis::pipe();
            flush.cmd("SELECT").arg(database).cmd("FLUSHDB").arg("ASYNC");
            until(&format!("{} flushes", primary.name), || Ok(Some(flush.exec(&mut primary.connect()?)?)))?;
        }
        Ok(())
    }

    /// Returns the nodes that had this role when the lab was ready.
    pub fn nodes_of_role(&self, role: &str) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(move |node| node.role == role)
    }
}

impl Deref for Region {
    type Target = Node;

    fn deref(&self) -> &Node {
        &self.nodes[0]
    }
}

impl DerefMut for Region {
    fn deref_mut(&mut self) -> &mut Node {
        &mut self.nodes[0]
    }
}

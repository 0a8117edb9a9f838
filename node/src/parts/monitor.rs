//! The clients of MONITOR, which get a line for each command.
//!
//! A monitor at the port of a node sees what that node executes. One at a proxy port sees each command of the region
//! once: the node of the client shows it, whichever node executes it, and sends the line to the nodes that have
//! [announced](crate::server::interests) such a monitor. The commands of a script are shown by the node that runs it.
//!
//! Lines wait in the outbox of the client, so a slow monitor is closed like a slow subscriber.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, PoisonError, RwLock, RwLockReadGuard,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use node_cluster::NodeId;

use crate::parts::clients::Client;

/// The monitors that want the commands of this node.
#[derive(Debug, Default)]
pub(crate) struct Monitors {
    are_any: AtomicBool,
    all: RwLock<All>,
}

#[derive(Debug, Default)]
struct All {
    clients: BTreeMap<u64, Arc<Client>>,
    /// The other nodes that have one at their proxy port.
    nodes: Vec<NodeId>,
    /// Counts the periods with monitors.
    period: u64,
}

/// Makes a client a monitor until this is dropped.
#[derive(Debug)]
pub(crate) struct Monitoring(Arc<Monitors>, Arc<Client>);

impl Monitors {
    /// Returns whether commands have to be shown.
    #[inline]
    pub(crate) fn are_any(&self) -> bool {
        self.are_any.load(Relaxed)
    }

    /// Returns whether a client of this node's proxy is a monitor.
    pub(crate) fn has_proxied(&self) -> bool {
        self.read().clients.values().any(|client| client.is_proxied.load(Relaxed))
    }

    /// Returns a number that stays the same for as long as there are monitors.
    pub(crate) fn period(&self) -> Option<u64> {
        self.are_any().then(|| self.read().period)
    }

    pub(crate) fn add(self: &Arc<Self>, client: &Arc<Client>) -> Monitoring {
        client.is_monitor.store(true, Relaxed);
        self.change(|all| _ = all.clients.insert(client.id, client.clone()));
        Monitoring(self.clone(), client.clone())
    }

    /// Sets the other nodes that have a monitor at their proxy port.
    pub(crate) fn set_nodes(&self, nodes: Vec<NodeId>) {
        self.change(|all| all.nodes = nodes);
    }

    /// Posts a line to the monitors of this node for which `is_wanted` holds. It is told whether they use the proxy.
    pub(crate) fn deliver(&self, line: &[u8], is_wanted: impl Fn(bool) -> bool, now: Duration) {
        let all = self.read();
        all.clients.values().filter(|it| is_wanted(it.is_proxied.load(Relaxed))).for_each(|it| it.post(line, now));
    }

    /// Calls `send` with the other nodes that have a monitor at their proxy port, if there are any.
    pub(crate) fn with_nodes(&self, send: impl FnOnce(&[NodeId])) {
        let all = self.read();
        if !all.nodes.is_empty() {
            send(&all.nodes);
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, All> {
        self.all.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut All)) {
        let mut all = self.all.write().unwrap_or_else(PoisonError::into_inner);
        change(&mut all);
        let are_any = !all.clients.is_empty() || !all.nodes.is_empty();
        all.period += u64::from(self.are_any.swap(are_any, Relaxed) != are_any);
    }
}

impl Drop for Monitoring {
    fn drop(&mut self) {
        let Self(monitors, client) = self;
        monitors.change(|all| _ = all.clients.remove(&client.id));
        client.is_monitor.store(false, Relaxed);
    }
}

//! Reloading: applies changes of the configuration to a running process after SIGHUP.
//!
//! The configuration is read again, from the same file, flags and environment. These settings are applied:
//! certificates, the password, the users, protected mode, whether clients may write, keyspace notifications, the log
//! level, the other regions, the rules for key prefixes, and a first gateway. The log names all other changed settings,
//! which wait for a restart. If the configuration has errors, nothing changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, atomic::Ordering::Relaxed},
};

use config::{EventClasses, NodeConfig, Report};
use meridian_node::server::{Server, links};
use serde::Serialize;
use serde_json::Value;

use crate::logging;

/// The configuration keys that a running node reloads.
const TAKEN_BY_NODE: &[&str] = &[
    "auth.aclfile",
    "auth.protected_mode",
    "auth.requirepass",
    "auth.requirepass_file",
    "log.level",
    "node.notify_keyspace_events",
    "node.read_only",
    "peer",
    "prefix",
];

/// The state that a node needs for reloads.
pub(crate) struct Reloading {
    server: Arc<Server>,
    /// The last configured classes of events. If clients have set others since, those stay in use until the configured
    /// ones change.
    events: EventClasses,
}

impl Reloading {
    /// Creates the state for a node that has just started.
    pub(crate) fn new(server: Arc<Server>) -> Self {
        Self { events: server.config.node.notify_keyspace_events.clone(), server }
    }

    /// Applies a configuration that was read again, as far as a running node can.
    pub(crate) fn reload(&mut self, loaded: Result<NodeConfig, Report>) {
        let Some(config) = usable(loaded) else { return };
        if let Err(error) = self.server.users.configure(&config.auth, self.server.clock.now().wall) {
            tracing::error!(%error, "the password and the users stay as they are");
        }
        if config.node.notify_keyspace_events != self.events {
            self.events = config.node.notify_keyspace_events.clone();
            self.server.configure("notify-keyspace-events", &self.events.to_string());
        }
        for (name, is_on) in
            [("protected-mode", config.auth.protected_mode), ("region-read-only", config.node.read_only)]
        {
            self.server.configure(name, if is_on { "yes" } else { "no" });
        }
        logging::set_level(&config.log);
        self.server.reload_prefixes(&config.prefixes);
        if let Some(peers) = self.server.regions.configure(links::peers(&config.peers)) {
            self.server.set_peers(&peers);
        }
        self.server.renew_certificates.store(true, Relaxed);
        let gateway = links::Links::settings(&self.server).clone();
        report(&NodeConfig { gateway, ..self.server.config.clone() }, &config, TAKEN_BY_NODE);
    }
}

/// Returns the configuration if it has no errors; otherwise logs them.
pub(crate) fn usable<C>(loaded: Result<C, Report>) -> Option<C> {
    loaded.inspect_err(|report| tracing::error!(%report, "the configuration has errors, so nothing is reloaded")).ok()
}

/// Logs that a configuration was reloaded, and which changes wait for a restart.
pub(crate) fn report(running: &impl Serialize, loaded: &impl Serialize, taken: &[&str]) {
    tracing::info!("the configuration was reloaded");
    let keys = waiting(running, loaded, taken);
    if !keys.is_empty() {
        tracing::warn!(?keys, "these changed settings take effect at the next start");
    }
}

/// Returns the keys that differ, except those in `taken`, which are applied at run time.
fn waiting(running: &impl Serialize, loaded: &impl Serialize, taken: &[&str]) -> Vec<String> {
    let (running, loaded) = (settings(running), settings(loaded));
    let keys: BTreeSet<_> = running.keys().chain(loaded.keys()).collect();
    let differs = |key: &&String| running.get(*key) != loaded.get(*key) && !taken.contains(&key.as_str());
    keys.into_iter().filter(differs).cloned().collect()
}

/// Returns all settings, as `section.key`.
fn settings(config: &impl Serialize) -> BTreeMap<String, Value> {
    let Ok(Value::Object(sections)) = serde_json::to_value(config) else { return BTreeMap::new() };
    let settings = |(section, value): (String, Value)| match value {
        Value::Object(keys) => keys.into_iter().map(|(key, value)| (format!("{section}.{key}"), value)).collect(),
        value => vec![(section, value)],
    };
    sections.into_iter().flat_map(settings).collect()
}

#[cfg(test)]
mod tests {
    use config::NodeConfig;

    use super::{TAKEN_BY_NODE, waiting};

    #[test]
    fn only_changed_keys_that_are_not_reloaded_wait_for_a_restart() {
        let config = |text: &str| NodeConfig::parse("test.toml", text).unwrap_or_else(|report| panic!("{report}"));
        let running = config("[node]\nworkers = 1\n[log]\nlevel = \"info\"\n");
        let loaded = config("[node]\nworkers = 2\n[log]\nlevel = \"debug\"\n[auth]\nrequirepass_file = \"file\"\n");
        assert_eq!(waiting(&running, &loaded, TAKEN_BY_NODE), ["node.workers"]);
        assert!(waiting(&running, &running, &[]).is_empty());
    }
}

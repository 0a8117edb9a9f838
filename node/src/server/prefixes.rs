//! Gives the store its rules for key prefixes. The configuration names regions, and the store knows only their ids, so
//! the rules are made again when regions come and go.

use std::sync::PoisonError;

use config::Prefix;
use node_cluster::Peer;
use node_store::{Prefixes, Reach, Rule, content_of};

use crate::server::Server;

impl Server {
    /// Links this node with these regions. The rules come first, since they decide what a new link carries.
    pub fn set_peers(&self, peers: &[Peer]) {
        self.apply_prefixes(None);
        self.links.set_peers(peers);
    }

    /// Applies new rules, or the last ones again.
    pub fn apply_prefixes(&self, new: Option<&[Prefix]>) {
        // Held to the end, so that the last call decides.
        let mut configured = self.prefixes.lock().unwrap_or_else(PoisonError::into_inner);
        match new {
            Some(new) => *configured = new.to_vec(),
            None if configured.iter().all(|prefix| prefix.regions.is_none()) => return,
            None => {}
        }
        let rules = configured.iter().map(|prefix| (&prefix.starts_with, self.rule(prefix))).collect();
        let common = serde_json::to_vec(&Prefix::common(&configured)).expect("texts and lists are valid JSON");
        let checksum = if configured.is_empty() { 0 } else { content_of(&common) };
        self.store.set_prefixes(Prefixes { rules, checksum });
    }

    fn rule(&self, prefix: &Prefix) -> Rule {
        let (own, peers) = (&self.config.region, self.regions.all());
        let known = peers.iter().map(|peer| (peer.name.as_str(), peer.id)).chain([(own.name.as_str(), own.id)]);
        Rule {
            reach: match prefix.reach {
                config::Reach::Values => Reach::Values,
                config::Reach::Invalidations => Reach::Invalidations,
                config::Reach::Deletes => Reach::Deletes,
                config::Reach::Nothing => Reach::Nothing,
            },
            regions: prefix.regions.as_ref().map(|names| {
                known.filter(|(known, _)| names.iter().any(|name| name.as_str() == *known)).map(|(_, id)| id).collect()
            }),
            hold: prefix.hold,
            fill_timeout: prefix.fill_timeout,
            ships_fills: prefix.ship_fills,
            election: prefix.election,
            is_evictable: !prefix.no_evict,
        }
    }
}

#[cfg(test)]
mod tests {
    use config::NodeConfig;
    use node_store::Rule;

    use crate::serving::testing::lone_worker;

    #[test]
    fn prefix_without_settings_has_the_rule_of_all_other_keys() {
        let config = NodeConfig::parse("test.toml", "[[prefix]]\nstarts_with = 'a'").unwrap();
        assert_eq!(lone_worker().server.rule(&config.prefixes[0]), Rule::DEFAULT);
    }
}

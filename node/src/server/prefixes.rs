//! Applies the rules for key prefixes. The configuration names regions, and the store knows only their ids, so its
//! rules are made again when regions come and go.

use std::sync::{Arc, PoisonError};

use config::{Prefix, Reads};
use node_cluster::{
    Peer,
    homes::{Home, HomeRule, Keys, Standing},
};
use node_store::{Prefixes, Reach, Rule, content_of};

use crate::server::Server;

impl Server {
    /// Links this node with these regions. The rules come first, since they decide what a new link carries.
    pub fn set_peers(&self, peers: &[Peer]) {
        self.apply_prefixes(None);
        self.links.set_peers(peers);
    }

    /// Applies the rules of a configuration that was read again, unless they change a home.
    pub fn reload_prefixes(&self, new: &[Prefix]) {
        let (rules, facts) = (new.iter().map(home_rule).collect::<Vec<_>>(), self.homes.facts().clone());
        match facts.moved_by(&rules) {
            Some(Home { keys, region, .. }) => tracing::error!(
                "the rules for prefixes stay as they are: they take keys of {keys} away from {region}. \
                 Give them that home, and then move it with `meridian region home`"
            ),
            None => self.apply_prefixes(Some(new)),
        }
    }

    /// Applies new rules, or the last ones again.
    pub fn apply_prefixes(&self, new: Option<&[Prefix]>) {
        // Held to the end, so that the last call decides.
        let mut configured = self.prefixes.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(new) = new {
            *configured = new.to_vec();
        }
        let homes: Vec<_> = configured.iter().map(home_rule).collect();
        self.homes.change(|facts| {
            let heard = |peer: &Peer| (peer.name.clone(), facts.peers.get(&peer.name).cloned().flatten());
            facts.peers = self.regions.all().iter().map(heard).collect();
            Arc::make_mut(&mut facts.own).rules.clone_from(&homes);
        });
        if new.is_none() && configured.iter().all(|prefix| prefix.regions.is_none() && prefix.home.is_none()) {
            return;
        }
        let rules = Keys::map(homes.iter().zip(&*configured).map(|(home, prefix)| (&home.keys, self.rule(prefix))));
        let common = serde_json::to_vec(&Prefix::common(&configured)).expect("texts and lists are valid JSON");
        let checksum = if configured.is_empty() { 0 } else { content_of(&common) };
        self.store.set_prefixes(Prefixes { rules, checksum });
    }

    fn rule(&self, prefix: &Prefix) -> Rule {
        let (own, peers) = (&self.config.region, self.regions.all());
        let known = peers.iter().map(|peer| (peer.name.as_str(), peer.id)).chain([(own.name.as_str(), own.id)]);
        let table = self.homes.table();
        let home = table.as_ref().and_then(|table| table.of_rule(&home_rule(prefix).keys));
        let title = home.filter(|home| home.standing == Standing::Here).and_then(|home| home.title.as_ref());
        Rule {
            has_home: prefix.home.is_some(),
            deposed: title
                .map(|title| known.clone().filter_map(|(name, id)| Some((id, *title.deposed.get(name)?))).collect()),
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

fn home_rule(prefix: &Prefix) -> HomeRule {
    HomeRule {
        keys: Keys { database: prefix.database, starts_with: prefix.starts_with.clone() },
        home: prefix.home.as_ref().map(ToString::to_string),
        reads_at_home: prefix.reads == Reads::Home,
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

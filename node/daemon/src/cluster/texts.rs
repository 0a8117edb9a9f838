//! Spreads the libraries of functions, the users and the settings over the region.
//!
//! When a client changes any, this node tells all others. It also compares them with those of one other node from time
//! to time. So a node that is new, or was away, gets them from any other. The others cannot wait that long: a node asks
//! all others for them as soon as it knows of any, and keeps offering a change to each node that has not answered.

use futures_util::future::join_all;
use meridian_node::parts::settling::Settling;
use node_cluster::{
    Health, Texts, Topic,
    control::{Request, Response},
};
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;

use super::agent::NodeAgent;
use crate::limits::{FIND_PATIENCE, TEXTS_INTERVAL};

impl NodeAgent {
    /// Spreads all texts until `shutdown`.
    pub(crate) async fn spread_texts(&self, shutdown: &CancellationToken) {
        shutdown
            .run_until_cancelled(join_all(
                [Topic::Users, Topic::Settings, Topic::Libraries].map(|topic| self.spread(topic)),
            ))
            .await;
    }

    async fn spread(&self, topic: Topic) {
        let (server, mut maps) = (&self.parts.server, self.parts.plane.map());
        let settling = match topic {
            Topic::Libraries => None,
            Topic::Users => Some(&server.users.settling),
            Topic::Settings => Some(&server.settings.settling),
        };
        let changed = settling.map_or(&server.functions.changed, |settling| &settling.changed);
        let (mut rounds, mut turn) = (interval(TEXTS_INTERVAL), 0_usize);
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut untold = Vec::new();
        loop {
            let is_urgent = settling.is_some_and(|settling| !settling.is_informed());
            let is_for_all = tokio::select! {
                () = changed.notified() => true,
                Ok(()) = maps.changed(), if is_urgent => true,
                _ = rounds.tick() => is_urgent,
                () = self.tell_again(topic, &mut untold), if !untold.is_empty() => continue,
            };
            let (version, map, me) =
                (settling.map_or(0, Settling::version), maps.borrow_and_update().clone(), self.me());
            // A node that has failed would delay each change. It asks by itself when it is back.
            let others = map.nodes().filter(|(id, node)| *id != me && (is_urgent || node.health == Health::Up));
            let mut others: Vec<String> = others.map(|(_, node)| node.addresses.bus()).collect();
            if !is_for_all && !others.is_empty() {
                turn += 1;
                others = vec![others.swap_remove(turn % others.len())];
            }
            let answered = join_all(others.iter().map(|other| self.compare(topic, other))).await;
            if let Some(settling) = settling.filter(|_| is_for_all) {
                settling.note_told(version, answered.contains(&true));
                let is_told = |address: &String| others.iter().zip(&answered).any(|(it, has)| it == address && *has);
                let all = map.nodes().filter(|(id, _)| *id != me).map(|(_, node)| node.addresses.bus());
                untold = all.filter(|address| !is_told(address)).collect();
            }
        }
    }

    /// Offers the texts once more to the nodes at these addresses, and keeps those that do not answer.
    async fn tell_again(&self, topic: Topic, untold: &mut Vec<String>) {
        let map = self.map();
        untold.retain(|address| map.nodes().any(|(_, node)| node.addresses.bus() == *address));
        // A node that is paused answers as soon as it continues. One that is down refuses at once.
        let offers = join_all(untold.iter().map(|address| self.compare(topic, address)));
        let mut answered = tokio::join!(offers, sleep(FIND_PATIENCE)).0.into_iter();
        untold.retain(|_| answered.next() != Some(true));
    }

    /// Makes the texts of this node and another one the same. Returns whether that has succeeded.
    async fn compare(&self, topic: Topic, address: &str) -> bool {
        let (peer, mut digest, mut texts) = (self.parts.bus.peer(address), self.digest(topic), None);
        // The first answer has what this node may lack, the second request what the other one lacks.
        for _ in 0..2 {
            let request = match topic {
                Topic::Libraries => Request::Libraries { digest, texts },
                Topic::Users => Request::Users { digest, texts },
                Topic::Settings => Request::Settings { digest, texts },
            };
            let Ok(Response::Libraries(theirs) | Response::Users(theirs) | Response::Settings(theirs)) =
                peer.ask(&request, FIND_PATIENCE).await
            else {
                return false;
            };
            let Some(ours) = theirs.and_then(|theirs| self.merge(topic, &theirs)) else { break };
            (digest, texts) = (ours.digest(), Some(ours));
        }
        true
    }

    /// Answers another node that compares its texts with those of this one. Returns them if they differ.
    pub(super) fn answer_texts(&self, topic: Topic, digest: u64, texts: Option<Texts>) -> Option<Texts> {
        let server = &self.parts.server;
        if let Some(texts) = texts {
            self.merge(topic, &texts);
        }
        (self.digest(topic) != digest).then(|| match topic {
            Topic::Libraries => server.functions.texts_now(),
            Topic::Users => server.users.texts_now(),
            Topic::Settings => server.settings.texts_now(),
        })
    }

    fn digest(&self, topic: Topic) -> u64 {
        match topic {
            Topic::Libraries => self.parts.server.functions.digest(),
            Topic::Users => self.parts.server.users.digest(),
            Topic::Settings => self.parts.server.settings.digest(),
        }
    }

    fn merge(&self, topic: Topic, texts: &Texts) -> Option<Texts> {
        match topic {
            Topic::Libraries => self.parts.server.functions.merge(texts),
            Topic::Users => self.parts.server.users.merge(texts),
            Topic::Settings => self.parts.server.merge_settings(texts),
        }
    }
}

//! The settings of a region: values of parameters that hold on all of its nodes, and what each
//! node says about itself.
//!
//! They are [`Texts`], as the users are. So they need no leader, survive restarts, and reach nodes that were away or are
//! new. A setting wins over a node's file. When it is removed, the node returns to the value that it had before.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use clock::Time;
use config::NodeConfig;
use node_cluster::{NodeId, Texts, Topic, Zones};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::{
    Server,
    parameters::{PARAMETERS, Parameter, check, find},
};
use crate::{limits::SETTLE_MAX, parts::settling::Settling};

/// See the module documentation.
#[derive(Debug)]
pub struct Settings {
    state: Mutex<State>,
    /// How far the latest change has come.
    pub settling: Settling,
}

#[derive(Debug, Default)]
struct State {
    /// By the name of a parameter its value, and by the id of a node its profile.
    texts: Texts,
    /// For each setting in effect: when it was made, and the node's own value.
    applied: BTreeMap<&'static str, (Time, String)>,
    own: Profile,
}

/// What a node says about itself, beside its addresses in the map. A port is zero if the node does not have it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Profile {
    /// Its zone.
    pub zone: Option<String>,
    /// The port at which it is one server with all keys.
    pub proxy_port: u16,
    /// The same with TLS.
    pub tls_proxy_port: u16,
    /// Its port for clients of Sentinel.
    pub sentinel_port: u16,
}

impl Settings {
    pub(super) fn new(config: &NodeConfig) -> Self {
        Self { state: Mutex::default(), settling: Settling::new(config) }
    }

    /// Returns all texts.
    pub fn texts_now(&self) -> Texts {
        self.state().texts.clone()
    }

    /// Returns a number that two nodes with the same settings share.
    pub fn digest(&self) -> u64 {
        self.state().texts.digest()
    }

    /// Returns the parameters that are set, with their values.
    pub(crate) fn values(&self) -> Vec<(String, Vec<u8>)> {
        let state = self.state();
        let values = state.texts.present().filter(|(name, _)| name.parse::<NodeId>().is_err());
        values.map(|(name, value)| (name.to_owned(), value.to_vec())).collect()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Server {
    /// Begins with the settings that were persisted, and with the profile of this node.
    pub fn restore_settings(&self, texts: Texts, own: Profile) {
        self.change_settings(|state| (state.texts, state.own) = (texts, own));
    }

    /// Sets parameters for the region, or removes them. Returns the version of the change.
    pub(crate) fn set_for_region<'v>(&self, values: impl Iterator<Item = (&'v Parameter, Option<&'v [u8]>)>) -> u64 {
        let now = self.clock.now().wall;
        self.change_settings(|state| {
            values.for_each(|(parameter, value)| {
                state.texts.set(&parameter.setting_name(), value.map(<[u8]>::to_vec), now)
            });
        });
        self.settings.settling.changed.notify_one();
        self.settings.settling.version()
    }

    /// Takes over the later settings of another node. Returns this node's own if the other one lacks something.
    pub fn merge_settings(&self, other: &Texts) -> Option<Texts> {
        self.change_settings(|state| _ = state.texts.merge(other));
        Some(self.settings.texts_now()).filter(|ours| ours != other)
    }

    /// Sets the value that the node's file has for a parameter. It takes effect unless the region has a setting.
    pub fn configure(&self, name: &str, value: &str) {
        match (self.settings.state().applied.get_mut(name), find(name.as_bytes())) {
            (Some((_, own)), _) => value.clone_into(own),
            (None, parameter) => parameter.into_iter().for_each(|parameter| self.apply(parameter, value.as_bytes())),
        }
    }

    /// Returns the profile of a node, as far as it is known.
    pub(crate) fn profile_of(&self, node: NodeId) -> Profile {
        let state = self.settings.state();
        if node == self.cluster.me { state.own.clone() } else { profile_in(&state.texts, node) }
    }

    /// Returns the zones of this node and of the others in its map.
    pub fn zones(&self) -> Zones {
        let map = self.cluster.map();
        let nodes = map.nodes().map(|(id, _)| id).chain([self.cluster.me]);
        nodes.filter_map(|id| Some((id, self.profile_of(id).zone?))).collect()
    }

    /// Waits until a change of users or settings is on disk and at the other nodes, or for [`SETTLE_MAX`].
    pub(crate) async fn until_settled(&self, (topic, version): (Topic, u64)) {
        let settling = if topic == Topic::Users { &self.users.settling } else { &self.settings.settling };
        if timeout(SETTLE_MAX, settling.until_settled(version)).await.is_err() {
            tracing::warn!(of = topic.name(), "a change is in effect, but not yet on disk or at the other nodes");
        }
    }

    fn change_settings(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.settings.state();
        let before = state.texts.digest();
        change(&mut state);
        self.correct_profiles(&mut state);
        if state.texts.digest() != before {
            self.apply_settings(&mut state);
            self.settings.settling.note_change();
        }
    }

    /// Writes this node's profile, and removes those of nodes that have left. One that has only just joined writes its
    /// own again.
    fn correct_profiles(&self, State { texts, own, .. }: &mut State) {
        let (me, map, now) = (self.cluster.me, self.cluster.map(), self.clock.now().wall);
        let has_left = |id: NodeId| id != me && map.node(me).is_some() && map.node(id).is_none();
        let names = texts.present().map(|(name, _)| name).filter(|name| name.parse().is_ok_and(has_left));
        names.map(str::to_owned).collect::<Vec<_>>().iter().for_each(|name| texts.set(name, None, now));
        if self.cluster.is_enabled && profile_in(texts, me) != *own {
            texts.set(&me.to_string(), serde_json::to_vec(own).ok(), now);
            self.settings.settling.changed.notify_one();
        }
    }

    fn apply_settings(&self, State { texts, applied, .. }: &mut State) {
        let known = PARAMETERS.iter().filter(|parameter| parameter.is_setting());
        for (text, parameter) in known.filter_map(|parameter| Some((texts.get(parameter.name)?, parameter))) {
            match (&text.code, applied.remove(parameter.name)) {
                (None, None) => {}
                (None, Some((_, own))) => self.apply(parameter, own.as_bytes()),
                (Some(value), former) => {
                    let (at, own) = former.unwrap_or_else(|| (Time::ZERO, (parameter.read)(self)));
                    if at != text.at {
                        self.apply(parameter, value);
                        let value = String::from_utf8_lossy(value);
                        tracing::info!(name = parameter.name, ?value, own, "a setting of the region applies");
                    }
                    applied.insert(parameter.name, (text.at, own));
                }
            }
        }
    }

    fn apply(&self, parameter: &'static Parameter, value: &[u8]) {
        match check(parameter, value) {
            Ok(change) => change(self),
            Err(reason) => tracing::warn!(name = parameter.name, reason, "this node cannot apply a setting"),
        }
    }
}

fn profile_in(texts: &Texts, node: NodeId) -> Profile {
    let text = texts.get(&node.to_string()).and_then(|text| text.code.as_deref());
    text.and_then(|text| serde_json::from_slice(text).ok()).unwrap_or_default()
}

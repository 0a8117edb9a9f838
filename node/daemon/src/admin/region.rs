//! Asks all nodes of the region about themselves, and answers them when they ask.
//!
//! However many clients poll, one node asks the others at most once in [`OVERVIEW_FRESH`].

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use meridian_node::server::{
    Server,
    status::{KeyList, Overview, Summary, inspect_other},
};
use node_cluster::{NodeId, control::Response};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::{
    sync::{Mutex as Turn, Semaphore},
    time::{Instant, timeout},
};

use super::limits::{INSPECTIONS_MAX, KEYS_WAIT, OVERVIEW_FRESH, OVERVIEW_USABLE, SUMMARY_WAIT};
use crate::aside::aside;

/// The topic of a [`Summary`]. The other topics are the names of the [`KeyList`]s.
const SUMMARY: &str = "summary";

/// The region of a node.
pub(super) struct Region {
    pub(super) server: Arc<Server>,
    latest: Mutex<Option<(Instant, Arc<Overview>)>>,
    collecting: Turn<()>,
}

impl Region {
    pub(super) fn new(server: Arc<Server>) -> Self {
        Self { server, latest: Mutex::default(), collecting: Turn::default() }
    }

    /// Returns a recent overview.
    pub(super) async fn overview(&self) -> Arc<Overview> {
        let _turn = match (self.collecting.try_lock(), self.recent(OVERVIEW_USABLE)) {
            (Ok(turn), _) => turn,
            (Err(_), Some(overview)) => return overview,
            (Err(_), None) => self.collecting.lock().await,
        };
        if let Some(overview) = self.recent(OVERVIEW_FRESH) {
            return overview;
        }
        let summaries = self.ask_all(SUMMARY, SUMMARY_WAIT).await.into_iter();
        let summaries = summaries.filter_map(|(node, summary)| Some((node, summary?))).collect();
        let overview = Arc::new(Overview::new(self.server.clone(), summaries));
        *self.latest.lock().unwrap_or_else(PoisonError::into_inner) = Some((Instant::now(), overview.clone()));
        overview
    }

    /// Returns the first entries of a list in the whole region, and the number of nodes that did not answer.
    pub(super) async fn keys(&self, list: KeyList) -> Value {
        let lists = self.ask_all::<Vec<Value>>(list.name(), KEYS_WAIT).await;
        let silent = lists.values().filter(|list| list.is_none()).count();
        let mut entries: Vec<_> = lists.into_values().flatten().flatten().collect();
        entries.sort_by_key(|entry| Reverse(entry["figure"].as_u64()));
        entries.truncate(KeyList::ENTRIES_MAX);
        json!({ "entries": entries, "silent_nodes": silent })
    }

    fn recent(&self, age_max: Duration) -> Option<Arc<Overview>> {
        let latest = self.latest.lock().unwrap_or_else(PoisonError::into_inner).clone();
        latest.filter(|(at, _)| at.elapsed() < age_max).map(|(_, overview)| overview)
    }

    async fn ask_all<T: DeserializeOwned>(&self, topic: &str, patience: Duration) -> BTreeMap<NodeId, Option<T>> {
        let (me, others) = Overview::nodes(&self.server);
        let asked = others.into_iter().chain([me]).map(|node| async move {
            let json = if node == me {
                inspect(&self.server, topic).await
            } else {
                timeout(patience, inspect_other(&self.server, node, topic, patience)).await.ok().flatten()
            };
            (node, json.and_then(|json| serde_json::from_str(&json).ok()))
        });
        join_all(asked).await.into_iter().collect()
    }
}

/// Answers the admin server of another node.
pub(crate) async fn answer(server: &Arc<Server>, topic: &str) -> Response {
    let json = inspect(server, topic).await;
    json.map_or_else(|| Response::Failed("this node is busy, or has no such topic".to_owned()), Response::Inspected)
}

/// Describes a topic of this node as JSON. Returns `None` if it is unknown, or nobody would wait for it any longer.
async fn inspect(server: &Arc<Server>, topic: &str) -> Option<String> {
    static SUMMARIES: Semaphore = Semaphore::const_new(INSPECTIONS_MAX);
    static LISTS: Semaphore = Semaphore::const_new(INSPECTIONS_MAX);
    let (list, threads, patience) = match topic {
        SUMMARY => (None, &SUMMARIES, SUMMARY_WAIT),
        name => (Some(KeyList::named(name)?), &LISTS, KEYS_WAIT),
    };
    let server = server.clone();
    let describe = async {
        let permit = threads.acquire().await;
        aside(move || {
            let _permit = permit;
            list.map_or_else(|| json!(summary(&server)), |list| list.of(&server).into()).to_string()
        })
        .await
    };
    timeout(patience, describe).await.ok()
}

fn summary(server: &Server) -> Summary {
    let mut summary = Summary::of(server);
    summary.figures["findings"] = json!(super::findings::of(server));
    summary.figures["events"] = json!(crate::logging::events::latest());
    summary
}

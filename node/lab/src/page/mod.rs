//! The page of a lab: the console with all regions at once, and controls for cables, processes and one key.
//!
//! It has no log-in, like the control port of the WAN. It listens on loopback, and other websites cannot use it: it
//! answers only to the host names of loopback, and changes need a JSON content type, which browsers do not send across
//! sites unasked.

mod write;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    io,
    net::{
        SocketAddr, {self},
    },
    sync::Arc,
};

use anyhow::{Context, anyhow};
use axum::{
    Json, Router,
    extract::{Request, State},
    http::{Method, StatusCode, header::HOST, uri::Authority},
    middleware::{
        Next, {self},
    },
    response::{IntoResponse, Response},
    routing::{get, post},
};
use daemon::admin::console;
use futures_util::future::join_all;
use meridian_node::server::status::KeyList;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{mpsc, oneshot},
    time::timeout,
};

use self::write::Watch;
use super::{
    limits, look,
    plan::{Plan, RegionPlan},
    processes::Switches,
};

/// A request to start a process again.
#[derive(Debug)]
pub(super) struct Restart {
    pub(super) name: String,
    pub(super) subcommand: &'static str,
    pub(super) done: oneshot::Sender<anyhow::Result<()>>,
}

struct Page {
    regions: Vec<RegionPlan>,
    /// The control port of the WAN.
    control: Option<SocketAddr>,
    switches: Switches,
    restarts: mpsc::Sender<Restart>,
    watch: Watch,
}

/// The reason why a request has failed.
struct Failure(anyhow::Error);

/// Returns the task that serves the page.
///
/// # Errors
/// If the socket cannot be used.
pub(super) fn serve(
    plan: &Plan,
    listener: net::TcpListener,
    switches: Switches,
    restarts: mpsc::Sender<Restart>,
) -> io::Result<impl Future<Output = io::Result<()>> + use<>> {
    let control = plan.topology.as_ref().map(|topology| topology.control);
    let page = Page { regions: plan.regions.clone(), control, switches, restarts, watch: Watch::default() };
    let list = |router: Router<_>, list: KeyList| {
        router.route(&format!("/console/keys/{}", list.name()), get(move |page| keys(list, page)))
    };
    let router = (KeyList::ALL.into_iter().fold(console::files(), list))
        .route("/console/lab.js", console::file("lab.js", include_str!("lab.js")))
        .route("/console/overview", get(overview))
        .route("/console/cables", post(cables))
        .route("/console/process", post(process))
        .route("/console/write", post(write))
        .layer(middleware::from_fn(only_loopback))
        .with_state(Arc::new(page));
    listener.set_nonblocking(true)?;
    Ok(axum::serve(TcpListener::from_std(listener)?, router).into_future())
}

async fn only_loopback(request: Request, next: Next) -> Response {
    let host = request.headers().get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    match host.as_ref().map(Authority::host) {
        Some("localhost" | "127.0.0.1" | "[::1]") => next.run(request).await,
        _ => Failure(anyhow!("the page of a lab answers only as localhost")).into_response(),
    }
}

async fn overview(State(page): State<Arc<Page>>) -> Json<Value> {
    let overviews = join_all(page.regions.iter().map(overview_of));
    let regions = join_all(page.regions.iter().map(|region| page.describe(region)));
    let wan = async { look::read_json::<Value>(page.control?, "/links").await };
    let (overviews, regions, wan) = tokio::join!(overviews, regions, wan);
    let cables = wan.map_or_else(|| json!([]), |mut wan| wan["links"].take());
    let lab = json!({ "regions": regions, "cables": cables, "write": page.watch.describe() });
    Json(json!({ "regions": Vec::from_iter(overviews.into_iter().flatten()), "lab": lab }))
}

/// Returns the overview from the first node that knows the shards of its region.
async fn overview_of(region: &RegionPlan) -> Option<Value> {
    let overview = |mut answer: Value| answer.pointer_mut("/regions/0").map(Value::take);
    first_answer(region, "/console/overview", |answer| overview(answer).filter(|it| it["shards"][0].is_object())).await
}

async fn keys(list: KeyList, State(page): State<Arc<Page>>) -> Json<Value> {
    let (path, mut entries, mut silent) = (format!("/console/keys/{}", list.name()), Vec::new(), 0);
    let answers = join_all(page.regions.iter().map(|region| first_answer(region, &path, Some))).await;
    for (region, answer) in page.regions.iter().zip(answers) {
        let answer = answer.unwrap_or_default();
        silent += answer["silent_nodes"].as_u64().unwrap_or(region.nodes.len() as u64);
        for mut entry in answer["entries"].as_array().cloned().unwrap_or_default() {
            if list == KeyList::Hot {
                entry["region"] = region.name.clone().into();
            }
            entries.push(entry);
        }
    }
    entries.sort_by_key(|entry| Reverse(entry["figure"].as_u64()));
    // All regions have the same large keys, and both sides find a conflict.
    let mut listed = BTreeSet::new();
    entries.retain(|entry| listed.insert(["region", "db", "key", "winner"].map(|field| entry[field].to_string())));
    entries.truncate(KeyList::ENTRIES_MAX);
    Json(json!({ "entries": entries, "silent_nodes": silent }))
}

/// Asks the nodes of a region in turn, until one gives a usable answer.
async fn first_answer(region: &RegionPlan, path: &str, usable: impl Fn(Value) -> Option<Value>) -> Option<Value> {
    for node in &region.nodes {
        if let Some(answer) = look::read_json(node.admin, path).await.and_then(&usable) {
            return Some(answer);
        }
    }
    None
}

#[derive(Deserialize)]
struct Cables {
    /// From and to.
    links: Vec<[config::RegionName; 2]>,
    up: bool,
}

async fn cables(State(page): State<Arc<Page>>, Json(Cables { links, up }): Json<Cables>) -> Result<Json<()>, Failure> {
    let control = page.control.context("a lab of one region has no WAN")?;
    let change = json!({ "state": if up { "up" } else { "blackhole" } });
    for [from, to] in links {
        look::send_json(control, Method::PUT, &format!("/links/{from}/{to}"), &change).await?;
    }
    Ok(Json(()))
}

#[derive(Deserialize)]
struct Process {
    name: String,
    runs: bool,
}

async fn process(State(page): State<Arc<Page>>, Json(wanted): Json<Process>) -> Result<Json<()>, Failure> {
    let found = page.regions.iter().flat_map(processes).find(|(name, ..)| *name == wanted.name);
    let (name, subcommand, admin) = found.context("the lab has no such process")?;
    match (page.runs(name, admin).await, wanted.runs) {
        (true, false) => page.switches.kill(name)?,
        (false, true) => {
            let (done, is_done) = oneshot::channel();
            page.restarts.send(Restart { name: wanted.name, subcommand, done }).await.context("the lab is ending")?;
            is_done.await.context("the lab is ending")??;
        }
        _ => {}
    }
    Ok(Json(()))
}

#[derive(Deserialize)]
struct Write {
    region: String,
    key: String,
    value: String,
}

async fn write(State(page): State<Arc<Page>>, Json(write): Json<Write>) -> Result<Json<()>, Failure> {
    Ok(Json(page.watch.begin(&page.regions, write).await?))
}

/// Returns the name, subcommand and admin port of each process of a region.
fn processes(region: &RegionPlan) -> impl Iterator<Item = (&str, &'static str, SocketAddr)> {
    let gateways = region.gateways.iter().map(|gateway| (gateway.name.as_str(), "gateway", gateway.admin));
    region.nodes.iter().map(|node| (node.name.as_str(), "node", node.admin)).chain(gateways)
}

impl Page {
    async fn describe(&self, region: &RegionPlan) -> Value {
        let mut states = Vec::new();
        for (name, _, admin) in Vec::from_iter(processes(region)) {
            let runs = self.runs(name, admin).await;
            states.push(json!({ "name": name, "runs": runs }));
        }
        let names: BTreeMap<_, _> = region.nodes.iter().map(|node| (node.redis.to_string(), &node.name)).collect();
        json!({ "name": region.name, "id": region.id, "processes": states, "names": names })
    }

    /// Returns whether a process runs, even if it was started by hand.
    async fn runs(&self, name: &str, admin: SocketAddr) -> bool {
        self.switches.is_on(name) || matches!(timeout(limits::LOOK, TcpStream::connect(admin)).await, Ok(Ok(_)))
    }
}

impl From<anyhow::Error> for Failure {
    fn from(error: anyhow::Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (StatusCode::BAD_REQUEST, Json(json!({ "error": format!("{:#}", self.0) }))).into_response()
    }
}

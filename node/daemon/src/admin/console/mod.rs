//! The console: one page that shows a region, or all regions of a lab.
//!
//! The files are served as they are written, and name each other by relative paths, so any path prefix works. The page
//! polls `console/overview`, and `console/keys/LIST` for the lists that name keys.

use std::sync::Arc;

use axum::{
    Json, Router,
    extract::{ConnectInfo, State},
    http::{HeaderMap, header},
    response::{IntoResponse, Response},
    routing::{MethodRouter, get},
};
use meridian_node::server::status::{KeyList, access::Reading};
use serde_json::{Value, json};

use super::{guard, limits::TOLERANCE, listener::Caller, region::Region};

const FILES: [(&str, &str); 11] = [
    ("/", include_str!("index.html")),
    ("/console/icon.svg", include_str!("icon.svg")),
    ("/console/style.css", include_str!("style.css")),
    ("/console/main.js", include_str!("main.js")),
    ("/console/model.js", include_str!("model.js")),
    ("/console/findings.js", include_str!("findings.js")),
    ("/console/views.js", include_str!("views.js")),
    ("/console/dom.js", include_str!("dom.js")),
    ("/console/plots.js", include_str!("plots.js")),
    ("/console/uplot.js", include_str!("uplot/uPlot.iife.min.js")),
    ("/console/uplot.css", include_str!("uplot/uPlot.min.css")),
];

/// The page loads nothing from elsewhere, runs no inline script, and cannot be framed by another site.
const POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'self'";

/// Returns the routes of the page and its files.
pub fn files<S: Clone + Send + Sync + 'static>() -> Router<S> {
    FILES.into_iter().fold(Router::new(), |router, (path, text)| router.route(path, file(path, text)))
}

/// Returns the route of one file. The end of its path gives its type.
pub fn file<S: Clone + Send + Sync + 'static>(path: &str, text: &'static str) -> MethodRouter<S> {
    let kind = match path.rsplit('.').next() {
        Some("js") => "text/javascript; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/html; charset=utf-8",
    };
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::CACHE_CONTROL, "no-cache"),
    ];
    get(move || async move { (headers, text) })
}

pub(super) fn is_file(path: &str) -> bool {
    FILES.iter().any(|(file, _)| *file == path)
}

pub(super) fn routes() -> Router<Arc<Region>> {
    KeyList::ALL.into_iter().fold(files().route("/console/overview", get(overview)), |router, list| {
        let route = get(move |region, caller, headers| keys(list, region, caller, headers));
        router.route(&format!("/console/keys/{}", list.name()), route)
    })
}

async fn overview(State(region): State<Arc<Region>>) -> Response {
    uncached(json!({ "regions": [region.overview().await.describe(TOLERANCE)] }))
}

async fn keys(
    list: KeyList,
    State(region): State<Arc<Region>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
) -> Response {
    match guard::refusal(&region.server, caller, &headers, Reading::Keys(list)) {
        Some(refusal) => refusal,
        None => uncached(region.keys(list).await),
    }
}

fn uncached(body: Value) -> Response {
    ([(header::CACHE_CONTROL, "no-store")], Json(body)).into_response()
}

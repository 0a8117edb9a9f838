//! The admin server: metrics, health and status over HTTP, on a thread of its own.
//!
//! | path | answer |
//! |---|---|
//! | `GET /metrics` | Prometheus text |
//! | `GET /health/live` | 200 as long as the process runs |
//! | `GET /health/ready` | 200 while the process does its work; else 503 |
//! | `GET /status` | JSON |
//!
//! A node is ready once it has its data. It is not ready while something keeps it from taking writes that it should
//! take (its disk, its clock, or a cluster that it does not belong to or cannot reach), or while another region refuses
//! them. The response then gives the reason. Health never waits for a stripe.
//!
//! The admin server starts before everything else and ends last, so that starts and stops can be observed. Nodes and
//! gateways share it and differ in what they report (`Subject`).

mod listener;
pub(crate) mod metrics;

use std::{io, net::TcpListener, sync::Arc};

use ::metrics_exporter_prometheus::PrometheusHandle;
use axum::{
    Json, Router,
    extract::State,
    http::{StatusCode, header},
    response::IntoResponse,
    routing::get,
};
use meridian_node::{server::Server, status::Status};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::{net, time};
use tokio_util::sync::CancellationToken;

use self::listener::AdminListener;
pub(crate) use self::metrics::install as install_recorder;
use crate::aside::aside;

/// A process that the admin server reports on.
pub(crate) trait Subject: Send + Sync + 'static {
    /// Updates the gauges of the process.
    fn publish(&self);

    /// Appends the metrics that do not pass through the recorder, in the text format of Prometheus.
    fn append_metrics(&self, _text: &mut String) {}

    /// Returns the body of `/health/ready` if the process is ready, else the reason why it is not.
    fn readiness(&self) -> Result<Value, String>;

    /// Returns the body of `/status`.
    fn status(&self) -> impl Serialize;
}

impl Subject for Server {
    fn publish(&self) {
        metrics::publish(self, self.clock.now());
    }

    fn append_metrics(&self, text: &mut String) {
        // Writing to a string cannot fail.
        _ = metrics::write_durations(self, text);
    }

    fn readiness(&self) -> Result<Value, String> {
        Self::readiness(self, self.clock.now())?;
        Ok(json!({ "ready": true, "complete": self.links.was_complete() }))
    }

    fn status(&self) -> impl Serialize {
        Status::of(self, self.clock.now())
    }
}

/// Answers the admin server of another node.
pub(crate) async fn answer(server: &Arc<Server>, topic: &str) -> node_core::cluster::control::Response {
    let (server, topic) = (server.clone(), topic.to_owned());
    let status = aside(move || json!({ topic: Status::of(&server, server.clock.now()) })).await;
    node_core::cluster::control::Response::Inspected(status.to_string())
}

/// The state of the HTTP handlers.
struct Admin<S> {
    subject: Arc<S>,
    recorder: PrometheusHandle,
}

impl<S> Clone for Admin<S> {
    fn clone(&self) -> Self {
        Self { subject: self.subject.clone(), recorder: self.recorder.clone() }
    }
}

/// Serves until `closing` is cancelled.
///
/// # Errors
/// If the socket cannot be used.
pub(crate) async fn run(
    subject: Arc<impl Subject>,
    recorder: PrometheusHandle,
    listener: TcpListener,
    closing: CancellationToken,
) -> io::Result<()> {
    let listener = AdminListener::new(net::TcpListener::from_std(listener)?);
    let upkeep = upkeep(recorder.clone());
    let serving = axum::serve(listener, router(Admin { subject, recorder }));
    tokio::select! {
        outcome = serving.into_future() => outcome,
        () = upkeep => Ok(()),
        () = closing.cancelled() => Ok(()),
    }
}

fn router<S: Subject>(admin: Admin<S>) -> Router {
    Router::new()
        .route("/metrics", get(metrics::<S>))
        .route("/health/live", get(|| async { "alive\n" }))
        .route("/health/ready", get(ready::<S>))
        .route("/status", get(status::<S>))
        .fallback(unknown)
        .with_state(admin)
}

async fn metrics<S: Subject>(State(admin): State<Admin<S>>) -> impl IntoResponse {
    let text = aside(move || metrics::render(&*admin.subject, &admin.recorder)).await;
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text)
}

async fn ready<S: Subject>(State(admin): State<Admin<S>>) -> impl IntoResponse {
    match admin.subject.readiness() {
        Ok(said) => (StatusCode::OK, Json(said)),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, Json(json!({ "ready": false, "reason": reason }))),
    }
}

async fn status<S: Subject>(State(admin): State<Admin<S>>) -> impl IntoResponse {
    aside(move || Json(admin.subject.status()).into_response()).await
}

async fn unknown() -> impl IntoResponse {
    let paths = ["/metrics", "/health/live", "/health/ready", "/status"];
    (StatusCode::NOT_FOUND, Json(json!({ "error": "there is nothing here", "paths": paths })))
}

async fn upkeep(recorder: PrometheusHandle) {
    let mut interval = time::interval(metrics::UPKEEP_INTERVAL);
    loop {
        interval.tick().await;
        recorder.run_upkeep();
    }
}

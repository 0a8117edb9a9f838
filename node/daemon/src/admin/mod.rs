//! The admin server: metrics, health and status over HTTP, on a thread of its own.
//!
//! | path | answer |
//! |---|---|
//! | `GET /metrics` | Prometheus text |
//! | `GET /health/live` | 200 as long as the process runs |
//! | `GET /health/ready` | 200 while the process does its work; else 503 |
//! | `GET /status` | JSON |
//! | `GET /` | at a node: the [`console`] |
//! | `GET /v1/bdbs…` | at a node: whether clients should use this region |
//!
//! A node is ready once it has its data. It is not ready while something keeps it from taking writes that it should
//! take (its disk, its clock, or a cluster that it does not belong to or cannot reach), or while another region refuses
//! them. The response then gives the reason. Health never waits for a stripe.
//!
//! The admin server starts before everything else and ends last, so that starts and stops can be observed. Nodes and
//! gateways share it and differ in what they report (`Subject`).

mod availability;
pub mod console;
mod findings;
mod guard;
mod limits;
mod listener;
pub(crate) mod metrics;
mod region;

use std::{io, net::TcpListener, sync::Arc};

use ::metrics_exporter_prometheus::PrometheusHandle;
use axum::{
    Json, Router,
    extract::State,
    http::{StatusCode, header},
    middleware,
    response::IntoResponse,
    routing::get,
};
use config::TlsFiles;
use meridian_node::{
    limits::FILES_FOR_NODE,
    machine::process,
    server::{Server, status::Status},
    serving::tls::Handshakes,
};
use serde::Serialize;
use serde_json::{Value, json};
use tokio::{net, time};
use tokio_util::sync::CancellationToken;

use self::{
    listener::{AdminListener, Caller},
    region::Region,
};
pub(crate) use self::{metrics::install as install_recorder, region::answer};
use crate::{
    aside::aside,
    certificates::Certificates,
    limits::{ADMIN_CONNECTIONS_MAX, CERTIFICATES_INTERVAL},
};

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

    /// Completes the routes that all processes have.
    fn routes(self: Arc<Self>, common: Router) -> Router {
        common
    }

    /// Returns the certificate, if TLS is required.
    fn tls(&self) -> Option<TlsFiles<'_>> {
        None
    }

    /// Returns how many connections may be open.
    fn connections_max(&self) -> usize {
        ADMIN_CONNECTIONS_MAX
    }
}

impl Subject for Server {
    fn publish(&self) {
        metrics::publish(self, self.clock.now());
    }

    fn append_metrics(&self, text: &mut String) {
        // Writing to a string cannot fail.
        _ = metrics::write_durations(self, text).and(metrics::write_usage(self, text));
    }

    fn readiness(&self) -> Result<Value, String> {
        Self::readiness(self, self.clock.now())?;
        Ok(json!({ "ready": true, "complete": self.links.was_complete() }))
    }

    fn status(&self) -> impl Serialize {
        Status::of(self, self.clock.now())
    }

    fn routes(self: Arc<Self>, common: Router) -> Router {
        let own = availability::routes().merge(console::routes()).with_state(Arc::new(Region::new(self.clone())));
        common.merge(own).layer(middleware::from_fn_with_state(self, guard::guard))
    }

    fn tls(&self) -> Option<TlsFiles<'_>> {
        // Browsers and health checks have no certificates of their own.
        self.config.tls.files().filter(|_| self.config.node.admin_tls).map(|files| TlsFiles { ca: None, ..files })
    }

    fn connections_max(&self) -> usize {
        let taken = u64::from(self.config.limits.maxclients) + FILES_FOR_NODE;
        let spare = process::raise_file_limit().map_or(u64::MAX, |files| files.saturating_sub(taken));
        usize::try_from(spare / 2).unwrap_or(usize::MAX).clamp(ADMIN_CONNECTIONS_MAX, limits::CONNECTIONS_MAX)
    }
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
/// If the socket or the certificate cannot be used.
pub(crate) async fn run(
    subject: Arc<impl Subject>,
    recorder: PrometheusHandle,
    listener: TcpListener,
    closing: CancellationToken,
) -> io::Result<()> {
    let (tls, mut certificates) =
        (subject.tls().map(Handshakes::new).transpose()?.map(Arc::new), Certificates::default());
    if let Some((files, tls)) = subject.tls().zip(tls.clone()) {
        certificates.watch("admin", files, move |files| Ok(tls.reload(files)?));
    }
    let listener = AdminListener::new(net::TcpListener::from_std(listener)?, tls, subject.connections_max());
    let upkeep = upkeep(recorder.clone());
    let router = subject.clone().routes(router(Admin { subject, recorder }));
    let serving = axum::serve(listener, router.into_make_service_with_connect_info::<Caller>());
    tokio::select! {
        outcome = serving.into_future() => outcome,
        () = upkeep => Ok(()),
        () = renew(certificates) => Ok(()),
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

async fn renew(mut certificates: Certificates) {
    let mut interval = time::interval(CERTIFICATES_INTERVAL);
    loop {
        interval.tick().await;
        certificates.look();
    }
}

async fn upkeep(recorder: PrometheusHandle) {
    let mut interval = time::interval(metrics::UPKEEP_INTERVAL);
    loop {
        interval.tick().await;
        recorder.run_upkeep();
    }
}

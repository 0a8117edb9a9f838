//! The routes by which clients choose a region. They are those of the REST API of Redis Enterprise, which redis-py,
//! Jedis and Lettuce know. A region appears as one database with the id 1.

use std::{net::IpAddr, sync::Arc, time::Duration};

use axum::{
    Json, Router,
    extract::{ConnectInfo, State},
    http::{HeaderMap, StatusCode, Uri, header::HOST, uri::Authority},
    response::{IntoResponse, Response},
    routing::get,
};
use meridian_node::server::status::Overview;
use serde_json::{Value, json};

use super::{limits::TOLERANCE, listener::Caller, region::Region};

pub(super) fn routes() -> Router<Arc<Region>> {
    Router::new()
        .route("/v1/bdbs", get(databases))
        .route("/v1/bdbs/1/availability", get(availability))
        .route("/v1/local/bdbs/1/endpoint/availability", get(availability))
}

/// Lists the database. A client looks for the host that it dials, so the answer has every name that it may use.
async fn databases(
    State(region): State<Arc<Region>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    headers: HeaderMap,
) -> Json<Value> {
    let mut hosts = Overview::hosts(&region.server);
    let asked = headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    hosts.extend(asked.map(|asked| asked.host().trim_matches(['[', ']']).to_owned()));
    hosts.extend(caller.dialled.map(|address| address.to_string()));
    hosts.extend(caller.dialled.filter(IpAddr::is_loopback).map(|_| "localhost".to_owned()));
    let endpoint = |host: &String| json!({ "dns_name": host, "addr": Vec::from_iter(host.parse::<IpAddr>().ok()) });
    let endpoints: Vec<_> = hosts.iter().map(endpoint).collect();
    Json(json!([{ "uid": 1, "name": region.server.config.region.name.as_str(), "endpoints": endpoints }]))
}

async fn availability(State(region): State<Arc<Region>>, uri: Uri) -> Response {
    let refusal = |status, code, why: &str| (status, Json(json!({ "error_code": code, "description": why })));
    let tolerance = match tolerance(uri.query().unwrap_or_default()) {
        Ok(tolerance) => tolerance,
        Err(why) => return refusal(StatusCode::BAD_REQUEST, "invalid_request", why).into_response(),
    };
    match region.overview().await.availability(tolerance) {
        Ok(()) => StatusCode::OK.into_response(),
        Err(why) => refusal(StatusCode::SERVICE_UNAVAILABLE, "bdb_unavailable", &why.to_string()).into_response(),
    }
}

/// Returns the lag that a query tolerates; `None` if it does not ask about lag.
fn tolerance(query: &str) -> Result<Option<Duration>, &'static str> {
    let (mut checks_lag, mut tolerance) = (false, TOLERANCE);
    for parameter in query.split('&').filter_map(|parameter| parameter.split_once('=')) {
        match parameter {
            ("extend_check", "lag") => checks_lag = true,
            ("extend_check", _) => return Err("the only value of extend_check is lag"),
            ("availability_lag_tolerance_ms", ms) => {
                let ms = ms.parse::<u32>().or(Err("availability_lag_tolerance_ms must be from 0 to 4294967295"))?;
                tolerance = Duration::from_millis(ms.into());
            }
            _ => {}
        }
    }
    Ok(checks_lag.then_some(tolerance))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::{TOLERANCE, tolerance};

    #[test]
    fn lag_counts_only_on_request() {
        assert_eq!(tolerance(""), Ok(None));
        assert_eq!(tolerance("availability_lag_tolerance_ms=7&other=1"), Ok(None));
        assert_eq!(tolerance("extend_check=lag"), Ok(Some(TOLERANCE)));
        assert_eq!(tolerance("availability_lag_tolerance_ms=7&extend_check=lag"), Ok(Some(Duration::from_millis(7))));
        assert!(tolerance("extend_check=log").is_err() && tolerance("availability_lag_tolerance_ms=-1").is_err());
    }
}

//! Requires TLS and a log-in at the admin port of a node, as far as its configuration asks for them.
//!
//! Every path is guarded unless it is named here. A log-in is HTTP Basic authentication with the name and password of a
//! user of the Redis protocol, who may read what the matching command would show.

use std::{net::IpAddr, sync::Arc};

use axum::{
    Json,
    extract::{ConnectInfo, Request, State},
    http::{HeaderMap, HeaderValue, StatusCode, header, uri::Authority},
    middleware::Next,
    response::{IntoResponse, Response},
};
use base64::{Engine, prelude::BASE64_STANDARD};
use meridian_node::server::{
    Server,
    status::access::{
        Denied, Reading, {self},
    },
};
use serde_json::json;

use super::{console, listener::Caller};

pub(super) async fn guard(
    State(server): State<Arc<Server>>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    request: Request,
    next: Next,
) -> Response {
    let (path, config) = (request.uri().path(), &server.config.node);
    let reading = match path {
        "/health/live" | "/health/ready" => None,
        _ if config.admin_tls && !caller.is_encrypted => {
            return (StatusCode::BAD_REQUEST, Json(json!({ "error": "this port requires HTTPS" }))).into_response();
        }
        // The page has to load before it can ask for a password. Its files are the same on every node.
        _ if !config.admin_login || console::is_file(path) => None,
        _ if path.starts_with("/v1/") || path.starts_with("/console/keys/") => Some(Reading::Availability),
        _ => Some(Reading::Figures),
    };
    match reading.and_then(|reading| refusal(&server, caller, request.headers(), reading)) {
        Some(refusal) => refusal,
        None => next.run(request).await,
    }
}

/// Returns the response for a request that may not read this.
pub(super) fn refusal(server: &Server, caller: Caller, headers: &HeaderMap, reading: Reading) -> Option<Response> {
    let reader = (caller.address, is_named_local(headers));
    let check = |(name, password): (Vec<u8>, Vec<u8>)| access::check(server, reader, &name, &password, reading);
    let denied = login(headers).map_or(Err(Denied::Unknown), check).err()?;
    let status = if denied == Denied::Unknown { StatusCode::UNAUTHORIZED } else { StatusCode::FORBIDDEN };
    let mut response = (status, Json(json!({ "error": denied.to_string() }))).into_response();
    // The console has its own form. A challenge would open the browser's dialog over it.
    if status == StatusCode::UNAUTHORIZED && !headers.contains_key("x-requested-with") {
        let challenge = HeaderValue::from_static(r#"Basic realm="Meridian", charset="UTF-8""#);
        response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
    }
    Some(response)
}

/// Returns whether `Host` is an address or `localhost`. Whoever owns another name can point it at this machine, and
/// their page then counts as the node's own in a browser.
fn is_named_local(headers: &HeaderMap) -> bool {
    let host = headers.get(header::HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
    host.is_some_and(|it| it.host() == "localhost" || it.host().trim_matches(['[', ']']).parse::<IpAddr>().is_ok())
}

/// Returns the name and password of a request (RFC 7617).
fn login(headers: &HeaderMap) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, encoded) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let both = BASE64_STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
    let colon = both.iter().position(|byte| *byte == b':')?;
    Some((both[..colon].to_vec(), both[colon + 1..].to_vec()))
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderMap, header::AUTHORIZATION};

    #[test]
    fn password_is_all_after_the_first_colon() {
        let login = |value: &str| super::login(&HeaderMap::from_iter([(AUTHORIZATION, value.parse().unwrap())]));
        assert_eq!(login("basic YTpiOmM="), Some((b"a".into(), b"b:c".into())));
        for other in ["Bearer YTpiOmM=", "Basic YQ==", "Basic ?", "Basic"] {
            assert_eq!(login(other), None);
        }
    }
}

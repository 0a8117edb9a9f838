//! A small HTTP client for requests to processes on this machine, as an operator makes them.

use std::{sync::OnceLock, time::Duration};

use anyhow::{Context, Result};
use serde::{Serialize, de::DeserializeOwned};
use ureq::Agent;

/// How long an answer may take.
const TIMEOUT: Duration = Duration::from_secs(10);

fn agent() -> &'static Agent {
    static AGENT: OnceLock<Agent> = OnceLock::new();
    // Without a proxy: a proxy from the environment cannot reach the loopback interface of this machine. Connections
    // are not kept: the process at the other end may be killed between two requests.
    AGENT.get_or_init(|| {
        let config = Agent::config_builder().timeout_global(Some(TIMEOUT)).proxy(None).max_idle_connections(0);
        // Each request fills new buffers with zeros, and the default size takes a millisecond without optimisation.
        config.input_buffer_size(16 << 10).output_buffer_size(4 << 10).build().new_agent()
    })
}

/// Sends a `GET` request and returns the body as text.
///
/// # Errors
/// If there is no answer, or its status is not 2xx.
pub fn read_text(url: &str) -> Result<String> {
    let response = agent().get(url).call().with_context(|| format!("GET {url}"))?;
    response.into_body().read_to_string().with_context(|| format!("GET {url}"))
}

/// Sends a `GET` request and returns the JSON body.
///
/// # Errors
/// As for [`read_text`], and if the body is not the expected JSON.
pub fn read_json<T: DeserializeOwned>(url: &str) -> Result<T> {
    serde_json::from_str(&read_text(url)?).with_context(|| format!("GET {url}"))
}

/// Returns the sum of all samples of a metric from this admin port; zero if there are none.
///
/// # Errors
/// If the process does not answer, or not with metrics.
pub(crate) fn metric(admin: &str, name: &str) -> Result<f64> {
    let text = read_text(&format!("http://{admin}/metrics"))?;
    let of_name = |line: &&str| {
        let rest = line.strip_prefix(name);
        rest.is_some_and(|rest| rest.starts_with([' ', '{']))
    };
    let samples = text.lines().filter(of_name).map(|line| {
        let value = line.rsplit(' ').next().unwrap_or_default();
        value.parse::<f64>().with_context(|| format!("not a sample: {line}"))
    });
    samples.sum()
}

/// Sends a `PUT` request with a JSON body.
///
/// # Errors
/// If there is no answer, or its status is not 2xx.
pub(crate) fn put(url: &str, body: &impl Serialize) -> Result<()> {
    agent().put(url).send_json(body).map(drop).with_context(|| format!("PUT {url}"))
}

/// Sends a `POST` request with a JSON body.
///
/// # Errors
/// If there is no answer, or its status is not 2xx.
pub(crate) fn post(url: &str, body: &impl Serialize) -> Result<()> {
    agent().post(url).send_json(body).map(drop).with_context(|| format!("POST {url}"))
}

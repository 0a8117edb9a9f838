//! Real gateways on loopback. They share one log and one recorder of metrics, so each test has regions of its own names.

mod clone;
mod common;
mod hostile;
mod links;
mod metrics;
mod split;

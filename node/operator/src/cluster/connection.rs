//! Sends requests to nodes over their bus, with the region's certificates if it has any.
//!
//! A [`Caller`] sends one request to one node. It needs no cluster, so it can also reach nodes that are in none yet.

use std::{path::PathBuf, sync::Arc};

use anyhow::Context;
use bus::control::{Control, Unanswered};
use clap::Args;
use config::{NodeConfig, PeerAddress, RegionName, TlsFiles};
use futures_util::future::join_all;
use geo_link::tls::Credentials;
use node_client::credentials;
use node_cluster::{
    ClusterMap, Refused,
    control::{Introduction, Loss, Request, Response},
};
use tokio::time::{Instant, sleep};

use super::limits;
use crate::{UsageError, ports};

/// The credentials that an operator presents to the nodes of a region.
#[derive(Debug, Args)]
#[command(next_help_heading = "Connection")]
pub(super) struct CredentialArgs {
    /// The configuration file of any node of the region: gives the certificates and, without --node, the nodes to ask
    #[arg(long, value_name = "FILE", env = "MERIDIAN_CONFIG", conflicts_with_all = ["cert", "key", "ca", "region"])]
    config: Option<PathBuf>,

    /// A certificate of the region, PEM; without this and --config, connections are in plain text
    #[arg(long, value_name = "FILE", requires_all = ["key", "ca", "region"])]
    cert: Option<PathBuf>,

    /// The certificate's private key, PEM
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,

    /// The authorities that signed the nodes' certificates, PEM
    #[arg(long, value_name = "FILE", requires = "cert")]
    ca: Option<PathBuf>,

    /// The name of the region, as in all its certificates
    #[arg(long, value_name = "NAME", requires = "cert")]
    region: Option<RegionName>,
}

impl CredentialArgs {
    /// Returns a caller with these credentials, and the configuration file that they came from.
    ///
    /// # Errors
    /// [`UsageError`] if the file is wrong; other errors if a certificate cannot be used.
    pub(super) fn caller(&self) -> anyhow::Result<(Caller, Option<NodeConfig>)> {
        if let Some(path) = &self.config {
            let config = NodeConfig::load(path).map_err(UsageError::new)?;
            return Ok((Caller::new(credentials::of_node(&config)?), Some(config)));
        }
        let (Some(cert), Some(key), Some(ca), Some(region)) = (&self.cert, &self.key, &self.ca, &self.region) else {
            return Ok((Caller::new(None), None));
        };
        let files = TlsFiles { cert, key, ca: Some(ca) };
        let credentials = credentials::from_files(region.as_str(), files).context("cannot use the certificates")?;
        Ok((Caller::new(Some(credentials)), None))
    }
}

/// The cluster to work on.
#[derive(Debug, Args)]
pub(super) struct NodeArgs {
    /// The bus address of any node of the cluster
    #[arg(long, value_name = "HOST:PORT", env = "MERIDIAN_CLUSTER_NODE", help_heading = "Connection")]
    node: Option<PeerAddress>,

    #[command(flatten)]
    credentials: CredentialArgs,
}

impl NodeArgs {
    /// Returns a caller, and the bus address of a node that answers. Any port of the node works, not only its bus.
    ///
    /// The node of a configuration file may be down, or not have joined yet. Then one of its seeds takes its place.
    ///
    /// # Errors
    /// [`UsageError`] if no node is named, those of [`CredentialArgs::caller`], and an error if no node answers.
    pub(super) async fn reach(&self) -> anyhow::Result<(Caller, String)> {
        let (caller, config) = self.credentials.caller()?;
        let config = config.filter(|_| self.node.is_none());
        let node = self.node.clone().or_else(|| config.as_ref()?.cluster.bus_address()).ok_or_else(|| {
            UsageError::new("name a node of the cluster: --node HOST:PORT of its bus, or --config FILE of a node")
        })?;
        if let Some(config) = &config {
            for address in [&node].into_iter().chain(&config.cluster.seeds).map(ToString::to_string) {
                let answer = caller.introduction(&address).await;
                if answer.is_ok_and(|answer| answer.is_founded && answer.region_id == config.region.id.number()) {
                    return Ok((caller, address));
                }
            }
        }
        let node = caller.reach(&node.to_string()).await?;
        Ok((caller, node))
    }
}

/// Why a node or a cluster did not do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum OperateError {
    /// A node cannot be reached, and has not received the request.
    #[error("{address} does not answer: {error}")]
    Unreachable {
        /// The address of the node.
        address: String,
        /// The cause.
        error: Unanswered,
    },
    /// A node may have carried out a request, but its answer was lost.
    #[error("{address} may have made the change, but its answer was lost ({error}): see `meridian cluster status`")]
    Unknown {
        /// The address of the node.
        address: String,
        /// The cause.
        error: Unanswered,
    },
    /// A node sent an answer that does not fit the request.
    #[error("{0} sent an answer that does not fit the request; does it run another version?")]
    UnexpectedAnswer(String),
    /// The map refuses the change.
    #[error("the cluster refuses: {0}")]
    Refused(Refused),
    /// The node could not do what was asked.
    #[error("{address}: {reason}")]
    Failed {
        /// The address of the node.
        address: String,
        /// The reason that the node gives.
        reason: String,
    },
    /// No node accepted the request as leader.
    #[error(
        "no node of the cluster took the request: it has no leader. If most of its voters are lost for good, see \
         `meridian cluster recover`"
    )]
    Leaderless,
    /// The node is in no cluster.
    #[error("{0} is in no cluster yet: see `meridian cluster create`")]
    NotFounded(String),
    /// Some nodes did not learn of a change in time.
    #[error(
        "the change is made, but after {} s these nodes do not know of it: {}",
        limits::KNOWN_MAX.as_secs(),
        .0.join(", ")
    )]
    NotKnown(Vec<String>),
}

/// Sends requests to nodes.
#[derive(Debug)]
pub struct Caller {
    control: Control,
}

impl Caller {
    /// Creates a caller with these credentials, or one that uses plain text. Connections are opened on demand.
    pub fn new(credentials: Option<Arc<Credentials>>) -> Self {
        Self { control: Control::new(credentials) }
    }

    /// Sends a request to a node, and returns its answer.
    ///
    /// # Errors
    /// [`OperateError::Unreachable`] if the request was not sent, [`OperateError::Unknown`] if it may have arrived.
    pub(crate) async fn ask(&self, address: &str, request: &Request) -> Result<Response, OperateError> {
        let answer = self.control.ask(address, request, limits::PATIENCE).await;
        answer.map_err(|error| unanswered(address, error))
    }

    /// Returns the bus address of the node at this address, which may be any of its ports. Checks that the node
    /// answers.
    ///
    /// # Errors
    /// [`UsageError`] that names the port, if it is not the bus and does not lead to it; [`OperateError`] if no node
    /// answers.
    pub(super) async fn reach(&self, address: &str) -> anyhow::Result<String> {
        let error = match self.introduction(address).await {
            Err(error @ OperateError::Unreachable { .. }) => error,
            Err(error) => return Err(error.into()),
            Ok(_) => return Ok(address.to_owned()),
        };
        let Ok(named) = address.parse() else { return Err(error.into()) };
        match ports::bus_of(&named).await {
            Some(Ok(bus)) => Ok(self.introduction(&bus.to_string()).await.map(|_| bus.to_string())?),
            Some(Err(other)) => Err(UsageError::new(other).into()),
            None => Err(error.into()),
        }
    }

    /// Asks a node for its identity and state.
    ///
    /// # Errors
    /// [`OperateError`]
    pub async fn introduction(&self, address: &str) -> Result<Introduction, OperateError> {
        match self.ask(address, &Request::Introduce).await.map_err(as_unreachable)? {
            Response::Introduction(introduction) => Ok(introduction),
            other => Err(unexpected(address, other)),
        }
    }

    /// Asks a node for its copy of the map.
    ///
    /// # Errors
    /// [`OperateError`]
    pub async fn map(&self, address: &str) -> Result<ClusterMap, OperateError> {
        match self.ask(address, &Request::Map).await.map_err(as_unreachable)? {
            Response::Map(map) => Ok(*map),
            other => Err(unexpected(address, other)),
        }
    }

    /// Tells a node to continue without other nodes that are permanently lost.
    ///
    /// # Errors
    /// [`OperateError`]
    pub(crate) async fn outlive(&self, address: &str, loss: Loss) -> Result<(), OperateError> {
        match self.ask(address, &Request::Outlive(loss)).await? {
            Response::Done => Ok(()),
            other => Err(unexpected(address, other)),
        }
    }

    /// Waits until `is_known` holds for the map of each of these nodes. Calls `told` with how many there are so far,
    /// and of how many.
    ///
    /// # Errors
    /// [`OperateError::NotKnown`] if some maps still lack the change after [`limits::KNOWN_MAX`].
    pub(crate) async fn until_known(
        &self,
        addresses: &[String],
        is_known: impl Fn(&ClusterMap) -> bool,
        mut told: impl FnMut(usize, usize),
    ) -> Result<(), OperateError> {
        let until = Instant::now() + limits::KNOWN_MAX;
        let mut lacking = addresses.to_vec();
        loop {
            let maps = join_all(lacking.iter().map(|address| self.map(address))).await;
            let known = maps.into_iter().map(|map| map.is_ok_and(|map| is_known(&map)));
            lacking =
                lacking.iter().zip(known).filter(|(_, known)| !known).map(|(address, _)| address.clone()).collect();
            told(addresses.len() - lacking.len(), addresses.len());
            if lacking.is_empty() {
                return Ok(());
            }
            if Instant::now() >= until {
                return Err(OperateError::NotKnown(lacking));
            }
            sleep(limits::POLL).await;
        }
    }

    /// Closes all connections.
    pub(crate) async fn hang_up(self) {
        self.control.close().await;
    }
}

fn unanswered(address: &str, error: Unanswered) -> OperateError {
    let address = address.to_owned();
    if error.was_sent() {
        OperateError::Unknown { address, error }
    } else {
        OperateError::Unreachable { address, error }
    }
}

/// Treats a lost answer like an unreachable node: if a request changes nothing, it does not matter whether it arrived.
fn as_unreachable(error: OperateError) -> OperateError {
    match error {
        OperateError::Unknown { address, error } => OperateError::Unreachable { address, error },
        other => other,
    }
}

/// Turns an answer of another kind than expected into an error.
pub(super) fn unexpected(address: &str, response: Response) -> OperateError {
    let address = address.to_owned();
    match response {
        Response::Refused(refused) => OperateError::Refused(refused),
        Response::Failed(reason) => OperateError::Failed { address, reason },
        _ => OperateError::UnexpectedAnswer(address),
    }
}

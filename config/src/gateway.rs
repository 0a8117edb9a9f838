//! The configuration of a gateway that runs as a separate process. It is the endpoint of a region's links if the region
//! is a cluster.
//!
//! `[cluster]` configures the *bus* of the region, which connects the gateway and the nodes, as it does for nodes.
//! `[gateway]` and `[[peer]]` configure the links to other regions, as they do for a node with a gateway inside. A
//! gateway stores no data, so it has no folder and no memory settings.
//!
//! The essential settings have no default: the gateway's name, the nodes of its region, and the other regions. A
//! gateway without them would only appear to work.

use std::{
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    thread,
};

use serde::{Deserialize, Serialize};

use crate::{Announced, Clock, GatewayName, Listen, Log, Peer, PeerAddress, Problems, Region, Report, TlsFiles};

/// A gateway.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct GatewayConfig {
    /// The region of the gateway.
    pub region: Region,
    /// The gateway's endpoint for links.
    pub gateway: LinkEnd,
    /// The nodes of the region, and how they reach the gateway.
    #[serde(default)]
    pub cluster: Bus,
    /// The HTTP server.
    #[serde(default)]
    pub admin: Admin,
    /// How far clocks are trusted.
    #[serde(default)]
    pub clock: Clock,
    /// The other regions.
    #[serde(rename = "peer", default)]
    pub peers: Vec<Peer>,
    /// Logging.
    #[serde(default)]
    pub log: Log,
}

impl GatewayConfig {
    /// Loads and checks a file. Relative paths in the file are relative to its folder.
    ///
    /// # Errors
    /// A [`Report`] of all problems.
    pub fn load(path: impl AsRef<Path>) -> Result<Self, Report> {
        let path = path.as_ref();
        crate::load_with(path, |config: Self, problems| config.finished(path, problems))
    }

    /// Parses and checks a text. `file_name` is used in errors, and as the base for relative paths.
    ///
    /// # Errors
    /// A [`Report`] of all problems.
    pub fn parse(file_name: &str, text: &str) -> Result<Self, Report> {
        crate::parse_with(file_name, text, |config: Self, problems| config.finished(Path::new(file_name), problems))
    }

    fn finished(mut self, file: &Path, problems: &mut Problems) -> Self {
        self.rebase(file);
        self.check(problems);
        self
    }

    /// Resolves relative paths against the folder of `file`.
    fn rebase(&mut self, file: &Path) {
        let Some(folder) = file.parent() else { return };
        let Self { gateway, cluster, .. } = self;
        let gateway = [&mut gateway.cert, &mut gateway.key, &mut gateway.ca];
        let cluster = [&mut cluster.cert, &mut cluster.key, &mut cluster.ca];
        for path in gateway.into_iter().chain(cluster).flatten() {
            *path = folder.join(&path);
        }
    }
}

/// `[gateway]`: the region's endpoint for links. Both ends of a link always present a certificate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkEnd {
    /// The gateway's name, unique within its region.
    pub name: GatewayName,
    /// The address on which links of other regions arrive.
    #[serde(default)]
    pub listen: Listen,
    /// The region's certificate chain, PEM. The certificate contains the name of the region.
    #[serde(default)]
    pub cert: Option<PathBuf>,
    /// The private key, PEM.
    #[serde(default)]
    pub key: Option<PathBuf>,
    /// The certificate authorities of the regions, PEM.
    #[serde(default)]
    pub ca: Option<PathBuf>,
    /// The number of threads that carry streams. See [`LinkEnd::thread_count`].
    #[serde(default)]
    pub threads: Option<u16>,
}

impl LinkEnd {
    /// Returns the number of threads that carry streams: the configured one, or one for each core but the first. That
    /// core is left to the thread that answers nodes and votes.
    pub fn thread_count(&self) -> usize {
        let by_cores = || thread::available_parallelism().map_or(1, |cores| (cores.get() - 1).max(1));
        self.threads.map_or_else(by_cores, usize::from)
    }

    /// Returns the certificate files. All of them are present after a successful check.
    pub fn files(&self) -> Option<TlsFiles<'_>> {
        TlsFiles::all(&self.cert, &self.key, &self.ca)
    }
}

/// `[cluster]`: the nodes of the region, and how they reach this gateway.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Bus {
    /// The address on which nodes of the region connect.
    pub listen: Listen,
    /// The address that nodes use to reach this gateway. `None` means the address of `listen`.
    pub announce: Option<Announced>,
    /// Nodes through which the gateway finds the cluster.
    pub seeds: Vec<PeerAddress>,
    /// The gateway's certificate chain for the bus, PEM. The certificate contains the name of the region.
    pub cert: Option<PathBuf>,
    /// The private key, PEM.
    pub key: Option<PathBuf>,
    /// The certificate authorities of the nodes, PEM.
    pub ca: Option<PathBuf>,
}

impl Bus {
    /// Returns the certificate files if all three are set.
    pub fn files(&self) -> Option<TlsFiles<'_>> {
        TlsFiles::all(&self.cert, &self.key, &self.ca)
    }
}

/// `[admin]`: metrics, health and status.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Admin {
    /// The address of the HTTP server, which is unencrypted and needs no password.
    pub listen: Listen,
}

impl Admin {
    /// The default port: one above that of nodes, so that both can run on one machine.
    pub const PORT: u16 = crate::Node::ADMIN_PORT + 1;
}

impl Default for Admin {
    fn default() -> Self {
        Self { listen: Listen::At(SocketAddr::from((Ipv4Addr::LOCALHOST, Self::PORT))) }
    }
}

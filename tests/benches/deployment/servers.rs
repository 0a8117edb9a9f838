//! The two deployments that are compared. Each keeps four copies of the data.

use std::{
    collections::HashMap,
    env, fs,
    path::PathBuf,
    process::{Command, Stdio},
    sync::Arc,
};

use anyhow::{Context, Result};
use meridian_tests::{ChildProcess, Lab, until};
use rustls::{ClientConfig, RootCertStore};
use sim_wan::free_address;
use tempfile::TempDir;

const MAXMEMORY: &str = "64mb";
const POLICY: &str = "allkeys-lru";

/// Running servers.
pub(crate) struct Servers {
    pub(crate) name: &'static str,
    /// The port of the primary that takes the load.
    pub(crate) port: u16,
    /// All processes that count, that primary first.
    pub(crate) pids: Vec<u32>,
    /// The simulated WAN, which does not count.
    pub(crate) wan_pid: Option<u32>,
    _lab: Option<Lab>,
    peers: Vec<ChildProcess>,
}

/// A certificate for servers, and the settings of a client that trusts it.
pub(crate) struct Tls {
    pub(crate) client: Arc<ClientConfig>,
    cert: String,
    key: String,
    _folder: TempDir,
}

impl Tls {
    pub(crate) fn new() -> Result<Self> {
        let (made, folder) = (rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()])?, tempfile::tempdir()?);
        let [cert, key] = ["cert.pem", "key.pem"].map(|name| folder.path().join(name).display().to_string());
        fs::write(&cert, made.cert.pem())?;
        fs::write(&key, made.signing_key.serialize_pem())?;
        let mut roots = RootCertStore::empty();
        roots.add(made.cert.der().clone())?;
        #[expect(deprecated, reason = "the same provider as the servers")]
        let client = Arc::new(ClientConfig::builder().with_root_certificates(roots).with_no_client_auth());
        Ok(Self { client, cert, key, _folder: folder })
    }
}

impl Servers {
    /// Starts two linked regions, each with a primary, a replica and a gateway. They always use TLS among themselves.
    pub(crate) fn meridian(tls: Option<&Tls>) -> Result<Self> {
        let mut settings = vec![format!("memory.maxmemory={MAXMEMORY}"), format!("memory.maxmemory_policy={POLICY}")];
        settings.push("node.workers=1".to_owned());
        if let Some(Tls { cert, key, .. }) = tls {
            settings.extend([
                "tls.listen=127.0.0.1:0".to_owned(),
                format!("tls.cert={cert}"),
                format!("tls.key={key}"),
            ]);
        }
        let settings: Vec<_> = settings.iter().map(|setting| format!("--node-set={setting}")).collect();
        let shape = ["--regions=a,b", "--primaries=1", "--replicas=1", "--gateways=1", "--wan=none"];
        let lab = Lab::start(&shape.into_iter().chain(settings.iter().map(String::as_str)).collect::<Vec<_>>())?;
        let primary = *lab.regions[0].primaries()?.first().context("there is no primary")?;
        let name = if tls.is_some() { "cluster-announce-tls-port" } else { "port" };
        let port = primary.run::<HashMap<String, u16>>(&["CONFIG", "GET", name])?[name];
        let nodes = lab.regions.iter().flat_map(|region| &region.nodes).map(|node| node.pid);
        let gateways = lab.regions.iter().flat_map(|region| &region.gateways).map(|gateway| gateway.pid);
        let pids = [primary.pid].into_iter().chain(nodes.filter(|pid| *pid != primary.pid)).chain(gateways).collect();
        Ok(Self { name: "Meridian", port, pids, wan_pid: lab.wan_pid, _lab: Some(lab), peers: Vec::new() })
    }

    /// Starts a primary with three replicas. With `tls`, they use it among themselves too.
    pub(crate) fn peer(tls: Option<&Tls>) -> Result<Self> {
        let program = env::var_os("VALKEY_SERVER").and_then(|paths| env::split_paths(&paths).next());
        let program = program.unwrap_or_else(|| PathBuf::from("redis-server"));
        let free = || anyhow::Ok(free_address()?.port());
        let (plain, port, folder) = (free()?, free()?, tempfile::tempdir()?);
        let port = if tls.is_some() { port } else { plain };
        let mut servers =
            Self { name: "the peer", port, pids: Vec::new(), wan_pid: None, _lab: None, peers: Vec::new() };
        for place in 0..4 {
            let mut command = Command::new(&program);
            let [own, secure] = if place == 0 { [plain, port] } else { [free()?, free()?] }.map(|it| it.to_string());
            command.args(["--save", "", "--bind", "127.0.0.1", "--port", &own]).current_dir(&folder);
            command.args(["--maxmemory", MAXMEMORY, "--maxmemory-policy", POLICY]).stdout(Stdio::null());
            command.args(["--repl-diskless-sync-delay", "0", "--repl-diskless-load", "swapdb"]);
            if let Some(Tls { cert, key, .. }) = tls {
                command.args(["--tls-port", &secure, "--tls-replication", "yes", "--tls-auth-clients", "no"]);
                command.args(["--tls-cert-file", cert, "--tls-key-file", key, "--tls-ca-cert-file", cert]);
            }
            if place > 0 {
                command.args(["--replicaof", "127.0.0.1", &port.to_string()]);
            }
            let process = ChildProcess::start(&mut command, &folder.path().join(format!("{place}.log")))?;
            servers.pids.push(process.pid());
            servers.peers.push(process);
        }
        until("the replicas have a copy", || {
            let mut primary = redis::Client::open(("127.0.0.1", plain))?.get_connection()?;
            let replication: String = redis::cmd("INFO").arg("replication").query(&mut primary)?;
            Ok((replication.matches("state=online").count() == 3).then_some(()))
        })?;
        Ok(servers)
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        // Redis does not end when its standard input closes.
        self.peers.iter_mut().for_each(|peer| _ = peer.child().kill());
    }
}

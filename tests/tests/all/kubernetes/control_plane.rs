//! A real control plane of Kubernetes, on the loopback interface of a test's network: etcd, the API server, and the
//! controllers that the chart depends on.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Result, ensure};
use meridian_tests::{DEADLINE, Network, is_installed, until};
use serde_json::Value;
use ureq::{Agent, http::Request};

use super::{Process, items, succeed};

/// Where `kubectl proxy` offers the API without TLS.
const PROXY: &str = "http://127.0.0.1:8001";

const CONTROLLERS: &str = "statefulset,deployment,replicaset,job,endpointslice,garbagecollector,serviceaccount,\
                           pvc-protection,disruption";

const KUBECONFIG: &str = "
apiVersion: v1
kind: Config
clusters: [{ name: test, cluster: { server: 'https://127.0.0.1:6443', insecure-skip-tls-verify: true } }]
users: [{ name: test, user: { token: test } }]
contexts: [{ name: test, context: { cluster: test, user: test } }]
current-context: test
";

/// The processes of a control plane, and its clients.
pub(super) struct ControlPlane {
    dir: PathBuf,
    agent: Agent,
    processes: Vec<Process>,
}

impl ControlPlane {
    /// Returns whether all its programs are there. If not, prints which one is missing.
    pub(super) fn is_installed() -> bool {
        ["etcd", "kube-apiserver", "kube-controller-manager", "kubectl", "helm"].into_iter().all(is_installed)
    }

    pub(super) fn start(network: &Network) -> Result<Self> {
        let dir = network.dir().join("control-plane");
        fs::create_dir(&dir)?;
        fs::write(dir.join("kubeconfig"), KUBECONFIG)?;
        fs::write(dir.join("tokens"), "test,test,1,system:masters\n")?;
        let key = rcgen::KeyPair::generate()?;
        fs::write(dir.join("key"), key.serialize_pem())?;
        fs::write(dir.join("public"), key.public_key_pem())?;
        let config = Agent::config_builder().timeout_global(Some(DEADLINE)).proxy(None).http_status_as_error(false);
        let mut plane = Self { dir, agent: config.build().new_agent(), processes: Vec::new() };
        plane.run("etcd", "--data-dir=DIR/etcd --unsafe-no-fsync")?;
        plane.run(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379 --bind-address=127.0.0.1 --advertise-address=127.0.0.1 \
             --endpoint-reconciler-type=none --cert-dir=DIR --token-auth-file=DIR/tokens \
             --service-account-issuer=https://test --service-account-key-file=DIR/public \
             --service-account-signing-key-file=DIR/key --service-cluster-ip-range=10.96.0.0/24",
        )?;
        plane.run("kubectl", "--kubeconfig=DIR/kubeconfig --cache-dir=DIR/cache proxy")?;
        until("the API server is ready", || plane.call("GET", "/readyz", &Value::Null).map(Some))?;
        let flags = "--kubeconfig=DIR/kubeconfig --leader-elect=false --secure-port=0 --kube-api-qps=200";
        plane.run("kube-controller-manager", &format!("{flags} --controllers={CONTROLLERS}"))?;
        Ok(plane)
    }

    /// Starts a program. `DIR` in its flags stands for the folder of the control plane.
    fn run(&mut self, program: &str, flags: &str) -> Result<()> {
        let flags = flags.split(' ').map(|flag| flag.replace("DIR", &self.dir.to_string_lossy()));
        self.processes.push(Process::start(program, flags, &self.dir.with_file_name(format!("{program}.log")))?);
        Ok(())
    }

    /// Sends a request, and returns the answer; null if that is no JSON.
    pub(super) fn call(&self, method: &str, path: &str, body: &Value) -> Result<Value> {
        let kind = if method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let request = Request::builder().method(method).uri(format!("{PROXY}{path}")).header("content-type", kind);
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let mut response = self.agent.run(request.body(body)?)?;
        let answer = response.body_mut().read_to_string()?;
        ensure!(response.status().is_success(), "{method} {path}: {answer}");
        Ok(serde_json::from_str(&answer).unwrap_or_default())
    }

    pub(super) fn read(&self, path: &str) -> Result<Value> {
        self.call("GET", path, &Value::Null)
    }

    pub(super) fn list(&self, path: &str) -> Result<Vec<Value>> {
        Ok(items(&self.read(path)?["items"]).cloned().collect())
    }

    /// Runs kubectl in a namespace. A warning, as of Pod Security, is an error.
    pub(super) fn kubectl(&self, namespace: &str, args: &[&str]) -> Result<String> {
        succeed(self.client("kubectl").args(["--warnings-as-errors", "--namespace", namespace]).args(args))
    }

    /// Runs Helm in a namespace.
    pub(super) fn helm(&self, namespace: &str, args: &[&str]) -> Result<String> {
        succeed(self.client("helm").args(["--namespace", namespace]).args(args))
    }

    fn client(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("KUBECONFIG", self.dir.join("kubeconfig")).env("HOME", &self.dir);
        command
    }

    /// Returns a folder for files of the test.
    pub(super) fn dir(&self) -> &Path {
        &self.dir
    }
}

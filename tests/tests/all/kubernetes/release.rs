//! The life of a release, with nothing but Helm and kubectl, in namespaces that enforce the profile `restricted`.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use meridian_tests::{Network, meanwhile, meridian, until};
use redis::{
    Commands, Connection,
    cluster::{ClusterClient, ClusterConnection},
};
use serde_json::json;

use super::{control_plane::ControlPlane, deployed, kubelet::Kubelet, succeed, text, values::EVERYTHING};

const PASSWORD: &str = "a-password";
/// The pause between two steps of the kubelet.
const STEP_PAUSE: Duration = Duration::from_millis(250);
/// The pause between two writes of the load.
const WRITE_PAUSE: Duration = Duration::from_millis(2);
/// How long the client waits for a node before it asks another one.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// How long a change of the cluster may take. Moving half of all slots took 80 s on a machine with ten times too few
/// cores.
const CHANGE_MAX: Duration = Duration::from_secs(300);
/// How many keys the load has.
const KEYS: usize = 400;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn release_founds_grows_updates_repairs_and_shrinks_without_losing_a_write() {
    with_cluster(|plane| {
        let [us, eu] = ["us-east", "eu-west"].map(|region| Release { plane, region });
        us.install(json!({ "name": "eu-west", "id": 2 }), 1)?;
        eu.install(json!({ "name": "us-east", "id": 1 }), 0)?;
        Release { plane, region: "ap-south" }.is_valid_with_every_option()?;
        us.until_complete(1, 2)?;
        eu.until_complete(1, 1)?;

        let hooks = eu.run_hooks(&["--set=region.id=9,shards=1,replicasPerShard=0"])?;
        ensure!(hooks == [false, true], "another id is accepted without `lookup`");

        let mut load = Load::new(&us)?;
        (0..KEYS).try_for_each(|_| load.write())?;
        meanwhile(
            WRITE_PAUSE,
            || load.write(),
            || {
                us.grows().context("while the region grows")?;
                us.updates().context("in the rolling update")?;
                us.repairs().context("after the loss of a volume")?;
                us.shrinks().context("while the region shrinks")
            },
        )?;
        (0..KEYS).try_for_each(|_| load.write())?;

        let mut proxy = connect(&eu.service(), 6381)?;
        for (key, count) in &load.counts {
            let expected = (!key.starts_with("local:")).then_some(*count);
            until(&format!("{key} is {expected:?} in eu-west"), || {
                Ok((proxy.get::<_, Option<u64>>(key)? == expected).then_some(()))
            })?;
        }
        Ok(())
    });
}

/// Runs a test with a control plane whose pods run.
fn with_cluster(test: impl FnOnce(&ControlPlane) -> Result<()>) {
    if !ControlPlane::is_installed() {
        return;
    }
    Network::with(|network| {
        let plane = ControlPlane::start(network)?;
        let mut kubelet = Kubelet::start(network, &plane)?;
        meanwhile(STEP_PAUSE, || kubelet.step(), || test(&plane))
    });
}

/// The release `meridian` in the namespace of a region.
struct Release<'a> {
    plane: &'a ControlPlane,
    region: &'a str,
}

/// A line of `CLUSTER NODES`.
struct Member {
    id: String,
    pod: String,
    slots: usize,
}

impl Release<'_> {
    /// Installs the region's example with one shard, as the manual says.
    fn install(&self, mut peer: serde_json::Value, replicas: usize) -> Result<()> {
        self.create_namespace()?;
        let dir = self.plane.dir().join("certificates");
        succeed(Command::new(meridian()?).args(["certify", self.region, "--dir"]).arg(&dir))?;
        for purpose in ["bus", "links"] {
            let from = format!("--from-file={}", dir.join(self.region).join(purpose).display());
            self.kubectl(&["create", "secret", "generic", &format!("meridian-{purpose}"), &from])?;
        }
        let password = format!("--from-literal=password={PASSWORD}");
        self.kubectl(&["create", "secret", "generic", "meridian-password", &password])?;
        let users = format!("--from-literal=users.acl=user app on >{PASSWORD} ~* +@all -@admin");
        self.kubectl(&["create", "secret", "generic", "users", &users])?;

        peer["addresses"] = json!([format!("meridian-links.{}.svc.cluster.local:7379", text(&peer["name"]))]);
        let values = json!({
            "peers": [peer], "shards": 1, "replicasPerShard": replicas, "minReadySeconds": 0,
            "secrets": { "users": "users" }, "gateway": { "replicas": 1 }, "links": { "service": { "type": "ClusterIP" } },
            "node": { "config": {
                "node": { "workers": 1 },
                // On a busy machine, a primary must not be taken for failed: that may lose its last writes.
                "cluster": { "lease": "5s", "report_every": "500ms", "gossip_every": "1s" },
                "gateway": { "heartbeat": "500ms" },
                // The other region cannot bring these keys back.
                "prefix": [{ "starts_with": "local:", "reach": "nothing" }],
            } },
        });
        let file = self.plane.dir().join("values.json");
        fs::write(&file, values.to_string())?;
        let values = format!("--values={}", file.display());
        ensure!(self.run_hooks(&[&values])? == [true, true], "a hook blocks the first sync");
        self.helm(&["install", "meridian", &chart(), &self.example(), &values]).map(drop)
    }

    /// Runs the jobs as Argo CD does before it syncs: from `helm template`. Returns which of them have succeeded.
    fn run_hooks(&self, values: &[&str]) -> Result<Vec<bool>> {
        let objects = self.helm(&[&["template", "meridian", &chart(), &self.example()], values].concat())?;
        let file = self.plane.dir().join("job.yaml");
        let run = |job: &str| {
            fs::write(&file, job)?;
            let name = self.kubectl(&["create", "--output=name", &format!("--filename={}", file.display())])?;
            let path = format!("/apis/batch/v1/namespaces/{}/{}", self.region, name.trim().replace(".batch", "s"));
            let has_succeeded = poll("the job has ended", || {
                let status = &self.plane.read(&path)?["status"];
                Ok((status["succeeded"] == 1 || status["failed"] == 1).then_some(status["succeeded"] == 1))
            })?;
            self.kubectl(&["delete", name.trim()]).map(|_| has_succeeded)
        };
        objects.split("\n---\n").filter(|object| object.contains("\nkind: Job\n")).map(run).collect()
    }

    fn create_namespace(&self) -> Result<()> {
        let labels = ["enforce", "warn"].map(|mode| (format!("pod-security.kubernetes.io/{mode}"), "restricted"));
        let namespace = json!({ "metadata": { "name": self.region, "labels": BTreeMap::from(labels) } });
        self.plane.call("POST", "/api/v1/namespaces", &namespace).map(drop)
    }

    /// The API server accepts all its own kinds of objects, without an unknown field or a warning.
    fn is_valid_with_every_option(&self) -> Result<()> {
        self.create_namespace()?;
        let others = "--set=monitoring.podMonitor.enabled=false,monitoring.rules.enabled=false";
        let file = self.plane.dir().join("objects.yaml");
        fs::write(&file, self.helm(&["template", "meridian", &chart(), &self.example(), EVERYTHING, others])?)?;
        let file = format!("--filename={}", file.display());
        self.kubectl(&["create", "--dry-run=server", "--validate=strict", &file]).map(drop)
    }

    fn grows(&self) -> Result<()> {
        let before = self.servers()?;
        self.upgrade("shards=2")?;
        self.until_complete(2, 2)?;
        ensure!(before.is_subset(&self.servers()?), "a pod has restarted");
        Ok(())
    }

    fn updates(&self) -> Result<()> {
        let (before, ids) = (self.servers()?, self.ids()?);
        self.upgrade("node.config.slowlog.max_len=64,gateway.config.log.format=json")?;
        self.until_complete(2, 2)?;
        ensure!(before.is_disjoint(&self.servers()?), "a pod has not restarted");
        ensure!(self.ids()? == ids, "a node has not kept its id");
        let (_, length): (String, u32) =
            redis::cmd("CONFIG").arg(&["GET", "slowlog-max-len"]).query(&mut connect(&self.service(), 6379)?)?;
        ensure!(length == 64, "the node has its former settings");
        Ok(())
    }

    fn repairs(&self) -> Result<()> {
        let primary = self.until_complete(2, 2)?.into_iter().find(|member| member.slots > 0).context("no primary")?;
        let [claim, pod] = [format!("pvc/state-{}", primary.pod), format!("pod/{}", primary.pod)];
        self.kubectl(&["delete", "--wait=false", &claim, &pod])?;
        let is_whole = || Ok::<_, anyhow::Error>(self.nodes()?["status"]["readyReplicas"] == 4);
        let is_replaced = || self.ids().is_ok_and(|ids| !ids.contains(&primary.id));
        poll("the pod is not ready", || Ok((!is_whole()? || is_replaced()).then_some(())))?;
        match self.helm(&["upgrade", "meridian", &chart(), "--reuse-values", "--dry-run=server"]) {
            Ok(_) => ensure!(is_whole()?, "an upgrade is accepted while a node is down"),
            Err(refusal) => ensure!(refusal.to_string().contains("only 3 of 4 nodes are ready"), "{refusal}"),
        }
        poll("the node is replaced", || Ok((!self.ids()?.contains(&primary.id)).then_some(())))?;
        self.until_complete(2, 2).map(drop)
    }

    fn shrinks(&self) -> Result<()> {
        // As many nodes, but two of them would have to change their shard.
        let before = self.servers()?;
        let refusal = self.upgrade("shards=1,replicasPerShard=3").err().context("the layout is accepted")?;
        ensure!(refusal.to_string().contains("meridian-shrink"), "{refusal}");
        let refusal = self.upgrade("region.id=9").err().context("another id is accepted")?;
        ensure!(refusal.to_string().contains("cannot become us-east=9"), "{refusal}");
        ensure!(self.servers()? == before, "a refused upgrade has changed pods");

        self.upgrade("shards=1,replicasPerShard=1")?;
        self.until_complete(1, 2)?;
        let claims = format!("/api/v1/namespaces/{}/persistentvolumeclaims", self.region);
        poll("the volumes of the others are deleted", || Ok((self.plane.list(&claims)?.len() == 2).then_some(())))
    }

    fn upgrade(&self, values: &str) -> Result<String> {
        self.helm(&["upgrade", "meridian", &chart(), "--reuse-values", "--wait", "--timeout=5m", "--set", values])
    }

    /// Waits until these nodes are ready, and their shards have about equal shares of the slots.
    fn until_complete(&self, shards: usize, size: usize) -> Result<Vec<Member>> {
        poll(&format!("{} has {shards} shards of {size} nodes", self.region), || {
            let (members, share) = (self.members()?, 16_384 / shards);
            let primaries = members.iter().filter(|member| member.slots.abs_diff(share) <= share / 20).count();
            let set = self.nodes()?;
            let has_pods = ["replicas", "readyReplicas"].iter().all(|count| set["status"][count] == shards * size);
            Ok((has_pods && members.len() == shards * size && primaries == shards).then_some(members))
        })
    }

    /// Returns the StatefulSet.
    fn nodes(&self) -> Result<serde_json::Value> {
        self.plane.read(&format!("/apis/apps/v1/namespaces/{}/statefulsets/meridian-node", self.region))
    }

    fn members(&self) -> Result<Vec<Member>> {
        let lines: String = redis::cmd("CLUSTER").arg("NODES").query(&mut connect(&self.service(), 6379)?)?;
        let count = |range: &str| {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            Some(last.parse::<usize>().ok()? + 1 - first.parse::<usize>().ok()?)
        };
        let member = |line: &str| {
            let words: Vec<_> = line.split(' ').collect();
            let pod = words[1].split('.').next().unwrap_or_default().to_owned();
            Member { id: words[0].to_owned(), pod, slots: words[8..].iter().copied().filter_map(count).sum() }
        };
        Ok(lines.lines().map(member).collect())
    }

    fn ids(&self) -> Result<BTreeSet<String>> {
        Ok(self.members()?.into_iter().map(|member| member.id).collect())
    }

    /// Returns the uids of the pods of nodes and gateways.
    fn servers(&self) -> Result<BTreeSet<String>> {
        let selector = "labelSelector=statefulset.kubernetes.io/pod-name";
        let pods = self.plane.list(&format!("/api/v1/namespaces/{}/pods?{selector}", self.region))?;
        Ok(pods.iter().map(|pod| text(&pod["metadata"]["uid"]).to_owned()).collect())
    }

    fn service(&self) -> String {
        format!("meridian.{}.svc.cluster.local", self.region)
    }

    fn example(&self) -> String {
        format!("--values={}", deployed(&format!("helm/regions/{}.yaml", self.region)).display())
    }

    fn helm(&self, args: &[&str]) -> Result<String> {
        self.plane.helm(self.region, args)
    }

    fn kubectl(&self, args: &[&str]) -> Result<String> {
        self.plane.kubectl(self.region, args)
    }
}

/// A cluster client that increments keys in turn. A count that does not rise shows that a write was lost.
struct Load {
    client: ClusterClient,
    connection: Option<ClusterConnection>,
    /// The last acknowledged count of each key.
    counts: BTreeMap<String, u64>,
    writes: usize,
}

impl Load {
    fn new(release: &Release<'_>) -> Result<Self> {
        let builder =
            ClusterClient::builder([url("app", &release.service(), 6379)]).min_retry_wait(10).max_retry_wait(50);
        let client = builder.connection_timeout(ANSWER_MAX).response_timeout(ANSWER_MAX).retries(2).build()?;
        Ok(Self { client, connection: None, counts: BTreeMap::new(), writes: 0 })
    }

    fn write(&mut self) -> Result<()> {
        let key = format!("{}:{}", ["local", "shared"][self.writes % 2], self.writes % KEYS);
        self.writes += 1;
        let count: u64 = until(&format!("{key} is written"), || {
            let mut connection = self.connection.take().map_or_else(|| self.client.get_connection(), Ok)?;
            let count = connection.incr(&key, 1)?;
            self.connection = Some(connection);
            Ok(Some(count))
        })?;
        let before = self.counts.insert(key.clone(), count).unwrap_or_default();
        ensure!(count > before, "{key} was {before}, and is {count} after an increment");
        Ok(())
    }
}

/// Waits as [`until`] does, but longer, and leaves the processor to the cluster.
fn poll<T>(what: &str, mut look: impl FnMut() -> Result<Option<T>>) -> Result<T> {
    let start = Instant::now();
    loop {
        match look() {
            Ok(Some(found)) => return Ok(found),
            looked => ensure!(start.elapsed() < CHANGE_MAX, "gave up waiting until {what}: {:?}", looked.err()),
        }
        thread::sleep(STEP_PAUSE);
    }
}

fn chart() -> String {
    deployed("helm/meridian").display().to_string()
}

fn url(user: &str, host: &str, port: u16) -> String {
    format!("redis://{user}:{PASSWORD}@{host}:{port}")
}

fn connect(host: &str, port: u16) -> Result<Connection> {
    let client = redis::Client::open(url("default", host, port))?;
    poll(&format!("{host} answers"), || Ok(Some(client.get_connection_with_timeout(ANSWER_MAX)?)))
}

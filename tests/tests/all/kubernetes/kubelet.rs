//! What a cluster has beside its control plane, as far as the chart needs it: a scheduler, a kubelet and DNS.
//!
//! A pod runs with the arguments, variables, files and probes that the API server has for it. A volume is a folder that
//! lasts as long as its claim. A service has no address of its own: its name resolves to its endpoints.
//!
//! A real kubelet would restart a container that ends. Here that fails the test, unless the pod is that of a job.

use std::{
    collections::{BTreeMap, btree_map::Entry},
    fs,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use anyhow::{Context, Result, bail, ensure};
use meridian_tests::{Network, read_text};
use serde_json::{Value, json};

use super::{
    container::{Container, Image, Mount, Spec},
    control_plane::ControlPlane,
    dns::{self, Names},
    items, text,
};

/// The name of the only machine of the cluster.
const MACHINE: &str = "machine";
/// A time that is long past, for conditions.
const LONG_AGO: &str = "2020-01-01T00:00:00Z";

pub(super) struct Kubelet<'a> {
    plane: &'a ControlPlane,
    image: Image<'a>,
    dir: &'a Path,
    names: Arc<Mutex<Names>>,
    /// By the uid of the pod.
    pods: BTreeMap<String, Running>,
}

struct Running {
    container: Container,
    is_terminated: bool,
    /// The status that the API server has.
    reported: Value,
}

impl<'a> Kubelet<'a> {
    pub(super) fn start(network: &'a Network, plane: &'a ControlPlane) -> Result<Self> {
        plane.call("POST", "/api/v1/nodes", &json!({ "metadata": { "name": MACHINE } }))?;
        let (image, names) = (Image::unpack(network)?, dns::serve(network)?);
        Ok(Self { plane, image, dir: network.dir(), names, pods: BTreeMap::new() })
    }

    /// Brings containers and names up to date, once.
    pub(super) fn step(&mut self) -> Result<()> {
        let pods = self.plane.list("/api/v1/pods")?;
        // A pod that is deleted by force is killed, as if its machine had failed.
        self.pods.retain(|uid, _| pods.iter().any(|pod| pod["metadata"]["uid"] == *uid));
        for pod in &pods {
            let Err(error) = self.tend(pod) else { continue };
            let is_there =
                self.plane.read(&path(pod)).is_ok_and(|now| now["metadata"]["uid"] == pod["metadata"]["uid"]);
            ensure!(!is_there, "{}: {error:#}", path(pod));
        }
        let names = self.resolve()?;
        *self.names.lock().expect("nothing panics with the lock") = names;
        Ok(())
    }

    fn tend(&mut self, pod: &Value) -> Result<()> {
        let (uid, is_deleted) = (text(&pod["metadata"]["uid"]), !pod["metadata"]["deletionTimestamp"].is_null());
        if !self.pods.contains_key(uid) && !is_deleted {
            let Some(container) = self.run(pod)? else { return Ok(()) };
            self.pods.insert(uid.to_owned(), Running { container, is_terminated: false, reported: Value::Null });
        }
        let Entry::Occupied(mut running) = self.pods.entry(uid.to_owned()) else { return self.remove(pod) };
        let running = running.get_mut();
        let ended = running.container.ended()?;
        if is_deleted && !running.is_terminated {
            running.is_terminated = running.container.terminate();
        }
        let phase = match ended {
            None => "Running",
            Some(status) if status.success() && is_deleted => "Succeeded",
            Some(status) if pod["spec"]["restartPolicy"] != "Never" => bail!("the container has ended with {status}"),
            Some(status) if status.success() => "Succeeded",
            Some(_) => "Failed",
        };
        let address = running.container.address;
        let probe = |name: &str| passes(&pod["spec"]["containers"][0], name, &address.to_string());
        let is_ready = ended.is_none() && !is_deleted && probe("readinessProbe");
        let ready = if is_ready { "True" } else { "False" };
        let status = json!({ "status": {
            "phase": phase, "podIP": address, "podIPs": [{ "ip": address }],
            "conditions": [{ "type": "Ready", "status": ready, "lastTransitionTime": LONG_AGO }],
        } });
        if running.reported != status {
            ensure!(!is_ready || probe("livenessProbe"), "the pod is ready, but not alive");
            self.plane.call("PATCH", &format!("{}/status", path(pod)), &status)?;
            running.reported = status;
        }
        if is_deleted && ended.is_some() { self.remove(pod) } else { Ok(()) }
    }

    /// Starts the container of a pod, unless a claim of it does not exist yet.
    fn run(&self, pod: &Value) -> Result<Option<Container>> {
        let container = &pod["spec"]["containers"][0];
        let mut spec = Spec::default();
        for mount in items(&container["volumeMounts"]) {
            let volume = items(&pod["spec"]["volumes"]).find(|volume| volume["name"] == mount["name"]);
            let Some(folder) = self.provide(pod, volume.context("a mount has no volume")?)? else { return Ok(None) };
            let (at, is_read_only) = (text(&mount["mountPath"]).to_owned(), mount["readOnly"] == true);
            spec.mounts.push(Mount { folder, at, is_read_only });
        }
        let [namespace, name] = ["namespace", "name"].map(|key| text(&pod["metadata"][key]));
        let binding = json!({ "metadata": { "name": name }, "target": { "name": MACHINE } });
        self.plane.call("POST", &format!("{}/binding", path(pod)), &binding)?;
        let pod = &self.plane.read(&path(pod))?;
        for source in items(&container["envFrom"]).map(|source| text(&source["configMapRef"]["name"])) {
            let map =
                self.plane.read(&format!("/api/v1/namespaces/{namespace}/configmaps/{source}")).unwrap_or_default();
            let variables = map["data"].as_object().into_iter().flatten();
            spec.env.extend(variables.map(|(name, value)| (name.clone(), text(value).to_owned())));
        }
        for variable in items(&container["env"]) {
            let field = variable["valueFrom"]["fieldRef"]["fieldPath"].as_str();
            let value = field.map_or(&variable["value"], |field| field.split('.').fold(pod, |of, key| &of[key]));
            spec.env.push((text(&variable["name"]).to_owned(), text(value).to_owned()));
        }
        let expand = |arg: String, (name, value): &(String, String)| arg.replace(&format!("$({name})"), value);
        spec.args = items(&container["args"]).map(|arg| spec.env.iter().fold(text(arg).to_owned(), expand)).collect();
        self.image.run(&spec, &self.dir.join(format!("{namespace}.{name}.log"))).map(Some)
    }

    /// Returns the folder of a volume.
    fn provide(&self, pod: &Value, volume: &Value) -> Result<Option<PathBuf>> {
        let (namespace, volumes) = (text(&pod["metadata"]["namespace"]), self.dir.join("volumes"));
        if let Some(name) = volume["persistentVolumeClaim"]["claimName"].as_str() {
            let claim = self.plane.read(&format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}")).ok();
            let claim = claim.filter(|claim| claim["metadata"]["deletionTimestamp"].is_null());
            return Ok(claim.map(|claim| volumes.join(text(&claim["metadata"]["uid"]))));
        }
        let (kind, name) = match volume["secret"]["secretName"].as_str() {
            Some(name) => ("secrets", name),
            None => ("configmaps", volume["configMap"]["name"].as_str().context("an unknown kind of volume")?),
        };
        let folder = volumes.join(text(&pod["metadata"]["uid"])).join(text(&volume["name"]));
        fs::create_dir_all(&folder)?;
        let source = self.plane.read(&format!("/api/v1/namespaces/{namespace}/{kind}/{name}"))?;
        for (file, content) in source["data"].as_object().into_iter().flatten() {
            let content = text(content);
            fs::write(folder.join(file), if kind == "secrets" { from_base64(content) } else { content.into() })?;
        }
        Ok(Some(folder))
    }

    /// Completes the deletion of a pod that does not run.
    fn remove(&self, pod: &Value) -> Result<()> {
        let options = json!({ "gracePeriodSeconds": 0, "preconditions": { "uid": pod["metadata"]["uid"] } });
        self.plane.call("DELETE", &path(pod), &options).map(drop)
    }

    /// Returns the names of services and their pods.
    fn resolve(&self) -> Result<Names> {
        let mut names = Names::new();
        for slice in self.plane.list("/apis/discovery.k8s.io/v1/endpointslices")? {
            let [service, namespace] =
                [&slice["metadata"]["labels"]["kubernetes.io/service-name"], &slice["metadata"]["namespace"]].map(text);
            let service = format!("{service}.{namespace}.svc.cluster.local");
            for endpoint in items(&slice["endpoints"]).filter(|endpoint| endpoint["conditions"]["ready"] == true) {
                let (address, pod) = (text(&endpoint["addresses"][0]).parse()?, endpoint["hostname"].as_str());
                for name in pod.map(|pod| format!("{pod}.{service}")).into_iter().chain([service.clone()]) {
                    names.entry(name).or_default().push(address);
                }
            }
        }
        Ok(names)
    }
}

fn path(pod: &Value) -> String {
    format!("/api/v1/namespaces/{}/pods/{}", text(&pod["metadata"]["namespace"]), text(&pod["metadata"]["name"]))
}

/// Returns whether a container passes a probe, or has none of this name.
fn passes(container: &Value, probe: &str, address: &str) -> bool {
    let request = &container[probe]["httpGet"];
    let port = items(&container["ports"]).find(|port| port["name"] == request["port"]);
    let url = port.map(|port| format!("http://{address}:{}{}", port["containerPort"], text(&request["path"])));
    request.is_null() || url.is_some_and(|url| read_text(&url).is_ok())
}

fn from_base64(text: &str) -> Vec<u8> {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let digits: Vec<_> = text.bytes().filter_map(|byte| DIGITS.iter().position(|digit| *digit == byte)).collect();
    let bytes = |four: &[usize]| {
        let bits = four.iter().fold(0, |bits, digit| bits << 6 | *digit as u32) << (6 * (4 - four.len()));
        bits.to_be_bytes()[1..four.len()].to_vec()
    };
    digits.chunks(4).flat_map(bytes).collect()
}

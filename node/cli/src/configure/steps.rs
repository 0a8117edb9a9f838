//! What an operator does after files were written, as commands.
//!
//! Each command is an indented line. They run as they are, in their order, from the place where the files were written.

use std::path::{Path, PathBuf};

use config::PeerAddress;

use super::{
    access::{
        APP, OPERATOR, {self},
    },
    certificates::AUTHORITIES,
    files::{GATEWAY, NODE, PASSWORD},
    fleet::{Fleet, Region, Replacement, bus},
    folder::folders,
};

/// How many nodes of each region the printed `region status` names, so that it finds the region while some are down.
const STATUS_NODES: usize = 3;

const FOLDERS: &str = "\
Each folder is for one process. Copy it to its host, to the same path, and start the process with its command.
With the package, copy it to /etc/meridian instead, and start the service. Run all other commands here.";

/// Returns the steps for the regions from the index `first` on. The files `to_reload` have just got their gateway.
pub(super) fn for_regions(dir: &Path, fleet: &Fleet, first: usize, to_reload: &[PathBuf]) -> String {
    let (mut steps, (former, new)) = (Steps::new(dir, fleet), fleet.regions.split_at(first));
    for region in new {
        steps.start_nodes(region, 0);
        (0..region.gateways.len()).for_each(|index| steps.start_gateway(region, index));
        if region.is_cluster() {
            let buses: Vec<_> = region.nodes.iter().map(|node| word(&bus(node))).collect();
            steps.say("Once, when its nodes run:");
            // Every primary gets a replica.
            steps.cluster(region, &format!("create --shards {} {}", buses.len() / 2, buses.join(" ")));
        }
    }
    for file in to_reload {
        steps.say(&format!("\n{} now has a gateway. Copy it to its host, and reload that node", file.display()));
        steps.say("with `systemctl reload meridian` or SIGHUP. Do not restart it: that would empty it.");
    }
    if !former.is_empty() {
        steps.say("\nAdd the new regions to those that run already:");
        new.iter().for_each(|region| steps.announce(region, &former.iter().collect::<Vec<_>>()));
    }
    steps.warn_of_memory(&new.iter().flat_map(|region| &region.nodes).collect::<Vec<_>>());
    steps.check();
    new.iter().for_each(|region| steps.tell_clients(region));
    steps.say(&format!(
        "\n{} holds the keys of the authorities. Anyone who has them can add a region: keep that folder safe.\n\
         New regions and new certificates need it.",
        dir.join(AUTHORITIES).display()
    ));
    steps.text
}

/// Returns the steps for the nodes of a cluster from the index `first` on.
pub(super) fn for_nodes(dir: &Path, fleet: &Fleet, region: &Region, first: usize) -> String {
    let (mut steps, new) = (Steps::new(dir, fleet), &region.nodes[first..]);
    steps.start_nodes(region, first);
    steps.say("When they run:");
    for (index, node) in new.iter().enumerate() {
        let is_primary = index.is_multiple_of(2) && index + 1 < new.len();
        // The port for clients may be off.
        let before = word(&bus(&region.nodes[first + index - 1]));
        let role = if is_primary { String::new() } else { format!(" --replica-of {before}") };
        steps.cluster(region, &format!("add-node {}{role}", word(&bus(node))));
    }
    if new.len() > 1 {
        steps.cluster(region, "rebalance");
    }
    steps.finish_nodes(region, first)
}

/// Returns the steps that put a new node in the place of an old one.
pub(super) fn for_replacement(dir: &Path, fleet: &Fleet, Replacement { region, old, gateway }: &Replacement) -> String {
    let (mut steps, last) = (Steps::new(dir, fleet), region.nodes.len() - 1);
    if !region.is_cluster() {
        steps.say(&format!("\nStop the node at {old} first. The new one starts empty, and other regions refill it."));
    }
    steps.start_nodes(region, last);
    if region.is_cluster() {
        steps.say("When it runs:");
        steps.cluster(region, &format!("replace-node {} {}", word(&bus(old)), word(&bus(&region.nodes[last]))));
        if *old != region.nodes[last] {
            steps.say(&format!("Then stop the node at {old}, if it still runs."));
        }
    }
    if let Some((index, former)) = gateway {
        steps.say(&format!("\nThe gateway at {former} moves along. Stop it there, if it still runs."));
        steps.start_gateway(region, *index);
        steps.announce(region, &fleet.others(region).collect::<Vec<_>>());
    }
    steps.finish_nodes(region, last)
}

/// The text so far.
struct Steps<'a> {
    dir: &'a Path,
    fleet: &'a Fleet,
    text: String,
}

impl<'a> Steps<'a> {
    fn new(dir: &'a Path, fleet: &'a Fleet) -> Self {
        Self { dir, fleet, text: format!("{FOLDERS}\n") }
    }

    fn say(&mut self, line: &str) {
        self.text.extend([line, "\n"]);
    }

    fn start_nodes(&mut self, region: &Region, first: usize) {
        self.say(&format!("\n{} (id {}):", region.name, region.id));
        for (folder, node) in folders(self.dir, region).0.iter().zip(&region.nodes).skip(first) {
            self.say(&format!("  {}:  meridian node --config {}", node.host(), word(&folder.join(NODE).display())));
        }
    }

    /// Starts a gateway, unless it is inside a node.
    fn start_gateway(&mut self, region: &Region, index: usize) {
        if let Some(folder) = folders(self.dir, region).1.get(index) {
            let (host, file) = (region.gateways[index].host(), folder.join(GATEWAY));
            self.say(&format!("  {host}:  meridian gateway --config {}", word(&file.display())));
        }
    }

    fn cluster(&mut self, region: &Region, words: &str) {
        let file = self.newest(region, NODE);
        self.say(&format!("  meridian cluster {words} --config {file}"));
    }

    /// Tells `others` where the gateways of a region are.
    fn announce(&mut self, region: &Region, others: &[&Region]) {
        if !others.is_empty() {
            let addrs: String = region.gateways.iter().map(|gateway| format!(" --addr {}", word(gateway))).collect();
            self.region(&format!("add {} --id {}{addrs}", region.name, region.id), others, 1);
        }
    }

    fn check(&mut self) {
        let all: Vec<_> = self.fleet.regions.iter().collect();
        self.say("\nTo check the regions:");
        self.region("status", &all, STATUS_NODES);
        if all.len() > 1 {
            self.region("verify", &all, 1);
        }
    }

    /// Says how applications connect to a region.
    fn tell_clients(&mut self, region: &Region) {
        let Some(address) = region.tls(&region.nodes[0]) else { return };
        let proxy = region.proxy(&address);
        let ([authority, _], password) =
            (access::authority_files(self.dir), access::password_file(self.dir, region, APP));
        self.say(&format!(
            "\nApplications in {} connect to rediss://{APP}@{address}, and trust {}.\n\
             Their password is in {}, beside those of operators and monitoring.",
            region.name,
            authority.display(),
            password.display()
        ));
        if let Some(proxy) = proxy {
            self.say(&format!("Clients that do not support clusters use the proxy port of any node, such as {proxy}."));
        }
    }

    /// Adds a command for these regions, with up to `most` nodes of each. It uses TLS if they all have it.
    fn region(&mut self, words: &str, regions: &[&Region], most: usize) {
        let has_tls = regions.iter().all(|region| region.has_tls());
        let (mut nodes, mut login) = (Vec::new(), String::new());
        if has_tls {
            login = format!(" --tls-ca {} --user {OPERATOR}", word(&access::authority_files(self.dir)[0].display()));
        }
        for region in regions {
            let address = |node| region.tls(node).filter(|_| has_tls).as_ref().unwrap_or(node).to_string();
            nodes.extend(region.nodes.iter().take(most).map(address));
            let own = word(&access::password_file(self.dir, region, OPERATOR).display());
            login += &format!(" --password-file {}", if has_tls { own } else { self.newest(region, PASSWORD) });
        }
        self.say(&format!("  meridian region {words} --nodes {}{login}", word(&nodes.join(","))));
    }

    fn finish_nodes(mut self, region: &Region, first: usize) -> String {
        self.warn_of_memory(&region.nodes[first..].iter().collect::<Vec<_>>());
        if region.is_cluster() {
            self.say("\nTo check the cluster:");
            self.cluster(region, "status");
        }
        let targets = self.dir.join("prometheus/targets.yml");
        self.say(&format!("\nCopy {} to your Prometheus.", targets.display()));
        self.text
    }

    /// Names the older nodes that now share their machine with one of the `new` nodes.
    fn warn_of_memory(&mut self, new: &[&PeerAddress]) {
        let fleet = self.fleet;
        for node in fleet.regions.iter().flat_map(|region| &region.nodes).filter(|node| !new.contains(node)) {
            if fleet.on_machine_of(node).any(|other| new.contains(&other)) {
                let percent = fleet.memory_percent(node);
                self.say(&format!("The node at {node} shares its machine: keep its maxmemory within {percent}%."));
            }
        }
    }

    /// Returns a file of the region's newest node.
    fn newest(&self, region: &Region, name: &str) -> String {
        word(&folders(self.dir, region).0.pop().unwrap_or_default().join(name).display())
    }
}

/// Returns a text as one word of a shell.
fn word(text: &impl ToString) -> String {
    let text = text.to_string();
    let is_plain = text.chars().all(|letter| letter.is_ascii_alphanumeric() || "_-.,:/".contains(letter));
    if is_plain { text } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

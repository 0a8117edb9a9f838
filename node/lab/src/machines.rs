//! Runs each process of a lab as a separate machine, whose network cable can be cut.
//!
//! On loopback a process can be ended or stopped, but not cut off, and certainly not in only one direction. So if a
//! scenario asks for that, the lab gives each process a network namespace with an address and a cable, and joins the
//! cables by a bridge. The lab itself, with the clients of the scenario, is one more machine, which stays reachable
//! whatever is cut.
//!
//! # How it works
//! A user without privileges can get them in a new user namespace. So [`enter`] runs the lab again in such a
//! namespace, with its own network and mounts, which disappear when it ends. There `ip` makes a namespace and a veth
//! pair for each process, and `nsenter` starts the process in it. A namespace remains when its process is killed, so a
//! restarted process keeps its address.
//!
//! A cut is an entry in the neighbour table of the sender, with a hardware address that does not exist: packets to the
//! cut machine are lost silently, and packets from it still arrive. This needs the namespaces of Linux, `unshare`,
//! `nsenter` and `ip`; if one is missing, an error says so.

use std::{
    collections::{BTreeMap, BTreeSet},
    env,
    net::{IpAddr, Ipv4Addr},
    os::unix::process::CommandExt as _,
    process::{Command, Stdio},
};

use anyhow::{Context, anyhow, ensure};
use futures_util::future::try_join_all;
use scenario::timeline::CutDirection;
use tokio::io::AsyncWriteExt as _;

use super::plan::Plan;

/// The flag that tells a lab that it runs in its own namespaces.
pub(super) const INSIDE_FLAG: &str = "--inside-namespaces";

/// Creates new namespaces, in which the calling user is root.
const UNSHARE: [&str; 4] = ["--user", "--map-root-user", "--net", "--mount"];
/// `ip` keeps named namespaces below `/run`, where an ordinary user may not write, so a new `/run` is mounted.
const PREPARE: &str = r#"mount -t tmpfs none /run && ip link set lo up && exec "$0" "$@""#;
const BRIDGE: &str = "bridge";
/// The address of the lab itself. All addresses are in the same network, of [`PREFIX`] bits.
const LAB: Ipv4Addr = Ipv4Addr::new(10, 77, 255, 254);
const PREFIX: u8 = 16;
/// A hardware address that no machine has.
const NOWHERE: &str = "02:00:00:00:00:fe";

/// The purpose of a machine. Numbers start at 0.
#[derive(Clone, Copy, Debug)]
pub(super) enum Host {
    /// A node.
    Node(u16),
    /// A gateway that is a process.
    Gateway(u16),
    /// The WAN.
    Wan,
}

impl Host {
    /// Returns its address.
    pub(super) fn address(self) -> Ipv4Addr {
        let (third, number) = match self {
            Self::Node(number) => (0, number),
            Self::Gateway(number) => (1, number),
            Self::Wan => (2, 0),
        };
        let last = u8::try_from(number + 1).expect("limits::NODES_MAX fits");
        Ipv4Addr::new(10, 77, third, last)
    }
}

/// Runs this program again with the same arguments, in its own namespaces. It remains the same process, so its parent
/// notices nothing, and signals still reach it.
///
/// # Errors
/// If namespaces cannot be made here. On success it does not return.
pub(super) fn enter() -> anyhow::Result<!> {
    let inside = || {
        let mut unshare = Command::new("unshare");
        unshare.args(UNSHARE).args(["sh", "-c", PREPARE]);
        unshare
    };
    let needed = "cutting the cables of processes takes Linux, the commands unshare, nsenter and ip, and \
         permission to make namespaces";
    let tried = inside().args(["nsenter", "--net=/proc/self/ns/net", "ip", "link"]).stdin(Stdio::null()).output();
    let tried = tried.context(needed)?;
    ensure!(tried.status.success(), "{needed}: {}", String::from_utf8_lossy(&tried.stderr).trim());
    let error = inside().arg(env::current_exe()?).args(env::args_os().skip(1)).arg(INSIDE_FLAG).exec();
    Err(error).context("cannot run in namespaces")
}

/// The machines of all processes, by their names.
#[derive(Debug)]
pub(super) struct Machines {
    addresses: BTreeMap<String, IpAddr>,
    cuts: BTreeMap<String, CutDirection>,
}

impl Machines {
    /// Makes a machine for each process of a plan, and connects them.
    ///
    /// # Errors
    /// If `ip` fails.
    pub(super) async fn lay(plan: &Plan) -> anyhow::Result<Self> {
        let nodes = plan.nodes().map(|node| (node.name.clone(), node.redis.ip()));
        let gateways = plan.gateways().map(|gateway| (gateway.name.clone(), gateway.links.ip()));
        let wan = plan.topology.iter().map(|topology| (plan.wan_name().to_owned(), topology.control.ip()));
        let addresses: BTreeMap<_, _> = nodes.chain(gateways).chain(wan).collect();
        let mut lines = vec![
            format!("link add {BRIDGE} type bridge"),
            format!("address add {LAB}/{PREFIX} dev {BRIDGE}"),
            format!("link set {BRIDGE} up"),
        ];
        for (number, name) in addresses.keys().enumerate() {
            lines.push(format!("netns add {name}"));
            lines.push(format!("link add cable{number} type veth peer name eth0 netns {name}"));
            lines.push(format!("link set cable{number} master {BRIDGE} up"));
        }
        ip(&[], &lines).await?;
        let machines = addresses.iter().map(async |(name, address)| {
            let address = format!("address add {address}/{PREFIX} dev eth0");
            ip(&["-n", name], &["link set lo up".to_owned(), address, "link set eth0 up".to_owned()]).await
        });
        try_join_all(machines).await?;
        Ok(Self { addresses, cuts: BTreeMap::new() })
    }

    /// Returns the start of a command that runs a program on a machine.
    pub(super) fn at(name: &str) -> [String; 2] {
        ["nsenter".to_owned(), format!("--net=/run/netns/{name}")]
    }

    /// Cuts a machine off from all others except the lab. This replaces an earlier cut of the same machine.
    ///
    /// # Errors
    /// If a cable cannot be cut.
    pub(super) async fn cut(&mut self, name: &str, way: CutDirection) -> anyhow::Result<()> {
        self.change(|cuts| cuts.insert(name.to_owned(), way)).await
    }

    /// Reconnects a machine with all others that are not cut off themselves.
    ///
    /// # Errors
    /// If a cable cannot be mended.
    pub(super) async fn mend(&mut self, name: &str) -> anyhow::Result<()> {
        self.change(|cuts| cuts.remove(name)).await
    }

    async fn change(
        &mut self,
        change: impl FnOnce(&mut BTreeMap<String, CutDirection>) -> Option<CutDirection>,
    ) -> anyhow::Result<()> {
        let before = self.lost();
        change(&mut self.cuts);
        let after = self.lost();
        let mut lines = BTreeMap::<String, Vec<String>>::new();
        for pair @ (from, to) in before.symmetric_difference(&after) {
            let address = self.addresses.get(to).ok_or_else(|| anyhow!("there is no machine {to}"))?;
            let line = if after.contains(pair) {
                format!("neighbour replace {address} lladdr {NOWHERE} nud permanent dev eth0")
            } else {
                format!("neighbour delete {address} dev eth0")
            };
            lines.entry(from.clone()).or_default().push(line);
        }
        try_join_all(lines.iter().map(async |(from, lines)| ip(&["-n", from], lines).await)).await?;
        Ok(())
    }

    /// Returns the pairs of machines (from, to) between which all packets are lost.
    fn lost(&self) -> BTreeSet<(String, String)> {
        let is_cut = |name: &String, ways: [CutDirection; 2]| self.cuts.get(name).is_some_and(|way| ways.contains(way));
        let pairs = self.addresses.keys().flat_map(|from| self.addresses.keys().map(move |to| (from, to)));
        let is_lost = |(from, to): &(&String, &String)| {
            from != to
                && (is_cut(from, [CutDirection::Out, CutDirection::Both])
                    || is_cut(to, [CutDirection::In, CutDirection::Both]))
        };
        pairs.filter(is_lost).map(|(from, to)| (from.clone(), to.clone())).collect()
    }
}

/// Runs these lines as one batch of `ip`.
async fn ip(flags: &[&str], lines: &[String]) -> anyhow::Result<()> {
    let mut command = tokio::process::Command::new("ip");
    command.args(flags).args(["-batch", "-"]).stdin(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn().context("cannot start ip")?;
    let mut stdin = child.stdin.take().context("ip has no standard input")?;
    stdin.write_all(lines.join("\n").as_bytes()).await?;
    stdin.write_all(b"\n").await?;
    drop(stdin);
    let output = child.wait_with_output().await?;
    ensure!(output.status.success(), "ip fails: {}", String::from_utf8_lossy(&output.stderr).trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::{CutDirection, Host, Machines};

    fn lost(cuts: &[(&str, CutDirection)]) -> Vec<(String, String)> {
        let hosts = [("a", Host::Node(0)), ("b", Host::Node(1)), ("g", Host::Gateway(0))];
        let addresses = hosts.map(|(name, host)| (name.to_owned(), host.address().into())).into();
        let cuts: BTreeMap<_, _> = cuts.iter().map(|(name, way)| ((*name).to_owned(), *way)).collect();
        Machines { addresses, cuts }.lost().into_iter().collect()
    }

    fn pairs(pairs: &[(&str, &str)]) -> Vec<(String, String)> {
        pairs.iter().map(|(from, to)| ((*from).to_owned(), (*to).to_owned())).collect()
    }

    #[test]
    fn packets_are_lost_only_in_the_direction_of_the_cut() {
        assert_eq!(lost(&[]), []);
        assert_eq!(lost(&[("a", CutDirection::Out)]), pairs(&[("a", "b"), ("a", "g")]));
        assert_eq!(lost(&[("a", CutDirection::In)]), pairs(&[("b", "a"), ("g", "a")]));
        assert_eq!(lost(&[("a", CutDirection::Both)]), pairs(&[("a", "b"), ("a", "g"), ("b", "a"), ("g", "a")]));
    }

    #[test]
    fn two_machines_stay_apart_while_either_is_cut_off() {
        let both = lost(&[("a", CutDirection::Out), ("b", CutDirection::In)]);
        assert_eq!(both, pairs(&[("a", "b"), ("a", "g"), ("g", "b")]));
        assert!(lost(&[("b", CutDirection::In)]).contains(&("a".to_owned(), "b".to_owned())));
    }

    #[test]
    fn no_two_machines_share_an_address() {
        let addresses = [Host::Node(0), Host::Node(98), Host::Gateway(0), Host::Wan].map(Host::address);
        let distinct: std::collections::BTreeSet<_> = addresses.into_iter().chain([super::LAB]).collect();
        assert_eq!(distinct.len(), 5);
    }
}

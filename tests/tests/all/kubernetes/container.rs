//! Containers without a runtime: the root file system of the image, in namespaces of a test's network.
//!
//! The program is process 1 and has no privileges. It can write only to its volumes, and has a new IP address each
//! time. It owns all files that it sees, so their permissions are not tested here.

use std::{
    fs,
    io::Write,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::{Command, ExitStatus},
    sync::atomic::{AtomicU8, Ordering::Relaxed},
};

use anyhow::{Context, Result};
use meridian_tests::{Network, meridian, terminate};

use super::{Process, deployed, succeed};

/// Mounts each three arguments up to `--`, and runs the rest in the root. It waits for its cable first.
const ENTER: &str = r#"set -e; read -r _; root=$0
    mount --bind "$root" "$root"
    mount --rbind /proc "$root/proc"
    mount --rbind /dev "$root/dev"
    mount --bind /etc/resolv.conf "$root/etc/resolv.conf"
    while [ "$1" != -- ]; do mkdir -p "$root$2"; mount --bind -o "$3" "$1" "$root$2"; shift 3; done
    mount -o remount,bind,ro "$root"
    shift; exec "$@""#;

/// The files of the image, and what its Dockerfile says.
pub(super) struct Image<'n> {
    network: &'n Network,
    root: PathBuf,
    dockerfile: String,
    /// The number of the next machine.
    next: AtomicU8,
}

/// What a container gets.
#[derive(Default)]
pub(super) struct Spec {
    /// The arguments; those of the image if there are none.
    pub(super) args: Vec<String>,
    pub(super) env: Vec<(String, String)>,
    pub(super) mounts: Vec<Mount>,
}

pub(super) struct Mount {
    pub(super) folder: PathBuf,
    pub(super) at: String,
    pub(super) is_read_only: bool,
}

/// A container, which is killed when this is dropped.
pub(super) struct Container {
    process: Process,
    pub(super) address: Ipv4Addr,
}

impl<'n> Image<'n> {
    /// Writes the root file system, with the program under test.
    pub(super) fn unpack(network: &'n Network) -> Result<Self> {
        let root = network.dir().join("root");
        succeed(Command::new(deployed("image/root")).arg(meridian()?).arg(&root))?;
        ["proc", "dev", "var/lib/meridian"].iter().try_for_each(|folder| fs::create_dir_all(root.join(folder)))?;
        fs::write(root.join("etc/resolv.conf"), "")?;
        Ok(Self { network, root, dockerfile: fs::read_to_string(deployed("image/Dockerfile"))?, next: 1.into() })
    }

    /// Starts a container, which writes to this log.
    pub(super) fn run(&self, spec: &Spec, log: &Path) -> Result<Container> {
        let mut args = ["--net", "--mount", "--pid", "--kill-child", "sh", "-c", ENTER].map(str::to_owned).to_vec();
        let root = self.root.display().to_string();
        args.push(root.clone());
        for Mount { folder, at, is_read_only } in &spec.mounts {
            fs::create_dir_all(folder)?;
            args.extend([folder.display().to_string(), at.clone(), if *is_read_only { "ro" } else { "rw" }.to_owned()]);
        }
        args.extend(["--", "env", "-i"].map(str::to_owned));
        args.extend(spec.env.iter().map(|(name, value)| format!("{name}={value}")));
        let (user, group) = self.instruction("USER")?.split_once(':').context("the image has no group")?;
        args.extend(["unshare".to_owned(), format!("--map-user={user}"), format!("--map-group={group}")]);
        args.extend([format!("--root={root}"), format!("--wd={}", self.instruction("WORKDIR")?)]);
        args.extend(self.words("ENTRYPOINT")?);
        args.extend(if spec.args.is_empty() { self.words("CMD")? } else { spec.args.clone() });

        let mut process = Process::start("unshare", args, log)?;
        let address = self.network.plug(self.next.fetch_add(1, Relaxed), process.0.id())?;
        process.0.stdin.take().context("the container has no standard input")?.write_all(b"\n")?;
        Ok(Container { process, address })
    }

    fn instruction(&self, name: &str) -> Result<&str> {
        let rest = self.dockerfile.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        rest.with_context(|| format!("the Dockerfile has no {name}"))
    }

    fn words(&self, name: &str) -> Result<Vec<String>> {
        Ok(serde_json::from_str(self.instruction(name)?)?)
    }
}

impl Container {
    /// Sends SIGTERM to the program. Returns whether it could receive that: process 1 misses signals until it has a
    /// handler.
    pub(super) fn terminate(&self) -> bool {
        let outer = self.process.0.id();
        let send = || {
            let pid: u32 =
                fs::read_to_string(format!("/proc/{outer}/task/{outer}/children")).ok()?.trim().parse().ok()?;
            let status = fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
            let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:"))?.trim();
            (u64::from_str_radix(caught, 16).ok()? & (1 << 14) != 0).then(|| terminate(pid).ok())?
        };
        send().is_some()
    }

    /// Returns how the program has ended, if it has.
    pub(super) fn ended(&mut self) -> Result<Option<ExitStatus>> {
        Ok(self.process.0.try_wait()?)
    }
}

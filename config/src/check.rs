//! Checks configuration files without starting anything. This is the core of `meridian config check`.
//!
//! A folder can hold files of several kinds, and users do not have to say which is which. The kind follows from the
//! keys of a file, mostly those at its top: a file belongs to the kind that knows most of its keys. The caller adds the
//! kinds that this crate does not define.
//!
//! Files of nodes and gateways are also [compared](compare()) with one another.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use crate::{
    GatewayConfig, NodeConfig, Problem, Problems, Process, Report,
    compare::{compare, hints},
    document::Document,
};

/// A kind of file.
#[derive(Clone, Copy, Debug)]
pub struct Kind {
    /// The name of the kind.
    pub name: &'static str,
    /// Its top-level keys, and dotted paths of deeper keys that no other kind has.
    pub keys: &'static [&'static str],
    /// Checks a file of this kind, given its path and its text.
    pub check: fn(&Path, &str) -> Result<Found, Report>,
}

/// The result of checking a file without problems.
#[derive(Clone, Debug, PartialEq)]
pub struct Found {
    /// A short description of the content.
    pub about: String,
    /// The process that the file describes, if it is a node or a gateway.
    pub process: Option<Process>,
}

impl From<String> for Found {
    fn from(about: String) -> Self {
        Self { about, process: None }
    }
}

impl Kind {
    /// The configuration of a node. An empty file counts as one.
    pub const NODE: Self = Self {
        name: "node",
        keys: &[
            "region", "node", "limits", "memory", "auth", "tls", "clock", "cluster", "gateway", "peer", "prefix",
            "slowlog", "latency", "snapshot", "hotkeys", "log", "sentinel",
        ],
        check: |path, text| {
            let config = NodeConfig::parse(&path.display().to_string(), text)?;
            let NodeConfig { region, peers, .. } = &config;
            let about = format!("region {} (id {}), {} peers", region.name, region.id, peers.len());
            Ok(Found { about, process: Some(Process::Node(Box::new(config))) })
        },
    };

    /// The configuration of a gateway that runs as a separate process. It shares sections with the configuration of a
    /// node; its required name distinguishes it.
    pub const GATEWAY: Self = Self {
        name: "gateway",
        keys: &["region", "gateway", "gateway.name", "cluster", "admin", "clock", "peer", "log"],
        check: |path, text| {
            let config = GatewayConfig::parse(&path.display().to_string(), text)?;
            let GatewayConfig { region, gateway, peers, .. } = &config;
            let about = format!("{} of region {} (id {}), {} peers", gateway.name, region.name, region.id, peers.len());
            Ok(Found { about, process: Some(Process::Gateway(Box::new(config))) })
        },
    };

    /// Returns how many of the kind's keys are in a file.
    fn knows(&self, document: &Document<'_>) -> usize {
        self.keys.iter().filter(|key| document.contains(key)).count()
    }
}

/// A file without problems.
#[derive(Clone, Debug, PartialEq)]
pub struct Checked {
    /// The file.
    pub path: PathBuf,
    /// The name of its kind.
    pub kind: &'static str,
    /// A short description of the content.
    pub about: String,
    /// Suggestions for improvement.
    pub hints: Vec<String>,
}

/// Checks each file as a node's, a gateway's or one of the `other_kinds`. Returns the results in the same order. `look`
/// adds further problems of a process, such as those of the files that it names.
pub fn check<P: AsRef<Path>>(
    paths: impl IntoIterator<Item = P>,
    other_kinds: &[Kind],
    look: impl Fn(&Process, &mut Problems),
) -> Vec<Result<Checked, Report>> {
    let read: Vec<_> = paths.into_iter().map(|path| read_one(path.as_ref(), other_kinds)).collect();
    let processes: Vec<(usize, &Path, &Process)> = read
        .iter()
        .enumerate()
        .filter_map(|(index, read)| {
            let read = read.as_ref().ok()?;
            Some((index, read.path.as_path(), read.found.process.as_ref()?))
        })
        .collect();
    let reports = processes.iter().enumerate().map(|(place, (index, path, process))| {
        let others = |processes: &[(usize, _, _)]| {
            processes.iter().map(|(_, path, process)| (*path, *process)).collect::<Vec<_>>()
        };
        let (before, after) = (others(&processes[..place]), others(&processes[place + 1..]));
        let text = read[*index].as_ref().map_or("", |read| &read.text);
        let report = process.report(&path.display().to_string(), text, |problems| {
            check_open(process, problems);
            look(process, problems);
            compare(process, &before, &after, problems);
        });
        (*index, report.map(|()| hints(process, &[before, after].concat())))
    });
    let mut reports: BTreeMap<usize, Result<Vec<String>, Report>> = reports.collect();
    let finish = |(index, read): (usize, Result<Read, Report>)| {
        let Read { path, kind, found, .. } = read?;
        let hints = reports.remove(&index).unwrap_or_else(|| Ok(Vec::new()))?;
        Ok(Checked { path, kind, about: found.about, hints })
    };
    read.into_iter().enumerate().map(finish).collect()
}

/// Reports a node that gives clients of any machine full access, unless that depends on its file of users.
fn check_open(process: &Process, problems: &mut Problems) {
    if let Process::Node(node) = process
        && node.auth.aclfile.is_none()
    {
        report_open(node, problems);
    }
}

/// Reports a node that gives clients of any machine full access if `default` has the rules `on nopass`.
pub fn report_open(node: &crate::NodeConfig, problems: &mut Problems) {
    if let Some((key, listen)) = node.open_to_all() {
        problems.add(
            Problem::new(format!("any client that reaches {listen} may do everything"))
                .at(key)
                .label("this is every address of the machine, and there is no password")
                .help("set `requirepass_file` in [auth], or `protected_mode = true` to accept only local clients"),
        );
    }
}

/// A file that was read.
struct Read {
    path: PathBuf,
    text: String,
    kind: &'static str,
    found: Found,
}

fn read_one(path: &Path, other_kinds: &[Kind]) -> Result<Read, Report> {
    let text = crate::read(path)?;
    let document = Document::parse(&text, &mut Problems::default());
    let known = |kind: &Kind| document.as_ref().map_or(0, |document| kind.knows(document));
    // At a tie the node comes first. Every kind refuses invalid TOML with the same message.
    let others = [Kind::GATEWAY].into_iter().chain(other_kinds.iter().copied());
    let kind = others.fold(Kind::NODE, |best, kind| if known(&kind) > known(&best) { kind } else { best });
    let found = (kind.check)(path, &text)?;
    Ok(Read { path: path.to_owned(), text, kind: kind.name, found })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use serde::Deserialize;

    use super::{Kind, check};
    use crate::{GatewayConfig, NodeConfig};

    #[derive(Deserialize)]
    struct Topology {
        link: Vec<u32>,
    }

    const TOPOLOGY: Kind = Kind {
        name: "topology",
        keys: &["link"],
        check: |path, text| {
            let topology: Topology = crate::parse(&path.display().to_string(), text)?;
            Ok(format!("{} links", topology.link.len()).into())
        },
    };

    #[test]
    fn kind_of_a_file_follows_from_its_keys() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| {
            let path = folder.path().join(name);
            fs::write(&path, text).unwrap();
            path
        };
        let paths = [
            write("node.toml", "[region]\nname = \"a\""),
            write("wan.toml", "link = [1, 2]"),
            write("gateway.toml", GATEWAY),
            write("unfinished.toml", "[region]\nname = \"a\"\n[gateway]\nname = \"g\""),
            write("empty.toml", ""),
            write("broken.toml", "[[["),
            write("wrong.toml", "link = 1"),
            folder.path().join("missing.toml"),
        ];
        // Checked one by one, because together they would be processes of the same region.
        let results: Vec<_> = paths.iter().flat_map(|path| check([path], &[TOPOLOGY], |_, _| {})).collect();
        let kinds: Vec<_> = results.iter().map(|result| result.as_ref().ok().map(|checked| checked.kind)).collect();
        assert_eq!(kinds, [Some("node"), Some("topology"), Some("gateway"), None, Some("node"), None, None, None]);
        assert_eq!(results[0].as_ref().unwrap().about, "region a (id 1), 0 peers");
        assert_eq!(results[1].as_ref().unwrap().about, "2 links");
        assert_eq!(results[2].as_ref().unwrap().about, "g of region a (id 1), 1 peers");
        let unfinished = results[3].as_ref().unwrap_err().to_string();
        assert!(unfinished.contains("no node could ever reach this gateway"), "{unfinished}");
    }

    const GATEWAY: &str = "
        region = { name = \"a\", id = 1 }
        gateway = { name = \"g\", cert = \"c\", key = \"k\", ca = \"a\" }
        cluster = { listen = \"127.0.0.1:17379\", seeds = [\"127.0.0.1:16379\"] }
        peer = [{ region = \"b\", id = 2, addr = \"b:1\" }]";

    #[test]
    fn kind_of_a_node_knows_every_section() {
        let sections = toml::Table::try_from(NodeConfig::default()).unwrap();
        assert_eq!(sections.len(), Kind::NODE.keys.len());
        assert!(sections.keys().all(|section| Kind::NODE.keys.contains(&section.as_str())));
    }

    #[test]
    fn kind_of_a_gateway_knows_every_section() {
        let sections = toml::Table::try_from(GatewayConfig::parse("gateway.toml", GATEWAY).unwrap()).unwrap();
        let known = Kind::GATEWAY.keys.iter().filter(|key| !key.contains('.'));
        assert_eq!(sections.len(), known.count());
        assert!(sections.keys().all(|section| Kind::GATEWAY.keys.contains(&section.as_str())));
    }
}

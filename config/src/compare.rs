//! Compares several files, and reports contradictions between them.
//!
//! Each file may be valid by itself, and the regions could still fail to find one another, or take another region's
//! writes for their own.

use std::path::Path;

use crate::{Prefix, Problem, Problems, Process};

/// Reports contradictions between this file and the others, which are split into those before and those after it.
pub(crate) fn compare(
    own: &Process,
    before: &[(&Path, &Process)],
    after: &[(&Path, &Process)],
    problems: &mut Problems,
) {
    let region = own.region();
    // Only with the files before this one, so that each pair is compared once.
    for (path, other) in before {
        let (path, other) = (path.display(), other.region());
        problems.require(other.id != region.id || other.name == region.name, || {
            Problem::new(format!("two regions have the id {}", region.id))
                .at("region.id")
                .label(format!("{path} uses it for {}", other.name))
                .help("every region needs its own id, which is part of every stamp")
        });
        problems.require(other.name != region.name || other.id == region.id, || {
            Problem::new(format!("the region {} has two ids", region.name))
                .at("region.id")
                .label(format!("{path} says {}", other.id))
                .help("all processes of a region share one id")
        });
    }
    let others = || before.iter().chain(after);
    for (index, peer) in own.peers().iter().enumerate() {
        let found = others().find(|(_, other)| other.region().name == peer.region);
        let Some((path, other)) = found else { continue };
        let path = path.display();
        problems.require(other.region().id == peer.id, || {
            Problem::new(format!("the region {} has a different id", peer.region))
                .at(format!("peer.{index}.id"))
                .label(format!("{path} says {}", other.region().id))
        });
        problems.require(other.peers().iter().any(|peer| peer.region == region.name), || {
            Problem::new(format!("{} does not know this region", peer.region))
                .at(format!("peer.{index}.region"))
                .label(format!("{path} has no [[peer]] for {}", region.name))
                .help("each end of a link must name the other")
        });
    }
}

/// Returns suggestions for a configuration that is valid but could be better.
pub(crate) fn hints(own: &Process, others: &[(&Path, &Process)]) -> Vec<String> {
    let has_one_gateway = |name| {
        let of_region = others.iter().filter(|(_, other)| other.region().name == name);
        of_region.filter(|(_, other)| other.links().is_on()).count() == 1
    };
    let alone = own.peers().iter().filter(|peer| own.dials() && peer.addr.single().is_some());
    let alone = alone.filter(|peer| !has_one_gateway(peer.region.clone()));
    let hint = |peer: &crate::Peer| {
        format!(
            "{} has one gateway address: if it has more gateways, list all in `addr`, so that one can fail",
            peer.region
        )
    };
    alone.map(hint).chain(prefix_hints(own, others)).collect()
}

/// Returns what looks wrong about the rules for key prefixes. Both are normal while rules or regions are being changed.
fn prefix_hints(own: &Process, others: &[(&Path, &Process)]) -> Vec<String> {
    let Process::Node(node) = own else { return Vec::new() };
    let differs = |other: &Process| match other {
        Process::Node(other) => Prefix::common(&other.prefixes) != Prefix::common(&node.prefixes),
        _ => false,
    };
    let differing = others.iter().find(|(_, other)| differs(other));
    let differing = differing.map(|(path, _)| format!("{} has other [[prefix]] rules", path.display()));
    let named = node.prefixes.iter().flat_map(|rule| &rule.regions).flatten();
    let unknown =
        named.filter(|name| **name != node.region.name && node.peers.iter().all(|peer| peer.region != **name));
    unknown
        .map(|name| format!("a [[prefix]] names the region {name}, which is not a [[peer]]"))
        .chain(differing)
        .collect()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use crate::{Checked, Report, check};

    /// Checks files with these contents, named 0.toml, 1.toml and so on.
    fn checked(texts: &[&str]) -> Vec<Result<Checked, Report>> {
        let folder = tempfile::tempdir().unwrap();
        let paths: Vec<_> = (0..texts.len()).map(|index| folder.path().join(format!("{index}.toml"))).collect();
        paths.iter().zip(texts).for_each(|(path, text)| fs::write(path, text).unwrap());
        check(&paths, &[], |_, _| {})
    }

    fn messages(results: &[Result<Checked, Report>]) -> Vec<Vec<String>> {
        let message = |problem: &crate::Problem| problem.message().to_owned();
        let messages =
            |result: &Result<_, Report>| result.as_ref().err().map(|report| report.problems().map(message).collect());
        results.iter().map(|result| messages(result).unwrap_or_default()).collect()
    }

    fn node(name: &str, id: u8, peers: &str) -> String {
        format!(
            "region = {{ name = \"{name}\", id = {id} }}
            node.dir = \"state\"
            gateway = {{ listen = \"127.0.0.1:7103\", cert = \"c\", key = \"k\", ca = \"a\" }}
            peer = [{peers}]"
        )
    }

    #[test]
    fn contradictions_between_regions_are_reported_with_file_and_line() {
        let [a, b] = [
            node("a", 1, "{ region = \"b\", id = 2, addr = \"b:1\" }"),
            node("b", 2, "{ region = \"a\", id = 1, addr = \"a:1\" }"),
        ];
        assert_eq!(messages(&checked(&[&a, &b])), [[""; 0], []]);
        let same_id = node("b", 1, "{ region = \"a\", id = 3, addr = \"a:1\" }");
        let results = checked(&[&a, &same_id]);
        assert_eq!(
            messages(&results),
            [
                vec!["the region b has a different id"],
                vec!["two regions have the id 1", "the region a has a different id"]
            ]
        );
        let report = results[1].as_ref().unwrap_err().to_string();
        assert!(report.contains("1.toml:1:") && report.contains("0.toml uses it for a"), "{report}");
        let stranger = node("b", 2, "{ region = \"c\", id = 3, addr = \"c:1\" }");
        assert_eq!(messages(&checked(&[&a, &stranger])), [vec!["b does not know this region"], vec![]]);
        assert_eq!(messages(&checked(&[&a, &node("a", 2, "")])), [vec![], vec!["the region a has two ids"]]);
    }

    #[test]
    fn region_with_a_single_gateway_address_gives_a_hint() {
        let a = node("a", 1, "{ region = \"b\", id = 2, addr = \"b:1\" }");
        let gateway = |name: &str| {
            format!(
                "region = {{ name = \"b\", id = 2 }}
                gateway = {{ name = \"{name}\", listen = \"127.0.0.1:1\", cert = \"c\", key = \"k\", ca = \"a\" }}
                cluster = {{ listen = \"127.0.0.1:2\", seeds = [\"n:1\"] }}
                peer = [{{ region = \"a\", id = 1, addr = \"a:1\" }}]"
            )
        };
        let hints = |texts: &[&str]| checked(texts)[0].as_ref().unwrap().hints.len();
        assert_eq!(hints(&[&a]), 1, "region b has no file here");
        assert_eq!(hints(&[&a, &gateway("one")]), 0);
        assert_eq!(hints(&[&a, &gateway("one"), &gateway("two")]), 1);
    }
}

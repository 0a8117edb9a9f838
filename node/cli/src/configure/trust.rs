//! Finds processes that would refuse each other's certificates, although the files of each are in order.

use std::cell::RefCell;

use config::{Problem, Problems, Process, TlsFiles};
use node_client::credentials::fault;

/// The processes that were checked so far.
#[derive(Default)]
pub(super) struct Trust(RefCell<Vec<Process>>);

impl Trust {
    /// Compares a process with the earlier ones: links with those of other regions, the bus with those of its own.
    pub(super) fn check(&self, process: &Process, problems: &mut Problems) {
        let mut earlier = self.0.borrow_mut();
        let region = process.region().name.as_str();
        for (section, own) in usable(process) {
            let meets = |other: &&Process| (other.region().name.as_str() == region) == (section == "cluster");
            let problem = earlier.iter().filter(meets).find_map(|other| {
                let (_, theirs) = usable(other).find(|(its, _)| *its == section)?;
                let name = other.region().name.as_str();
                let label = refusal(region, own, theirs).or_else(|| refusal(name, theirs, own))?;
                let who = if name == region { format!("processes of {name}") } else { format!("{name} and {region}") };
                Some(Problem::new(format!("{who} do not trust each other")).at(format!("{section}.ca")).label(label))
            });
            if let Some(problem) = problem {
                problems.add(problem.help("run `meridian config renew` with the authorities that the others trust"));
            }
        }
        earlier.push(process.clone());
    }
}

/// Returns the certificate files of a process that have no fault of their own, each with its section.
fn usable(process: &Process) -> impl Iterator<Item = (&'static str, TlsFiles<'_>)> {
    process.credentials().filter(|(_, files)| fault(process.region().name.as_str(), *files).is_none())
}

/// Returns why the authorities of `judge` refuse the certificate of a region, if they do.
fn refusal(region: &str, shown: TlsFiles<'_>, judge: TlsFiles<'_>) -> Option<String> {
    fault(region, TlsFiles { ca: judge.ca, ..shown })?;
    Some(format!("no authority in {} has issued {}", judge.ca?.display(), shown.cert.display()))
}

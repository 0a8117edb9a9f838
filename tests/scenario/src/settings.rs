//! Reads the settings for a scenario from the configuration file of a real node.
//!
//! This shows how a region behaves that is configured like the real one. Addresses, certificates and passwords are left
//! out, because a lab has its own.

use std::{collections::BTreeMap, path::Path};

use config::{NodeConfig, RegionName, Report};

/// The settings of a node that also apply in a lab.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// The name of the region.
    pub name: RegionName,
    /// Its settings, by section and key.
    pub set: BTreeMap<String, toml::Value>,
}

/// Sections that say how a node behaves, not where it is or which clients may connect.
const SECTIONS: [&str; 7] = ["limits", "memory", "clock", "cluster", "gateway", "slowlog", "latency"];

/// Keys in these sections that still depend on the machine.
const PLACES: [&str; 7] = ["listen", "announce", "seeds", "cert", "key", "ca", "proxy"];

/// Reads the configuration file of a node. The whole file is validated, but settings that depend on its machine are
/// left out.
///
/// # Errors
/// A report of everything that is wrong with the file.
pub fn load(file: &Path) -> Result<Settings, Report> {
    let config = NodeConfig::load(file)?;
    let table: toml::Table = config::load(file)?;
    let sections = table.into_iter().filter(|(section, _)| SECTIONS.contains(&section.as_str()));
    let keys = sections.flat_map(|(section, keys)| {
        let keys = if let toml::Value::Table(keys) = keys { keys } else { toml::Table::new() };
        keys.into_iter().map(move |(key, value)| (section.clone(), key, value))
    });
    let kept = keys.filter(|(_, key, _)| !PLACES.contains(&key.as_str()));
    let set = kept.map(|(section, key, value)| (format!("{section}.{key}"), value)).collect();
    Ok(Settings { name: config.region.name, set })
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::load;

    #[test]
    fn settings_that_depend_on_the_machine_are_left_out() {
        let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../config/regions/us-east.toml");
        let settings = load(&file).unwrap();
        assert_eq!(settings.name.as_str(), "us-east");
        assert_eq!(settings.set["memory.maxmemory"].as_str(), Some("1GiB"));
        assert!(settings.set.contains_key("gateway.heartbeat"));
        let is_place = |key: &str| [".listen", ".cert", ".key", ".ca"].iter().any(|place| key.ends_with(place));
        assert!(!settings.set.keys().any(|key| is_place(key) || key.starts_with("peer") || key.starts_with("node")));
    }
}

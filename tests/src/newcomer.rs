//! A new node next to those of the lab, added as an operator would add it: with a configuration file and a process.

use std::{fs, net::SocketAddr};

use anyhow::{Context, Result};
use sim_wan::free_address;
use toml::{Table, Value};

use crate::{Lab, Node, meridian, until};

impl Lab {
    /// Starts an empty node that is not in a cluster yet, and returns it with the address of its bus. Its configuration
    /// is that of the region's first node. The node ends when it is dropped; drop it before the lab.
    ///
    /// # Errors
    /// If the node does not start.
    pub fn start_new_node(&self, region: usize, name: &str) -> Result<(Node, SocketAddr)> {
        self.start_new_node_with(region, name, &[])
    }

    /// As [`start_new_node`](Self::start_new_node), with further settings under `[cluster]`.
    ///
    /// # Errors
    /// If the node does not start.
    pub fn start_new_node_with(
        &self,
        region: usize,
        name: &str,
        cluster: &[(&str, i64)],
    ) -> Result<(Node, SocketAddr)> {
        let first = &self.regions[region].nodes[0];
        let dir = self.dir.path().to_owned();
        let mut config: Table = fs::read_to_string(dir.join(format!("{}.toml", first.name)))?.parse()?;
        let [redis, admin, bus] = [free_address()?, free_address()?, free_address()?];
        let first_bus = config["cluster"]["listen"].clone();
        set(&mut config, "node", "listen", redis.to_string().into())?;
        set(&mut config, "node", "admin", admin.to_string().into())?;
        set(&mut config, "node", "dir", format!("{name}.state").into())?;
        set(&mut config, "cluster", "listen", bus.to_string().into())?;
        set(&mut config, "cluster", "seeds", Value::Array(vec![first_bus]))?;
        cluster.iter().try_for_each(|(key, value)| set(&mut config, "cluster", key, (*value).into()))?;
        let file = dir.join(format!("{name}.toml"));
        fs::write(&file, toml::to_string(&config)?)?;
        let command = format!("{} node --config {}", meridian()?.display(), file.display());
        fs::write(dir.join(format!("{name}.cmd")), command)?;
        let mut node = Node {
            id: name.to_owned(),
            name: name.to_owned(),
            role: "none".to_owned(),
            addr: redis.to_string(),
            admin: admin.to_string(),
            pid: 0,
            dir,
            restarted: None,
        };
        node.launch()?;
        until(&format!("{name} reports its status"), || node.status().map(Some))?;
        Ok((node, bus))
    }
}

fn set(config: &mut Table, section: &str, key: &str, value: Value) -> Result<()> {
    let section =
        config.get_mut(section).and_then(Value::as_table_mut).context("the node's file has no such section")?;
    section.insert(key.to_owned(), value);
    Ok(())
}

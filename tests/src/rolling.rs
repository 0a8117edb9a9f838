//! Rolling upgrades, in the steps that the manual describes. No step loses a write.

use anyhow::{Context, Result};

use crate::{Build, ChildProcess, Lab, ListedNode, Node, fail_over, members, until, until_feeds, until_follows};

impl Build {
    /// Replaces all processes of a cluster with this version: replicas, then primaries, then gateways. Returns the new
    /// gateways, which end when they are dropped.
    ///
    /// # Errors
    /// If a step fails.
    pub fn roll_region(self, lab: &mut Lab, region: usize) -> Result<Vec<ChildProcess>> {
        let mut all = members(&lab.regions[region])?;
        all.sort_by_key(|member| member.is_primary);
        for member in all {
            self.roll(lab, region, lab.regions[region].place(&member.addr))?;
        }
        let gateways = lab.regions[region].gateways.iter_mut();
        gateways.map(|gateway| self.replace_gateway(lab.dir.path(), gateway)).collect()
    }

    /// Replaces one node of a cluster with this version. A primary hands over before it ends. Returns when the node
    /// follows its primary and is fed.
    ///
    /// # Errors
    /// If a step fails.
    pub fn roll(self, lab: &mut Lab, region: usize, place: usize) -> Result<()> {
        let context = format!("cannot replace {} with {self}", lab.regions[region].nodes[place].name);
        self.roll_in_steps(lab, region, place).context(context)
    }

    fn roll_in_steps(self, lab: &mut Lab, index: usize, place: usize) -> Result<()> {
        let region = &lab.regions[index];
        let all = members(region)?;
        let member = member_at(&all, &region.nodes[place])?;
        if member.is_primary {
            let heir = all.iter().find(|other| other.follows.as_ref() == Some(&member.id));
            let heir = &region.nodes[region.place(&heir.context("the primary has no replica")?.addr)];
            fail_over(lab, region, heir)?;
            until_follows(&region.nodes[place])?;
            until_feeds(heir, &region.nodes[place])?;
        }
        self.replace(&mut lab.regions[index].nodes[place])?;
        let region = &lab.regions[index];
        let node = &region.nodes[place];
        until_follows(node)?;
        let primary = until(&format!("{} knows its primary", node.name), || {
            let all = members(node)?;
            let follows = member_at(&all, node)?.follows.clone();
            Ok(all.into_iter().find(|member| Some(&member.id) == follows.as_ref()))
        })?;
        until_feeds(&region.nodes[region.place(&primary.addr)], node)
    }
}

fn member_at<'a>(members: &'a [ListedNode], node: &Node) -> Result<&'a ListedNode> {
    let member = members.iter().find(|member| member.addr == node.addr);
    member.with_context(|| format!("{} is not among {members:?}", node.name))
}

//! Regions are removed and added while the others run. A removed region does not hold back the others, and one that
//! returns starts a new incarnation.
//!
//! The returning region must not bring back keys that were deleted in its absence. Their tombstones may already be
//! forgotten, because they wait only for regions that are linked. What it has written meanwhile must arrive.

use anyhow::{Result, ensure};
use meridian_tests::{
    Lab, Region, delete, entries, note, of_one_node, operate_regions, set, until, until_same_entries, verify, with_lab,
};

const KEYS: usize = 200;
/// A cart that only the absent region keeps alive, and the seconds after which it expires in the others.
const CART: &str = "{session}cart";
const CART_LIFE: u32 = 10;

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn region_of_one_node_is_removed_and_returns_with_a_new_incarnation() {
    with_lab(&of_one_node(&["--regions=us-east,eu-west,ap-south"]), |lab| leaves_and_returns(lab));
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn clustered_region_is_removed_and_returns_with_a_new_incarnation_of_each_shard() {
    let regions = ["--regions=us-east,eu-west,ap-south", "--primaries=2", "--replicas=0", "--gateways=1"];
    with_lab(&regions, |lab| leaves_and_returns(lab));
}

fn leaves_and_returns(lab: &Lab) -> Result<()> {
    let name = |word: &str| (0..KEYS).map(|number| format!("{word}-{number}")).collect::<Vec<_>>();
    let (kept, deleted, away, meanwhile) = (name("kept"), name("deleted"), name("away"), name("meanwhile"));
    write(&lab.regions[0], kept.iter().chain(&deleted))?;
    for key in ["queue", "drained"] {
        lab.regions[0].client().run::<()>(key, redis::cmd("RPUSH").arg(key).arg(&["first", "second"]))?;
        until_list(lab, key, &["first", "second"])?;
    }
    until_same_entries(&lab.regions, &[&kept[..], &deleted[..]].concat())?;
    lab.regions[0].client().run::<()>(CART, redis::cmd("RPUSH").arg(CART).arg("before"))?;
    lab.regions[0].client().run::<()>(CART, redis::cmd("EXPIRE").arg(CART).arg(CART_LIFE))?;
    // The others list a key unless they know that the removed region has seen it.
    remove(&lab.regions[0], &["{session}first".to_owned()])?;
    until_no_tombstones(&lab.regions)?;
    let origins = origins(&lab.regions[2])?;
    note(&operate_regions(&lab.regions[..2], &["remove", "ap-south", "--yes"])?);
    for region in &lab.regions {
        let left = if region.name == "ap-south" { 2 } else { 1 };
        until(&format!("{} has no link with the removed region", region.name), || {
            let links = links(region)?;
            ensure!(links.iter().all(|links| links.len() == left), "{links:?}");
            ensure!(left == 1 || links.iter().flatten().all(|(_, up)| !up), "{links:?}");
            Ok(Some(()))
        })?;
    }
    // The removed region still serves clients, but does not receive these writes.
    let is_cart_alive: bool = lab.regions[2].client().run(CART, redis::cmd("PERSIST").arg(CART))?;
    lab.regions[2].client().run::<()>(CART, redis::cmd("RPUSH").arg(CART).arg("away"))?;
    remove(&lab.regions[0], &["{session}second".to_owned()])?;
    write(&lab.regions[2], &away)?;
    for (region, key, words) in [
        (2, "queue", ["RPUSH", "away"]),
        (2, "drained", ["RPUSH", "away"]),
        (0, "queue", ["LPOP", "1"]),
        (0, "drained", ["LPOP", "2"]),
    ] {
        lab.regions[region].client().run::<()>(key, redis::cmd(words[0]).arg(key).arg(words[1]))?;
    }
    // Each of these keys has a later delete in its slot.
    remove(&lab.regions[0], &away.iter().map(|key| format!("{{{key}}}beside")).collect::<Vec<_>>())?;
    remove(&lab.regions[0], &deleted)?;
    write(&lab.regions[1], &meanwhile)?;
    until_same_entries(&lab.regions[..2], &[&kept[..], &deleted[..], &meanwhile[..]].concat())?;
    for region in &lab.regions[..2] {
        let is_gone = || Ok((!region.client().run::<bool>(CART, redis::cmd("EXISTS").arg(CART))?).then_some(()));
        until(&format!("the cart has expired in {}", region.name), is_gone)?;
    }
    until_no_tombstones(&lab.regions[..2])?;
    let id = lab.regions[2].id.to_string();
    note(&operate_regions(&lab.regions[..2], &["add", "ap-south", "--id", &id, "--yes"])?);
    let all = [&kept[..], &deleted[..], &away[..], &meanwhile[..]].concat();
    for region in &lab.regions {
        region.nodes.iter().try_for_each(|node| node.until_linked())?;
    }
    until_same_entries(&lab.regions, &all)?;
    note(&operate_regions(&lab.regions, &["status"])?);
    let said = verify(&lab.regions, &[])?;
    ensure!(said.verified()?.agree, "{said:?}");
    let values = entries(&lab.regions[0], &deleted)?;
    ensure!(values.iter().all(|entry| entry.value.is_none()), "deleted keys are back: {values:?}");
    let values = entries(&lab.regions[2], &[meanwhile, away].concat())?;
    ensure!(
        values.iter().all(|entry| entry.value.is_some()),
        "keys that were written in the meantime are missing: {values:?}"
    );
    until_list(lab, "queue", &["second", "away"])?;
    until_list(lab, "drained", &["away"])?;
    until_list(lab, CART, if is_cart_alive { &["before", "away"] } else { &["away"] })?;
    let now = self::origins(&lab.regions[2])?;
    ensure!(now.iter().all(|origin| !origins.contains(origin)), "{now:?} repeats an origin of {origins:?}");
    Ok(())
}

fn until_no_tombstones(regions: &[Region]) -> Result<()> {
    regions.iter().flat_map(|region| &region.nodes).try_for_each(|node| {
        until(&format!("{} keeps no tombstone", node.name), || {
            let status = node.status()?;
            ensure!(status.tombstones == 0 && status.forgotten_early == 0, "{status:?}");
            Ok(Some(()))
        })
    })
}

fn until_list(lab: &Lab, key: &str, expected: &[&str]) -> Result<()> {
    lab.regions.iter().try_for_each(|region| {
        until(&format!("{} has the right {key}", region.name), || {
            let list: Vec<String> = region.client().run(key, redis::cmd("LRANGE").arg(key).arg(0).arg(-1))?;
            ensure!(list == expected, "{list:?}");
            Ok(Some(()))
        })
    })
}

fn write<'a>(region: &Region, keys: impl IntoIterator<Item = &'a String>) -> Result<()> {
    if region.nodes.len() == 1 {
        return set(region, keys.into_iter().map(|key| (key, &region.name)));
    }
    let mut client = region.client();
    keys.into_iter().try_for_each(|key| Ok(client.run(key, redis::cmd("SET").arg(key).arg(&region.name))?))
}

fn remove(region: &Region, keys: &[String]) -> Result<()> {
    if region.nodes.len() == 1 {
        return delete(region, keys);
    }
    let mut client = region.client();
    keys.iter().try_for_each(|key| Ok(client.run(key, redis::cmd("DEL").arg(key))?))
}

/// Returns the origin of each node.
fn origins(region: &Region) -> Result<Vec<String>> {
    region.nodes.iter().map(|node| Ok(node.status()?.region.origin)).collect()
}

/// Returns the incoming links of each node, and whether they are up.
fn links(region: &Region) -> Result<Vec<Vec<(String, bool)>>> {
    let links = |node: &meridian_tests::Node| {
        let incoming = node.status()?.links.incoming;
        Ok(incoming.into_iter().map(|link| (link.from, link.up)).collect())
    };
    region.nodes.iter().map(links).collect()
}

//! A node restarts while its only peer is removed. When the peer returns, deleted keys stay deleted and the others stay.

use anyhow::{Result, ensure};
use meridian_tests::{Lab, of_one_node, operate_regions, until, with_lab};

use super::{AT_STOP, crash_and_start, first, has, run, second, stop_and_start};

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn delete_after_an_empty_start_is_final_for_the_region_that_returns() {
    with_lab(&of_one_node(&["--regions=a,b", "--wan=none"]), |lab| {
        run(first(lab), "MSET {1}deleted 1 {1}stays 1")?;
        lab.until_caught_up()?;
        remove_second(lab)?;
        crash_and_start(first(lab))?;
        delete_and_forget(lab, "{1}deleted")?;
        add_second(lab)
    });
}

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn snapshot_keeps_the_list_of_keys_that_were_deleted_during_the_absence() {
    with_lab(&of_one_node(&["--regions=a,b", "--wan=none", AT_STOP]), |lab| {
        run(first(lab), "MSET {1}deleted 1 {1}stays 1")?;
        // Once this delete is forgotten, the frontier has passed both keys. So an eviction puts neither on the list.
        delete_and_forget(lab, "{1}settled")?;
        remove_second(lab)?;
        run(first(lab), "CONFIG SET maxmemory-policy allkeys-random; CONFIG SET maxmemory 1")?;
        until("the key is evicted", || Ok((!has(&lab.regions[0].nodes[0], "{1}stays")?).then_some(())))?;
        run(first(lab), "CONFIG SET maxmemory 0")?;
        delete_and_forget(lab, "{1}deleted")?;
        stop_and_start(first(lab))?;
        delete_and_forget(lab, "{1}later")?;
        add_second(lab)
    });
}

fn remove_second(lab: &Lab) -> Result<()> {
    operate_regions(&lab.regions[..1], &["remove", "b", "--yes"]).map(drop)
}

/// Deletes a key in the first region, and waits until its tombstone is forgotten.
fn delete_and_forget(lab: &mut Lab, key: &str) -> Result<()> {
    let node = &*first(lab);
    run(node, &format!("DEL {key}"))?;
    until("the delete is forgotten", || Ok((node.status()?.tombstones == 0).then_some(())))
}

/// Adds the second region again, and checks what it has kept.
fn add_second(lab: &mut Lab) -> Result<()> {
    operate_regions(&lab.regions[..1], &["add", "b", "--id", &lab.regions[1].id.to_string(), "--yes"])?;
    lab.regions.iter().try_for_each(|region| region.nodes[0].until_linked())?;
    lab.until_caught_up()?;
    ensure!(!has(first(lab), "{1}deleted")? && !has(second(lab), "{1}deleted")?, "a deleted key is back");
    ensure!(has(second(lab), "{1}stays")?, "a key is lost that no client has deleted");
    Ok(())
}

//! A primary without a lease promises nothing to other regions, since another node may be writing in its place.

use meridian_tests::{Frozen, until, with_lab};

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn lag_grows_behind_a_primary_without_a_majority_and_falls_when_that_is_back() {
    with_lab(&["--regions=a,b", "--primaries=1", "--replicas=2", "--wan=none"], |lab| {
        let [a, b] = &lab.regions[..] else { panic!("two regions") };
        lab.until_settled("linked")?;
        let lag = || b.metric("meridian_replication_lag_seconds");
        until("the lag is low", || Ok((lag()? < 1.0).then_some(())))?;
        let primary = a.primaries()?[0];
        let others = a.nodes.iter().filter(|node| node.addr != primary.addr);
        let frozen = others.map(|node| Frozen::freeze(node.pid)).collect::<Result<Vec<_>, _>>()?;
        until("the lag grows, although the primary is linked", || Ok((lag()? > 2.0).then_some(())))?;
        drop(frozen);
        until("the lag is low again", || Ok((lag()? < 1.0).then_some(())))?;
        lab.until_settled("again")
    });
}

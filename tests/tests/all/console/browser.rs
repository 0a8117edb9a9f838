//! The console of a node and the page of a lab, in Chromium. tests/libraries/console/drive.js has the steps.

use anyhow::ensure;
use meridian_tests::{is_installed, is_missing, node_js, program, until, with_lab};

#[test]
#[ignore = "slow; runs with --include-ignored"]
fn console_tells_the_truth_through_a_cut_and_the_lab_obeys_its_page() {
    let mut probe = node_js();
    probe.args(["-e", "require('playwright-core')"]);
    if is_missing(probe, "playwright-core") || !is_installed("chromium") {
        return;
    }
    with_lab(&["--primaries=2", "--replicas=0"], |lab| {
        let (region, key) = (lab.region("us-east"), "<script>window.ran=1</script><img src=x onerror=ran=1>");
        let mut set = redis::cmd("SET");
        set.arg(key).arg("v".repeat(1 << 20));
        until("the key is set", || Ok(region.client().run::<()>(key, &set).ok()))?;
        let mut command = node_js();
        command.arg(program("console/drive.js")).args([&lab.page()?, &region.admin, key]);
        let output = command.output()?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        Ok(())
    });
}

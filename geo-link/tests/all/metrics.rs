//! Tests the names and labels of the metrics that dashboards and alerts depend on.

use metrics_exporter_prometheus::PrometheusBuilder;

use crate::common::{Lab, wait_until};

#[test]
fn links_are_measured_at_both_ends() {
    let recorder = PrometheusBuilder::new().build_recorder();
    let handle = recorder.handle();
    metrics::set_global_recorder(recorder).expect("no other test of this binary installs one");
    let lab = Lab::new(["north", "south"]);
    let (north, south) = (lab.start("north"), lab.start("south"));
    north.set("key", "1");
    south.wait_for("key", Some("1"));
    // After the clone, records arrive by the tail.
    south.wait_complete();
    north.set("key", "2");
    south.wait_for("key", Some("2"));
    wait_until("the clock is measured", || north.out("south").clock_offset_seconds.is_some());
    let expected = [
        "meridian_link_up{from=\"north\",to=\"south\"} 1",
        "meridian_link_up{from=\"south\",to=\"north\"} 1",
        "meridian_replication_lag_seconds{from=\"north\",to=\"south\"} 0.",
        "meridian_replication_delay_seconds_count{from=\"north\",to=\"south\"} ",
        "meridian_link_bytes_total{from=\"north\",to=\"south\",kind=\"raw\"} ",
        "meridian_link_bytes_total{from=\"north\",to=\"south\",kind=\"wire\"} ",
        "meridian_link_records_total{from=\"north\",to=\"south\",outcome=\"applied\"} 2",
        "meridian_link_connects_total{from=\"north\",to=\"south\"} 1",
        "meridian_link_full{from=\"north\",to=\"south\"} 0",
        "meridian_link_held{from=\"north\",to=\"south\"} 0",
        "meridian_clock_offset_seconds{peer=\"south\"} ",
    ];
    for line in expected {
        wait_until(line, || {
            [&north, &south].into_iter().for_each(|end| end.gateway.region().refresh_metrics(end.now()));
            handle.render().contains(line)
        });
    }
}

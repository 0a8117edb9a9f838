# Tests of the rules: promtool test rules meridian.rules.test.yml
#
# Time advances in steps of 5s, the scrape interval. In promtool's notation, `0x11` is twelve samples of 0, `0+5x11`
# grows by 5, `_` is a missed scrape, and `stale` is a series that ended.
rule_files:
  - meridian.rules.yml

evaluation_interval: 5s

tests:
  - name: lag above one second for 15s is a warning
    interval: 5s
    input_series:
      - series: meridian_replication_lag_seconds{from="us-east", to="eu-west", instance="eu:7202"}
        values: 0.1x3 1.5x8
    alert_rule_test:
      - { eval_time: 30s, alertname: MeridianReplicationLagHigh }
      - eval_time: 35s
        alertname: MeridianReplicationLagHigh
        exp_alerts:
          - exp_labels: { severity: warning, from: us-east, to: eu-west }
            exp_annotations: &lag_warning
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianReplicationLagHigh.md"
              summary: "eu-west is 1.5s behind us-east"
              description: &stale_reads "Writes made in us-east reach eu-west after more than 1s. Reads in eu-west may be that stale; nothing is lost."
              runbook: &find_the_bottleneck "If meridian_link_up of this link is 0, see MeridianLinkDown. Otherwise compare the rate of meridian_link_bytes_total with the bandwidth between the regions: at the limit, writes outrun the link; far below it, look at CPU and eviction in eu-west."

  - name: the worst of several gateways counts
    interval: 5s
    input_series:
      - series: meridian_replication_lag_seconds{from="us-east", to="eu-west", instance="a"}
        values: 0.1x11
      - series: meridian_replication_lag_seconds{from="us-east", to="eu-west", instance="b"}
        values: 1.5x11
    alert_rule_test:
      - eval_time: 30s
        alertname: MeridianReplicationLagHigh
        exp_alerts:
          - { exp_labels: { severity: warning, from: us-east, to: eu-west }, exp_annotations: *lag_warning }
    promql_expr_test:
      - expr: meridian:replication_lag_seconds:max
        eval_time: 30s
        exp_samples:
          - { labels: 'meridian:replication_lag_seconds:max{from="us-east", to="eu-west"}', value: 1.5 }

  - name: a short burst and an ordinary lag raise no alert
    interval: 5s
    input_series:
      - series: meridian_replication_lag_seconds{from="us-east", to="eu-west"}
        values: 0.15x3 4x1 0.15x10
      - series: meridian_replication_lag_seconds{from="eu-west", to="us-east"}
        values: 0.95x20
    alert_rule_test:
      - { eval_time: 25s, alertname: MeridianReplicationLagHigh }
      - { eval_time: 1m, alertname: MeridianReplicationLagHigh }

  - name: while a link is cut its lag grows, until it is critical as well
    interval: 5s
    input_series:
      - series: meridian_replication_lag_seconds{from="us-east", to="eu-west"}
        values: 0+5x11
    alert_rule_test:
      - eval_time: 45s
        alertname: MeridianReplicationLagHigh
        exp_alerts:
          - exp_labels: { severity: warning, from: us-east, to: eu-west }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianReplicationLagHigh.md"
              summary: "eu-west is 45s behind us-east"
              description: *stale_reads
              runbook: *find_the_bottleneck
      - eval_time: 55s
        alertname: MeridianReplicationLagHigh
        exp_alerts:
          - exp_labels: { severity: warning, from: us-east, to: eu-west }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianReplicationLagHigh.md"
              summary: "eu-west is 55s behind us-east"
              description: *stale_reads
              runbook: *find_the_bottleneck
          - exp_labels: { severity: critical, from: us-east, to: eu-west }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianReplicationLagHigh.md"
              summary: "eu-west is 55s behind us-east"
              description: "Writes made in us-east reach eu-west after more than 30s. Until then, deletes are kept as tombstones. If those far exceed their budget, eu-west will lose entries."
              runbook: "Follow the steps for the warning. Compare meridian_tombstones with memory.tombstone_budget, and raise the budget if it would run out before the link is back. Do not restart nodes: that increases the amount of missing data."

  - name: a link that is down for 10s is critical, and only that one
    interval: 5s
    input_series:
      - series: meridian_link_up{from="us-east", to="eu-west"}
        values: 1x3 0x8
      - series: meridian_link_up{from="eu-west", to="us-east"}
        values: 1x11
    alert_rule_test:
      - { eval_time: 25s, alertname: MeridianLinkDown }
      - eval_time: 30s
        alertname: MeridianLinkDown
        exp_alerts:
          - exp_labels: { severity: critical, from: us-east, to: eu-west }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianLinkDown.md"
              summary: "The link from us-east to eu-west is down"
              description: "No gateway has had a connection for 10s. Both regions still serve reads and writes; eu-west no longer sees what us-east writes."
              runbook: "Read the gateway logs of both regions: they name refused certificates and links that are held because of clocks. Otherwise check the network from eu-west to the gateway of us-east and back. The link resumes by itself; nothing needs to be restarted."

  - name: a link that is up at another gateway, and one that came back at once, are not down
    interval: 5s
    input_series:
      - series: meridian_link_up{from="us-east", to="eu-west", instance="a"}
        values: 0x11
      - series: meridian_link_up{from="us-east", to="eu-west", instance="b"}
        values: 1x11
      - series: meridian_link_up{from="eu-west", to="us-east"}
        values: 1x3 0x1 1x5
    alert_rule_test:
      - { eval_time: 25s, alertname: MeridianLinkDown }
      - { eval_time: 45s, alertname: MeridianLinkDown }

  - name: a clock that is off by more than 250ms is a warning, in either direction
    interval: 5s
    input_series:
      - series: meridian_clock_offset_seconds{instance="us:7102", peer="eu-west"}
        values: -0.3x11
    alert_rule_test:
      - { eval_time: 25s, alertname: MeridianClockSkew }
      - eval_time: 30s
        alertname: MeridianClockSkew
        exp_alerts:
          - exp_labels: { severity: warning, instance: "us:7102", peer: eu-west }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianClockSkew.md"
              summary: "The clocks of us:7102 and eu-west differ by 300ms"
              description: "At clock.max_drift (500ms unless configured) the link between them is held. Until then the clock that is ahead wins conflicts that it should lose."
              runbook: "Run `chronyc tracking` (or `timedatectl`) on both sides and correct the wrong one. If this fires for several peers, the wrong clock is on us:7102."

  - name: a clock that is off by more than 500ms soon becomes critical
    interval: 5s
    input_series:
      - series: meridian_clock_offset_seconds{instance="us:7102", peer="eu-west"}
        values: 0.6x11
    alert_rule_test:
      - { eval_time: 5s, alertname: MeridianClockSkew }
      - eval_time: 10s
        alertname: MeridianClockSkew
        exp_alerts:
          - exp_labels: { severity: critical, instance: "us:7102", peer: eu-west }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianClockSkew.md"
              summary: "The clocks of us:7102 and eu-west differ by 600ms"
              description: "This is above the default of clock.max_drift: records stamped that far ahead are not applied, so the link is held and its lag grows. Nothing is dropped."
              runbook: "Correct the wrong clock (`chronyc makestep` sets it at once). The link continues by itself when the clocks agree. Do not raise max_drift to silence this alert: the wrong clock would win every conflict."

  - name: clocks that agree, and one bad estimate, raise no alert
    interval: 5s
    input_series:
      - series: meridian_clock_offset_seconds{instance="us:7102", peer="eu-west"}
        values: 0.02x5 0.7x1 -0.02x10
    alert_rule_test:
      - { eval_time: 35s, alertname: MeridianClockSkew }
      - { eval_time: 1m, alertname: MeridianClockSkew }

  - name: a region that lets additions wait is critical after ten seconds, whichever of its nodes is full
    interval: 5s
    input_series:
      - series: meridian_link_full{instance="eu:7202", from="us-east", to="eu-west"}
        values: 0x11 1x11 0x12
      - series: meridian_link_full{instance="eu:7203", from="us-east", to="eu-west"}
        values: 0x36
    alert_rule_test:
      - { eval_time: 1m5s, alertname: MeridianRegionFull }
      - eval_time: 1m10s
        alertname: MeridianRegionFull
        exp_alerts:
          - exp_labels: { severity: critical, from: us-east, to: eu-west }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianRegionFull.md"
              summary: "eu-west has no room for the writes of us-east"
              description: "Its policy may evict nothing more, so what us-east adds waits there. Removals still arrive, and nothing is lost."
              runbook: "Let consumers drain the queues, delete keys, or raise maxmemory in eu-west. The link catches up by itself."
      - { eval_time: 2m, alertname: MeridianRegionFull }

  - name: trouble with a home is critical after half a minute, and a short move is none
    interval: 5s
    input_series:
      - series: meridian_home_rules{instance="us:7102", state="disputed"}
        values: 0x11 1x11 0x12
      - series: meridian_home_rules{instance="eu:7202", state="moving"}
        values: 1x3 0x32
      - series: meridian_home_rules{instance="eu:7202", state="unreachable"}
        values: 0x11 2x11 0x12
    alert_rule_test:
      - { eval_time: 1m25s, alertname: MeridianHomesDisagree }
      - { eval_time: 30s, alertname: MeridianHomeUnavailable }
      - eval_time: 1m30s
        alertname: MeridianHomesDisagree
        exp_alerts:
          - exp_labels: { severity: critical, instance: "us:7102", state: disputed }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianHomesDisagree.md"
              summary: "us:7102 and another region disagree about a home"
              description: "The other region has other rules, or a version that knows no homes. Writes of those keys get NOHOME."
              runbook: "`meridian region status` names the prefix and the region. Give all regions the same [[prefix]] rules, or upgrade."
      - eval_time: 1m30s
        alertname: MeridianHomeUnavailable
        exp_alerts:
          - exp_labels: { severity: critical, instance: "eu:7202" }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianHomeUnavailable.md"
              summary: "eu:7202 refuses writes of keys with a home"
              description: "The home cannot be reached, or waits for the writes of another region. Other keys are served."
              runbook: "`meridian region status` names the reason. If the home is lost: `meridian region home --force`."

  - name: forgetting early is a warning at once, and resolves five minutes after it stops
    interval: 5s
    input_series:
      - series: meridian_forgotten_early_total{instance="us:7102"}
        values: 0x60 100x120
    alert_rule_test:
      - { eval_time: 5m, alertname: MeridianForgottenEarly }
      - eval_time: 5m5s
        alertname: MeridianForgottenEarly
        exp_alerts:
          - exp_labels: { severity: warning, instance: "us:7102" }
            exp_annotations: &forgotten
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianForgottenEarly.md"
              summary: "us:7102 forgot deletes before all regions had seen them"
              description: "The budget for tombstones ran out, and 100 stamps were forgotten in 5m. A region that is behind will drop these keys, even if it has written them again; no deleted value comes back."
              runbook: "Find the region that is behind (meridian_replication_lag_seconds) and repair its link first. If there are simply many deletes, raise memory.tombstone_budget."
      - { eval_time: 10m10s, alertname: MeridianForgottenEarly }

  - name: a restart, which resets the counter, does not count as forgetting
    interval: 5s
    input_series:
      - series: meridian_forgotten_early_total{instance="us:7102"}
        values: 100x60 0x60
    alert_rule_test:
      - { eval_time: 5m5s, alertname: MeridianForgottenEarly }
      - { eval_time: 8m, alertname: MeridianForgottenEarly }

  - name: forgetting after a restart counts, although the counter is lower than before
    interval: 5s
    input_series:
      - series: meridian_forgotten_early_total{instance="us:7102"}
        values: 500x30 0x30 100x10
    alert_rule_test:
      - eval_time: 5m30s
        alertname: MeridianForgottenEarly
        exp_alerts:
          - { exp_labels: { severity: warning, instance: "us:7102" }, exp_annotations: *forgotten }

  - name: refused news and values dropped in doubt are a warning at once, which resolves five minutes later; a restart is none
    interval: 5s
    input_series:
      - series: meridian_refused_news_total{instance="us:7102"}
        values: 0x60 100x120
      - series: meridian_refused_news_total{instance="eu:7202"}
        values: 100x60 0x120
      - series: meridian_dropped_in_doubt_total{instance="us:7102"}
        values: 0x150 100x30
      - series: meridian_dropped_in_doubt_total{instance="eu:7202"}
        values: 100x60 0x120
    alert_rule_test:
      - { eval_time: 5m, alertname: MeridianNewsRefused }
      - eval_time: 5m5s
        alertname: MeridianNewsRefused
        exp_alerts:
          - exp_labels: { severity: warning, instance: "us:7102" }
            exp_annotations: &in_doubt
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianNewsRefused.md"
              summary: "us:7102 refused or dropped values that may have been deleted"
              description: "100 values in 5m were older than deletes that some node has forgotten, so they might have been deleted. These keys are missing there."
              runbook: "This is expected only after deletes were forgotten early (meridian_forgotten_early_total, in any region), when a removed region returns, after a failover, or beside a version before 0.3.0. Otherwise keep the logs and report it. `meridian region verify --repair` restores the keys that were not deleted."
      - { eval_time: 10m10s, alertname: MeridianNewsRefused }
      - eval_time: 12m35s
        alertname: MeridianNewsRefused
        exp_alerts:
          - { exp_labels: { severity: warning, instance: "us:7102" }, exp_annotations: *in_doubt }

  - name: regions that differ are a warning until they agree
    interval: 5s
    input_series:
      - series: meridian_slots_differing{instance="eu:7202", from="us-east", to="eu-west"}
        values: 0x11 2x11 0x12
      - series: meridian_evicted_total{instance="eu:7202"}
        values: 0x40
      - series: meridian_forgotten_early_total{instance="eu:7202"}
        values: 0x40
    alert_rule_test:
      - { eval_time: 30s, alertname: MeridianRegionsDiffer }
      - eval_time: 1m30s
        alertname: MeridianRegionsDiffer
        exp_alerts:
          - exp_labels: { severity: warning, from: us-east, to: eu-west }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianRegionsDiffer.md"
              summary: "eu-west differs from us-east in 2 slots"
              description: "Both were compared twice; neither has changed in between, and nothing was in transit. Reads in the two regions return different values."
              runbook: "`meridian region verify` names the keys, and with --repair it corrects them. This should not happen: keep the logs and report it."
      - { eval_time: 2m30s, alertname: MeridianRegionsDiffer }

  - name: regions that differ after an eviction raise no alert
    interval: 5s
    input_series:
      - series: meridian_slots_differing{instance="eu:7202", from="us-east", to="eu-west"}
        values: 2x20
      - series: meridian_evicted_total{instance="us:7102"}
        values: 9x20
      - series: meridian_forgotten_early_total{instance="eu:7202"}
        values: 0x20
    alert_rule_test:
      - { eval_time: 1m, alertname: MeridianRegionsDiffer }

  - name: a certificate is a warning two weeks before expiry, critical two days before, and silent after renewal
    interval: 5m
    input_series:
      - series: meridian_certificate_end_timestamp_seconds{instance="us:7302", purpose="links"}
        values: 1210200x6 12960000x6
      - series: meridian_certificate_end_timestamp_seconds{instance="eu:7302", purpose="bus"}
        values: 173400x12
    alert_rule_test:
      - eval_time: 5m
        alertname: MeridianCertificateEnds
        exp_alerts:
          - exp_labels: { severity: warning, instance: "eu:7302", purpose: bus }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianCertificateEnds.md"
              summary: "The certificate of eu:7302 for bus expires in 2d 0h 5m 0s"
              description: &ends "After that, no new connection can use it. Open connections continue until something breaks them, and then cannot be restored."
              runbook: &renew "Replace the files of the certificate and its key. They are read within seconds, and nothing needs to be restarted."
      - eval_time: 20m
        alertname: MeridianCertificateEnds
        exp_alerts:
          - exp_labels: { severity: warning, instance: "us:7302", purpose: links }
            exp_annotations: { summary: "The certificate of us:7302 for links expires in 13d 23h 50m 0s", description: *ends, runbook: *renew, runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianCertificateEnds.md" }
          - exp_labels: { severity: warning, instance: "eu:7302", purpose: bus }
            exp_annotations: { summary: "The certificate of eu:7302 for bus expires in 1d 23h 50m 0s", description: *ends, runbook: *renew, runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianCertificateEnds.md" }
          - exp_labels: { severity: critical, instance: "eu:7302", purpose: bus }
            exp_annotations: { summary: "The certificate of eu:7302 for bus expires in 1d 23h 50m 0s", description: *ends, runbook: *renew, runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianCertificateEnds.md" }
      - eval_time: 40m
        alertname: MeridianCertificateEnds
        exp_alerts:
          - exp_labels: { severity: warning, instance: "eu:7302", purpose: bus }
            exp_annotations: { summary: "The certificate of eu:7302 for bus expires in 1d 23h 30m 0s", description: *ends, runbook: *renew, runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianCertificateEnds.md" }
          - exp_labels: { severity: critical, instance: "eu:7302", purpose: bus }
            exp_annotations: { summary: "The certificate of eu:7302 for bus expires in 1d 23h 30m 0s", description: *ends, runbook: *renew, runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianCertificateEnds.md" }

  - name: a process that does not answer for 15s is critical
    interval: 5s
    input_series:
      - series: up{job="meridian", instance="us:7102", region="us-east"}
        values: 1x3 0x8
      - series: up{job="meridian", instance="eu:7202", region="eu-west"}
        values: 1x3 0x1 1x7
      - series: up{job="something-else", instance="x"}
        values: 0x11
    alert_rule_test:
      - { eval_time: 30s, alertname: MeridianNodeDown }
      - eval_time: 35s
        alertname: MeridianNodeDown
        exp_alerts:
          - exp_labels: { severity: critical, job: meridian, instance: "us:7102", region: us-east }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianNodeDown.md"
              summary: "us:7102 does not answer"
              description: "Prometheus could not read the metrics of this process for 15s: it is down, hung, or cut off."
              runbook: "Request its /health/live from the same host. If the process is gone, its log says why; in a region with replicas, another node has already taken over. Start it again."

  - name: no target at all is critical
    interval: 5s
    input_series:
      - series: up{job="something-else", instance="x"}
        values: 1x30
    alert_rule_test:
      - { eval_time: 55s, alertname: MeridianNothingScraped }
      - eval_time: 1m
        alertname: MeridianNothingScraped
        exp_alerts:
          - exp_labels: { severity: critical, job: meridian }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianNothingScraped.md"
              summary: "Prometheus scrapes no Meridian process"
              description: "There is no target of the job `meridian`, so no other alert can fire."
              runbook: "Look at the Targets page of Prometheus: the job was renamed or its service discovery finds nothing."

  - name: a target that is down still counts as a target
    interval: 5s
    input_series:
      - series: up{job="meridian", instance="us:7102"}
        values: 0x30
    alert_rule_test:
      - { eval_time: 2m, alertname: MeridianNothingScraped }

  - name: a lag metric that vanishes with its gateway is reported as missing
    interval: 5s
    input_series:
      - series: up{job="meridian", instance="eu:7202"}
        values: 1x3 0x20
      - series: meridian_replication_lag_seconds{from="us-east", to="eu-west", instance="eu:7202"}
        values: 0.1x3 stale
      - series: meridian_link_up{from="us-east", to="eu-west", instance="eu:7202"}
        values: 1x3 stale
      # The other end still reports the link.
      - series: meridian_link_up{from="us-east", to="eu-west", instance="us:7102"}
        values: 1x3 0x20
      - series: meridian_clock_offset_seconds{peer="us-east", instance="eu:7202"}
        values: 0x3 stale
      - series: meridian_forgotten_early_total{instance="eu:7202"}
        values: 0x3 stale
    alert_rule_test:
      - { eval_time: 45s, alertname: MeridianMetricMissing }
      - eval_time: 50s
        alertname: MeridianMetricMissing
        exp_alerts:
          - exp_labels: { severity: critical, metric: meridian_replication_lag_seconds, from: us-east, to: eu-west }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianMetricMissing.md"
              summary: "meridian_replication_lag_seconds is no longer reported for us-east to eu-west"
              description: &gone "It was reported within the last 6h. Alerts that depend on it cannot fire."
              runbook: &find "For a link, check whether any gateway of the receiving region is up. For a process that answers, compare its version and its /metrics with those of another."
      - { eval_time: 50s, alertname: MeridianReplicationLagHigh }

  - name: a metric that a running process no longer exports is reported as missing
    interval: 5s
    input_series:
      - series: up{job="meridian", instance="eu:7202"}
        values: 1x30
      - series: meridian_link_up{from="eu-west", to="us-east", instance="eu:7202"}
        values: 1x30
      - series: meridian_clock_offset_seconds{peer="us-east", instance="eu:7202"}
        values: 0x3 stale
      - series: meridian_forgotten_early_total{instance="eu:7202"}
        values: 0x3 stale
    alert_rule_test:
      - eval_time: 1m
        alertname: MeridianMetricMissing
        exp_alerts:
          - exp_labels: { severity: critical, metric: meridian_clock_offset_seconds, instance: "eu:7202", peer: us-east }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianMetricMissing.md"
              summary: "meridian_clock_offset_seconds is no longer reported by eu:7202 for its peer us-east"
              description: *gone
              runbook: *find
          - exp_labels: { severity: critical, metric: meridian_forgotten_early_total, instance: "eu:7202" }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianMetricMissing.md"
              summary: "meridian_forgotten_early_total is no longer reported by eu:7202"
              description: *gone
              runbook: *find

  - name: metrics that another gateway took over, and one missed scrape, raise no alert
    interval: 5s
    input_series:
      - series: meridian_replication_lag_seconds{from="us-east", to="eu-west", instance="a"}
        values: 0.1x3 stale
      - series: meridian_replication_lag_seconds{from="us-east", to="eu-west", instance="b"}
        values: _x5 0.1x20
      - series: meridian_link_up{from="us-east", to="eu-west", instance="b"}
        values: 1x3 stale 1x20
    alert_rule_test:
      - { eval_time: 1m, alertname: MeridianMetricMissing }

  - name: recorded compression and delay are those of the link
    interval: 5s
    input_series:
      - series: meridian_link_bytes_total{from="us-east", to="eu-west", kind="raw"}
        values: 0+3000x60
      - series: meridian_link_bytes_total{from="us-east", to="eu-west", kind="wire"}
        values: 0+1000x60
      - series: meridian_replication_delay_seconds_bucket{from="us-east", to="eu-west", le="0.1"}
        values: 0+0x60
      - series: meridian_replication_delay_seconds_bucket{from="us-east", to="eu-west", le="0.2"}
        values: 0+100x60
      - series: meridian_replication_delay_seconds_bucket{from="us-east", to="eu-west", le="+Inf"}
        values: 0+100x60
    promql_expr_test:
      - expr: meridian:link_compression:ratio_5m
        eval_time: 5m
        exp_samples:
          - { labels: 'meridian:link_compression:ratio_5m{from="us-east", to="eu-west"}', value: 3 }
      - expr: round(meridian:replication_delay_seconds:p99_5m, 0.001)
        eval_time: 5m
        exp_samples:
          - { labels: '{from="us-east", to="eu-west"}', value: 0.199 }

  - name: a replica that is not fed for 30s is a warning at its primary
    interval: 5s
    input_series:
      - series: meridian_replica_up{instance="a:7101", replica="r1"}
        values: 1x3 0x12
      - series: meridian_cluster_primary{instance="a:7101"}
        values: 1x15
    alert_rule_test:
      - { eval_time: 45s, alertname: MeridianReplicaDown }
      - eval_time: 50s
        alertname: MeridianReplicaDown
        exp_alerts:
          - exp_labels: { severity: warning, instance: "a:7101", replica: r1 }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianReplicaDown.md"
              summary: "a:7101 does not feed its replica r1"
              description: "The shard has one replica fewer than it should. If its primary fails now, writes that no other replica or region has are lost."
              runbook: "`meridian cluster status` says whether the replica answers at all. If it does, its log says why it is not fed; if not, start it: it comes back by itself."

  - name: a former primary reports nothing about its former replicas
    interval: 5s
    input_series:
      - series: meridian_replica_up{instance="a:7101", replica="r1"}
        values: 0x20
      - series: meridian_cluster_primary{instance="a:7101"}
        values: 0x20
    alert_rule_test:
      - { eval_time: 1m30s, alertname: MeridianReplicaDown }

  - name: a replica that is fed and ten seconds behind is a warning
    interval: 5s
    input_series:
      - series: meridian_replica_lag_seconds{instance="a:7101", replica="r1"}
        values: 12x12
      - series: meridian_replica_up{instance="a:7101", replica="r1"}
        values: 1x12
      - series: meridian_replica_lag_seconds{instance="b:7101", replica="r2"}
        values: 12x12
      - series: meridian_replica_up{instance="b:7101", replica="r2"}
        values: 0x12
    alert_rule_test:
      - eval_time: 30s
        alertname: MeridianReplicaLagHigh
        exp_alerts:
          - exp_labels: { severity: warning, instance: "a:7101", replica: r1 }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianReplicaLagHigh.md"
              summary: "replica r1 of a:7101 is 12s behind"
              description: "If the primary fails now, writes from that period are lost. Writes that WAIT has confirmed are safe."
              runbook: "Look at the CPU and the network of the replica. A replica that has just joined or restarted copies everything first, and catches up by itself."

  - name: a primary without a lease for 10s is critical, a replica has none
    interval: 5s
    input_series:
      - series: meridian_cluster_lease_seconds{instance="a:7101"}
        values: 0.9 0x8
      - series: meridian_cluster_primary{instance="a:7101"}
        values: 1x8
      - series: meridian_cluster_lease_seconds{instance="b:7101"}
        values: 0x8
      - series: meridian_cluster_primary{instance="b:7101"}
        values: 0x8
    alert_rule_test:
      - { eval_time: 10s, alertname: MeridianPrimaryWithoutLease }
      - eval_time: 15s
        alertname: MeridianPrimaryWithoutLease
        exp_alerts:
          - exp_labels: { severity: critical, instance: "a:7101" }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianPrimaryWithoutLease.md"
              summary: "primary a:7101 serves neither reads nor writes"
              description: "It does not hear from the leader of its region's control plane, so its slots are not served."
              runbook: "`meridian cluster status` on another node says whether there is a leader: without a majority of the voters there is none, so bring nodes back. If there is, look at the network between the two."

  - name: a primary with links and without a gateway is critical, one of a region without links is not
    interval: 5s
    input_series:
      - series: meridian_cluster_gateways{instance="a:7101"}
        values: 1 0x8
      - series: meridian_cluster_primary{instance="a:7101"}
        values: 1x8
      - series: meridian_link_up{instance="a:7101", from="us-east", to="eu-west"}
        values: 1x8
      - series: meridian_cluster_gateways{instance="b:7101"}
        values: 0x8
      - series: meridian_cluster_primary{instance="b:7101"}
        values: 1x8
      - series: meridian_cluster_gateways{instance="c:7101"}
        values: 0x8
      - series: meridian_cluster_primary{instance="c:7101"}
        values: 0x8
      - series: meridian_link_up{instance="c:7101", from="us-east", to="eu-west"}
        values: _x8
    alert_rule_test:
      - { eval_time: 15s, alertname: MeridianNoGateway }
      - eval_time: 20s
        alertname: MeridianNoGateway
        exp_alerts:
          - exp_labels: { severity: critical, instance: "a:7101" }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianNoGateway.md"
              summary: "no gateway is attached to primary a:7101"
              description: "Its writes reach no other region, and it receives none from them. Clients are still served."
              runbook: "If this fires for all primaries of the region, no gateway is running: start one (`meridian gateway`). If it fires for only one, look at the network between it and the gateways, and at the gateways' logs: they name certificates that the bus refuses."

  - name: a node that uses an old map for a minute is a warning for its region
    interval: 5s
    input_series:
      - series: meridian_cluster_epoch{instance="a:7101", region="us-east"}
        values: 4x15
      - series: meridian_cluster_epoch{instance="b:7101", region="us-east"}
        values: 3x15
      - series: meridian_cluster_epoch{instance="c:7101", region="eu-west"}
        values: 9x15
    alert_rule_test:
      - eval_time: 1m
        alertname: MeridianClusterMapsDisagree
        exp_alerts:
          - exp_labels: { severity: warning, region: us-east }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianClusterMapsDisagree.md"
              summary: "nodes of us-east use different cluster maps"
              description: "A node has missed a change for a minute. It may redirect clients to the wrong node, which redirects them again. It cannot accept writes for slots of other nodes."
              runbook: "The node with the smallest meridian_cluster_epoch is cut off from the leader, or overloaded."

  - name: metrics of a removed region or replica are not reported as missing
    interval: 5s
    input_series:
      - series: up{job="meridian", instance="us:7102"}
        values: 1x60
      - series: meridian_replication_lag_seconds{from="ap-south", to="us-east", instance="us:7102"}
        values: 0.1x3 stale
      - series: meridian_link_up{from="ap-south", to="us-east", instance="us:7102"}
        values: 1x3 stale
      - series: meridian_link_up{from="us-east", to="ap-south", instance="us:7102"}
        values: 1x3 stale
      - series: meridian_clock_offset_seconds{peer="ap-south", instance="us:7102"}
        values: 0x3 stale
      - series: meridian_replica_up{instance="us:7102", replica="r1"}
        values: 1x3 0x3 stale
      - series: meridian_cluster_primary{instance="us:7102"}
        values: 1x60
    alert_rule_test:
      - { eval_time: 1m, alertname: MeridianMetricMissing }
      - { eval_time: 4m, alertname: MeridianMetricMissing }
      - { eval_time: 1m, alertname: MeridianReplicaDown }
      - { eval_time: 4m, alertname: MeridianReplicaDown }
      - { eval_time: 1m, alertname: MeridianLinkDown }

  - name: a healthy environment does not hide alerts of another with the same region names
    interval: 5s
    input_series:
      - series: meridian_link_up{from="us-east", to="eu-west", instance="a", env="production"}
        values: 0x11
      - series: meridian_link_up{from="us-east", to="eu-west", instance="b", env="staging"}
        values: 1x11
      - series: meridian_slots_differing{from="us-east", to="eu-west", instance="a", env="production"}
        values: 1x11
      - series: meridian_evicted_total{instance="a", env="production"}
        values: 0x11
      - series: meridian_forgotten_early_total{instance="a", env="production"}
        values: 0x11
      - series: meridian_evicted_total{instance="b", env="staging"}
        values: 9x11
      - series: meridian_forgotten_early_total{instance="b", env="staging"}
        values: 0x11
    alert_rule_test:
      - eval_time: 30s
        alertname: MeridianLinkDown
        exp_alerts:
          - exp_labels: { severity: critical, from: us-east, to: eu-west, env: production }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianLinkDown.md"
              summary: "The link from us-east to eu-west is down"
              description: "No gateway has had a connection for 10s. Both regions still serve reads and writes; eu-west no longer sees what us-east writes."
              runbook: "Read the gateway logs of both regions: they name refused certificates and links that are held because of clocks. Otherwise check the network from eu-west to the gateway of us-east and back. The link resumes by itself; nothing needs to be restarted."
      - eval_time: 30s
        alertname: MeridianRegionsDiffer
        exp_alerts:
          - exp_labels: { severity: warning, from: us-east, to: eu-west, env: production }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianRegionsDiffer.md"
              summary: "eu-west differs from us-east in 1 slots"
              description: "Both were compared twice; neither has changed in between, and nothing was in transit. Reads in the two regions return different values."
              runbook: "`meridian region verify` names the keys, and with --repair it corrects them. This should not happen: keep the logs and report it."

  - name: a paused link raises no alert for the first four hours
    interval: 1m
    input_series:
      - series: meridian_link_up{from="us-east", to="eu-west", instance="a"}
        values: 0x300
      - series: meridian_replication_lag_seconds{from="us-east", to="eu-west", instance="a"}
        values: 60+60x300
      - series: meridian_link_paused_timestamp_seconds{from="us-east", to="eu-west", instance="a"}
        values: 0x300
    alert_rule_test:
      - { eval_time: 2h, alertname: MeridianLinkDown }
      - { eval_time: 2h, alertname: MeridianReplicationLagHigh }
      - { eval_time: 4h, alertname: MeridianLinkPaused }
      - eval_time: 4h1m
        alertname: MeridianLinkPaused
        exp_alerts:
          - exp_labels: { severity: warning, from: us-east, to: eu-west }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianLinkPaused.md"
              summary: "The link from us-east to eu-west has been paused for 4h 1m 0s"
              description: "An operator has paused it, and its other alerts are silent. The regions do not see each other's writes through this link."
              runbook: "`meridian region status` shows the command that paused it. If the maintenance is over: `meridian region resume`."

  - name: an older version that has counted a refused certificate is a warning
    interval: 1m
    input_series:
      - series: meridian_certificate_refusals_total{instance="a", purpose="links"}
        values: 0x5 1x10
      - series: meridian_certificate_refusals_total{instance="b", purpose="links"}
        values: 0x15
    alert_rule_test:
      - { eval_time: 5m, alertname: MeridianCertificateRefused }
      - eval_time: 10m
        alertname: MeridianCertificateRefused
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, purpose: links }
            exp_annotations: &refused_certificate
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianCertificateRefused.md"
              summary: "a refuses its new certificate for links"
              description: "The new files are unreadable or unusable, so the process still uses the previous certificate. Its next start fails."
              runbook: "The log of the process names the file and the problem. `meridian config check`, run as the user of the service, reports the same."

  - name: a risk that only the leader reports is a warning for its region, unless it passes
    interval: 1m
    input_series:
      - series: meridian_cluster_zone_risks{instance="a", region="us-east"}
        values: 0 1x5
      - series: meridian_cluster_zone_risks{instance="b", region="us-east"}
        values: 0x6
      - series: meridian_cluster_zone_risks{instance="c", region="eu-west"}
        values: 0 1 0x4
    alert_rule_test:
      - { eval_time: 2m30s, alertname: MeridianZoneRisk }
      - eval_time: 4m
        alertname: MeridianZoneRisk
        exp_alerts:
          - exp_labels: { severity: warning, region: us-east }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianZoneRisk.md"
              summary: "us-east would not outlast the failure of one zone"
              description: "All working copies of a shard, or half of the voters, are in one zone; or some nodes name no zone."
              runbook: "`meridian cluster status` names the shard and the zone. Start the nodes that are down, or replace a node with one of another zone."

  - name: the loss of one of two gateways is a warning for its region
    interval: 5s
    input_series:
      - series: meridian_cluster_gateways_lost{instance="a", region="us-east"}
        values: 0x3 1x20
      - series: meridian_cluster_gateways_lost{instance="b", region="us-east"}
        values: 0x3 1x20
      - series: meridian_cluster_gateways_lost{instance="c", region="eu-west"}
        values: 0x23
    alert_rule_test:
      - { eval_time: 1m10s, alertname: MeridianGatewayLost }
      - eval_time: 1m20s
        alertname: MeridianGatewayLost
        exp_alerts:
          - exp_labels: { severity: warning, region: us-east }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianGatewayLost.md"
              summary: "1 of the gateways of us-east failed and did not return"
              description: "Links continue through the remaining gateways."
              runbook: "`meridian cluster status` says which one. Start it again; its log says why it ended. A gateway that does not return is forgotten after an hour."

  - name: refused certificate files are a warning until they are replaced, however long that takes
    interval: 1m
    input_series:
      - series: meridian_certificate_refused{instance="a", purpose="links"}
        values: 0x1 1x70 0x5
      - series: meridian_certificate_refusals_total{instance="a", purpose="links"}
        values: 0x1 1x76
      - series: meridian_certificate_refused{instance="b", purpose="links"}
        values: 0x78
      - series: meridian_certificate_refusals_total{instance="b", purpose="links"}
        values: 0x60 1x17
    alert_rule_test:
      - { eval_time: 1m, alertname: MeridianCertificateRefused }
      - eval_time: 70m
        alertname: MeridianCertificateRefused
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, purpose: links }
            exp_annotations: *refused_certificate
      - { eval_time: 74m, alertname: MeridianCertificateRefused }

  - name: a region is down when none of its processes answers
    interval: 5s
    input_series:
      - series: up{job="meridian", instance="a", region="eu-west"}
        values: 1x1 0x10
      - series: up{job="meridian", instance="b", region="eu-west"}
        values: 1x3 0x8
      - series: up{job="meridian", instance="c", region="us-east"}
        values: 0x12
      - series: up{job="meridian", instance="d", region="us-east"}
        values: 1x12
      - series: up{job="meridian", instance="e"}
        values: 0x12
    alert_rule_test:
      - { eval_time: 25s, alertname: MeridianRegionDown }
      - eval_time: 30s
        alertname: MeridianRegionDown
        exp_alerts:
          - exp_labels: { severity: critical, region: eu-west, from: eu-west, to: eu-west }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianRegionDown.md"
              summary: "The region eu-west does not answer"
              description: "Prometheus could read the metrics of none of its processes for 10s. The other regions continue, and keep their deletes for it."
              runbook: "`meridian region status` with nodes of the other regions says whether they still reach it. If they do, repair the network of Prometheus. If not, start its processes again, or remove the region."

  - name: nearly full memory is a warning only where there is a limit and nothing is evicted
    interval: 5s
    input_series:
      - series: meridian_memory_used_bytes{instance="a"}
        values: 80x3 95x20
      - series: meridian_memory_max_bytes{instance="a"}
        values: 100x24
      - series: meridian_memory_evicts{instance="a"}
        values: 0x24
      - series: meridian_memory_used_bytes{instance="evicts"}
        values: 100x24
      - series: meridian_memory_max_bytes{instance="evicts"}
        values: 100x24
      - series: meridian_memory_evicts{instance="evicts"}
        values: 1x24
      - series: meridian_memory_used_bytes{instance="unlimited"}
        values: 95x24
      - series: meridian_memory_max_bytes{instance="unlimited"}
        values: 0x24
      - series: meridian_memory_evicts{instance="unlimited"}
        values: 0x24
    alert_rule_test:
      - { eval_time: 1m15s, alertname: MeridianMemoryFull }
      - eval_time: 1m20s
        alertname: MeridianMemoryFull
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianMemoryFull.md"
              summary: "a uses 95% of maxmemory and evicts nothing"
              description: "The policy is noeviction, so writes are refused at the limit."
              runbook: "Raise maxmemory or add a shard. For a cache, choose a policy that evicts: `REGION SET maxmemory-policy allkeys-s3fifo`."

  - name: writes that are refused for memory are critical until a minute after the last
    interval: 5s
    input_series:
      - series: meridian_memory_refusals_total{instance="a"}
        values: 0x3 7x20
    alert_rule_test:
      - { eval_time: 15s, alertname: MeridianMemoryFull }
      - eval_time: 20s
        alertname: MeridianMemoryFull
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianMemoryFull.md"
              summary: "a refuses writes because its memory is full"
              description: "Clients get OOM: the policy finds nothing that it may evict. Reads and deletes still work."
              runbook: "Raise maxmemory or add a shard. For a cache, choose a policy that evicts: `REGION SET maxmemory-policy allkeys-s3fifo`."
      - { eval_time: 1m25s, alertname: MeridianMemoryFull }

  - name: a process near the end of its container is critical, and earlier without a limit
    interval: 5s
    input_series:
      - series: meridian_memory_resident_bytes{instance="a"}
        values: 96x8
      - series: meridian_memory_capacity_bytes{instance="a"}
        values: 100x8
      - series: meridian_memory_max_bytes{instance="a"}
        values: 90x8
      - series: meridian_memory_resident_bytes{instance="fitting"}
        values: 93x8
      - series: meridian_memory_capacity_bytes{instance="fitting"}
        values: 100x8
      - series: meridian_memory_max_bytes{instance="fitting"}
        values: 90x8
      - series: meridian_memory_resident_bytes{instance="unlimited"}
        values: 85x8
      - series: meridian_memory_capacity_bytes{instance="unlimited"}
        values: 100x8
      - series: meridian_memory_max_bytes{instance="unlimited"}
        values: 0x8
      - series: meridian_memory_resident_bytes{instance="small"}
        values: 70x8
      - series: meridian_memory_capacity_bytes{instance="small"}
        values: 100x8
      - series: meridian_memory_max_bytes{instance="small"}
        values: 0x8
    alert_rule_test:
      - { eval_time: 25s, alertname: MeridianMemoryHigh }
      - eval_time: 30s
        alertname: MeridianMemoryHigh
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianMemoryHigh.md"
              summary: "a holds 96% of the memory of its container or machine"
              description: "At 100% the kernel stalls or kills the process, and a node loses its data."
              runbook: "Set a limit that fits: `REGION SET maxmemory 75%`. Or give the container more memory."
          - exp_labels: { severity: critical, instance: unlimited }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianMemoryHigh.md"
              summary: "unlimited holds 85% of the memory of its container or machine"
              description: "At 100% the kernel stalls or kills the process, and a node loses its data."
              runbook: "Set a limit that fits: `REGION SET maxmemory 75%`. Or give the container more memory."

  - name: evicting more keys in five minutes than there are is a warning, slower eviction is not
    interval: 5s
    input_series:
      - series: meridian_evicted_total{instance="a"}
        values: 0+20x90
      - series: meridian_keys{instance="a"}
        values: 1000x90
      - series: meridian_evicted_total{instance="b"}
        values: 0+10x90
      - series: meridian_keys{instance="b"}
        values: 1000x90
    alert_rule_test:
      - { eval_time: 4m, alertname: MeridianEvictsRecentKeys }
      - eval_time: 7m
        alertname: MeridianEvictsRecentKeys
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianEvictsRecentKeys.md"
              summary: "a evicts keys within minutes of their arrival"
              description: "It has evicted more keys in 5m than it holds. Keys may be gone before they are read again."
              runbook: "If the share of hits has fallen, raise maxmemory or add a shard. `CACHE LARGEST` shows whether a few large values take the room."

  - name: slots without a primary are critical; a failover and the view of one cut-off node are not
    interval: 5s
    input_series:
      - series: meridian_cluster_slots_without_primary{instance="a", region="eu-west"}
        values: 0x1 5461x10
      - series: meridian_cluster_slots_without_primary{instance="b", region="eu-west"}
        values: 0x1 5461x10
      - series: meridian_cluster_slots_without_primary{instance="c", region="us-east"}
        values: 16384x12
      - series: meridian_cluster_slots_without_primary{instance="d", region="us-east"}
        values: 0x2 5461x1 0x8
    alert_rule_test:
      - { eval_time: 20s, alertname: MeridianSlotsWithoutPrimary }
      - eval_time: 25s
        alertname: MeridianSlotsWithoutPrimary
        exp_alerts:
          - exp_labels: { severity: critical, region: eu-west }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianSlotsWithoutPrimary.md"
              summary: "5461 slots of eu-west have no primary"
              description: "Their primary has failed and no replica has taken over. Requests for their keys fail in this region."
              runbook: "`meridian cluster status` names the shard and says whether there is a leader. Start the nodes of that shard again."

  - name: a follower that lags, fails or is gone is critical, unless another copy takes over
    interval: 5s
    input_series:
      - { series: 'meridian_invalidate_following{instance="a", slot="slow"}', values: 1x24 }
      - { series: 'meridian_invalidate_lag_seconds{instance="a", slot="slow"}', values: 0+5x24 }
      - { series: 'meridian_invalidate_following{instance="b", slot="failing"}', values: 1 0x23 }
      - { series: 'meridian_invalidate_following{instance="c", slot="gone"}', values: 1 stale }
      - { series: 'meridian_invalidate_following{instance="d", slot="replaced"}', values: 1 stale }
      - { series: 'meridian_invalidate_following{instance="e", slot="replaced"}', values: 0 0 1x22 }
    alert_rule_test:
      - { eval_time: 30s, alertname: MeridianInvalidationLag }
      - eval_time: 1m
        alertname: MeridianInvalidationLag
        exp_alerts:
          - exp_labels: { severity: critical, slot: slow }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianInvalidationLag.md"
              summary: "changes of the database do not reach the cache through the slot slow"
              description: "No copy of `meridian invalidate` follows the log, or it is more than 10 s behind. Readers may get old rows."
              runbook: "`/health/ready` and the log of each copy give the reason. Start the copies that are down."
          - exp_labels: { severity: critical, slot: failing }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianInvalidationLag.md"
              summary: "changes of the database do not reach the cache through the slot failing"
              description: "No copy of `meridian invalidate` follows the log, or it is more than 10 s behind. Readers may get old rows."
              runbook: "`/health/ready` and the log of each copy give the reason. Start the copies that are down."
          - exp_labels: { severity: critical, slot: gone }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianInvalidationLag.md"
              summary: "changes of the database do not reach the cache through the slot gone"
              description: "No copy of `meridian invalidate` follows the log, or it is more than 10 s behind. Readers may get old rows."
              runbook: "`/health/ready` and the log of each copy give the reason. Start the copies that are down."

  - name: a log that the database keeps for long is a warning
    interval: 1m
    input_series:
      - { series: 'meridian_invalidate_retained_bytes{instance="a", slot="stuck"}', values: 2147483648x8 }
      - { series: 'meridian_invalidate_retained_bytes{instance="b", slot="busy"}', values: 2147483648x2 1000x5 }
    alert_rule_test:
      - { eval_time: 4m, alertname: MeridianInvalidationLog }
      - eval_time: 6m
        alertname: MeridianInvalidationLog
        exp_alerts:
          - exp_labels: { severity: warning, slot: stuck }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianInvalidationLog.md"
              summary: "the database keeps 2GiB of its log for the slot stuck"
              description: "The disk of the database fills up, until max_slot_wal_keep_size ends the slot."
              runbook: "Look for a transaction that has been open for long, and for the lag of `meridian invalidate`."

  - name: a sweep that stays owed, a problem of the set-up and a gap are warnings
    interval: 5s
    input_series:
      - { series: 'meridian_invalidate_sweep_owed_seconds{instance="a", slot="a", peer="eu-west"}', values: 0+5x24 }
      - { series: 'meridian_invalidate_sweep_owed_seconds{instance="a", slot="a", peer="us-east"}', values: 0 5 0x22 }
      - { series: 'meridian_invalidate_problems{instance="b", slot="b"}', values: 0x12 1x11 }
      - { series: 'meridian_invalidate_gaps_total{instance="c", slot="c"}', values: 0x12 1x11 }
    alert_rule_test:
      - { eval_time: 1m, alertname: MeridianInvalidationIncomplete }
      - eval_time: 2m
        alertname: MeridianInvalidationIncomplete
        exp_alerts:
          - exp_labels: { severity: warning, slot: a, peer: eu-west }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianInvalidationIncomplete.md"
              summary: "invalidation through the slot a needs attention in eu-west"
              description: "A region has not ended the keys of a rule, the set-up of the database has a problem, or changes were missed."
              runbook: "The log of `meridian invalidate` says what has happened, and what to do."
          - exp_labels: { severity: warning, slot: b }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianInvalidationIncomplete.md"
              summary: "invalidation through the slot b needs attention"
              description: "A region has not ended the keys of a rule, the set-up of the database has a problem, or changes were missed."
              runbook: "The log of `meridian invalidate` says what has happened, and what to do."
          - exp_labels: { severity: warning, slot: c }
            exp_annotations:
              runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianInvalidationIncomplete.md"
              summary: "invalidation through the slot c needs attention"
              description: "A region has not ended the keys of a rule, the set-up of the database has a problem, or changes were missed."
              runbook: "The log of `meridian invalidate` says what has happened, and what to do."

# Alert and recording rules of Meridian.
#
# A link is an ordered pair of regions. Its lag is measured where the records arrive: how many seconds the region `to`
# is behind `from`. It is defined even without writes, and while the link is down. Several processes of a region may
# export the same link. The rules take the greatest lag, and a link is up if any process reports it as up.
#
# Labels that distinguish processes of one region are dropped by name (`without (instance, pod, ...)`); all others are
# kept. So production and staging may have regions of the same names in one Prometheus if another label, such as `env`,
# distinguishes them.
#
# An alert on a metric cannot fire when the metric is gone. Other alerts fire then: MeridianMetricMissing,
# MeridianNodeDown and MeridianNothingScraped.
#
# `runbook_url` links to a page for each alert: what it means, what to look at, what to do. The pages are in the folder
# `alerts` beside this file; `meridian config new --alert-pages URL` writes the rules with another address for them.
#
# Look at a `warning` today, and at a `critical` alert now. One fault may raise several alerts; the inhibition rules in
# alertmanager.example.yml leave the one that names the cause.
#
# Every alert has cases in meridian.rules.test.yml: promtool test rules meridian.rules.test.yml
groups:
  - name: meridian-links
    interval: 5s
    rules:
      - record: meridian:replication_lag_seconds:max
        expr: max without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_replication_lag_seconds)

      - record: meridian:link_up:max
        expr: max without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_link_up)

      # Exists only while an operator has paused the link: the time of the pause, in seconds since 1970.
      - record: meridian:link_paused_timestamp_seconds:max
        expr: max without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_link_paused_timestamp_seconds)

      # The 99th percentile of the time from a write to its arrival in the other region.
      - record: meridian:replication_delay_seconds:p99_5m
        expr: histogram_quantile(0.99, sum without (instance, region, job, pod, container, endpoint, service, node, host) (rate(meridian_replication_delay_seconds_bucket[5m])))

      # Bytes of records per byte on the wire.
      - record: meridian:link_compression:ratio_5m
        expr: >-
          sum without (kind, instance, region, job, pod, container, endpoint, service, node, host) (rate(meridian_link_bytes_total{kind="raw"}[5m]))
          / sum without (kind, instance, region, job, pod, container, endpoint, service, node, host) (rate(meridian_link_bytes_total{kind="wire"}[5m]))

      # Distance alone cannot cause this: one second is several times the round trip between any two places on Earth.
      - alert: MeridianReplicationLagHigh
        expr: meridian:replication_lag_seconds:max > 1 unless meridian:link_paused_timestamp_seconds:max
        for: 15s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.to }} is {{ humanizeDuration $value }} behind {{ $labels.from }}"
          description: "Writes made in {{ $labels.from }} reach {{ $labels.to }} after more than 1s. Reads in {{ $labels.to }} may be that stale; nothing is lost."
          runbook: "If meridian_link_up of this link is 0, see MeridianLinkDown. Otherwise compare the rate of meridian_link_bytes_total with the bandwidth between the regions: at the limit, writes outrun the link; far below it, look at CPU and eviction in {{ $labels.to }}."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianReplicationLagHigh.md"

      # In any region, users notice a lag of half a minute.
      - alert: MeridianReplicationLagHigh
        expr: meridian:replication_lag_seconds:max > 30 unless meridian:link_paused_timestamp_seconds:max
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.to }} is {{ humanizeDuration $value }} behind {{ $labels.from }}"
          description: "Writes made in {{ $labels.from }} reach {{ $labels.to }} after more than 30s. Until then, deletes are kept as tombstones. If those far exceed their budget, {{ $labels.to }} will lose entries."
          runbook: "Follow the steps for the warning. Compare meridian_tombstones with memory.tombstone_budget, and raise the budget if it would run out before the link is back. Do not restart nodes: that increases the amount of missing data."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianReplicationLagHigh.md"

      - alert: MeridianLinkDown
        expr: meridian:link_up:max == 0 unless meridian:link_paused_timestamp_seconds:max
        for: 10s
        labels:
          severity: critical
        annotations:
          summary: "The link from {{ $labels.from }} to {{ $labels.to }} is down"
          description: "No gateway has had a connection for 10s. Both regions still serve reads and writes; {{ $labels.to }} no longer sees what {{ $labels.from }} writes."
          runbook: "Read the gateway logs of both regions: they name refused certificates and links that are held because of clocks. Otherwise check the network from {{ $labels.to }} to the gateway of {{ $labels.from }} and back. The link resumes by itself; nothing needs to be restarted."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianLinkDown.md"

      - alert: MeridianRegionFull
        expr: max without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_link_full) == 1
        for: 10s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.to }} has no room for the writes of {{ $labels.from }}"
          description: "Its policy may evict nothing more, so what {{ $labels.from }} adds waits there. Removals still arrive, and nothing is lost."
          runbook: "Let consumers drain the queues, delete keys, or raise maxmemory in {{ $labels.to }}. The link catches up by itself."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianRegionFull.md"

      # Longer than most maintenance. Deletes are kept for the other region meanwhile, and their memory is limited.
      - alert: MeridianLinkPaused
        expr: time() - meridian:link_paused_timestamp_seconds:max > 4 * 3600
        labels:
          severity: warning
        annotations:
          summary: "The link from {{ $labels.from }} to {{ $labels.to }} has been paused for {{ humanizeDuration $value }}"
          description: "An operator has paused it, and its other alerts are silent. The regions do not see each other's writes through this link."
          runbook: "`meridian region status` shows the command that paused it. If the maintenance is over: `meridian region resume`."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianLinkPaused.md"

  - name: meridian-nodes
    interval: 5s
    rules:
      # Longer than a reload takes to reach all nodes.
      - alert: MeridianHomesDisagree
        expr: meridian_home_rules{state="disputed"} > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} and another region disagree about a home"
          description: "The other region has other rules, or a version that knows no homes. Writes of those keys get NOHOME."
          runbook: "`meridian region status` names the prefix and the region. Give all regions the same [[prefix]] rules, or upgrade."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianHomesDisagree.md"

      - alert: MeridianHomeUnavailable
        expr: sum without (state) (meridian_home_rules{state=~"moving|filling|unreachable"}) > 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses writes of keys with a home"
          description: "The home cannot be reached, or waits for the writes of another region. Other keys are served."
          runbook: "`meridian region status` names the reason. If the home is lost: `meridian region home --force`."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianHomeUnavailable.md"

      # Half of the default of max_drift, so that there is time to act before a link is held.
      - alert: MeridianClockSkew
        expr: abs(meridian_clock_offset_seconds) > 0.25
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "The clocks of {{ $labels.instance }} and {{ $labels.peer }} differ by {{ humanizeDuration $value }}"
          description: "At clock.max_drift (500ms unless configured) the link between them is held. Until then the clock that is ahead wins conflicts that it should lose."
          runbook: "Run `chronyc tracking` (or `timedatectl`) on both sides and correct the wrong one. If this fires for several peers, the wrong clock is on {{ $labels.instance }}."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianClockSkew.md"

      - alert: MeridianClockSkew
        expr: abs(meridian_clock_offset_seconds) > 0.5
        for: 10s
        labels:
          severity: critical
        annotations:
          summary: "The clocks of {{ $labels.instance }} and {{ $labels.peer }} differ by {{ humanizeDuration $value }}"
          description: "This is above the default of clock.max_drift: records stamped that far ahead are not applied, so the link is held and its lag grows. Nothing is dropped."
          runbook: "Correct the wrong clock (`chronyc makestep` sets it at once). The link continues by itself when the clocks agree. Do not raise max_drift to silence this alert: the wrong clock would win every conflict."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianClockSkew.md"

      - alert: MeridianForgottenEarly
        expr: increase(meridian_forgotten_early_total[5m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} forgot deletes before all regions had seen them"
          description: "The budget for tombstones ran out, and {{ printf \"%.0f\" $value }} stamps were forgotten in 5m. A region that is behind will drop these keys, even if it has written them again; no deleted value comes back."
          runbook: "Find the region that is behind (meridian_replication_lag_seconds) and repair its link first. If there are simply many deletes, raise memory.tombstone_budget."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianForgottenEarly.md"

      - alert: MeridianNewsRefused
        expr: increase(meridian_refused_news_total[5m]) + increase(meridian_dropped_in_doubt_total[5m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refused or dropped values that may have been deleted"
          description: "{{ printf \"%.0f\" $value }} values in 5m were older than deletes that some node has forgotten, so they might have been deleted. These keys are missing there."
          runbook: "This is expected only after deletes were forgotten early (meridian_forgotten_early_total, in any region), when a removed region returns, after a failover, or beside a version before 0.3.0. Otherwise keep the logs and report it. `meridian region verify --repair` restores the keys that were not deleted."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianNewsRefused.md"

      # Regions also differ after evictions, and after deletes that were forgotten early. That is expected, so the alert
      # is silent then.
      - alert: MeridianRegionsDiffer
        expr: >-
          max without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_slots_differing) > 0
            unless ignoring (from, to)
              (sum without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_evicted_total) + sum without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_forgotten_early_total) > 0)
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.to }} differs from {{ $labels.from }} in {{ printf \"%.0f\" $value }} slots"
          description: "Both were compared twice; neither has changed in between, and nothing was in transit. Reads in the two regions return different values."
          runbook: "`meridian region verify` names the keys, and with --repair it corrects them. This should not happen: keep the logs and report it."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianRegionsDiffer.md"

      # Automatic renewal happens earlier than this.
      - alert: MeridianCertificateEnds
        expr: meridian_certificate_end_timestamp_seconds - time() < 14 * 86400
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.instance }} for {{ $labels.purpose }} expires in {{ humanizeDuration $value }}"
          description: "After that, no new connection can use it. Open connections continue until something breaks them, and then cannot be restored."
          runbook: "Replace the files of the certificate and its key. They are read within seconds, and nothing needs to be restarted."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianCertificateEnds.md"

      - alert: MeridianCertificateEnds
        expr: meridian_certificate_end_timestamp_seconds - time() < 2 * 86400
        labels:
          severity: critical
        annotations:
          summary: "The certificate of {{ $labels.instance }} for {{ $labels.purpose }} expires in {{ humanizeDuration $value }}"
          description: "After that, no new connection can use it. Open connections continue until something breaks them, and then cannot be restored."
          runbook: "Replace the files of the certificate and its key. They are read within seconds, and nothing needs to be restarted."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianCertificateEnds.md"

      # Files that are replaced one after the other may not fit together for a moment. Versions before 0.3.0 have only
      # the counter.
      - alert: MeridianCertificateRefused
        expr: >-
          meridian_certificate_refused == 1
          or (increase(meridian_certificate_refusals_total[1h]) > 0 unless meridian_certificate_refused)
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refuses its new certificate for {{ $labels.purpose }}"
          description: "The new files are unreadable or unusable, so the process still uses the previous certificate. Its next start fails."
          runbook: "The log of the process names the file and the problem. `meridian config check`, run as the user of the service, reports the same."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianCertificateRefused.md"

      # A node that evicts is meant to be full.
      - alert: MeridianMemoryFull
        expr: meridian_memory_used_bytes / (meridian_memory_max_bytes > 0) > 0.9 and meridian_memory_evicts == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ humanizePercentage $value }} of maxmemory and evicts nothing"
          description: "The policy is noeviction, so writes are refused at the limit."
          runbook: "Raise maxmemory or add a shard. For a cache, choose a policy that evicts: `REGION SET maxmemory-policy allkeys-s3fifo`."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianMemoryFull.md"

      - alert: MeridianMemoryFull
        expr: increase(meridian_memory_refusals_total[1m]) > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses writes because its memory is full"
          description: "Clients get OOM: the policy finds nothing that it may evict. Reads and deletes still work."
          runbook: "Raise maxmemory or add a shard. For a cache, choose a policy that evicts: `REGION SET maxmemory-policy allkeys-s3fifo`."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianMemoryFull.md"

      # A node with the greatest limit that fits settles at 93%. One without a limit does not settle, so it warns earlier.
      - alert: MeridianMemoryHigh
        expr: >-
          meridian_memory_resident_bytes / meridian_memory_capacity_bytes > 0.95
          or meridian_memory_resident_bytes / meridian_memory_capacity_bytes > 0.8 and meridian_memory_max_bytes == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} holds {{ humanizePercentage $value }} of the memory of its container or machine"
          description: "At 100% the kernel stalls or kills the process, and a node loses its data."
          runbook: "Set a limit that fits: `REGION SET maxmemory 75%`. Or give the container more memory."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianMemoryHigh.md"

      # By Little's law, the average key then stays for less than five minutes.
      - alert: MeridianEvictsRecentKeys
        expr: increase(meridian_evicted_total[5m]) > meridian_keys
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} evicts keys within minutes of their arrival"
          description: "It has evicted more keys in 5m than it holds. Keys may be gone before they are read again."
          runbook: "If the share of hits has fallen, raise maxmemory or add a shard. `CACHE LARGEST` shows whether a few large values take the room."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianEvictsRecentKeys.md"

      # Alertmanager compares only labels of the same name. With `from` and `to`, this alert inhibits those of the links.
      - alert: MeridianRegionDown
        expr: max without (instance, job, pod, container, endpoint, service, node, host) (up{job="meridian", region!=""}) == 0
        for: 10s
        labels:
          severity: critical
          from: "{{ $labels.region }}"
          to: "{{ $labels.region }}"
        annotations:
          summary: "The region {{ $labels.region }} does not answer"
          description: "Prometheus could read the metrics of none of its processes for 10s. The other regions continue, and keep their deletes for it."
          runbook: "`meridian region status` with nodes of the other regions says whether they still reach it. If they do, repair the network of Prometheus. If not, start its processes again, or remove the region."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianRegionDown.md"

      - alert: MeridianNodeDown
        expr: up{job="meridian"} == 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "Prometheus could not read the metrics of this process for 15s: it is down, hung, or cut off."
          runbook: "Request its /health/live from the same host. If the process is gone, its log says why; in a region with replicas, another node has already taken over. Start it again."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianNodeDown.md"

      - alert: MeridianNothingScraped
        expr: absent(up{job="meridian"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus scrapes no Meridian process"
          description: "There is no target of the job `meridian`, so no other alert can fire."
          runbook: "Look at the Targets page of Prometheus: the job was renamed or its service discovery finds nothing."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianNothingScraped.md"

      # A metric was reported in the last six hours and is now gone, although another process still reports its
      # counterpart: the other end of the link, or `up`. So removed regions and nodes cause no alert. MeridianNodeDown
      # covers a whole process.
      - alert: MeridianMetricMissing
        expr: >-
          label_replace(
            max without (instance, region, job, pod, container, endpoint, service, node, host) (last_over_time(meridian_replication_lag_seconds[6h]))
              unless max without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_replication_lag_seconds)
              and max without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_link_up),
            "metric", "meridian_replication_lag_seconds", "", "")
          or label_replace(
            max without (instance, region, job, pod, container, endpoint, service, node, host) (last_over_time(meridian_link_up[6h]))
              unless max without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_link_up)
              and max without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_replication_lag_seconds),
            "metric", "meridian_link_up", "", "")
          or label_replace(
            max by (instance, peer) (last_over_time(meridian_clock_offset_seconds[6h]))
              unless max by (instance, peer) (meridian_clock_offset_seconds)
              and max by (instance, peer) (label_replace(meridian_link_up == 1, "peer", "$1", "to", "(.*)")),
            "metric", "meridian_clock_offset_seconds", "", "")
          or label_replace(
            max by (instance) (last_over_time(meridian_forgotten_early_total[6h]))
              unless max by (instance) (meridian_forgotten_early_total)
              and on (instance) up{job="meridian"} == 1,
            "metric", "meridian_forgotten_early_total", "", "")
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.metric }} is no longer reported{{ with $labels.to }} for {{ $labels.from }} to {{ . }}{{ end }}{{ with $labels.instance }} by {{ . }}{{ end }}{{ with $labels.peer }} for its peer {{ . }}{{ end }}"
          description: "It was reported within the last 6h. Alerts that depend on it cannot fire."
          runbook: "For a link, check whether any gateway of the receiving region is up. For a process that answers, compare its version and its /metrics with those of another."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianMetricMissing.md"

  # Alerts within a region. The labels come from the scrape: one instance per node.
  - name: meridian-cluster
    interval: 5s
    rules:
      # If the primary fails now, the writes that it has acknowledged since are lost.
      - alert: MeridianReplicaDown
        expr: meridian_replica_up == 0 and on (instance) meridian_cluster_primary == 1
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not feed its replica {{ $labels.replica }}"
          description: "The shard has one replica fewer than it should. If its primary fails now, writes that no other replica or region has are lost."
          runbook: "`meridian cluster status` says whether the replica answers at all. If it does, its log says why it is not fed; if not, start it: it comes back by itself."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianReplicaDown.md"

      # Only the first copy should take longer than ten seconds.
      - alert: MeridianReplicaLagHigh
        expr: meridian_replica_lag_seconds > 10 and on (instance, replica) meridian_replica_up == 1
        for: 30s
        labels:
          severity: warning
        annotations:
          summary: "replica {{ $labels.replica }} of {{ $labels.instance }} is {{ humanizeDuration $value }} behind"
          description: "If the primary fails now, writes from that period are lost. Writes that WAIT has confirmed are safe."
          runbook: "Look at the CPU and the network of the replica. A replica that has just joined or restarted copies everything first, and catches up by itself."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianReplicaLagHigh.md"

      # A primary renews its lease several times per second. Without one it answers CLUSTERDOWN.
      - alert: MeridianPrimaryWithoutLease
        expr: meridian_cluster_lease_seconds == 0 and on (instance) meridian_cluster_primary == 1
        for: 10s
        labels:
          severity: critical
        annotations:
          summary: "primary {{ $labels.instance }} serves neither reads nor writes"
          description: "It does not hear from the leader of its region's control plane, so its slots are not served."
          runbook: "`meridian cluster status` on another node says whether there is a leader: without a majority of the voters there is none, so bring nodes back. If there is, look at the network between the two."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianPrimaryWithoutLease.md"

      # The smallest count is used, so one node that is cut off raises no alert. A failover takes a few seconds.
      - alert: MeridianSlotsWithoutPrimary
        expr: min without (instance, job, pod, container, endpoint, service, node, host) (meridian_cluster_slots_without_primary) > 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} slots of {{ with $labels.region }}{{ . }}{{ else }}a region{{ end }} have no primary"
          description: "Their primary has failed and no replica has taken over. Requests for their keys fail in this region."
          runbook: "`meridian cluster status` names the shard and says whether there is a leader. Start the nodes of that shard again."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianSlotsWithoutPrimary.md"

      # Only regions with peers have links. A gateway attaches within a quarter of a second.
      - alert: MeridianNoGateway
        expr: meridian_cluster_gateways == 0 and on (instance) meridian_cluster_primary == 1 and on (instance) group by (instance) (meridian_link_up)
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "no gateway is attached to primary {{ $labels.instance }}"
          description: "Its writes reach no other region, and it receives none from them. Clients are still served."
          runbook: "If this fires for all primaries of the region, no gateway is running: start one (`meridian gateway`). If it fires for only one, look at the network between it and the gateways, and at the gateways' logs: they name certificates that the bus refuses."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianNoGateway.md"

      # A gateway that is stopped on purpose announces it. This one did not.
      - alert: MeridianGatewayLost
        expr: max without (instance, job, pod, container, endpoint, service, node, host) (meridian_cluster_gateways_lost) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} of the gateways of {{ with $labels.region }}{{ . }}{{ else }}a region{{ end }} failed and did not return"
          description: "Links continue through the remaining gateways."
          runbook: "`meridian cluster status` says which one. Start it again; its log says why it ended. A gateway that does not return is forgotten after an hour."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianGatewayLost.md"

      # Only regions whose nodes name zones have such risks. The leader reports those of the voters.
      - alert: MeridianZoneRisk
        expr: max without (instance, job, pod, container, endpoint, service, node, host) (meridian_cluster_zone_risks) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ with $labels.region }}{{ . }}{{ else }}A region{{ end }} would not outlast the failure of one zone"
          description: "All working copies of a shard, or half of the voters, are in one zone; or some nodes name no zone."
          runbook: "`meridian cluster status` names the shard and the zone. Start the nodes that are down, or replace a node with one of another zone."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianZoneRisk.md"

      - alert: MeridianClusterMapsDisagree
        expr: max without (instance, job, pod, container, endpoint, service, node, host) (meridian_cluster_epoch) - min without (instance, job, pod, container, endpoint, service, node, host) (meridian_cluster_epoch) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "nodes of {{ with $labels.region }}{{ . }}{{ else }}one region{{ end }} use different cluster maps"
          description: "A node has missed a change for a minute. It may redirect clients to the wrong node, which redirects them again. It cannot accept writes for slots of other nodes."
          runbook: "The node with the smallest meridian_cluster_epoch is cut off from the leader, or overloaded."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianClusterMapsDisagree.md"

  # `meridian invalidate`. Scrape it as the job meridian-invalidate.
  - name: meridian-invalidate
    interval: 5s
    rules:
      # The second part also fires when all copies are gone.
      - alert: MeridianInvalidationLag
        expr: >-
          max without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_invalidate_lag_seconds) > 10
          or max without (instance, region, job, pod, container, endpoint, service, node, host) (last_over_time(meridian_invalidate_following[6h]))
            unless max without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_invalidate_following) == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "changes of the database do not reach the cache through the slot {{ $labels.slot }}"
          description: "No copy of `meridian invalidate` follows the log, or it is more than 10 s behind. Readers may get old rows."
          runbook: "`/health/ready` and the log of each copy give the reason. Start the copies that are down."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianInvalidationLag.md"

      - alert: MeridianInvalidationLog
        expr: max without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_invalidate_retained_bytes) > 1024 ^ 3
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "the database keeps {{ humanize1024 $value }}B of its log for the slot {{ $labels.slot }}"
          description: "The disk of the database fills up, until max_slot_wal_keep_size ends the slot."
          runbook: "Look for a transaction that has been open for long, and for the lag of `meridian invalidate`."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianInvalidationLog.md"

      - alert: MeridianInvalidationIncomplete
        expr: >-
          max without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_invalidate_sweep_owed_seconds) > 60
          or max without (instance, region, job, pod, container, endpoint, service, node, host) (meridian_invalidate_problems) > 0
          or max without (instance, region, job, pod, container, endpoint, service, node, host) (increase(meridian_invalidate_gaps_total[10m])) > 0
        for: 15s
        labels:
          severity: warning
        annotations:
          summary: "invalidation through the slot {{ $labels.slot }} needs attention{{ with $labels.peer }} in {{ . }}{{ end }}"
          description: "A region has not ended the keys of a rule, the set-up of the database has a problem, or changes were missed."
          runbook: "The log of `meridian invalidate` says what has happened, and what to do."
          runbook_url: "file:///usr/share/doc/meridian/alerts/MeridianInvalidationIncomplete.md"

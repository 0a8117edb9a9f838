# Inhibition rules for Alertmanager: of the alerts that one fault raises, only the one that names the cause notifies.
# Copy `inhibit_rules` into your configuration.
#
# Each `equal` has the label `env`, so that staging does not silence production. If another label tells your deployments
# apart, name that one. A label that both alerts lack counts as equal.
route:
  receiver: operators
  group_by: [alertname, env]
  # The alerts of one fault begin within seconds of each other. The first must wait for the one that inhibits it.
  group_wait: 30s

receivers:
  - name: operators

inhibit_rules:
  # A dead region: its processes, the links from it, and the links to it.
  - source_matchers: ['alertname = MeridianRegionDown']
    target_matchers: ['alertname = MeridianNodeDown']
    equal: [env, region]
  - source_matchers: ['alertname = MeridianRegionDown']
    target_matchers: ['alertname =~ "Meridian(LinkDown|ReplicationLagHigh|MetricMissing)"']
    equal: [env, from]
  - source_matchers: ['alertname = MeridianRegionDown']
    target_matchers: ['alertname =~ "Meridian(LinkDown|ReplicationLagHigh|MetricMissing)"']
    equal: [env, to]

  # A link that is down lags, or its receiver reports nothing.
  - source_matchers: ['alertname = MeridianLinkDown']
    target_matchers: ['alertname =~ "Meridian(ReplicationLagHigh|MetricMissing)"']
    equal: [env, from, to]

  # So does a link whose receiver is full.
  - source_matchers: ['alertname = MeridianRegionFull']
    target_matchers: ['alertname = MeridianReplicationLagHigh']
    equal: [env, from, to]

  # A critical alert replaces its own warning.
  - source_matchers: ['alertname =~ "Meridian.+"', 'severity = critical']
    target_matchers: ['severity = warning']
    equal: [env, alertname, from, to, instance, peer, purpose]

# One release is one region. docs/kubernetes.md explains how to install and operate it.

region:
  # A DNS label, as in the region's certificates.
  name: local
  # 1 to 63, unique among all regions and never reused. Neither can change after the installation.
  id: 1

# The other regions. `addresses` lead to the service NAME-links of their releases.
#   - name: eu-west
#     id: 2
#     addresses: ["links.eu-west.example.com:7379"]
peers: []

# The region has shards * (1 + replicasPerShard) nodes. Change these with `helm upgrade`, never with `kubectl scale`.
shards: 3
replicasPerShard: 1

image:
  repository: meridian
  # The chart's appVersion by default.
  tag: ""
  # Such as sha256:…; it wins over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Labels for all objects and pods.
commonLabels: {}

# Pods get no token of it. With `create`, the name defaults to that of the release.
serviceAccount:
  create: false
  name: ""
  annotations: {}

# The names of existing secrets; the chart creates none. Those of certificates have tls.crt, tls.key and ca.crt.
secrets:
  # The password of the user `default`, under the key `password`. With "", that user needs none, unless `users` says so.
  password: meridian-password
  # A file of users, under the key `users.acl`; see docs/users.md. With "", there is only the user `default`.
  users: ""
  # The certificate with which nodes and gateways of this region know each other. With "", they use plain text.
  bus: meridian-bus
  # The certificate for links with other regions. Needed only with peers.
  links: meridian-links
  # The certificate that nodes show to clients, at the ports 8379 and 8381; ca.crt is not needed. With "", there
  # are no such ports.
  clients: ""

clients:
  # Whether nodes have the ports without TLS: 6379, and 6381 for clients without cluster support.
  plainText: true
  # Whether clients of Sentinel find the region at port 26379. That port has TLS if `plainText` is false.
  sentinel: false
  service:
    type: ClusterIP
    annotations: {}
    loadBalancerSourceRanges: []
    loadBalancerClass: ""
    # Whether it also offers the admin port, 9379: for the console, and for clients that choose a region.
    admin: false

links:
  # Where the links of other regions arrive. It exists only with peers.
  service:
    type: ClusterIP
    annotations: {}
    loadBalancerSourceRanges: []
    loadBalancerClass: ""
    # The port on the machines, for the types NodePort and LoadBalancer. With 0, Kubernetes chooses it.
    nodePort: 0

# Allows an upgrade while some nodes are not ready, such as one that repairs them. A shard can lose its keys then.
upgradeWhileUnready: false

node:
  # Any keys of config/reference.toml, by section. A change restarts the nodes, one at a time.
  config:
    node:
      workers: 2
    memory:
      # A share of the container's limit.
      maxmemory: 75%
      maxmemory_policy: allkeys-s3fifo
    # prefix:
    #   - { starts_with: "session:", reach: nothing }
  resources:
    requests: { cpu: "1", memory: 2Gi }
    limits: { memory: 2Gi }
  # The volume holds the node's id and the cluster map, not the keys. It cannot change after the installation.
  # Snapshots need twice `maxmemory`; a smaller volume is refused.
  storage:
    size: 1Gi
    # The cluster's default if empty.
    className: ""
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  # More variables, volumes, mounts of the main container, and containers, as in the spec of a pod.
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  sidecars: []

gateway:
  replicas: 2
  # Any keys of config/deploy/gateway.toml, by section.
  config: {}
  resources:
    requests: { cpu: 500m, memory: 256Mi }
    limits: { memory: 1Gi }
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""
  extraEnv: []
  extraVolumes: []
  extraVolumeMounts: []
  sidecars: []

# The pod that founds, repairs and rebalances the cluster, and the jobs that run before an upgrade.
converge:
  # How long emptying the nodes that leave may take. Give Helm's --timeout at least as much.
  shrinkTimeoutSeconds: 3600
  resources:
    requests: { cpu: 10m, memory: 64Mi }
    limits: { memory: 256Mi }
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# Deletes keys when rows of PostgreSQL change; see docs/invalidate.md. Give the releases of all regions the same rules.
invalidate:
  # - { table: users, key: "user:{id}" }
  rules: []
  # An existing secret with PGHOST, PGDATABASE, PGUSER, PGPASSWORD and so on. With "", the pods only end the keys of this
  # region when those of another region ask for it.
  secret: ""
  # One follows the log, and the others stand by.
  replicas: 2
  # More options, such as --hold=5s. The pods log in as `default`, unless these say otherwise. Without plain ports they
  # need ca.crt in `secrets.clients`.
  extraArgs: []
  extraVolumes: []
  extraVolumeMounts: []
  resources:
    requests: { cpu: 100m, memory: 64Mi }
    limits: { memory: 256Mi }
  podAnnotations: {}
  podLabels: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

# How long a rolling update waits after a pod is ready. A new pod has a new IP address, so this must cover the time for
# which the cluster's DNS keeps the old one.
minReadySeconds: 30

spread:
  # Whether a pod may start where it makes the spread uneven: ScheduleAnyway or DoNotSchedule.
  zones: ScheduleAnyway
  machines: ScheduleAnyway
  # What the copies of a shard must not share: `zone` or `machine`. `zone` needs the label topology.kubernetes.io/zone on
  # pods, which Kubernetes sets from 1.35 on. With "", the version decides.
  copies: ""

# Lets Kubernetes evict only one node and one gateway at a time.
disruptionBudget:
  enabled: true

# Who may connect, as lists of NetworkPolicyPeer; an empty list admits nobody. Only the release itself reaches the bus.
networkPolicy:
  enabled: true
  clients:
    - podSelector: {}
  # The admin port: metrics and the console.
  admin:
    - podSelector: {}
    - namespaceSelector:
        matchLabels: { kubernetes.io/metadata.name: monitoring }
  # Links require a certificate, and load balancers often hide their source.
  links:
    - namespaceSelector: {}
    - ipBlock: { cidr: 0.0.0.0/0 }
    - ipBlock: { cidr: "::/0" }

# The first two need the Prometheus Operator. Enable rules and dashboard once for each Prometheus and Grafana.
monitoring:
  podMonitor:
    enabled: false
    labels: {}
    # More fields of the endpoints.
    endpoint:
      interval: 5s
      scrapeTimeout: 2s
    # The same for nodes only: basicAuth with `admin_login`, scheme and tlsConfig with `admin_tls`.
    nodeEndpoint: {}
  rules:
    enabled: false
    labels: {}
    # The address at which you host config/prometheus/alerts, for the links in alerts.
    alertPages: ""
  # A config map, for the sidecar of Grafana's chart.
  dashboard:
    enabled: false
    labels: { grafana_dashboard: "1" }

# With null in place of the three ids, the platform chooses them, as OpenShift does.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  seccompProfile: { type: RuntimeDefault }

clusterDomain: cluster.local
# Whether pods have IPv6 addresses only.
ipv6: false

# docs/deploy/helm.md has the steps for each task.

# For a parent chart's `condition: tidelog.enabled`. This chart ignores it, and `global` too.
enabled: true

# The number of brokers. Their ids are 1 to this number. Raising it rebalances the partitions, and
# lowering it first drains and removes the highest ids. Neither restarts the other brokers.
replicas: 3
# How many brokers form the cluster at its first start: 1, 3 or 5. It can never change.
initialBrokers: 3
# Refill a broker that lost its volume without an operator's approval, as long as each of its Raft
# groups has a quorum without it.
autoReplace: true

image:
  repository: tidelog
  # The default is the chart's appVersion.
  tag: ""
  # Takes precedence over the tag.
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

storage:
  # Such as 100Gi, 1.5Ti or 500G. To change it later, follow "Grow volumes".
  size: 100Gi
  # The default is the cluster's default class.
  className: ""

# The object store for tiered topics and restores (docs/tiering.md).
remote:
  # Such as s3://events/prod. Empty turns it off.
  url: ""
  # For a server other than the cloud's own.
  endpoint: ""
  region: ""
  # http://HOST:PORT. For a proxy with a password, set TIDELOG_REMOTE_PROXY from a Secret instead.
  proxy: ""
  # For S3: the key for SSE-KMS, and whether the bucket is part of the host name.
  kmsKey: ""
  virtualHost: false
  # A Secret with the credentials file under the key `credentials`. Brokers reload it.
  credentialsSecret: ""
  # Use the cloud identity of `serviceAccountName` instead. Azure also needs
  # AZURE_STORAGE_ACCOUNT_NAME in `extraEnv`, and azure.workload.identity/use: "true" in `podLabels`.
  workloadIdentity: false

# The memory covers the default limits, with tiered storage (docs/sizing.md).
resources:
  requests: {cpu: "1", memory: 6Gi}
  limits: {memory: 6Gi}

security:
  # secrets:      the certificates come from `tidelog security init --kubernetes`.
  # cert-manager: cert-manager issues and renews them.
  # insecure:     no TLS and no ACLs. Anyone who can reach a pod has full access.
  mode: secrets
  # The Secret with the admin token under `token`, which only the chart's Jobs mount. With
  # cert-manager, it also holds the token's hash under `admin-token.sha256`.
  adminSecret: tidelog-admin
  certManager:
    # An issuer is {name, kind, group}, and must write ca.crt. Without one, the chart creates a CA.
    # Signs the listeners' certificates. Brokers also accept the client certificates that it signs.
    clientsIssuer: {}
    # Signs the certificates that brokers show to each other. Anyone who can get a certificate from
    # it controls the cluster.
    brokersIssuer: {}
    # cert-manager renews a certificate after two thirds of this.
    duration: 2160h
    # The limit of `replicas`. The pod template lists this many brokers' Secrets, so changing it
    # restarts the pods.
    maxBrokers: 12
    # Whether the listeners' certificates name localhost and 127.0.0.1, for `kubectl port-forward`.
    # Many issuers refuse those names.
    localhost: true

# Where all listeners bind: 0.0.0.0, or "::" for IPv6, which accepts IPv4 too.
bindAddress: 0.0.0.0

# The optional listeners inside Kubernetes. The gRPC, internal and HTTP listeners are always on.
listeners:
  kafka: true
  amqp: true
  sqs: true
  console: true
  registry: true

service:
  # For the bootstrap Service `tidelog`.
  annotations: {}
  # For `tidelog-brokers`, which names the pods.
  headlessAnnotations: {}

console:
  # The broker behind the Service. It is only one, because a login is valid only on its broker.
  broker: 1
  # The Service tidelog-console, with port 8080.
  service:
    enabled: false
    annotations: {}
  # Also creates the Service. Unless the mode is insecure, the Ingress controller must connect with
  # HTTPS, which most need an annotation for. The brokers' certificates have the name `tidelog`.
  ingress:
    enabled: false
    className: ""
    host: ""
    # The Secret with the certificate for `host`.
    tlsSecret: ""
    annotations: {}

# A second network with one Service per pod, for gRPC and Kafka clients outside Kubernetes. In host,
# ports and annotations, {id} stands for the broker's id and {pod} for its pod's name.
external:
  enabled: false
  # LoadBalancer or NodePort.
  type: LoadBalancer
  # The name that clients connect to, such as broker{id}.example.com.
  host: ""
  # The ports that clients connect to, or 0 to leave out a protocol. With NodePort, each must
  # contain {id}, as in "3090{id}".
  ports:
    client: 7074
    kafka: 9094
  annotations: {}
  # One more Service, tidelog-external, for the protocols that any broker can serve.
  shared:
    # The name that their clients connect to.
    host: ""
    # Such as 5672, 9324 and 8081, or 0 to leave out a protocol.
    ports: {amqp: 0, sqs: 0, registry: 0}
    annotations: {}
  # The rest applies to all of these Services.
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  externalTrafficPolicy: Cluster
  # The addresses or ranges of load balancers that send the PROXY protocol.
  proxyFrom: []

# Further broker settings by their keys in docs/config.md, such as `limits.connections: 512`.
# `log.format` defaults to json.
settings: {}

# One `tidelog apply` applies the values from here to `clusterFiles` after each install and upgrade.
# It deletes nothing that you remove here.
# - {name: billing, passwordSecret: {name: billing-password, key: password}}
users: []
# Each entry has the flags of `tidelog acl grant`: produce, consume, operations, topics, groups,
# transactionalIds, cluster, prefix and host. With `deny: true`, it is `tidelog acl deny`.
# - {principal: billing, consume: [orders], groups: [billing]}
acls: []
# The following are the tables of docs/cluster-files.md, with their fields in camelCase. A config
# that a listed topic omits is reset to its default.
# - {name: orders, partitions: 6, replicationFactor: 3, configs: {retention.ms: 7d}}
topics: []
# - {name: emails, settings: {lease: 2m, delivery_limit: 3}}
queues: []
# - {name: events, type: topic, bindings: [{queue: emails, key: order.*}]}
exchanges: []
# - {subject: orders-value, compatibility: full, versions: [{file: order.avsc}]}
schemas: []
# - {user: billing, consumerByteRate: 50MiB}
quotas: []
# {topicConfigs: {retention.ms: 7d}, schemaCompatibility: backward}
defaults: {}
# The text of further files by their names: those of `schemas`, and any TOML files of your own.
clusterFiles: {}
# Without this, the Job fails instead of shortening a retention or lifting a guard.
allowDestructiveChanges: false

# Use each pod's label topology.kubernetes.io/zone as its broker's rack. Kubernetes copies the
# label from the node since 1.35. Without the label, a broker has no rack.
rackFromZone: true
# Run at most one broker per node: required or preferred. Ignored if `affinity` is set.
antiAffinity: required
# Spread the pods evenly over zones: ScheduleAnyway or DoNotSchedule.
zoneSpread: ScheduleAnyway
affinity: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# For every object and pod. The chart's own labels take precedence.
commonLabels: {}
podLabels: {}
podAnnotations: {}
# Leave out the three ids of podSecurityContext, because OpenShift assigns its own. Setting them to
# null does the same, but Helm 4 can drop the nulls in a parent chart's values.yaml.
openShift: false
# Also applies to the Jobs.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
# An existing ServiceAccount for the brokers.
serviceAccountName: ""
# Needed only if the brokers verify service account tokens (docs/security.md).
automountServiceAccountToken: false
# Added to the broker's container and its pod.
extraEnv: []
extraVolumeMounts: []
extraVolumes: []

# How long a terminating pod waits until the quorum no longer needs its broker. Seven days.
stopWaitSeconds: 604800

podDisruptionBudget:
  enabled: true

# Only brokers can reach the internal port. Each list holds NetworkPolicy peers, and an empty one
# admits everyone.
networkPolicy:
  enabled: true
  # For the gRPC, Kafka, AMQP, SQS, console and registry ports.
  clients: []
  # For the metrics port.
  monitoring: []
  # For the external network's ports, and those in `external.shared`, which then admit both lists.
  external: []

monitoring:
  # These two need the Prometheus Operator. `labels` are those that your Prometheus selects by.
  serviceMonitor:
    enabled: false
    interval: 15s
    labels: {}
  prometheusRule:
    enabled: false
    labels: {}
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboard:
    enabled: false
    labels: {grafana_dashboard: "1"}

jobs:
  # How long the Job after an install or upgrade waits for all brokers.
  wait: 20m
  # Whether that Job rebalances at once when a broker has less than half of its share of the replicas.
  # Otherwise the balancer does, if it is on, after five stable minutes.
  rebalance: true
  # Whether that Job also changes an existing user's password to the one in its Secret.
  updatePasswords: true
  # Whether a Job drains and removes brokers before `replicas` falls. Without it, run
  # `tidelog cluster resize` yourself first.
  shrink: true
  podLabels: {}
  podAnnotations: {}
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 256Mi}

# The sidecar that copies the pod's own keys.
sidecar:
  resources:
    requests: {cpu: 10m, memory: 32Mi}
    limits: {memory: 128Mi}

# docs/helm.md explains the tasks that these values serve.

# The name of the StatefulSet, with which all other names begin. By default it is the release's name, with -etcd
# appended unless that contains etcd.
fullnameOverride: ""

image:
  repository: etcd
  # By default the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

replicas: 3

# Kubernetes lets neither change after the installation.
storage:
  size: 10Gi
  # By default the cluster's default class.
  className: ""

resources:
  requests: {cpu: 250m, memory: 256Mi}
  limits: {memory: 2Gi}

# Further settings of the members, such as ETCD_AUTO_COMPACTION_RETENTION: 1h.
# ETCD_COMPACT_NEAR_QUOTA is true in a new installation, and an upgrade keeps it as it is, unless it is set here.
settings: {}

# Whether members are on different nodes: preferred or required.
antiAffinity: preferred
topologySpreadConstraints: []
podLabels: {}
podAnnotations: {}

# These apply to all pods of the chart.
nodeSelector: {}
tolerations: []
priorityClassName: ""
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Otherwise every start opens all files of the volume to the group again, and waits for that.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

clusterDomain: cluster.local

tls:
  # Where certificates come from. Choose at the installation; it cannot change later.
  #   builtin      the members issue and renew them
  #   certManager  cert-manager does, with issuerRef
  #   secrets      they are in existing Secrets
  #   none         clients are served in plaintext; members encrypt their traffic, but do not verify each other
  source: builtin
  # For builtin and certManager: how long certificates are valid, and further host names or addresses of the servers.
  ttl: 90d
  serverNames: []
  # For certManager: the issuer of the servers' and the clients' certificates, such as {name: ca, kind: ClusterIssuer}.
  issuerRef: {}
  # For secrets: the names of three Secrets with tls.crt, tls.key and ca.crt.
  secrets:
    server: ""
    peer: ""
    client: ""

auth:
  # Enables authentication, and applies roles and users after each installation and upgrade.
  enabled: false
  # Such as app: [{prefix: app/, access: readwrite}].
  roles: {}
  # Each user with its roles, such as shop: [app].
  users: {}

encryption:
  # The name of a Secret with master keys. It turns encryption at rest on.
  secret: ""
  # The entries of that Secret with the current key, and with keys that are being replaced.
  key: key
  oldKeys: []

archive:
  # Where the archive is: the name of an existing PersistentVolumeClaim, or s3://BUCKET/PREFIX.
  claim: ""
  s3: ""
  # With false, the archive is only restored from.
  agent: true
  # Variables of the agent and of a restore, such as AWS_REGION, ETCDCTL_KEEP_FOR or ETCDCTL_ENCRYPT_TO.
  settings: {}
  # The name of a Secret with more variables, such as AWS_SECRET_ACCESS_KEY. Its entries are also files in /etc/etcd/archive.
  secret: ""
  # An existing ServiceAccount with a web identity for S3.
  serviceAccountName: ""
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 2Gi}

restore:
  # A new word here REPLACES ALL DATA of the cluster with that of the archive. Unset it when the restore is done.
  id: ""
  # By default the newest change is restored.
  toRevision: 0
  toTime: ""
  timeline: ""
  # Raises the revision and marks it as compacted, so that clients which keep running drop their caches. 0 keeps the history.
  bumpRevision: 1000000000
  # For an encrypted archive: the name of a Secret whose entry `identity` is the private key.
  identitySecret: ""

# For the Prometheus operator.
monitoring:
  serviceMonitor: false
  alerts: false
  # The labels by which your Prometheus selects both.
  labels: {}

networkPolicy:
  enabled: false
  # Who may connect, as in the `from` of a NetworkPolicy. An empty list admits nobody but the chart's own pods.
  clients:
    - podSelector: {}
  metrics:
    - namespaceSelector: {}

# docs/deploy/helm.md explains the tasks that these values serve.

# The name of the StatefulSet, with which all other names begin. By default it is the release's name, with -etcd
# appended unless that contains etcd.
fullnameOverride: ""
# Another word than etcd in that default.
nameOverride: ""

# The names of the Services. Choose at the installation; it cannot change later.
#   default  NAME-client for clients, and NAME for the members
#   bitnami  NAME and NAME-headless, with the peer URLs of Bitnami's chart; see docs/migrate/from-bitnami.md
layout: default

# For all objects. The pods get these labels too.
commonLabels: {}
commonAnnotations: {}

# A parent chart may set global.imageRegistry, which overrides image.registry; global.imagePullSecrets, which are
# added to image.pullSecrets; and global.storageClass or .defaultStorageClass, the default of storage.className.

image:
  # It replaces a registry with which the repository begins.
  registry: ""
  repository: etcd
  # By default the chart's appVersion.
  tag: ""
  # Such as sha256:...
  digest: ""
  pullPolicy: IfNotPresent
  # Names of Secrets.
  pullSecrets: []

# 0 stops the cluster, and removes no member.
replicas: 3

# The clients' Service. It also takes clusterIP, externalTrafficPolicy, loadBalancerClass and loadBalancerSourceRanges.
service:
  type: ClusterIP
  ports: {client: 2379}
  # Such as {client: 32379}.
  nodePorts: {}
  annotations: {}

# Kubernetes lets no upgrade change these; docs/operate/kubernetes.md shows how to enlarge the volumes.
storage:
  size: 10Gi
  # By default the cluster's default class; "-" is none.
  className: ""
  annotations: {}
# As in a StatefulSet. With {whenDeleted: Delete}, uninstalling or pruning DELETES ALL DATA, and the CAs.
# With {whenScaled: Delete}, `kubectl scale --replicas=0` deletes all data too.
persistentVolumeClaimRetentionPolicy: {}

resources:
  requests: {cpu: 250m, memory: 256Mi}
  limits: {memory: 2Gi}

# Further settings of the members, such as ETCD_AUTO_COMPACTION_RETENTION: 1h.
# ETCD_COMPACT_NEAR_QUOTA is true in a new installation, and an upgrade keeps it as it is, unless it is set here.
settings: {}

# Additions to the members' pods, as Kubernetes writes them. extraEnvVarsSecret is the name of a Secret with variables.
extraEnvVars: []
extraEnvVarsSecret: ""
extraVolumes: []
extraVolumeMounts: []
initContainers: []
sidecars: []

# Other times and thresholds, such as {periodSeconds: 5, failureThreshold: 3}.
startupProbe: {}
livenessProbe: {}
readinessProbe: {}

# Whether members are on different nodes: preferred or required.
antiAffinity: preferred
# A podAntiAffinity in it replaces antiAffinity.
affinity: {}
topologySpreadConstraints: []
podLabels: {}

# These apply to all pods of the chart.
podAnnotations: {}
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

# A Job that gives the pods of a chart before 0.12.0 the label that the Services select.
preUpgradeJob:
  enabled: true

tls:
  # Where certificates come from. Choose at the installation; it cannot change later.
  #   builtin      the members issue and renew them
  #   certManager  cert-manager does, with issuerRef
  #   secrets      they are in existing Secrets
  #   none         clients are served in plaintext; members encrypt their traffic, but do not verify each other
  source: builtin
  # With false, clients need no certificate, and none logs them in.
  clientAuth: true
  # For secrets and none: unverified or plaintext, for members without certificates. It cannot change later.
  peers: ""
  # For builtin: the name of a Secret with your own client-ca.crt, client-ca.key, peer-ca.crt and peer-ca.key.
  existingCaSecret: ""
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
  # The members enable authentication, and apply these roles and users, before they serve any client.
  enabled: false
  # Such as app: [{prefix: app/, access: readwrite}].
  roles: {}
  # Each user with its roles, such as shop: [app].
  users: {}
  # The name of a Secret with root's password, and its entry, by default etcd-root-password.
  existingSecret: ""
  existingSecretPasswordKey: ""
  # The Secrets with the passwords of users, such as shop: {name: shop-etcd, key: password}.
  passwords: {}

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
  # A snapshot in place of the archive: the name of a PersistentVolumeClaim, and the path of the file in it.
  existingClaim: ""
  snapshotFilename: ""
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

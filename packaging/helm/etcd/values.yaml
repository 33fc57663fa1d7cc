# For installation instructions, see docs/deploy/helm.md.

# The name of the StatefulSet, and the prefix of all other object names. Defaults to the release name, with -etcd
# appended unless the release name contains etcd.
fullnameOverride: ""
# Replaces the word etcd in the default name.
nameOverride: ""

# How the Services are named. You cannot change the layout after installation.
#   default  NAME-client for clients, and NAME for the members
#   bitnami  NAME and NAME-headless, with the peer URLs of Bitnami's chart; see docs/migrate/from-bitnami.md
layout: default

# Labels and annotations for all objects. The labels are also added to the pods.
commonLabels: {}
commonAnnotations: {}

# A parent chart may set global.imageRegistry, which overrides image.registry; global.imagePullSecrets, which are
# added to image.pullSecrets; and global.storageClass or .defaultStorageClass, the default of storage.className.

image:
  # If set, overrides any registry in image.repository.
  registry: ""
  repository: etcd
  # Defaults to the chart's appVersion.
  tag: ""
  # The image digest, such as sha256:...
  digest: ""
  pullPolicy: IfNotPresent
  # The names of image pull Secrets.
  pullSecrets: []

# The number of members. Setting 0 stops the cluster without removing any member.
replicas: 3

# The Service for clients. You can also set clusterIP, externalTrafficPolicy, loadBalancerClass and
# loadBalancerSourceRanges.
service:
  type: ClusterIP
  ports: {client: 2379}
  # Fixed node ports, such as {client: 32379}.
  nodePorts: {}
  annotations: {}

# Kubernetes does not allow an upgrade to change the storage values. To enlarge the volumes, see
# docs/operate/kubernetes.md.
storage:
  size: 10Gi
  # The StorageClass. Leave empty for the default class, or set "-" for no class.
  className: ""
  annotations: {}
# Passed to the StatefulSet. With {whenDeleted: Delete}, uninstalling or pruning DELETES ALL DATA and the CAs.
# With {whenScaled: Delete}, `kubectl scale --replicas=0` deletes all data too.
persistentVolumeClaimRetentionPolicy: {}

resources:
  requests: {cpu: 250m, memory: 256Mi}
  limits: {memory: 2Gi}

# Additional etcd settings, as environment variables, such as ETCD_AUTO_COMPACTION_RETENTION: 1h.
# ETCD_COMPACT_NEAR_QUOTA defaults to true in a new installation, and to the previous value in an upgrade.
settings: {}

# Additions to the members' pods, in Kubernetes syntax. extraEnvVarsSecret is the name of a Secret with environment
# variables.
extraEnvVars: []
extraEnvVarsSecret: ""
extraVolumes: []
extraVolumeMounts: []
initContainers: []
sidecars: []

# Overrides for probe timings and thresholds, such as {periodSeconds: 5, failureThreshold: 3}.
startupProbe: {}
livenessProbe: {}
readinessProbe: {}

# How strictly members are scheduled on different nodes: preferred or required.
antiAffinity: preferred
# If you set affinity.podAntiAffinity, antiAffinity is ignored.
affinity: {}
topologySpreadConstraints: []
podLabels: {}

# The following values apply to all pods of the chart.
podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  # Without this policy, Kubernetes makes every file on the volume group-accessible at each pod start, which delays
  # startup.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

clusterDomain: cluster.local

tls:
  # Where certificates come from. You cannot change the source after installation.
  #   builtin      the members issue and renew the certificates
  #   certManager  cert-manager issues the certificates, using issuerRef
  #   secrets      you provide the certificates in existing Secrets
  #   none         clients are served in plaintext; members encrypt their traffic, but do not verify each other
  source: builtin
  # If false, clients need no certificate, and cannot log in with a certificate.
  clientAuth: true
  # With source secrets or none: how members without peer certificates connect to each other, unverified or plaintext.
  # You cannot change this value after installation.
  peers: ""
  # With source builtin: the name of a Secret with your own client-ca.crt, client-ca.key, peer-ca.crt and peer-ca.key.
  existingCaSecret: ""
  # With source builtin or certManager: the lifetime of certificates, and additional host names or IP addresses for
  # the server certificates.
  ttl: 90d
  serverNames: []
  # With source certManager: the issuer of server and client certificates, such as {name: ca, kind: ClusterIssuer}.
  issuerRef: {}
  # With source secrets: the names of three Secrets, each with tls.crt, tls.key and ca.crt.
  secrets:
    server: ""
    peer: ""
    client: ""

auth:
  # If true, the members enable authentication and apply the roles and users below before serving any client.
  enabled: false
  # The permissions of each role, such as app: [{prefix: app/, access: readwrite}].
  roles: {}
  # The roles of each user, such as shop: [app].
  users: {}
  # The Secret that holds root's password, and the key within that Secret (default: etcd-root-password).
  existingSecret: ""
  existingSecretPasswordKey: ""
  # The Secrets with the passwords of users, such as shop: {name: shop-etcd, key: password}.
  passwords: {}

encryption:
  # To enable encryption at rest, set the name of a Secret that holds the master keys.
  secret: ""
  # The Secret's entries that hold the current master key and, during a key rotation, the old master keys.
  key: key
  oldKeys: []

archive:
  # Where to store the archive (the continuous backup). Set claim to an existing PersistentVolumeClaim, or s3 to
  # s3://BUCKET/PREFIX.
  claim: ""
  s3: ""
  # If false, the archive agent does not run, and the archive is used only for restores.
  agent: true
  # Environment variables for the archive agent and restores, such as AWS_REGION, ETCDCTL_KEEP_FOR or
  # ETCDCTL_ENCRYPT_TO.
  settings: {}
  # The name of a Secret with more variables, such as AWS_SECRET_ACCESS_KEY. The Secret is also mounted at
  # /etc/etcd/archive.
  secret: ""
  # An existing ServiceAccount with a web identity for S3.
  serviceAccountName: ""
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 2Gi}

restore:
  # Setting a new ID starts a restore, which REPLACES ALL DATA in the cluster. Unset the ID when the restore is done.
  id: ""
  # To restore a snapshot instead of the archive, set a PersistentVolumeClaim and the snapshot's path on that volume.
  existingClaim: ""
  snapshotFilename: ""
  # The point to restore to. Defaults to the latest change in the archive.
  toRevision: 0
  toTime: ""
  timeline: ""
  # A restore raises the revision by this amount and marks the history as compacted, so that running clients drop
  # their caches. Set 0 to keep the history.
  bumpRevision: 1000000000
  # For an encrypted archive: the name of a Secret whose entry `identity` is the private key.
  identitySecret: ""

# Create a ServiceMonitor and alert rules for the Prometheus operator.
monitoring:
  serviceMonitor: false
  alerts: false
  # The labels that your Prometheus uses to select the ServiceMonitor and the alert rules.
  labels: {}

networkPolicy:
  enabled: false
  # Who may connect, as in the `from` of a NetworkPolicy. An empty list admits nobody but the chart's own pods.
  clients:
    - podSelector: {}
  metrics:
    - namespaceSelector: {}

# The defaults of the first chart, which a release keeps as long as it is upgraded with --reuse-values.
fullnameOverride: ""
image:
  repository: etcd
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []
replicas: 3
storage:
  size: 10Gi
  className: ""
resources:
  requests: {cpu: 250m, memory: 256Mi}
  limits: {memory: 2Gi}
settings: {}
antiAffinity: preferred
topologySpreadConstraints: []
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
clusterDomain: cluster.local
tls:
  source: builtin
  ttl: 90d
  serverNames: []
  issuerRef: {}
  secrets:
    server: ""
    peer: ""
    client: ""
auth:
  enabled: false
  roles: {}
  users: {}
encryption:
  secret: ""
  key: key
  oldKeys: []
archive:
  claim: ""
  s3: ""
  agent: true
  settings: {}
  secret: ""
  serviceAccountName: ""
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 2Gi}
restore:
  id: ""
  toRevision: 0
  toTime: ""
  timeline: ""
  bumpRevision: 1000000000
  identitySecret: ""
monitoring:
  serviceMonitor: false
  alerts: false
  labels: {}
networkPolicy:
  enabled: false
  clients:
    - podSelector: {}
  metrics:
    - namespaceSelector: {}

# Members with mutual TLS, which issue and renew their certificates. See docs/deploy/helm.md.
# `tests/chart/run --write` renders this file from packaging/helm/etcd.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: etcd
  labels:
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
    etcd-rs/cluster: etcd
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: etcd, etcd-rs/cluster: etcd}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: etcd
  labels:
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
    etcd-rs/cluster: etcd
---
apiVersion: v1
kind: Secret
metadata:
  name: etcd-pki
  labels:
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
    etcd-rs/cluster: etcd
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    helm.sh/resource-policy: keep
    kustomize.toolkit.fluxcd.io/prune: disabled
# The members fill it.
type: Opaque
---
apiVersion: v1
kind: Secret
metadata:
  name: etcd-client
  labels:
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
    etcd-rs/cluster: etcd
# The members fill it.
type: Opaque
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: etcd-fixed
  labels:
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
    etcd-rs/cluster: etcd
  annotations:
    argocd.argoproj.io/sync-wave: "-1"
immutable: true
data:
  layout: default
  tls.peers: verified
  tls.source: builtin
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: etcd-cluster
  labels:
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
    etcd-rs/cluster: etcd
  annotations:
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    helm.sh/resource-policy: keep
    kustomize.toolkit.fluxcd.io/prune: disabled
# The members record here that the cluster has data. The field is always declared: an update without it would erase that.
data: {}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: etcd
  labels:
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
    etcd-rs/cluster: etcd
rules:
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [etcd], verbs: [get]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [etcd-cluster], verbs: [get, patch]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [etcd-pki, etcd-client], verbs: [get, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: etcd
  labels:
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
    etcd-rs/cluster: etcd
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: etcd}
subjects:
  - {kind: ServiceAccount, name: etcd}
---
apiVersion: v1
kind: Service
metadata:
  name: etcd
  labels:
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
    etcd-rs/cluster: etcd
spec:
  # Names and addresses of the members, also of those that are not ready: they need one another to become it.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: etcd, etcd-rs/cluster: etcd}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
apiVersion: v1
kind: Service
metadata:
  name: etcd-client
  labels:
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
    etcd-rs/cluster: etcd
spec:
  type: "ClusterIP"
  selector: {app.kubernetes.io/name: etcd, etcd-rs/cluster: etcd}
  ports:
    - {name: client, port: 2379, targetPort: 2379}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: etcd
  labels:
    app.kubernetes.io/instance: etcd
    app.kubernetes.io/name: etcd
    etcd-rs/cluster: etcd
spec:
  serviceName: etcd
  replicas: 3
  # No member is ready without the others.
  podManagementPolicy: Parallel
  # This cannot change. A StatefulSet takes no pod with another name or owner.
  selector:
    matchLabels: {app.kubernetes.io/name: etcd}
  template:
    metadata:
      labels:
        app.kubernetes.io/instance: etcd
        app.kubernetes.io/name: etcd
        etcd-rs/cluster: etcd
    spec:
      serviceAccountName: etcd
      automountServiceAccountToken: true
      # A member that is stopped serves on until the others can do without it.
      terminationGracePeriodSeconds: 300
      # Each Service would add some eight variables ETCD_..., which are taken for misspelt settings.
      enableServiceLinks: false
      securityContext:
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 65532
        runAsNonRoot: true
        runAsUser: 65532
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: etcd, etcd-rs/cluster: etcd}
      containers:
        - name: etcd
          image: etcd:3.7.5_1.3.0
          imagePullPolicy: IfNotPresent
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - {name: ETCD_NAME, value: $(POD)}
            - {name: ETCD_STATEFULSET, value: etcd}
            # A directory of its own in the volume, which belongs to a group and is open to it.
            - {name: ETCD_DATA_DIR, value: /var/lib/etcd/data}
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "https://0.0.0.0:2379"}
            - {name: ETCD_ADVERTISE_CLIENT_URLS, value: "https://$(POD).etcd.$(POD_NAMESPACE).svc:2379"}
            - {name: ETCD_LISTEN_PEER_URLS, value: "https://0.0.0.0:2380"}
            - {name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "https://$(POD).etcd:2380"}
            # Kubelet and Prometheus have no client certificate; this port serves health and metrics alone.
            - {name: ETCD_LISTEN_METRICS_URLS, value: "http://0.0.0.0:2381"}
            - {name: ETCD_CERT_FILE, value: /etc/etcd/tls/server.crt}
            - {name: ETCD_KEY_FILE, value: /etc/etcd/tls/server.key}
            - {name: ETCDCTL_ENDPOINTS, value: "https://localhost:2379"}
            - {name: ETCD_CLIENT_CERT_AUTH, value: "true"}
            - {name: ETCD_TRUSTED_CA_FILE, value: /etc/etcd/tls/client-ca.crt}
            - {name: ETCD_PEER_CERT_FILE, value: /etc/etcd/tls/peer.crt}
            - {name: ETCD_PEER_KEY_FILE, value: /etc/etcd/tls/peer.key}
            - {name: ETCD_PEER_CLIENT_CERT_AUTH, value: "true"}
            - {name: ETCD_PEER_TRUSTED_CA_FILE, value: /etc/etcd/tls/peer-ca.crt}
            - {name: ETCDCTL_CACERT, value: /etc/etcd/tls/ca.crt}
            - {name: ETCDCTL_CERT, value: /etc/etcd/tls/client.crt}
            - {name: ETCDCTL_KEY, value: /etc/etcd/tls/client.key}
            - {name: ETCD_STATEFULSET_CA_SECRET, value: "etcd-pki"}
            - {name: ETCD_STATEFULSET_CLIENT_SECRETS, value: "root=etcd-client"}
            - {name: ETCD_STATEFULSET_CERT_TTL, value: 90d}
            - {name: ETCD_STATEFULSET_SERVER_NAMES, value: "$(POD).etcd,$(POD).etcd.$(POD_NAMESPACE),$(POD).etcd.$(POD_NAMESPACE).svc.cluster.local,etcd-client,etcd-client.$(POD_NAMESPACE),etcd-client.$(POD_NAMESPACE).svc,etcd-client.$(POD_NAMESPACE).svc.cluster.local,etcd,etcd.$(POD_NAMESPACE),etcd.$(POD_NAMESPACE).svc,etcd.$(POD_NAMESPACE).svc.cluster.local"}
          # A member does not respond before it has its certificates, nor while it rewrites its files under another key.
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            failureThreshold: 6
            periodSeconds: 10
            timeoutSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            failureThreshold: 5
            periodSeconds: 1
            timeoutSeconds: 5
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            failureThreshold: 3600
            periodSeconds: 1
            timeoutSeconds: 5
          resources:
            limits:
              memory: 2Gi
            requests:
              cpu: 250m
              memory: 256Mi
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
            - {name: tls, mountPath: /etc/etcd/tls}
      volumes:
        - name: tls
          emptyDir: {medium: Memory, sizeLimit: 4Mi}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}

# One to five members that find each other: for another size than three change `replicas`, and the 3 in the URL of
# ETCD_DISCOVERY, before the first start. Members encrypt what they say to each other; clients are served in plaintext,
# within the cluster of Kubernetes. etcd.yaml beside this file has certificates for both.
apiVersion: v1
kind: Service
metadata:
  name: etcd
  labels: {app.kubernetes.io/name: etcd}
spec:
  # Names for the members, also for those that are not ready: they need one another to become it.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: etcd}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
---
apiVersion: v1
kind: Service
metadata:
  name: etcd-client
  labels: {app.kubernetes.io/name: etcd}
spec:
  selector: {app.kubernetes.io/name: etcd}
  ports:
    - {name: client, port: 2379}
---
apiVersion: v1
kind: Service
metadata:
  name: etcd-discovery
  labels: {app.kubernetes.io/name: etcd-discovery}
spec:
  selector: {app.kubernetes.io/name: etcd-discovery}
  ports:
    - {name: discovery, port: 8087}
---
# Where the first members meet. Once they are a cluster it may be deleted.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: etcd-discovery
  labels: {app.kubernetes.io/name: etcd-discovery}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: etcd-discovery}
  template:
    metadata:
      labels: {app.kubernetes.io/name: etcd-discovery}
    spec:
      automountServiceAccountToken: false
      # Each service would add some eight variables ETCD_..., which are taken for misspelt settings.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # Otherwise every start opens all files of the volume to the group again, and waits for that.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: discovery
          image: etcd:3.7.5_0.5.0
          args: [discovery, serve]
          env:
            - {name: ETCD_DATA_DIR, value: /var/lib/etcd/discovery}
          ports:
            - {name: discovery, containerPort: 8087}
          readinessProbe:
            httpGet: {path: /health, port: discovery}
            periodSeconds: 2
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 512Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
      volumes:
        - {name: data, emptyDir: {}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: etcd
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: etcd}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: etcd
  labels: {app.kubernetes.io/name: etcd}
spec:
  serviceName: etcd
  replicas: 3
  # No member is ready before all are there.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: etcd}
  template:
    metadata:
      labels: {app.kubernetes.io/name: etcd}
    spec:
      terminationGracePeriodSeconds: 60
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: etcd
          image: etcd:3.7.5_0.5.0
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          env:
            - name: POD
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - {name: ETCD_NAME, value: $(POD)}
            - {name: ETCD_DATA_DIR, value: /var/lib/etcd/data}
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "http://0.0.0.0:2379"}
            - {name: ETCD_ADVERTISE_CLIENT_URLS, value: "http://$(POD).etcd:2379"}
            - {name: ETCD_LISTEN_PEER_URLS, value: "https://0.0.0.0:2380"}
            - {name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "https://$(POD).etcd:2380"}
            - {name: ETCD_PEER_AUTO_TLS, value: "true"}
            - {name: ETCD_LISTEN_METRICS_URLS, value: "http://0.0.0.0:2381"}
            # The first 3 members that use this URL are the cluster.
            - {name: ETCD_DISCOVERY, value: "http://etcd-discovery:8087/size/3/etcd"}
            - {name: ETCD_DISCOVERY_FALLBACK, value: exit}
          # A member that waits for the others does not respond yet.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests: {cpu: 250m, memory: 256Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}

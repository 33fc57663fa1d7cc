# Three members with mutual TLS between them and towards clients. The certificates are in the secret
# etcd-pki; make-pki beside this file makes them.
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
  # The first member is ready once a second is there.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: etcd}
  template:
    metadata:
      labels: {app.kubernetes.io/name: etcd}
    spec:
      terminationGracePeriodSeconds: 60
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
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: etcd}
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
            # A directory of its own in the volume, which belongs to a group and is open to it.
            - {name: ETCD_DATA_DIR, value: /var/lib/etcd/data}
            - {name: ETCD_LISTEN_CLIENT_URLS, value: "https://0.0.0.0:2379"}
            - {name: ETCD_ADVERTISE_CLIENT_URLS, value: "https://$(POD).etcd:2379"}
            - {name: ETCD_LISTEN_PEER_URLS, value: "https://0.0.0.0:2380"}
            - {name: ETCD_INITIAL_ADVERTISE_PEER_URLS, value: "https://$(POD).etcd:2380"}
            # Kubelet and Prometheus have no client certificate; this port serves health and metrics alone.
            - {name: ETCD_LISTEN_METRICS_URLS, value: "http://0.0.0.0:2381"}
            - name: ETCD_INITIAL_CLUSTER
              value: etcd-0=https://etcd-0.etcd:2380,etcd-1=https://etcd-1.etcd:2380,etcd-2=https://etcd-2.etcd:2380
            - {name: ETCD_INITIAL_CLUSTER_TOKEN, value: etcd}
            - {name: ETCD_INITIAL_CLUSTER_STATE, value: new}
            - {name: ETCD_CERT_FILE, value: /etc/etcd/pki/$(POD).server.crt}
            - {name: ETCD_KEY_FILE, value: /etc/etcd/pki/$(POD).server.key}
            - {name: ETCD_CLIENT_CERT_AUTH, value: "true"}
            - {name: ETCD_TRUSTED_CA_FILE, value: /etc/etcd/pki/client-ca.crt}
            - {name: ETCD_PEER_CERT_FILE, value: /etc/etcd/pki/$(POD).peer.crt}
            - {name: ETCD_PEER_KEY_FILE, value: /etc/etcd/pki/$(POD).peer.key}
            - {name: ETCD_PEER_CLIENT_CERT_AUTH, value: "true"}
            - {name: ETCD_PEER_TRUSTED_CA_FILE, value: /etc/etcd/pki/peer-ca.crt}
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 5
            failureThreshold: 60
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
            - {name: pki, mountPath: /etc/etcd/pki, readOnly: true}
      volumes:
        - name: pki
          secret:
            secretName: etcd-pki
            # For the group; keys that every user can read are refused.
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}

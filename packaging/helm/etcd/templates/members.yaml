{{- $name := include "etcd.name" . }}
{{- $source := .Values.tls.source }}
{{- $settings := include "etcd.settings" . }}
{{- range $variable, $_ := .Values.settings }}
{{- if contains (printf "{name: %s," $variable) $settings }}
{{- fail (printf "the chart sets %s: remove it from settings" $variable) }}
{{- else if regexMatch "^ETCD_(INITIAL_CLUSTER|DISCOVERY|FORCE_NEW_CLUSTER|CONFIG_FILE)" $variable }}
{{- fail (printf "%s would keep the members from forming the cluster by themselves: remove it from settings" $variable) }}
{{- end }}
{{- end -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.replicas }}
  # No member is ready without the others.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template:
    metadata:
      labels: {{- merge (dict "app.kubernetes.io/name" $name) .Values.podLabels | toYaml | nindent 8 }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      # A member that is stopped serves on until the others can do without it.
      terminationGracePeriodSeconds: 300
      {{- include "etcd.pod" . | nindent 6 }}
      {{- with .Values.topologySpreadConstraints }}
      topologySpreadConstraints: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: {{ $name }}}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {app.kubernetes.io/name: {{ $name }}}
          {{- end }}
      containers:
        - name: etcd
          {{- include "etcd.container" . | nindent 10 }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          env:
            {{- print $settings (include "etcd.nearQuota" .) (include "etcd.env" .Values.settings) | nindent 12 }}
          # A member does not respond before it has its certificates, nor while it rewrites its files under another key.
          startupProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 3600
          livenessProbe:
            httpGet: {path: /livez, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
            {{- if ne $source "none" }}
            - {name: tls, mountPath: /etc/etcd/tls}
            {{- end }}
            {{- if .Values.encryption.secret }}
            - {name: encryption, mountPath: /etc/etcd/encryption, readOnly: true}
            {{- end }}
      {{- if or (ne $source "none") .Values.encryption.secret }}
      volumes:
        {{- if eq $source "builtin" }}
        - name: tls
          emptyDir: {medium: Memory, sizeLimit: 4Mi}
        {{- else if ne $source "none" }}
        {{- $secrets := include "etcd.secrets" . | fromYaml }}
        - name: tls
          projected:
            defaultMode: 0440
            sources:
              - secret:
                  name: {{ quote $secrets.server }}
                  items: [{key: tls.crt, path: server.crt}, {key: tls.key, path: server.key}, {key: ca.crt, path: ca.crt}]
              - secret:
                  name: {{ quote $secrets.peer }}
                  items: [{key: tls.crt, path: peer.crt}, {key: tls.key, path: peer.key}, {key: ca.crt, path: peer-ca.crt}]
              - secret:
                  name: {{ quote $secrets.client }}
                  items: [{key: tls.crt, path: client.crt}, {key: tls.key, path: client.key}, {key: ca.crt, path: client-ca.crt}]
        {{- end }}
        {{- if .Values.encryption.secret }}
        {{- include "etcd.encryptionVolume" . | nindent 8 }}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}

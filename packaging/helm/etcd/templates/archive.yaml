{{- if and .Values.archive.agent (or .Values.archive.claim .Values.archive.s3) }}
{{- $name := print (include "etcd.name" .) "-archive" }}
{{- $hasTls := ne .Values.tls.source "none" -}}
apiVersion: apps/v1
kind: Deployment
{{ include "etcd.metadata" (dict "root" $ "name" $name "app" $name) }}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template:
    {{- include "etcd.metadata" (dict "root" $ "app" $name) | nindent 4 }}
    spec:
      {{- include "etcd.archivePod" . | nindent 6 }}
      {{- if and .Values.restore.id .Values.archive.claim }}
      # The restore needs the archive's PVC on the node of the first member.
      {{- include "etcd.besideFirstPod" . | nindent 6 }}
      {{- end }}
      containers:
        - name: agent
          command: [etcdctl, archive, run, "--listen-metrics=0.0.0.0:2381", --scratch-dir=/var/tmp]
          {{- include "etcd.archiveContainer" . | nindent 10 }}
            {{- include "etcd.clientEnv" . | nindent 12 }}
          ports:
            - {name: metrics, containerPort: 2381}
          # Ready means that the cluster can be restored.
          readinessProbe:
            httpGet: {path: /health, port: metrics}
            periodSeconds: 2
            timeoutSeconds: 5
          volumeMounts:
            - {name: scratch, mountPath: /var/tmp}
            {{- if $hasTls }}
            - {name: tls, mountPath: /etc/etcd/tls, readOnly: true}
            {{- end }}
            {{- with include "etcd.archiveMounts" . }}{{ trim . | nindent 12 }}{{ end }}
      volumes:
        - {name: scratch, emptyDir: {}}
        {{- if $hasTls }}
        {{- include "etcd.clientVolume" . | nindent 8 }}
        {{- end }}
        {{- with include "etcd.archiveVolumes" . }}{{ trim . | nindent 8 }}{{ end }}
{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: v1
kind: Service
{{ include "etcd.metadata" (dict "root" $ "name" $name "app" $name) }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports:
    - {name: metrics, port: 2381}
{{- end }}
{{- end }}

{{- if .Values.restore.id }}
{{- $name := include "etcd.name" . }}
{{- $restore := .Values.restore }}
{{- $url := printf "https://%s-0.%s:2380" $name (include "etcd.peerDomain" .) }}
{{- $encrypts := and .Values.encryption.secret .Values.encryption.key -}}
# Writes a store beside the data directory of the first member, which waits for it. The others then join that member.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore-{{ $restore.id }}
  labels: {app.kubernetes.io/name: {{ $name }}-restore}
spec:
  backoffLimit: 3
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}-restore}
    spec:
      restartPolicy: Never
      {{- include "etcd.archivePod" . | nindent 6 }}
      {{- include "etcd.besideFirstPod" . | nindent 6 }}
      containers:
        - name: restore
          command:
            - etcdctl
            - archive
            - restore
            - --data-dir=/var/lib/etcd/restore-{{ $restore.id }}
            - --name={{ $name }}-0
            - --initial-cluster={{ $name }}-0={{ $url }}
            - --initial-advertise-peer-urls={{ $url }}
            - --initial-cluster-token=restore-{{ $restore.id }}
            {{- with $restore.toRevision }}
            - --to-revision={{ int64 . }}
            {{- end }}
            {{- with $restore.toTime }}
            - {{ print "--to-time=" . | quote }}
            {{- end }}
            {{- with $restore.timeline }}
            - {{ print "--timeline=" . | quote }}
            {{- end }}
            {{- with int64 $restore.bumpRevision }}
            - --bump-revision={{ . }}
            - --mark-compacted
            {{- end }}
            {{- if $restore.identitySecret }}
            - --identity=/etc/etcd/identity/identity
            {{- end }}
            {{- if $encrypts }}
            - --encryption-key=/etc/etcd/encryption/{{ .Values.encryption.key }}
            {{- end }}
          {{- include "etcd.archiveContainer" . | nindent 10 }}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
            {{- if $restore.identitySecret }}
            - {name: identity, mountPath: /etc/etcd/identity, readOnly: true}
            {{- end }}
            {{- if $encrypts }}
            - {name: encryption, mountPath: /etc/etcd/encryption, readOnly: true}
            {{- end }}
            {{- with include "etcd.archiveMounts" . }}{{ trim . | nindent 12 }}{{ end }}
      volumes:
        - name: data
          persistentVolumeClaim: {claimName: data-{{ $name }}-0}
        {{- with $restore.identitySecret }}
        - name: identity
          secret: {secretName: {{ quote . }}, defaultMode: 0440}
        {{- end }}
        {{- if $encrypts }}
        {{- include "etcd.encryptionVolume" . | nindent 8 }}
        {{- end }}
        {{- with include "etcd.archiveVolumes" . }}{{ trim . | nindent 8 }}{{ end }}
{{- end }}

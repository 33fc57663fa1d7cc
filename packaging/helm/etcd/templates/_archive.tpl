{{/* What the pods of the agent and of a restore share. */}}

{{- define "etcd.archivePod" -}}
{{ include "etcd.pod" . }}
automountServiceAccountToken: false
{{- with .Values.archive.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- end }}

{{/* A ReadWriteOnce PVC can be shared by the pods of one node. */}}
{{- define "etcd.besideFirstPod" -}}
affinity:
  podAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: kubernetes.io/hostname
        labelSelector:
          matchLabels: {statefulset.kubernetes.io/pod-name: {{ include "etcd.name" . }}-0}
{{- end }}

{{/* It ends within `env`. */}}
{{- define "etcd.archiveContainer" -}}
{{ include "etcd.container" . }}
resources: {{- toYaml .Values.archive.resources | nindent 2 }}
{{- with .Values.archive.secret }}
envFrom:
  - secretRef: {name: {{ quote . }}}
{{- end }}
env:
  {{- if or .Values.archive.s3 .Values.archive.claim }}
  - {name: ETCDCTL_ARCHIVE, value: {{ .Values.archive.s3 | default "/var/lib/etcd-archive/archive" | quote }}}
  {{- end }}
  {{- include "etcd.env" .Values.archive.settings | replace "\n" "\n  " }}
{{- end }}

{{- define "etcd.archiveMounts" -}}
{{- if .Values.archive.claim }}
- {name: archive, mountPath: /var/lib/etcd-archive}
{{- end }}
{{- if .Values.archive.secret }}
- {name: archive-secret, mountPath: /etc/etcd/archive, readOnly: true}
{{- end }}
{{- end }}

{{- define "etcd.archiveVolumes" -}}
{{- with .Values.archive.claim }}
- name: archive
  persistentVolumeClaim: {claimName: {{ quote . }}}
{{- end }}
{{- with .Values.archive.secret }}
- name: archive-secret
  secret: {secretName: {{ quote . }}, defaultMode: 0440}
{{- end }}
{{- end }}

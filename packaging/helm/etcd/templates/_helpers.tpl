{{- define "etcd.name" -}}
{{ .Values.fullnameOverride | default (ternary .Release.Name (print .Release.Name "-etcd") (contains "etcd" .Release.Name)) }}
{{- end }}

{{- define "etcd.scheme" -}}
{{ ternary "http" "https" (eq .Values.tls.source "none") }}
{{- end }}

{{/* What follows the pod's name in a peer URL. A wildcard in a certificate needs more than one label after it. */}}
{{- define "etcd.peerDomain" -}}
{{ include "etcd.name" . }}{{ if has .Values.tls.source (list "certManager" "secrets") }}.$(POD_NAMESPACE).svc{{ end }}
{{- end }}

{{/* The names of the Secrets with the servers', the members' and root's certificate, as YAML. */}}
{{- define "etcd.secrets" -}}
{{- $name := include "etcd.name" . }}
{{- if eq .Values.tls.source "secrets" }}
{{- toYaml .Values.tls.secrets }}
{{- else if eq .Values.tls.source "certManager" }}
{{- toYaml (dict "server" (print $name "-server") "peer" (print $name "-peer") "client" (print $name "-client")) }}
{{- else }}
{{- toYaml (dict "server" (print $name "-client") "client" (print $name "-client")) }}
{{- end }}
{{- end }}

{{/* Each user with the name of the Secret that gets its certificate, as YAML. */}}
{{- define "etcd.userSecrets" -}}
root: {{ include "etcd.name" . }}-client
{{- range $user, $_ := .Values.auth.users }}
{{ quote $user }}: {{ include "etcd.name" $ }}-user-{{ $user }}
{{- end }}
{{- end }}

{{/* A map as entries of `env`. JSON keeps large numbers from becoming 8e+09. */}}
{{- define "etcd.env" -}}
{{- range $name, $value := . }}
- {name: {{ $name }}, value: {{ ternary $value (toJson $value) (kindIs "string" $value) | quote }}}
{{- end }}
{{- end }}

{{- define "etcd.pod" -}}
# Each Service would add some eight variables ETCD_..., which are taken for misspelt settings.
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "etcd.container" -}}
image: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The variables with which etcdctl in another pod connects as root. */}}
{{- define "etcd.clientEnv" -}}
- {name: ETCDCTL_ENDPOINTS, value: "{{ include "etcd.scheme" . }}://{{ include "etcd.name" . }}-client:2379"}
{{- if ne .Values.tls.source "none" }}
{{ include "etcd.clientFiles" . }}
{{- end }}
{{- end }}

{{- define "etcd.clientFiles" -}}
- {name: ETCDCTL_CACERT, value: /etc/etcd/tls/ca.crt}
- {name: ETCDCTL_CERT, value: /etc/etcd/tls/client.crt}
- {name: ETCDCTL_KEY, value: /etc/etcd/tls/client.key}
{{- end }}

{{/* The volume with those files. The kubelet starts the pod only when the Secrets have the named entries. */}}
{{- define "etcd.clientVolume" -}}
{{- $secrets := include "etcd.secrets" . | fromYaml -}}
- name: tls
  projected:
    defaultMode: 0440
    sources:
      - secret:
          name: {{ quote $secrets.server }}
          items: [{key: ca.crt, path: ca.crt}]
      - secret:
          name: {{ quote $secrets.client }}
          items: [{key: tls.crt, path: client.crt}, {key: tls.key, path: client.key}]
{{- end }}

{{/* The volume with the master keys. Keys that every user can read get a warning. */}}
{{- define "etcd.encryptionVolume" -}}
- name: encryption
  secret: {secretName: {{ quote .Values.encryption.secret }}, defaultMode: 0440}
{{- end }}

{{/* `helm upgrade --reuse-values` carries the defaults of the chart that was first installed through every upgrade. So any
     value that tests/released/kubernetes/values.yaml lacks may be missing. */}}

{{- define "etcd.name" -}}
{{- $chart := .Values.nameOverride | default "etcd" }}
{{- .Values.fullnameOverride | default (ternary .Release.Name (print .Release.Name "-" $chart) (contains $chart .Release.Name)) }}
{{- end }}

{{/* Takes an image or its tag. Not empty if that names a release before 1.0.2. */}}
{{- define "etcd.isTooOld" -}}
{{ regexFind "(^|:)3[.][0-9]+[.][0-9]+_(0[.]|1[.]0[.][01]([^0-9]|$))" . }}
{{- end }}

{{- define "etcd.isBitnami" -}}
{{ if eq (toString .Values.layout) "bitnami" }}true{{ end }}
{{- end }}

{{- define "etcd.headless" -}}
{{ include "etcd.name" . }}{{ if include "etcd.isBitnami" . }}-headless{{ end }}
{{- end }}

{{- define "etcd.service" -}}
{{ include "etcd.name" . }}{{ if not (include "etcd.isBitnami" .) }}-client{{ end }}
{{- end }}

{{- define "etcd.port" -}}
{{ ((.Values.service).ports).client | default 2379 }}
{{- end }}

{{/* Not empty if clients need a certificate. */}}
{{- define "etcd.clientAuth" -}}
{{ if and (ne .Values.tls.source "none") (dig "clientAuth" true .Values.tls) }}true{{ end }}
{{- end }}

{{- define "etcd.peers" -}}
{{ .Values.tls.peers | default (ternary "unverified" "verified" (eq .Values.tls.source "none")) }}
{{- end }}

{{- define "etcd.caSecret" -}}
{{ .Values.tls.existingCaSecret | default (print (include "etcd.name" .) "-pki") }}
{{- end }}

{{- define "etcd.scheme" -}}
{{ ternary "http" "https" (eq .Values.tls.source "none") }}
{{- end }}

{{/* A wildcard in a certificate needs more than one label after it. */}}
{{- define "etcd.peerUrl" -}}
{{ ternary "http" "https" (eq (include "etcd.peers" .) "plaintext") }}://$(POD).{{ include "etcd.headless" . }}
{{- if include "etcd.isBitnami" . }}.$(POD_NAMESPACE).svc.{{ .Values.clusterDomain }}
{{- else if has .Values.tls.source (list "certManager" "secrets") }}.$(POD_NAMESPACE).svc
{{- end }}:2380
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
{{- with concat .Values.image.pullSecrets ((.Values.global).imagePullSecrets | default list) }}
imagePullSecrets:
  {{- range . }}
  - {{ ternary (dict "name" .) . (kindIs "string" .) | toJson }}
  {{- end }}
{{- end }}
{{- range $key, $value := pick .Values "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "etcd.container" -}}
{{- $repository := .Values.image.repository }}
{{- with (.Values.global).imageRegistry | default .Values.image.registry }}
{{- $repository = print . "/" (regexReplaceAll "^([^/]*[.:][^/]*|localhost)/" $repository "") }}
{{- end -}}
image: {{ $repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}{{ with .Values.image.digest }}@{{ . }}{{ end }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The variables with which etcdctl in another pod connects as root. */}}
{{- define "etcd.clientEnv" -}}
- {name: ETCDCTL_ENDPOINTS, value: "{{ include "etcd.scheme" . }}://{{ include "etcd.service" . }}:{{ include "etcd.port" . }}"}
{{- include "etcd.login" . }}
{{- end }}

{{- define "etcd.rootPassword" -}}
{name: {{ quote .Values.auth.existingSecret }}, key: {{ .Values.auth.existingSecretPasswordKey | default "etcd-root-password" | quote }}}
{{- end }}

{{/* Each user that has a password, with the name and the key of its Secret, as JSON. */}}
{{- define "etcd.passwords" -}}
{{- $passwords := merge dict (.Values.auth.passwords | default dict) }}
{{- if .Values.auth.existingSecret }}
{{- $_ := set $passwords "root" (include "etcd.rootPassword" . | fromYaml) }}
{{- end }}
{{- toJson $passwords }}
{{- end }}

{{- define "etcd.login" -}}
{{- if ne .Values.tls.source "none" }}
- {name: ETCDCTL_CACERT, value: /etc/etcd/tls/ca.crt}
{{- end }}
{{- if include "etcd.clientAuth" . }}
- {name: ETCDCTL_CERT, value: /etc/etcd/tls/client.crt}
- {name: ETCDCTL_KEY, value: /etc/etcd/tls/client.key}
{{- else if .Values.auth.existingSecret }}
- {name: ETCDCTL_USER, value: root}
- {name: ETCDCTL_PASSWORD, valueFrom: {secretKeyRef: {{ include "etcd.rootPassword" . }}}}
{{- end }}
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
      {{- if include "etcd.clientAuth" . }}
      - secret:
          name: {{ quote $secrets.client }}
          items: [{key: tls.crt, path: client.crt}, {key: tls.key, path: client.key}]
      {{- end }}
{{- end }}

{{/* The volume with the master keys. Keys that every user can read get a warning. */}}
{{- define "etcd.encryptionVolume" -}}
- name: encryption
  secret: {secretName: {{ quote .Values.encryption.secret }}, defaultMode: 0440}
{{- end }}

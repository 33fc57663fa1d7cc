{{- $name := include "etcd.name" . }}
{{- $secrets := list }}
{{- if eq .Values.tls.source "builtin" }}
{{- $secrets = prepend (include "etcd.userSecrets" . | fromYaml | values | sortAlpha) (print $name "-pki") }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-cluster
  labels: {app.kubernetes.io/name: {{ $name }}}
# The members record here that the cluster has data. The field is always declared: an update without it would erase that.
data: {{ ternary (dict "restore" .Values.restore.id) dict (ne .Values.restore.id "") | toJson }}
{{- range $secrets }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ . }}
  labels: {app.kubernetes.io/name: {{ $name }}}
# The members fill it.
type: Opaque
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
rules:
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [{{ $name }}], verbs: [get]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-cluster], verbs: [get, patch]}
  {{- with $secrets }}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ join ", " . }}], verbs: [get, patch]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}}

{{- $name := include "etcd.name" . }}
{{- $secrets := list }}
{{- if eq .Values.tls.source "builtin" }}
{{- $secrets = prepend (include "etcd.userSecrets" . | fromYaml | values | sortAlpha) (include "etcd.caSecret" .) }}
{{- end }}
{{- /* The record and the CAs last as long as the PVCs. */}}
{{- $keep := dict }}
{{- if ne (toString (.Values.persistentVolumeClaimRetentionPolicy).whenDeleted) "Delete" }}
{{- $keep = dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" "kustomize.toolkit.fluxcd.io/prune" "disabled" }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
{{ include "etcd.metadata" (dict "root" $ "name" (print $name "-cluster") "annotations" $keep) }}
# The members record here that the cluster has data. The field is always declared: an update without it would erase that.
data: {{ ternary (dict "restore" .Values.restore.id) dict (ne .Values.restore.id "") | toJson }}
{{- range without $secrets .Values.tls.existingCaSecret }}
---
apiVersion: v1
kind: Secret
{{ include "etcd.metadata" (dict "root" $ "name" . "annotations" (ternary $keep dict (eq . (first $secrets)))) }}
# The members fill it.
type: Opaque
{{- end }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "etcd.metadata" (dict "root" $ "name" $name) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "etcd.metadata" (dict "root" $ "name" $name) }}
rules:
  - {apiGroups: [apps], resources: [statefulsets/scale], resourceNames: [{{ $name }}], verbs: [get]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-cluster], verbs: [get, patch]}
  - {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [get]}
  {{- with include "etcd.mountedSecrets" . }}
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ splitList "," . | toJson }}, verbs: [get]}
  {{- end }}
  {{- if .Values.auth.enabled }}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [{{ $name }}-auth], verbs: [get]}
  {{- end }}
  {{- $passwords := list }}
  {{- range include "etcd.passwords" . | fromJson }}
  {{- $passwords = append $passwords .name }}
  {{- end }}
  {{- with $passwords }}
  - {apiGroups: [""], resources: [secrets], resourceNames: {{ uniq . | toJson }}, verbs: [get]}
  {{- end }}
  {{- with $secrets }}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ join ", " . }}], verbs: [get, patch]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "etcd.metadata" (dict "root" $ "name" $name) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}}

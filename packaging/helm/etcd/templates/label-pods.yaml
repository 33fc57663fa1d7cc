{{- define "etcd.labelPod" -}}
serviceAccountName: {{ include "etcd.name" . }}-label
automountServiceAccountToken: true
{{ include "etcd.pod" . }}
containers:
  - name: label
    {{- include "etcd.container" . | nindent 4 }}
    command: [etcd, label-pods, {{ include "etcd.name" . }}]
    resources:
      requests: {cpu: 10m, memory: 32Mi}
      limits: {memory: 256Mi}
{{- end }}

{{- $cluster := include "etcd.name" . }}
{{- $members := lookup "apps/v1" "StatefulSet" .Release.Namespace $cluster }}
{{- $count := dig "spec" "replicas" 0 $members | max .Values.replicas | add 4 | max 16 | int }}
{{- $label := $members | dig "spec" "template" "metadata" "labels" "etcd-rs/cluster" "" }}
{{- if and (not (include "etcd.isBitnami" .)) (dig "enabled" true (.Values.preUpgradeJob | default dict)) }}
{{- if regexMatch "_0[.]([0-9]|1[01])[.]" .Values.image.tag }}
{{- fail "image.tag names a release before 0.12.0, which cannot label the pods: unset image.tag, or see preUpgradeJob in docs/operate/kubernetes.md" }}
{{- end }}
{{- $name := print $cluster "-label" }}
{{- $when := ternary "pre-upgrade,pre-rollback" "pre-rollback" (empty $label) }}
{{- $hook := dict "helm.sh/hook" $when "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
{{- $metadata := include "etcd.metadata" (dict "root" $ "name" $name "app" $name "annotations" $hook) -}}
apiVersion: v1
kind: ServiceAccount
{{ $metadata }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ $metadata }}
rules:
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [{{ $cluster }}-{{ until $count | join (printf ", %s-" $cluster) }}]
    verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ $metadata }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}}
---
# The pods of releases before 0.12.0 lack a label that the Services select.
{{ include "etcd.hookJob" (dict "root" $ "app" $name "hook" $when "pod" (include "etcd.labelPod" .)) }}
{{- end }}

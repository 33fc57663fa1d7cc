{{/* The pods of other charts have the first label too. */}}
{{- define "etcd.selector" -}}
{app.kubernetes.io/name: {{ include "etcd.name" . }}, etcd-rs/cluster: {{ include "etcd.name" . }}}
{{- end }}

{{/* Takes a dict with the context as `root`, and optionally `app`, `labels` and `annotations`. Only a pod has no `name`. */}}
{{- define "etcd.metadata" -}}
{{- $root := .root }}
{{- $cluster := include "etcd.name" $root }}
{{- $labels := dict "app.kubernetes.io/name" (.app | default $cluster) "etcd-rs/cluster" $cluster "app.kubernetes.io/instance" $root.Release.Name -}}
metadata:
  {{- with .name }}
  name: {{ . }}
  namespace: {{ quote $root.Release.Namespace }}
  {{- $_ := set $labels "app.kubernetes.io/managed-by" $root.Release.Service }}
  {{- $_ := set $labels "app.kubernetes.io/version" $root.Chart.AppVersion }}
  {{- $_ := set $labels "helm.sh/chart" (print "etcd-" $root.Chart.Version | replace "+" "_") }}
  {{- end }}
  labels: {{- merge dict (.labels | default dict) ($root.Values.commonLabels | default dict) $labels | toYaml | nindent 4 }}
  {{- with merge dict (.annotations | default dict) (ternary $root.Values.podAnnotations $root.Values.commonAnnotations (empty .name) | default dict) }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}

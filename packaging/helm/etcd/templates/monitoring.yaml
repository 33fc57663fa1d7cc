{{- $name := include "etcd.name" . }}
{{- $labels := merge (dict) .Values.monitoring.labels (dict "app.kubernetes.io/name" $name) }}
{{- if .Values.monitoring.serviceMonitor -}}
# The label `job` is the name of the Service.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchExpressions:
      - {key: app.kubernetes.io/name, operator: In, values: [{{ $name }}, {{ $name }}-archive]}
  endpoints:
    - {port: metrics, interval: 30s}
{{- end }}
{{- if .Values.monitoring.alerts }}
{{- /* The metrics port is in plaintext on purpose. */}}
{{- $text := .Files.Get "alerts.yml" | replace "plaintext_listeners{" "plaintext_listeners{listener!=\"metrics\", " }}
{{- $alerts := regexReplaceAll "job=\"etcd(-archive)?\"" $text (printf "job=\"%s${1}\", namespace=\"%s\"" $name .Release.Namespace) | fromYaml }}
{{- range required "the chart's alerts.yml must be packaging/alerts.yml, or a link to it" $alerts.groups }}
{{- range .rules }}
{{- $_ := set .labels "namespace" $.Release.Namespace }}
{{- end }}
{{- end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  labels: {{- toYaml $labels | nindent 4 }}
spec: {{- toYaml $alerts | nindent 2 }}
{{- end }}

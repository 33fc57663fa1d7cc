{{- if .Values.networkPolicy.enabled }}
{{- $name := include "etcd.name" . -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "etcd.metadata" (dict "root" $ "name" $name) }}
spec:
  podSelector:
    matchLabels: {{ include "etcd.selector" . }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2380}]
      from:
        - podSelector:
            matchLabels: {{ include "etcd.selector" . }}
    - ports: [{port: 2379}]
      from:
        - podSelector:
            matchLabels: {{ include "etcd.selector" . }}
        - podSelector:
            matchExpressions:
              - {key: app.kubernetes.io/name, operator: In, values: [{{ $name }}-archive]}
        {{- with .Values.networkPolicy.clients }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- with .Values.networkPolicy.metrics }}
    - ports: [{port: 2381}]
      from: {{- toYaml . | nindent 8 }}
    {{- end }}
{{- end }}

{{- if .Values.auth.enabled }}
{{- $name := print (include "etcd.name" .) "-auth" -}}
# The members apply this before they serve clients, and whenever it changes.
apiVersion: v1
kind: ConfigMap
{{ include "etcd.metadata" (dict "root" $ "name" $name "app" $name) }}
data:
  auth.json: {{ pick .Values.auth "roles" "users" | toJson | quote }}
  passwords.json: {{ include "etcd.passwords" . | quote }}
  {{- /* A downgrade to a chart before 0.19.0 looks this up. */}}
  rootSecret: {{ .Values.auth.existingSecret | default "" | quote }}
{{- end }}

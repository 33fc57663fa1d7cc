{{- if .Values.auth.enabled }}
{{- $name := print (include "etcd.name" .) "-auth" -}}
# The members apply this before they serve clients, and whenever it changes.
apiVersion: v1
kind: ConfigMap
{{ include "etcd.metadata" (dict "root" $ "name" $name "app" $name) }}
data:
  auth.json: {{ pick .Values.auth "roles" "users" | toJson | quote }}
  passwords.json: {{ include "etcd.passwords" . | quote }}
  rootSecret: {{ .Values.auth.existingSecret | default "" | quote }}
{{- end }}

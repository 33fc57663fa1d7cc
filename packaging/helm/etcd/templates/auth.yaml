{{- if .Values.auth.enabled }}
{{- $name := print (include "etcd.name" .) "-auth" -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
data:
  auth.json: {{ pick .Values.auth "roles" "users" | toJson | quote }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 10
  template:
    metadata:
      labels: {app.kubernetes.io/name: {{ $name }}}
    spec:
      restartPolicy: OnFailure
      automountServiceAccountToken: false
      {{- include "etcd.pod" . | nindent 6 }}
      containers:
        - name: auth
          {{- include "etcd.container" . | nindent 10 }}
          command: [etcdctl, auth, apply, /etc/etcd/auth/auth.json, --command-timeout=2m]
          env: {{- include "etcd.clientEnv" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 32Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            - {name: auth, mountPath: /etc/etcd/auth, readOnly: true}
            - {name: tls, mountPath: /etc/etcd/tls, readOnly: true}
      volumes:
        - name: auth
          configMap: {name: {{ $name }}}
        {{- include "etcd.clientVolume" . | nindent 8 }}
{{- end }}

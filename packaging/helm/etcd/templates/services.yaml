{{- $name := include "etcd.name" . -}}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  # Names and addresses of the members, also of those that are not ready: they need one another to become it.
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports:
    - {name: client, port: 2379}
    - {name: peer, port: 2380}
    {{- if .Values.monitoring.serviceMonitor }}
    - {name: metrics, port: 2381}
    {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-client
  labels: {app.kubernetes.io/name: {{ $name }}}
spec:
  selector: {app.kubernetes.io/name: {{ $name }}}
  ports:
    - {name: client, port: 2379}

{{- /* What the members' stores and the clients depend on. Helm refuses a change here; Argo CD stops at the immutable object. */ -}}
{{- $name := include "etcd.name" . }}
{{- $fixed := dict "tls.source" .Values.tls.source "tls.peers" (include "etcd.peers" .) "layout" (.Values.layout | default "default") }}
{{- $members := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if ($members.metadata).deletionTimestamp }}
{{- fail (printf "the StatefulSet %s is still being deleted: wait until it is gone, and try again" $name) }}
{{- end }}
{{- $before := (lookup "v1" "ConfigMap" .Release.Namespace (print $name "-fixed")).data | default dict }}
{{- /* If that ConfigMap is missing, the StatefulSet's settings stand in for it. */}}
{{- if and $members (not $before) }}
{{- $env := toJson (first $members.spec.template.spec.containers).env }}
{{- if not (contains "ETCD_STATEFULSET" $env) }}
{{- fail (printf "the StatefulSet %s belongs to another chart, and cannot be upgraded: choose another name, or follow docs/migrate/from-bitnami.md" $name) }}
{{- end }}
{{- $source := "none" }}
{{- range list (list "ETCD_CERT_FILE" "secrets") (list "https://localhost:" "certManager") (list "_CA_SECRET" "builtin") }}
{{- $source = ternary (last .) $source (contains (first .) $env) }}
{{- end }}
{{- $peers := ternary "plaintext" (ternary "unverified" "verified" (contains "PEER_AUTO_TLS" $env)) (contains "http://0.0.0.0:2380" $env) }}
{{- $before = dict "tls.source" $source "tls.peers" $peers "layout" (ternary "default" "bitnami" (eq $members.spec.serviceName $name)) }}
{{- end }}
{{- with $members }}
{{- /* If the image has a tag of the operator's own, the version of its chart counts. */}}
{{- $image := (first .spec.template.spec.containers).image }}
{{- $release := regexFind ":3[.][0-9]+[.][0-9]+_.*" $image | default (dig "metadata" "labels" "app.kubernetes.io/version" "" .) }}
{{- if or (include "etcd.isTooOld" $release) (not (hasKey .spec.template.metadata.labels "etcd-rs/cluster")) }}
{{- fail (printf "the StatefulSet %s is of a release before 1.0.2: upgrade to the chart and the image of 1.0.2 first, and wait until all pods run it; CHANGELOG.md says how" $name) }}
{{- end }}
{{- end }}
{{- range list "layout" "tls.source" "tls.peers" }}
{{- if and $before (ne (get $before .) (get $fixed .)) }}
{{- fail (printf "%s cannot change from %s: set it back, or install another release and restore a backup there; if no pod has been ready yet, uninstall and install again" . (get $before .)) }}
{{- end }}
{{- end }}
{{- $auth := lookup "v1" "ConfigMap" .Release.Namespace (print $name "-auth") }}
{{- if and $auth (not $auth.data.rootSecret) (not (include "etcd.clientAuth" .)) }}
{{- fail "root has no password yet, so nobody could log in: upgrade with auth.existingSecret first, and set tls.clientAuth=false after that" }}
{{- end }}
{{- if not (or $members (include "etcd.isBitnami" .)) }}
{{- /* A PVC gets the labels that its StatefulSet selects. Ours selects neither of these; Bitnami's older charts only the first. */}}
{{- range $claim := list (printf "data-%s-1" $name) (printf "data-%s-2" $name) }}
{{- $labels := lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim | dig "metadata" "labels" dict }}
{{- if or (hasKey $labels "app.kubernetes.io/instance") (eq (get $labels "app.kubernetes.io/component") "etcd") }}
{{- fail (printf "the PVC %s was created by Bitnami's chart: set layout=bitnami and the same number of replicas as before, as docs/migrate/from-bitnami.md says; only if this chart has served that data before, remove the labels app.kubernetes.io/instance and app.kubernetes.io/component from the PVCs" $claim) }}
{{- end }}
{{- end }}
{{- end -}}
apiVersion: v1
kind: ConfigMap
{{ include "etcd.metadata" (dict "root" $ "name" (print $name "-fixed") "annotations" (dict "argocd.argoproj.io/sync-wave" "-1")) }}
immutable: true
data: {{- toYaml $fixed | nindent 2 }}

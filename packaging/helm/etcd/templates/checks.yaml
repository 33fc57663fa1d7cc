{{- /* Refuses values that are valid one by one, but not together. */ -}}
{{- $name := include "etcd.name" . }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" $name) }}
{{- fail (printf "%s cannot begin the names of Services and Jobs: set fullnameOverride to at most 40 letters, digits and hyphens, with a letter first" $name) }}
{{- end }}
{{- if hasKey .Values.podLabels "app.kubernetes.io/name" }}
{{- fail "podLabels cannot change app.kubernetes.io/name, which selects the members: set fullnameOverride" }}
{{- end }}

{{- with .Values.tls }}
{{- if ne (eq .source "certManager") (not (empty .issuerRef)) }}
{{- fail "tls.source=certManager and tls.issuerRef need each other: set both or neither" }}
{{- end }}
{{- if ne (len (compact (values .secrets))) (ternary 3 0 (eq .source "secrets")) }}
{{- fail "tls.source=secrets and tls.secrets.server, .peer and .client need each other: set all or none" }}
{{- end }}
{{- if and .secrets.peer (has .secrets.peer (list .secrets.server .secrets.client)) }}
{{- fail "tls.secrets.peer needs a Secret and a CA of its own, or a client could act as a member" }}
{{- end }}
{{- if and (has .source (list "secrets" "none")) (or .serverNames (ne .ttl "90d")) }}
{{- fail (printf "tls.ttl and tls.serverNames have no effect with tls.source=%s: unset them" .source) }}
{{- end }}
{{- end }}

{{- with .Values.auth }}
{{- if and (not .enabled) (or .users .roles) }}
{{- fail "auth.users and auth.roles restrict nobody without authentication: set auth.enabled=true" }}
{{- end }}
{{- if and .enabled (eq $.Values.tls.source "none") }}
{{- fail "auth.enabled needs client certificates, which identify the users: choose another tls.source than none" }}
{{- end }}
{{- if or (hasKey .users "root") (hasKey .roles "root") }}
{{- fail "the user root and the role root always exist: remove them from auth.users and auth.roles" }}
{{- end }}
{{- range $user, $roles := .users }}
{{- range $roles }}
{{- if not (or (eq . "root") (hasKey $.Values.auth.roles .)) }}
{{- fail (printf "auth.users.%s has the role %s: add it to auth.roles" $user .) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- with .Values.encryption }}
{{- if and (not .secret) (or .oldKeys (ne .key "key")) }}
{{- fail "encryption.key and encryption.oldKeys name entries of a Secret: set encryption.secret" }}
{{- end }}
{{- if and .secret (not .key) (not .oldKeys) }}
{{- fail "encryption.secret is not used: set encryption.key, or encryption.oldKeys to go back to plaintext" }}
{{- end }}
{{- end }}

{{- with .Values.archive }}
{{- if and .claim .s3 }}
{{- fail "there is one archive: set archive.claim or archive.s3, not both" }}
{{- end }}
{{- if and (not (or .claim .s3)) (or .settings .secret .serviceAccountName $.Values.restore.id) }}
{{- fail "restore.id and the values below archive need an archive: set archive.claim or archive.s3" }}
{{- end }}
{{- range $variable, $_ := .settings }}
{{- if regexMatch "^ETCDCTL_(ARCHIVE|ENDPOINTS|CACERT|CERT|KEY|LISTEN_METRICS|SCRATCH_DIR)$" $variable }}
{{- fail (printf "the chart sets %s: remove it from archive.settings" $variable) }}
{{- end }}
{{- end }}
{{- end }}

{{- with .Values.restore }}
{{- if and .toRevision .toTime }}
{{- fail "set restore.toRevision or restore.toTime, not both" }}
{{- end }}
{{- if and (not .id) (or .toRevision .toTime .timeline) }}
{{- fail "without restore.id, unset restore.toTime and restore.timeline and set restore.toRevision=0, or the next restore would use them" }}
{{- end }}
{{- end }}

{{- if and .Values.monitoring.alerts (not .Values.monitoring.serviceMonitor) }}
{{- fail "monitoring.alerts needs the labels that the chart's scrape gives: set monitoring.serviceMonitor=true" }}
{{- end }}

{{- /* Refuses values that are valid one by one, but not together. */ -}}
{{- $name := include "etcd.name" . }}
{{- if not (regexMatch "^[a-z]([-a-z0-9]{0,38}[a-z0-9])?$" $name) }}
{{- fail (printf "%s is not a valid prefix for the names of Services and Jobs: set fullnameOverride to at most 40 letters, digits and hyphens, with a letter first" $name) }}
{{- end }}
{{- /* The subcharts of a parent share .Release. */}}
{{- if hasKey .Release (print "etcd/" $name) }}
{{- fail (printf "two aliases of this chart would both be named %s: set nameOverride or fullnameOverride for the new alias" $name) }}
{{- end }}
{{- $_ := set .Release (print "etcd/" $name) true }}
{{- range keys .Values.podLabels (.Values.commonLabels | default dict) }}
{{- if has . (list "app.kubernetes.io/name" "etcd-rs/cluster") }}
{{- fail (printf "podLabels and commonLabels cannot change %s, which selects the members: set fullnameOverride" .) }}
{{- end }}
{{- end }}
{{- if and (eq .Values.antiAffinity "required") (hasKey (.Values.affinity | default dict) "podAntiAffinity") }}
{{- fail "affinity.podAntiAffinity replaces antiAffinity: unset one of them" }}
{{- end }}
{{- if and (not .Values.replicas) (eq (toString (.Values.persistentVolumeClaimRetentionPolicy).whenScaled) "Delete") }}
{{- fail "replicas=0 would delete all data: set persistentVolumeClaimRetentionPolicy.whenScaled=Retain first" }}
{{- end }}
{{- with .Values.service }}
{{- if and (eq (.type | default "ClusterIP") "ClusterIP") (or .nodePorts .externalTrafficPolicy .loadBalancerClass .loadBalancerSourceRanges) }}
{{- fail "node ports and load balancers need a service.type other than ClusterIP" }}
{{- end }}
{{- end }}
{{- $clientAuth := include "etcd.clientAuth" . }}

{{- with .Values.tls }}
{{- if ne (eq .source "certManager") (not (empty .issuerRef)) }}
{{- fail "tls.source=certManager and tls.issuerRef need each other: set both or neither" }}
{{- end }}
{{- range $use, $isUsed := dict "server" true "peer" (not .peers) "client" $clientAuth }}
{{- if ne (empty (get $.Values.tls.secrets $use)) (not (and $isUsed (eq $.Values.tls.source "secrets"))) }}
{{- fail "tls.source=secrets and tls.secrets.server, .peer and .client need each other: set all or none; omit .peer if tls.peers is set, and omit .client if tls.clientAuth is false" }}
{{- end }}
{{- end }}
{{- if and .peers (has .source (list "builtin" "certManager")) }}
{{- fail (printf "with tls.source=%s the members always verify each other: unset tls.peers" .source) }}
{{- end }}
{{- if eq (toString .existingCaSecret) (print $name "-pki") }}
{{- fail (printf "%s-pki is the chart's own Secret, which an upgrade would then delete: unset tls.existingCaSecret, or name a copy" $name) }}
{{- end }}
{{- if and .existingCaSecret (ne .source "builtin") }}
{{- fail "tls.existingCaSecret needs tls.source=builtin" }}
{{- end }}
{{- if and .secrets.peer (has .secrets.peer (list .secrets.server .secrets.client)) }}
{{- fail "tls.secrets.peer needs a Secret and a CA of its own, or a client could act as a member" }}
{{- end }}
{{- if and (has .source (list "secrets" "none")) (or .serverNames (ne .ttl "90d")) }}
{{- fail (printf "tls.ttl and tls.serverNames have no effect with tls.source=%s: unset them" .source) }}
{{- end }}
{{- end }}

{{- if include "etcd.isTooOld" .Values.image.tag }}
{{- fail "image.tag names a release before 1.0.2, which this chart cannot run: unset image.tag, or use the chart of that release" }}
{{- end }}

{{- with .Values.auth }}
{{- if and (not .enabled) (or .users .roles .existingSecret) }}
{{- fail "auth.users, auth.roles and auth.existingSecret have no effect without authentication: set auth.enabled=true" }}
{{- end }}
{{- if and (not .existingSecret) (or .existingSecretPasswordKey (and .enabled (not $clientAuth))) }}
{{- fail "auth.existingSecretPasswordKey, and auth.enabled without client certificates, need root's password: set auth.existingSecret" }}
{{- end }}
{{- range $user, $_ := .passwords }}
{{- if not (hasKey $.Values.auth.users $user) }}
{{- fail (printf "auth.passwords names the user %s: add it to auth.users, or set auth.existingSecret for root" $user) }}
{{- end }}
{{- end }}
{{- if or (hasKey .users "root") (hasKey .roles "root") }}
{{- fail "the user root and the role root always exist: remove them from auth.users and auth.roles" }}
{{- end }}
{{- range $user, $roles := .users }}
{{- if not (or $clientAuth (hasKey ($.Values.auth.passwords | default dict) $user)) }}
{{- fail (printf "without client certificates, the user %s cannot log in: add it to auth.passwords" $user) }}
{{- end }}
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
{{- fail "the chart supports only one archive: set archive.claim or archive.s3, not both" }}
{{- end }}
{{- if and (not (or .claim .s3)) (or .settings .secret .serviceAccountName (and $.Values.restore.id (not $.Values.restore.existingClaim))) }}
{{- fail "restore.id and the archive.* values need an archive: set archive.claim or archive.s3" }}
{{- end }}
{{- range $variable, $_ := .settings }}
{{- if regexMatch "^ETCDCTL_(ARCHIVE|ENDPOINTS|CACERT|CERT|KEY|LISTEN_METRICS|SCRATCH_DIR)$" $variable }}
{{- fail (printf "the chart sets %s: remove it from archive.settings" $variable) }}
{{- end }}
{{- end }}
{{- end }}

{{- with .Values.restore }}
{{- if and (or .existingClaim .snapshotFilename) (or (not (and .id .existingClaim .snapshotFilename)) .toRevision .toTime .timeline) }}
{{- fail "restoring a snapshot needs restore.id, .existingClaim and .snapshotFilename, and none of .toRevision, .toTime and .timeline" }}
{{- end }}
{{- if and .toRevision .toTime }}
{{- fail "set restore.toRevision or restore.toTime, not both" }}
{{- end }}
{{- if and (not .id) (or .toRevision .toTime .timeline) }}
{{- fail "without restore.id, unset restore.toTime and restore.timeline and set restore.toRevision=0, or the next restore would use them" }}
{{- end }}
{{- end }}

{{- if and .Values.monitoring.alerts (not .Values.monitoring.serviceMonitor) }}
{{- fail "monitoring.alerts needs the labels that the chart's ServiceMonitor adds: set monitoring.serviceMonitor=true" }}
{{- end }}

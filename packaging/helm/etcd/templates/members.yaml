{{- $name := include "etcd.name" . }}
{{- $source := .Values.tls.source }}
{{- $settings := include "etcd.settings" . }}
{{- $variables := keys .Values.settings }}
{{- range $variables }}
{{- if not (has . ($.Files.Lines "settings.txt")) }}
{{- fail (printf "settings.%s is not a setting of etcd: look it up in docs/reference/configuration.md, or move it to extraEnvVars" .) }}
{{- end }}
{{- end }}
{{- range .Values.extraEnvVars }}
{{- if has .name (concat $variables (list "POD" "POD_NAMESPACE")) }}
{{- fail (printf "%s is set already: remove it from extraEnvVars" .name) }}
{{- end }}
{{- $variables = append $variables .name }}
{{- end }}
{{- range $variable := $variables }}
{{- if or (contains (printf "{name: %s," $variable) $settings) (eq $variable "ETCD_STATEFULSET_AUTH_CONFIG_MAP") }}
{{- fail (printf "the chart sets %s: remove it from settings and extraEnvVars" $variable) }}
{{- else if regexMatch "^ETCD_(INITIAL_CLUSTER|DISCOVERY|FORCE_NEW_CLUSTER|CONFIG_FILE)" $variable }}
{{- fail (printf "%s would keep the members from forming the cluster by themselves: remove it from settings and extraEnvVars" $variable) }}
{{- end }}
{{- end -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "etcd.metadata" (dict "root" $ "name" $name) }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{ include "etcd.selector" . }}
---
apiVersion: apps/v1
kind: StatefulSet
{{ include "etcd.metadata" (dict "root" $ "name" $name) }}
spec:
  serviceName: {{ include "etcd.headless" . }}
  replicas: {{ .Values.replicas }}
  # No member is ready without the others.
  podManagementPolicy: Parallel
  {{- with .Values.persistentVolumeClaimRetentionPolicy }}
  persistentVolumeClaimRetentionPolicy: {{ toJson . }}
  {{- end }}
  # This cannot change. A StatefulSet takes no pod with another name or owner.
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
  template:
    {{- include "etcd.metadata" (dict "root" $ "labels" .Values.podLabels) | nindent 4 }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: true
      # A member that is stopped serves on until the others can do without it.
      terminationGracePeriodSeconds: 300
      {{- include "etcd.pod" . | nindent 6 }}
      {{- range $key, $value := pick .Values "topologySpreadConstraints" "initContainers" }}
      {{- if $value }}
      {{ $key }}: {{- toYaml $value | nindent 8 }}
      {{- end }}
      {{- end }}
      affinity:
        {{- with .Values.affinity }}{{ toYaml . | nindent 8 }}{{ end }}
        {{- if not (hasKey (.Values.affinity | default dict) "podAntiAffinity") }}
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{ include "etcd.selector" . }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{ include "etcd.selector" . }}
          {{- end }}
        {{- end }}
      containers:
        - name: etcd
          {{- include "etcd.container" . | nindent 10 }}
          {{- if .Values.auth.enabled }}
          # An image that does not know this flag refuses it. It would ignore a variable, and serve without authentication.
          args: [--statefulset-auth-config-map={{ $name }}-auth]
          {{- end }}
          ports:
            - {name: client, containerPort: 2379}
            - {name: peer, containerPort: 2380}
            - {name: metrics, containerPort: 2381}
          env:
            {{- print $settings (include "etcd.nearQuota" .) (include "etcd.env" .Values.settings) | nindent 12 }}
            {{- with .Values.extraEnvVars }}{{ toYaml . | nindent 12 }}{{ end }}
          {{- with .Values.extraEnvVarsSecret }}
          envFrom: [{secretRef: {name: {{ quote . }}}}]
          {{- end }}
          # A member does not respond before it has its certificates, nor while it rewrites its files under another key.
          {{- range $probe, $own := dict "startupProbe" (list "/livez" 1 3600) "livenessProbe" (list "/livez" 10 6) "readinessProbe" (list "/readyz" 1 5) }}
          {{ $probe }}:
            httpGet: {path: {{ first $own }}, port: metrics}
            {{- $times := dict "periodSeconds" (index $own 1) "failureThreshold" (last $own) "timeoutSeconds" 5 }}
            {{- merge dict (get $.Values $probe | default dict) $times | toYaml | nindent 12 }}
          {{- end }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/etcd}
            {{- if ne $source "none" }}
            - {name: tls, mountPath: /etc/etcd/tls}
            {{- end }}
            {{- if .Values.encryption.secret }}
            - {name: encryption, mountPath: /etc/etcd/encryption, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
        {{- with .Values.sidecars }}{{ toYaml . | nindent 8 }}{{ end }}
      {{- if or (ne $source "none") .Values.encryption.secret .Values.extraVolumes }}
      volumes:
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
        {{- if eq $source "builtin" }}
        - name: tls
          emptyDir: {medium: Memory, sizeLimit: 4Mi}
        {{- else if ne $source "none" }}
        - name: tls
          projected:
            defaultMode: 0440
            sources:
              {{- range $use, $secret := include "etcd.secrets" . | fromYaml }}
              {{- if $secret }}
              - secret:
                  name: {{ quote $secret }}
                  items:
                    - {key: tls.crt, path: {{ $use }}.crt}
                    - {key: tls.key, path: {{ $use }}.key}
                    - {key: ca.crt, path: {{ print $use "-ca.crt" | trimPrefix "server-" }}}
              {{- end }}
              {{- end }}
        {{- end }}
        {{- if .Values.encryption.secret }}
        {{- include "etcd.encryptionVolume" . | nindent 8 }}
        {{- end }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        {{- with .Values.storage.annotations }}
        annotations: {{- toYaml . | nindent 10 }}
        {{- end }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- /* The class of a StatefulSet cannot change, so one that was created without the global class stays without. */}}
        {{- $class := (.Values.global).storageClass | default (.Values.global).defaultStorageClass }}
        {{- range lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "volumeClaimTemplates" list }}
        {{- $class = and (hasKey .spec "storageClassName") $class }}
        {{- end }}
        {{- with .Values.storage.className | default $class }}
        storageClassName: {{ trimSuffix "-" . | quote }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}

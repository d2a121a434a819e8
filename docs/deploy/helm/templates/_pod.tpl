{{/* The pod template. Takes the root context plus `component`, which is member or observer. */}}
{{- define "carillon.pod" -}}
{{- $values := deepCopy .Values }}
{{- if eq .component "observer" }}
{{- range $key, $value := omit .Values.observers "replicaCount" "autoscaling" }}
{{- $_ := set $values $key (deepCopy $value) }}
{{- end }}
{{- end }}
{{- $labels := include "carillon.selectorLabels" . | fromYaml | merge (dict "app.kubernetes.io/component" .component) }}
{{- $selector := dict "matchLabels" $labels }}
{{- range $values.topologySpreadConstraints }}
{{- $_ := set . "labelSelector" (.labelSelector | default $selector) }}
{{- end }}
{{- $affinity := $values.affinity | default dict }}
{{- $sameHost := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector }}
{{- if and .Values.oneMemberPerHost (eq .component "member") }}
{{- $rules := $affinity.podAntiAffinity | default dict }}
{{- $required := append ($rules.requiredDuringSchedulingIgnoredDuringExecution | default list) $sameHost }}
{{- $_ := set $affinity "podAntiAffinity" (set $rules "requiredDuringSchedulingIgnoredDuringExecution" $required) }}
{{- else if not (hasKey $affinity "podAntiAffinity") }}
{{- $term := dict "weight" 100 "podAffinityTerm" $sameHost }}
{{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" (list $term)) }}
{{- end -}}
metadata:
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
    app.kubernetes.io/component: {{ .component }}
    {{- with .Values.podLabels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with .Values.podAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  # Otherwise Kubernetes sets variables such as CARILLON_PORT for the Service.
  enableServiceLinks: false
  automountServiceAccountToken: {{ .Values.automountServiceAccountToken }}
  {{- with include "carillon.serviceAccountName" . }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
  securityContext:
    {{- toYaml .Values.podSecurityContext | nindent 4 }}
  affinity:
    {{- toYaml $affinity | nindent 4 }}
  {{- range $key := list "topologySpreadConstraints" "nodeSelector" "tolerations" "priorityClassName" "runtimeClassName" "dnsConfig" "imagePullSecrets" "initContainers" }}
  {{- with get $values $key }}
  {{- dict $key . | toYaml | nindent 2 }}
  {{- end }}
  {{- end }}
  containers:
    - name: carillon
      image: {{ include "carillon.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [start]
      env:
        - name: POD_NAME
          valueFrom:
            fieldRef: { fieldPath: metadata.name }
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef: { fieldPath: metadata.namespace }
        - name: POD_HOST
          valueFrom:
            fieldRef: { fieldPath: spec.nodeName }
        - name: POD_IP
          valueFrom:
            fieldRef: { fieldPath: status.podIP }
        {{- range $option, $_ := pick (.Values.config | default dict) "name" "listen" "peer-listen" "health-listen" }}
        {{- fail (printf "config.%s is set by the chart, whose Services and probes depend on it: remove it" $option) }}
        {{- end }}
        {{- $knownOptions := regexSplit `\s+` (.Files.Get "files/options.txt") -1 }}
        {{- range $option, $value := mergeOverwrite (include "carillon.options" . | fromYaml) .Values.config }}
        {{- if has $option (list "secret" "jwt-secret" "api-key") }}
        {{- fail (printf "config.%s would be stored in plain text: put it into existingSecret" $option) }}
        {{- end }}
        {{- if not (has $option $knownOptions) }}
        {{- fail (printf "config.%s is not an option: see docs/reference/configuration.md" $option) }}
        {{- end }}
        {{- if not (kindIs "invalid" $value) }}
        - name: CARILLON_{{ $option | upper | replace "-" "_" }}
          {{- /* toJson keeps a large number from being written with an exponent. */}}
          value: {{ kindIs "float64" $value | ternary (toJson $value) (join "," $value) | quote }}
        {{- end }}
        {{- end }}
        {{- with .Values.extraEnv }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.extraEnvFrom }}
      envFrom:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      ports:
        - { name: client, containerPort: 7400 }
        - { name: health, containerPort: 7402 }
        - { name: peer, containerPort: 7500 }
      # The health port also responds while a reconnect storm fills the client port.
      {{- range $probe, $path := dict "startupProbe" "/livez" "livenessProbe" "/livez" "readinessProbe" "/readyz" }}
      {{ $probe }}:
        httpGet: { path: {{ $path }}, port: health }
        {{- with get $values $probe }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
      lifecycle:
        # Gives the Service time to stop routing clients to this pod before the node stops.
        preStop:
          exec: { command: [sleep, "5"] }
      resources:
        {{- toYaml $values.resources | nindent 8 }}
      securityContext:
        {{- toYaml .Values.securityContext | nindent 8 }}
      volumeMounts:
        - { name: secrets, mountPath: /etc/carillon, readOnly: true }
        {{- if .Values.tls.enabled }}
        - { name: tls, mountPath: /etc/carillon-tls, readOnly: true }
        {{- end }}
        {{- if and (eq .component "member") (include "carillon.hasState" .) }}
        - { name: state, mountPath: /var/lib/carillon }
        {{- end }}
        {{- with .Values.extraVolumeMounts }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    {{- with .Values.extraContainers }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  volumes:
    - name: secrets
      secret: { secretName: {{ .Values.existingSecret | quote }}, defaultMode: 288 } # 0440
    {{- if .Values.tls.enabled }}
    - name: tls
      secret: { secretName: {{ .Values.tls.existingSecret | quote }}, defaultMode: 288 }
    {{- end }}
    {{- with .Values.extraVolumes }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

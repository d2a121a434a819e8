{{/* The pod template. Takes the root context plus `component`, which is member or observer. */}}
{{- define "carillon.pod" -}}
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
  automountServiceAccountToken: false
  terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
  securityContext:
    {{- toYaml .Values.podSecurityContext | nindent 4 }}
  {{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "affinity" }}
  {{- with $value }}
  {{ $key }}:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- end }}
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: kubernetes.io/hostname
      whenUnsatisfiable: ScheduleAnyway
      labelSelector:
        matchLabels:
          {{- include "carillon.selectorLabels" . | nindent 10 }}
          app.kubernetes.io/component: {{ .component }}
  containers:
    - name: carillon
      image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: [start]
      env:
        - name: POD_NAME
          valueFrom:
            fieldRef: { fieldPath: metadata.name }
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef: { fieldPath: metadata.namespace }
        - name: POD_IP
          valueFrom:
            fieldRef: { fieldPath: status.podIP }
        {{- range $option, $_ := pick (.Values.config | default dict) "name" "listen" "peer-listen" }}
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
      ports:
        - { name: client, containerPort: 7400 }
        - { name: peer, containerPort: 7500 }
      startupProbe:
        httpGet: { path: /livez, port: client, scheme: {{ include "carillon.scheme" . | upper }} }
        periodSeconds: 1
        failureThreshold: 60
      # These two probes use the admin port, which also responds while a reconnect storm fills the client port.
      livenessProbe:
        exec: { command: [carillon, health, --live, --timeout, "5"] }
        periodSeconds: 10
        timeoutSeconds: 8
      readinessProbe:
        exec: { command: [carillon, health, --timeout, "3"] }
        periodSeconds: 3
        timeoutSeconds: 5
        failureThreshold: 2
      lifecycle:
        # Gives the Service time to stop routing clients to this pod before the node stops.
        preStop:
          exec: { command: [sleep, "5"] }
      resources:
        {{- toYaml .Values.resources | nindent 8 }}
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: { drop: [ALL] }
      volumeMounts:
        - { name: secrets, mountPath: /etc/carillon, readOnly: true }
        {{- if .Values.tls.enabled }}
        - { name: tls, mountPath: /etc/carillon-tls, readOnly: true }
        {{- end }}
        {{- if and (eq .component "member") (include "carillon.hasState" .) }}
        - { name: state, mountPath: /var/lib/carillon }
        {{- end }}
  volumes:
    - name: secrets
      secret: { secretName: {{ .Values.existingSecret | quote }}, defaultMode: 288 } # 0440
    {{- if .Values.tls.enabled }}
    - name: tls
      secret: { secretName: {{ .Values.tls.existingSecret | quote }}, defaultMode: 288 }
    {{- end }}
{{- end }}

{{- $name := include "carillon.fullname" . -}}
# `helm test` publishes a message at one member, reads it at the others, and then runs `carillon doctor`.
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  labels:
    {{- /* With the name of the nodes, the Service and the NetworkPolicy would take this pod for one of them. */}}
    {{- set (include "carillon.labels" . | fromYaml) "app.kubernetes.io/name" (printf "%s-test" (include "carillon.name" .)) | toYaml | nindent 4 }}
  annotations:
    helm.sh/hook: test
    # The pod stays until the next test, so that its log can be read.
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  enableServiceLinks: false
  automountServiceAccountToken: false
  securityContext:
    {{- toYaml .Values.podSecurityContext | nindent 4 }}
  {{- range $key := list "nodeSelector" "tolerations" "imagePullSecrets" }}
  {{- with get $.Values $key }}
  {{- dict $key . | toYaml | nindent 2 }}
  {{- end }}
  {{- end }}
  containers:
    - name: test
      image: {{ include "carillon.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      command: [node, --input-type=module, --eval, {{ .Files.Get "files/test.mjs" | quote }}]
      env:
        - name: REPLICAS
          value: {{ .Values.replicaCount | quote }}
        - name: CARILLON_SERVER
          value: {{ include "carillon.scheme" . }}://{{ $name }}:{{ .Values.service.port }}
        - name: CARILLON_TOKEN
          valueFrom:
            secretKeyRef: { name: {{ .Values.existingSecret | quote }}, key: admin-key, optional: true }
        {{- if .Values.tls.enabled }}
        - name: NODE_EXTRA_CA_CERTS
          value: /etc/carillon-tls/ca.crt
        {{- end }}
      resources:
        requests: { cpu: 100m, memory: 128Mi }
        limits: { memory: 256Mi }
      securityContext:
        {{- toYaml .Values.securityContext | nindent 8 }}
      {{- if .Values.tls.enabled }}
      volumeMounts:
        - { name: tls, mountPath: /etc/carillon-tls, readOnly: true }
  volumes:
    - name: tls
      secret:
        secretName: {{ .Values.tls.existingSecret | quote }}
        items: [{ key: ca.crt, path: ca.crt }]
      {{- end }}

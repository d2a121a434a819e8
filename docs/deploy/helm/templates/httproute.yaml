{{- if .Values.httpRoute.enabled }}
{{- if not (and .Values.httpRoute.parentRefs .Values.httpRoute.hostnames) }}
{{- fail "set httpRoute.parentRefs and httpRoute.hostnames" }}
{{- end }}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ include "carillon.fullname" . }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
spec:
  {{- pick .Values.httpRoute "parentRefs" "hostnames" | toYaml | nindent 2 }}
  rules:
    - backendRefs:
        - { name: {{ include "carillon.fullname" . }}, port: 7400 }
      # A streaming connection stays open for days.
      timeouts: { request: 0s }
{{- end }}

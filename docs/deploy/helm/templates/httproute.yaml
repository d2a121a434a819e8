{{- if .Values.httpRoute.enabled }}
{{- if not (and .Values.httpRoute.parentRefs .Values.httpRoute.hostnames) }}
{{- fail "set httpRoute.parentRefs and httpRoute.hostnames" }}
{{- end }}
{{- include "carillon.requireTrustedProxy" . }}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ include "carillon.fullname" . }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
spec:
  # The defaults of the API server are spelled out, because Argo CD would report them as a difference.
  parentRefs:
    {{- range .Values.httpRoute.parentRefs }}
    - {{ mergeOverwrite (dict "group" "gateway.networking.k8s.io" "kind" "Gateway") . | toJson }}
    {{- end }}
  hostnames: {{ toJson .Values.httpRoute.hostnames }}
  rules:
    - matches:
        - path: { type: PathPrefix, value: / }
      backendRefs:
        - { group: "", kind: Service, name: {{ include "carillon.fullname" . }}, port: {{ .Values.service.port }}, weight: 1 }
      # A streaming connection stays open for days.
      timeouts: { request: 0s }
{{- end }}

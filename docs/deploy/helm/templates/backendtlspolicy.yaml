{{- if and .Values.httpRoute.enabled .Values.tls.enabled }}
{{- $name := include "carillon.fullname" . }}
{{- /* Gateways need to support only one Service in a policy. */}}
{{- range $service := list $name (printf "%s-status" $name) }}
---
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata:
  name: {{ $service }}
  labels:
    {{- include "carillon.labels" $ | nindent 4 }}
spec:
  targetRefs:
    - { group: "", kind: Service, name: {{ $service }} }
  validation:
    hostname: {{ $name }}
    caCertificateRefs:
      - { group: "", kind: ConfigMap, name: {{ $.Values.httpRoute.caConfigMap | quote }} }
{{- end }}
{{- end }}

{{- if and .Values.httpRoute.enabled .Values.tls.enabled }}
apiVersion: gateway.networking.k8s.io/v1
kind: BackendTLSPolicy
metadata:
  name: {{ include "carillon.fullname" . }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
spec:
  targetRefs:
    - { group: "", kind: Service, name: {{ include "carillon.fullname" . }} }
  validation:
    hostname: {{ include "carillon.fullname" . }}
    caCertificateRefs:
      - { group: "", kind: ConfigMap, name: {{ .Values.httpRoute.caConfigMap | quote }} }
{{- end }}

{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "carillon.fullname" . }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "carillon.selectorLabels" . | nindent 6 }}
  endpoints:
    - port: {{ include "carillon.scheme" . }}
      scheme: {{ include "carillon.scheme" . }}
      interval: {{ .Values.serviceMonitor.interval }}
      authorization:
        credentials: { name: {{ .Values.existingSecret | quote }}, key: admin-key }
      # A member keeps its pod's name across restarts, but not its address.
      relabelings:
        - { action: replace, sourceLabels: [__meta_kubernetes_pod_name], targetLabel: instance }
      {{- if .Values.tls.enabled }}
      tlsConfig:
        serverName: {{ include "carillon.fullname" . }}
        ca:
          secret: { name: {{ .Values.tls.existingSecret | quote }}, key: ca.crt }
      {{- end }}
{{- end }}

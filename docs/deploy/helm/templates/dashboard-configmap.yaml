{{- if .Values.grafanaDashboard.enabled }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "carillon.fullname" . }}-dashboard
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
    {{- with .Values.grafanaDashboard.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
data:
  carillon.json: |
    {{- .Files.Get "files/grafana.json" | nindent 4 }}
{{- end }}

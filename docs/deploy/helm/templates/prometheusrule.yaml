{{- if .Values.prometheusRule.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "carillon.fullname" . }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  {{- /* Limit the rules to this release, so that two releases do not alert for each other. */}}
  {{- $scope := printf "namespace=%q, service=%q" .Release.Namespace (include "carillon.fullname" .) }}
  {{- $rules := .Files.Get "files/alerts.yml" | replace `job!=""` $scope }}
  {{- $rules | replace "docs/operations/troubleshooting.md" .Values.prometheusRule.runbookUrl | fromYaml | toYaml | nindent 2 }}
{{- end }}

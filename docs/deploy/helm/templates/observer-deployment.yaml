{{- if or .Values.observers.replicaCount .Values.observers.autoscaling.enabled }}
{{- if .Values.jetstream.servers }}
{{- fail "JetStream has no observers: raise replicaCount instead" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "carillon.fullname" . }}-observer
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
  {{- with .Values.workloadAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if not .Values.observers.autoscaling.enabled }}
  replicas: {{ .Values.observers.replicaCount }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "carillon.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: observer
  template:
    {{- include "carillon.pod" (merge (dict "component" "observer") .) | nindent 4 }}
{{- end }}

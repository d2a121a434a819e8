{{- if .Values.observers.replicaCount }}
{{- if .Values.jetstream.servers }}
{{- fail "JetStream has no observers: raise replicaCount instead" }}
{{- end }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "carillon.fullname" . }}-observer
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.observers.replicaCount }}
  selector:
    matchLabels:
      {{- include "carillon.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: observer
  template:
    {{- include "carillon.pod" (merge (dict "component" "observer") .) | nindent 4 }}
{{- end }}

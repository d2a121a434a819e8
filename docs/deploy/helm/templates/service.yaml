# The Service for clients, which routes only to nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "carillon.fullname" . }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- omit .Values.service "annotations" "port" "nodePort" | toYaml | nindent 2 }}
  selector:
    {{- include "carillon.selectorLabels" . | nindent 4 }}
  ports:
    - name: {{ include "carillon.scheme" . }}
      port: {{ .Values.service.port }}
      targetPort: client
      {{- with .Values.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}

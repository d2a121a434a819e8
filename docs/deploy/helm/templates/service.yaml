{{- $annotations := dict }}
{{- if include "carillon.ingressController" . | contains "traefik" }}
{{- $transport := printf "%s-%s@kubernetescrd" .Release.Namespace (include "carillon.fullname" .) }}
{{- $annotations = dict "traefik.ingress.kubernetes.io/service.serverstransport" $transport }}
{{- end -}}
# The Service for clients, which routes only to nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "carillon.fullname" . }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
  {{- with mergeOverwrite $annotations .Values.service.annotations }}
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

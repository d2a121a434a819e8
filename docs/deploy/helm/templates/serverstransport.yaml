{{- if include "carillon.ingressController" . | contains "traefik" }}
# How Traefik connects to the nodes. The Service for clients refers to this object.
apiVersion: traefik.io/v1alpha1
kind: ServersTransport
metadata:
  name: {{ include "carillon.fullname" . }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
spec:
  {{- if .Values.tls.enabled }}
  # Traefik connects to the addresses of the pods, which the certificate does not name.
  serverName: {{ include "carillon.fullname" . }}
  rootCAs:
    - secret: {{ .Values.tls.existingSecret | quote }}
  {{- end }}
  # The default of 2 would make Traefik open a new connection for almost every long poll.
  maxIdleConnsPerHost: 200
  forwardingTimeouts:
    dialTimeout: 1s
    # A node closes idle connections after 65 s. Traefik must close them first.
    idleConnTimeout: 60s
{{- end }}

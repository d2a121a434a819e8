{{/* A long poll may wait for 300 seconds, and SSE must not be buffered. The nodes limit the size of requests. */}}
{{- define "carillon.ingressAnnotations" -}}
nginx.ingress.kubernetes.io/backend-protocol: {{ include "carillon.scheme" . | upper }}
nginx.ingress.kubernetes.io/proxy-connect-timeout: "1"
nginx.ingress.kubernetes.io/proxy-read-timeout: "330"
nginx.ingress.kubernetes.io/proxy-send-timeout: "330"
nginx.ingress.kubernetes.io/proxy-buffering: "off"
nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
nginx.ingress.kubernetes.io/proxy-body-size: "0"
{{/* When no pod is ready, as after a lost quorum, any member tells the doctor and the status page why. */ -}}
nginx.ingress.kubernetes.io/default-backend: {{ include "carillon.fullname" . }}-peers
{{- end }}
{{- if .Values.ingress.enabled }}
{{- $host := required "set ingress.host, such as push.example.org" .Values.ingress.host }}
{{- include "carillon.requireTrustedProxy" . }}
{{- $isNginx := include "carillon.ingressController" . | contains "nginx" }}
{{- $annotations := $isNginx | ternary (include "carillon.ingressAnnotations" . | fromYaml) dict }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: {{ include "carillon.fullname" . }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
  {{- with mergeOverwrite $annotations .Values.ingress.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- with .Values.ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  {{- with .Values.ingress.tlsSecret }}
  tls:
    - hosts: [{{ $host | quote }}]
      secretName: {{ . | quote }}
  {{- end }}
  rules:
    - host: {{ $host | quote }}
      http:
        paths:
          - path: /
            pathType: Prefix
            backend:
              service:
                name: {{ include "carillon.fullname" . }}
                port: { number: {{ .Values.service.port }} }
{{- end }}

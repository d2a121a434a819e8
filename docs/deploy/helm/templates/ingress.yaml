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
{{/* F5's controller has the class "nginx" too. Each controller ignores the annotations of the other. */ -}}
nginx.org/websocket-services: {{ include "carillon.fullname" . }}
{{- if .Values.tls.enabled }}
nginx.org/ssl-services: {{ include "carillon.fullname" . }}
{{- end }}
nginx.org/proxy-connect-timeout: 1s
nginx.org/proxy-read-timeout: 330s
nginx.org/proxy-send-timeout: 330s
nginx.org/proxy-buffering: "false"
nginx.org/client-max-body-size: "0"
{{- end }}
{{- if .Values.ingress.enabled }}
{{- $host := required "set ingress.host, such as push.example.org" .Values.ingress.host }}
{{- include "carillon.requireTrustedProxy" . }}
{{- /* An AWS load balancer has its certificate elsewhere, and opens only the ports that this annotation lists. */}}
{{- $albPorts := get .Values.ingress.annotations "alb.ingress.kubernetes.io/listen-ports" }}
{{- $listensOnlyForTls := and (contains "\"HTTPS\"" $albPorts) (not (contains "\"HTTP\"" $albPorts)) }}
{{- if not (or .Values.ingress.tlsSecret $listensOnlyForTls .Values.ingress.insecure) }}
{{- fail "the Ingress would accept tokens over plain HTTP: set ingress.tlsSecret to the Secret with the certificate of the host. If TLS is set up elsewhere, such as in a load balancer in front of the controller, set ingress.insecure to true" }}
{{- end }}
{{- $isNginx := include "carillon.ingressController" . | contains "nginx" }}
{{- $annotations := $isNginx | ternary (include "carillon.ingressAnnotations" . | fromYaml) dict }}
{{- /* Without this annotation, Traefik also serves the host on its entry points without TLS. */}}
{{- if and (include "carillon.ingressController" . | contains "traefik") (not .Values.ingress.insecure) }}
{{- $annotations = dict "traefik.ingress.kubernetes.io/router.tls" "true" }}
{{- end }}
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

{{- if .Values.httpRoute.enabled }}
{{- if not (and .Values.httpRoute.parentRefs .Values.httpRoute.hostnames) }}
{{- fail "set httpRoute.parentRefs and httpRoute.hostnames" }}
{{- end }}
{{- include "carillon.requireTrustedProxy" . }}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: {{ include "carillon.fullname" . }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
spec:
  # The defaults of the API server are spelled out, because Argo CD would report them as a difference.
  parentRefs:
    {{- range .Values.httpRoute.parentRefs }}
    - {{ mergeOverwrite (dict "group" "gateway.networking.k8s.io" "kind" "Gateway") . | toJson }}
    {{- end }}
  hostnames: {{ toJson .Values.httpRoute.hostnames }}
  rules:
    - matches:
        - path: { type: PathPrefix, value: / }
      backendRefs:
        - { group: "", kind: Service, name: {{ include "carillon.fullname" . }}, port: {{ .Values.service.port }}, weight: 1 }
      # A streaming connection stays open for days.
      timeouts: { request: 0s }
    # When no pod is ready, as after a lost quorum, any member tells the doctor and the status page why.
    - matches:
        - path: { type: Exact, value: /cluster }
        - path: { type: Exact, value: /cluster/nodes }
      backendRefs:
        - { group: "", kind: Service, name: {{ include "carillon.fullname" . }}-status, port: 7400, weight: 1 }
---
# Routes to all members, including unready ones. It is not headless, because some Gateways need a cluster IP.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "carillon.fullname" . }}-status
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- include "carillon.memberLabels" . | nindent 4 }}
  ports:
    - { name: status, port: 7400, targetPort: client, appProtocol: {{ include "carillon.scheme" . }} }
{{- end }}

{{- if .Values.networkPolicy.enabled }}
# Only the nodes may reach the peer port. This requires a network plugin that supports network policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "carillon.fullname" . }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "carillon.selectorLabels" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # 15008 is the tunnel of Istio's ambient mode. Without that mesh, nothing listens there.
    - ports: [{ port: client }, { port: health }, { port: 15008 }]
    - ports: [{ port: peer }]
      from:
        - podSelector:
            matchLabels:
              {{- include "carillon.selectorLabels" . | nindent 14 }}
    {{- with .Values.networkPolicy.extraIngress }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end }}

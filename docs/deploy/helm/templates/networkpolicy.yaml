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
    - ports: [{ port: client }]
    - ports: [{ port: peer }]
      from:
        - podSelector:
            matchLabels:
              {{- include "carillon.selectorLabels" . | nindent 14 }}
{{- end }}

{{- if .Values.podDisruptionBudget.enabled }}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "carillon.fullname" . }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  # unhealthyPodEvictionPolicy must keep its default. A member without a quorum is not ready, but may hold the only
  # replica of the messages.
  selector:
    matchLabels:
      {{- include "carillon.memberLabels" . | nindent 6 }}
{{- end }}

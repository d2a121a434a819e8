apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "carillon.fullname" . }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
spec:
  serviceName: {{ include "carillon.fullname" . }}-peers
  replicas: {{ .Values.replicaCount }}
  # Start all pods together, because a single pod lacks a quorum and would never become ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "carillon.memberLabels" . | nindent 6 }}
  template:
    {{- include "carillon.pod" (merge (dict "component" "member") .) | nindent 4 }}
  {{- if include "carillon.hasState" . }}
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
  {{- end }}

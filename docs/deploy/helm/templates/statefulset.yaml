{{- if not .Values.config }}
{{- fail "an empty config removes the chart's defaults, including authentication: delete the key, or write config: {}" }}
{{- end }}
{{- if not .Values.jetstream.servers }}
{{- if eq (int .Values.replicaCount) 2 }}
{{- fail "replicaCount 2 loses the quorum whenever one pod restarts: use 3 or more, or 1 for development" }}
{{- end }}
{{- $majority := div .Values.replicaCount 2 | add1 }}
{{- if and (hasKey .Values.config "quorum") (lt (int .Values.config.quorum) $majority) }}
{{- fail (printf "config.quorum is below the majority of %d, so empty pods could found a second cluster: remove it" $majority) }}
{{- end }}
{{- if gt (int .Values.config.quorum) (int .Values.replicaCount) }}
{{- fail "config.quorum is above replicaCount, so no pod would become ready: remove it" }}
{{- end }}
{{- end }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ include "carillon.fullname" . }}
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
  {{- with .Values.workloadAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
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
    # The API server adds apiVersion, kind and volumeMode, and Argo CD would report that as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        volumeMode: Filesystem
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . | quote }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
  {{- end }}

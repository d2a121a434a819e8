{{- if not .Values.jetstream.servers }}
# A fixed address at which a new node finds a member, even while DNS still lists only replaced pods.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "carillon.fullname" . }}-seed
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- include "carillon.memberLabels" . | nindent 4 }}
  ports:
    - { name: peer, port: 7500, targetPort: peer, appProtocol: tcp }
{{- end }}

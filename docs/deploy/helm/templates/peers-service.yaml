# Lists all members in DNS, including unready ones, because a node becomes ready only after it has found its peers.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "carillon.fullname" . }}-peers
  labels:
    {{- include "carillon.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "carillon.memberLabels" . | nindent 4 }}
  ports:
    # ingress-nginx uses the first port when no pod is ready.
    - { name: client, port: 7400, targetPort: client, appProtocol: {{ include "carillon.scheme" . }} }
    # A service mesh must pass peer connections on as they are, to the pod that a node has dialed.
    - { name: peer, port: 7500, targetPort: peer, appProtocol: tcp }

# Three nodes on Kubernetes, generated from the Helm chart. Build the image and create the two Secrets as in
# docs/operations/kubernetes.md, set the image below, and run: kubectl apply -f kubernetes.yaml
---
# Only the nodes may reach the peer port. This requires a network plugin that supports network policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: carillon
  labels:
    app.kubernetes.io/name: carillon
    app.kubernetes.io/instance: "carillon"
    app.kubernetes.io/version: "1.0.0"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: carillon
      app.kubernetes.io/instance: "carillon"
  policyTypes: [Ingress]
  ingress:
    # 15008 is the tunnel of Istio's ambient mode. Without that mesh, nothing listens there.
    - ports: [{ port: client }, { port: health }, { port: 15008 }]
    - ports: [{ port: peer }]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: carillon
              app.kubernetes.io/instance: "carillon"
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: carillon
  labels:
    app.kubernetes.io/name: carillon
    app.kubernetes.io/instance: "carillon"
    app.kubernetes.io/version: "1.0.0"
spec:
  maxUnavailable: 1
  # unhealthyPodEvictionPolicy must keep its default. A member without a quorum is not ready, but may hold the only
  # replica of the messages.
  selector:
    matchLabels:
      app.kubernetes.io/name: carillon
      app.kubernetes.io/instance: "carillon"
      app.kubernetes.io/component: member
---
# Lists all members in DNS, including unready ones, because a node becomes ready only after it has found its peers.
apiVersion: v1
kind: Service
metadata:
  name: carillon-peers
  labels:
    app.kubernetes.io/name: carillon
    app.kubernetes.io/instance: "carillon"
    app.kubernetes.io/version: "1.0.0"
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: carillon
    app.kubernetes.io/instance: "carillon"
    app.kubernetes.io/component: member
  ports:
    # ingress-nginx uses the first port when no pod is ready.
    - { name: client, port: 7400, targetPort: client, appProtocol: https }
    # A service mesh must pass peer connections on as they are, to the pod that a node has dialed.
    - { name: peer, port: 7500, targetPort: peer, appProtocol: tcp }
---
# A fixed address at which a new node finds a member, even while DNS still lists only replaced pods.
apiVersion: v1
kind: Service
metadata:
  name: carillon-seed
  labels:
    app.kubernetes.io/name: carillon
    app.kubernetes.io/instance: "carillon"
    app.kubernetes.io/version: "1.0.0"
spec:
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: carillon
    app.kubernetes.io/instance: "carillon"
    app.kubernetes.io/component: member
  ports:
    - { name: peer, port: 7500, targetPort: peer, appProtocol: tcp }
---
# The Service for clients, which routes only to nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: carillon
  labels:
    app.kubernetes.io/name: carillon
    app.kubernetes.io/instance: "carillon"
    app.kubernetes.io/version: "1.0.0"
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: carillon
    app.kubernetes.io/instance: "carillon"
  ports:
    - name: https
      port: 7400
      targetPort: client
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: carillon
  labels:
    app.kubernetes.io/name: carillon
    app.kubernetes.io/instance: "carillon"
    app.kubernetes.io/version: "1.0.0"
spec:
  serviceName: carillon-peers
  replicas: 3
  # Start all pods together, because a single pod lacks a quorum and would never become ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: carillon
      app.kubernetes.io/instance: "carillon"
      app.kubernetes.io/component: member
  template:
    metadata:
      labels:
        app.kubernetes.io/name: carillon
        app.kubernetes.io/instance: "carillon"
        app.kubernetes.io/version: "1.0.0"
        app.kubernetes.io/component: member
    spec:
      # Otherwise Kubernetes sets variables such as CARILLON_PORT for the Service.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 150
      securityContext:
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 1000
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - podAffinityTerm:
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: member
                  app.kubernetes.io/instance: carillon
                  app.kubernetes.io/name: carillon
              topologyKey: kubernetes.io/hostname
            weight: 100
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: member
            app.kubernetes.io/instance: carillon
            app.kubernetes.io/name: carillon
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      containers:
        - name: carillon
          image: "registry.example.org/carillon:1.0.0"
          imagePullPolicy: IfNotPresent
          args: [start]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: { fieldPath: metadata.namespace }
            - name: POD_HOST
              valueFrom:
                fieldRef: { fieldPath: spec.nodeName }
            - name: POD_IP
              valueFrom:
                fieldRef: { fieldPath: status.podIP }
            - name: CARILLON_ADMIN_LISTEN
              value: "127.0.0.1:7401"
            - name: CARILLON_ADVERTISE
              value: "$(POD_IP):7500"
            - name: CARILLON_API_KEY_FILE
              value: "/etc/carillon/api-keys"
            - name: CARILLON_AUTH
              value: "jwt"
            - name: CARILLON_CLUSTER
              value: "carillon.$(POD_NAMESPACE)"
            - name: CARILLON_HEALTH_LISTEN
              value: "0.0.0.0:7402"
            - name: CARILLON_JOIN
              value: "carillon-peers:7500,carillon-seed:7500"
            - name: CARILLON_JWT_SECRET_FILE
              value: "/etc/carillon/jwt-secret"
            - name: CARILLON_LISTEN
              value: "0.0.0.0:7400"
            - name: CARILLON_MACHINE
              value: "$(POD_HOST)"
            - name: CARILLON_NAME
              value: "$(POD_NAME)"
            - name: CARILLON_PEER_CA
              value: "/etc/carillon-tls/ca.crt"
            - name: CARILLON_PEER_LISTEN
              value: "0.0.0.0:7500"
            - name: CARILLON_PUBLISH_RATE
              value: "50"
            - name: CARILLON_QUORUM
              value: "2"
            - name: CARILLON_SECRET_FILE
              value: "/etc/carillon/peer-secret"
            - name: CARILLON_STATE_FILE
              value: "/var/lib/carillon/state"
            - name: CARILLON_TLS_CERT
              value: "/etc/carillon-tls/tls.crt"
            - name: CARILLON_TLS_KEY
              value: "/etc/carillon-tls/tls.key"
            - name: CARILLON_URL
              value: "https://$(POD_IP):7400"
          ports:
            - { name: client, containerPort: 7400 }
            - { name: health, containerPort: 7402 }
            - { name: peer, containerPort: 7500 }
          # The health port also responds while a reconnect storm fills the client port.
          livenessProbe:
            httpGet: { path: /livez, port: health }
            failureThreshold: 3
            periodSeconds: 10
            terminationGracePeriodSeconds: 20
            timeoutSeconds: 40
          readinessProbe:
            httpGet: { path: /readyz, port: health }
            failureThreshold: 2
            periodSeconds: 3
            timeoutSeconds: 3
          startupProbe:
            httpGet: { path: /livez, port: health }
            failureThreshold: 300
            periodSeconds: 1
            timeoutSeconds: 10
          lifecycle:
            # Gives the Service time to stop routing clients to this pod before the node stops.
            preStop:
              exec: { command: [sleep, "5"] }
          resources:
            limits:
              memory: 3Gi
            requests:
              cpu: 250m
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
          volumeMounts:
            - { name: secrets, mountPath: /etc/carillon, readOnly: true }
            - { name: tls, mountPath: /etc/carillon-tls, readOnly: true }
            - { name: state, mountPath: /var/lib/carillon }
      volumes:
        - name: secrets
          secret: { secretName: "carillon", defaultMode: 288 } # 0440
        - name: tls
          secret: { secretName: "carillon-tls", defaultMode: 288 }
  volumeClaimTemplates:
    # The API server adds apiVersion, kind and volumeMode, and Argo CD would report that as a difference.
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        volumeMode: Filesystem
        resources:
          requests:
            storage: 2Gi

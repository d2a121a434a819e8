# Three nodes on Kubernetes. Build the image (see Dockerfile), push it to your registry, and set its name below. Then:
#
#   kubectl create secret generic carillon \
#     --from-literal=peer-secret="$(openssl rand -base64 32)" --from-literal=jwt-secret="$(openssl rand -base64 48)" \
#     --from-literal=api-keys="$(printf '%s name=backend publish=* subscribe=* patterns\n%s name=prometheus admin\n' $(openssl rand -hex 16) $(openssl rand -hex 16))"
#   kubectl apply -f kubernetes.yaml
#   kubectl rollout status statefulset/carillon
#
# Backends in the cluster use http://carillon:7400 with the first key in api-keys. Prometheus uses the second key to
# scrape /metrics on each pod's http port (see docs/operations/monitoring.md). To print the keys:
#
#   kubectl get secret carillon -o jsonpath='{.data.api-keys}' | base64 -d
#
# For browsers, use an Ingress or a Gateway with TLS that routes /push on your site to the service and strips that
# prefix. Turn off its buffering, and set its timeouts to more than 300 seconds. Web apps then use servers: ['/push'].
# If the nodes get their own host name instead, set your web app's origin in CARILLON_CORS_ORIGIN below.

# The service for clients, which routes only to nodes that are ready.
apiVersion: v1
kind: Service
metadata:
  name: carillon
  labels: { app: carillon }
spec:
  selector: { app: carillon }
  ports:
    - { name: http, port: 7400, targetPort: http }
---
# The headless service through which nodes discover each other. It must include nodes that are not ready, because a node
# becomes ready only after it has found its peers.
apiVersion: v1
kind: Service
metadata:
  name: carillon-peers
  labels: { app: carillon }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: carillon }
  ports:
    - { name: peer, port: 7500, targetPort: peer }
---
# Only Carillon's own pods may reach the peer port. This requires a network plugin that supports network policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: carillon
spec:
  podSelector:
    matchLabels: { app: carillon }
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: http }]
    - ports: [{ port: peer }]
      from:
        - podSelector:
            matchLabels: { app: carillon }
---
# Draining Kubernetes nodes evicts only one Carillon pod at a time.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: carillon
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { app: carillon }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: carillon
  labels: { app: carillon }
spec:
  serviceName: carillon-peers
  replicas: 3
  # Start all pods together, because a single pod lacks a quorum and would never become ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: carillon }
  template:
    metadata:
      labels: { app: carillon }
    spec:
      # Without this, Kubernetes sets variables such as CARILLON_PORT for the service.
      enableServiceLinks: false
      automountServiceAccountToken: false
      # Longer than the preStop sleep below plus --drain-timeout.
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { app: carillon }
      containers:
        - name: carillon
          image: registry.example.org/carillon:1.0.0-rc.1
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: { fieldPath: metadata.name }
            - { name: CARILLON_NAME, value: $(POD_NAME) }
            - { name: CARILLON_LISTEN, value: 0.0.0.0:7400 }
            - { name: CARILLON_ADMIN_LISTEN, value: 127.0.0.1:7401 }
            - { name: CARILLON_URL, value: http://$(POD_NAME).carillon-peers:7400 }
            - { name: CARILLON_PEER_LISTEN, value: 0.0.0.0:7500 }
            - { name: CARILLON_ADVERTISE, value: $(POD_NAME).carillon-peers:7500 }
            - { name: CARILLON_JOIN, value: carillon-peers:7500 }
            - { name: CARILLON_QUORUM, value: '2' }
            - { name: CARILLON_SECRET_FILE, value: /etc/carillon/peer-secret }
            - { name: CARILLON_AUTH, value: jwt }
            - { name: CARILLON_JWT_SECRET_FILE, value: /etc/carillon/jwt-secret }
            - { name: CARILLON_API_KEY_FILE, value: /etc/carillon/api-keys }
            # Allows web apps on localhost, through kubectl port-forward. Add your site if it has another origin.
            - { name: CARILLON_CORS_ORIGIN, value: "http://localhost:*" }
            # The Ingress has a private address. The nodes read each client's address from X-Forwarded-For.
            - { name: CARILLON_TRUST_PROXY, value: "10.0.0.0/8,172.16.0.0/12,192.168.0.0/16" }
          ports:
            - { name: http, containerPort: 7400 }
            - { name: peer, containerPort: 7500 }
          startupProbe:
            httpGet: { path: /livez, port: http }
            periodSeconds: 1
            failureThreshold: 60
          # These two probes use the admin port, which also responds while a reconnect storm fills the client port.
          livenessProbe:
            exec: { command: [carillon, health, --live, --timeout, "5"] }
            periodSeconds: 10
            timeoutSeconds: 8
          readinessProbe:
            exec: { command: [carillon, health, --timeout, "3"] }
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 2
          lifecycle:
            # Gives the service time to stop routing clients to this pod before the node stops.
            preStop:
              exec: { command: [sleep, "5"] }
          resources:
            requests: { cpu: 250m, memory: 512Mi }
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: secrets, mountPath: /etc/carillon, readOnly: true }
      volumes:
        - name: secrets
          secret: { secretName: carillon, defaultMode: 288 } # 0440

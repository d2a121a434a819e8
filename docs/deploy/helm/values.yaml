# The values of the Carillon chart. docs/operations/kubernetes.md is the guide.

image:
  # repository is required, because there is no public image. Example: registry.example.org/carillon
  repository: ""
  # tag defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# fullnameOverride replaces the name of the Service, which is also the prefix of all other names.
fullnameOverride: ""

# replicaCount is the number of cluster members. The quorum is a majority of them, so 2 is rejected
# unless you use JetStream.
replicaCount: 3

# existingSecret names a Secret with the keys peer-secret, jwt-secret and api-keys. It is mounted at /etc/carillon.
existingSecret: carillon

tls:
  # enabled encrypts client and peer traffic. Turn it off only if your network or service mesh does that.
  enabled: true
  # existingSecret names a Secret with the keys tls.crt, tls.key and ca.crt.
  existingSecret: carillon-tls

# config holds options of docs/reference/configuration.md, without the leading dashes. null removes a default.
config:
  auth: jwt
  jwt-secret-file: /etc/carillon/jwt-secret
  api-key-file: /etc/carillon/api-keys
  # Messages per second for each user. API keys are exempt.
  publish-rate: 20
  # The networks of the ingress controller, whose X-Forwarded-For header is trusted.
  trust-proxy: [10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16]

# extraEnv adds environment variables, such as options that come from another Secret.
extraEnv: []

# ipv6 must be true if the primary address of a pod is an IPv6 address.
ipv6: false

persistence:
  # enabled gives each member a volume for its state file, which keeps bans and last values while all nodes are down.
  enabled: true
  size: 2Gi
  # storageClass defaults to that of the cluster.
  storageClass: ""

observers:
  # replicaCount is the number of non-voting replicas, which add capacity for subscribers.
  replicaCount: 0

jetstream:
  # servers makes the nodes store messages in NATS JetStream. Example: nats://nats:4222
  # In production, also set the option jetstream-replicas to 3.
  servers: ""

service:
  type: ClusterIP
  annotations: {}

ingress:
  enabled: false
  className: ""
  host: ""
  # tlsSecret names the Secret with the public certificate of the host.
  tlsSecret: ""
  # annotations add to or replace the chart's timeout and buffering annotations, which are those of ingress-nginx.
  annotations: {}

httpRoute:
  enabled: false
  # parentRefs lists the Gateways. Example: [{ name: public }]
  parentRefs: []
  hostnames: []
  # caConfigMap names a ConfigMap with the key ca.crt, with which the Gateway verifies the nodes if tls is enabled.
  caConfigMap: carillon-ca

networkPolicy:
  # enabled lets only this release's pods reach the peer port.
  enabled: true

podDisruptionBudget:
  # enabled lets Kubernetes evict only one member at a time.
  enabled: true

serviceMonitor:
  # enabled needs the Prometheus Operator, and an admin API key under the key admin-key of existingSecret.
  enabled: false
  interval: 15s
  labels: {}

prometheusRule:
  # enabled installs the alerts for the metrics that the ServiceMonitor collects.
  enabled: false
  # runbookUrl is the address of your copy of the runbooks, to which each alert links.
  runbookUrl: docs/operations/runbooks.md
  labels: {}

grafanaDashboard:
  # enabled creates a ConfigMap, which the dashboard sidecar of Grafana finds by these labels.
  enabled: false
  labels:
    grafana_dashboard: "1"

# resources apply to each pod. A node scales its own limits to the memory limit.
resources:
  requests:
    cpu: 250m
    memory: 512Mi
  limits:
    memory: 1Gi

# terminationGracePeriodSeconds must exceed drain-timeout by more than 5 seconds.
terminationGracePeriodSeconds: 30

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
affinity: {}

# The values of the Carillon chart. docs/operations/kubernetes.md is the guide.

image:
  # repository is required, because there is no public image. Example: registry.example.org/carillon
  repository: ""
  # tag defaults to the chart's appVersion.
  tag: ""
  # digest pins the image, whatever the tag points to. Example: sha256:0123...
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# nameOverride replaces the chart's name in names and labels. Set it only in a new release.
nameOverride: ""
# fullnameOverride replaces the name of the Service, which is also the prefix of all other names.
fullnameOverride: ""
# commonLabels are added to all objects and pods.
commonLabels: {}

# replicaCount is the number of cluster members. The quorum is a majority of them, so 2 is rejected
# unless you use JetStream. Above 3, raise it by one at a time, because the running pods admit only so many members.
# Lower it by at most two at a time, and keep it at 3 or more. A release with one pod is a cluster of one: raise its count
# to 3, and then delete that pod, which loses its messages.
replicaCount: 3

# oneMemberPerHost makes members refuse to share a host, so that the loss of one host cannot stop the cluster. Set it in
# production. It needs as many hosts as members. Without it, members only prefer different hosts. A drain can then move
# one member next to another, where it stays.
oneMemberPerHost: false

# existingSecret names a Secret with the keys peer-secret, jwt-secret and api-keys. It is mounted at /etc/carillon.
# `helm test` also needs admin-key: an API key with the settings admin publish=carillon-doctor subscribe=carillon-doctor.
existingSecret: carillon

tls:
  # enabled encrypts client and peer traffic. Turn it off only if your network or service mesh does that.
  enabled: true
  # existingSecret names a Secret with the keys tls.crt, tls.key and ca.crt. A certificate from cert-manager needs a
  # private CA, and the usages "server auth" and "client auth".
  existingSecret: carillon-tls

# config holds options of docs/reference/configuration.md, without the leading dashes. null removes a default.
config:
  auth: jwt
  jwt-secret-file: /etc/carillon/jwt-secret
  api-key-file: /etc/carillon/api-keys
  # Messages per second for each user. API keys are exempt.
  publish-rate: 50
  # No proxy is trusted by default. An Ingress or HTTPRoute needs trust-proxy: the networks from which your proxy connects.

# extraEnv adds environment variables, such as options that come from another Secret.
extraEnv: []
extraEnvFrom: []
# These are added to each pod. extraVolumeMounts apply to the node's container.
extraVolumes: []
extraVolumeMounts: []
initContainers: []
extraContainers: []
# extraObjects are further manifests of the release, such as an ExternalSecret. They are not templates.
extraObjects: []

serviceAccount:
  create: false
  # name defaults to the name of the Service if create is true, and otherwise to the namespace's default account.
  name: ""
  annotations: {}
# A node does not use the Kubernetes API, but a sidecar may.
automountServiceAccountToken: false

# ipv6 must be true if the primary address of a pod is an IPv6 address.
ipv6: false

persistence:
  # enabled gives each member a volume for its state file, which keeps bans and last values while all nodes are down.
  # Kubernetes does not let you change these values after the installation. `helm uninstall` keeps the volumes, so bans and
  # last values return with the next installation.
  enabled: true
  size: 2Gi
  # storageClass defaults to that of the cluster.
  storageClass: ""

observers:
  # replicaCount is the number of non-voting replicas, which add capacity for subscribers.
  replicaCount: 0
  autoscaling:
    # enabled adds a HorizontalPodAutoscaler, which replaces replicaCount.
    enabled: false
    minReplicas: 1
    maxReplicas: 10
    targetCPUUtilizationPercentage: 70
  # Each of these keys, if you add it here, replaces the top-level value for observers:
  # resources, nodeSelector, tolerations, affinity, topologySpreadConstraints and priorityClassName.

jetstream:
  # servers makes the nodes store messages in NATS JetStream. Example: nats://nats:4222
  # On a NATS cluster, new JetStream streams get three replicas.
  servers: ""

service:
  type: ClusterIP
  port: 7400
  annotations: {}
  # These keys, if you add them here, are passed to the Service: nodePort, externalTrafficPolicy, loadBalancerClass,
  # loadBalancerSourceRanges and ipFamilyPolicy.

ingress:
  enabled: false
  className: ""
  # controller defaults to className. If it is empty or contains "nginx", the Ingress gets the annotations of ingress-nginx
  # and of F5's NGINX Ingress Controller. The latter does not verify the nodes' certificates, and reaches only ready nodes.
  # If it contains "traefik", the chart adds a ServersTransport, which needs Traefik 3.4 or later with its CRDs and
  # its provider kubernetesCRD. With it, Traefik verifies the nodes against your CA.
  controller: ""
  host: ""
  # tlsSecret names the Secret with the public certificate of the host.
  tlsSecret: ""
  # insecure allows an Ingress without tlsSecret. Set it if TLS is set up elsewhere, such as in a load balancer in front.
  insecure: false
  # annotations add to or replace the chart's own.
  annotations: {}

# httpRoute also sends /cluster to members that are not ready, so that `carillon doctor` works without a quorum.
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
  # extraIngress adds rules, for example for the port of a sidecar.
  extraIngress: []

podDisruptionBudget:
  # enabled lets Kubernetes evict only one member at a time, and none while another one is down. A single member
  # (replicaCount 1) is evicted, and loses its messages. If the messages may be lost, `kubectl drain --disable-eviction`
  # ignores the budget.
  enabled: true

serviceMonitor:
  # enabled needs the Prometheus Operator, and an admin API key under the key admin-key of existingSecret.
  enabled: false
  interval: 15s
  labels: {}

prometheusRule:
  # enabled installs the alerts for the metrics that the ServiceMonitor collects.
  enabled: false
  # runbookUrl is the address of your copy of the page with the runbooks, to which each alert links.
  runbookUrl: docs/operations/troubleshooting.md
  labels: {}

grafanaDashboard:
  # enabled creates a ConfigMap, which the dashboard sidecar of Grafana finds by these labels.
  enabled: false
  labels:
    grafana_dashboard: "1"

# resources apply to each pod. A node fits its own limits to the memory limit. With TLS, 10,800 connections need 3Gi,
# and without TLS 1Gi. Retained messages may fill the limit, so request as much as you expect to use.
resources:
  requests:
    cpu: 250m
    memory: 1Gi
  limits:
    memory: 3Gi

# The timing of the probes, which request /livez and /readyz on the health port.
startupProbe:
  periodSeconds: 1
  timeoutSeconds: 10
  failureThreshold: 300
# A frozen pod is restarted after about two minutes. Do not shorten the timeout: a shortage of CPU slows all pods
# together, and restarting them would discard the messages. The other members exclude a frozen one within seconds anyway.
livenessProbe:
  periodSeconds: 10
  timeoutSeconds: 40
  failureThreshold: 3
  # A frozen node cannot drain, so Kubernetes need not wait for the pod's whole grace period.
  terminationGracePeriodSeconds: 20
readinessProbe:
  periodSeconds: 3
  timeoutSeconds: 3
  failureThreshold: 2

# terminationGracePeriodSeconds must exceed drain-timeout by more than 5 seconds. Add 25 seconds for each million
# retained messages, for which the last member waits if a joining pod is still copying them.
terminationGracePeriodSeconds: 150

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

# securityContext applies to the node's container.
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]

# workloadAnnotations are added to the StatefulSet and to the Deployment of observers.
workloadAnnotations: {}
podAnnotations: {}
podLabels: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
runtimeClassName: ""
dnsConfig: {}

# Pods prefer different hosts, unless affinity has the key podAntiAffinity.
affinity: {}
# Pods prefer different zones. A constraint without a labelSelector counts the members, or the observers, of this release.
# Hosts are not listed here, because the scheduler ignores all constraints on a host that lacks one of their labels.
# To require different zones, change ScheduleAnyway to DoNotSchedule.
topologySpreadConstraints:
  - maxSkew: 1
    topologyKey: topology.kubernetes.io/zone
    whenUnsatisfiable: ScheduleAnyway

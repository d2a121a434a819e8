# Values of the Helm chart for an Istio sidecar. Merge them into your own values, and connect with http://.
# The sidecar connects from 127.0.0.6, or ::6 with IPv6. It must start before the node, and outlast its shutdown.
#
# Istio's ambient mode needs no values. Its tunnel bypasses the NetworkPolicy's rule for the peer port, so restrict port
# 7500 with an AuthorizationPolicy.

tls:
  enabled: false
config:
  # Add the networks of any proxies in front of the ingress gateway
  trust-proxy: [127.0.0.6, "::6"]
podAnnotations:
  proxy.istio.io/config: '{"holdApplicationUntilProxyStarts": true, "terminationDrainDuration": "25s"}'

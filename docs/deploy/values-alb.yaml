# Values of the Helm chart for an AWS Application Load Balancer. Merge them into your own values.

ingress:
  enabled: true
  className: alb
  host: push.example.org
  annotations:
    alb.ingress.kubernetes.io/scheme: internet-facing
    alb.ingress.kubernetes.io/listen-ports: '[{"HTTPS": 443}]'
    alb.ingress.kubernetes.io/target-type: ip
    alb.ingress.kubernetes.io/backend-protocol: HTTPS
    alb.ingress.kubernetes.io/healthcheck-path: /readyz
    alb.ingress.kubernetes.io/load-balancer-attributes: idle_timeout.timeout_seconds=330
config:
  # Replace with the subnets of the load balancer
  trust-proxy: [10.0.0.0/24, 10.0.1.0/24]
  # Longer than its idle timeout
  keep-alive-timeout: 340

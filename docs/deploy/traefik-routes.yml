# Traefik as a load balancer for all of Carillon's routes.
#
# To change the routes, write a new file and rename it to carillon.yml. If you rewrite the file in place, Traefik may read
# it while it is empty, and return 404 for two seconds. A starting Traefik also returns 404, which permanently closes a
# plain EventSource. The client library reconnects.

http:
  routers:
    status:
      priority: 6
      rule: Method(`GET`) && !PathRegexp(`/bus(/|$)`)
      middlewares: [compress, shed, repeat]
      service: status
    event-source:
      priority: 5
      rule: Method(`GET`) && PathRegexp(`/bus/events$`)
      middlewares: [no-error, shed, repeat]
      service: carillon
    # The client library opens SSE connections with POST. Do not compress SSE: the nodes mark it as no-transform, but
    # Traefik ignores that.
    streams:
      priority: 4
      rule: PathRegexp(`/bus/events$`)
      middlewares: [shed, repeat]
      service: carillon
    # These requests are read-only, so Traefik may retry them.
    reads:
      priority: 3
      rule: Method(`GET`) || PathRegexp(`/bus(/poll)?$`)
      middlewares: [compress, shed, repeat]
      service: carillon
    # A message with an idempotency key is published only once, however often Traefik retries the request.
    keyed:
      priority: 2
      rule: HeaderRegexp(`Idempotency-Key`, `.`) && PathRegexp(`/bus/(publish|notify)$`)
      middlewares: [compress, shed, repeat-publish]
      service: keyed
    rest:
      priority: 1
      rule: PathPrefix(`/`)
      middlewares: [compress, connect]
      service: carillon

  middlewares:
    compress:
      compress: {}
    # Makes an overloaded node respond with 429 instead of 503, so that Traefik does not retry at the other nodes.
    shed:
      headers: { customRequestHeaders: { X-Carillon-Shed-Status: "429" } }
    # Retries a request only if no node has received it. A stopped node is the least busy one, so Traefik keeps picking
    # it until the next health check. The attempts must last longer than that.
    connect:
      retry: { attempts: 20, initialInterval: 100ms }
    repeat:
      retry: &repeat
        attempts: 10
        initialInterval: 100ms
        # Includes 500, which Traefik returns if a node has just closed the idle connection that Traefik reuses.
        status: ["500-504"]
        retryNonIdempotentMethod: true
        # Without this setting, a 503 can reach the client as 200. Network errors are still retried, because they result
        # in one of the statuses above.
        disableRetryOnNetworkError: true
        # Matches --max-message-bytes.
        maxRequestBodyBytes: 1048576
    repeat-publish:
      retry:
        <<: *repeat
        # Matches --max-batch-bytes. Traefik allocates that much for each POST that it may retry, so lower both limits if
        # your messages are small.
        maxRequestBodyBytes: 8388608
    # If no node responds, return an empty SSE response. An EventSource reconnects after that, but never after an error
    # status.
    no-error:
      errors: { status: ["500-504"], statusRewrites: { "500-504": 200 }, service: empty-stream }
    as-stream:
      headers:
        customResponseHeaders: { Content-Type: text/event-stream, Access-Control-Allow-Origin: "*", Cache-Control: no-store }

  services:
    empty-stream:
      middlewares: [as-stream]
      weighted: { services: [{ name: noop@internal }] }
    carillon:
      loadBalancer: &nodes
        # Picks the less busy of two random nodes.
        strategy: p2c
        servers:
          - url: http://127.0.0.1:7400
          - url: http://127.0.0.1:7401
          - url: http://127.0.0.1:7402
        # Keep the default timeout, so that a busy node does not look dead. After a reload, Traefik uses a hung node again
        # until this check has failed.
        healthCheck: { path: "/readyz?balance", interval: 1s }
        serversTransport: nodes
        # Without this setting, a 503 can reach the client as 200. SSE events are still flushed immediately.
        responseForwarding: { flushInterval: 1h }
    keyed:
      loadBalancer:
        <<: *nodes
        serversTransport: keyed
    # When no node is ready, as after a lost quorum, any running node tells the doctor and the status page why.
    status:
      failover: { service: carillon, fallback: running }
    running:
      loadBalancer:
        <<: *nodes
        healthCheck: { path: /livez, interval: 1s }

  serversTransports:
    nodes: &transport
      # The default of 2 would make Traefik open a new connection for almost every long poll.
      maxIdleConnsPerHost: 200
      forwardingTimeouts: &timeouts
        # A request to an unreachable node is delayed by this timeout before the next node is tried.
        dialTimeout: 1s
        # A node closes idle connections after 65 s. Traefik must close them first.
        idleConnTimeout: 60s
        # Longer than --long-poll-timeout (300 s).
        responseHeaderTimeout: 330s
    keyed:
      <<: *transport
      forwardingTimeouts:
        <<: *timeouts
        # A hung node delays a publish with a key by this timeout before the next node is tried.
        responseHeaderTimeout: 5s

# For HTTPS:
#tls:
#  certificates: [{ certFile: /etc/ssl/carillon.crt, keyFile: /etc/ssl/carillon.key }]

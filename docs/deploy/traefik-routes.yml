# All of Carillon behind Traefik.

http:
  routers:
    event-source:
      priority: 5
      rule: Method(`GET`) && PathRegexp(`/bus/events$`)
      middlewares: [no-error, shed, repeat]
      service: carillon
    # The library opens its streams with POST. No stream is compressed.
    streams:
      priority: 4
      rule: PathRegexp(`/bus/events$`)
      middlewares: [shed, repeat]
      service: carillon
    # These change nothing, so Traefik may repeat them.
    reads:
      priority: 3
      rule: Method(`GET`) || PathRegexp(`/bus(/poll)?$`)
      middlewares: [compress, shed, repeat]
      service: carillon
    # With a key a message is published once, however often Traefik repeats the request.
    keyed:
      priority: 2
      rule: HeaderRegexp(`Idempotency-Key`, `.`)
      middlewares: [compress, shed, repeat-publish]
      service: carillon
    rest:
      priority: 1
      rule: PathPrefix(`/`)
      middlewares: [compress, connect]
      service: carillon

  middlewares:
    compress:
      compress: {}
    # An overloaded node then answers 429 in place of 503, so that Traefik does not pass the excess on to the others.
    shed:
      headers: { customRequestHeaders: { X-Carillon-Shed-Status: "429" } }
    # Repeats a request only if no node has received it.
    connect:
      retry: { attempts: 10 }
    repeat:
      retry: &repeat
        attempts: 10
        initialInterval: 100ms
        # Traefik makes a 500 of an idle connection that a node has just closed.
        status: ["500-504"]
        retryNonIdempotentMethod: true
        # Else a 503 can arrive as 200. A network error is still repeated, by its status.
        disableRetryOnNetworkError: true
        # As --max-message-bytes.
        maxRequestBodyBytes: 1048576
    repeat-publish:
      retry:
        <<: *repeat
        # As --max-batch-bytes.
        maxRequestBodyBytes: 8388608
    # While no node answers: an EventSource reconnects after an empty stream, but never after an error status.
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
      loadBalancer:
        # The less busy of two random nodes.
        strategy: p2c
        servers:
          - url: http://127.0.0.1:7400
          - url: http://127.0.0.1:7401
          - url: http://127.0.0.1:7402
        healthCheck: { path: "/readyz?balance", interval: 1s }
        serversTransport: nodes
        # Otherwise a 503 can arrive as 200. Events still pass immediately.
        responseForwarding: { flushInterval: 1h }

  serversTransports:
    nodes:
      forwardingTimeouts:
        # A node that is switched off delays a request by this long.
        dialTimeout: 1s
        # A node closes idle connections after 65 s. Traefik must close them first.
        idleConnTimeout: 60s
        # Longer than --long-poll-timeout (300 s).
        responseHeaderTimeout: 330s

# For HTTPS:
#tls:
#  certificates: [{ certFile: /etc/ssl/carillon.crt, keyFile: /etc/ssl/carillon.key }]

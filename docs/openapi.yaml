# Kept by hand. test/integration/server/protocols/native/traffic.test.ts checks real requests, responses, events and frames against it.
#
# test/releases/openapi runs code generators on it. For their sake:
# - A rule about which fields go together is written with `if`, which they ignore. They take `oneOf` for a union of types.
# - A constant text is an `enum` with a `type`. The constant true is a `Flag`.
# - A `$ref` names a whole schema.
# - A field that is not always allowed has no `default`, which generated clients would always send.
openapi: 3.1.0
info:
  title: Carillon
  version: '1'
  description: >-
    A self-hosted real-time pub/sub server. docs/reference/http-api.md explains this API.
    The limits named here are the defaults. Every GET path except the WebSocket also supports HEAD.
    An unknown field or query parameter gets 400, except in the protocols of Tryton and Centrifugo, and for a cache buster in a URL.
    Responses contain only the documented fields.

# The empty alternative stands for nodes without authentication, for public paths, and for tickets and cookies.
security: [{ bearer: [] }, {}]

paths:
  /{tenant}/bus/publish:
    post:
      operationId: publish
      summary: Publish one message, or a batch
      description: The body may also be the raw bytes of one message, with the channel in the URL. Only the HTTP API reference describes that form.
      parameters:
        - $ref: '#/components/parameters/tenant'
        - $ref: '#/components/parameters/cluster'
        - $ref: '#/components/parameters/idempotencyKey'
        - $ref: '#/components/parameters/traceparentHeader'
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: '#/components/schemas/Publish' } } }
      responses:
        '200':
          description: The messages are stored in memory on as many nodes as `replicas` says.
          content: { application/json: { schema: { $ref: '#/components/schemas/Published' } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /{tenant}/bus/poll:
    post:
      operationId: poll
      summary: Wait for messages after a cursor
      parameters:
        - $ref: '#/components/parameters/tenant'
        - { name: Prefer, in: header, schema: { type: string }, description: '`wait=N` is the same as `timeout`.' }
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: '#/components/schemas/Poll' } } }
      responses:
        '200':
          description: The next messages, or none if the poll timed out.
          content: { application/json: { schema: { $ref: '#/components/schemas/Polled' } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /{tenant}/bus/events:
    get:
      operationId: subscribeToEvents
      summary: Subscribe with server-sent events
      parameters:
        - $ref: '#/components/parameters/tenant'
        - $ref: '#/components/parameters/channel'
        - $ref: '#/components/parameters/pattern'
        - $ref: '#/components/parameters/member'
        - $ref: '#/components/parameters/presence_session'
        - $ref: '#/components/parameters/infoText'
        - $ref: '#/components/parameters/from'
        - $ref: '#/components/parameters/lastEventId'
        - $ref: '#/components/parameters/ticket'
        - $ref: '#/components/parameters/resumes'
        - name: Last-Event-ID
          in: header
          schema: { $ref: '#/components/schemas/From' }
          description: Takes precedence over the query parameters.
      responses:
        '200':
          description: >-
            The events `position`, `message`, `gap`, `caught_up`, `heartbeat` and `end`. The id of an event is the cursor after it.
            The schemas `PositionEvent` to `EndEvent` describe their data.
          content: { text/event-stream: {} }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }
    post:
      operationId: multiplexEvents
      summary: Open several subscriptions on one SSE connection
      parameters:
        - $ref: '#/components/parameters/compact'
        - $ref: '#/components/parameters/ping'
        - $ref: '#/components/parameters/known'
        - $ref: '#/components/parameters/server'
        - $ref: '#/components/parameters/cluster'
        - $ref: '#/components/parameters/resumes'
        - $ref: '#/components/parameters/tenant'
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: '#/components/schemas/Subscriptions' } } }
      responses:
        '200':
          description: The data of each event is a `Frame`, except in the event `end`.
          content: { text/event-stream: {} }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /{tenant}/bus/socket:
    get:
      operationId: openSocket
      summary: Subscribe and publish over a WebSocket
      parameters:
        - { name: compress, in: query, schema: { type: string, enum: ['0'] }, description: 'Declines compression, which a browser always offers.' }
        - { name: binary, in: query, schema: { type: string, enum: ['1'] }, description: 'Allows binary frames, which the HTTP API reference defines.' }
        - $ref: '#/components/parameters/compact'
        - $ref: '#/components/parameters/ping'
        - $ref: '#/components/parameters/known'
        - $ref: '#/components/parameters/server'
        - $ref: '#/components/parameters/cluster'
        - $ref: '#/components/parameters/resumes'
        - $ref: '#/components/parameters/tenant'
        - $ref: '#/components/parameters/channel'
        - $ref: '#/components/parameters/pattern'
        - $ref: '#/components/parameters/member'
        - $ref: '#/components/parameters/presence_session'
        - $ref: '#/components/parameters/infoText'
        - $ref: '#/components/parameters/from'
        - $ref: '#/components/parameters/lastEventId'
        - $ref: '#/components/parameters/ticket'
        - name: publisher
          in: query
          schema: { type: string, enum: ['1'] }
          description: Declares that the socket only publishes, so that its user does not count as online.
      responses:
        '101':
          description: >-
            A WebSocket with the subprotocol `carillon.v1` and JSON in text frames.
            The schemas `SubscribeFrame` to `ErrorFrame` describe the frames. The client may offer the extension
            `permessage-deflate`.
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /{tenant}/connection/websocket:
    get:
      operationId: openCentrifugoSocket
      summary: Connect with an SDK of Centrifugo
      security: []
      parameters:
        - $ref: '#/components/parameters/tenant'
        - $ref: '#/components/parameters/resumes'
      responses:
        '101':
          description: >-
            A WebSocket with Centrifugo's client protocol, in JSON or, with the subprotocol `centrifuge-protobuf`, in
            Protobuf. The client sends its token in the first command.
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /{tenant}/bus/ticket:
    post:
      operationId: createTicket
      summary: Exchange a token for a short-lived ticket that is safe to put in a URL
      parameters:
        - $ref: '#/components/parameters/tenant'
      responses:
        '200':
          description: The ticket.
          content: { application/json: { schema: { $ref: '#/components/schemas/IssuedTicket' } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /{tenant}/bus/occupancy:
    post:
      operationId: getOccupancy
      summary: Count the subscribers of channels, and tell whether users are online
      description: Requires the occupancy permission, and nodes with --track-channels or --track-users.
      parameters:
        - $ref: '#/components/parameters/tenant'
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: '#/components/schemas/OccupancyQuery' } } }
      responses:
        '200':
          description: The occupancy of each name, over the whole cluster.
          content: { application/json: { schema: { $ref: '#/components/schemas/Occupancy' } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /{tenant}/bus/occupancy/watch:
    post:
      operationId: watchOccupancy
      summary: Wait for a change of occupancy
      description: Requires the occupancy permission, and nodes with --track-channels or --track-users.
      parameters:
        - $ref: '#/components/parameters/tenant'
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: '#/components/schemas/OccupancyWatch' } } }
      responses:
        '200':
          description: The buckets of names that have changed since the cursor.
          content: { application/json: { schema: { $ref: '#/components/schemas/OccupancyChanges' } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /{tenant}/bus/revoke:
    post:
      operationId: revoke
      summary: Remove users from channels, or revoke their whole access, in this tenant or in all tenants if it is *
      description: Requires the revoke permission for this tenant, or the admin permission.
      parameters:
        - $ref: '#/components/parameters/tenant'
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: '#/components/schemas/Revoke' } } }
      responses:
        '200':
          description: The nodes and workers that have confirmed the revocation, and those that have not.
          content: { application/json: { schema: { $ref: '#/components/schemas/Revoked' } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /{tenant}/bus/purge:
    post:
      operationId: purge
      summary: Remove the retained messages and last values of channels
      description: Requires the purge permission, and the publish permission for each channel and pattern.
      parameters:
        - $ref: '#/components/parameters/tenant'
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: '#/components/schemas/Purge' } } }
      responses:
        '200':
          description: The nodes and workers that have confirmed the purge, and those that have not.
          content: { application/json: { schema: { $ref: '#/components/schemas/Revoked' } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /{tenant}/bus:
    post:
      operationId: pollTryton
      summary: Wait for one message, as Tryton's clients do
      parameters:
        - $ref: '#/components/parameters/tenant'
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: '#/components/schemas/TrytonPoll' } } }
      responses:
        '200':
          description: The next message, or null values if the poll timed out. A poll with a `chat:` channel and no valid `last_message` gets a message of type `position` instead of null values, after at most 0.1 seconds.
          content: { application/json: { schema: { $ref: '#/components/schemas/TrytonMessage' } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /{tenant}/bus/notify:
    post:
      operationId: notifyTryton
      summary: Send a notification to a Tryton user or client
      parameters:
        - $ref: '#/components/parameters/tenant'
        - $ref: '#/components/parameters/idempotencyKey'
        - $ref: '#/components/parameters/traceparentHeader'
      requestBody:
        required: true
        content: { application/json: { schema: { $ref: '#/components/schemas/Notify' } } }
      responses:
        '200':
          description: The notification is published.
          content: { application/json: { schema: { $ref: '#/components/schemas/PublishedOne' } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /livez:
    get:
      operationId: checkLiveness
      summary: Check that the node is running
      responses:
        '200': { $ref: '#/components/responses/Health' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /readyz:
    get:
      operationId: checkReadiness
      summary: Check that the node is ready to serve clients
      parameters:
        - name: balance
          in: query
          schema: { type: string }
          description: Also fail while the node is at capacity or has an auth configuration mismatch, provided that other nodes can take its clients.
      responses:
        '200': { $ref: '#/components/responses/Health' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /cluster:
    get:
      operationId: getCluster
      summary: The state of the cluster
      parameters:
        - $ref: '#/components/parameters/server'
        - $ref: '#/components/parameters/cluster'
      responses:
        '200':
          description: What this node knows about itself and the other nodes.
          content: { application/json: { schema: { type: object } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /cluster/nodes:
    get:
      operationId: listNodes
      summary: The reports of all nodes, collected by one node
      responses:
        '200':
          description: '`nodes` has the `/cluster` report of each node, and `missing` names those that have not responded. Requires the admin permission.'
          content: { application/json: { schema: { type: object } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /cluster/members:
    delete:
      operationId: removeMember
      summary: Make all nodes forget a node that has crashed
      parameters:
        - { name: name, in: query, required: true, schema: { type: string }, description: The name of the node. }
      responses:
        '200':
          description: The cluster forgets the node within a few seconds.
          content: { application/json: { schema: { type: object } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /clients:
    get:
      operationId: listClients
      summary: List the clients of all nodes
      parameters:
        - { name: user, in: query, schema: { type: string }, description: 'Filter by user, and include the recent events of that user.' }
        - { name: tenant, in: query, schema: { type: string }, description: 'Filter by tenant.' }
        - { name: channel, in: query, schema: { type: string }, description: 'Filter by channel. `*` matches any characters.' }
        - { name: limit, in: query, schema: { type: integer, minimum: 1, maximum: 1000, default: 100 }, description: 'The maximum number of results.' }
      responses:
        '200':
          description: See docs/operations/monitoring.md. Requires the admin permission.
          content: { application/json: { schema: { $ref: '#/components/schemas/ClientList' } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /top:
    get:
      operationId: getTop
      summary: Rank the channels, tenants and users of the cluster
      parameters:
        - { name: sort, in: query, schema: { type: string, enum: [rate, bytes, subscribers], default: rate }, description: 'The metric to rank by.' }
        - { name: tenant, in: query, schema: { type: string }, description: 'Filter by tenant.' }
        - { name: channel, in: query, schema: { type: string }, description: 'Filter by channel. `*` matches any characters.' }
        - { name: limit, in: query, schema: { type: integer, minimum: 1, maximum: 100, default: 10 }, description: 'The maximum number of results.' }
      responses:
        '200':
          description: See docs/operations/monitoring.md. Requires the admin permission.
          content: { application/json: { schema: { $ref: '#/components/schemas/Top' } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /history:
    get:
      operationId: getHistory
      summary: Read one page of the retained messages of a channel
      parameters:
        - { name: channel, in: query, required: true, schema: { type: string }, description: 'The channel. The caller needs permission to subscribe to it.' }
        - { name: tenant, in: query, schema: { type: string, default: main }, description: 'The tenant of the channel.' }
        - { name: from, in: query, schema: { type: string, default: earliest }, description: 'Where to start: `earliest`, `last:N`, `last:Ns`, or the `next` value of the previous page.' }
        - { name: limit, in: query, schema: { type: integer, minimum: 1, maximum: 1000, default: 100 }, description: 'The maximum number of results.' }
      responses:
        '200':
          description: See docs/operations/monitoring.md. Requires the admin permission.
          content: { application/json: { schema: { $ref: '#/components/schemas/HistoryPage' } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /revocations:
    get:
      operationId: listRevocations
      summary: List the active revocations and bans
      parameters:
        - { name: user, in: query, schema: { type: string }, description: Filter by user. }
        - { name: tenant, in: query, schema: { type: string }, description: List only the revocations that apply to this tenant. }
        - { name: channel, in: query, schema: { type: string }, description: List only the removals from exactly this channel or pattern. }
        - { name: limit, in: query, schema: { type: integer, minimum: 1, maximum: 10000, default: 1000 } }
      responses:
        '200':
          description: The revocations that this node knows. Requires the admin permission.
          content: { application/json: { schema: { $ref: '#/components/schemas/RevocationList' } } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /metrics:
    get:
      operationId: getMetrics
      summary: Metrics for Prometheus
      responses:
        '200': { description: The metrics of this node., content: { text/plain: {} } }
        4XX: { $ref: '#/components/responses/Refused' }
        '503': { $ref: '#/components/responses/Unavailable' }

  /:
    get:
      operationId: getStatusPage
      summary: The status page
      responses:
        '200': { description: An HTML page., content: { text/html: {} } }
        4XX: { $ref: '#/components/responses/Refused' }

  /example:
    get:
      operationId: getExample
      summary: An example chat application
      responses:
        '200': { description: An HTML page. A node with authentication needs `--example`., content: { text/html: {} } }
        4XX: { $ref: '#/components/responses/Refused' }

  /carillon.js:
    get:
      operationId: getClientLibrary
      summary: The client library for browsers
      responses:
        '200': { description: An ES module., content: { text/javascript: {} } }

  /openapi.yaml:
    get:
      operationId: getOpenApi
      summary: This document
      responses:
        '200': { description: This document., content: { application/yaml: {} } }

components:
  securitySchemes:
    bearer: { type: http, scheme: bearer, description: A JWT or an API key. }

  parameters:
    ticket:
      { name: ticket, in: query, schema: { type: string }, description: A ticket for a client that cannot send an Authorization header. }
    tenant:
      { name: tenant, in: path, required: true, schema: { $ref: '#/components/schemas/Name' }, description: The tenant. }
    channel:
      { name: channel, in: query, schema: { $ref: '#/components/schemas/Channels' }, description: Repeat for each channel. }
    pattern:
      { name: pattern, in: query, schema: { $ref: '#/components/schemas/Patterns' }, description: Repeat for each pattern. }
    member:
      { name: member, in: query, schema: { $ref: '#/components/schemas/Member' } }
    presence_session:
      { name: presence_session, in: query, schema: { $ref: '#/components/schemas/PresenceSession' } }
    infoText:
      { name: info, in: query, schema: { type: string }, description: The JSON text of an `Info`. }
    from:
      { name: from, in: query, schema: { $ref: '#/components/schemas/From' }, description: Where the subscription starts. }
    lastEventId:
      { name: lastEventId, in: query, schema: { $ref: '#/components/schemas/From' }, description: Takes precedence over `from`. }
    compact:
      name: compact
      in: query
      schema: { type: string, enum: ['1', '2'] }
      description: Allows compact message frames, which are not JSON, and with 2 also several frames in one WebSocket message. The HTTP API reference defines them.
    resumes:
      name: resumes
      in: query
      schema: { type: string, enum: ['1'] }
      description: >-
        Declares that the client reconnects with its cursors, so a node with too many clients may end the connection with the error `moved`.
        A proxy adds this parameter to the request of an `EventSource` to get status 503 instead of an `end` event.
    ping:
      name: ping
      in: query
      schema: { type: number }
      description: The interval in milliseconds at which the node sends a `NodesFrame` or a `PingFrame`. The node sends at most one per second.
    known:
      name: known
      in: query
      schema: { type: integer }
      description: The number of node URLs that the client knows. A client that is not allowed to see the list of nodes gets pings only if it knows several URLs.
    server:
      { name: server, in: query, schema: { type: string }, description: The URL by which the client reaches this node. }
    cluster:
      name: cluster
      in: query
      schema: { type: string }
      description: The `cluster` value from a list of nodes. On every path, a node of another cluster responds with `wrong_cluster`.
    idempotencyKey:
      { name: Idempotency-Key, in: header, schema: { $ref: '#/components/schemas/Key' }, description: The same as `key` in the body. }
    traceparentHeader:
      { name: traceparent, in: header, schema: { type: string }, description: The trace context for each message that has no `traceparent` of its own. }

  responses:
    Health:
      description: The check passed.
      content: { application/json: { schema: { $ref: '#/components/schemas/Health' } } }
    Refused:
      description: |
        The request changed nothing. The codes for each status:
        - 400: bad_request, bad_json, bad_channel, bad_cursor, bad_key
        - 401: unauthorized
        - 403: forbidden
        - 404: not_found
        - 405: method_not_allowed
        - 408: timeout
        - 409: key_conflict, node_running
        - 413: too_large
        - 415: unsupported_media_type, unsupported_encoding
        - 417: expectation_failed
        - 421: wrong_host
        - 426: upgrade_required
        - 429: too_many_requests, quota_exceeded
        - 431: headers_too_large
      content: { application/json: { schema: { $ref: '#/components/schemas/Error' } } }
    Unavailable:
      description: |
        Try another node, or try again after `Retry-After`. The codes:
        - 503: not_ready, draining, auth_unavailable, overloaded, too_few_replicas, outcome_unknown, moved, wrong_cluster
      content: { application/json: { schema: { $ref: '#/components/schemas/Error' } } }

  schemas:
    Name:
      description: The name of a channel or a tenant. 1 to 256 bytes of UTF-8 without control characters.
      type: string
      minLength: 1
      maxLength: 256
    Channels: { type: array, items: { $ref: '#/components/schemas/Name' }, minItems: 1, maxItems: 1000 }
    Cursor: { type: string, description: A position in the message order of a tenant. A cursor is valid on every node. }
    Patterns:
      description: Each `*` matches any characters. A pattern has at most 8 wildcards. A token needs the claim `patterns`.
      type: array
      items: { $ref: '#/components/schemas/Name' }
      maxItems: 32
    Member:
      description: Makes the subscriber a member of its `presence:` channels. With a token, the value must equal the claim `sub`.
      type: string
      minLength: 1
      maxLength: 128
    PresenceSession: { type: string, pattern: '^[A-Za-z0-9_-]{1,64}$', description: 'A random id for one presence session of a member, such as one browser tab. `leave` ends the session.' }
    Info: { type: object, additionalProperties: true, description: 'Data that member lists show about the member, at most 512 bytes. With a token, it comes from the claim `info`.' }
    From: { type: string, description: 'Where to start: `now`, `earliest`, `last`, `last:N`, `last:Ns` or a cursor.' }
    Flag: { type: boolean, if: { const: true }, else: false, description: Either true or absent. }
    UserId: { anyOf: [{ $ref: '#/components/schemas/Name' }, { type: integer }] }
    Key: { type: string, minLength: 1, maxLength: 256, description: An idempotency key. }
    Replicas: { type: integer, minimum: 1, description: The number of nodes that store a message. }
    StateVersion: { type: integer, minimum: 0, description: 'Returned for a `state` or a `leave` instead of a message id.' }
    GapReason: { type: string, enum: [evicted, purged, unknown_cursor, log_replaced, data_lost] }

    # Publishing
    Ttl: { type: number, exclusiveMinimum: 0, maximum: 86400, description: The time to live in seconds. An expired message is not delivered. }
    Payload: { type: object, additionalProperties: true, description: 'At most 1 MiB. A field `message_id` is refused.' }
    Base64: { type: string, description: 'A binary message of at most 1 MiB, in place of `message`.' }
    PayloadSize: { type: integer, minimum: 0, description: 'Only in a binary request, which the HTTP API reference defines: the size of a binary message.' }
    OutgoingMessage:
      type: object
      additionalProperties: false
      description: Has either `channel` or `channels`, and one of `message`, `base64`, `bytes`, `state` and `leave`.
      if: { oneOf: [{ required: [channel] }, { required: [channels] }] }
      then: { anyOf: [{ required: [message] }, { required: [base64] }, { required: [bytes] }, { required: [member, state] }, { required: [member, presence_session, leave] }] }
      else: false
      properties:
        channel: { $ref: '#/components/schemas/Name' }
        channels: { $ref: '#/components/schemas/Channels' }
        ttl: { $ref: '#/components/schemas/Ttl' }
        message: { $ref: '#/components/schemas/Payload' }
        base64: { $ref: '#/components/schemas/Base64' }
        bytes: { $ref: '#/components/schemas/PayloadSize' }
        key: { $ref: '#/components/schemas/Key' }
        traceparent: { type: string, description: W3C Trace Context. }
        member: { $ref: '#/components/schemas/Member', description: The member to which `state` or `leave` applies. }
        presence_session: { $ref: '#/components/schemas/PresenceSession' }
        state_version: { type: integer, minimum: 0, description: 'With `state`: repeats the update that had this version, without replacing a later one.' }
        state: { type: object, additionalProperties: true, description: 'Instead of `message` on a `presence:` channel: the state that member lists show for the member, at most 512 bytes.' }
        leave: { $ref: '#/components/schemas/Flag', description: 'Instead of `message` on a `presence:` channel: ends the presence session immediately.' }
    Publish:
      type: object
      additionalProperties: false
      description: Either one message, with the fields of `OutgoingMessage`, or a batch in `messages`.
      if: { not: { required: [messages] } }
      then:
        if: { oneOf: [{ required: [channel] }, { required: [channels] }] }
        then: { anyOf: [{ required: [message] }, { required: [base64] }, { required: [bytes] }, { required: [member, state] }, { required: [member, presence_session, leave] }] }
        else: false
      properties:
        channel: { $ref: '#/components/schemas/Name' }
        channels: { $ref: '#/components/schemas/Channels' }
        ttl: { $ref: '#/components/schemas/Ttl' }
        message: { $ref: '#/components/schemas/Payload' }
        base64: { $ref: '#/components/schemas/Base64' }
        bytes: { $ref: '#/components/schemas/PayloadSize' }
        key: { $ref: '#/components/schemas/Key' }
        traceparent: { type: string, description: W3C Trace Context. }
        member: { $ref: '#/components/schemas/Member' }
        presence_session: { $ref: '#/components/schemas/PresenceSession' }
        state_version: { type: integer, minimum: 0 }
        state: { type: object, additionalProperties: true }
        leave: { $ref: '#/components/schemas/Flag' }
        messages: { type: array, items: { $ref: '#/components/schemas/OutgoingMessage' }, minItems: 1, maxItems: 1000 }
        ack: { type: string, enum: [all, local], description: 'Both values mean `all`: the publish waits for all members.' }
        min_replicas: { $ref: '#/components/schemas/Replicas', default: 1 }
        ephemeral: { type: boolean, default: false, description: 'Stores nothing. Nodes remember only the newest message of each sender and channel, until `ttl` ends or for five seconds. On a WebSocket, only a refusal gets a response.' }
        producer: { type: string, pattern: '^[A-Za-z0-9_-]{16,64}$', description: A random id of the publisher. Requires `sequence`. }
        sequence: { type: integer, minimum: 0, description: The sequence number of the first message without an idempotency key. Further such messages are numbered consecutively. }
        acked_below: { type: integer, minimum: 0, description: 'The producer will not retry any sequence number below this value. Default: `sequence`.' }
        tokens: { $ref: '#/components/schemas/Tokens' }
    PublishedOne:
      type: object
      additionalProperties: false
      required: [replicas]
      if: { oneOf: [{ required: [message_id] }, { required: [version] }] }
      else: false
      properties:
        version: { $ref: '#/components/schemas/StateVersion' }
        message_id: { $ref: '#/components/schemas/Cursor' }
        replicas: { $ref: '#/components/schemas/Replicas' }
        duplicate: { $ref: '#/components/schemas/Flag', description: The idempotency key was used before. }
    Duplicates:
      description: The indexes of the messages whose idempotency key was used before.
      type: array
      items: { type: integer, minimum: 0 }
      minItems: 1
    Published:
      description: One message gets `message_id` or `version`, and a batch gets `message_ids` or `versions`.
      type: object
      additionalProperties: false
      required: [replicas]
      if: { oneOf: [{ required: [message_id] }, { required: [version] }, { required: [message_ids] }, { required: [versions] }] }
      else: false
      properties:
        message_id: { $ref: '#/components/schemas/Cursor', description: Empty for an ephemeral message. }
        message_ids: { type: array, items: { $ref: '#/components/schemas/Cursor' } }
        version: { $ref: '#/components/schemas/StateVersion' }
        versions: { type: array, items: { $ref: '#/components/schemas/StateVersion' } }
        replicas: { type: integer, minimum: 0, description: The number of nodes that store the messages. 0 if they are ephemeral. }
        duplicate: { $ref: '#/components/schemas/Flag', description: The idempotency key was used before. }
        duplicates: { $ref: '#/components/schemas/Duplicates' }

    # Subscribing
    Message:
      description: The bytes that were published, with `message_id` set by the server. Only an ephemeral message lacks that field.
      type: object
      additionalProperties: true
      properties:
        message_id: { $ref: '#/components/schemas/Cursor' }
    Traceparent: { type: string, pattern: '^00-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$' }
    Sender: { type: string, description: 'The `sub` of the publisher, if its token has the claim `sender`.' }
    Delivery:
      type: object
      additionalProperties: false
      required: [channel, message]
      properties:
        channel: { $ref: '#/components/schemas/Name' }
        channels: { $ref: '#/components/schemas/Channels', description: Present if the subscription matches several of the message's channels. }
        message: { $ref: '#/components/schemas/Message' }
        ephemeral: { $ref: '#/components/schemas/Flag', description: 'The message is not stored, and moves no cursor.' }
        producer: { type: string, description: Identifies the sender of an ephemeral message. }
        sequence: { type: integer, minimum: 0, description: Ascends with each ephemeral message of one `producer`. }
        ttl: { $ref: '#/components/schemas/Ttl', description: The seconds until an ephemeral message expires. }
        binary: { $ref: '#/components/schemas/Flag', description: The field `base64` of `message` has the published bytes. }
        traceparent: { $ref: '#/components/schemas/Traceparent' }
        sender: { $ref: '#/components/schemas/Sender' }
    Tokens:
      description: Subscription tokens of the same user, which add channels to those of the connection's token. They apply to this subscription or publish only.
      type: array
      items: { type: string, maxLength: 6144 }
      maxItems: 256
    SubscriptionNumber: { type: integer, minimum: 0, description: 'A number that the client chooses for a subscription. The frames of that subscription include it.' }
    Subscription:
      type: object
      additionalProperties: false
      required: [subscription]
      if: { not: { required: [channels] } }
      then: { required: [patterns] }
      properties:
        subscription: { $ref: '#/components/schemas/SubscriptionNumber' }
        channels: { $ref: '#/components/schemas/Channels' }
        patterns: { $ref: '#/components/schemas/Patterns' }
        member: { $ref: '#/components/schemas/Member' }
        presence_session: { $ref: '#/components/schemas/PresenceSession' }
        info: { $ref: '#/components/schemas/Info' }
        from: { $ref: '#/components/schemas/From' }
        tokens: { $ref: '#/components/schemas/Tokens' }
    SubscriptionList: { type: array, items: { $ref: '#/components/schemas/Subscription' }, minItems: 1, maxItems: 1000 }
    Subscriptions:
      type: object
      additionalProperties: false
      required: [subscriptions]
      properties:
        subscriptions: { $ref: '#/components/schemas/SubscriptionList' }
    Poll:
      type: object
      additionalProperties: false
      description: Has either `channels` or `patterns` or both, or else `subscriptions`.
      if: { oneOf: [{ anyOf: [{ required: [channels] }, { required: [patterns] }] }, { required: [subscriptions] }] }
      else: false
      properties:
        subscriptions: { $ref: '#/components/schemas/SubscriptionList' }
        channels: { $ref: '#/components/schemas/Channels' }
        patterns: { $ref: '#/components/schemas/Patterns' }
        member: { $ref: '#/components/schemas/Member' }
        presence_session: { $ref: '#/components/schemas/PresenceSession' }
        info: { $ref: '#/components/schemas/Info' }
        cursor: { type: [string, 'null'], description: 'Where to start, as in the schema `From`. Default: `now`.' }
        limit: { type: integer, minimum: 1, maximum: 1000, default: 100 }
        timeout: { type: number, minimum: 0, default: 30, description: How long to wait for messages in seconds. The node waits at most 300 seconds. }
        compact: { type: integer, minimum: 0, maximum: 1, default: 0, description: Allows compact frames. Only the HTTP API reference describes them. }
    Polled:
      description: A poll with `subscriptions` gets `frames`. Any other poll gets `messages` and `cursor`.
      type: object
      additionalProperties: false
      if: { required: [frames] }
      then: { propertyNames: { enum: [frames, moved] } }
      else: { required: [messages, cursor] }
      properties:
        messages: { type: array, items: { $ref: '#/components/schemas/Delivery' } }
        cursor: { $ref: '#/components/schemas/Cursor' }
        more: { $ref: '#/components/schemas/Flag', description: The subscriber has not caught up yet and should poll again. }
        gap: { $ref: '#/components/schemas/Flag', description: The subscriber may have missed messages before this page. }
        reason: { $ref: '#/components/schemas/GapReason' }
        oldest: { $ref: '#/components/schemas/Cursor' }
        frames: { type: array, items: { $ref: '#/components/schemas/Frame' } }
        moved: { $ref: '#/components/schemas/Flag', description: 'The node has too many clients, so the next poll should go to another node.' }
    Frame:
      anyOf:
        - $ref: '#/components/schemas/SubscribedFrame'
        - $ref: '#/components/schemas/MessageFrame'
        - $ref: '#/components/schemas/GapFrame'
        - $ref: '#/components/schemas/HeartbeatFrame'
        - $ref: '#/components/schemas/CaughtUpFrame'
        - $ref: '#/components/schemas/NodesFrame'
        - $ref: '#/components/schemas/PingFrame'
        - $ref: '#/components/schemas/ErrorFrame'

    # The data of server-sent events
    PositionEvent:
      type: object
      additionalProperties: false
      required: [cursor]
      properties:
        cursor: { $ref: '#/components/schemas/Cursor' }
    MessageEvent: { $ref: '#/components/schemas/Delivery' }
    GapEvent:
      type: object
      additionalProperties: false
      required: [gap, reason]
      properties:
        gap: { $ref: '#/components/schemas/Flag' }
        reason: { $ref: '#/components/schemas/GapReason' }
        oldest: { $ref: '#/components/schemas/Cursor' }
    HeartbeatEvent: { $ref: '#/components/schemas/PositionEvent' }
    CaughtUpEvent: { $ref: '#/components/schemas/PositionEvent' }
    EndEvent: { $ref: '#/components/schemas/Error' }

    # WebSocket frames that a client sends
    RequestId:
      description: An id that the client chooses for a request. The reply includes the same id.
      anyOf: [{ type: string, maxLength: 256 }, { type: integer, minimum: 0 }]
    SubscribeFrame:
      type: object
      additionalProperties: false
      required: [type, subscription]
      properties:
        type: { type: string, enum: [subscribe] }
        id: { $ref: '#/components/schemas/RequestId' }
        subscription: { $ref: '#/components/schemas/SubscriptionNumber' }
        channels: { $ref: '#/components/schemas/Channels' }
        patterns: { $ref: '#/components/schemas/Patterns' }
        member: { $ref: '#/components/schemas/Member' }
        presence_session: { $ref: '#/components/schemas/PresenceSession' }
        info: { $ref: '#/components/schemas/Info' }
        from: { $ref: '#/components/schemas/From' }
        tokens: { $ref: '#/components/schemas/Tokens' }
    UnsubscribeFrame:
      type: object
      additionalProperties: false
      required: [type, subscription]
      properties:
        type: { type: string, enum: [unsubscribe] }
        id: { $ref: '#/components/schemas/RequestId' }
        subscription: { $ref: '#/components/schemas/SubscriptionNumber' }
    AuthenticateFrame:
      type: object
      additionalProperties: false
      required: [type, id, token]
      properties:
        type: { type: string, enum: [authenticate] }
        id: { $ref: '#/components/schemas/RequestId' }
        token: { type: string }
    PublishFrame:
      description: Has `type`, `id` and the fields of `Publish`.
      type: object
      additionalProperties: false
      required: [type, id]
      if: { not: { required: [messages] } }
      then:
        if: { oneOf: [{ required: [channel] }, { required: [channels] }] }
        then: { anyOf: [{ required: [message] }, { required: [base64] }, { required: [bytes] }, { required: [member, state] }, { required: [member, presence_session, leave] }] }
        else: false
      properties:
        type: { type: string, enum: [publish] }
        id: { $ref: '#/components/schemas/RequestId' }
        channel: { $ref: '#/components/schemas/Name' }
        channels: { $ref: '#/components/schemas/Channels' }
        ttl: { $ref: '#/components/schemas/Ttl' }
        message: { $ref: '#/components/schemas/Payload' }
        base64: { $ref: '#/components/schemas/Base64' }
        bytes: { $ref: '#/components/schemas/PayloadSize' }
        key: { $ref: '#/components/schemas/Key' }
        traceparent: { type: string }
        member: { $ref: '#/components/schemas/Member' }
        presence_session: { $ref: '#/components/schemas/PresenceSession' }
        state_version: { type: integer, minimum: 0 }
        state: { type: object, additionalProperties: true }
        leave: { $ref: '#/components/schemas/Flag' }
        messages: { type: array, items: { $ref: '#/components/schemas/OutgoingMessage' }, minItems: 1, maxItems: 1000 }
        ack: { type: string, enum: [all, local] }
        min_replicas: { $ref: '#/components/schemas/Replicas', default: 1 }
        ephemeral: { type: boolean, default: false }
        producer: { type: string, pattern: '^[A-Za-z0-9_-]{16,64}$' }
        sequence: { type: integer, minimum: 0 }
        acked_below: { type: integer, minimum: 0 }
        tokens: { $ref: '#/components/schemas/Tokens' }

    # WebSocket frames that a node sends
    SubscribedFrame:
      type: object
      additionalProperties: false
      required: [type, cursor]
      properties:
        type: { type: string, enum: [subscribed] }
        subscription: { $ref: '#/components/schemas/SubscriptionNumber' }
        channels: { type: array, items: { $ref: '#/components/schemas/Name' } }
        patterns: { $ref: '#/components/schemas/Patterns' }
        cursor: { $ref: '#/components/schemas/Cursor' }
    UnsubscribedFrame:
      type: object
      additionalProperties: false
      required: [type, subscription]
      properties:
        type: { type: string, enum: [unsubscribed] }
        subscription: { $ref: '#/components/schemas/SubscriptionNumber' }
    AuthenticatedFrame:
      type: object
      additionalProperties: false
      required: [type, id]
      properties:
        type: { type: string, enum: [authenticated] }
        id: { $ref: '#/components/schemas/RequestId' }
    PublishedFrame:
      type: object
      additionalProperties: false
      required: [type, id, replicas]
      properties:
        type: { type: string, enum: [published] }
        id: { $ref: '#/components/schemas/RequestId' }
        message_id: { $ref: '#/components/schemas/Cursor' }
        version: { $ref: '#/components/schemas/StateVersion' }
        versions: { type: array, items: { $ref: '#/components/schemas/StateVersion' } }
        message_ids: { type: array, items: { $ref: '#/components/schemas/Cursor' } }
        replicas: { $ref: '#/components/schemas/Replicas' }
        duplicate: { $ref: '#/components/schemas/Flag' }
        duplicates: { $ref: '#/components/schemas/Duplicates' }
    MessageFrame:
      type: object
      additionalProperties: false
      required: [type, channel, message]
      properties:
        type: { type: string, enum: [message] }
        subscription: { $ref: '#/components/schemas/SubscriptionNumber' }
        channel: { $ref: '#/components/schemas/Name' }
        channels: { $ref: '#/components/schemas/Channels', description: Present if the subscription matches several of the message's channels. }
        message: { $ref: '#/components/schemas/Message' }
        ephemeral: { $ref: '#/components/schemas/Flag', description: 'The message is not stored, and moves no cursor.' }
        producer: { type: string, description: Identifies the sender of an ephemeral message. }
        sequence: { type: integer, minimum: 0, description: Ascends with each ephemeral message of one `producer`. }
        ttl: { $ref: '#/components/schemas/Ttl', description: The seconds until an ephemeral message expires. }
        binary: { $ref: '#/components/schemas/Flag', description: The field `base64` of `message` has the published bytes. }
        traceparent: { $ref: '#/components/schemas/Traceparent' }
        sender: { $ref: '#/components/schemas/Sender' }
    GapFrame:
      type: object
      additionalProperties: false
      required: [type, reason, cursor]
      properties:
        type: { type: string, enum: [gap] }
        subscription: { $ref: '#/components/schemas/SubscriptionNumber' }
        reason: { $ref: '#/components/schemas/GapReason' }
        oldest: { $ref: '#/components/schemas/Cursor' }
        cursor: { $ref: '#/components/schemas/Cursor' }
    HeartbeatFrame:
      type: object
      additionalProperties: false
      required: [type, cursor]
      properties:
        type: { type: string, enum: [heartbeat] }
        subscription: { $ref: '#/components/schemas/SubscriptionNumber' }
        cursor: { $ref: '#/components/schemas/Cursor' }
        more: { $ref: '#/components/schemas/Flag', description: 'In a poll: this subscription has not caught up yet.' }
    CaughtUpFrame:
      description: Sent once, when a subscription that did not start at `now` has caught up.
      type: object
      additionalProperties: false
      required: [type, cursor]
      properties:
        type: { type: string, enum: [caught_up] }
        subscription: { $ref: '#/components/schemas/SubscriptionNumber' }
        cursor: { $ref: '#/components/schemas/Cursor' }
    NodesFrame:
      description: The list of nodes. The frame's other fields are the same as in `/cluster`, and may likewise change.
      type: object
      required: [type]
      properties:
        type: { type: string, enum: [nodes] }
    PingFrame:
      type: object
      additionalProperties: false
      required: [type]
      properties:
        type: { type: string, enum: [ping] }
    ErrorFrame:
      type: object
      additionalProperties: false
      required: [type, error]
      properties:
        type: { type: string, enum: [error] }
        subscription: { $ref: '#/components/schemas/SubscriptionNumber' }
        id: { $ref: '#/components/schemas/RequestId' }
        status: { type: integer, description: 'With `id`, the status that the request would have got over HTTP.' }
        error: { $ref: '#/components/schemas/ErrorDetails' }
        outcome: { type: string, enum: [unknown] }
        retry_after: { type: number }

    # Tryton
    TrytonPoll:
      type: object
      required: [channels]
      properties:
        channels: { anyOf: [{ $ref: '#/components/schemas/Channels' }, { $ref: '#/components/schemas/Name' }] }
        last_message: { type: [string, 'null'] }
    TrytonMessage:
      type: object
      additionalProperties: false
      required: [channel, message]
      properties:
        channel: { anyOf: [{ $ref: '#/components/schemas/Name' }, { type: 'null' }] }
        message: { anyOf: [{ $ref: '#/components/schemas/Message' }, { type: 'null' }] }
        gap: { $ref: '#/components/schemas/Flag' }
    Notify:
      description: Name a user or a client. If both are named, only the client is notified.
      type: object
      additionalProperties: false
      required: [title]
      properties:
        title: { type: string }
        body: { type: [string, 'null'] }
        priority: { type: [integer, 'null'], minimum: 0, maximum: 3, default: 1 }
        user: { type: [string, integer, 'null'] }
        client: { type: [string, integer, 'null'] }
        min_replicas: { type: [integer, 'null'], minimum: 1, default: 1 }

    # Other responses
    Error:
      type: object
      additionalProperties: false
      required: [error]
      properties:
        error: { $ref: '#/components/schemas/ErrorDetails' }
        outcome:
          type: string
          enum: [unknown, partial]
          description: >-
            If this field is absent, nothing was stored. With `unknown`, the message may still be delivered, so retry with the same key.
            With `partial`, the batch is stored except for its `errors`, and the next four fields describe the stored messages.
        message_ids: { type: array, items: { type: string } }
        versions: { type: array, items: { $ref: '#/components/schemas/StateVersion' } }
        replicas: { $ref: '#/components/schemas/Replicas' }
        duplicates: { $ref: '#/components/schemas/Duplicates' }
        retry_after: { $ref: '#/components/schemas/RetryAfter' }
    ErrorDetails:
      type: object
      additionalProperties: false
      required: [code, message]
      properties:
        code: { type: string }
        message: { type: string }
        limit: { type: string, description: The limit that was reached. }
        max_bytes: { $ref: '#/components/schemas/MaxBytes' }
        banned: { $ref: '#/components/schemas/Flag', description: 'The user is banned, so a new token is refused too.' }
        channels: { type: array, items: { type: string }, description: All channels and patterns of a subscription that are `forbidden`. }
        errors:
          description: The errors of the individual messages of a batch that were refused.
          type: array
          items:
            type: object
            additionalProperties: false
            required: [index, code, message, status]
            properties:
              index: { type: integer, description: 'The position in `messages`, from 0.' }
              code: { type: string }
              message: { type: string }
              status: { type: integer }
              retry_after: { $ref: '#/components/schemas/RetryAfter' }
              max_bytes: { $ref: '#/components/schemas/MaxBytes' }
    RetryAfter: { type: number, description: 'Seconds, as in the header `Retry-After`. With `unauthorized` or `forbidden`, a revocation covers the token, but not one that is issued this much later.' }
    MaxBytes: { type: integer, description: 'With `too_large`, the limit that was exceeded, if it is a number of bytes.' }
    IssuedTicket:
      type: object
      additionalProperties: false
      required: [ticket, expires_in]
      properties:
        ticket: { type: string }
        expires_in: { type: number, description: The lifetime of the ticket in seconds. }
    Health:
      type: object
      additionalProperties: false
      required: [status]
      properties:
        status: { type: string }
    ClientList:
      type: object
      additionalProperties: false
      required: [answered, missing, total, clients, events]
      properties:
        answered: { type: array, items: { type: string } }
        missing: { type: array, items: { type: string }, description: The nodes and workers that did not respond. }
        total: { type: integer, description: 'The number of matching clients, including those beyond `limit`.' }
        clients: { type: array, items: { $ref: '#/components/schemas/ConnectedClient' } }
        events: { type: array, items: { $ref: '#/components/schemas/UserIncident' } }
    ConnectedClient:
      type: object
      additionalProperties: false
      required: [node, address, tenant, transport, channels, channel_count, since, behind_bytes, behind]
      properties:
        node: { type: string }
        user: { type: string }
        address: { type: string }
        tenant: { type: string }
        transport: { type: string, enum: [ws, sse, poll, centrifugo, embedded] }
        channels: { type: array, items: { type: string }, maxItems: 20 }
        channel_count: { type: integer }
        since: { type: string, description: An ISO 8601 timestamp. }
        behind_bytes: { type: integer }
        behind: { type: boolean }
        expires: { type: string, description: An ISO 8601 timestamp. }
    UserIncident:
      type: object
      additionalProperties: false
      required: [time, node, address, tenant, type, reason, count]
      properties:
        time: { type: string, description: An ISO 8601 timestamp. }
        node: { type: string }
        user: { type: string }
        address: { type: string }
        tenant: { type: string }
        type: { type: string, enum: [refusal, gap, disconnect] }
        reason: { type: string }
        count: { type: integer }
    Top:
      type: object
      additionalProperties: false
      required: [answered, missing, channels, tenants, users]
      properties:
        answered: { type: array, items: { type: string } }
        missing: { type: array, items: { type: string }, description: The nodes and workers that did not respond. }
        channels: { type: array, items: { $ref: '#/components/schemas/TopRow' } }
        tenants: { type: array, items: { $ref: '#/components/schemas/TopRow' } }
        users: { type: array, items: { $ref: '#/components/schemas/TopRow' } }
    TopRow:
      type: object
      additionalProperties: false
      required: [tenant, name, rate, messages, bytes, subscribers]
      properties:
        tenant: { type: string }
        name: { type: string, description: The channel or user. Empty if there is none. }
        rate: { type: integer, description: Messages per second. }
        messages: { type: integer }
        bytes: { type: integer }
        subscribers: { type: integer }
    HistoryPage:
      type: object
      additionalProperties: false
      required: [node, time, gap, messages]
      properties:
        node: { type: string }
        time: { type: string, description: An ISO 8601 timestamp. }
        gap: { type: boolean }
        messages: { type: array, items: { $ref: '#/components/schemas/KeptMessage' } }
        next: { type: string }
    KeptMessage:
      type: object
      additionalProperties: false
      required: [time, text]
      properties:
        time: { type: string, description: An ISO 8601 timestamp. }
        sender: { type: string }
        text: { type: string, description: The JSON of the message. }
    OccupancyQuery:
      type: object
      additionalProperties: false
      description: At most 1,000 names in total.
      properties:
        channels: { type: array, items: { $ref: '#/components/schemas/Name' } }
        users: { type: array, items: { $ref: '#/components/schemas/UserId' } }
    Occupancy:
      type: object
      additionalProperties: false
      required: [channels, users]
      properties:
        channels: { type: object, additionalProperties: { anyOf: [{ type: integer }, { type: string, enum: [unknown] }] } }
        users: { type: object, additionalProperties: { type: string, enum: [online, offline, unknown] } }
    OccupancyWatch:
      type: object
      additionalProperties: false
      required: [kind]
      properties:
        kind: { type: string, enum: [channels, users] }
        pattern: { $ref: '#/components/schemas/Name' }
        cursor: { type: string, description: The cursor of the previous response. Omit it in the first request. }
        timeout: { type: number, minimum: 0, description: 'How long to wait for a change, in seconds.' }
    OccupancyChanges:
      type: object
      additionalProperties: false
      required: [buckets, complete, more, cursor]
      properties:
        buckets:
          type: array
          items:
            type: object
            additionalProperties: false
            required: [id, active, pending]
            properties:
              id: { type: integer }
              active: { type: array, items: { type: string }, description: The names that have subscribers. }
              pending: { type: array, items: { type: string }, description: The names that are in a grace period. }
        complete: { type: boolean, description: 'If false, a name that a bucket lacks may still have subscribers.' }
        more: { type: boolean, description: True if further buckets have yet to be compared. }
        cursor: { type: string }
    Purge:
      type: object
      additionalProperties: false
      description: Names 1 to 100 channels and patterns.
      properties:
        channels: { type: array, items: { $ref: '#/components/schemas/Name' } }
        patterns: { type: array, items: { $ref: '#/components/schemas/Name' }, description: Each must end in its only `*`. }
        key: { type: string, description: 'An idempotency key of 1 to 256 bytes. Within the retention time, a retry with the same key removes no later messages.' }
    Revoke:
      type: object
      additionalProperties: false
      description: >-
        Name either `user` or `users`. Without `channels` and `patterns`, all channels are revoked.
        A request takes at most 1,000 users, counting a user once for each channel and pattern.
      properties:
        user: { $ref: '#/components/schemas/UserId' }
        users: { type: array, minItems: 1, items: { $ref: '#/components/schemas/UserId' } }
        channels:
          description: 'A name such as `doc:7` also stands for `doc:7:*`, `presence:doc:7` and `presence:doc:7:*`.'
          type: array
          items: { $ref: '#/components/schemas/Name' }
        patterns:
          description: Each pattern must end in its only `*`. It also stands for the rooms of its channels.
          type: array
          items: { $ref: '#/components/schemas/Name' }
        ban: { type: string, description: 'When the ban ends: an ISO 8601 timestamp with a time zone, or `forever`. The value `lift` ends a ban, and revokes no tokens. Not with `channels` or `patterns`.' }
        key: { type: string, description: 'An idempotency key of 1 to 256 bytes. Within the retention time, a retry with the same key changes nothing, and so cannot undo a later call.' }
    Revoked:
      type: object
      additionalProperties: false
      required: [answered, missing]
      properties:
        answered: { type: array, items: { type: string } }
        missing: { type: array, items: { type: string } }
        saved: { type: array, items: { type: string }, description: The nodes that have synced the change to their state file. Absent if no node that answered has to save it. }
        unsaved: { type: array, items: { type: string }, description: "The nodes that could not write their state file in time. For a revocation, also the members without one." }
    RevocationList:
      type: object
      additionalProperties: false
      required: [node, total, revocations]
      properties:
        node: { type: string }
        total: { type: integer }
        revocations:
          type: array
          items:
            type: object
            additionalProperties: false
            required: [kind, user, tenant, time]
            properties:
              kind: { type: string, enum: [tokens, ban] }
              user: { type: string }
              tenant: { type: string }
              channel: { type: string, description: 'The channel that the user is removed from. Without this field and `pattern`, all channels are revoked.' }
              pattern: { type: string, description: The pattern that the user is removed from. }
              time: { type: string, description: A revocation of the kind `tokens` covers the tokens that are dated up to a second after this time. }
              until: { type: string, description: When the revocation or ban ends. Absent if a ban lasts until it is lifted. }

// The events that a node writes to its log. They only inform the operator: no event changes what the node does.

/** An event for the node's log, such as `member_lost`. */
export interface Report {
  readonly event: keyof typeof reportLevels
  readonly detail?: { readonly [field: string]: string | number | boolean | readonly string[] | undefined }
}

/** The log level of each event. docs/reference/log-events.md is generated from this table and its comments. */
export const reportLevels = {
  /** A request was allowed or denied. Logged only with authentication. */
  access: 'debug',
  /** This node has proposed a change of membership. */
  view_proposed: 'debug',
  /** A user's ban was lifted. */
  ban_lifted: 'info',
  /** How many streaming connections (the field `users`), and how many messages of 200 bytes, fit into the node, and which setting raises each number. */
  capacity: 'info',
  /** A client has sent a bad request, or was disconnected. `unreported` counts repeats that were not logged. */
  http_client_error: 'info',
  /** `--jwks-url` responds again. */
  keys_available: 'info',
  /** Not all limits fit the memory or the open files, which is normal in a container. `memory_mib` is the heap budget, `--max-memory`. */
  limits_exceed_memory: 'info',
  /** A connection to a peer was established. */
  linked: 'info',
  /** The node has connected to NATS. */
  log_connected: 'info',
  /** The outbox is no longer failing at this node. */
  outbox_resumed: 'info',
  /** A reload has removed a cluster secret or CA, so peers must authenticate again. */
  peer_trust_removed: 'info',
  /** The node has `--auth`, but no cluster secret or `--peer-ca`, so it has opened no port for other nodes. */
  peer_port_closed: 'info',
  /** A peer does not respond, or hangs up while connecting. That is normal in a rollout. If it lasts, check the network. */
  peer_unreachable: 'info',
  /** The configuration was reloaded. The level is `warn` if `needs_restart` lists an option. */
  reloaded: 'info',
  /** The node has opened its ports. It may not be ready yet. */
  started: 'info',
  /** The node has no `--state-file`, and saves its state in this default file. */
  state_file_chosen: 'info',
  /** The state file can be written again. */
  state_saved: 'info',
  /** The node has shut down. */
  stopped: 'info',
  /** The node receives the notifications of a Tryton database. */
  tryton_listening: 'info',
  /** The Tryton server (trytond) responds again. */
  trytond_available: 'info',
  /** A connection to a peer was closed. */
  unlinked: 'info',
  /** Channels were purged. */
  purged: 'info',
  /** A user's tokens were revoked, or the user was banned. */
  user_revoked: 'info',
  /** A change of membership was given up, because some nodes did not respond. */
  view_abandoned: 'info',
  /** The membership has changed. */
  view_installed: 'info',
  /** The endpoint of `--webhook-url` accepts requests again. */
  webhook_delivered: 'info',
  /** `CARILLON_API_KEY` is set, but only the keys of `--api-key-file` apply. */
  api_key_ignored: 'warn',
  /** A certificate has expired, or expires within 14 days. */
  certificate_expiring: 'warn',
  /** NATS has not deleted purged messages. They stay hidden, and the node tries again in a minute. */
  purge_incomplete: 'warn',
  /** This node's clock differs from that of most other nodes. */
  clock_skew: 'warn',
  /** The last cluster member stopped before a joining node had copied its messages. */
  handover_incomplete: 'warn',
  /** The node has raised the maximum age of an existing JetStream stream to `seconds`, to match its options. */
  jetstream_age_raised: 'info',
  /** The NATS user lacks the permission for a subject. */
  jetstream_denied: 'warn',
  /** NATS is unreachable, or has dropped the node. `reason` has the cause. */
  jetstream_disconnected: 'warn',
  /** An existing JetStream stream has fewer replicas than a new one would get. `reason` has the command that adds them. */
  jetstream_few_replicas: 'warn',
  /** NATS refuses a request, for example because of full storage or an outdated server version. */
  jetstream_refused: 'warn',
  /** Idempotency keys were evicted early, so a late retry may be stored twice. */
  keys_evicted: 'warn',
  /** `--jwks-url` has failed. The node keeps using the keys that it has. */
  keys_not_refreshed: 'warn',
  /** `--jwks-url` has failed, and tokens cannot be verified. */
  keys_unavailable: 'warn',
  /** Another node has crashed or stopped responding. */
  member_lost: 'warn',
  /** A node acknowledges messages too slowly or keeps pausing, and is excluded from the cluster. */
  member_stalled: 'warn',
  /** Messages were evicted early, because memory is full. */
  messages_evicted: 'warn',
  /** A name in `--join` or `--observe` does not resolve. */
  dns_lookup_failed: 'warn',
  /** The node has stopped serving clients. */
  not_ready: 'warn',
  /** Tryton notifications could not be published, and are lost. */
  notifications_dropped: 'warn',
  /** A browser's origin is not in `--cors-origin`. */
  origin_refused: 'warn',
  /** The node has begun to shed requests. */
  overloaded: 'warn',
  /** Like `peer_port_closed`, at a node that was given a `--peer-listen`. */
  peer_listen_ignored: 'warn',
  /** A peer connection was refused, or closed after a protocol error. */
  peer_rejected: 'warn',
  /** The peer port has no authentication. */
  peer_secret_missing: 'warn',
  /** A peer does not read fast enough, and its send buffer is full. */
  peer_too_slow: 'warn',
  /** Producer sequence numbers were evicted early, so a late retry may be stored twice. */
  producers_evicted: 'warn',
  /** Requests of Tryton clients come through a proxy that is not in `--trust-proxy`. */
  proxy_not_trusted: 'warn',
  /** The node has too little memory for the rooms of its cluster, and refuses subscriptions to them. */
  rooms_evicted: 'warn',
  /** A setting that must be equal on all nodes differs. */
  config_mismatch: 'warn',
  /** Tokens are dated ahead of this node's clock. Revocations allow for that. */
  signer_clock_ahead: 'warn',
  /** The kernel refuses the socket `option`, as a sandbox may. Clients that do not read can then fill the container's memory. */
  socket_buffers_unbounded: 'warn',
  /** The default state file is new, but there are others. If one is this node's, pass it as `--state-file`. */
  state_file_new: 'warn',
  /** By this node's clock, the state file was saved over a year ago, or in the future. `reason` says what to check. */
  state_file_age: 'warn',
  /** Bans and last values are lost, because the only member that had them stopped without a state file. */
  state_discarded: 'warn',
  /** A JetStream stream cannot be read. The node retries. */
  stream_lost: 'warn',
  /** A JetStream stream was deleted or replaced. Its subscribers receive a gap. */
  stream_replaced: 'warn',
  /** This node could not respond to a cluster-wide admin query. */
  survey_failed: 'warn',
  /** The connection to a Tryton database has failed. */
  tryton_lost: 'warn',
  /** A Tryton notification was invalid. */
  tryton_refused: 'warn',
  /** trytond does not get the addresses of clients from this node, so it may refuse valid sessions. */
  trytond_misconfigured: 'warn',
  /** trytond does not respond, so sessions cannot be checked. */
  trytond_unavailable: 'warn',
  /** The node has not been ready for some seconds. The reason names the nodes and addresses that it waits for. */
  waiting_for_peers: 'warn',
  /** The node cannot use the database of `--outbox`, or the `row` blocks all later ones. The node retries. */
  outbox_failed: 'warn',
  /** Some `rows` of the outbox were refused, and now have an `error`. The other fields describe the first one. */
  outbox_refused: 'warn',
  /** Messages of `--webhook-channels` were gone before they could be posted. The endpoint has received a gap. */
  webhook_gap: 'warn',
  /** A request to `--webhook-url` has failed. The node retries. */
  webhook_failed: 'warn',
  /** The `authenticate` function of an embedded node has failed. */
  authenticate_failed: 'error',
  /** The process has no free file descriptors, and cannot accept connections. */
  descriptors_exhausted: 'error',
  /** Another node has the same `--name`, so this one stops. */
  duplicate_node_name: 'error',
  /** An unexpected error has occurred on the client port. Please report it. */
  http_internal_error: 'error',
  /** The node has found its state inconsistent, and stops. Please report this bug. */
  invariant_broken: 'error',
  /** Acknowledged messages may be lost, for example after most nodes crash. Every subscriber receives a gap. */
  memory_lost: 'error',
  /** This node has met a cluster with another history, and has dropped its own messages to join that cluster. */
  history_discarded: 'error',
  /** The node stops because of a bug. Please report it. */
  node_failed: 'error',
  /** A frame for a peer exceeds the size limit. */
  peer_frame_too_large: 'error',
  /** The new configuration is invalid, so the old one stays in effect. */
  reload_failed: 'error',
  /** One request has failed because of a bug. Please report it. */
  request_failed: 'error',
  /** A response could not be sent because of a bug. Please report it. */
  response_failed: 'error',
  /** The state file cannot be written. */
  state_not_saved: 'error',
  /** A worker process has ended, and is restarted. */
  worker_exited: 'error',
  /** A worker process hangs, and is replaced. */
  worker_unresponsive: 'error',
} as const

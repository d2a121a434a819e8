// The table of all options of a node. Flags, environment variables, configuration files, `--help`, the validation and
// the reference page are all derived from this table. `limits.ts` says which limits each option sets.
import { coreDefaults as core } from '../../core/options.js'
import { httpDefaults as http } from '../http/limits.js'

export type OptionKind =
  keyof Types | 'text' | 'file' | 'word' | 'choice' | 'address' | 'url' | 'servers' | 'database' | 'auth'

/**
 * Describes one option of a node: its type, default, valid range and help text. Internal limits become options only if
 * the documentation tells users to change them.
 */
export interface Spec {
  readonly kind: OptionKind
  readonly default: string | number | boolean | readonly string[]
  readonly min?: number
  readonly max?: number
  readonly choices?: readonly string[]
  /** The option is listed by `--help-all`, but not by `--help`. */
  readonly advanced?: true
  /** The option may be empty. The node then uses a computed value, or none. */
  readonly blank?: true
  /**
   * The value is a secret. It is never logged and has no flag, because every user of the machine can read a process's
   * arguments.
   */
  readonly secret?: true
  /** The value may contain a password, so error messages do not repeat it. */
  readonly masked?: true
  /** A running node applies a new value of the option, or new content of the file that it names, on SIGHUP. */
  readonly reload?: true
  readonly help: string
}

type Specs = { readonly [name: string]: Spec }

const kib = 2 ** 10
const mib = 2 ** 20
const gib = 2 ** 30
const million = 1_000_000

// biome-ignore format: a table with two lines per option
const node = {
  listen: { kind: 'address', default: '127.0.0.1:7400',
    help: 'Address and port for clients. Port 0 picks a free port. A host name binds all of its addresses.' },
  url: { kind: 'url', default: '', blank: true, max: 2048,
    help: 'Public URL of this node, if it differs from --listen.' },
  adminListen: { kind: 'address', default: '', blank: true,
    help: 'Separate address for metrics and status, without authentication. Without --auth, it also lists users and channels, and can remove nodes.' },
  healthListen: { kind: 'address', default: '', blank: true,
    help: 'Separate address that serves only /livez and /readyz, without TLS.' },
  workers: { kind: 'processes', default: 0, min: 0, max: 256,
    help: 'Number of worker processes that serve clients on the same port. With auto, it is the number of CPU cores minus one. With 0, the main process serves clients.' },
  name: { kind: 'text', default: '', blank: true, max: 128,
    help: 'Node name. It must be unique in the cluster and stable across restarts. Defaults to the peer address, or without one to --listen.' },
  machine: { kind: 'text', default: '', blank: true, max: 253,
    advanced: true, help: 'Name of the host that runs this node. With it, carillon doctor warns if the loss of one host would stop the cluster.' },
  drainTimeout: { kind: 'seconds', default: 10, min: 0, max: 3600,
    advanced: true, help: 'Time limit for a graceful shutdown, during which the node fails /readyz, closes client connections and finishes pending publishes.' },
  logLevel: { kind: 'choice', reload: true, default: 'info', choices: ['debug', 'info', 'warn', 'error', 'silent'],
    help: 'Minimum log level.' },
  logFormat: { kind: 'choice', default: 'auto', choices: ['auto', 'json', 'text'],
    help: 'Log format. auto uses text on a terminal and JSON otherwise.' },
} as const satisfies Specs

// biome-ignore format: a table with two lines per option
const cluster = {
  peerListen: { kind: 'address', default: '127.0.0.1:7500',
    help: 'Address and port for other nodes. Port 0 picks a free port. A host name binds all of its addresses. With --auth, it opens only with --secret-file or --peer-ca.' },
  advertise: { kind: 'address', default: '', blank: true,
    help: 'Address that other nodes connect to, if it differs from --peer-listen.' },
  join: { kind: 'addresses', reload: true, default: [],
    help: 'Peer addresses of all members. A DNS name or a virtual IP can stand for several nodes. Without --join and --quorum, the node is a cluster of one.' },
  quorum: { kind: 'count', reload: true, default: 0, min: 0, max: core.maxMembers,
    help: 'Fewest members with which this node serves. 0 means a majority of the addresses in --join with this node, and at least 2. Set it if one address stands for several nodes. A cluster admits at most twice this many members, and always needs a majority of them.' },
  observe: { kind: 'addresses', default: [],
    help: 'Run as an observer that follows the nodes at these peer addresses. An observer is a non-voting replica: it serves clients, but publishes do not wait for it.' },
  maxObserverLag: { kind: 'seconds', default: core.maxObserverLagMs / 1000, min: 0.1, max: 3600,
    advanced: true, help: 'With --observe or --jetstream: maximum replication lag. Beyond it, the node reports not ready and moves its clients to other nodes.' },
  cluster: { kind: 'text', default: 'carillon', min: 1, max: 128,
    help: 'Cluster name. Only nodes with the same cluster name connect to each other.' },
  balance: { kind: 'choice', reload: true, default: 'on', choices: ['on', 'off'],
    help: 'Move subscribers from busier nodes and workers to less busy ones.' },
  suspectTimeout: { kind: 'seconds', default: core.suspectTimeoutMs / 1000, min: 0.5, max: 300,
    advanced: true, help: 'How long a node can be unreachable before the cluster continues without it.' },
  deadNodeTimeout: { kind: 'seconds', default: core.deadNodeTimeoutMs / 1000, min: 1, max: 31_536_000,
    advanced: true, help: 'How long the cluster keeps the data needed to resume the clients of an unreachable node. That node counts as a member until carillon remove.' },
} as const satisfies Specs

// biome-ignore format: a table with two lines per option
const jetstream = {
  jetstream: { kind: 'servers', default: '', blank: true, masked: true, max: 4096,
    help: 'Store messages in NATS JetStream on these servers (nats://host:4222,…). The nodes then need no peer connections.' },
  jetstreamPrefix: { kind: 'word', default: 'carillon', min: 1, max: 32,
    advanced: true, help: 'Prefix for the names of JetStream streams and subjects. Nodes with the same prefix form one cluster.' },
  jetstreamReplicas: { kind: 'count', default: 0, min: 0, max: 5,
    advanced: true, help: 'Number of replicas for new JetStream streams. 0 means three on a NATS cluster, and one on a single server.' },
  jetstreamStorage: { kind: 'choice', default: 'file', choices: ['file', 'memory'],
    advanced: true, help: 'Storage type for new JetStream streams.' },
  jetstreamRetentionSeconds: { kind: 'seconds', default: 0, min: 0, max: 31_536_000,
    advanced: true, help: 'How long clients can read messages from JetStream. 0 uses --retention-seconds.' },
  jetstreamRetentionBytes: { kind: 'bytes', default: core.retentionBytes, min: mib, max: 1024 * gib,
    advanced: true, help: 'Maximum size of each JetStream stream. The NATS servers reserve this much space.' },
  jetstreamCredentials: { kind: 'file', reload: true, default: '', blank: true,
    advanced: true, help: 'NATS credentials file (.creds), or a file with an NKey seed.' },
  jetstreamTokenFile: { kind: 'file', reload: true, default: '', blank: true,
    advanced: true, help: 'File with the NATS authentication token.' },
  jetstreamTlsCa: { kind: 'file', reload: true, default: '', blank: true,
    advanced: true, help: 'PEM file with the CA certificates of the NATS servers.' },
} as const satisfies Specs

// biome-ignore format: a table with two lines per option
const access = {
  secret: { kind: 'text', reload: true, default: '', blank: true, secret: true, min: 32, max: 4096,
    help: 'Shared cluster secret.' },
  secretFile: { kind: 'file', reload: true, default: '', blank: true,
    help: 'File with the shared cluster secret. Additional lines hold old secrets that are still accepted, for rotation.' },
  tlsCert: { kind: 'file', reload: true, default: '', blank: true,
    help: 'PEM file with the certificate chain of this node. Enables TLS on the client and peer ports, and is also the client certificate for NATS.' },
  tlsKey: { kind: 'file', reload: true, default: '', blank: true,
    help: 'PEM file with the private key for --tls-cert.' },
  peerCa: { kind: 'file', reload: true, default: '', blank: true,
    help: 'PEM file with the CA that signs node certificates. Enables mutual TLS between nodes, which replaces --secret-file.' },
  auth: { kind: 'auth', default: 'none',
    help: 'Client authentication: none, jwt (signed tokens) or trytond=URL (sessions of a Tryton ERP server, subscribe only).' },
  jwtSecret: { kind: 'text', reload: true, default: '', blank: true, secret: true, min: 32, max: 4096,
    help: 'Token signing secret (HS256).' },
  jwtSecretFile: { kind: 'file', reload: true, default: '', blank: true,
    help: 'File with the token signing secret (HS256). Secrets on additional lines are also accepted, for rotation.' },
  jwtKeyFile: { kind: 'file', reload: true, default: '', blank: true,
    help: 'File with the public keys that verify tokens (RS256, ES256), in PEM or JWKS format.' },
  jwksUrl: { kind: 'url', reload: true, default: '', blank: true, max: 2048,
    help: 'URL of the JWKS that verifies tokens (RS256, ES256).' },
  jwksCacheTtl: { kind: 'seconds', reload: true, default: 600, min: 1, max: 86_400,
    advanced: true, help: 'How often the JWKS is refreshed. A removed key stays valid for up to this long, or longer if the URL is unreachable.' },
  jwtIssuer: { kind: 'text', default: '', blank: true, max: 2048,
    help: 'Required value of the iss claim. If empty, any issuer is accepted.' },
  jwtAudience: { kind: 'text', default: '', blank: true, max: 2048,
    help: 'Required value of the aud claim. --jwks-url needs it. Without it, public keys verify only tokens that have no aud.' },
  revokedTokens: { kind: 'file', reload: true, default: '', blank: true,
    help: 'File that lists revoked tokens by ID (jti), user or issue time.' },
  maxTokenLifetime: { kind: 'seconds', default: 86_400, min: 1, max: 315_360_000,
    help: 'Longest lifetime of a token. A revocation is retained for this long.' },
  jwtLeeway: { kind: 'seconds', default: 10, min: 0, max: 300,
    advanced: true, help: 'Allowed clock skew between the node and the token issuer.' },
  jwtCookie: { kind: 'text', default: 'carillon', blank: true, max: 128,
    advanced: true, help: 'Name of the cookie that can carry the token. An empty name disables cookies.' },
  authCacheTtl: { kind: 'seconds', default: 30, min: 0, max: 300,
    advanced: true, help: 'How long a session is cached after trytond, or the authenticate function of an embedded node, has accepted it.' },
  apiKey: { kind: 'text', reload: true, default: '', blank: true, secret: true, min: 16, max: 4096,
    help: 'API key for trusted backends, sent as a Bearer token. It has every permission but admin, and is ignored beside --api-key-file.' },
  apiKeyFile: { kind: 'file', reload: true, default: '', blank: true,
    help: 'File with API keys for trusted backends, one per line. Each key has only the permissions that its line names.' },
  insecure: { kind: 'flag', default: false,
    help: 'Allow a public --listen or --admin-listen without --auth.' },
  example: { kind: 'flag', default: http.example,
    advanced: true, help: 'Serve the demo chat at /example even though clients must authenticate.' },
  allowHost: { kind: 'hosts', reload: true, default: http.allowHost,
    help: 'Allowed Host headers for --admin-listen, and for clients when --auth is none. * allows any. IP addresses, --url and private host names are always allowed.' },
  corsOrigin: { kind: 'origins', reload: true, default: http.corsOrigins,
    help: 'Browser origins that may publish and subscribe (CORS). * allows any.' },
} as const satisfies Specs

// biome-ignore format: a table with two lines per option
const retention = {
  retentionCount: { kind: 'count', default: core.retentionCount, min: 1, max: million,
    help: 'Number of messages retained per channel.' },
  channelRetention: { kind: 'retentions', default: core.channelRetention,
    help: 'Retention by channel pattern; the first match applies. llm:*=100000 retains that many messages. user:*=100:24h retains 100 for 24 hours. state:*=newest retains only the latest, and does not report skipped messages. sensor:*=newest:30d retains the last value for that long. pos:*=ephemeral:30s makes every message ephemeral, with that time to live. An age ends in s, m, h or d.' },
  retentionSeconds: { kind: 'seconds', default: core.retentionMs / 1000, min: 1, max: 86_400,
    help: 'How long messages and idempotency keys are retained.' },
  retentionBytes: { kind: 'bytes', default: 0, min: 0, max: 64 * gib,
    help: "Maximum total size of the messages that the node retains. Each counts with its channel name and 200 bytes. 0 uses the free memory of the container, or 256 MiB without a memory limit and in an embedded node." },
  stateFile: { kind: 'file', default: '', blank: true,
    help: 'File in which this node saves bans, revocations and last values, so that they survive a stop of all nodes, or off. Each node needs its own. With --auth, carillon start chooses one by default.' },
  memoryLimit: { kind: 'bytes', default: 0, min: 0, max: 1024 * gib,
    help: 'Memory limit of the container, for platforms that hide it from the process. 0 reads it from the cgroup and its parents. The lower of the two applies.' },
  maxMemory: { kind: 'bytes', default: 0, min: 0, max: 1024 * gib,
    help: 'Heap memory budget. Message metadata gets 25%. Channels and client connections get 75%, and new ones are refused beyond that. 0 uses 60% of the Node.js heap limit.' },
  maxChannels: { kind: 'count', default: core.maxChannels, min: 1, max: 100 * million,
    help: 'Maximum number of channels with retained messages.' },
  maxTenantShare: { kind: 'count', default: core.maxTenantShare, min: 1, max: 100,
    advanced: true, help: 'Per-tenant quota, as a percentage of the capacity that other tenants are not using. Applies to memory, channels, polls, streaming connections, subscriptions and inbound bytes.' },
} as const satisfies Specs

// biome-ignore format: a table with two lines per option
const publishing = {
  maxMessageBytes: { kind: 'bytes', default: http.maxMessageBytes, min: kib, max: 16 * mib,
    help: 'Maximum size of a message or any other request body. Use the same value on all nodes.' },
  maxBatchBytes: { kind: 'bytes', default: http.maxBatchBytes, min: kib, max: 256 * mib,
    advanced: true, help: 'Maximum total size of the messages in one request or WebSocket message.' },
  publishTimeout: { kind: 'seconds', default: core.publishTimeoutMs / 1000, min: 0.1, max: 300,
    advanced: true, help: 'Time limit for a publish. After it, the publish fails with outcome_unknown: the message may or may not be stored.' },
  publishRate: { kind: 'count', default: http.publishRate, min: 0, max: 1_000_000_000,
    help: 'Maximum publishes and presence joins per second for each user. Clients without a user ID are limited per IP address. Each 4 KiB counts as one message. 0 means no limit.' },
  publishBurst: { kind: 'count', default: http.publishBurst, min: 1, max: 1_000_000_000,
    advanced: true, help: 'Burst size for --publish-rate, in messages. A larger batch is accepted only if the token bucket is full, and delays the next publish.' },
  outbox: { kind: 'database', default: '', blank: true, masked: true,
    help: 'PostgreSQL URL of the database whose table outbox the cluster relays.' },
  trytonListen: { kind: 'databases', default: [], masked: true,
    advanced: true, help: 'PostgreSQL URLs of trytond databases whose notifications this node publishes (repeatable).' },
} as const satisfies Specs

// biome-ignore format: a table with two lines per option
const subscribing = {
  maxPresenceMembers: { kind: 'count', default: core.maxPresenceMembers, min: 1, max: 1000,
    help: 'Maximum number of members in a presence list. Larger rooms report only a count.' },
  presenceTimeout: { kind: 'seconds', default: core.presenceTimeoutMs / 1000, min: 2, max: 3600,
    advanced: true, help: 'How long a room member stays listed after its last poll, or after its node has failed. Capped at --retention-seconds.' },
  presenceGrace: { kind: 'seconds', default: core.presenceGraceMs / 1000, min: 0.5, max: 3600,
    advanced: true, help: 'How long a room member stays listed after its last connection has closed. Up to --presence-timeout just after a failover or rebalancing.' },
  trackChannels: { kind: 'patterns', default: core.trackChannels,
    help: 'Count the subscribers of the channels that match these patterns, such as feed:*, for occupancy queries and events.' },
  trackUsers: { kind: 'flag', default: core.trackUsers,
    help: 'Track which users are online, for occupancy queries and events.' },
  webhookUrl: { kind: 'url', default: '', blank: true, max: 2048,
    help: 'URL to which the cluster posts occupancy events, and the messages of --webhook-channels.' },
  webhookChannels: { kind: 'patterns', default: [],
    help: 'Post the messages of the channels that match these patterns, such as inbox:*, to --webhook-url.' },
  webhookSecretFile: { kind: 'file', reload: true, default: '', blank: true,
    help: 'File with the secret that signs webhooks. Secrets on additional lines also sign them, for rotation.' },
  longPollTimeout: { kind: 'seconds', default: http.longPollTimeoutMs / 1000, min: 0.1, max: 3600,
    advanced: true, help: 'Maximum time that a long poll waits for a message.' },
  maxStreamingConnections: { kind: 'count', default: 0, min: 0, max: 10 * million,
    help: 'Maximum number of streaming connections (WebSocket and SSE). 0 allows 12,000 for each GiB of the memory limit, and at least 12,000, as far as memory and open files suffice.' },
  heartbeatInterval: { kind: 'seconds', default: http.heartbeatIntervalMs / 1000, min: 1, max: 3600,
    help: 'Interval between heartbeats on an idle streaming connection.' },
  compression: { kind: 'choice', default: 'on', choices: ['on', 'off'],
    help: 'Compress WebSocket messages of 512 bytes or more for clients that support it (permessage-deflate).' },
  deltaChannels: { kind: 'patterns', default: http.deltaChannels,
    advanced: true, help: 'Patterns of further channels on which a compressed message may refer to the previous one, such as board:*. Presence lists and channels with a newest rule always do.' },
} as const satisfies Specs

// biome-ignore format: a table with two lines per option
const clients = {
  maxConnections: { kind: 'count', default: 0, min: 0, max: million,
    help: 'Maximum number of client connections. 0 allows 36,000 beside the streaming connections, and at least 48,000, as far as memory and open files suffice.' },
  maxConnectionsPerAddress: { kind: 'count', default: http.maxConnectionsPerAddress, min: 1, max: million,
    help: 'Maximum number of connections per IP address or IPv6 /64 network. Connections via a trusted proxy are exempt if they have a valid token.' },
  trustProxy: { kind: 'networks', reload: true, default: http.trustProxy,
    help: 'Addresses and networks of proxies whose X-Forwarded-For header is trusted. With --auth trytond, local proxies are always trusted.' },
  proxyHops: { kind: 'count', reload: true, default: http.proxyHops, min: 0, max: 16,
    advanced: true, help: 'Number of proxies in front of the node. Use it instead of --trust-proxy if their addresses change.' },
  standardSockets: { kind: 'flag', default: http.standardSockets,
    advanced: true, help: 'Read and write connections with public Node.js APIs only. This is slower, but helps if a new Node.js release causes problems.' },
  maxHeaderBytes: { kind: 'bytes', default: http.maxHeaderBytes, min: kib, max: mib,
    advanced: true, help: 'Maximum size of the request line and headers.' },
  maxUrlBytes: { kind: 'bytes', default: http.maxUrlBytes, min: 256, max: mib,
    advanced: true, help: 'Maximum length of a request URL.' },
  keepAliveTimeout: { kind: 'seconds', default: http.keepAliveTimeoutMs / 1000, min: 1, max: 3600,
    help: 'Idle timeout for HTTP keep-alive connections. Set it higher than the idle timeout of your proxy.' },
} as const satisfies Specs

/** The options, grouped under the headings of `--help`. */
const groups = {
  Node: node,
  Cluster: cluster,
  JetStream: jetstream,
  'Authentication and TLS': access,
  'Retention and memory': retention,
  Publishing: publishing,
  Subscribing: subscribing,
  'Client connections': clients,
}

const table = { ...node, ...cluster, ...jetstream, ...access, ...retention, ...publishing, ...subscribing, ...clients }

export type OptionName = keyof typeof table

/** The TypeScript type of each kind of option. Kinds that are not listed here are strings. */
interface Types {
  flag: boolean
  count: number
  bytes: number
  seconds: number
  processes: number | 'auto'
  addresses: readonly string[]
  origins: readonly string[]
  hosts: readonly string[]
  networks: readonly string[]
  databases: readonly string[]
  retentions: readonly string[]
  patterns: readonly string[]
}

type Value<S extends Spec> = S extends { readonly choices: readonly (infer Choice)[] }
  ? Choice
  : S['kind'] extends keyof Types
    ? Types[S['kind']]
    : string

/**
 * All options of a node. Times are in seconds and sizes in bytes. An empty string means that the node computes the
 * value or uses none.
 */
export type Options = { readonly [Name in keyof typeof table]: Value<(typeof table)[Name]> }

export const optionNames = Object.keys(table) as readonly OptionName[]

/** Converts an option's name to its flag or file key: `retentionCount` becomes `retention-count`. */
export const toKebabCase = (name: string): string => name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)

export const specOf = (name: OptionName): Spec => table[name]

export const defaults = Object.fromEntries(optionNames.map((name) => [name, table[name].default])) as unknown as Options

/** The headings of `--help`, each with its options. */
export const optionGroups = Object.entries(groups).map(([title, group]) => ({
  title,
  names: Object.keys(group) as readonly OptionName[],
}))

/** True if `stateFile` names a file, and is neither unset nor `off`. */
export const hasStateFile = ({ stateFile = '' }: Partial<Options>): boolean => stateFile !== '' && stateFile !== 'off'

/** Returns the URL from `--auth trytond=URL`. Undefined for other kinds of access control. */
export const parseTrytondUrl = (auth: string): string | undefined => /^trytond=(.*)$/.exec(auth)?.[1]

// The table of all options of a node. Flags, environment variables, configuration files, `--help`, the validation and
// the reference page are all derived from this table, so an option is added or changed here only.
import { coreDefaults as core } from '../core/options.js'
import { httpDefaults as http } from '../http/limits.js'

export type OptionKind = keyof Types | 'text' | 'word' | 'choice' | 'address' | 'url' | 'servers' | 'auth'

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

const [kib, mib, gib, million] = [2 ** 10, 2 ** 20, 2 ** 30, 1_000_000]

// biome-ignore format: a table with two lines per option
const node = {
  listen: { kind: 'address', default: '127.0.0.1:7400',
    help: 'Address and port for clients; port 0 takes a free one. A name such as localhost stands for all its addresses.' },
  url: { kind: 'url', default: '', blank: true, max: 2048,
    help: 'Public URL of this node, if it differs from --listen.' },
  adminListen: { kind: 'address', default: '', blank: true,
    help: 'Extra address for metrics and status, without authentication.' },
  workers: { kind: 'processes', default: 0, min: 0, max: 256,
    help: 'Processes that serve the clients of this node, all on its port. auto: one less than the machine has cores; 0: the node serves them itself.' },
  name: { kind: 'text', default: '', blank: true, max: 128,
    help: 'Name of the node: unique in the cluster, the same after a restart. Default: its peer address.' },
  drainTimeout: { kind: 'seconds', default: 10, min: 0, max: 3600,
    advanced: true, help: 'Time limit for a stop, in which a node fails /readyz, ends polls and streaming connections, and waits for publishes in progress.' },
  logLevel: { kind: 'choice', reload: true, default: 'info', choices: ['debug', 'info', 'warn', 'error', 'silent'],
    help: 'Minimum level to log.' },
  logFormat: { kind: 'choice', default: 'auto', choices: ['auto', 'json', 'text'],
    help: 'Format of the log; auto is text on a terminal and JSON elsewhere.' },
} as const satisfies Specs

// biome-ignore format: a table with two lines per option
const cluster = {
  peerListen: { kind: 'address', default: '127.0.0.1:7500',
    help: 'Address and port for other nodes; port 0 takes a free one. A name such as localhost stands for all its addresses.' },
  advertise: { kind: 'address', default: '', blank: true,
    help: 'Address that other nodes dial, if it differs from --peer-listen.' },
  join: { kind: 'addresses', default: [],
    help: 'Peer addresses of other nodes; a DNS name or a virtual address may stand for several nodes.' },
  quorum: { kind: 'count', default: core.quorum, min: 1, max: core.membersMax,
    help: 'A node that reaches fewer members is not ready. With a majority, such as 2 of 3, a split cannot give two orders.' },
  observe: { kind: 'addresses', default: [],
    help: 'Peer addresses of nodes to follow. This node then serves clients, but is not a member, so it costs the cluster little.' },
  maxObserverLag: { kind: 'seconds', default: core.maxObserverLagMs / 1000, min: 0.1, max: 3600,
    advanced: true, help: 'With --observe or --jetstream: a node that is further behind is not ready, and sends its clients elsewhere.' },
  cluster: { kind: 'text', default: 'carillon', min: 1, max: 128,
    help: 'Name of the cluster; only nodes with the same name connect.' },
  balance: { kind: 'choice', reload: true, default: 'on', choices: ['on', 'off'],
    help: 'A node or worker with more than its share of subscribers moves some to the others.' },
  suspectTimeout: { kind: 'seconds', default: core.suspectTimeoutMs / 1000, min: 0.5, max: 300,
    advanced: true, help: 'Silence after which the other nodes exclude a node.' },
  deadNodeTimeout: { kind: 'seconds', default: core.deadNodeTimeoutMs / 1000, min: 1, max: 31_536_000,
    advanced: true, help: 'Silence after which the other nodes forget a node, as after carillon remove. Until then they keep what its clients may need.' },
} as const satisfies Specs

// biome-ignore format: a table with two lines per option
const jetstream = {
  jetstream: { kind: 'servers', default: '', blank: true, masked: true, max: 4096,
    help: 'Use NATS JetStream at these servers (nats://host:4222,…) as the log. Nodes then need no peers.' },
  jetstreamPrefix: { kind: 'word', default: 'carillon', min: 1, max: 32,
    advanced: true, help: 'Prefix of the names of streams and subjects; nodes with the same prefix form one cluster.' },
  jetstreamReplicas: { kind: 'count', default: 1, min: 1, max: 5,
    advanced: true, help: 'Replicas of each stream that a node creates.' },
  jetstreamStorage: { kind: 'choice', default: 'file', choices: ['file', 'memory'],
    advanced: true, help: 'Storage of each stream that a node creates.' },
  jetstreamRetentionSeconds: { kind: 'seconds', default: 0, min: 0, max: 31_536_000,
    advanced: true, help: 'How long the NATS servers keep messages; 0 uses --retention-seconds.' },
  jetstreamRetentionBytes: { kind: 'bytes', default: core.retentionBytes, min: mib, max: 1024 * gib,
    advanced: true, help: 'Maximum bytes of one stream; the NATS servers reserve this much.' },
  jetstreamCredentials: { kind: 'text', reload: true, default: '', blank: true,
    advanced: true, help: 'File with NATS credentials (.creds).' },
  jetstreamTokenFile: { kind: 'text', reload: true, default: '', blank: true,
    advanced: true, help: 'File with the token for the NATS servers.' },
  jetstreamTlsCa: { kind: 'text', reload: true, default: '', blank: true,
    advanced: true, help: 'File with the CA certificates (PEM) of the NATS servers.' },
} as const satisfies Specs

// biome-ignore format: a table with two lines per option
const access = {
  secret: { kind: 'text', reload: true, default: '', blank: true, secret: true, min: 32, max: 4096,
    help: 'Shared secret of the cluster.' },
  secretFile: { kind: 'text', reload: true, default: '', blank: true,
    help: 'File with the shared secret of the cluster; further lines are old secrets that are still accepted.' },
  tlsCert: { kind: 'text', reload: true, default: '', blank: true,
    help: 'File with the certificate (PEM) of this node and its intermediate CAs; both ports then use TLS. NATS servers that ask for a certificate get this one.' },
  tlsKey: { kind: 'text', reload: true, default: '', blank: true,
    help: 'File with the private key (PEM) of --tls-cert.' },
  peerCa: { kind: 'text', reload: true, default: '', blank: true,
    help: 'File with the CA (PEM) of the nodes\' certificates; turns on mutual TLS and replaces --secret-file.' },
  auth: { kind: 'auth', default: 'none',
    help: 'Access control: none, jwt (signed tokens) or trytond=URL (Tryton sessions, which may only subscribe).' },
  jwtSecret: { kind: 'text', reload: true, default: '', blank: true, secret: true, min: 32, max: 4096,
    help: 'Secret that signs tokens (HS256).' },
  jwtSecretFile: { kind: 'text', reload: true, default: '', blank: true,
    help: 'File with the secret that signs tokens (HS256); secrets on further lines are accepted, too.' },
  jwtKeyFile: { kind: 'text', reload: true, default: '', blank: true,
    help: 'File with the public keys of the token issuer (RS256, ES256), as PEM or JSON Web Key Set.' },
  jwksUrl: { kind: 'url', reload: true, default: '', blank: true, max: 2048,
    help: 'URL of the token issuer\'s JSON Web Key Set (RS256, ES256).' },
  jwksCacheTtl: { kind: 'seconds', reload: true, default: 600, min: 1, max: 86_400,
    advanced: true, help: 'How often the key set is fetched. A removed key stays valid at most this long, if the URL answers.' },
  jwtIssuer: { kind: 'text', default: '', blank: true, max: 2048,
    help: 'Required claim iss of tokens; empty accepts any.' },
  jwtAudience: { kind: 'text', default: '', blank: true, max: 2048,
    help: 'Required claim aud of tokens; empty accepts any.' },
  revokedTokens: { kind: 'text', reload: true, default: '', blank: true,
    help: 'File with tokens that are no longer accepted, by id (jti), user or time of issue.' },
  jwtLeeway: { kind: 'seconds', default: 10, min: 0, max: 300,
    advanced: true, help: 'Accepted difference between the clocks of node and token issuer.' },
  jwtCookie: { kind: 'text', default: 'carillon', blank: true, max: 128,
    advanced: true, help: 'Cookie that may carry the token; empty turns cookies off.' },
  authCacheTtl: { kind: 'seconds', default: 30, min: 0, max: 300,
    advanced: true, help: 'How long a confirmed session is trusted before trytond, or the function authenticate of an embedded node, is asked again.' },
  apiKey: { kind: 'text', reload: true, default: '', blank: true, secret: true, min: 16, max: 4096,
    help: 'API key for trusted backends, which may publish and read everything (Authorization: Bearer).' },
  apiKeyFile: { kind: 'text', reload: true, default: '', blank: true,
    help: 'File with API keys for trusted backends, one per line; settings after a key limit it.' },
  insecure: { kind: 'flag', default: false,
    help: 'Accept publishes and subscriptions from everyone on any address.' },
  allowHost: { kind: 'hosts', reload: true, default: http.allowHost,
    help: 'Host names under which clients reach this node without --auth, and admins reach --admin-listen; * accepts any. Addresses, --url and private names need no entry.' },
  corsOrigin: { kind: 'origins', reload: true, default: http.corsOrigins,
    help: 'Origins of web pages that may publish and subscribe; * accepts any.' },
} as const satisfies Specs

// biome-ignore format: a table with two lines per option
const retention = {
  retentionCount: { kind: 'count', default: core.retentionCount, min: 1, max: million,
    help: 'Messages kept per channel.' },
  channelRetention: { kind: 'retentions', default: core.channelRetention,
    help: 'Messages kept in the channels of a pattern, such as answer:*=100000. With state:*=newest, a message replaces the earlier ones without a gap. With sensor:*=newest:30d, it also stays for that long (s, m, h or d). The first match counts.' },
  retentionSeconds: { kind: 'seconds', default: core.retentionMs / 1000, min: 1, max: 86_400,
    help: 'How long messages and idempotency keys are kept.' },
  retentionBytes: { kind: 'bytes', default: core.retentionBytes, min: mib, max: 64 * gib,
    help: 'Message bytes kept by the node.' },
  maxMemory: { kind: 'bytes', default: 0, min: 0, max: 1024 * gib,
    help: 'Heap for channels, polls and streaming connections, in bytes; further ones are refused. A quarter is set aside for kept messages. 0 takes 60 % of the heap limit of Node.js.' },
  maxChannels: { kind: 'count', default: core.maxChannels, min: 1, max: 100 * million,
    help: 'Maximum channels with messages.' },
  maxTenantShare: { kind: 'count', default: core.maxTenantShare, min: 1, max: 100,
    advanced: true, help: 'Percent of a limit that one tenant may use of what other tenants leave; applies to memory, channels, polls, streaming connections, subscriptions and inbound bytes.' },
} as const satisfies Specs

// biome-ignore format: a table with two lines per option
const publishing = {
  maxMessageBytes: { kind: 'bytes', default: http.maxMessageBytes, min: kib, max: 16 * mib,
    help: 'Maximum bytes of one message and of any other request body; the same on all nodes.' },
  maxBatchBytes: { kind: 'bytes', default: http.maxBatchBytes, min: kib, max: 256 * mib,
    advanced: true, help: 'Maximum bytes of all messages in one request or WebSocket message.' },
  publishTimeout: { kind: 'seconds', default: core.publishTimeoutMs / 1000, min: 0.1, max: 300,
    advanced: true, help: 'Time limit for a publish; the response then says that its result is unknown.' },
  publishRate: { kind: 'count', default: http.publishRate, min: 0, max: 1_000_000_000,
    help: 'Messages and joins of rooms per second for one client, after its --publish-burst; 0 sets no limit. Every 4 KiB count as a message. A client is the user of its token, else its address.' },
  publishBurst: { kind: 'count', default: http.publishBurst, min: 1, max: 1_000_000_000,
    advanced: true, help: 'Messages that one client may publish in a burst under --publish-rate. A larger batch is accepted if the client has been idle, and its next publish then waits longer.' },
  trytonListen: { kind: 'databases', default: [], masked: true,
    advanced: true, help: 'PostgreSQL URLs of trytond databases whose notifications this node publishes; repeatable.' },
} as const satisfies Specs

// biome-ignore format: a table with two lines per option
const subscribing = {
  maxPresenceMembers: { kind: 'count', default: core.maxPresenceMembers, min: 1, max: 1000,
    help: 'Most room members that a list names. For a larger room, the list has only their count.' },
  presenceTimeout: { kind: 'seconds', default: core.presenceTimeoutMs / 1000, min: 2, max: 3600,
    advanced: true, help: 'How long a room member stays listed after its last poll, or after its node has failed. Capped at --retention-seconds.' },
  presenceGrace: { kind: 'seconds', default: core.presenceGraceMs / 1000, min: 0.5, max: 3600,
    advanced: true, help: 'How long a room member stays listed after its last connection has closed.' },
  longPollTimeout: { kind: 'seconds', default: http.longPollTimeoutMs / 1000, min: 0.1, max: 3600,
    advanced: true, help: 'Longest time that a poll may wait for a message.' },
  maxStreamingConnections: { kind: 'count', default: http.maxStreamingConnections, min: 1, max: 10 * million,
    help: 'Maximum open streaming connections (WebSocket and SSE).' },
  heartbeatInterval: { kind: 'seconds', default: http.heartbeatIntervalMs / 1000, min: 1, max: 3600,
    help: 'Longest silence on a streaming connection before the node sends a heartbeat.' },
} as const satisfies Specs

// biome-ignore format: a table with two lines per option
const clients = {
  maxConnections: { kind: 'count', default: http.maxConnections, min: 1, max: million,
    help: 'Maximum open client connections.' },
  maxConnectionsPerAddress: { kind: 'count', default: http.maxConnectionsPerAddress, min: 1, max: million,
    help: 'Maximum open connections from one address, or from one IPv6 network of 64 bits. Proxies in --trust-proxy have no limit of their own.' },
  trustProxy: { kind: 'networks', reload: true, default: http.trustProxy,
    help: 'Addresses and networks of proxies whose X-Forwarded-For header names the client. With --auth trytond, proxies on this machine need no entry.' },
  proxyHops: { kind: 'count', reload: true, default: http.proxyHops, min: 0, max: 16,
    advanced: true, help: 'Number of proxies that every request passes, for proxies with changing addresses; replaces --trust-proxy.' },
  standardSockets: { kind: 'flag', default: http.standardSockets,
    advanced: true, help: 'Use only documented functions of Node.js for client connections. This is slower; it helps if a new release of Node.js causes problems.' },
  maxHeaderBytes: { kind: 'bytes', default: http.maxHeaderBytes, min: kib, max: mib,
    advanced: true, help: 'Maximum bytes of request line and headers.' },
  maxUrlBytes: { kind: 'bytes', default: http.maxUrlBytes, min: 256, max: mib,
    advanced: true, help: 'Maximum bytes of a request\'s URL.' },
  keepAliveTimeout: { kind: 'seconds', default: http.keepAliveTimeoutMs / 1000, min: 1, max: 3600,
    help: 'Closes connections that are idle for this long. A proxy in front should close first.' },
} as const satisfies Specs

/** The options, grouped under the headings of `--help`. */
const groups = {
  Node: node,
  Cluster: cluster,
  JetStream: jetstream,
  'Access and secrets': access,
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

export const specOf = (name: OptionName): Spec => table[name]

export const defaults = Object.fromEntries(optionNames.map((name) => [name, table[name].default])) as unknown as Options

/** The headings of `--help`, each with its options. */
export const optionGroups = Object.entries(groups).map(([title, group]) => ({
  title,
  names: Object.keys(group) as readonly OptionName[],
}))

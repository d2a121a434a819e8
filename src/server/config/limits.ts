// Translates a node's options (in seconds and other user-facing units) into the limits that its components use, and
// adds the fixed limits that have no option.

import { type CoreOptions, coreDefaults } from '../../core/options.js'
import { type JetStreamLimits, jetStreamDefaults } from '../cluster/jetstream/nats.js'
import { type PeerOptions, peerDefaults } from '../cluster/mesh/limits.js'
import { computeMaxFrameBytes, type HttpOptions, httpDefaults } from '../http/limits.js'
import { type OptionName, type Options, parseTrytondUrl } from './options.js'

/** Fixed limits of access control. Times are in seconds. */
export const authDefaults = {
  /**
   * How long the node waits for the Tryton server (trytond), or for the application's `authenticate` function, to check
   * a client's session.
   */
  authTimeout: 5,
  /**
   * The maximum number of concurrent session checks that a node sends to the Tryton server (trytond). A single client
   * or tenant may use at most half of this limit.
   */
  maxSessionChecks: 256,
  /** The lifetime of a ticket: a short-lived credential that a client puts in a URL instead of its token. */
  ticketTimeout: 30,
}

export type AuthLimits = Readonly<typeof authDefaults>

/** The fixed limits of the monitor in `server/node/monitor.ts`, which checks the cluster once a second. */
export const monitorDefaults = {
  checkMs: 1000,
  /**
   * The node logs a warning about uneven load if some node's subscriber count differs from its fair share by more than
   * the fraction `maxSkew`, for longer than `skewMs`. Automatic balancing normally evens out the load within that time.
   */
  maxSkew: 0.2,
  skewMs: 60_000,
  /**
   * For this long after a configuration reload, a node does not report that its auth settings differ from those of
   * other nodes. When all nodes reload together, each briefly sees the others' old settings, and without this grace
   * period all would be taken out of the load balancer's rotation.
   */
  reloadGraceMs: 5000,
  /**
   * The node considers an overload to be over once it has not had to reject any request or connection for this long.
   */
  episodeMs: 10_000,
  /**
   * How long a node keeps gossiping that another node was removed, so that nodes that are partitioned at the time also
   * learn of the removal.
   */
  removalMs: 300_000,
  /** A node logs what it waits for once it has not been ready for this long. A normal start takes less. */
  waitingMs: 5000,
}

export type MonitorLimits = Readonly<typeof monitorDefaults>

/** The limits of each part of a node. Options set some of them; the others are fixed. */
export interface Limits {
  readonly core: CoreOptions
  readonly http: HttpOptions
  readonly peer: PeerOptions
  readonly auth: AuthLimits
  readonly jetStream: JetStreamLimits
  readonly monitor: MonitorLimits
}

/**
 * Replacements for default limits. Options set some, and tests set others: to reach a limit quickly, or to tolerate a
 * busy machine.
 */
export type LimitOverrides = { readonly [Part in keyof Limits]?: Partial<Limits[Part]> }

/** The environment variable with `LimitOverrides` as JSON. It also reaches workers and embedded nodes. Not public. */
export const limitsVariable = 'CARILLON_TEST_LIMITS'

/** Converts seconds to milliseconds, rounded to microseconds to remove floating-point errors. */
const toMs = (seconds: number): number => Math.round(seconds * 1e6) / 1000

/**
 * Returns how long a presence lease stays valid. A lease is stored as a message, so it cannot last longer than the
 * retention time.
 */
const presenceTimeoutMsOf = (options: Options): number =>
  toMs(Math.min(options.presenceTimeout, options.retentionSeconds))

/**
 * The proxies that are trusted by default with `--auth trytond`, because Tryton clients often reach a node through a
 * local proxy.
 */
const localProxies = ['127.0.0.0/8', '::1']

/** The settings of the client port that SIGHUP reloads. */
type AccessSettings = Pick<HttpOptions, 'corsOrigins' | 'allowHost' | 'trustProxy' | 'proxyHops'>

export const accessSettingsFor = ({
  auth,
  url,
  corsOrigin,
  allowHost,
  trustProxy,
  proxyHops,
}: Options): AccessSettings => {
  const trustsLocal = parseTrytondUrl(auth) !== undefined && trustProxy.length === 0 && proxyHops === 0
  return {
    corsOrigins: corsOrigin,
    allowHost: url === '' ? allowHost : [...allowHost, new URL(url).hostname],
    trustProxy: trustsLocal ? localProxies : trustProxy,
    proxyHops,
  }
}

/** The options that set no limit, because the code that they configure reads them from `Options`. */
// biome-ignore format: grouped as in the table of options
type DirectOption =
  | 'listen' | 'url' | 'adminListen' | 'healthListen' | 'workers' | 'name' | 'machine' | 'drainTimeout'
  | 'logLevel' | 'logFormat' | 'memoryLimit'
  | 'peerListen' | 'advertise' | 'join' | 'quorum' | 'observe' | 'cluster' | 'balance'
  | 'jetstream' | 'jetstreamPrefix' | 'jetstreamReplicas' | 'jetstreamStorage' | 'jetstreamRetentionBytes'
  | 'jetstreamCredentials' | 'jetstreamTokenFile' | 'jetstreamTlsCa'
  | 'secret' | 'secretFile' | 'tlsCert' | 'tlsKey' | 'peerCa' | 'auth' | 'authCacheTtl' | 'apiKey' | 'apiKeyFile'
  | 'jwtSecret' | 'jwtSecretFile' | 'jwtKeyFile' | 'jwksUrl' | 'jwksCacheTtl' | 'jwtIssuer' | 'jwtAudience'
  | 'maxTokenLifetime' | 'jwtLeeway' | 'jwtCookie' | 'revokedTokens' | 'insecure'
  | 'stateFile' | 'outbox' | 'trytonListen' | 'webhookUrl' | 'webhookSecretFile'

/**
 * Returns the limits that each option sets. A new option does not compile until it has a row here, or is listed in
 * `DirectOption`.
 */
const limitsByOption = (options: Options): Record<Exclude<OptionName, DirectOption>, LimitOverrides> => {
  const access = accessSettingsFor(options)
  const presenceTimeoutMs = presenceTimeoutMsOf(options)
  return {
    maxObserverLag: { core: { maxObserverLagMs: toMs(options.maxObserverLag) } },
    suspectTimeout: { core: { suspectTimeoutMs: toMs(options.suspectTimeout) } },
    deadNodeTimeout: { core: { deadNodeTimeoutMs: toMs(options.deadNodeTimeout) } },
    jetstreamRetentionSeconds: { core: { jetStreamRetentionMs: toMs(options.jetstreamRetentionSeconds) } },

    example: { http: { example: options.example } },
    allowHost: { http: { allowHost: access.allowHost } },
    corsOrigin: { http: { corsOrigins: access.corsOrigins } },

    retentionCount: { core: { retentionCount: options.retentionCount } },
    channelRetention: {
      core: { channelRetention: options.channelRetention },
      http: { channelRetention: options.channelRetention },
    },
    retentionSeconds: { core: { retentionMs: toMs(options.retentionSeconds) } },
    retentionBytes: { core: { retentionBytes: options.retentionBytes || coreDefaults.retentionBytes } },
    maxMemory: { core: { maxMemory: options.maxMemory } },
    maxChannels: { core: { maxChannels: options.maxChannels } },
    maxTenantShare: {
      core: { maxTenantShare: options.maxTenantShare },
      http: { maxTenantShare: options.maxTenantShare },
    },

    // These two also raise fixed limits, so that a request of the configured size is never refused.
    maxMessageBytes: {
      http: {
        maxMessageBytes: options.maxMessageBytes,
        maxJsonValues: httpDefaults.maxJsonValues * Math.ceil(options.maxMessageBytes / httpDefaults.maxMessageBytes),
      },
    },
    maxBatchBytes: {
      http: {
        maxBatchBytes: options.maxBatchBytes,
        maxClientFrameBytes: computeMaxFrameBytes(options.maxBatchBytes),
        maxInboundBytes: Math.max(httpDefaults.maxInboundBytes, options.maxBatchBytes),
      },
    },
    publishTimeout: { core: { publishTimeoutMs: toMs(options.publishTimeout) } },
    publishRate: { http: { publishRate: options.publishRate } },
    publishBurst: { http: { publishBurst: options.publishBurst } },

    maxPresenceMembers: { core: { maxPresenceMembers: options.maxPresenceMembers } },
    presenceTimeout: { core: { presenceTimeoutMs }, http: { presenceTimeoutMs } },
    presenceGrace: { core: { presenceGraceMs: toMs(options.presenceGrace) } },
    trackChannels: { core: { trackChannels: options.trackChannels } },
    trackUsers: { core: { trackUsers: options.trackUsers } },
    webhookChannels: { core: { postsMessages: options.webhookChannels.length > 0 } },
    longPollTimeout: { http: { longPollTimeoutMs: toMs(options.longPollTimeout) } },
    maxStreamingConnections: {
      http: { maxStreamingConnections: options.maxStreamingConnections || httpDefaults.maxStreamingConnections },
    },
    heartbeatInterval: { http: { heartbeatIntervalMs: toMs(options.heartbeatInterval) } },
    compression: { http: { compression: options.compression === 'on' } },
    deltaChannels: { http: { deltaChannels: options.deltaChannels } },

    maxConnections: {
      core: { maxSubscribers: Math.max(coreDefaults.maxSubscribers, options.maxConnections) },
      http: { maxConnections: options.maxConnections || httpDefaults.maxConnections },
    },
    maxConnectionsPerAddress: { http: { maxConnectionsPerAddress: options.maxConnectionsPerAddress } },
    trustProxy: { http: { trustProxy: access.trustProxy } },
    proxyHops: { http: { proxyHops: access.proxyHops } },
    standardSockets: {
      http: { standardSockets: options.standardSockets },
      peer: { standardSockets: options.standardSockets },
    },
    maxHeaderBytes: { http: { maxHeaderBytes: options.maxHeaderBytes } },
    maxUrlBytes: { http: { maxUrlBytes: options.maxUrlBytes } },
    keepAliveTimeout: { http: { keepAliveTimeoutMs: toMs(options.keepAliveTimeout) } },
  }
}

const defaultLimits: Limits = {
  core: coreDefaults,
  http: httpDefaults,
  peer: peerDefaults,
  auth: authDefaults,
  jetStream: jetStreamDefaults,
  monitor: monitorDefaults,
}

const applyOverrides = (limits: Limits, overrides: LimitOverrides): Limits => ({
  core: { ...limits.core, ...overrides.core },
  http: { ...limits.http, ...overrides.http },
  peer: { ...limits.peer, ...overrides.peer },
  auth: { ...limits.auth, ...overrides.auth },
  jetStream: { ...limits.jetStream, ...overrides.jetStream },
  monitor: { ...limits.monitor, ...overrides.monitor },
})

/** Returns the limits of all parts of a node with these options. Only tests pass `overrides`. */
export const limitsFor = (options: Options, overrides: LimitOverrides = {}): Limits =>
  [...Object.values(limitsByOption(options)), overrides].reduce(applyOverrides, defaultLimits)

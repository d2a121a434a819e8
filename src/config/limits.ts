import { type JetStreamLimits, jetStreamDefaults } from '../backend/jetstream/nats.js'
import { type PeerOptions, peerDefaults } from '../backend/mesh/limits.js'
import { type CoreOptions, coreDefaults } from '../core/options.js'
import { type HttpOptions, httpDefaults } from '../http/limits.js'
import { trytondOf } from '../protocols/tryton/authenticator.js'
import type { Options } from './options.js'

/** Fixed limits of access control. Times are in seconds. */
export const authDefaults = {
  /** Time limit for an answer of trytond, or of `authenticate`. */
  authTimeout: 5,
  /** Simultaneous session checks at trytond. One client or database uses at most half. */
  maxSessionChecks: 256,
  /** Lifetime of a ticket, which replaces a token in a URL. */
  ticketTimeout: 30,
}

export type AuthLimits = Readonly<typeof authDefaults>

/** Fixed limits of `node/monitor.ts`. */
export const monitorDefaults = {
  checkMs: 1000,
  /** A skew is reported once it has been above `skewMax` for `skewMs`. Balancing normally ends it sooner. */
  skewMax: 0.2,
  skewMs: 60_000,
  /** How long a node repeats a removal, for nodes that are cut off at the time. */
  removalMs: 300_000,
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

/** Only tests pass these, to reach a fixed limit quickly. */
export type LimitOverrides = { readonly [Part in keyof Limits]?: Partial<Limits[Part]> }

/** Converts seconds to milliseconds, rounded to microseconds to remove floating-point errors. */
const msOf = (seconds: number): number => Math.round(seconds * 1e6) / 1000

/** A lease cannot outlast the messages of its node. */
const presenceTimeoutMsOf = (options: Options): number =>
  msOf(Math.min(options.presenceTimeout, options.retentionSeconds))

const coreLimitsFor = (options: Options): CoreOptions => ({
  ...coreDefaults,
  minMembers: options.minMembers,
  observerLagMs: msOf(options.observerLag),
  suspectMs: msOf(options.suspectTimeout),
  goneMs: msOf(options.goneTimeout),
  publishTimeoutMs: msOf(options.publishTimeout),
  retentionCount: options.retentionCount,
  channelRetention: options.channelRetention,
  presenceMembersMax: options.presenceMembers,
  presenceTimeoutMs: presenceTimeoutMsOf(options),
  presenceGraceMs: msOf(options.presenceGrace),
  retentionMs: msOf(options.retentionSeconds),
  retentionBytes: options.retentionBytes,
  memoryBytes: options.maxMemory,
  channelsMax: options.maxChannels,
  subscribersMax: Math.max(coreDefaults.subscribersMax, options.maxConnections),
  databaseShare: options.maxDatabaseShare,
})

/** Trusted by default with trytond, because Tryton clients often reach a node through a proxy on the same machine. */
const localProxies = ['127.0.0.0/8', '::1']

/** Returns the settings of the client port that SIGHUP reloads. */
export const accessSettingsFor = ({ auth, url, corsOrigin, allowHost, trustProxy, proxies }: Options) => {
  const trustsLocal = trytondOf(auth) !== undefined && trustProxy.length === 0 && proxies === 0
  return {
    corsOrigins: corsOrigin,
    allowedHosts: url === '' ? allowHost : [...allowHost, new URL(url).hostname],
    trustedProxies: trustsLocal ? localProxies : trustProxy,
    proxyCount: proxies,
  }
}

/** Fixed limits grow with the options for sizes, so that they never refuse what an option allows. */
const httpLimitsFor = (options: Options): HttpOptions => ({
  ...httpDefaults,
  ...accessSettingsFor(options),
  bodyBytes: options.maxMessageBytes,
  jsonValues: httpDefaults.jsonValues * Math.ceil(options.maxMessageBytes / httpDefaults.bodyBytes),
  batchBytes: options.maxBatchBytes,
  frameBytes: options.maxBatchBytes,
  inboundBytes: Math.max(httpDefaults.inboundBytes, options.maxBatchBytes),
  headerBytes: options.maxHeaderBytes,
  urlBytes: options.maxUrlBytes,
  publishRate: options.publishRate,
  publishBurst: options.publishBurst,
  longPollTimeoutMs: msOf(options.longPollTimeout),
  presenceTimeoutMs: presenceTimeoutMsOf(options),
  heartbeatMs: msOf(options.streamHeartbeat),
  keepAliveMs: msOf(options.keepAliveTimeout),
  streamsMax: options.maxStreams,
  connectionsMax: options.maxConnections,
  connectionsPerAddressMax: options.maxConnectionsPerAddress,
  databaseShare: options.maxDatabaseShare,
  standardSockets: options.standardSockets,
})

/** Bytes of a frame between nodes that are not message data. */
const frameSlack = 2 ** 20

/** A frame must have room for the largest message, or that message could not be replicated. */
const peerLimitsFor = ({ maxMessageBytes }: Options): PeerOptions => ({
  ...peerDefaults,
  frameBytes: Math.max(peerDefaults.frameBytes, maxMessageBytes + frameSlack),
})

export const limitsFor = (options: Options, overrides: LimitOverrides = {}): Limits => ({
  core: { ...coreLimitsFor(options), ...overrides.core },
  http: { ...httpLimitsFor(options), ...overrides.http },
  peer: { ...peerLimitsFor(options), ...overrides.peer },
  auth: { ...authDefaults, ...overrides.auth },
  jetStream: { ...jetStreamDefaults, ...overrides.jetStream },
  monitor: { ...monitorDefaults, ...overrides.monitor },
})

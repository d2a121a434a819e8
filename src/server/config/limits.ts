// Translates a node's options (in seconds and other user-facing units) into the limits that its components use, and
// adds the fixed limits that have no option.

import { type CoreOptions, coreDefaults } from '../../core/options.js'
import { type JetStreamLimits, jetStreamDefaults } from '../cluster/jetstream/nats.js'
import { type PeerOptions, peerDefaults } from '../cluster/mesh/limits.js'
import { type HttpOptions, httpDefaults } from '../http/limits.js'
import { type Options, parseTrytondUrl } from './options.js'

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

/** Replacements for fixed limits. Only tests use them: to reach a limit quickly, or to tolerate a busy machine. */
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
 * Returns the options that have the same name as one of these limits. Such an option sets that limit directly. `name`
 * and `url` are left out, because the node sets them later, when it knows its ports.
 */
const selectSameNames = <Part extends object>(options: Options, limits: Part) => {
  const entries = Object.entries(options).filter(([name]) => name in limits && name !== 'name' && name !== 'url')
  return Object.fromEntries(entries) as Pick<Options, keyof Options & keyof Part>
}

/** Returns the options of the core: its defaults, overridden by the node's options, with times in milliseconds. */
const coreLimitsFor = (options: Options): CoreOptions => ({
  ...coreDefaults,
  ...selectSameNames(options, coreDefaults),
  maxObserverLagMs: toMs(options.maxObserverLag),
  suspectTimeoutMs: toMs(options.suspectTimeout),
  deadNodeTimeoutMs: toMs(options.deadNodeTimeout),
  publishTimeoutMs: toMs(options.publishTimeout),
  presenceTimeoutMs: presenceTimeoutMsOf(options),
  presenceGraceMs: toMs(options.presenceGrace),
  retentionMs: toMs(options.retentionSeconds),
  retentionBytes: options.retentionBytes || coreDefaults.retentionBytes,
  jetStreamRetentionMs: toMs(options.jetstreamRetentionSeconds),
  maxSubscribers: Math.max(coreDefaults.maxSubscribers, options.maxConnections),
})

/**
 * The proxies that are trusted by default with `--auth trytond`, because Tryton clients often reach a node through a
 * local proxy.
 */
const localProxies = ['127.0.0.0/8', '::1']

/** Returns the settings of the client port that SIGHUP reloads. */
export const accessSettingsFor = ({ auth, url, corsOrigin, allowHost, trustProxy, proxyHops }: Options) => {
  const trustsLocal = parseTrytondUrl(auth) !== undefined && trustProxy.length === 0 && proxyHops === 0
  return {
    corsOrigins: corsOrigin,
    allowHost: url === '' ? allowHost : [...allowHost, new URL(url).hostname],
    trustProxy: trustsLocal ? localProxies : trustProxy,
    proxyHops: proxyHops,
  }
}

/**
 * Returns the limits of the port that serves clients. The built-in limits are raised as needed to match the configured
 * sizes, so that a request of a configured size is never refused.
 */
const httpLimitsFor = (options: Options): HttpOptions => ({
  ...httpDefaults,
  ...selectSameNames(options, httpDefaults),
  ...accessSettingsFor(options),
  jsonValues: httpDefaults.jsonValues * Math.ceil(options.maxMessageBytes / httpDefaults.maxMessageBytes),
  maxClientFrameBytes: options.maxBatchBytes,
  inboundBytes: Math.max(httpDefaults.inboundBytes, options.maxBatchBytes),
  longPollTimeoutMs: toMs(options.longPollTimeout),
  presenceTimeoutMs: presenceTimeoutMsOf(options),
  heartbeatIntervalMs: toMs(options.heartbeatInterval),
  keepAliveTimeoutMs: toMs(options.keepAliveTimeout),
})

/** Returns the limits of all parts of a node with these options. Only tests pass `overrides`. */
export const limitsFor = (options: Options, overrides: LimitOverrides = {}): Limits => ({
  core: { ...coreLimitsFor(options), ...overrides.core },
  http: { ...httpLimitsFor(options), ...overrides.http },
  peer: { ...peerDefaults, ...overrides.peer },
  auth: { ...authDefaults, ...overrides.auth },
  jetStream: { ...jetStreamDefaults, ...overrides.jetStream },
  monitor: { ...monitorDefaults, ...overrides.monitor },
})

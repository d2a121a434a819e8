// The settings that must be equal on all nodes of a cluster, because any node may get any request. Each node sends a
// digest of each setting to the other nodes (`NodeInfo.settings`), and warns if their digests differ from its own.
import { createHash } from 'node:crypto'
import type { TokenLimits } from '../../core/channels/revocations.js'
import { coreDefaults } from '../../core/options.js'
import type { SharedSettings } from '../../core/peer-messages.js'
import type { Secrets } from '../auth/secrets.js'
import type { Options } from './options.js'

/**
 * Hashes a setting to 16 bits. That is enough to detect a difference in all but one of 65,535 cases, and far too little
 * to recover a secret. Even so, the digests of settings are sent only to other nodes, and never appear in the status.
 */
const digest = (value: unknown): number =>
  1 + (createHash('sha256').update(JSON.stringify(value)).digest().readUInt32BE() % 0xffff)

/**
 * Returns the ids that identify this cluster to clients, so that a client notices if a server address now leads to a
 * different cluster. Each id is a hash of the settings that define the cluster, so it survives restarts. There is one
 * id per accepted cluster secret, so that clients still recognize the cluster during a secret rotation. An id has only
 * 16 bits: it guards against accidents, not attackers.
 */
export const identifyCluster = ({ cluster, jetstream, jetstreamPrefix }: Options, { secrets }: Secrets): string[] => {
  if (jetstream !== '') return [`${digest(jetstreamPrefix)}`]
  const accepted = secrets.length > 0 ? secrets : [[]]
  return accepted.map((secret) => `${digest(cluster)}-${digest([...secret])}`)
}

/**
 * Returns the lines of a setting that is given either as a file or as the text `variable`. The lines are sorted and
 * comments are dropped, so that nodes with equivalent settings get the same result.
 */
const readEntries = ({ files }: Secrets, file: string, variable = ''): readonly string[] => {
  const lines = (files?.get(file) ?? variable).split('\n').map((line) => line.trim())
  return lines.filter((line) => line !== '' && !line.startsWith('#')).sort()
}

export const trackingSettings = '--track-channels or --track-users'

interface SharedSetting {
  /** The name of the setting in warnings. */
  readonly name: string
  /** Marks an auth setting: if it differs between nodes, one node refuses a client that another node accepts. */
  readonly decidesAccess?: true
  /** Marks a number that is sent rounded up instead of as a digest, because other nodes calculate with it. */
  readonly isNumber?: true
  /** Marks a setting that may differ between nodes without a warning. */
  readonly mayDiffer?: true
  /** Returns the value to compare, or undefined if the setting has no effect on this node. */
  read(options: Options, secrets: Secrets): unknown
}

/** The settings that a node applies only if it checks the access of clients itself. */
const authSettings: Readonly<Record<string, SharedSetting>> = {
  // Compare only the kind of authentication and not its URL, because each node may use a different Tryton server
  // (trytond).
  auth: { name: '--auth', decidesAccess: true, read: ({ auth }) => auth.split('=')[0] },
  jwtKeys: {
    name: 'the keys that verify tokens',
    decidesAccess: true,
    read: ({ auth, jwtKeyFile, jwtSecretFile, jwtSecret, jwksUrl }, secrets) =>
      auth === 'jwt' ? [readEntries(secrets, jwtKeyFile || jwtSecretFile, jwtSecret), jwksUrl] : undefined,
  },
  jwtIssuer: {
    name: '--jwt-issuer',
    decidesAccess: true,
    read: ({ auth, jwtIssuer }) => (auth === 'jwt' ? jwtIssuer : undefined),
  },
  jwtAudience: {
    name: '--jwt-audience',
    decidesAccess: true,
    read: ({ auth, jwtAudience }) => (auth === 'jwt' ? jwtAudience : undefined),
  },
  revokedTokens: {
    name: '--revoked-tokens',
    read: ({ auth, revokedTokens }, secrets) => (auth === 'jwt' ? readEntries(secrets, revokedTokens) : undefined),
  },
  apiKeys: {
    name: 'the API keys',
    decidesAccess: true,
    read: ({ auth }, { apiKeys }) =>
      auth === 'none' ? undefined : apiKeys.map((line) => line.split(/\s+/).sort()).sort(),
  },
  corsOrigin: { name: '--cors-origin', decidesAccess: true, read: ({ corsOrigin }) => corsOrigin.toSorted() },
}

/** All settings that nodes compare, by their keys in `SharedSettings`. */
const sharedSettings: Readonly<Record<string, SharedSetting>> = {
  ...authSettings,
  retentionSeconds: { name: '--retention-seconds', read: ({ retentionSeconds }) => retentionSeconds },
  retentionCount: { name: '--retention-count', read: ({ retentionCount }) => retentionCount },
  // The default follows each node's container, so it may differ. It counts as equal to the core's default.
  retentionBytes: {
    name: '--retention-bytes',
    read: ({ retentionBytes }) => retentionBytes || coreDefaults.retentionBytes,
  },
  channelRetention: { name: '--channel-retention', read: ({ channelRetention }) => channelRetention },
  maxMessageBytes: { name: '--max-message-bytes', read: ({ maxMessageBytes }) => maxMessageBytes },
  tracking: { name: trackingSettings, read: ({ trackChannels, trackUsers }) => [trackChannels.toSorted(), trackUsers] },
  webhook: {
    name: '--webhook-url or its secrets',
    read: ({ webhookUrl, webhookSecretFile }, secrets) =>
      webhookUrl === '' ? undefined : [webhookUrl, readEntries(secrets, webhookSecretFile)],
  },
  webhookChannels: {
    name: '--webhook-channels',
    read: ({ webhookUrl, webhookChannels }) => (webhookUrl === '' ? undefined : webhookChannels.toSorted()),
  },
  jetstreamRetentionSeconds: {
    name: '--jetstream-retention-seconds',
    read: ({ jetstream, jetstreamRetentionSeconds }) => (jetstream === '' ? undefined : jetstreamRetentionSeconds),
  },
  // This tells members for how long an observer serves clients after it has lost its link.
  maxObserverLag: {
    name: '--max-observer-lag',
    isNumber: true,
    mayDiffer: true,
    read: ({ maxObserverLag }) => maxObserverLag,
  },
  maxTokenLifetime: { name: '--max-token-lifetime', isNumber: true, read: ({ maxTokenLifetime }) => maxTokenLifetime },
  jwtLeeway: { name: '--jwt-leeway', isNumber: true, mayDiffer: true, read: ({ jwtLeeway }) => jwtLeeway },
  // This tells members for how long an excluded member serves clients. See `core/mesh/quorum-lease.ts`.
  suspectTimeoutMs: {
    name: '--suspect-timeout',
    isNumber: true,
    mayDiffer: true,
    read: ({ suspectTimeout }) => 1000 * suspectTimeout,
  },
}

/** Returns the highest limits for tokens among these nodes, so that a revocation outlasts the tokens at each of them. */
export const findTokenLimits = (nodes: readonly { readonly settings?: SharedSettings }[]): TokenLimits => {
  const highestMs = (key: string): number => 1000 * Math.max(0, ...nodes.map(({ settings }) => settings?.[key] ?? 0))
  return { lifetimeMs: highestMs('maxTokenLifetime'), leewayMs: highestMs('jwtLeeway') }
}

/**
 * Returns the settings that this node sends to the others. If `checksAccess` is false, this node does not apply the
 * access-control options, and they are left out.
 */
export const digestSettings = (options: Options, secrets: Secrets, checksAccess: boolean): SharedSettings => {
  const digests: Record<string, number> = {}
  for (const [key, setting] of Object.entries(sharedSettings)) {
    const isApplied = checksAccess || !(key in authSettings)
    const value = isApplied ? setting.read(options, secrets) : undefined
    if (value !== undefined) digests[key] = setting.isNumber ? Math.ceil(Number(value)) : digest(value)
  }
  return digests
}

const accessKeys = Object.keys(authSettings).filter((key) => authSettings[key]?.decidesAccess)

/**
 * The result of `accessOf` for a node that does not use the access-control settings, for example because the
 * application that embeds the node authenticates the clients.
 */
export const noAccessSettings = ''

/** Returns a string that represents the node's access-control settings, for comparing them between nodes. */
export const accessOf = (settings: SharedSettings = {}): string =>
  'auth' in settings ? String(accessKeys.map((key) => settings[key])) : noAccessSettings

/** Returns the names of the settings that must be equal, have an effect on both nodes, and differ. */
const listDifferences = (own: SharedSettings, theirs: SharedSettings): string[] =>
  Object.entries(sharedSettings)
    .filter(([key, { mayDiffer }]) => !mayDiffer && key in own && key in theirs && own[key] !== theirs[key])
    .map(([, { name }]) => name)

/**
 * Compares this node's settings (`own`) with those of other nodes, and returns warnings about the differences.
 * Nodes that differ in the same settings share one warning.
 */
export const compareSettings = (
  own: SharedSettings,
  others: readonly { readonly name: string; readonly settings?: SharedSettings }[],
): readonly string[] => {
  const nodesByDifference = new Map<string, string[]>()
  for (const { name, settings = {} } of others) {
    const difference = listDifferences(own, settings).join(', ')
    if (difference !== '') nodesByDifference.getOrInsert(difference, []).push(name)
  }
  return [...nodesByDifference].map(
    ([difference, names]) =>
      `its settings differ from those of ${names.join(' and ')} in ${difference}: make them equal`,
  )
}

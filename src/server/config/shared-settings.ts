// The settings that must be equal on all nodes of a cluster, because any node may get any request. Each node sends a
// digest of each setting to the other nodes (`NodeInfo.settings`), and warns if their digests differ from its own.
import { createHash } from 'node:crypto'
import type { TokenLimits } from '../../core/channels/revocations.js'
import { coreDefaults } from '../../core/options.js'
import type { Secrets } from '../auth/secrets.js'
import type { Options } from './options.js'

/**
 * The placeholder digest for a setting that has no effect on a node. Comparisons skip it, so it never causes a warning.
 */
const irrelevant = 0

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

const tokenLifetime = '--max-token-lifetime'
const tokenLeeway = '--jwt-leeway'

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
const authSettings: readonly SharedSetting[] = [
  // Compare only the kind of authentication and not its URL, because each node may use a different Tryton server
  // (trytond).
  { name: '--auth', decidesAccess: true, read: ({ auth }) => auth.split('=')[0] },
  {
    name: 'the keys that verify tokens',
    decidesAccess: true,
    read: ({ auth, jwtKeyFile, jwtSecretFile, jwtSecret, jwksUrl }, secrets) =>
      auth === 'jwt' ? [readEntries(secrets, jwtKeyFile || jwtSecretFile, jwtSecret), jwksUrl] : undefined,
  },
  {
    name: '--jwt-issuer',
    decidesAccess: true,
    read: ({ auth, jwtIssuer }) => (auth === 'jwt' ? jwtIssuer : undefined),
  },
  {
    name: '--jwt-audience',
    decidesAccess: true,
    read: ({ auth, jwtAudience }) => (auth === 'jwt' ? jwtAudience : undefined),
  },
  {
    name: '--revoked-tokens',
    read: ({ auth, revokedTokens }, secrets) => (auth === 'jwt' ? readEntries(secrets, revokedTokens) : undefined),
  },
  {
    name: 'the API keys',
    decidesAccess: true,
    read: ({ auth }, { apiKeys }) =>
      auth === 'none' ? undefined : apiKeys.map((line) => line.split(/\s+/).sort()).sort(),
  },
  { name: '--cors-origin', decidesAccess: true, read: ({ corsOrigin }) => corsOrigin.toSorted() },
]

/**
 * All settings that must be equal on all nodes. Nodes compare the digests by position, so add new settings at the end
 * of this list to stay compatible with older versions.
 */
const sharedSettings: readonly SharedSetting[] = [
  ...authSettings,
  { name: '--retention-seconds', read: ({ retentionSeconds }) => retentionSeconds },
  { name: '--retention-count', read: ({ retentionCount }) => retentionCount },
  // The default follows each node's container, so it may differ. It has the digest of earlier releases' default.
  { name: '--retention-bytes', read: ({ retentionBytes }) => retentionBytes || coreDefaults.retentionBytes },
  { name: '--channel-retention', read: ({ channelRetention }) => channelRetention },
  { name: '--max-message-bytes', read: ({ maxMessageBytes }) => maxMessageBytes },
  { name: '--quorum', read: ({ observe, quorum }) => (observe.length > 0 ? undefined : quorum) },
  { name: trackingSettings, read: ({ trackChannels, trackUsers }) => [trackChannels.toSorted(), trackUsers] },
  {
    name: '--webhook-url or its secrets',
    read: ({ webhookUrl, webhookSecretFile }, secrets) =>
      webhookUrl === '' ? undefined : [webhookUrl, readEntries(secrets, webhookSecretFile)],
  },
  {
    name: '--jetstream-retention-seconds',
    read: ({ jetstream, jetstreamRetentionSeconds }) => (jetstream === '' ? undefined : jetstreamRetentionSeconds),
  },
  // This tells members for how long an observer serves clients after it has lost its link.
  { name: '--max-observer-lag', isNumber: true, mayDiffer: true, read: ({ maxObserverLag }) => maxObserverLag },
  { name: tokenLifetime, isNumber: true, read: ({ maxTokenLifetime }) => maxTokenLifetime },
  { name: tokenLeeway, isNumber: true, mayDiffer: true, read: ({ jwtLeeway }) => jwtLeeway },
  // This tells members for how long an excluded member serves clients. See `core/mesh/quorum-lease.ts`.
  { name: '--suspect-timeout', isNumber: true, mayDiffer: true, read: ({ suspectTimeout }) => 1000 * suspectTimeout },
]

const positionOf = (name: string): number => sharedSettings.findIndex((setting) => setting.name === name)

/** Returns the highest limits for tokens among these nodes, so that a revocation outlasts the tokens at each of them. */
export const findTokenLimits = (nodes: readonly { readonly settings?: readonly number[] }[]): TokenLimits => {
  const highestMs = (name: string): number =>
    1000 * Math.max(0, ...nodes.map(({ settings }) => settings?.[positionOf(name)] ?? 0))
  return { lifetimeMs: highestMs(tokenLifetime), leewayMs: highestMs(tokenLeeway) }
}

/**
 * Returns the digest of each setting that must be equal on all nodes, by name. If `checksAccess` is false, this node
 * does not apply the access-control options, and they are not compared.
 */
export const digestSettings = (options: Options, secrets: Secrets, checksAccess: boolean): Map<string, number> => {
  const digests = new Map<string, number>()
  for (const setting of sharedSettings) {
    const isApplied = checksAccess || !authSettings.includes(setting)
    const value = isApplied ? setting.read(options, secrets) : undefined
    if (value === undefined) digests.set(setting.name, irrelevant)
    else digests.set(setting.name, setting.isNumber ? Math.ceil(Number(value)) : digest(value))
  }
  return digests
}

const accessPositions = sharedSettings.flatMap(({ decidesAccess }, position) => (decidesAccess ? [position] : []))

/**
 * The result of `accessOf` for a node that does not use the access-control settings, for example because the
 * application that embeds the node authenticates the clients.
 */
export const noAccessSettings = ''

/** Returns a string that represents the node's access-control settings, for comparing them between nodes. */
export const accessOf = (digests: readonly number[] = []): string =>
  digests[0] ? String(accessPositions.map((i) => digests[i])) : noAccessSettings

/**
 * Compares this node's setting digests (`own`) with those of other nodes, and returns warnings about the differences.
 * Nodes that differ in the same settings share one warning.
 */
export const compareSettings = (
  own: ReadonlyMap<string, number>,
  others: readonly { readonly name: string; readonly settings?: readonly number[] }[],
): readonly string[] => {
  const nodesByDifference = new Map<string, readonly string[]>()
  for (const { name, settings = [] } of others) {
    const differing = [...own].filter(([, ownDigest], i) => ownDigest && settings[i] && ownDigest !== settings[i])
    const names = differing.map(([setting]) => setting)
    const difference = names.filter((setting) => !sharedSettings[positionOf(setting)]?.mayDiffer).join(', ')
    if (difference !== '') nodesByDifference.set(difference, [...(nodesByDifference.get(difference) ?? []), name])
  }
  return [...nodesByDifference].map(
    ([difference, names]) =>
      `its settings differ from those of ${names.join(' and ')} in ${difference}: make them equal`,
  )
}

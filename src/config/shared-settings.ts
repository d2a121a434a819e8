// The settings that must be equal on all nodes of a cluster, because any node may get any request. Each node sends a
// digest of each setting to the other nodes (`NodeInfo.settings`), and warns if their digests differ from its own.
import { createHash } from 'node:crypto'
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
  return (secrets.length > 0 ? secrets : [[]]).map((secret) => `${digest(cluster)}-${digest([...secret])}`)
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

/**
 * Returns the digest of each setting that must be equal on all nodes, by name. Nodes compare the digests by position,
 * so add new settings at the end to stay compatible with older versions. If `checksAccess` is false, this node does not
 * apply the access-control options, and they are not compared.
 */
export const digestSettings = (options: Options, secrets: Secrets, checksAccess: boolean): Map<string, number> => {
  const { auth, jwtSecret, jwtSecretFile, jwtKeyFile, jwksUrl, webhookUrl } = options
  const webhookSecrets = readEntries(secrets, options.webhookSecretFile)
  const access = (value: unknown): number => (checksAccess ? digest(value) : irrelevant)
  const jwt = (value: unknown): number => (auth === 'jwt' ? access(value) : irrelevant)
  const apiKeys = secrets.apiKeys.map((line) => line.split(/\s+/).sort()).sort()
  return new Map([
    // Compare only the kind of authentication and not its URL, because each node may use a different Tryton server
    // (trytond).
    ['--auth', access(auth.split('=')[0])],
    ['the keys that verify tokens', jwt([readEntries(secrets, jwtKeyFile || jwtSecretFile, jwtSecret), jwksUrl])],
    ['--jwt-issuer', jwt(options.jwtIssuer)],
    ['--jwt-audience', jwt(options.jwtAudience)],
    ['--revoked-tokens', jwt(readEntries(secrets, options.revokedTokens))],
    ['the API keys', auth === 'none' ? irrelevant : access(apiKeys)],
    ['--cors-origin', access(options.corsOrigin.toSorted())],
    ['--retention-seconds', digest(options.retentionSeconds)],
    ['--retention-count', digest(options.retentionCount)],
    ['--retention-bytes', digest(options.retentionBytes)],
    ['--channel-retention', digest(options.channelRetention)],
    ['--max-message-bytes', digest(options.maxMessageBytes)],
    ['--quorum', options.observe.length > 0 ? irrelevant : digest(options.quorum)],
    [trackingSettings, digest([options.trackChannels.toSorted(), options.trackUsers])],
    ['--webhook-url or its secrets', webhookUrl === '' ? irrelevant : digest([webhookUrl, webhookSecrets])],
    [
      '--jetstream-retention-seconds',
      options.jetstream === '' ? irrelevant : digest(options.jetstreamRetentionSeconds),
    ],
  ])
}

/**
 * The positions in `digestSettings` of the auth settings: those that, if they differ, make one node refuse a client
 * that another node accepts. The list of revoked tokens is not among them.
 */
const accessPositions = [0, 1, 2, 3, 5, 6]

/**
 * Returns a string that represents the node's access-control settings, for comparing them between nodes. The string is
 * empty if the node does not use those settings, for example because the application that embeds the node authenticates
 * the clients.
 */
export const accessOf = (digests: readonly number[] = []): string =>
  digests[0] ? String(accessPositions.map((i) => digests[i])) : ''

/**
 * Compares this node's setting digests (`own`) with those of other nodes, and returns warnings about the differences.
 * Nodes that differ in the same settings share one warning.
 */
export const compareSettings = (
  own: ReadonlyMap<string, number>,
  others: readonly { readonly name: string; readonly settings?: readonly number[] }[],
): readonly string[] => {
  const groups = new Map<string, readonly string[]>()
  for (const { name, settings = [] } of others) {
    const differing = [...own].filter(([, mine], i) => mine && settings[i] && mine !== settings[i])
    const list = differing.map(([setting]) => setting).join(', ')
    if (list !== '') groups.set(list, [...(groups.get(list) ?? []), name])
  }
  return [...groups].map(
    ([list, names]) => `its settings differ from those of ${names.join(' and ')} in ${list}: make them equal`,
  )
}

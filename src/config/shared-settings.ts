// The settings that must be equal on all nodes of a cluster, because any node may get any request. Each node sends a
// digest of each setting to the others (`NodeInfo.settings`), and warns if theirs differ.
import { createHash } from 'node:crypto'
import type { Secrets } from '../auth/secrets.js'
import type { Options } from './options.js'

/** The digest of a setting that has no effect on a node. It equals every other digest. */
const irrelevant = 0

/**
 * Sixteen bits reveal a difference in all but one of 65,535 cases, and are far too few to recover a secret from them.
 * Even so, the digests go to other nodes only, and the status never shows them.
 */
const digest = (value: unknown): number =>
  1 + (createHash('sha256').update(JSON.stringify(value)).digest().readUInt32BE() % 0xffff)

/** Returns the entries of a file, or else of the variable that replaces it. Their order and comments do not matter. */
const readEntries = ({ files }: Secrets, file: string, variable = ''): readonly string[] => {
  const lines = (files?.get(file) ?? variable).split('\n').map((line) => line.trim())
  return lines.filter((line) => line !== '' && !line.startsWith('#')).sort()
}

/**
 * Returns the digest of each shared setting by its name, always in the same order. New settings go last, so that nodes
 * of different versions can still compare the others. `checksAccess`: the node serves clients by its options for access.
 */
export const digestSettings = (options: Options, secrets: Secrets, checksAccess: boolean): Map<string, number> => {
  const { auth, jwtSecret, jwtSecretFile, jwtKeyFile, jwksUrl } = options
  const access = (value: unknown): number => (checksAccess ? digest(value) : irrelevant)
  const jwt = (value: unknown): number => (auth === 'jwt' ? access(value) : irrelevant)
  const apiKeys = secrets.apiKeys.map((line) => line.split(/\s+/).sort()).sort()
  return new Map([
    // Only the kind of authentication is compared, because each node may use the URL of a different trytond.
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
    ['--min-members', options.observe.length > 0 ? irrelevant : digest(options.minMembers)],
  ])
}

/** Returns a warning for each group of nodes that differs from `own` in the same settings. */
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

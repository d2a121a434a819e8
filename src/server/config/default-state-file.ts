// Chooses the state file of a node that `carillon start` runs with `--auth` and without `--state-file`, so that bans
// and revocations outlast a restart.
import { hash } from 'node:crypto'
import { readdirSync, statSync } from 'node:fs'
import { homedir } from 'node:os'
import { dirname, isAbsolute, join, resolve } from 'node:path'
import type { Options } from './options.js'
import { checkAddress } from './validate.js'
import type { Environment } from './variables.js'

export interface DefaultStateFile {
  readonly path: string
  /** If the file is new, the existing files that the node may have used before its address or project folder changed. */
  readonly similar: readonly string[]
}

/** The variable by which the Docker image names the mount point of its volume. Not public. */
export const imageStateVariable = '_CARILLON_IMAGE_STATE'

/** Returns the folder in which this platform keeps the state of the user's programs. */
const findStateHome = (environment: Environment, platform: NodeJS.Platform): string => {
  const { XDG_STATE_HOME = '', LOCALAPPDATA } = environment
  if (isAbsolute(XDG_STATE_HOME)) return XDG_STATE_HOME
  if (platform === 'win32') return LOCALAPPDATA ?? join(homedir(), 'AppData', 'Local')
  if (platform === 'darwin') return join(homedir(), 'Library', 'Application Support')
  return join(homedir(), '.local', 'state')
}

const isMountPoint = (folder: string): boolean => statSync(folder).dev !== statSync(dirname(folder)).dev

/**
 * Returns a short text that differs between the projects of one machine. A project is known by its config file, or else
 * by its file of token keys, or else by the working folder. The keys themselves would not do, because they are rotated.
 */
const identifyProject = ({ cluster, jwtSecretFile, jwtKeyFile }: Options, configFile: string): string => {
  const anchor = resolve(configFile || jwtSecretFile || jwtKeyFile || '.')
  return hash('sha256', JSON.stringify([anchor, cluster])).slice(0, 16)
}

/** Returns the names in a folder. A folder that is missing or cannot be read has none. */
const listNames = (folder: string): readonly string[] => {
  try {
    return readdirSync(folder)
  } catch {
    return []
  }
}

/** Returns the node's default state file, or undefined if it gets none. `configFile` is '' without `--config`. */
export const chooseDefaultStateFile = (
  options: Options,
  configFile: string,
  environment: Environment,
  platform = process.platform,
): DefaultStateFile | undefined => {
  const { auth, stateFile, jetstream, observe, listen } = options
  const isMember = jetstream === '' && observe.length === 0
  const hasStableAddress = checkAddress(listen).port !== 0
  if (auth === 'none' || stateFile !== '' || !isMember || !hasStableAddress) return undefined

  // Without a volume, a file would be lost with its container, although revocations had counted as saved.
  const volume = environment[imageStateVariable]
  if (volume) return isMountPoint(volume) ? { path: join(volume, 'state'), similar: [] } : undefined

  const folder = join(findStateHome(environment, platform), 'carillon')
  const prefix = `${identifyProject(options, configFile)}-`
  const suffix = `-${listen.replace(/[^\w.]/g, '_')}.state`
  const ownName = prefix + suffix.slice(1)

  // A node with peers copies the state from them, and the other files of its project are probably theirs.
  const isAlone = options.join.length === 0 && options.quorum <= 1
  const isSimilar = (name: string): boolean =>
    name.endsWith(suffix) || (isAlone && name.startsWith(prefix) && name.endsWith('.state'))
  const names = listNames(folder)
  const similar = names.includes(ownName) ? [] : names.filter(isSimilar)
  return { path: join(folder, ownName), similar: similar.map((name) => join(folder, name)) }
}

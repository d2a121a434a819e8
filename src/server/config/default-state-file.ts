// Chooses the state file of a node that `carillon start` runs with `--auth` and without `--state-file`, so that bans
// and revocations outlast a restart.
import { hash } from 'node:crypto'
import { existsSync, readdirSync, realpathSync, statSync } from 'node:fs'
import { homedir } from 'node:os'
import { dirname, isAbsolute, join, resolve } from 'node:path'
import { defaults, hasStateFile, type Options } from './options.js'
import { checkAddress, refuse } from './validate.js'
import type { Environment } from './variables.js'

export interface DefaultStateFile {
  readonly path: string
  /** The other default state files, which may hold this node's earlier state. Empty if the file at `path` exists. */
  readonly similar: readonly string[]
}

/** The variable by which the Docker image names the mount point of its volume. Not public. */
export const imageStateVariable = '_CARILLON_IMAGE_STATE'

/** Returns the folder in which this platform keeps the state of the user's programs, or undefined without a home. */
const findStateHome = (environment: Environment, platform: NodeJS.Platform): string | undefined => {
  const { XDG_STATE_HOME = '', LOCALAPPDATA } = environment
  if (isAbsolute(XDG_STATE_HOME)) return XDG_STATE_HOME
  if (platform === 'win32') return LOCALAPPDATA
  try {
    return join(homedir(), platform === 'darwin' ? 'Library/Application Support' : '.local/state')
  } catch {
    return undefined
  }
}

/** Returns the working folder by the name under which the shell has entered it, such as a link to the latest release. */
const findWorkingFolder = ({ PWD = '' }: Environment): string =>
  existsSync(PWD) && realpathSync(PWD) === process.cwd() ? PWD : process.cwd()

const isMountPoint = (folder: string): boolean => statSync(folder).dev !== statSync(dirname(folder)).dev

/**
 * Returns a short text that differs between the projects of one machine. A project is known by its config file, or else
 * by its working folder and its file of token keys. The keys themselves would not do, because they are rotated.
 */
const identifyProject = (options: Options, configFile: string, environment: Environment): string => {
  const paths = configFile ? [configFile] : ['.', options.jwtSecretFile || options.jwtKeyFile]
  const folder = findWorkingFolder(environment)
  return hash('sha256', JSON.stringify([...paths.map((path) => resolve(folder, path)), options.cluster])).slice(0, 16)
}

/** Returns the names in a folder. A folder that is missing or cannot be read has none. */
const listNames = (folder: string): readonly string[] => {
  try {
    return readdirSync(folder)
  } catch {
    return []
  }
}

/** Returns the state file that the node has without `--state-file`, if any. */
const findDefault = (
  options: Options,
  configFile: string,
  environment: Environment,
  platform: NodeJS.Platform,
): DefaultStateFile | undefined => {
  const { auth, jetstream, observe, listen } = options
  const isMember = jetstream === '' && observe.length === 0
  const { port } = checkAddress(listen)
  if (auth === 'none' || !isMember || port === 0) return undefined

  // Without a volume, a file would be lost with its container, although revocations had counted as saved.
  const volume = environment[imageStateVariable]
  if (volume) {
    const name = port === checkAddress(defaults.listen).port ? 'state' : `state-${port}`
    return isMountPoint(volume) ? { path: join(volume, name), similar: [] } : undefined
  }

  const stateHome = findStateHome(environment, platform)
  if (stateHome === undefined) return undefined
  const folder = join(stateHome, 'carillon')
  const prefix = `${identifyProject(options, configFile, environment)}-`
  const ownName = `${prefix}${listen.replace(/[^\w.]/g, '_')}.state`

  // A node with peers copies the state from them, and the locked files of its project are probably theirs.
  const hasPeers = options.join.length > 0 || options.quorum > 1
  const isOfPeer = (name: string): boolean =>
    hasPeers && name.startsWith(prefix) && listNames(join(folder, `${name}.lock`)).length > 0
  const isSimilar = (name: string): boolean => name.endsWith('.state') && !isOfPeer(name)
  const names = listNames(folder)
  const similar = names.includes(ownName) ? [] : names.filter(isSimilar)
  return { path: join(folder, ownName), similar: similar.map((name) => join(folder, name)) }
}

/**
 * Returns the node's default state file, or undefined if it gets none. `configFile` is '' without `--config`. Throws
 * NodeError `bad_option` if `--state-file` names a new file, while the node's bans are in its default file.
 */
export const chooseDefaultStateFile = (
  options: Options,
  configFile: string,
  environment: Environment,
  platform = process.platform,
): DefaultStateFile | undefined => {
  const found = findDefault(options, configFile, environment, platform)
  const { stateFile } = options
  if (stateFile === '') return found
  if (found && hasStateFile(options) && existsSync(found.path) && !existsSync(stateFile))
    refuse(
      `the state file ${stateFile}`,
      `is new, but this node has saved its state in ${found.path}: move or delete that`,
    )
  return undefined
}

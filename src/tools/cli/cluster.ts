// `carillon cluster`: runs a trial cluster on this machine, with one process for each node.

import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Command } from 'commander'
import type { TrialRequest } from '../../server/admin/routes.js'
import { adminSettings } from '../../server/auth/api-key-lines.js'
import { type OptionName, type Options, optionNames, specOf, toKebabCase } from '../../server/config/options.js'
import { readApiKeys } from '../../server/config/secrets.js'
import { clusterOptions, listSources, readOptions } from '../../server/config/sources.js'
import { explainUnreadable } from '../../server/config/unreadable-file.js'
import { toVariableName } from '../../server/config/variables.js'
import type { LocalCluster } from '../../server/node/local-cluster.js'
import { readText } from '../../server/runtime/text-file.js'
import { DemoBackend } from './demo-backend.js'
import { addNodeFlags, configOption, createCommand, localServers, numberParser } from './flags.js'
import { choosePlacements, fetchView, host, type Layout, planNodes, runNodes } from './local-nodes.js'
import { CommandError, ignoreClosedOutput, print, printMessage } from './terminal.js'

interface ClusterFlags extends Layout {
  readonly config?: string
  readonly [name: string]: unknown
}

/** The web origins (scheme, host and port) of pages served from localhost, as during development. */
const localPages = ['http://localhost:*', `http://${host}:*`, 'http://[::1]:*']

const checkMs = 250

/**
 * The command to show in hints. Under npm, `carillon` may not be in the user's PATH. `--no-install` keeps npx from
 * downloading an unrelated package of that name.
 */
const program = process.env['npm_command'] ? 'npx --no-install carillon' : 'carillon'

/**
 * Returns the text that tells the user what to try next: a page to open, commands to subscribe and publish, and
 * `joining`, the command that adds a node.
 */
const formatHints = (
  urls: readonly string[],
  { example }: Partial<Options>,
  adminKey: string | undefined,
  joinCommand: string | undefined,
): string => {
  const isDefault = urls.every((url, i) => url === localServers[i])
  const serverFlag = isDefault ? '' : ` --server ${urls.join(',')}`
  const tokenHint = adminKey ? `\nThese commands need an API key: export CARILLON_TOKEN=${adminKey}` : ''
  return [
    tokenHint === '' || example ? `Open the live demo: ${urls[0]}/example` : `Open the status page: ${urls[0]}`,
    'Or run these commands in two other terminals, from this directory:',
    `  ${program} subscribe hello${serverFlag}`,
    `  ${program} publish hello hi${serverFlag}${tokenHint}`,
    ...(joinCommand ? ['Add a node:', `  ${joinCommand}`] : []),
  ].join('\n')
}

/**
 * Deletes a folder when this process ends. A process that is killed runs no handler, so a small shell script also waits
 * for its pipe from this process to close. On systems without `sh`, only the handler runs.
 */
const deleteAtExit = (folder: string): void => {
  process.once('exit', () => rmSync(folder, { recursive: true, force: true }))
  const script = 'read line; rm -rf -- "$0"'
  const guard = spawn('sh', ['-c', script, folder], { stdio: ['pipe', 'ignore', 'ignore'], detached: true })
  guard.on('error', () => {}).unref()
}

/** Writes a file that only this user can read, and returns its path. */
type SaveFile = (name: string, text: string) => string

/**
 * Creates a temporary folder for options and secrets, because every user can read a process's arguments. The folder is
 * deleted when this process ends.
 */
const createPrivateFolder = (): SaveFile => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-'))
  deleteAtExit(folder)
  return (name, text) => {
    writeFileSync(join(folder, name), text)
    return join(folder, name)
  }
}

/** Returns the command line with which a user can add a node to this cluster. */
const prepareJoining = (options: Partial<Options>, name: string, save: SaveFile): string => {
  const entries = Object.entries(options).flatMap(([option, value]) => {
    const { secret, kind } = specOf(option as OptionName)
    const isPath = kind === 'file' && value !== ''
    if (!secret) return [[toKebabCase(option), isPath ? resolve(String(value)) : value]]
    return value === '' ? [] : [[`${toKebabCase(option)}-file`, save(option, String(value))]]
  })
  const configFile = save('join.json', JSON.stringify(Object.fromEntries(entries)))
  return `${program} start --name ${name} --config ${configFile}`
}

/**
 * Prints the cluster's members whenever they have changed and all ready nodes agree on them. Runs until `signal`
 * aborts.
 */
const watchViews = async (urls: readonly string[], hint: string, signal: AbortSignal): Promise<void> => {
  let shown = ''
  let hinted = false
  for (; !signal.aborted; await sleep(checkMs)) {
    const memberLists = await Promise.all(urls.map(fetchView))
    const views = new Set(memberLists.map((names) => names.join(', ')))
    // A node that is not ready has an empty list of members.
    const hasUnready = views.delete('')
    const [view = ''] = views
    if (signal.aborted || views.size !== 1 || view === shown) continue

    const { length } = view.split(', ')
    const complete = length >= urls.length
    // Wait until every node is ready, because scripts send requests as soon as they see this line. A node is listed as
    // a member shortly before it is ready.
    if (complete && hasUnready) continue
    await print(`ready: ${view}${complete ? '' : ` (${length} of ${urls.length})`}`)
    if (complete && !hinted) await print(hint)
    hinted ||= complete
    shown = view
  }
}

/** Resolves with the exit status when a signal arrives. A second signal kills the nodes immediately. */
const waitForStopSignal = (nodes: LocalCluster): Promise<number> =>
  new Promise((resolve) => {
    let isStopping = false
    const end = (code: number): void => {
      if (isStopping) nodes.kill()
      isStopping = true
      resolve(code)
    }
    process.on('SIGINT', () => end(130))
    process.on('SIGTERM', () => end(0))
    process.on('SIGHUP', () => end(0))
  })

/** Writes a key file with the user's API keys and the admin key, and returns the options that name it. */
const addAdminKey = async (options: Partial<Options>, adminKey: string, save: SaveFile): Promise<Partial<Options>> => {
  const { apiKey = '', apiKeyFile = '', ...others } = options
  const read = (file: string): Promise<string> =>
    readText(file).catch((error) => Promise.reject(explainUnreadable(error, file, 'apiKeyFile')))
  const lines = await readApiKeys({ apiKey, apiKeyFile }, read)
  if (apiKey && apiKeyFile) printMessage(`carillon: CARILLON_API_KEY is ignored: only the keys in ${apiKeyFile} apply`)
  const adminLine = `${adminKey} name=cluster ${adminSettings}`
  return { ...others, apiKeyFile: save('api-keys', [...lines, adminLine].join('\n')) }
}

const tlsOptions: readonly OptionName[] = ['tlsCert', 'tlsKey', 'peerCa']

/**
 * Returns the options that apply to all nodes, and says which others are ignored. It refuses TLS instead, because the
 * user would take the plain connections for encrypted ones.
 */
const readSharedOptions = (flags: ClusterFlags): Partial<Options> => {
  for (const [name, source] of listSources(flags, process.env)) {
    const setting = `${toKebabCase(name)} from ${source}`
    if (tlsOptions.includes(name))
      throw new CommandError(
        2,
        `this command serves only HTTP: remove ${setting}, or run the nodes with carillon start`,
      )
    if (clusterOptions.includes(name)) printMessage(`carillon: ${setting} is ignored, because this command chooses it`)
  }

  const given = readOptions(flags, process.env)
  return {
    logLevel: 'warn',
    ...Object.fromEntries(Object.entries(given).filter(([name]) => !clusterOptions.includes(name as OptionName))),
    corsOrigin: [...new Set([...localPages, ...(given.corsOrigin ?? [])])],
  }
}

/**
 * Runs `carillon cluster`: starts the nodes and prints their URLs and hints. The nodes are stopped when a signal
 * arrives, or when one of them fails to start.
 */
const cluster = async (flags: ClusterFlags): Promise<void> => {
  ignoreClosedOutput()
  const given = readSharedOptions(flags)
  const save = createPrivateFolder()
  // With `--auth`, this command needs an admin key to read the nodes' status.
  const adminKey = (given.auth ?? 'none') === 'none' ? undefined : randomBytes(24).toString('base64url')
  const shared = adminKey ? await addAdminKey(given, adminKey, save) : given
  if (adminKey) {
    process.env['CARILLON_TOKEN'] = adminKey
    delete process.env['CARILLON_API_KEY']
  }
  const placements = await choosePlacements(flags)
  const plans = planNodes(placements, shared)

  // Choose the addresses for the "add a node" command that is printed for the user. Port 0 picks a free port, so that
  // the user can run that command several times.
  const addresses = {
    listen: `${host}:0`,
    peerListen: `${host}:0`,
    join: placements.map(({ peerPort }) => `${host}:${peerPort}`),
  }
  const secret = plans[0]?.env?.[toVariableName('secret')] ?? ''
  const joinerOptions = {
    ...shared,
    ...addresses,
    secret,
    ...(shared.jetstream && { join: [] }),
    logLevel: 'info' as const,
  }
  const mayGrow = placements.length > 1 || shared.jetstream
  const joinerName = `node-${placements.length + 1}`
  const joinCommand = mayGrow ? prepareJoining({ ...joinerOptions, stateFile: '' }, joinerName, save) : undefined

  // Start the nodes with `--trial`, which lets their example page stop nodes and request responses.
  const trialPlans = plans.map((plan) => ({ ...plan, args: [...plan.args, '--trial'] }))
  const { cluster: nodes, failed } = runNodes(trialPlans, (request) => demo.handle(request as TrialRequest))
  const demo: DemoBackend = new DemoBackend(nodes)
  const ended = waitForStopSignal(nodes)
  for (const { name, url } of plans) await print(`${name}  ${url}`)

  const watching = new AbortController()
  void watchViews(nodes.urls, formatHints(nodes.urls, shared, adminKey, joinCommand), watching.signal)
  try {
    const exitCode = await Promise.race([ended, failed])
    printMessage('carillon: stopping the nodes')
    process.exitCode = exitCode
  } finally {
    watching.abort()
    await demo.close()
    await nodes.stop()
  }
}

const parsePort = numberParser(0, 65_535, true)

export const command = (): Command =>
  addNodeFlags(
    createCommand('cluster', ['carillon cluster', 'carillon cluster --nodes 5 --port 8400 --peer-port 8500'])
      .description('Run a local cluster for development. Crashed nodes are restarted. Ctrl-C stops all nodes.')
      .option('--nodes <number>', 'number of nodes', numberParser(1, 15, true), 3)
      .option('--port <number>', 'client port of the first node; 0 picks free ports', parsePort, 7400)
      .option('--peer-port <number>', 'peer port of the first node; 0 picks free ports', parsePort, 7500)
      .addOption(configOption),
    optionNames.filter((name) => !clusterOptions.includes(name)),
  ).action(cluster)

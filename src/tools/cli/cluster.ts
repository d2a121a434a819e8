// `carillon cluster`: runs a trial cluster on this machine, with one process for each node.

import { spawn } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Command } from 'commander'
import type { TrialRequest } from '../../server/admin/routes.js'
import { type OptionName, type Options, optionNames, specOf } from '../../server/config/options.js'
import { clusterOptions, readOptions, toKebabCase, toVariableName } from '../../server/config/sources.js'
import type { LocalCluster } from '../../server/node/local-cluster.js'
import { readText } from '../../server/runtime/text-file.js'
import { DemoBackend } from './demo-backend.js'
import { addNodeFlags, configOption, createCommand, localServers, numberParser } from './flags.js'
import { choosePlacements, fetchView, host, type Layout, planNodes, runNodes } from './local-nodes.js'
import { ignoreClosedOutput, print, printMessage } from './terminal.js'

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
  { auth, apiKey: key, example }: Partial<Options>,
  joinCommand: string | undefined,
): string => {
  const isDefault = urls.every((url, i) => url === localServers[i])
  const serverFlag = isDefault ? '' : ` --server ${urls.join(',')}`
  const advice = key ? `export CARILLON_TOKEN=${key}` : 'set CARILLON_TOKEN to a key from --api-key-file'
  const tokenHint = auth === undefined || auth === 'none' ? '' : `\nThese commands need an API key: ${advice}`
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

/**
 * Returns the command line with which a user can add a node to this cluster. The options and secrets are written to a
 * private temporary folder, because every user can read a process's arguments. The folder is deleted when this process
 * ends.
 */
const prepareJoining = (options: Partial<Options>, name: string): string => {
  const folder = mkdtempSync(join(tmpdir(), 'carillon-'))
  deleteAtExit(folder)
  const save = (file: string, text: string): string => {
    writeFileSync(join(folder, file), text)
    return join(folder, file)
  }
  const entries = Object.entries(options).flatMap(([option, value]) => {
    if (!specOf(option as OptionName).secret) return [[toKebabCase(option), value]]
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

/**
 * With `--auth`, this command needs an API key to read the nodes' status, so it generates a key unless the user has
 * configured one.
 */
const withKey = (options: Partial<Options>): Partial<Options> => {
  const { auth = 'none', apiKey, apiKeyFile } = options
  if (auth === 'none' || apiKey || apiKeyFile) return options
  return { ...options, apiKey: randomBytes(24).toString('base64url') }
}

/** Puts the cluster's API key into CARILLON_TOKEN, so that this process's own status requests send it. */
const useKey = async ({ apiKey = '', apiKeyFile = '' }: Partial<Options>): Promise<void> => {
  const key = apiKeyFile === '' ? apiKey : (await readText(apiKeyFile)).trim().split(/\s/)[0]
  if (key) process.env['CARILLON_TOKEN'] = key
}

/**
 * Runs `carillon cluster`: starts the nodes and prints their URLs and hints. The nodes are stopped when a signal
 * arrives, or when one of them fails to start.
 */
const cluster = async (flags: ClusterFlags): Promise<void> => {
  ignoreClosedOutput()
  const explicitOptions = readOptions(flags, process.env)
  const shared = withKey({
    logLevel: 'warn',
    ...Object.fromEntries(
      Object.entries(explicitOptions).filter(([name]) => !clusterOptions.includes(name as OptionName)),
    ),
    corsOrigin: [...new Set([...localPages, ...(explicitOptions.corsOrigin ?? [])])],
  })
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
  const joinCommand = mayGrow ? prepareJoining({ ...joinerOptions, stateFile: '' }, joinerName) : undefined
  await useKey(shared)

  // Start the nodes with `--trial`, which lets their example page stop nodes and request responses.
  const trialPlans = plans.map((plan) => ({ ...plan, args: [...plan.args, '--trial'] }))
  const { cluster: nodes, failed } = runNodes(trialPlans, (request) => demo.handle(request as TrialRequest))
  const demo: DemoBackend = new DemoBackend(nodes)
  const ended = waitForStopSignal(nodes)
  for (const { name, url } of plans) await print(`${name}  ${url}`)

  const watching = new AbortController()
  void watchViews(nodes.urls, formatHints(nodes.urls, shared, joinCommand), watching.signal)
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

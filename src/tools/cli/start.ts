// `carillon start`: runs one node, with its workers if it has any, until a signal stops it. SIGHUP reloads the
// configuration.
import { setFlagsFromString } from 'node:v8'
import { type Command, Option } from 'commander'
import { chooseDefaultStateFile } from '../../server/config/default-state-file.js'
import { findConfigFile, type ParsedFlags, readOptions } from '../../server/config/sources.js'
import { resolveOptions } from '../../server/config/validate.js'
import { startNode } from '../../server/node/create-node.js'
import type { NodeRuntime } from '../../server/node/node.js'
import { containerLimit } from '../../server/node/process-memory.js'
import { notifySystemd } from '../../server/node/systemd.js'
import { startWorker } from '../../server/node/worker.js'
import type { Workers } from '../../server/node/workers.js'
import { getErrorMessage } from '../../shared/error-message.js'
import { NodeError } from '../../shared/errors.js'
import { addNodeFlags, configOption, createCommand } from './flags.js'
import { CommandError, ignoreClosedOutput, printMessage } from './terminal.js'

type StartFlags = ParsedFlags & {
  /** If true, the node exits when its parent process does. */
  readonly tethered?: boolean
  /**
   * True if the node belongs to the local trial cluster of `carillon cluster`. When a user of the example page asks to
   * stop a node, this node forwards the request to its parent process.
   */
  readonly trial?: boolean
  /** This process is a worker, and receives all its options from its parent, the node's main process. */
  readonly asWorker?: boolean
}

const listenErrorAdvice: { readonly [code: string]: string } = {
  EADDRINUSE: 'is in use: stop the other process, or choose another address',
  EADDRNOTAVAIL: 'is not an address of this machine',
  EACCES: 'requires root privileges: choose a port above 1023',
}

/**
 * Converts an error that the user can correct, such as a port in use, to a plain message. Other errors keep their stack
 * trace.
 */
export const toCommandError = (error: unknown): unknown => {
  if (error instanceof NodeError) return new CommandError(2, error.message, { cause: error })
  const { code, address, port, syscall }: Partial<NodeJS.ErrnoException & { address: string; port: number }> =
    error instanceof Error ? error : {}
  const words = listenErrorAdvice[code ?? '']
  if (syscall === 'listen' && words) return new CommandError(1, `${address}:${port} ${words} (--listen, --peer-listen)`)
  return error
}

/**
 * How long to wait before acting on an HTTP request to stop a node, so that the response to that request is sent first.
 */
const responseMs = 50

type StartFunction = typeof startNode

interface RunningNode {
  readonly node: NodeRuntime
  readonly workers?: Workers
  /** In a worker, resolves when it accepts clients. In a main process, resolves when all its workers do. */
  readonly started?: Promise<unknown> | undefined
}

/**
 * A V8 flag that postpones full garbage collections. A node keeps its messages outside the JavaScript heap, so the old
 * generation is smaller than the young generation. Under load, Node.js would then run a full collection about
 * four times a second. A node that is embedded in an application does not set this flag, because the process belongs to
 * the application.
 */
const markingFlag = '--incremental-marking-soft-trigger=80'

/**
 * A V8 flag that limits the garbage on the heap to what the memory budget allows for. By default, V8 lets the heap grow
 * to up to four times its live size, because it does not know that messages occupy the rest of the container.
 */
const growthFlag = '--heap-growing-percent=40'

const limitGarbage = (memoryLimit: number | undefined): void => {
  if (containerLimit(memoryLimit) !== undefined) setFlagsFromString(growthFlag)
}

/** Starts either a node with all its processes or, if this process is a worker, only that worker. */
const create = async (flags: StartFlags, startSingleNode: StartFunction): Promise<RunningNode> => {
  setFlagsFromString(markingFlag)
  try {
    if (flags.asWorker) {
      const worker = await startWorker()
      limitGarbage(worker.node.config.options.memoryLimit)
      return worker
    }
    const explicitOptions = readOptions(flags, process.env)
    limitGarbage(explicitOptions.memoryLimit)
    const configFile = findConfigFile(flags, process.env)
    const defaultStateFile = chooseDefaultStateFile(resolveOptions(explicitOptions), configFile, process.env)
    if (!explicitOptions.workers) return { node: await startSingleNode(explicitOptions, { defaultStateFile }) }
    const { Workers, workerCount } = await import('../../server/node/workers.js')
    const count = workerCount(explicitOptions.workers, explicitOptions.memoryLimit)
    if (count === 0) return { node: await startNode(explicitOptions, { defaultStateFile }) }
    const workers = await Workers.start(explicitOptions, count, defaultStateFile)
    return { node: workers.node, workers, started: workers.started }
  } catch (error) {
    throw toCommandError(error)
  }
}

/** Resolves with the exit status when a signal asks the node to stop. A second Ctrl-C exits immediately. */
const waitForStopSignal = (tethered: boolean): Promise<number> =>
  new Promise((resolve) => {
    process.on('SIGTERM', () => resolve(0))
    process.once('SIGINT', () => {
      process.once('SIGINT', () => process.exit(130))
      resolve(130)
    })
    // With `--tethered`, also stop when the parent process ends. The IPC channel closes then, even if the parent was
    // killed.
    if (tethered) process.once('disconnect', () => resolve(1))
  })

/**
 * Reloads the options on SIGHUP. If the new options are invalid, the old ones stay in effect. A worker process ignores
 * the signal, because the main process passes the reloaded options on to it.
 */
const reload = async ({ node }: RunningNode, flags: StartFlags): Promise<void> => {
  if (flags.asWorker) return
  try {
    await node.reload(resolveOptions(readOptions(flags, process.env)))
  } catch (error) {
    const why = toCommandError(error)
    node.report({ event: 'reload_failed', detail: { reason: getErrorMessage(why) } })
  }
}

/**
 * Runs a node until a signal or an internal failure stops it, and then exits the process. Tests pass their own
 * `startSingleNode` to start a modified node.
 */
export const start = async (flags: StartFlags, startSingleNode: StartFunction = startNode): Promise<void> => {
  ignoreClosedOutput()
  const tethered = flags.tethered === true
  // Exit if the parent process has already ended while this process was starting.
  if (tethered && process.send && !process.connected) process.exit(1)
  if (tethered && !process.connected)
    throw new CommandError(2, '--tethered requires an IPC channel to the parent process')

  const ended = waitForStopSignal(tethered)
  const starting = create(flags, startSingleNode)
  // Install the SIGHUP handler before start-up has finished, because an unhandled SIGHUP would kill the process. The
  // reload itself waits until the node is running. The handler ignores a start-up failure, which the `await` below
  // reports.
  process.on('SIGHUP', () => void starting.then((running) => reload(running, flags)).catch(() => {}))
  const runningOrExitCode = await Promise.race([starting, ended])
  // A signal arrived before the node had started. No client has been served yet, so exit without draining.
  if (typeof runningOrExitCode === 'number') process.exit(runningOrExitCode)
  const { node, workers, started } = runningOrExitCode

  // Forward the example page's requests to the parent process, which manages the nodes. Wait briefly first: the node to
  // be stopped may be this one, and it must still send its HTTP response.
  const sendToParent = (request: object): void => {
    setTimeout(() => process.send?.(request), responseMs)
  }
  if (tethered && flags.trial) node.http.admin.sendTrialRequest = sendToParent
  void Promise.resolve(started).then(() => {
    if (process.connected) process.send?.('up')
    // A worker, or a node of `carillon cluster`, inherits the variables of its parent's unit.
    else notifySystemd(node, process.env)
  })

  const failed = Promise.race([node.failed, ...(workers ? [workers.failed] : [])]).then((why) => {
    printMessage(`carillon: ${why}`)
    return 1
  })
  const exitCode = await Promise.race([ended, failed])

  // Decide whether the shutdown waits for a load balancer to notice that `/readyz` fails. After SIGTERM it always
  // waits, because the load balancer's polls may have gone to another worker process. After Ctrl-C it waits only if
  // this process has seen a request to `/readyz`.
  const mayHaveLoadBalancer = !tethered || flags.asWorker
  if (exitCode === 0 && mayHaveLoadBalancer) node.http.admin.isChecked = true
  // Choose the shutdown order. Normally the workers stop first, because their pending publishes need the main process.
  // After an internal error, the main process closes first, so that the other nodes need not wait for this failed node.
  if (node.hasFailed) await node.close()
  await workers?.stop()
  await node.close()
  process.exit(exitCode)
}

export const command = (): Command =>
  addNodeFlags(
    createCommand('start', [
      'carillon start',
      'carillon start --peer-listen 10.0.0.1:7500 --join 10.0.0.2:7500,10.0.0.3:7500 --secret-file /etc/carillon/secret',
      'carillon start --config /etc/carillon.toml',
      'CARILLON_LOG_LEVEL=warn carillon start --listen 127.0.0.1:8400 --peer-listen 127.0.0.1:8500',
    ]).addOption(configOption),
  )
    .description('Start a node. Each option has an environment variable, such as CARILLON_LISTEN for --listen.')
    .addOption(new Option('--tethered').hideHelp())
    .addOption(new Option('--trial').hideHelp())
    .addOption(new Option('--as-worker').hideHelp())
    .action((flags) => start(flags))

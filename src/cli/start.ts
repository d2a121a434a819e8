import { setFlagsFromString } from 'node:v8'
import { type Command, Option } from 'commander'
import type { Options } from '../config/options.js'
import { type GivenFlags, givenOptions, unreadableFile } from '../config/sources.js'
import { resolveOptions } from '../config/validate.js'
import { BusError } from '../core/errors.js'
import { startNode } from '../node/create-node.js'
import type { Node } from '../node/node.js'
import { startWorker } from '../node/worker.js'
import type { Workers } from '../node/workers.js'
import { messageOf } from '../runtime/error-message.js'
import { addNodeFlags, commandOf, configOption } from './flags.js'
import { Failure, ignoreClosedOutput, say } from './terminal.js'

type StartFlags = GivenFlags & {
  /** Ends with its parent process. */
  readonly tethered?: boolean
  /** Passes on to the parent process which node a user wants to stop. */
  readonly trial?: boolean
  /** Serves the clients of its parent process, and gets all options from it. */
  readonly asWorker?: boolean
}

const portWords: { readonly [code: string]: string } = {
  EADDRINUSE: 'is in use: stop the program that listens there, or choose another address',
  EADDRNOTAVAIL: 'is not an address of this machine',
  EACCES: 'needs more privileges: choose a port above 1023',
}

/** Converts errors that users can correct to a plain message. Other errors keep their stack. */
export const asFailure = (error: unknown): unknown => {
  if (error instanceof BusError) return new Failure(2, error.message, { cause: error })
  const { code, address, port, path, syscall }: Partial<NodeJS.ErrnoException & { address: string; port: number }> =
    error instanceof Error ? error : {}
  const words = portWords[code ?? '']
  if (syscall === 'listen' && words) return new Failure(1, `${address}:${port} ${words} (--listen, --peer-listen)`)
  if (syscall === 'open' && path && code) return asFailure(unreadableFile(path, code))
  return error
}

/** Time in which the response to a request has left. */
const responseMs = 50

type Make = (given: Partial<Options>) => Promise<Node>

interface Running {
  readonly node: Node
  readonly workers?: Workers
}

/**
 * A node's messages lie outside the heap, so its old generation is smaller than its young one. Under load, the V8 of
 * Node.js 20 to 26 then runs a full collection about four times a second. With this flag, it waits until the old
 * generation has grown. An embedded node leaves the flags of its program alone.
 */
const markingFlag = '--incremental-marking-soft-trigger=80'

/** Starts a node with all its processes, or one of its workers. */
const create = async (flags: StartFlags, make: Make): Promise<Running> => {
  setFlagsFromString(markingFlag)
  try {
    if (flags.asWorker) return { node: await startWorker() }
    const given = givenOptions(flags, process.env)
    if (!given.workers) return { node: await make(given) }
    const { Workers, workerCount } = await import('../node/workers.js')
    const count = workerCount(given.workers)
    if (count === 0) return { node: await startNode(given) }
    const workers = await Workers.start(given, count)
    return { node: workers.node, workers }
  } catch (error) {
    throw asFailure(error)
  }
}

/** Resolves with the exit status after a signal. A second Ctrl-C exits at once. */
const askedToEnd = (tethered: boolean): Promise<number> =>
  new Promise((resolve) => {
    process.on('SIGTERM', () => resolve(0))
    process.once('SIGINT', () => {
      process.once('SIGINT', () => process.exit(130))
      resolve(130)
    })
    // The IPC channel closes when the parent process ends for any reason.
    if (tethered) process.once('disconnect', () => resolve(1))
  })

/** Reloads the options. Invalid options change nothing. A worker waits for its member to do it. */
const reload = async ({ node }: Running, flags: StartFlags): Promise<void> => {
  if (flags.asWorker) return
  try {
    await node.reload(resolveOptions(givenOptions(flags, process.env)))
  } catch (error) {
    const why = asFailure(error)
    node.report({ event: 'reload_failed', detail: { why: messageOf(why) } })
  }
}

/** Runs a node until a signal. Tests pass their own `make`. */
export const start = async (flags: StartFlags, make: Make = startNode): Promise<void> => {
  ignoreClosedOutput()
  const tethered = flags.tethered === true
  // The parent has ended while this process was starting.
  if (tethered && process.send && !process.connected) process.exit(1)
  if (tethered && !process.connected) throw new Failure(2, '--tethered is for a process started with an IPC channel')
  const ended = askedToEnd(tethered)
  const starting = create(flags, make)
  // Signals may arrive during a long start. An error of the start is thrown below.
  process.on('SIGHUP', () => void starting.then((running) => reload(running, flags)).catch(() => {}))
  const first = await Promise.race([starting, ended])
  // No client has been served yet.
  if (typeof first === 'number') process.exit(first)
  const { node, workers } = first
  // It may be this node, whose response must leave first.
  const askForStop = (name: string): void => void setTimeout(() => process.send?.({ stop: name }), responseMs)
  if (tethered && flags.trial) node.http.admin.stopNode = askForStop
  void Promise.resolve(workers?.started).then(() => process.connected && process.send?.('up'))
  const failed = Promise.race([node.failed, ...(workers ? [workers.failed] : [])]).then((why) => {
    say(`carillon: ${why}`)
    return 1
  })
  const exitCode = await Promise.race([ended, failed])
  // A service manager sends SIGTERM, and a health check may ask any worker. Ctrl-C waits only for a known check.
  if (exitCode === 0 && (!tethered || flags.asWorker)) node.http.admin.isChecked = true
  // Their publishes need the member.
  // After a bug in the core, the member closes first, so that the other nodes need not wait for it.
  if (node.hasFailed) await node.close()
  await workers?.stop()
  await node.close()
  process.exit(exitCode)
}

export const command = (): Command =>
  addNodeFlags(
    commandOf('start', [
      'carillon start',
      'carillon start --peer-listen 10.0.0.1:7500 --join 10.0.0.2:7500,10.0.0.3:7500 --secret-file /etc/carillon/secret',
      'carillon start --config /etc/carillon.toml',
      'CARILLON_LOG_LEVEL=warn carillon start --listen 127.0.0.1:8400 --peer-listen 127.0.0.1:8500',
    ]).addOption(configOption),
  )
    .description('Run one node. Every option may also be a variable: CARILLON_RETENTION_COUNT for --retention-count.')
    .addOption(new Option('--tethered').hideHelp())
    .addOption(new Option('--trial').hideHelp())
    .addOption(new Option('--as-worker').hideHelp())
    .action((flags) => start(flags))

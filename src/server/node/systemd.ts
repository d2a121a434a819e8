// Tells systemd when a node has started, and that it still runs: the protocol sd_notify(3), for a unit with
// `Type=notify` and `WatchdogSec`.
import { type ChildProcess, spawn } from 'node:child_process'
import type { Environment } from '../config/variables.js'
import type { NodeRuntime } from './node.js'

/** How often a starting node is checked, in milliseconds. */
const checkMs = 250

/**
 * After this many checks in a row without a ready member in sight, there is no cluster to join. Checks are counted
 * instead of time, so that a node which is short of CPU time gets longer to find its peers.
 */
export const checksUntilAlone = 20

/** How many keep-alive messages are sent within `WatchdogSec`. A slow node may delay all but one. */
const keepAlivesPerTimeout = 8

type WatchedNode = Pick<NodeRuntime, 'ready' | 'status'>

/**
 * Returns a function for each check, which says whether the start is complete. That is so once the node is ready, so
 * that a rolling restart stops the next node only after this one has copied the messages. The first node of a cluster
 * has nothing to copy, and cannot become ready without a quorum, so its start is complete when it finds no ready
 * member. An observer, or a node on JetStream, does not depend on the start of its equals, and must become ready.
 */
export const createStartCheck = (node: WatchedNode): (() => boolean) => {
  let checksAlone = 0
  return () => {
    if (node.ready) return true
    const { members, observer, log } = node.status()
    if (observer || log.kind !== 'mesh') return false

    const running = members.filter(({ state }) => state === 'alive' || state === 'partitioned')
    const seesCluster = running.some(({ ready }) => ready)
    checksAlone = seesCluster ? 0 : checksAlone + 1
    return checksAlone >= checksUntilAlone
  }
}

/**
 * Returns a function that sends one message to systemd. Node.js cannot write to a Unix datagram socket, so the program
 * `systemd-notify` does. A small shell starts it, because a node with gigabytes of messages would pause for each fork.
 * The shell ends when this process does. If a signal to the whole unit ends it earlier, the next message starts
 * another.
 */
const openNotifier = (): ((message: string) => void) => {
  const script = 'while read -r message; do systemd-notify "$message"; done'
  let shell: ChildProcess | undefined
  const forget = (): void => {
    shell = undefined
  }
  const startShell = (): ChildProcess => {
    const started = spawn('/bin/sh', ['-c', script], { stdio: ['pipe', 'ignore', 'inherit'] })
    started.once('exit', forget).once('error', forget)
    started.stdin?.on('error', () => {})
    return started
  }

  shell = startShell()
  return (message) => {
    shell ??= startShell()
    shell.stdin?.write(`${message}\n`)
  }
}

/** Reports the node's start to systemd, and then keeps its watchdog from firing. Does nothing outside such a unit. */
export const notifySystemd = (node: WatchedNode, { NOTIFY_SOCKET, WATCHDOG_USEC }: Environment): void => {
  if (!NOTIFY_SOCKET) return
  const notify = openNotifier()

  const hasStarted = createStartCheck(node)
  const startTimer = setInterval(() => {
    if (!hasStarted()) return
    clearInterval(startTimer)
    notify('READY=1')
  }, checkMs)

  const watchdogMs = Number(WATCHDOG_USEC) / 1000
  if (watchdogMs > 0) setInterval(() => notify('WATCHDOG=1'), watchdogMs / keepAlivesPerTimeout)
}

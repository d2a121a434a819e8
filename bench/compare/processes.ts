// What the comparisons share: starting the processes of a server, reading their CPU time, and the form of a result.

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { connect } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { freePort } from '../../src/server/runtime/listening.js'
import { host } from '../../src/tools/cli/local-nodes.js'
import { sum } from '../plan.js'
import { readProcess } from '../usage.js'

export interface RunningServer {
  /** The port for clients. */
  readonly port: number
  readonly pids: readonly number[]
  stop(): Promise<unknown>
}

export interface Seconds {
  readonly warmup: number
  readonly duration: number
}

/** One run of a comparison. Each row has a label, and one figure for each server. */
export interface Figures {
  readonly head: readonly string[]
  readonly rows: ReadonlyMap<string, readonly number[]>
}

/** Repeats the request, each time on a new connection, until the response matches `wanted`. */
export const waitForResponse = async (port: number, request: string, wanted: RegExp): Promise<void> => {
  for (let attempt = 0; attempt < 200; attempt++) {
    let response = ''
    const socket = connect(port, host).on('error', () => {})
    socket.on('data', (chunk) => {
      response += chunk
    })
    socket.write(request)
    await sleep(300)
    socket.destroy()
    if (wanted.test(response)) return
  }
  throw new Error(`the server at port ${port} did not start`)
}

/** Starts one process of a program for each list of arguments. Resolves when the `ready` callback has resolved. */
export const spawnAll = async (program: string, args: string[][], port: number, ready: () => Promise<void>) => {
  const children = args.map((each) => spawn(program, each, { stdio: 'ignore' }))
  const stopChild = async (child: ChildProcess): Promise<void> => {
    const wasRunning = child.kill()
    if (wasRunning) await once(child, 'exit')
  }
  const stop = async (): Promise<void> => {
    process.off('exit', stop)
    await Promise.all(children.map(stopChild))
  }
  process.once('exit', stop)
  await Promise.all(children.map((child) => once(child, 'spawn')))
  await ready()
  return { port, pids: children.map(({ pid = 0 }) => pid), stop }
}

export const findThreePorts = (): Promise<[number, number, number]> =>
  Promise.all([freePort(0), freePort(0), freePort(0)])

export const readCpuMs = (pids: readonly number[]): number =>
  sum(pids.map((pid) => readProcess(pid)?.cpuMs ?? Number.NaN))

export const readMemoryMiB = (pids: readonly number[]): number =>
  sum(pids.map((pid) => readProcess(pid)?.memoryMiB ?? Number.NaN))

import { readFileSync } from 'node:fs'
import type { Status } from '../src/core/protocol.js'

/** The measured servers. */
export interface Target {
  readonly urls: readonly string[]
  /** Process ids of the nodes, if this command started them. */
  readonly pids: readonly number[]
}

/** Resources that the nodes have used so far. */
export interface Usage {
  /** By process. Undefined if the usage of one is unknown, as for nodes on other machines. */
  readonly processes: readonly ProcessUsage[] | undefined
  /** Bytes sent between the nodes. Undefined if the cluster has other nodes or one does not report them. */
  readonly peerBytes: number | undefined
}

interface ProcessUsage {
  readonly cpuMs: number
  readonly memoryMiB: number
}

/** Unit of the times in /proc/PID/stat on Linux. */
const ticksPerSecond = 100

/** Returns undefined on systems other than Linux. */
const usageOfProcess = (pid: number): ProcessUsage | undefined => {
  try {
    // Skip the process name, which may contain spaces and brackets.
    const fields = readFileSync(`/proc/${pid}/stat`, 'utf8')
      .replace(/^.*\)\s/s, '')
      .split(' ')
    const resident = /^VmRSS:\s+(\d+) kB$/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]
    const ticks = Number(fields[11]) + Number(fields[12])
    return { cpuMs: (ticks / ticksPerSecond) * 1000, memoryMiB: Number(resident) / 1024 }
  } catch {
    return undefined
  }
}

export const statusOf = async (url: string): Promise<Status> => (await (await fetch(`${url}/cluster`)).json()) as Status

const peerBytesOf = async (urls: readonly string[]): Promise<number | undefined> => {
  try {
    const statuses = await Promise.all(urls.map(statusOf))
    const members = statuses.filter(({ observer }) => !observer).length
    if (statuses.some(({ view }) => view.members.length !== members)) return undefined
    return statuses.reduce((sum, { counters }) => sum + (counters['peer_bytes_sent'] ?? Number.NaN), 0)
  } catch {
    return undefined
  }
}

const processesOf = (pids: readonly number[]): Usage['processes'] => {
  const processes = pids.map(usageOfProcess).filter((usage) => usage !== undefined)
  return processes.length > 0 && processes.length === pids.length ? processes : undefined
}

/** Returns the CPU time of all these processes, or undefined if it is unknown. */
export const cpuMsOf = (pids: readonly number[]): number | undefined =>
  processesOf(pids)?.reduce((sum, { cpuMs }) => sum + cpuMs, 0)

export const usageOf = async ({ urls, pids }: Target): Promise<Usage> => ({
  peerBytes: await peerBytesOf(urls),
  processes: processesOf(pids),
})

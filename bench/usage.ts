import { readFileSync } from 'node:fs'
import type { Status } from '../src/core/protocol.js'

export const sum = (values: readonly number[]): number => values.reduce((all, each) => all + each, 0)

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
  /** Open connections of each node. Undefined if one does not report them. */
  readonly clients: readonly number[] | undefined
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

const statusOf = async (url: string): Promise<Status> => (await (await fetch(`${url}/cluster`)).json()) as Status

const trafficOf = async (urls: readonly string[]): Promise<Omit<Usage, 'processes'>> => {
  try {
    const statuses = await Promise.all(urls.map(statusOf))
    const counted = (name: string): number[] => statuses.map(({ counters }) => counters[name] ?? Number.NaN)
    const members = statuses.filter(({ observer }) => !observer).length
    const isWhole = statuses.every(({ view }) => view.members.length === members)
    // The request for the status has a connection, too.
    const clients = counted('http_connections').map((count) => count - 1)
    return { clients, peerBytes: isWhole ? sum(counted('peer_bytes_sent')) : undefined }
  } catch {
    return { clients: undefined, peerBytes: undefined }
  }
}

const processesOf = (pids: readonly number[]): Usage['processes'] => {
  const processes = pids.map(usageOfProcess).filter((usage) => usage !== undefined)
  return processes.length > 0 && processes.length === pids.length ? processes : undefined
}

/** Returns the CPU time of all these processes, or undefined if it is unknown. */
export const cpuMsOf = (pids: readonly number[]): number | undefined =>
  processesOf(pids)?.reduce((all, { cpuMs }) => all + cpuMs, 0)

export const usageOf = async ({ urls, pids }: Target): Promise<Usage> => ({
  ...(await trafficOf(urls)),
  processes: processesOf(pids),
})

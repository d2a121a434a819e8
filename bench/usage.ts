// Reads the CPU time, memory and load of the measured nodes: from /metrics, and for local processes from /proc.

import { existsSync, readFileSync } from 'node:fs'
import { AttemptError, requestNode } from '../src/sdk/client/direct-request.js'
import { readUserToken } from '../src/tools/cli/client.js'
import { sum } from './plan.js'

/** A node's resource usage and message counts since it started. Unknown values are NaN. */
export interface NodeUsage extends ProcessUsage {
  readonly version: string
  readonly published: number
  readonly delivered: number
  readonly subscribers: number
}

interface ProcessUsage {
  /**
   * A value that identifies the running instance of a node: its process ids or its start time. If it differs between
   * two readings, a process has crashed, the node has stopped responding, or a proxy has routed the request to another
   * node.
   */
  readonly incarnation: string
  readonly cpuMs: number
  readonly memoryMiB: number
}

/** Unit of the times in /proc/PID/stat on Linux. */
const ticksPerSecond = 100

/**
 * Reads the CPU time and memory of a process and its children, such as workers, from /proc. Returns undefined except on
 * Linux.
 */
export const readProcess = (pid: number | undefined): ProcessUsage | undefined => {
  const read = (name: string): string => readFileSync(`/proc/${pid}/${name}`, 'utf8')
  try {
    // Skip the process name, which may contain spaces and brackets.
    const fields = read('stat')
      .replace(/^.*\)\s/s, '')
      .split(' ')
    const resident = /^VmRSS:\s+(\d+) kB$/m.exec(read('status'))?.[1]
    const userTicks = Number(fields[11])
    const systemTicks = Number(fields[12])
    const ticks = userTicks + systemTicks

    // Some Linux kernels have no `children` file in /proc. The process is then treated as having no child processes.
    const list = `task/${pid}/children`
    const childrenText = existsSync(`/proc/${pid}/${list}`) ? read(list) : ''
    const children = childrenText.match(/\d+/g) ?? []
    const others = children.flatMap((child) => readProcess(Number(child)) ?? [])
    return {
      incarnation: `processes ${pid} ${children}`,
      cpuMs: (ticks / ticksPerSecond) * 1000 + sum(others.map(({ cpuMs }) => cpuMs)),
      memoryMiB: Number(resident) / 1024 + sum(others.map(({ memoryMiB }) => memoryMiB)),
    }
  } catch {
    return undefined
  }
}

const metricsTimeoutMs = 2000
/** The interval at which a node that has worker processes refreshes the CPU and memory metrics that it reports. */
const workerMetricsSeconds = 5

/**
 * Reads the resource usage of a node before or after a step that lasts `seconds`. `pid` is set if this command has
 * started the node.
 */
export const readUsage = async (url: string, pid: number | undefined, seconds: number): Promise<NodeUsage> => {
  const request = { path: '/metrics', token: readUserToken(), timeoutMs: metricsTimeoutMs }
  const response = await requestNode(url, request).catch((error: Error) => error)
  const text = response instanceof Error ? '' : response.text

  // Treat a node as unresponsive only if the metrics request got no response. A node that denies access to its metrics
  // is still running.
  const start = response instanceof AttemptError ? 'silent' : /^process_start_time_seconds.*/m.exec(text)
  const read = (name: string): number => {
    const sample = new RegExp(`^${name}(?:\\{.*\\})? (\\S+)$`, 'gm')
    const values = [...text.matchAll(sample)].map(([, value]) => Number(value))
    return values.length > 0 ? sum(values) : Number.NaN
  }

  // A `process` label shows that the node has workers. Its CPU metric is then refreshed too rarely for a short step.
  const isStale = seconds <= workerMetricsSeconds && text.includes('process="')
  return {
    incarnation: `${pid ?? start}`,
    version: /^carillon_build_info\{version="(.*?)"/m.exec(text)?.[1] ?? '',
    published: read('carillon_messages_published_total'),
    delivered: read('carillon_messages_delivered_total'),
    subscribers: read('carillon_subscribers'),
    cpuMs: isStale ? Number.NaN : read('process_cpu_seconds_total') * 1000,
    memoryMiB: read('process_resident_memory_bytes') / 2 ** 20,
    ...readProcess(pid),
  }
}

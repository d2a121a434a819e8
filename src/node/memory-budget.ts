// Lowers a node's memory limits at start-up so that together they fit the memory that the process really has, for
// example in a container.
import { totalmem } from 'node:os'
import { getHeapStatistics } from 'node:v8'
import type { Limits } from '../config/limits.js'
import { costs } from '../core/channels/usage.js'
import type { Report } from '../shared/report.js'

/** Memory that this process may use, in bytes. */
export interface ProcessMemory {
  /** The part of the memory that long-lived JavaScript objects may take: V8's old space. */
  readonly heapBytes: number
  readonly totalBytes: number
}

/**
 * Returns the size of V8's old space: the value of `--max-old-space-size` if it is given, and otherwise an estimate.
 * The estimate subtracts 48 MiB from V8's heap limit for the young generation, whose real size depends on the version
 * (48 MiB in Node.js 20, 96 MiB in 26).
 */
const oldSpaceBytes = (): number => {
  const flags = [process.env.NODE_OPTIONS, ...process.execArgv].join(' ')
  const givenMib = Number([...flags.matchAll(/--max[-_]old[-_]space[-_]size=(\d+)/g)].at(-1)?.[1])
  return givenMib > 0 ? givenMib * 2 ** 20 : getHeapStatistics().heap_size_limit - 48 * 2 ** 20
}

/**
 * Returns the memory that this process may use, if `processes` processes of one node share the machine or container.
 */
export const processMemory = (processes = 1): ProcessMemory => {
  // Outside a container, `constrainedMemory` returns 0, undefined or a huge number, depending on the version of
  // Node.js.
  const container = process.constrainedMemory() || Number.POSITIVE_INFINITY
  return { heapBytes: oldSpaceBytes(), totalBytes: Math.min(container, totalmem()) / processes }
}

const mib = 2 ** 20
/** The memory outside the JavaScript heap that a node's process needs even without clients or messages. */
const ownBytes = 64 * mib

/**
 * For each memory limit, the largest fraction of the JavaScript heap that it may be set to. The rest of the heap is for
 * requests in progress and for garbage. `unacknowledged` is the limit on published messages that the cluster or
 * JetStream has not accepted yet.
 */
const heapShares = { memory: 0.6, outbound: 0.15, unacknowledged: 0.15, connections: 0.3 }
/**
 * When the total connection limit is lowered, the limit per client address is lowered with it, but not below this
 * fraction of the total.
 */
const addressShare = 0.25
/**
 * For each memory limit, the largest fraction of the process's off-heap memory that it may be set to. Retained messages
 * are stored off the heap.
 */
const outsideShares = { retention: 0.6, inbound: 0.2, unacknowledged: 0.15 }

export interface MemoryBudget {
  readonly limits: Limits
  /** A log entry that lists the lowered limits, or undefined if all limits fit the memory. */
  readonly report: Report | undefined
}

/** Returns the limits, lowered where necessary to fit the memory of this process. */
export const fitToMemory = (limits: Limits, { heapBytes, totalBytes }: ProcessMemory): MemoryBudget => {
  const heap = Math.min(heapBytes, totalBytes / 2)
  const outside = Math.max(0, totalBytes - heap - ownBytes)
  const { core, http } = limits
  const lowered: string[] = []
  /** Returns the limit `given`, but at most `most`, and records it if it was lowered. A limit of 0 becomes `most`. */
  const lower = (name: string, given: number, most: number): number => {
    if (given > most) lowered.push(`${name}: ${given} to ${most}`)
    return given > 0 ? Math.min(given, most) : most
  }
  // No limit is lowered below the size of one batch, or the node could not accept a valid request at all.
  const fit = (name: string, given: number, bytes: number): number =>
    lower(name, given, Math.max(http.maxBatchBytes, Math.floor(bytes)))

  const unacknowledged = Math.min(heap * heapShares.unacknowledged, outside * outsideShares.unacknowledged)
  const maxMemory = fit('maxMemory', core.maxMemory, heap * heapShares.memory)
  const fittedCore = {
    ...core,
    maxMemory,
    retentionBytes: fit('retentionBytes', core.retentionBytes, outside * outsideShares.retention),
    unacknowledgedBytes: fit('unacknowledgedBytes', core.unacknowledgedBytes, unacknowledged),
  }

  const connections = Math.floor((heap * heapShares.connections) / costs.subscriber)
  const maxConnections = lower('maxConnections', http.maxConnections, connections)
  const perAddress = Math.ceil(
    maxConnections * Math.max(addressShare, http.maxConnectionsPerAddress / http.maxConnections),
  )
  const fittedHttp = {
    ...http,
    maxConnections,
    maxConnectionsPerAddress: lower('maxConnectionsPerAddress', http.maxConnectionsPerAddress, perAddress),
    inboundBytes: fit('inboundBytes', http.inboundBytes, outside * outsideShares.inbound),
    outboundTotalBytes: fit('outboundTotalBytes', http.outboundTotalBytes, heap * heapShares.outbound),
    requestMemoryBytes: Math.max(http.requestMemoryBytes, maxMemory / 4),
  }

  const wanted =
    core.maxChannels * costs.channel +
    core.subscribersMax * costs.subscriber +
    core.subscriptionsMax * costs.subscription
  const detail = { memory_mib: toMib(maxMemory), limits_mib: toMib(wanted), lowered }
  const exceedsMemory = wanted > maxMemory || lowered.length > 0
  const report = exceedsMemory ? { event: 'limits_exceed_memory' as const, detail } : undefined
  return { limits: { ...limits, core: fittedCore, http: fittedHttp }, report }
}

const toMib = (bytes: number): number => Math.round(bytes / mib)

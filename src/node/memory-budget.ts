import { totalmem } from 'node:os'
import { getHeapStatistics } from 'node:v8'
import type { Options } from '../config/options.js'
import { costs } from '../core/channels/usage.js'
import type { Report } from '../core/protocol.js'

/** Memory that this process may use, in bytes. */
export interface ProcessMemory {
  /** Of this, the part that long-lived JavaScript objects may take. */
  readonly heapBytes: number
  readonly totalBytes: number
}

/**
 * The heap limit of V8 includes the young generation, where nothing stays. Its size depends on the release: 48 MiB in
 * Node.js 20, and 96 MiB in 26. That matters beside a small `--max-old-space-size`, so this flag counts if it is given.
 */
const oldSpaceBytes = (): number => {
  const flags = [process.env.NODE_OPTIONS, ...process.execArgv].join(' ')
  const givenMib = Number([...flags.matchAll(/--max[-_]old[-_]space[-_]size=(\d+)/g)].at(-1)?.[1])
  return givenMib > 0 ? givenMib * 2 ** 20 : getHeapStatistics().heap_size_limit - 48 * 2 ** 20
}

/** `processes`: how many processes of this node share the memory. */
export const processMemory = (processes = 1): ProcessMemory => {
  // Without a container it is 0, undefined, or a number larger than any memory.
  const container = process.constrainedMemory() || Number.POSITIVE_INFINITY
  return { heapBytes: oldSpaceBytes(), totalBytes: Math.min(container, totalmem()) / processes }
}

const mib = 2 ** 20
/** What a process without clients takes beside its heap. */
const ownBytes = 64 * mib

/**
 * The largest part of the heap that each option may use. The rest is for requests in progress and for garbage.
 * Unacknowledged messages are on the heap while they wait for a view, for JetStream or for the source of an observer.
 */
const heapShares = { maxMemory: 0.6, maxOutboundTotalBytes: 0.15, maxUnacknowledgedBytes: 0.15 } as const
/** For connections on which nothing waits. */
const connectionShare = 0.3
/** One address keeps this part of a lowered connection limit, or the larger part that its option gives it. */
const addressShare = 0.25
/** The largest parts of the memory outside of the heap, where messages lie. */
const outsideShares = { retentionBytes: 0.6, maxInboundBytes: 0.2, maxUnacknowledgedBytes: 0.15 } as const

type Name = keyof typeof heapShares | keyof typeof outsideShares

export interface MemoryBudget {
  readonly options: Options
  /** To be logged if the limits add up to more than the memory. */
  readonly report: Report | undefined
}

/** Lowers limits that the memory of this process has no room for. */
export const fitToMemory = (options: Options, { heapBytes, totalBytes }: ProcessMemory): MemoryBudget => {
  const heap = Math.min(heapBytes, totalBytes / 2)
  const outside = Math.max(0, totalBytes - heap - ownBytes)
  // One message, or one request, must fit in any case.
  const least = options.maxBatchBytes
  const fitted: { [name in Name]?: number } = {}
  const lowered: string[] = []
  const fit = (name: Name, bytes: number): void => {
    const most = Math.max(least, Math.floor(bytes))
    const given = fitted[name] ?? options[name]
    fitted[name] = given > 0 ? Math.min(given, most) : most
    if (given > most) lowered.push(`${name}: ${toMib(given)} to ${toMib(most)} MiB`)
  }
  for (const [name, share] of Object.entries(heapShares)) fit(name as Name, heap * share)
  for (const [name, share] of Object.entries(outsideShares)) fit(name as Name, outside * share)
  const maxConnections = Math.min(options.maxConnections, Math.floor((heap * connectionShare) / costs.subscriber))
  if (maxConnections < options.maxConnections)
    lowered.push(`maxConnections: ${options.maxConnections} to ${maxConnections}`)
  const { maxConnectionsPerAddress: given } = options
  const share = Math.max(addressShare, given / options.maxConnections)
  const maxConnectionsPerAddress = Math.min(given, Math.ceil(maxConnections * share))
  if (maxConnectionsPerAddress < given)
    lowered.push(`maxConnectionsPerAddress: ${given} to ${maxConnectionsPerAddress}`)
  const { maxMemory = 0 } = fitted
  const wanted =
    options.maxChannels * costs.channel +
    options.maxKeys * costs.key +
    options.maxWaiters * costs.subscriber +
    options.maxSubscriptions * costs.subscription
  const detail = { memory_mib: toMib(maxMemory), limits_mib: toMib(wanted), lowered }
  const report = wanted > maxMemory || lowered.length > 0 ? { event: 'limits_exceed_memory', detail } : undefined
  return { options: { ...options, ...fitted, maxConnections, maxConnectionsPerAddress }, report }
}

const toMib = (bytes: number): number => Math.round(bytes / mib)

// Divides the memory of a process among everything that clients can make it hold. `README.md` has the rules.
//
// At start-up, the budget lowers each limit to its share of the memory. What the fixed shares leave is the *shared
// memory*. Users, channels and dedup keys take what they need of it, and retained messages get the rest.

import { wasteShare } from '../../core/log/arena.js'
import { recordOverhead } from '../../core/log/block.js'
import { typicalRowBytes } from '../../core/log/record-store.js'
import { costs, messageShare } from '../../core/memory/usage.js'
import type { CoreOptions } from '../../core/options.js'
import type { CoreMemory } from '../../core/status.js'
import type { Report } from '../../shared/report.js'
import type { Limits } from '../config/limits.js'
import { connectionCosts } from '../http/connections/memory.js'
import { type HttpOptions, httpDefaults } from '../http/limits.js'
import type { ProcessMemory } from './process-memory.js'

const mib = 2 ** 20

/** The fraction of the memory that the process may fill. The rest is for the kernel's socket buffers. */
export const usableShare = 0.9

/**
 * The data in the buffers of clients' sockets may take the fraction `fixed` of the memory, and the fraction `spare` of
 * the shared memory that is free.
 */
const socketBufferShares = { fixed: 0.05, spare: 0.5 }

/** Unless an option limits them, a node allows one streaming connection for this many bytes of its memory limit. */
const bytesPerStreamingConnection = 2 ** 30 / httpDefaults.maxStreamingConnections

/**
 * Client connections leave this many open files, or this share of a low limit, to other nodes, files and refusals.
 * Streaming connections take at most `streamingShare` of the rest, so that publishes still find a connection.
 */
const fileReserve = { count: 1024, share: 0.25, streamingShare: 0.9 }

/**
 * What Node.js itself takes under load: its code, the young generation, and buffers that await garbage collection. In a
 * small container these are smaller too, so at most `share` of the memory is set aside.
 */
const runtime = { bytes: 192 * mib, share: 0.6 }

/**
 * From `bytes` on, the unused parts of the fixed shares absorb the peaks of garbage and the socket buffers. A smaller
 * container has too little of them, so it also sets aside this `share` of what it lacks.
 */
const smallContainer = { bytes: 1024 * mib, share: 1 / 6 }

/**
 * The fixed shares, as fractions of the memory that Node.js leaves.
 * - `inbound`: request bodies that are still arriving.
 * - `outbound`: responses that clients have not read, and the dictionaries of WebSocket compression.
 * - `unacknowledged`: published messages that the cluster or JetStream has not accepted yet.
 * - `heavySubscriber`: the subscriptions of one user.
 * - `heavyPublisher`: the channels and dedup keys of one user, while the memory for messages is full.
 * - `connections`, `tlsConnections`: the reserve of `ConnectionMemory`.
 */
const fixedShares = {
  inbound: 0.04,
  outbound: 0.04,
  unacknowledged: 0.04,
  heavySubscriber: 0.07,
  heavyPublisher: 0.03,
  connections: 0.1,
  tlsConnections: 0.14,
}

/**
 * For each limit, the largest fraction of the JavaScript heap that it may be set to. The rest of the heap is for
 * requests in progress and for garbage.
 */
const maxHeapShares = { memory: 0.6, outbound: 0.15, unacknowledged: 0.15, connections: 0.3 }

/** The retention that does not yield to users: 256 MiB, or this share of a smaller container. */
const protectedRetention = { bytes: 256 * mib, share: 0.25 }

/**
 * With TLS, users get up to `share` of the memory that the protected retention leaves. They get at least `minShare`
 * of the shared memory, however small the container is.
 */
const tlsUsers = { share: 0.65, minShare: 0.4 }

/**
 * When the total connection limit is lowered, the limit per client address is lowered with it, but not below this
 * fraction of the total.
 */
const minAddressShare = 0.25

/**
 * The user and the message for which `Capacity` is given. A user has one connection and a private channel. A message
 * has a payload of 200 bytes, and a channel name of 10.
 */
const typical = { userBytes: costs.subscriber + costs.channel + 500, messageBytes: 200 + 10 + recordOverhead }

export interface BudgetOptions extends ProcessMemory {
  readonly hasTls?: boolean
  /** True if messages may use all memory that is free, instead of `retentionBytes`. */
  readonly retainsAll?: boolean
  /** True if `totalBytes` is a limit that was set for this node, and not the memory of a machine or of an application. */
  readonly hasMemoryLimit?: boolean
  /** The process's limit of open files. Default: none. */
  readonly openFiles?: number
  /** Which limits on connections no option has set, so that they follow the memory and the open files. */
  readonly automatic?: { readonly streaming: boolean; readonly connections: boolean }
  /** The number of the node's processes that serve clients. Default: 1. */
  readonly servingProcesses?: number
}

/** The memory of the client port, in bytes. */
export interface PortMemory {
  /** See `ConnectionMemory.userBytes`. */
  readonly userBytes: number
  /** The request bodies that are still arriving, the responses that clients have not read, and what compression keeps. */
  readonly transitBytes: number
}

export interface RetentionBudget {
  /** The fields of the engine's input `retain`. */
  readonly bytes: number
  readonly reclaimedBytes: number
  /** See `SocketBuffers.spareBytes`. */
  readonly spareSocketBytes: number
}

/** How much fits into a node. Each `raise_` field names the setting that limits the figure before it. */
export type Capacity = {
  /** Users of one tenant, each with one streaming connection and one private channel. */
  readonly users: number
  readonly raise_users: string
  /** Retained messages of 200 bytes, without users and with the number of `users`. */
  readonly messages: number
  readonly messages_with_all_users: number
  readonly raise_messages: string
}

const settings = {
  memory: 'the memory limit',
  heap: 'the heap size (--max-old-space-size in NODE_OPTIONS)',
  files: 'the limit of open files (ulimit -n, LimitNOFILE=)',
}

export class MemoryBudget {
  /** The given limits, lowered where necessary. */
  readonly limits: Limits
  readonly #lowered: string[] = []
  readonly #heapBytes: number
  /** The memory that Node.js leaves for messages and clients. */
  readonly #availableBytes: number
  /** The part of `#availableBytes` that the fixed shares leave. */
  readonly #sharedBytes: number
  readonly #protectedBytes: number
  /** The memory of a typical user, including its connection. */
  readonly #userBytes: number
  /** The given limits, with those on connections raised to what a node of this size should allow. */
  readonly #configured: Limits
  /** How many connections the open files allow. */
  readonly #inFiles: { readonly connections: number; readonly streaming: number }
  #peakTableBytes = 0

  constructor(
    given: Limits,
    private readonly options: BudgetOptions,
  ) {
    const { heapBytes, totalBytes, hasTls, openFiles = Number.POSITIVE_INFINITY } = options
    const configured = scaleConnectionLimits(given, options)
    this.#configured = configured
    const files = Math.floor(openFiles - Math.min(fileReserve.count, openFiles * fileReserve.share))
    this.#inFiles = { connections: files, streaming: Math.floor(files * fileReserve.streamingShare) }
    this.#heapBytes = Math.min(heapBytes, totalBytes / 2)
    const marginBytes = Math.max(0, smallContainer.bytes - totalBytes) * smallContainer.share
    this.#availableBytes = totalBytes * usableShare - Math.min(runtime.bytes + marginBytes, totalBytes * runtime.share)
    this.#protectedBytes = Math.min(protectedRetention.bytes, totalBytes * protectedRetention.share)
    this.#userBytes = typical.userBytes + (hasTls ? connectionCosts.tls : connectionCosts.plain)

    const fixed = this.#computeFixedShares()
    const fixedBytes = Object.values({ ...fixed.core, ...fixed.http }).reduce((sum, bytes) => sum + bytes)
    this.#sharedBytes = Math.max(configured.http.maxBatchBytes, this.#availableBytes - fixedBytes)

    const { users, maxMessages } = this.#divideUsersAndTables(fixed.http.connectionReserveBytes)
    const core: CoreOptions = { ...configured.core, ...fixed.core, ...this.#computeCoreLimits(), maxMessages }
    const maxRequestMemoryBytes = Math.max(configured.http.maxRequestMemoryBytes, core.maxMemory / 4)
    const http: HttpOptions = {
      ...configured.http,
      ...fixed.http,
      ...this.#computeConnectionLimits(users),
      maxRequestMemoryBytes,
      maxSocketBufferBytes: Math.min(configured.http.maxSocketBufferBytes, totalBytes * socketBufferShares.fixed),
    }
    this.limits = { ...configured, core, http }
  }

  /**
   * Returns how many bytes of messages the node may retain beside everything else that it holds now. The fixed shares
   * count as full, so nothing that happens within them evicts a message. Below `protectedRetention`, messages are
   * evicted only if the container would overflow, so only the connections' reserve counts as full there.
   */
  computeRetention(core: CoreMemory, port: PortMemory): RetentionBudget {
    const { retentionBytes, maxUserMemory, maxPublisherMemory } = this.limits.core
    // Record tables count at their peak, because malloc does not return their memory to the operating system.
    this.#peakTableBytes = Math.max(this.#peakTableBytes, core.tableBytes)
    const unchargedBytes = Math.max(0, this.#peakTableBytes + core.contentBytes - core.retainedBytes)
    const usedBytes = unchargedBytes + core.clientBytes + port.userBytes

    const heavyUserBytes = Math.min(core.heavySubscriberBytes, maxUserMemory) + core.heavyPublisherBytes
    const freeSharedBytes = this.#sharedBytes - usedBytes + heavyUserBytes
    const freeBytes = this.#availableBytes - usedBytes - this.limits.http.connectionReserveBytes - port.transitBytes
    const fitting = Math.min(freeBytes, Math.max(freeSharedBytes, this.#protectedBytes))
    const bytes = Math.floor(Math.min(retentionBytes, Math.max(this.limits.http.maxBatchBytes, fitting)))

    // Beyond its fixed share, a heavy publisher may use only the shared memory that messages leave free.
    const spareBytes = Math.max(0, freeSharedBytes - core.retainedBytes)
    const reclaimedBytes = Math.max(0, core.heavyPublisherBytes - maxPublisherMemory - spareBytes)
    return { bytes, reclaimedBytes, spareSocketBytes: spareBytes * socketBufferShares.spare }
  }

  /** How many users and messages fit, and which setting raises each number. */
  get capacity(): Capacity {
    const { options } = this
    const configured = this.#configured
    const { core, http } = this.limits
    const ofHeap = options.heapBytes < options.totalBytes / 3 ? settings.heap : settings.memory
    const ofMaxMemory = core.maxMemory === configured.core.maxMemory ? '--max-memory' : ofHeap

    const tenantShare = core.maxTenantShare / 100
    const [users, raiseUsers] = lowestOf([
      [configured.http.maxStreamingConnections * tenantShare, '--max-streaming-connections'],
      [this.#inFiles.streaming * tenantShare, settings.files],
      [http.maxStreamingConnections * tenantShare, settings.memory],
      [configured.http.maxConnections, '--max-connections'],
      [http.maxConnections, ofHeap],
      [(core.maxMemory * (1 - messageShare) * tenantShare) / typical.userBytes, ofMaxMemory],
    ])

    const { messageBytes } = typical
    const isAsConfigured = !options.retainsAll && core.retentionBytes === configured.core.retentionBytes
    const [messages, raiseMessages] = lowestOf([
      [core.retentionBytes / messageBytes, isAsConfigured ? '--retention-bytes' : settings.memory],
      [(core.maxMemory * messageShare) / costs.message, ofMaxMemory],
      [core.maxMessages, settings.memory],
    ])

    const usersBytes = users * this.#userBytes
    const protectedBytes = Math.min(this.#protectedBytes, this.#availableBytes - usersBytes)
    const leftBytes = Math.max(http.maxBatchBytes, protectedBytes, this.#sharedBytes - usersBytes)
    return {
      users: users * (options.servingProcesses ?? 1),
      raise_users: raiseUsers,
      messages,
      messages_with_all_users: Math.min(messages, Math.floor(leftBytes / messageBytes)),
      raise_messages: raiseMessages,
    }
  }

  /** The entries for the log at start-up: the capacity, and the limits that do not fit the memory, if any. */
  get reports(): readonly Report[] {
    const { core } = this.limits
    const capacity: Report = { event: 'capacity', detail: this.capacity }
    const requiredBytes =
      core.maxChannels * costs.channel +
      core.maxSubscribers * costs.subscriber +
      core.maxSubscriptions * costs.subscription
    if (requiredBytes <= core.maxMemory && this.#lowered.length === 0) return [capacity]

    const detail = { memory_mib: toMib(core.maxMemory), limits_mib: toMib(requiredBytes), lowered: this.#lowered }
    return [{ event: 'limits_exceed_memory', detail }, capacity]
  }

  #computeFixedShares() {
    const { core, http } = this.#configured
    const share = (name: keyof typeof fixedShares): number => Math.floor(this.#availableBytes * fixedShares[name])
    const unacknowledged = Math.min(share('unacknowledged'), this.#heapBytes * maxHeapShares.unacknowledged)
    const outbound = Math.min(share('outbound'), this.#heapBytes * maxHeapShares.outbound)
    const connections = share(this.options.hasTls ? 'tlsConnections' : 'connections')
    return {
      core: {
        maxUnacknowledgedBytes: this.#clampBytes('unacknowledgedBytes', core.maxUnacknowledgedBytes, unacknowledged),
        maxUserMemory: Math.min(core.maxUserMemory, share('heavySubscriber')),
        maxPublisherMemory: Math.min(core.maxPublisherMemory, share('heavyPublisher')),
      } satisfies Partial<CoreOptions>,
      http: {
        maxInboundBytes: this.#clampBytes('inboundBytes', http.maxInboundBytes, share('inbound')),
        maxOutboundTotalBytes: this.#clampBytes('outboundTotalBytes', http.maxOutboundTotalBytes, outbound),
        connectionReserveBytes: Math.min(http.connectionReserveBytes, connections),
      } satisfies Partial<HttpOptions>,
    }
  }

  #computeCoreLimits(): Pick<CoreOptions, 'maxMemory' | 'retentionBytes' | 'maxLastValueBytes'> {
    const { core } = this.#configured
    const configuredBytes = this.options.retainsAll ? 0 : core.retentionBytes
    return {
      maxMemory: this.#clampBytes('maxMemory', core.maxMemory, this.#heapBytes * maxHeapShares.memory),
      retentionBytes: this.#clampBytes('retentionBytes', configuredBytes, this.#sharedBytes),
      // Every node must hold all last values, so their limit does not grow with this node's container.
      maxLastValueBytes: core.retentionBytes,
    }
  }

  /**
   * Divides the memory that the protected retention leaves between users and record tables, because neither ever gives
   * its memory back to messages. That retention may consist of large messages, with holes between them.
   */
  #divideUsersAndTables(connectionReserveBytes: number): { users: number; maxMessages: number } {
    const { core, http } = this.#configured
    const protectedBytes = Math.min(this.#protectedBytes, core.retentionBytes)
    const leftBytes = this.#availableBytes - connectionReserveBytes - protectedBytes * (1 + wasteShare)

    // Most of a TLS connection lies outside the heap, so the heap's limit does not cover it.
    const forUsers = Math.max(leftBytes * tlsUsers.share, this.#sharedBytes * tlsUsers.minShare)
    const users = this.options.hasTls ? Math.floor(forUsers / this.#userBytes) : Number.POSITIVE_INFINITY

    const forTables =
      leftBytes - Math.min(users, http.maxStreamingConnections, this.#inFiles.streaming) * this.#userBytes
    const messages = Math.max(forTables / typicalRowBytes, this.#protectedBytes / typical.messageBytes)
    return { users, maxMessages: Math.min(core.maxMessages, Math.floor(messages)) }
  }

  #computeConnectionLimits(users: number): Pick<HttpOptions, ConnectionLimit> {
    const { http } = this.#configured
    const inHeap = Math.floor((this.#heapBytes * maxHeapShares.connections) / costs.subscriber)
    const { automatic } = this.options
    const fit = (name: 'maxConnections' | 'maxStreamingConnections', max: number, isAutomatic = false): number =>
      isAutomatic ? Math.min(http[name], max) : this.#clamp(name, http[name], max)

    const maxConnections = fit('maxConnections', Math.min(inHeap, this.#inFiles.connections), automatic?.connections)
    const maxStreaming = fit('maxStreamingConnections', Math.min(users, this.#inFiles.streaming), automatic?.streaming)
    const perAddressShare = Math.max(minAddressShare, http.maxConnectionsPerAddress / http.maxConnections)
    const perAddress = Math.ceil(Math.min(http.maxConnections, inHeap) * perAddressShare)
    return {
      maxConnections,
      maxConnectionsPerAddress: this.#clamp('maxConnectionsPerAddress', http.maxConnectionsPerAddress, perAddress),
      maxUserConnections: Math.min(http.maxUserConnections, users),
      maxStreamingConnections: maxStreaming,
    }
  }

  /** Lowers a limit in bytes, but not below the size of one batch, or the node could not accept a valid request. */
  #clampBytes(name: string, configured: number, bytes: number): number {
    return this.#clamp(name, configured, Math.max(this.#configured.http.maxBatchBytes, Math.floor(bytes)))
  }

  /**
   * Returns the limit `configured`, but at most `max`, and records it if it was lowered. A limit of 0 becomes `max`.
   */
  #clamp(name: string, configured: number, max: number): number {
    if (configured > max) this.#lowered.push(`${name}: ${configured} to ${max}`)
    return configured > 0 ? Math.min(configured, max) : max
  }
}

/** Raises the automatic limits on connections: streaming connections follow the memory, and all connections follow those. */
const scaleConnectionLimits = (limits: Limits, { automatic, hasMemoryLimit, totalBytes }: BudgetOptions): Limits => {
  const { core, http } = limits
  const inMemory = automatic?.streaming && hasMemoryLimit ? Math.round(totalBytes / bytesPerStreamingConnection) : 0
  const maxStreamingConnections = Math.max(http.maxStreamingConnections, inMemory)
  const added = automatic?.connections ? maxStreamingConnections - httpDefaults.maxStreamingConnections : 0
  const maxConnections = http.maxConnections + Math.max(0, added)
  const maxSubscribers = added > 0 ? Math.max(core.maxSubscribers, maxConnections) : core.maxSubscribers
  return { ...limits, core: { ...core, maxSubscribers }, http: { ...http, maxStreamingConnections, maxConnections } }
}

type ConnectionLimit = `max${'' | 'User' | 'Streaming'}Connections` | 'maxConnectionsPerAddress'

type Bound = readonly [count: number, setting: string]

/** Returns the lowest bound, rounded down. Among equal bounds, the first one wins. */
const lowestOf = (bounds: readonly Bound[]): Bound => {
  const [count, setting] = bounds.reduce((lowest, bound) => (bound[0] < lowest[0] ? bound : lowest))
  return [Math.floor(count), setting]
}

const toMib = (bytes: number): number => Math.round(bytes / mib)

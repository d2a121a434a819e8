// Counts the memory of a port's connections, on the heap and outside it, and keeps that memory within its budget.
//
// The first few connections of each authenticated user are *user connections*. The node makes room for them by
// retaining fewer messages, up to `maxUserConnections`. All other memory comes from a reserve of fixed size: that of
// connections without a token, of a user's further connections, and of input that waits. So neither anonymous clients
// nor one heavy user can displace messages or other users. When the reserve is full, its heaviest clients lose their
// oldest connections.
import type { HttpOptions } from '../limits.js'

const kib = 1024

/**
 * The resident memory of a connection in each state, in bytes. A subscriber's memory (`costs.subscriber`) is counted
 * separately. `test/process/connection-costs.test.ts` compares these values with measured memory.
 */
export const connectionCosts = {
  plain: 6 * kib,
  tls: 96 * kib,
  /** From the start of the TLS handshake until the client has authenticated. A handshake may leave large buffers. */
  anonymousTls: 160 * kib,
  /** Added while node:http parses a request. */
  parser: 16 * kib,
} as const

/** How many connections of one user count as user connections. That is enough for several tabs on several devices. */
export const maxConnectionsPerUser = 16

/**
 * - `freed`: the fraction of a full reserve that is freed in one go, because choosing the connections visits them all.
 * - `anonymous`: while anonymous clients use more than this fraction of the reserve, only their connections are closed.
 */
export const reserveShares = { freed: 1 / 8, anonymous: 1 / 4 }

/** The user of a connection with an API key, or of any connection without access control. It has no limit. */
export const trustedUser = '\0trusted'

/** The memory of one connection. `ConnectionMemory` maintains the fields. */
export interface Allocation {
  /** The connection, or its TLS handshake. `account` names its client while that client is anonymous. */
  readonly owner: { readonly account: string; evict(): void }
  /** The user who has last authenticated on the connection. */
  user: string | undefined
  /** The memory of the socket itself: one of `connectionCosts`. */
  socketBytes: number
  /** The memory of input that has not been handled yet. */
  inputBytes: number
}

/** A connection that uses `bytes` of the reserve. */
interface Candidate {
  readonly allocation: Allocation
  readonly bytes: number
  /**
   * What its client holds with this connection and all newer ones: bytes for a user, and connections for an address. In
   * bytes, a new client that is sending its token would outweigh an idle one, and be closed first.
   */
  readonly weight: number
}

export class ConnectionMemory {
  /** The memory of all open connections, in bytes. */
  bytes = 0
  /** The memory of one user connection, and of a connection whose client has not authenticated yet. */
  readonly costs: { readonly user: number; readonly anonymous: number }
  /** All open connections, oldest first. */
  readonly #allocations = new Set<Allocation>()
  readonly #countByUser = new Map<string, number>()
  #userConnections = 0
  #peakUserConnections = 0
  #isReclaimScheduled = false

  constructor(
    private readonly options: Pick<HttpOptions, 'maxUserConnections' | 'connectionReserveBytes'>,
    hasTls = false,
  ) {
    const { plain, tls, anonymousTls } = connectionCosts
    this.costs = hasTls ? { user: tls, anonymous: anonymousTls } : { user: plain, anonymous: plain }
  }

  /**
   * The most memory that user connections have taken at one time. The peak counts, because malloc keeps the memory of
   * closed connections for new ones, and does not return it to the operating system.
   */
  get userBytes(): number {
    return this.#peakUserConnections * this.costs.user
  }

  /** How many more user connections fit. */
  get userCapacity(): number {
    return this.options.maxUserConnections - this.#userConnections
  }

  /** Counts a new, anonymous connection until `free` is called. */
  allocate(owner: Allocation['owner'], socketBytes = this.costs.anonymous): Allocation {
    const allocation = { owner, user: undefined, socketBytes: 0, inputBytes: 0 }
    this.#allocations.add(allocation)
    this.resize(allocation, socketBytes, 0)
    return allocation
  }

  /** Records a connection's current memory. If the reserve overflows, connections are closed after the current task. */
  resize(allocation: Allocation, socketBytes: number, inputBytes: number): void {
    const isUnchanged = socketBytes === allocation.socketBytes && inputBytes === allocation.inputBytes
    if (isUnchanged || !this.#allocations.has(allocation)) return
    this.bytes += socketBytes + inputBytes - allocation.socketBytes - allocation.inputBytes
    allocation.socketBytes = socketBytes
    allocation.inputBytes = inputBytes

    if (this.#isReclaimScheduled || this.#reserveUsed <= this.options.connectionReserveBytes) return
    this.#isReclaimScheduled = true
    process.nextTick(() => this.#reclaim())
  }

  /**
   * Records that a user has authenticated on a connection. A proxy's connection changes its user with each request.
   * While no further user connection fits, a new connection stays in the reserve, and `Connection.limit` refuses it.
   */
  assign(allocation: Allocation, user: string): void {
    if (allocation.user === user || !this.#allocations.has(allocation)) return
    if (allocation.user === undefined && this.userCapacity <= 0) return
    this.#releaseUser(allocation.user)
    allocation.user = user
    this.#chargeUser(user)
    this.resize(allocation, this.costs.user, allocation.inputBytes)
  }

  /** Stops counting a connection. Further calls do nothing. */
  free(allocation: Allocation): void {
    if (!this.#allocations.delete(allocation)) return
    this.bytes -= allocation.socketBytes + allocation.inputBytes
    this.#releaseUser(allocation.user)
  }

  get #reserveUsed(): number {
    return this.bytes - this.userBytes
  }

  /** Counts one more connection of this user. */
  #chargeUser(user: string): void {
    const ordinal = (this.#countByUser.get(user) ?? 0) + 1
    this.#countByUser.set(user, ordinal)
    if (isUserConnection(user, ordinal)) this.#userConnections++
    this.#peakUserConnections = Math.max(this.#peakUserConnections, this.#userConnections)
  }

  /** Undoes `#chargeUser`, if the connection had a user. */
  #releaseUser(user: string | undefined): void {
    if (user === undefined) return
    const ordinal = this.#countByUser.get(user) ?? 0
    if (ordinal > 1) this.#countByUser.set(user, ordinal - 1)
    else this.#countByUser.delete(user)
    if (isUserConnection(user, ordinal)) this.#userConnections--
  }

  /** Closes connections until a part of the reserve is free again. */
  #reclaim(): void {
    this.#isReclaimScheduled = false
    const reserveBytes = this.options.connectionReserveBytes
    const candidates = this.#listCandidates()
    const anonymous = candidates.filter(({ allocation }) => allocation.user === undefined)
    const authenticated = candidates.filter(({ allocation }) => allocation.user !== undefined)
    let anonymousBytes = anonymous.reduce((sum, { bytes }) => sum + bytes, 0)

    while (this.#reserveUsed > reserveBytes * (1 - reserveShares.freed)) {
      const isAnonymousTurn = anonymousBytes > reserveBytes * reserveShares.anonymous
      const next = isAnonymousTurn ? anonymous.pop() : authenticated.pop()
      if (!next) return
      if (isAnonymousTurn) anonymousBytes -= next.bytes
      this.free(next.allocation)
      next.allocation.owner.evict()
    }
  }

  /** Returns the connections that use the reserve. The last one is the oldest connection of the heaviest client. */
  #listCandidates(): Candidate[] {
    const clients = new Map<string, { count: number; bytes: number }>()
    const candidates: Candidate[] = []
    for (const allocation of [...this.#allocations].reverse()) {
      const { owner, user, socketBytes, inputBytes } = allocation
      const name = user ?? owner.account
      const client = clients.get(name) ?? { count: 0, bytes: 0 }
      clients.set(name, client)
      client.count++
      const bytes = isUserConnection(user, client.count) ? inputBytes : socketBytes + inputBytes
      client.bytes += bytes
      const weight = user === undefined ? client.count : client.bytes
      if (bytes > 0) candidates.push({ allocation, bytes, weight })
    }
    return candidates.sort((a, b) => a.weight - b.weight)
  }
}

/** True if a user's connection with this ordinal number, counted from 1, is a user connection. */
const isUserConnection = (user: string | undefined, ordinal: number): boolean =>
  user === trustedUser || (user !== undefined && ordinal <= maxConnectionsPerUser)

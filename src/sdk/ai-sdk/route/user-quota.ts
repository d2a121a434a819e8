// Bounds what each user has in progress at a route, by number and by bytes. All users share the process, its memory,
// and the queues of its client.
import { createRefusal } from './refusal.js'

export const userLimits = {
  requests: 50,
  turns: 20,
  /** How many chats of the largest size a user's requests may hold in memory. The user's turns may hold as many. */
  chats: 4,
}

export interface QuotaLimits {
  readonly count: number
  readonly bytes: number
  /** What a user who is at a limit reads. */
  readonly advice: string
}

export class UserQuota {
  readonly #users = new Map<string, Set<Share>>()

  constructor(private readonly limits: QuotaLimits) {}

  /** Counts one more request or turn, until it is released. Throws `Refusal` if the user has too many. */
  acquire(user: string): Share {
    const shares = this.#users.get(user) ?? new Set()
    if (shares.size >= this.limits.count) throw createRefusal('too_many_requests', this.limits.advice)
    this.#users.set(user, shares)
    return new Share(this.limits, shares, () => this.#users.delete(user))
  }
}

/** What one request or turn holds of its user's quota. */
export class Share {
  #bytes = 0
  /** True if only the user can end this share, by reading a response. */
  #awaitsUser = false
  /** Is set while this share waits for room. */
  #wake: (() => void) | undefined

  constructor(
    private readonly limits: QuotaLimits,
    /** All shares of the user. */
    private readonly shares: Set<Share>,
    private readonly onLastReleased: () => void,
  ) {
    shares.add(this)
  }

  /** Holds this many bytes. Throws `Refusal` if the user has no room for them. */
  take(bytes: number): void {
    if (!this.#hasRoomFor(bytes)) throw createRefusal('too_many_requests', this.limits.advice)
    this.#bytes = bytes
  }

  /** Like `take`, but first waits for as long as the route is still working on other shares that hold bytes. */
  async reserve(bytes: number): Promise<void> {
    this.#bytes = 0
    const isWorking = (share: Share): boolean => share.#bytes > 0 && !share.#awaitsUser
    while (!this.#hasRoomFor(bytes) && [...this.shares].some(isWorking)) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve
      })
    }
    this.take(bytes)
  }

  /** Corrects the number of bytes, once it is known. */
  resize(bytes: number): void {
    this.#bytes = bytes
    for (const share of this.shares) {
      // The timer lets the requests of other users run in between.
      if (share.#wake) setTimeout(share.#wake, 0)
      share.#wake = undefined
    }
  }

  /** Holds the bytes of a response until its share is released. */
  holdResponse(bytes: number): void {
    this.#awaitsUser = true
    this.resize(bytes)
  }

  get awaitsUser(): boolean {
    return this.#awaitsUser
  }

  /** Is safe to repeat. */
  release(): void {
    if (!this.shares.delete(this)) return
    this.resize(0)
    if (this.shares.size === 0) this.onLastReleased()
  }

  #hasRoomFor(bytes: number): boolean {
    let total = bytes
    for (const share of this.shares) if (share !== this) total += share.#bytes
    return total <= this.limits.bytes
  }
}

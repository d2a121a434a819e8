// The latest refusals, gaps and disconnects of each user, for `carillon clients --user`. The log is always on, because
// an operator learns of a problem only afterwards. It keeps only a few events per user, so that a noisy user cannot
// push out the events of others.
import { LRUCache } from 'lru-cache'
import { detachString } from '../../core/log/block.js'
import type { ClientEvent } from '../../shared/inspection.js'

/** Upper limits on the events per user, the events of all users, and the characters that are kept of any text. */
export const eventLimits = { maxPerUser: 8, maxTotal: 10_000, maxTextLength: 256 }

export const readsTooSlowly = 'the client reads too slowly'

/** The user, address and tenant of the client that a logged event is about. */
export type ClientLogContext = Pick<ClientEvent, 'user' | 'address' | 'tenant'>

interface LoggedEvent extends Omit<ClientEvent, 'time' | 'node' | 'user' | 'count'> {
  wallMs: number
  count: number
}

/** Returns a short copy of a text, which does not keep the request that it came from in memory. */
const shorten = (text: string): string => detachString(text.slice(0, eventLimits.maxTextLength))

export class ClientEvents {
  /** The recent events of each user. Events of clients without a known user are stored under the empty string. */
  readonly #byUser = new LRUCache<string, readonly LoggedEvent[]>({
    maxSize: eventLimits.maxTotal,
    sizeCalculation: ({ length }) => length,
  })

  /**
   * Logs an event for the client's user, and drops that user's oldest event if there are too many. For a client without
   * a user, only refusals are logged.
   */
  add(type: ClientEvent['type'], reason: string, { user = '', address, tenant }: ClientLogContext): void {
    if (user === '' && type !== 'refusal') return
    // If an event repeats the user's last event, only increase its count, because refusing a request must cost less
    // than serving it.
    const last = this.#byUser.get(user)?.at(-1)
    const isRepeat = last?.type === type && last.reason === reason && last.address === address && last.tenant === tenant
    if (isRepeat) {
      last.count++
      last.wallMs = Date.now()
      return
    }

    // Append the event. It replaces an earlier event of the same kind, and takes over that event's count.
    const key = shorten(user)
    const event = { type, reason: shorten(reason), address: shorten(address), tenant: shorten(tenant) }
    const earlier = this.#byUser.get(key) ?? []
    const sameKind = earlier.find(
      (each) => each.type === type && each.reason === event.reason && each.tenant === tenant,
    )
    // Keep only the newest of the other events, leaving room for the new event.
    const others = earlier.filter((each) => each !== sameKind).slice(1 - eventLimits.maxPerUser)
    this.#byUser.set(key, others.concat({ ...event, wallMs: Date.now(), count: (sameKind?.count ?? 0) + 1 }))
  }

  /**
   * Returns the logged events of one user. It also includes the refused requests of unidentified clients, because they
   * may have come from that user.
   */
  list(user: string, tenant: string | undefined): readonly Omit<ClientEvent, 'node'>[] {
    const concernsTenant = (event: LoggedEvent): boolean =>
      tenant === undefined || event.tenant === '' || event.tenant === tenant
    return [...new Set([shorten(user), ''])].flatMap((user) =>
      (this.#byUser.peek(user) ?? []).filter(concernsTenant).map(({ wallMs, ...event }) => ({
        time: new Date(wallMs).toISOString(),
        ...(user && { user }),
        ...event,
      })),
    )
  }
}

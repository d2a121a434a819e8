// `Rooms` lets hooks that follow the same presence room in the same way share one subscription.
import type { Bus, Presence, PresenceOptions, Room, SubscriptionStatus } from '../client/public.js'

export type RoomMember = Pick<PresenceOptions<object>, 'member' | 'info'>

export interface RoomListener {
  onChange(room: Room<object>): void
  onStatus(status: SubscriptionStatus): void
}

interface SharedRoom {
  readonly presence: Presence<object>
  readonly listeners: Set<RoomListener>
  /** What a new listener must be told. */
  room?: Room<object>
  status?: SubscriptionStatus
}

export class Rooms {
  /** The rooms that have not ended, by their name and member as JSON. */
  readonly #open = new Map<string, SharedRoom>()

  constructor(private readonly bus: Bus) {}

  /** Calls the listener until the signal aborts. The room is left with its last listener. */
  join(name: string, member: RoomMember, listener: RoomListener & { readonly signal: AbortSignal }): Presence<object> {
    const key = JSON.stringify([name, member])
    const shared = this.#open.get(key) ?? this.#openRoom(key, name, member)
    shared.listeners.add(listener)
    listener.signal.addEventListener('abort', () => {
      shared.listeners.delete(listener)
      if (shared.listeners.size > 0) return
      this.#forget(key, shared)
      void shared.presence.close()
    })

    if (shared.status) listener.onStatus(shared.status)
    if (shared.room) listener.onChange(shared.room)
    return shared.presence
  }

  #openRoom(key: string, name: string, member: RoomMember): SharedRoom {
    const listeners = new Set<RoomListener>()
    const presence = this.bus.presence<object>(name, {
      ...member,
      onChange: (room) => {
        shared.room = room
        for (const listener of listeners) listener.onChange(room)
      },
      onStatus: (status) => {
        shared.status = status
        if (status.type === 'ended') this.#forget(key, shared)
        for (const listener of listeners) listener.onStatus(status)
      },
    })
    const shared: SharedRoom = { presence, listeners }
    this.#open.set(key, shared)
    return shared
  }

  #forget(key: string, shared: SharedRoom): void {
    if (this.#open.get(key) === shared) this.#open.delete(key)
  }
}

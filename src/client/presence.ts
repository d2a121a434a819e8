import { CarillonError } from './core/errors.js'
import type { Content, Event } from './core/event.js'
import { messageOf } from './core/failure.js'
import type { Status } from './core/feed.js'
import { deferred, type Handler, type Owner, type SubscribeOptions, type Subscription } from './subscription.js'

/** Someone who is present in a room. All connections with the same `id` are one member. */
export interface Member<Info = Content> {
  readonly id: string
  readonly info?: Info
}

/** Who is in a room. A room with more members than `--presence-members` has its `count`, and an empty list. */
export interface Room<Info = Content> {
  readonly count: number
  readonly members: readonly Member<Info>[]
}

export interface PresenceOptions<Info = Content>
  extends Pick<SubscribeOptions, 'signal' | 'connectMs' | 'onStatus' | 'onError'> {
  /** The id under which this client is present, at most 128 bytes. It must equal `sub` of a token. Default: it only watches. */
  readonly member?: string | undefined
  /** What others see of this member: a JSON object of at most 512 bytes. With a token, it comes from the claim `info`. */
  readonly info?: Info | undefined
  /** Called for each member that the previous list lacked, also for those of the first list. */
  readonly onJoin?: ((member: Member<Info>) => unknown) | undefined
  /** Called for each member of the previous list that has left. */
  readonly onLeave?: ((member: Member<Info>) => unknown) | undefined
  /** Called with the first list, even an empty one, and after each change. */
  readonly onChange?: ((room: Room<Info>) => unknown) | undefined
}

/** The message of a presence channel. It has no `members` if there are too many. */
type List<Info> = Pick<Room<Info>, 'count'> & Partial<Room<Info>>

type Subscribe = (handler: Handler, options: SubscribeOptions) => Subscription

/**
 * The members of a room. Each list is compared with the previous one that this client has seen, so `onJoin` and
 * `onLeave` alternate for each member, even if lists were skipped.
 */
export class Presence<Info = Content> implements Room<Info>, AsyncDisposable {
  readonly #owner: Owner
  readonly #subscribe: Subscribe
  readonly #options: PresenceOptions<Info>
  readonly #ready = deferred()
  readonly #done = deferred()
  #subscription: Subscription
  #room: Room<Info> = { count: 0, members: [] }
  /** The JSON of `#room`, once there is a list. Nodes repeat lists that have not changed. */
  #text = ''
  /** The members of the last list that named them. */
  #known = new Map<string, Member<Info>>()
  #isClosed = false

  /** Use `Client.presence` to create it. */
  constructor(owner: Owner, subscribe: Subscribe, options: PresenceOptions<Info>) {
    this.#owner = owner
    this.#subscribe = subscribe
    this.#options = options
    this.#subscription = this.#follow()
  }

  /** The current members. The array never changes: a change replaces it. */
  get members(): readonly Member<Info>[] {
    return this.#room.members
  }

  get count(): number {
    return this.#room.count
  }

  /** Resolves with the first list, which may lack this member yet, or when it is closed. Rejects like `done`. */
  get ready(): Promise<void> {
    return this.#ready.promise
  }

  /** Resolves when it is closed. Rejects if it ends with an error. */
  get done(): Promise<void> {
    return this.#done.promise
  }

  /** Stops watching. The member leaves some seconds later, unless it has another connection. */
  close(): Promise<void> {
    this.#isClosed = true
    return this.#subscription.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** Subscribes from the newest list on. */
  #follow(): Subscription {
    const { signal, connectMs, onStatus, onError } = this.#options
    let hasList = false
    let isCaughtUp = false
    const handler = (event: Event): void => {
      if (event.type === 'message') {
        hasList = true
        this.#show(event.message as Content as List<Info>)
      } else if (isCaughtUp) {
        // The missing list may have been the last one of a room that is empty now.
        this.#subscription = this.#follow()
        void subscription.close()
      }
    }
    const onCaughtUp = (): void => {
      isCaughtUp = true
      if (!hasList) this.#show({ count: 0, members: [] })
    }
    const end = (error?: unknown): void => {
      if (subscription === this.#subscription) for (const each of [this.#ready, this.#done]) each.settle(error)
    }
    const subscription: Subscription = this.#subscribe(handler, {
      from: 'last',
      signal,
      connectMs: this.#text === '' ? connectMs : undefined,
      onStatus: (status: Status) => subscription === this.#subscription && onStatus?.(status),
      onError,
      onCaughtUp,
    })
    subscription.done.then(end, end)
    return subscription
  }

  #show({ count, members }: List<Info>): void {
    const { onJoin, onLeave, onChange } = this.#options
    const room = { count, members: members ?? [] }
    const text = JSON.stringify(room)
    if (text === this.#text) return
    const before = this.#known
    this.#room = room
    this.#text = text
    if (members) this.#known = new Map(members.map((member) => [member.id, member]))
    for (const [id, member] of before) if (!this.#known.has(id)) this.#call(onLeave, member)
    for (const [id, member] of this.#known) if (!before.has(id)) this.#call(onJoin, member)
    this.#call(onChange, room)
    this.#ready.settle()
  }

  /** Does not wait for the listener, because a paused subscription would make its member leave. */
  #call<Value>(listener: ((value: Value) => unknown) | undefined, value: Value): void {
    const call = async (): Promise<unknown> => this.#isClosed || (await listener?.(value))
    call().catch((cause) => {
      const error = new CarillonError('handler_failed', `a listener of presence failed: ${messageOf(cause)}`, { cause })
      this.#owner.report(error, this.#options.onError)
    })
  }
}

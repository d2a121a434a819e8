// `Presence`, the result of `Client.presence`: follows the member lists of one room, turns them into join, leave and
// update events, and sends this client's own state and leave.
import { CarillonError, ClosedError } from './core/errors.js'
import type { Content, Event } from './core/event.js'
import { messageOf } from './core/failure.js'
import { encodeMessage, type Published, type PublishOptions } from './core/outbox.js'
import { deferred, type Handler, type Owner, type SubscribeOptions, type Subscription } from './subscription.js'

/** Someone who is present in a room. All connections with the same `id` are one member. */
export interface Member<Info = Content> {
  readonly id: string
  readonly info?: Info
  /** What the member has last set with `update`. Unlike `info`, it is not verified by a token. */
  readonly state?: Content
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
  /** Called for each member that stays, and whose `state` differs from the previous list. */
  readonly onUpdate?: ((member: Member<Info>) => unknown) | undefined
  /** Called with the first list, even an empty one, and after each change. */
  readonly onChange?: ((room: Room<Info>) => unknown) | undefined
}

/** The message of a presence channel. It has no `members` if there are too many. */
type ListMessage<Info> = { readonly count: number; readonly members?: readonly ListedMember<Info>[] }

/** `state_version` grows with each update of the member's state. */
type ListedMember<Info> = Member<Info> & { readonly state_version?: number }

type SubscribeFunction = (handler: Handler, options: SubscribeOptions) => Subscription

/**
 * A leave is delayed by this time, and cancelled if the room is opened again meanwhile, as when React runs an effect
 * twice.
 */
const leaveDelayMs = 100
/** How long a leave tries to reach a node. After that, the member is removed as after a lost connection. */
const leaveTimeoutMs = 3000

/**
 * One stay of a member in a room, across connections and nodes. A leave names its session, and each later stay has a
 * new one. So a leave that is delayed can neither end a later join nor affect another tab.
 */
export interface Session {
  readonly id: string
  /**
   * The number of open `Presence` objects that share this session. Once it reaches zero, the session is never used
   * again.
   */
  users: number
  send(field: 'state' | 'leave', json: string, options: PublishOptions, version?: number): Promise<Published>
  forget(): void
}

/**
 * The members of a room. Each list is compared with the previous one that this client has seen, so `onJoin` and
 * `onLeave` alternate for each member, even if lists were skipped.
 */
export class Presence<Info = Content> implements Room<Info>, AsyncDisposable {
  readonly #owner: Owner
  readonly #options: PresenceOptions<Info>
  readonly #session: Session | undefined
  readonly #ready = deferred()
  readonly #done = deferred()
  readonly #subscription: Subscription
  #room: Room<Info> = { count: 0, members: [] }
  /** The current list as JSON, which is used to ignore the unchanged lists that nodes repeat from time to time. */
  #text = ''
  /** The members by id, as of the last list that named them. The list of a large room has only a count. */
  #known = new Map<string, Member<Info>>()
  /** The latest state of the own member that this client knows of, from any tab. */
  #state: { readonly json: string; readonly version: number } | undefined
  #isClosed = false
  #hasGrace = false

  /** Use `Client.presence` to create it. */
  constructor(owner: Owner, subscribe: SubscribeFunction, options: PresenceOptions<Info>, session?: Session) {
    const { signal, connectMs, onStatus, onError } = options
    this.#owner = owner
    this.#options = options
    this.#session = session
    // A gap without an `oldest` message means that the node has no list at all, so the room is empty.
    const handler = (event: Event): void => {
      if (event.type === 'message') this.#show(event.message as Content as ListMessage<Info>)
      else if (event.oldest === undefined) this.#show({ count: 0, members: [] })
    }
    const end = async (error?: unknown): Promise<void> => {
      this.#isClosed = true
      if (session) await this.#release(session, error === undefined && !this.#hasGrace)
      for (const each of [this.#ready, this.#done]) each.settle(error)
    }
    this.#subscription = subscribe(handler, { from: 'last', signal, connectMs, onStatus, onError })
    this.#subscription.done.then(end, end)
    if (session) session.users++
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

  /**
   * Sets the state that others see of this member: a JSON object of at most 512 bytes, which replaces the previous one.
   * It lasts as long as the member, and the latest update of any tab counts. Rejects like `Client.publish`.
   */
  async update(state: object): Promise<void> {
    if (!this.#session) throw new TypeError('update needs the option member')
    if (this.#isClosed) throw new ClosedError('this room is closed')
    if (Object(state) !== state) throw new TypeError('state must be an object')
    const json = encodeMessage(state)
    const version = Number((await this.#session.send('state', json, {})).message_id)
    if (version >= (this.#state?.version ?? 0)) this.#state = { json, version }
  }

  /**
   * Stops watching, and the member leaves unless it has another connection. Resolves when a node has confirmed that, or
   * after 3 seconds. With `grace`, the member stays as after a lost connection, for a program that is about to return.
   */
  close({ grace = false }: { readonly grace?: boolean | undefined } = {}): Promise<void> {
    this.#isClosed = true
    this.#hasGrace ||= grace
    void this.#subscription.close()
    return this.done.catch(() => {})
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async #release(session: Session, leaves: boolean): Promise<void> {
    await new Promise((resolve) => setTimeout(resolve, leaveDelayMs))
    if (--session.users > 0) return
    session.forget()
    if (leaves) await session.send('leave', 'true', { timeoutMs: leaveTimeoutMs }).catch(() => {})
  }

  #show({ count, members }: ListMessage<Info>): void {
    const { onJoin, onLeave, onUpdate, onChange } = this.#options
    const room = { count, members: members?.map(({ state_version: _, ...member }) => member) ?? [] }
    const text = JSON.stringify(room)
    this.#restoreState(members?.find(({ id }) => id === this.#options.member))
    if (text === this.#text) return
    const before = this.#known
    this.#room = room
    this.#text = text
    if (members) this.#known = new Map(room.members.map((member) => [member.id, member]))
    for (const [id, member] of before) if (!this.#known.has(id)) this.#call(onLeave, member)
    for (const [id, member] of this.#known)
      if (!before.has(id)) this.#call(onJoin, member)
      else if (JSON.stringify(member.state) !== JSON.stringify(before.get(id)?.state)) this.#call(onUpdate, member)
    this.#call(onChange, room)
    this.#ready.settle()
  }

  /**
   * Sends the latest state again if a list lacks it. The cluster forgets a state when its member drops out, and loses an
   * update if the only node that has it dies. The repeat names its version, so it cannot replace a later update.
   */
  #restoreState(own: ListedMember<Info> | undefined): void {
    if (!own) return
    const [json, version] = [JSON.stringify(own.state), own.state_version ?? 0]
    const latest = this.#state
    if (!latest || version >= latest.version || json === latest.json) this.#state = own.state && { json, version }
    // If the repeat fails, the next list causes another one.
    else this.#session?.send('state', latest.json, {}, latest.version).catch(() => {})
  }

  /**
   * Calls one of the program's listeners without awaiting it, because pausing the subscription would make the member
   * leave.
   */
  #call<Value>(listener: ((value: Value) => unknown) | undefined, value: Value): void {
    const call = async (): Promise<unknown> => this.#isClosed || (await listener?.(value))
    call().catch((cause) => {
      const error = new CarillonError('handler_failed', `a listener of presence failed: ${messageOf(cause)}`, { cause })
      this.#owner.report(error, this.#options.onError)
    })
  }
}

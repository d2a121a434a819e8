// The `Presence` class, which `Client.presence` returns. It follows the member lists of one room and turns them into
// join, leave and update events. It also tells the cluster when this client's own member changes its state or leaves.
import { ClosedError } from './core/errors.js'
import type { BusEvent, Content } from './core/event.js'
import { encodeMessage, type PublishOptions, type Receipt } from './core/outbox.js'
import { createDeferred } from './deferred.js'
import type { Handler, Owner, SubscribeOptions, Subscription } from './subscription.js'

/** A member of a presence room. All connections that join with the same `id` count as one member. */
export interface Member<Info = Content> {
  readonly id: string
  readonly info?: Info
  /**
   * The state that the member last set with `Presence.update`. The state is not verified, whereas `info` can come from
   * a verified token.
   */
  readonly state?: Content
}

/**
 * The members of a presence room. If the room has more members than the server's `--max-presence-members` limit,
 * `count` is still correct but `members` is empty.
 */
export interface Room<Info = Content> {
  readonly count: number
  readonly members: readonly Member<Info>[]
}

export interface PresenceOptions<Info = Content>
  extends Pick<SubscribeOptions, 'signal' | 'connectTimeoutMs' | 'onStatus' | 'onError'> {
  /**
   * The member id under which this client joins the room, at most 128 bytes. If the client has a token, the id must
   * equal the token's `sub` claim. Without this option, the client only watches the room.
   */
  readonly member?: string | undefined
  /**
   * This member's profile, which everyone watching the room can see: a JSON object of at most 512 bytes. If the client
   * has a token, the token's `info` claim is used instead.
   */
  readonly info?: Info | undefined
  /**
   * Called for each member that joins the room, and for each member that is already there when the first member list
   * arrives.
   */
  readonly onJoin?: ((member: Member<Info>) => unknown) | undefined
  /** Called for each member that leaves the room. */
  readonly onLeave?: ((member: Member<Info>) => unknown) | undefined
  /** Called when the `state` of a member in the room changes. */
  readonly onUpdate?: ((member: Member<Info>) => unknown) | undefined
  /** Called when the first member list arrives, even if it is empty, and after each change of the list. */
  readonly onChange?: ((room: Room<Info>) => unknown) | undefined
}

/** The member list that is published on a presence channel. `members` is omitted if the room is too large to list. */
type ListMessage<Info> = { readonly count: number; readonly members?: readonly ListedMember<Info>[] }

/**
 * A member as it appears in a published member list. `state_version` increases with each update of the member's state.
 */
type ListedMember<Info> = Member<Info> & { readonly state_version?: number }

type SubscribeFunction = (handler: Handler, options: SubscribeOptions) => Subscription

/**
 * How long the client waits after `Presence.close` before it leaves the room. If the application joins the room again
 * meanwhile, as when React runs an effect twice, the client does not leave.
 */
const leaveDelayMs = 100
/**
 * How long the client tries to tell a node that it leaves a room. If that fails, the cluster removes the member later,
 * as it does after a lost connection.
 */
const leaveTimeoutMs = 3000

/**
 * A presence session: a member's time in a room from join to leave, which may span several connections and nodes. Each
 * session has its own id, and a request to leave carries that id. So a delayed request can neither end a later session
 * nor affect another browser tab.
 */
export interface PresenceSession {
  readonly id: string
  /**
   * The number of open `Presence` objects that share this presence session (one member's stay in a room). Once the
   * number reaches zero, the session is never used again.
   */
  users: number
  send(field: 'state' | 'leave', json: string, options: PublishOptions, version?: number): Promise<Receipt>
  forget(): void
}

/**
 * A live view of a presence room, as returned by `Client.presence`. Each member list is compared with the previous list
 * that this client has seen, so `onJoin` and `onLeave` alternate for each member, even if the client missed some lists.
 */
export class Presence<Info = Content> implements Room<Info>, AsyncDisposable {
  readonly #owner: Owner
  readonly #options: PresenceOptions<Info>
  readonly #presenceSession: PresenceSession | undefined
  readonly #ready = createDeferred()
  readonly #done = createDeferred()
  readonly #subscription: Subscription
  #room: Room<Info> = { count: 0, members: [] }
  /** The current member list as JSON. It is used to ignore the unchanged lists that nodes resend periodically. */
  #text = ''
  /**
   * The members by id, taken from the last member list that included ids. (The list of a very large room has only a
   * count.)
   */
  #known = new Map<string, Member<Info>>()
  /**
   * The latest known presence state of this client's own room member. The state may have been set by another browser
   * tab that joined with the same member id.
   */
  #state: { readonly json: string; readonly version: number } | undefined
  #isClosed = false
  #hasGrace = false

  /** Use `Client.presence` to create a `Presence`. @internal */
  constructor(
    owner: Owner,
    subscribe: SubscribeFunction,
    options: PresenceOptions<Info>,
    presenceSession?: PresenceSession,
  ) {
    const { signal, connectTimeoutMs, onStatus, onError } = options
    this.#owner = owner
    this.#options = options
    this.#presenceSession = presenceSession

    // Handles the events of the presence channel. Each message is the room's complete member list. A gap event without
    // `oldest` (the id of the oldest retained message) means that the node has no list at all, so the room is treated
    // as empty.
    const handler = (event: BusEvent): void => {
      if (event.type === 'message') this.#applyList(event.message as Content as ListMessage<Info>)
      else if (event.oldest === undefined) this.#applyList({ count: 0, members: [] })
    }
    const end = async (error?: unknown): Promise<void> => {
      this.#isClosed = true
      const shouldLeave = error === undefined && !this.#hasGrace
      if (presenceSession) await this.#release(presenceSession, shouldLeave)
      this.#ready.settle(error)
      this.#done.settle(error)
    }

    this.#subscription = subscribe(handler, { from: 'last', signal, connectTimeoutMs, onStatus, onError })
    this.#subscription.done.then(end, end)
    if (presenceSession) presenceSession.users++
  }

  /** Keeps Vue from wrapping this object in a proxy, through which private fields cannot be read. @internal */
  get [Symbol.toStringTag](): string {
    return 'CarillonPresence'
  }

  /** The room's current members. The array is immutable: each change creates a new array. */
  get members(): readonly Member<Info>[] {
    return this.#room.members
  }

  get count(): number {
    return this.#room.count
  }

  /**
   * Resolves when the first member list arrives, or when this `Presence` is closed. The first list may not include this
   * client yet. Rejects if the room's subscription fails first.
   */
  get ready(): Promise<void> {
    return this.#ready.promise
  }

  /** Resolves when this `Presence` is closed. Rejects if the room's subscription ends with an error. */
  get done(): Promise<void> {
    return this.#done.promise
  }

  /**
   * Replaces this member's state, which everyone watching the room can see. The state is a JSON object of at most 512
   * bytes, and is retained while the member is in the room. If several browser tabs update the state, the latest update
   * wins. Requires the option `member`. Rejects with the same errors as `Client.publish`.
   */
  async update(state: object): Promise<void> {
    if (!this.#presenceSession) throw new TypeError('update needs the option member')
    if (this.#isClosed) throw new ClosedError('this room is closed')
    if (Object(state) !== state) throw new TypeError('state must be an object')
    const json = encodeMessage(state)
    const { version = 0 } = await this.#presenceSession.send('state', json, {})
    if (version >= (this.#state?.version ?? 0)) this.#state = { json, version }
  }

  /**
   * Stops watching the room, and leaves the room unless the member has another connection. Resolves when a node has
   * confirmed the leave, or after 3 seconds. With `grace: true`, the member stays listed for a grace period, as after a
   * lost connection. Use that option if the application will rejoin shortly.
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

  /** Stops using the presence session. The last `Presence` to do so ends the session, and may leave the room. */
  async #release(presenceSession: PresenceSession, shouldLeave: boolean): Promise<void> {
    await new Promise((resolve) => setTimeout(resolve, leaveDelayMs))
    presenceSession.users--
    if (presenceSession.users > 0) return
    presenceSession.forget()
    if (shouldLeave) await presenceSession.send('leave', 'true', { timeoutMs: leaveTimeoutMs }).catch(() => {})
  }

  /** Applies a member list, and calls the application's listeners for each difference from the previous list. */
  #applyList({ count, members }: ListMessage<Info>): void {
    const { onJoin, onLeave, onUpdate, onChange } = this.#options
    const publicMembers = members?.map(({ state_version: _, ...member }) => member) ?? []
    const room = { count, members: publicMembers }
    const text = JSON.stringify(room)
    const ownMember = members?.find(({ id }) => id === this.#options.member)
    this.#restoreState(ownMember)
    if (text === this.#text) return

    const before = this.#known
    this.#room = room
    this.#text = text
    if (members) this.#known = new Map(room.members.map((member) => [member.id, member]))

    for (const [id, member] of before) {
      if (!this.#known.has(id)) this.#call(onLeave, member)
    }
    for (const [id, member] of this.#known) {
      const previous = before.get(id)
      if (!previous) this.#call(onJoin, member)
      else if (JSON.stringify(member.state) !== JSON.stringify(previous.state)) this.#call(onUpdate, member)
    }
    this.#call(onChange, room)
    this.#ready.settle()
  }

  /**
   * Sends this member's latest state again if the received member list shows an older state. That happens when the
   * member had dropped out of the room, or when the only node that had the update crashed. The state is sent with its
   * original version, so it cannot overwrite a later update.
   */
  #restoreState(own: ListedMember<Info> | undefined): void {
    if (!own) return
    const json = JSON.stringify(own.state)
    const version = own.state_version ?? 0
    const latest = this.#state
    const isListCurrent = !latest || version >= latest.version || json === latest.json
    if (isListCurrent) {
      this.#state = own.state ? { json, version } : undefined
      return
    }
    // A failure can be ignored: the next member list will still show the old state, which triggers another resend.
    this.#presenceSession?.send('state', latest.json, {}, latest.version).catch(() => {})
  }

  /**
   * Calls one of the application's listeners without awaiting it. A slow listener would otherwise pause the
   * subscription, and that would remove this client from the room.
   */
  #call<Value>(listener: ((value: Value) => unknown) | undefined, value: Value): void {
    if (!this.#isClosed) void this.#owner.call('a listener of presence', () => listener?.(value), this.#options.onError)
  }
}

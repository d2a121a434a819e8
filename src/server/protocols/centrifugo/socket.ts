// The WebSocket of one Centrifugo client. It handles commands one at a time, in order, and only while the client reads
// the replies. So a connection holds at most one recovery and one large reply in memory.
import { randomUUID } from 'node:crypto'
import { isPresenceName } from '../../../core/channels/names.js'
import type { RetentionRules } from '../../../core/channels/retention-rules.js'
import { revocationLimits } from '../../../core/channels/revocations.js'
import type { NewMessage } from '../../../core/log/record.js'
import { NodeError } from '../../../shared/errors.js'
import type { Identity } from '../../http/access/authenticator.js'
import { isForwarded } from '../../http/access/client-address.js'
import { type BaseRequest, checkAccess } from '../../http/base-request.js'
import { checkReady, createErrorResponse, type ErrorResponse, shedding } from '../../http/errors.js'
import { checkChannel } from '../../http/names.js'
import { promisesToResume } from '../../http/push/connection.js'
import type { EndReason } from '../../http/push/subscription.js'
import type { HttpRequest } from '../../http/request.js'
import { refuse } from '../../json/fields.js'
import { version } from '../../runtime/version.js'
import { ClientSocket, type PublishListener, type SocketContext } from '../client-socket.js'
import { toMemberUpdate } from '../member-updates.js'
import { createPublishContext, type PublishContext, toNewMessage } from '../publishing.js'
import { SubscriptionSet } from '../subscription-set.js'
import { ChannelSubscription } from './channel-subscription.js'
import { type Command, type Method, methods, type Params } from './codec.js'
import {
  closeCodeOf,
  closeCodes,
  errorCodes,
  refuseUnavailable,
  toReplyError,
  toTokenRefusal,
  unsubscribeCodes,
} from './codes.js'
import type { Encoder } from './encoder.js'
import { parsePayload } from './payload.js'
import { readHistory, readMembers } from './reads.js'
import { RejectedPositions } from './rejected-positions.js'
import { chooseMembership, mayPublish, RoomSubscription } from './room-subscription.js'
import type { SubscriptionOwner } from './subscription.js'

export interface CentrifugoContext extends SocketContext {
  readonly retention: RetentionRules
  /** Resolves with the encoder of the subprotocol that the client has chosen. */
  loadEncoder(request: HttpRequest): Promise<Encoder>
}

/**
 * A client is told to refresh its token when the fraction `share` of its remaining lifetime has passed, but at most
 * `earlyMs` before it expires. `maxSeconds` keeps the delay within the range of every SDK's timers.
 */
export const refreshLimits = { share: 0.75, earlyMs: 30_000, maxSeconds: 7 * 86_400 }

/** Returns the fields of a reply that tell an SDK when to refresh a token. */
const describeExpiry = (identity: Identity | undefined): object => {
  const { share, earlyMs, maxSeconds } = refreshLimits
  const leftMs = (identity?.untilMs ?? Number.POSITIVE_INFINITY) - performance.now()
  if (!Number.isFinite(leftMs)) return {}
  const refreshInMs = Math.max(leftMs * share, leftMs - earlyMs)
  const seconds = Math.min(Math.floor(refreshInMs / 1000), maxSeconds)
  return { expires: true, ttl: Math.max(1, seconds) }
}

const commandsWithPermission: readonly Method[] = ['subscribe', 'publish', 'history', 'presence', 'presence_stats']

const onlyOwnChannel = "with a Tryton session, only the user's own channel"

const notResubscribed = createErrorResponse('moved', 'reconnect to subscribe again')

/**
 * The result of a command's handler. The handler writes the reply itself, or throws NodeError for an error reply. If it
 * returns a promise, the next command waits for that promise.
 */
type Handled = Promise<void> | void

export class CentrifugoSocket extends ClientSocket<SubscriptionSet<string>> implements SubscriptionOwner {
  protected override readonly subscriptions = new SubscriptionSet<string>(this.pushConnection)
  readonly rejectedPositions = new RejectedPositions(this.request.context.options.maxSubscriptionsPerConnection)
  /** Set before the first command is parsed. */
  declare encoder: Encoder
  /** The deadline by which the client's connect command must have succeeded. Undefined once it has succeeded. */
  deadlineMs: number | undefined
  /**
   * The progress of the client's connect command. If that command is `refused`, all further commands are ignored until
   * the SDK closes the socket.
   */
  #state: 'new' | 'connecting' | 'refused' | 'connected' = 'new'
  /** The random id of this connection, which the protocol calls `client`. */
  #client = ''
  /** The channels to which the client has been told to subscribe again, and has not done so yet. */
  readonly #resubscribing = new Set<string>()
  /** The timer that disconnects the client if it does not subscribe to those channels in time. See `#onPongReply`. */
  #timer: NodeJS.Timeout | undefined
  /** The number of pings without a pong. */
  #pings = 0
  /** True if the connect command has been executed, while the rest of its message is still arriving. */
  #hasPreviewed = false
  /** The next step of the current command, while it waits for the client to read. */
  #whenDrained: (() => void) | undefined

  constructor(
    request: HttpRequest,
    private readonly context: CentrifugoContext,
  ) {
    // An SDK always reconnects to the same address, so only a load balancer can take it to another node.
    super(request, context, isForwarded(request.headers) || promisesToResume(request))
    this.deadlineMs = Math.ceil(performance.now()) + request.context.options.headerTimeoutMs
  }

  /**
   * The current size limit of a WebSocket message. The first message may be the largest, because it may carry all
   * subscriptions of a reconnecting client.
   */
  get maxBytes(): number {
    const { maxConnectBytes, maxMessageBytes, maxReconnectBytes } = this.request.context.options
    if (this.#state === 'new' || this.#hasPreviewed) return maxReconnectBytes
    return this.#state === 'connected' ? maxConnectBytes + maxMessageBytes : maxConnectBytes
  }

  get previewBytes(): number | undefined {
    return this.#state === 'new' ? this.request.context.options.maxConnectBytes : undefined
  }

  /**
   * Executes the connect command at the start of a long first message, and resolves with true if it succeeds.
   * centrifuge-js sends all its subscriptions in that message, so it may be large. The node reads the rest only after
   * the client has authenticated.
   */
  async preview(start: Buffer): Promise<boolean> {
    try {
      this.encoder ??= await this.context.loadEncoder(this.request)
      await this.inTurn(() => this.#handle(this.#decodeFirst(start), false))
    } catch (error) {
      this.onLimitExceeded(error)
    }
    this.#hasPreviewed = this.#state === 'connected'
    return this.#hasPreviewed
  }

  /** Parses the first command in the start of a long message. Throws NodeError if no complete command is there. */
  #decodeFirst(start: Buffer): Command {
    try {
      return this.encoder.codec.decode(start, this.request.context.options).next().value ?? {}
    } catch {
      throw new NodeError('too_large', `the first command must be a connect of at most ${start.length} bytes`)
    }
  }

  /**
   * Handles the commands of one WebSocket message in order, each in its own turn of the work queue. A command that
   * breaks the protocol closes the connection.
   */
  async onMessage(data: Buffer, _isBinary: boolean, isLate: boolean): Promise<void> {
    this.onPong()
    try {
      this.encoder ??= await this.context.loadEncoder(this.request)
      const commands = this.encoder.codec.decode(data, this.request.context.options)
      // Skip the connect command if `preview` has already executed it.
      if (this.#hasPreviewed) commands.next()
      this.#hasPreviewed = false

      /** Handles the next command. The result is false if the message has no more commands. */
      const handleNext = (): Promise<boolean> | false => {
        const { value } = commands.next()
        return value ? this.#handle(value, isLate).then(() => true) : false
      }
      while (this.#state !== 'refused') {
        const hadCommand = await this.inTurn(handleNext)
        if (!hadCommand) break
      }
    } catch (error) {
      this.onLimitExceeded(error)
    }
  }

  /**
   * Runs `work` when the work queue gives this client a turn and the socket's send buffer is not full. The promise
   * never settles if the socket closes first.
   */
  inTurn<Result>(work: () => Result | Promise<Result>): Promise<Result> {
    const { request } = this
    return new Promise((resolve, reject) => {
      const schedule = (): void => {
        if (!request.tryNow(run)) request.context.workQueue.defer(run, request.principal)
      }
      const run = (): void => {
        try {
          if (request.connection.socket.writableNeedDrain) this.#whenDrained = schedule
          else if (this.reader.isOpen) resolve(work())
        } catch (error) {
          reject(error)
        }
      }
      schedule()
    })
  }

  checkBacklog(): void {
    if (this.pushConnection.request.connection.isBacklogged)
      throw new NodeError('overloaded', 'the client has too many unread responses', { limit: 'outbound_total_bytes' })
  }

  override onDrain(): void {
    const waiting = this.#whenDrained
    this.#whenDrained = undefined
    waiting?.()
    super.onDrain()
  }

  /**
   * Checks one command, waits until it may run, and runs it. An error of the command itself is sent as an error reply.
   * The promise rejects only if the command breaks the protocol, or if the connection has lost its permissions.
   */
  async #handle(command: Command, isLate: boolean): Promise<void> {
    const { id = 0 } = command
    const method = methods.find((name) => command[name])
    const isFirst = this.#state === 'new'
    const isConnect = method === 'connect'
    if (isFirst !== isConnect) refuse('the first command, and no other, must be connect')

    // A command without an id expects no reply. It is a pong, or a message for an application's handler.
    if (id === 0) {
      if (method) refuse(`${method} needs an id`)
      this.#onPongReply()
      return
    }

    // The node stores the connection's token as a request header, so the size limit of headers applies to it.
    const { maxHeaderBytes } = this.request.context.options
    const { token = '' } = command.connect ?? command.refresh ?? {}
    if (Buffer.byteLength(token) > maxHeaderBytes) refuse(`a token is at most ${maxHeaderBytes} bytes`)
    if (isLate && isConnect) return this.end(shedding)

    // If too many publishes are in flight, wait instead of refusing the command, because an SDK neither limits its
    // publishes nor retries them. This includes an unsubscribe, which publishes a leave if the client is in a room.
    const publishes = method === 'publish' || method === 'unsubscribe'
    const pipeline = publishes ? this.awaitPipeline() : undefined
    if (pipeline) await pipeline

    const needsPermission = method !== undefined && commandsWithPermission.includes(method)
    if (needsPermission && this.mustCheckSession) await this.checkSession()

    try {
      if (isLate && method === 'publish') this.#refuse(id, shedding)
      else if (method) await this.#run(method, id, command[method] as Params)
      else refuseUnavailable('Carillon does not support this command')
    } catch (error) {
      const refusal = this.request.toRefusal(error)
      this.#refuse(id, command.subscribe?.token ? toTokenRefusal(refusal) : refusal)
    }
  }

  /** Calls the handler of a command's method. */
  #run(method: Method, id: number, params: Params): Handled {
    const { channel = '' } = params
    if (method === 'connect') return this.#connect(id, params)
    if (method === 'refresh') return this.#refresh(id, params)
    if (method === 'sub_refresh') return this.#refreshSubscription(id, channel, params)
    if (method === 'subscribe') return this.#subscribe(id, channel, params)
    if (method === 'publish') return this.#publish(id, channel, params)
    if (method === 'history') return this.#history(id, channel, params)
    if (method === 'unsubscribe') return this.#unsubscribe(id, channel)
    return this.#presence(method, id, channel)
  }

  /** Replies with the members of a room, or with their number. */
  async #presence(method: 'presence' | 'presence_stats', id: number, channel: string): Promise<void> {
    if (!isPresenceName(channel)) refuseUnavailable('presence needs a channel that begins with presence:')
    const checkAgain = this.#checkRead(channel)

    const room = this.subscriptions.get(channel)?.transport
    const { count, members } = room instanceof RoomSubscription ? room.list : await readMembers(this, channel)
    checkAgain()
    this.checkBacklog()
    if (method === 'presence_stats') this.#write({ id, presence_stats: { num_clients: count, num_users: count } })
    else if (members) this.#write({ id, presence: { presence: Object.fromEntries(members) } })
    else throw new NodeError('too_large', 'the room has more members than --max-presence-members: use presence stats')
  }

  /** Authenticates the client by the command's token, or else by the headers of its upgrade request. */
  async #connect(id: number, { token }: Params): Promise<void> {
    const { request, pushConnection, pushRegistry } = this
    this.#state = 'connecting'
    try {
      if (token) request.headers = { ...request.headers, authorization: `Bearer ${token}` }
      await request.authenticate('connect')
      if (!this.reader.isOpen) return
      checkReady(request.context.node)
      pushRegistry.add(pushConnection)
    } catch (error) {
      request.dropHead()
      const refusal = request.toRefusal(error)
      this.#state = 'refused'
      // After a revocation, the SDK's next token would be covered too if it were issued immediately.
      const isRevoked = refusal.retryAfterSeconds !== undefined
      const delayMs = isRevoked ? revocationLimits.maxRetryMs : pushRegistry.options.refusedTokenMs
      if (refusal.code !== 'unauthorized') this.end(refusal)
      // Delay the error for a refused token. centrifuge-python reconnects without a backoff if its socket had opened,
      // so only a late reply slows it down.
      else if (token) setTimeout(() => this.#refuse(id, refusal), delayMs).unref()
      else this.end(refusal, closeCodes.invalidToken)
      return
    }

    this.#state = 'connected'
    this.deadlineMs = undefined
    this.#client = randomUUID()
    request.dropHead()
    this.reader.closeAccount()

    // Send pings at regular intervals, even while messages flow. Some SDKs give up on a connection without pings.
    pushConnection.probedMs = pushRegistry.nowMs
    const ping = Math.ceil(pushRegistry.options.heartbeatIntervalMs / 1000)
    this.#write({ id, connect: { ...this.#describeSession(), ping, pong: true } })
  }

  /** Replaces the connection's token, replies with its lifetime, and ends the subscriptions that it does not permit. */
  async #refresh(id: number, { token }: Params): Promise<void> {
    try {
      await this.request.readmit('connect', token || undefined, this.pushConnection)
    } catch (error) {
      const refusal = this.request.toRefusal(error)
      // For a permanent error, close the connection with a code that makes the SDK reconnect with its new token. After
      // an error reply, the SDK would disconnect for good.
      if (!toReplyError(refusal).temporary) return this.end(refusal, closeCodes.expired)
      // For a temporary error, reply as if the refresh had succeeded, with the remaining lifetime of the current token.
      // After an error reply, the SDK would retry too late or never.
      this.countRefusal(refusal)
    }
    this.#write({ id, refresh: this.#describeSession() })
    await this.subscriptions.authorize()
  }

  #describeSession(): object {
    return { client: this.#client, version, ...describeExpiry(this.request.identity) }
  }

  /**
   * Replaces the token of a subscription. The reply is never an error, after which an SDK would unsubscribe for good or
   * retry too late. A refused token makes the client subscribe again instead.
   */
  async #refreshSubscription(id: number, channel: string, { token = '' }: Params): Promise<void> {
    const subscription = this.subscriptions.get(channel)
    let refusal: ErrorResponse | undefined
    try {
      if (subscription?.grant) {
        const grant = await this.request.admitSubscription(token)
        this.request.authorizeChannels(subscription.channels, subscription.memberships, grant)
        subscription.grant = grant
      }
    } catch (error) {
      refusal = this.request.toRefusal(error)
      this.countRefusal(refusal)
    }
    this.#write({ id, sub_refresh: describeExpiry(subscription?.grant) })

    if (!refusal || toReplyError(refusal).temporary) return
    if (subscription && !subscription.isClosed) subscription.end(refusal)
  }

  /**
   * Handles a subscribe command: checks its token, opens a subscription to the channel or room, and resolves when the
   * reply is written.
   */
  async #subscribe(id: number, channel: string, params: Params): Promise<void> {
    const { request, subscriptions } = this
    if (params.type || params.tf?.length) refuseUnavailable('map subscriptions, shared polls and filters')

    // A second subscription would repeat the pushes that the client has yet to process.
    if (subscriptions.get(channel))
      return this.#write({ id, error: { code: errorCodes.alreadySubscribed, message: 'already subscribed' } })

    this.#resubscribing.delete(channel)
    const grant = params.token ? await request.admitSubscription(params.token) : undefined
    if (this.pushConnection.isClosed) return

    const isRoom = isPresenceName(checkChannel(channel, request.context.options))
    const subscription = isRoom
      ? new RoomSubscription(this, channel)
      : new ChannelSubscription(this, channel, this.context.retention.of(request.tenant, channel))
    const subscribeRequest = {
      ...(isRoom && chooseMembership(grant ?? request.identity, channel, request.tenant, this.#client)),
      channels: [channel],
      grant,
    }
    const { subscription: pushSubscription, authorized } = subscriptions.open(channel, subscribeRequest, subscription)
    subscription.pushSubscription = pushSubscription
    // A subscription here has exactly one channel. Refuse it if the access check has returned any other list, as it
    // does for a Tryton session, which adds the user's own channel to every subscription.
    if (String(authorized.channels) !== channel) {
      subscriptions.remove(channel)
      refuseUnavailable(onlyOwnChannel)
    }

    await new Promise<void>((resolve) => {
      subscription.confirm = (outcome) => {
        resolve()
        if ('result' in outcome) return this.#write({ id, subscribe: { ...outcome.result, ...describeExpiry(grant) } })
        subscriptions.remove(channel)
        this.#refuse(id, outcome)
      }
      subscription.start(authorized, params).catch((error) => {
        // Ending a closed subscription again would end its successor on the same channel.
        if (!pushSubscription.isClosed) pushSubscription.end(request.toRefusal(error))
      })
    })
  }

  /** Replies with the newest messages of a channel. */
  async #history(id: number, channel: string, params: Params): Promise<void> {
    const checkAgain = this.#checkRead(channel)
    const history = await readHistory(this, channel, params)
    checkAgain()
    this.#write({ id, history })
  }

  /**
   * Throws NodeError unless the client may read this channel. If it is subscribed to the channel with a subscription
   * token, the permissions of that token apply. Returns a function that repeats the check after the read, during which
   * the user may have been removed from the channel.
   */
  #checkRead(channel: string): () => void {
    const { request } = this
    const grant = this.subscriptions.get(channel)?.grant
    const channels = request.authorizeChannels([checkChannel(channel, request.context.options)], undefined, grant)
    if (String(channels) !== channel) refuseUnavailable(onlyOwnChannel)
    return () => void checkAccess(grant ?? request.identity, { channels }, request.tenant)
  }

  /** Ends a subscription. A member of a room leaves it immediately, without the grace period of a lost connection. */
  #unsubscribe(id: number, channel: string): void {
    const subscription = this.subscriptions.get(channel)
    const membership = subscription?.memberships?.[0]
    this.#resubscribing.delete(channel)
    this.subscriptions.remove(channel)
    if (membership) {
      const leave = {
        channel,
        member: membership.id,
        presence_session: membership.presenceSession,
        leave: true,
      } as const
      // The leave has no payload, so its size is 0 bytes. Its result is ignored, because the client does not wait for
      // it.
      this.#send(0, (source) => toMemberUpdate(leave, source, {}), ignore, subscription?.grant)
    }
    this.#write({ id, unsubscribe: {} })
  }

  /**
   * Closes a subscription, and tells the client. With the code `insufficient`, the client is expected to subscribe
   * again. Some SDKs, such as centrifuge-dart 0.16, do so only on a new connection. `#onPongReply` therefore
   * disconnects a client that does not subscribe again in time.
   */
  pushUnsubscribe(channel: string, code: number, reason: string): void {
    this.subscriptions.remove(channel)
    this.#write({ push: { channel, unsubscribe: { code, reason } } })
    if (code !== unsubscribeCodes.insufficient) return
    this.#resubscribing.add(channel)
    this.ping()

    // Ended subscriptions count against no other limit, and a client may never answer the ping.
    if (this.#resubscribing.size > this.request.context.options.maxSubscriptionsPerConnection)
      this.pushConnection.end(notResubscribed)
  }

  /**
   * Handles a pong, and starts the time limit for a client that has been told to subscribe again. A ping follows that
   * instruction, so the pong shows that the client has processed it. Until then the client may just be slow, and must
   * not be disconnected: centrifuge-python repeats messages if it reconnects while a handler is running.
   */
  #onPongReply(): void {
    this.#pings = Math.max(0, this.#pings - 1)
    clearTimeout(this.#timer)
    if (this.#resubscribing.size > 0) this.#awaitResubscribes()
  }

  /** Disconnects the client unless it subscribes again in time to all channels in `#resubscribing`. */
  #awaitResubscribes(): void {
    const check = (): void => {
      // If a later ping is still unanswered, its pong will start the time limit again.
      const isOverdue = this.#pings === 0 && this.#resubscribing.size > 0
      if (!isOverdue || this.pushConnection.isClosed) return
      // The subscribe commands may have arrived, and be waiting for their turn.
      if (this.request.connection.isWaitingForNode) this.#awaitResubscribes()
      else this.pushConnection.end(notResubscribed)
    }
    this.#timer = setTimeout(check, this.pushRegistry.options.resubscribeMs).unref()
  }

  /** Publishes the command's `data` as one message, and replies when the outcome is known. */
  #publish(id: number, channel: string, { data = Buffer.alloc(0), type }: Params): void {
    if (type) refuseUnavailable('map subscriptions')
    const toMessage = (source: PublishContext): NewMessage => {
      const payload = parsePayload(data, source.options)
      return toNewMessage({ channel: checkChannel(channel, source.options), ...payload }, source)
    }
    const done: PublishListener = (result) => {
      if (typeof result === 'string') this.#write({ id, publish: {} })
      else this.#refuse(id, result)
    }
    // A subscription token may permit what the connection's token does not.
    const grant = mayPublish(this.request.identity, channel, this.request.tenant)
      ? undefined
      : this.subscriptions.get(channel)?.grant
    this.#send(data.length, toMessage, done, grant)
  }

  /**
   * Publishes the message that `toMessage` builds, and passes the outcome to `done`. `bytes` is the size of the
   * payload. `grant` holds the permissions of a subscription's token, if those apply.
   */
  #send(
    bytes: number,
    toMessage: (source: PublishContext) => NewMessage,
    done: PublishListener,
    grant?: Identity,
  ): void {
    const send = (request: BaseRequest): void => {
      const messages = [toMessage(createPublishContext(request))]
      request.publish({ messages, minReplicas: 1, format: () => '' })
    }
    this.publish(bytes, send, done, grant)
  }

  protected ping(): void {
    this.#pings++
    this.#write({})
  }

  /** Closes the WebSocket with the protocol's close code for this reason, or with `code` if that is given. */
  end(why: EndReason, code?: number): void {
    if (why === 'slow') {
      this.close(closeCodes.slow, 'slow')
      return
    }
    this.countRefusal(why)
    // Always give a reason, because an SDK ignores the meaning of a close code that comes without one.
    this.close(code ?? closeCodeOf(why), why.message || why.code)
  }

  #refuse(id: number, refusal: ErrorResponse): void {
    this.countRefusal(refusal)
    this.#write({ id, error: toReplyError(refusal) })
  }

  #write(reply: object): void {
    this.pushConnection.write(this.encoder.encode([reply]))
  }
}

const ignore = (): void => {}

import type { EventEmitter } from 'node:events'
import type { Writable } from 'node:stream'
import {
  Adapter,
  type BroadcastFlags,
  type BroadcastOptions,
  ClusterAdapterWithHeartbeat,
  type ClusterMessage,
  type ClusterResponse,
  MessageType,
  type Room,
  type Session,
} from 'socket.io-adapter'
import {
  decode,
  type Entry,
  encode,
  isTarget,
  offsetEvent,
  type Packet,
  randomId,
  type SessionEntry,
  type Target,
} from './entry.js'
import { type History, historyLimits, type Replay } from './history.js'
import type { Log, Returned } from './log.js'

/** A connection of Engine.IO. The sockets of several namespaces may share it. */
interface Connection extends EventEmitter {
  readonly transport: { readonly socket?: { readonly _socket?: Writable } }
  close(): void
}

/** What the adapter uses of a socket. The last three members are private in Socket.IO, and a test watches them. */
interface Socket {
  readonly id: string
  readonly rooms: ReadonlySet<Room>
  readonly data: unknown
  readonly conn: Connection
  readonly pid: string
  packet(packet: Packet, flags?: BroadcastFlags): void
  _onclose(reason: string): void
}

export interface Namespace {
  readonly name: string
  readonly server: { readonly _opts: { connectionStateRecovery?: { maxDisconnectionDuration?: number } } }
  on(event: 'connect', listener: (socket: Socket) => void): unknown
}

/** What the namespaces of one server share. */
export interface Shared {
  readonly log: Log
  /** Undefined without `connectionStateRecovery`. */
  readonly history: History | undefined
  onError(error: unknown): void
  closed(adapter: CarillonAdapter): Promise<void>
}

/** Sends something to a client before the log has returned it. */
type Owed = (local: Local) => void

/** A connected socket of this server. */
interface Local {
  readonly socket: Socket
  /** Sends a packet at once. */
  readonly send: Socket['packet']
  /** What this server has accepted for the client, in order, and has not sent yet. */
  readonly owed: Set<Owed>
  timer?: NodeJS.Timeout
  /** True if Socket.IO allows the client to return. */
  mayReturn?: true
}

interface Acknowledging {
  onCount(clients: number): void
  onAck(response: unknown): void
}

type Broadcast = Extract<Entry, { type: MessageType.BROADCAST }>

const packetTypes = { disconnect: 1, event: 2 }

/** A client with this offset is told that it has not recovered. */
const noOffset = ''

const targetOf = ({ rooms, except = new Set(), flags = {} }: BroadcastOptions): Target => ({
  rooms: [...rooms],
  except: [...except],
  flags,
})

const onlyHere = (opts: BroadcastOptions): BroadcastOptions => ({ ...opts, flags: { ...opts.flags, local: true } })

/** Lets the events of a batch leave in one system call. Engine.IO would make one for each. */
function joinWrites(this: Connection, packets: readonly unknown[]): void {
  const stream = packets.length > 1 ? this.transport.socket?._socket : undefined
  stream?.cork()
  if (stream) process.nextTick(() => stream.uncork())
}

/**
 * The adapter of one namespace. Its base class counts the servers and answers their requests.
 * 1. Every event reaches clients when it returns from the log, so all servers send one order.
 * 2. The receivers of an own event are those at the call. Later packets for them wait behind it, except a disconnect,
 *    which takes it along.
 * 3. A change of a session is written before any later entry of this server, so a replay knows the rooms at each event.
 */
export class CarillonAdapter extends ClusterAdapterWithHeartbeat {
  protected override readonly uid: string
  readonly #shared: Shared
  readonly #name: string
  readonly #locals = new Map<string, Local>()
  readonly #byPid = new Map<string, Local>()
  readonly #changed = new Set<Local>()
  /** Own events that have not returned. */
  readonly #emits = new Map<Owed, { readonly target: Target; readonly receivers: Set<Local> }>()
  /** Restored sessions whose sockets are not connected yet, by their id. */
  readonly #restored = new Map<string, Replay>()
  readonly #acknowledging = new Map<string, Acknowledging>()
  /** Encodes a packet once and writes it to the sockets in its `sids`. */
  readonly #writer: Adapter

  constructor(nsp: Namespace, shared: Shared) {
    super(nsp, {})
    this.uid = shared.log.uid
    this.#shared = shared
    this.#name = nsp.name
    this.#writer = new Adapter(nsp)
    nsp.on('connect', (socket) => this.#connected(socket))
  }

  /** Takes an entry of another server, or an own one that nothing waits for. */
  receive(entry: Entry, offset: string): void {
    if (entry.type === 'claim' || entry.type === 'session') {
      const local = this.#byPid.get(entry.pid)
      if (local && entry.type === 'claim') this.#release(local)
      else if (local && entry.type === 'session' && entry.state === 'ended') this.#release(local, noOffset)
    } else if (entry.type !== MessageType.BROADCAST || entry.data.requestId !== undefined)
      this.onMessage(entry as ClusterMessage)
    else if (!entry.data.opts.flags.local) {
      const receivers = this.#receiversOf(entry.data.opts)
      this.#writerFor(receivers)?.broadcast(this.#packetOf(entry, offset), {
        rooms: new Set(),
        flags: entry.data.opts.flags,
      })
    }
  }

  /** Closes the connections of all clients, and tells them that they have missed events. */
  releaseAll(): void {
    for (const local of this.#locals.values()) this.#release(local, noOffset)
    for (const replay of this.#restored.values()) replay.hasEnded = true
  }

  override broadcast(packet: Packet, opts: BroadcastOptions): Promise<void> {
    // Only this server knows the id under which a socket waits for its acknowledgement.
    const target = targetOf(packet.id === undefined ? opts : onlyHere(opts))
    this.#emit({ packet, opts: target }, (writer, returned) =>
      writer?.broadcast(returned, { rooms: new Set(), flags: target.flags }),
    )
    return Promise.resolve()
  }

  override broadcastWithAck(
    packet: Packet,
    opts: BroadcastOptions,
    onCount: Acknowledging['onCount'],
    onAck: Acknowledging['onAck'],
  ): void {
    const [requestId, target] = [randomId(), targetOf(opts)]
    this.#acknowledging.set(requestId, { onCount, onAck })
    setTimeout(() => this.#acknowledging.delete(requestId), target.flags.timeout).unref()
    this.#emit({ packet, opts: target, requestId }, (writer, returned) => {
      if (writer) writer.broadcastWithAck(returned, { rooms: new Set(), flags: target.flags }, onCount, onAck)
      else onCount(0)
      // After its time limit, Socket.IO removes the callbacks with this id.
      packet.id = returned.id
    })
  }

  override onResponse(response: ClusterResponse): void {
    const waiting = this.#acknowledging.get(response.data.requestId)
    if (response.type === MessageType.BROADCAST_CLIENT_COUNT) waiting?.onCount(response.data.clientCount)
    else if (response.type === MessageType.BROADCAST_ACK) waiting?.onAck(response.data.packet)
    else super.onResponse(response)
  }

  // These three apply to own sockets at once, so that the next event finds them in their new rooms.

  override addSockets(opts: BroadcastOptions, rooms: Room[]): Promise<void> {
    if (!opts.flags?.local) this.#append({ type: MessageType.SOCKETS_JOIN, data: { opts: targetOf(opts), rooms } })
    return super.addSockets(onlyHere(opts), rooms)
  }

  override delSockets(opts: BroadcastOptions, rooms: Room[]): Promise<void> {
    if (!opts.flags?.local) this.#append({ type: MessageType.SOCKETS_LEAVE, data: { opts: targetOf(opts), rooms } })
    return super.delSockets(onlyHere(opts), rooms)
  }

  override disconnectSockets(opts: BroadcastOptions, close: boolean): Promise<void> {
    if (!opts.flags?.local)
      this.#append({ type: MessageType.DISCONNECT_SOCKETS, data: { opts: targetOf(opts), close } })
    return super.disconnectSockets(onlyHere(opts), close)
  }

  override addAll(id: string, rooms: Set<Room>): void {
    this.#change(this.#locals.get(id))
    super.addAll(id, rooms)
  }

  override del(id: string, room: Room): void {
    this.#change(this.#locals.get(id))
    super.del(id, room)
  }

  /** Socket.IO calls this just before `delAll`. */
  override persistSession({ sid }: Pick<Session, 'sid'>): void {
    const local = this.#locals.get(sid)
    if (local) local.mayReturn = true
  }

  override delAll(id: string): void {
    const local = this.#locals.get(id)
    if (local) {
      if (this.#shared.history) this.#store(local, local.mayReturn ? 'closed' : 'ended')
      else this.#sendOwed(local)
      this.#remove(local)
    }
    this.#restored.delete(id)
    super.delAll(id)
  }

  /** Both arguments come from a client that nobody has checked. The events follow when its socket is connected. */
  override async restoreSession(pid: string, offset: string): Promise<Session> {
    const isWellFormed = /^[\w-]{1,64}$/.test(pid) && /^[a-z\d]{1,12}\.\d{1,9}$/.test(offset)
    // When the claim returns, this server has read all that the client has.
    const claim =
      isWellFormed && (await new Promise<Entry | undefined>((done) => this.#append({ type: 'claim', pid }, done)))
    if (claim) this.receive(claim, offset)
    const replay = claim ? this.#shared.history?.replay(this.#name, pid, offset) : undefined
    // Socket.IO cannot tell two sockets with one id apart. It takes null, although its types lack that.
    if (!replay || this.#restored.has(replay.session.sid)) return null as never
    const { sid, data } = replay.session
    this.#restored.set(sid, replay)
    return { sid, pid, rooms: [...replay.rooms], data: decode(JSON.parse(encode({ data }))).data, missedPackets: [] }
  }

  /** Resolves when the sessions are stored. */
  override async close(): Promise<void> {
    super.close()
    await this.#shared.closed(this)
  }

  protected doPublish(message: ClusterMessage | ClusterResponse): Promise<string> {
    this.#append(message)
    return Promise.resolve(noOffset)
  }

  protected async doPublishResponse(_requester: string, response: ClusterResponse): Promise<void> {
    await this.doPublish(response)
  }

  /** Returns the text of the entry. Throws if it cannot be written as JSON. */
  #append(fields: object, returned?: Returned): string {
    const text = encode({ uid: this.uid, nsp: this.#name, ...fields })
    this.#storeChanged()
    this.#shared.log.append(text, returned)
    return text
  }

  #emit(
    data: { packet: Packet; opts: Target; requestId?: string },
    write: (writer: Adapter | undefined, packet: Packet) => void,
  ): void {
    const receivers = this.#receiversOf(data.opts)
    const owed: Owed = ({ send }) => send(this.#packetOf(decode(JSON.parse(text)), noOffset))
    const text = this.#append({ type: MessageType.BROADCAST, data }, (entry, offset = noOffset) => {
      this.#emits.delete(owed)
      for (const local of receivers) if (!local.owed.delete(owed)) receivers.delete(local)
      if (entry) write(this.#writerFor(receivers), this.#packetOf(entry as Broadcast, offset))
    })
    this.#emits.set(owed, { target: data.opts, receivers })
    for (const local of receivers) local.owed.add(owed)
  }

  #receiversOf({ rooms, except }: Target): Set<Local> {
    const receivers = new Set<Local>()
    for (const ids of rooms.length === 0 ? [this.#locals.keys()] : rooms.map((room) => this.rooms.get(room) ?? []))
      for (const id of ids) {
        const local = this.#locals.get(id)
        if (local && !except.some((room) => this.rooms.get(room)?.has(id))) receivers.add(local)
      }
    return receivers
  }

  #writerFor(receivers: ReadonlySet<Local>): Adapter | undefined {
    if (receivers.size === 0) return undefined
    this.#writer.sids = new Map()
    for (const { socket } of receivers) this.#writer.sids.set(socket.id, socket.rooms as Set<Room>)
    return this.#writer
  }

  /** A client takes the last argument of any event for its offset if that is a text. So volatile events get one, too. */
  #packetOf({ data: { packet, requestId } }: Broadcast, offset: string): Packet {
    const { id, data = [] } = packet as Packet
    const hasOffset = this.#shared.history && id === undefined && requestId === undefined
    return { ...(packet as Packet), data: hasOffset ? [...data, offset] : data }
  }

  #connected(socket: Socket): void {
    const local: Local = { socket, send: socket.packet.bind(socket), owed: new Set() }
    const replay = this.#restored.get(socket.id)
    this.#restored.delete(socket.id)
    socket.conn.off('flush', joinWrites).on('flush', joinWrites)
    if (replay && !this.#catchUp(local, replay)) return
    socket.packet = (packet, flags) => this.#sendInOrder(local, packet, flags)
    this.#locals.set(socket.id, local)
    this.#byPid.set(socket.pid, local)
    this.#change(local)
  }

  /** Sends the missed events. If the session has changed while middlewares ran, the client has to try again. */
  #catchUp(local: Local, replay: Replay): boolean {
    const stateOf = ({ claims, rooms }: Replay): string => JSON.stringify([claims, ...rooms])
    const before = stateOf(replay)
    replay.advance()
    if (replay.hasEnded || stateOf(replay) !== before) {
      local.socket.conn.close()
      return false
    }
    for (const data of replay.missed) local.send({ type: packetTypes.event, data })
    for (const [owed, { target, receivers }] of this.#emits) {
      if (!isTarget(target, replay.rooms)) continue
      receivers.add(local)
      local.owed.add(owed)
    }
    return true
  }

  /** An acknowledgement also waits until a join is stored. Otherwise the client could recover without that room. */
  #sendInOrder(local: Local, packet: Packet, flags?: BroadcastFlags): void {
    if (packet.type === packetTypes.disconnect) this.#sendOwed(local)
    else this.#storeChanged()
    if (local.owed.size === 0) return void local.send(packet, flags)
    const text = encode(packet)
    const owed: Owed = ({ send }) => send(decode(JSON.parse(text)), flags)
    local.owed.add(owed)
    this.#shared.log.afterPending(() => local.owed.delete(owed) && owed(local))
  }

  #sendOwed(local: Local): void {
    for (const owed of local.owed) owed(local)
    local.owed.clear()
  }

  /** The changes of one moment share an entry. */
  #change(local: Local | undefined): void {
    if (!local || !this.#shared.history) return
    if (this.#changed.size === 0) queueMicrotask(() => this.#storeChanged())
    this.#changed.add(local)
  }

  #storeChanged(): void {
    for (const local of this.#changed) this.#store(local, 'open')
  }

  /** Writes the session, and gives the client the offset of that entry. */
  #store(local: Local, state: SessionEntry['state']): void {
    const { socket, owed } = local
    const { id: sid, pid, rooms, data } = socket
    const entry = { type: 'session', uid: this.uid, nsp: this.#name, state, sid, pid, rooms: [...rooms], data } as const
    const mark: Owed = () => {}
    this.#changed.delete(local)
    owed.add(mark)
    clearTimeout(local.timer)
    local.timer = setTimeout(() => this.#change(local), historyLimits.refreshMs).unref()
    this.#shared.log.append(this.#encodeSession(entry), (_, offset = noOffset) => {
      if (owed.delete(mark)) local.send({ type: packetTypes.event, data: [offsetEvent, offset] })
    })
  }

  /** A session whose data cannot be written must not return with older data. */
  #encodeSession(entry: SessionEntry): string {
    try {
      return encode(entry)
    } catch (cause) {
      this.#shared.onError(
        new TypeError('socket.data or a room cannot be written as JSON, so the client cannot recover', { cause }),
      )
      return encode({ ...entry, state: 'ended', rooms: [], data: undefined })
    }
  }

  /** Closes the connection without writing the session. The client connects again, if it is still there. */
  #release(local: Local, offset?: string): void {
    if (offset !== undefined && this.#shared.history)
      local.send({ type: packetTypes.event, data: [offsetEvent, offset] })
    this.#remove(local)
    // A dead connection would close only after its time limit.
    local.socket._onclose('transport close')
    local.socket.conn.close()
  }

  #remove(local: Local): void {
    clearTimeout(local.timer)
    local.owed.clear()
    this.#changed.delete(local)
    this.#locals.delete(local.socket.id)
    this.#byPid.delete(local.socket.pid)
  }
}

// The adapter of one namespace. It turns the calls of a program into entries of the log, and entries into packets.
import { Adapter, type BroadcastFlags, type BroadcastOptions, type Room, type Session } from 'socket.io-adapter'
import {
  type AdapterEntry,
  type BroadcastTarget,
  decode,
  encode,
  type Fields,
  isTarget,
  offsetEvent,
  type Packet,
  sessionKey,
} from './entry.js'
import { historyLimits, type RecoveryHistory, type Replay } from './history.js'
import type { Log, Returned } from './log.js'
import type { Peers } from './peers.js'
import type { Held, Sessions } from './sessions.js'
import { type Namespace, packetTypes, type Socket, type Writer } from './writer.js'

/** What the namespaces of one server share. */
export interface Shared {
  readonly log: Log
  readonly peers: Peers
  readonly writer: Writer
  /** Both are undefined without `connectionStateRecovery`. */
  readonly history: RecoveryHistory | undefined
  readonly sessions: Sessions | undefined
  closed(adapter: CarillonAdapter): Promise<void>
}

/** Sends something to a client before the log has returned it. */
type Owed = (socket: Socket) => void

/** A connected socket of this server. */
interface Local {
  readonly socket: Socket
  readonly held: Held
  /** What this server has accepted for the client, in order, and has not sent yet. */
  readonly owed: Set<Owed>
  timer?: NodeJS.Timeout
  /** True if Socket.IO allows the client to return. */
  mayReturn?: true
}

/** How long requests wait for other servers: Socket.IO's default, and a claim, which may have to outwait a dead one. */
const timeouts = { requestMs: 5000, claimMs: 30_000 }

/** A client with this offset is told that it has not recovered. */
const noOffset = ''

/**
 * 1. Every event reaches clients when it returns from the log, so all servers send one order.
 * 2. The receivers of an own event are those at the call. Later packets for them wait behind it, except a disconnect,
 *    which takes it along.
 * 3. A change of rooms is written before any later entry of this server, so a replay knows the rooms at each event.
 */
export class CarillonAdapter extends Adapter {
  declare readonly nsp: Namespace
  readonly #shared: Shared
  readonly #locals = new Map<string, Local>()
  readonly #byPid = new Map<string, Local>()
  readonly #changed = new Set<Local>()
  /** Closed sockets that are still owed events, with their last rooms. `io.close()` leaves their connections open for that. */
  readonly #leaving = new Map<Local, ReadonlySet<Room>>()
  /** Own events that have not returned. */
  readonly #emits = new Map<Owed, { readonly target: BroadcastTarget; readonly receivers: Set<Local> }>()
  /** Restored sessions whose sockets are not connected yet, by their id. */
  readonly #restored = new Map<string, Replay>()
  /** How many returning clients wait for their claims. */
  #claiming = 0
  #isClosed = false

  constructor(nsp: Namespace, shared: Shared) {
    super(nsp)
    this.#shared = shared
    // Socket.IO adds the cleanup to a child namespace just after it has created this adapter.
    queueMicrotask(() => this.#deferCleanup())
  }

  /** Takes an entry of another server, or an own one that nothing waits for. */
  receive(entry: AdapterEntry, offset: string): void {
    switch (entry.type) {
      case 'event':
        if (!entry.opts.flags.local) this.#receiveEvent(entry, offset)
        break
      case 'join':
      case 'leave':
      case 'disconnect':
        this.#applyToSockets(entry)
        break
      case 'fetch':
        this.#reply(entry.request, [...this.#findReceivers(entry.opts)].map(describe))
        break
      case 'serverEvent': {
        const { args, request } = entry
        this.nsp._onServerSideEmit(request ? [...args, (value: unknown) => this.#reply(request, [value])] : args)
        break
      }
      case 'claim':
      case 'session': {
        const local = this.#byPid.get(entry.pid)
        if (local && entry.type === 'claim') this.#release(local)
        else if (local && entry.type === 'session' && entry.state === 'ended') this.#release(local, noOffset)
        break
      }
      default:
    }
  }

  /** Closes the connections of all clients, and tells them that they have missed events. */
  releaseAll(): void {
    for (const local of this.#locals.values()) this.#release(local, noOffset)
    for (const replay of this.#restored.values()) replay.hasEnded = true
  }

  override broadcast(packet: Packet, opts: BroadcastOptions): void {
    // Only this server knows the id under which a socket waits for its acknowledgement.
    const target = toTarget(packet.id === undefined ? opts : { ...opts, flags: { ...opts.flags, local: true } })
    this.#emit(packet, target, undefined, (receivers, event, offset) => this.#write(receivers, event, offset))
  }

  override broadcastWithAck(
    packet: Packet,
    opts: BroadcastOptions,
    onCount: (clients: number) => void,
    onAck: (response: unknown) => void,
  ): void {
    const { peers, writer } = this.#shared
    const [target, others] = [toTarget(opts), peers.count]
    const request = peers.open(target.flags.timeout ?? 0, (ack) => onAck(writer.unpack(ack)[1]))
    this.#emit(packet, target, request.id, (receivers, event, offset) => {
      // After its time limit, Socket.IO removes the callbacks with this id.
      packet.id = this.#write(receivers, event, offset, onAck)
      request.expect(target.flags.local ? [] : undefined)
      void request.outcome.then(({ values, error }) => {
        // Socket.IO expects one count from each server that `serverCount` knew at the call, whoever has replied since.
        for (let i = 0; i < others; i++) onCount(0)
        if (!error) onCount(values.reduce((sum: number, count) => sum + Number(count), receivers.size))
      })
    })
  }

  override serverCount(): Promise<number> {
    return Promise.resolve(1 + this.#shared.peers.count)
  }

  override async fetchSockets(opts: BroadcastOptions): Promise<unknown[]> {
    const own = super.fetchSockets(opts)
    if (opts.flags?.local) return await own
    const { id, expect, outcome } = this.#shared.peers.open(opts.flags?.timeout ?? timeouts.requestMs)
    this.#append({ type: 'fetch', opts: toTarget(opts), request: id }, () => expect())
    const { values, error } = await outcome
    if (error) throw error
    return [...(await own), ...values]
  }

  override serverSideEmit(args: unknown[]): void {
    const ack = args.at(-1)
    if (typeof ack !== 'function') return void this.#append({ type: 'serverEvent', args })
    const { id, expect, outcome } = this.#shared.peers.open(timeouts.requestMs)
    this.#append({ type: 'serverEvent', args: args.slice(0, -1), request: id }, () => expect())
    void outcome.then(({ values, error }) => ack(error ?? null, values))
  }

  override addSockets(opts: BroadcastOptions, rooms: Room[]): void {
    this.#applyEverywhere({ type: 'join', opts: toTarget(opts), rooms })
  }

  override delSockets(opts: BroadcastOptions, rooms: Room[]): void {
    this.#applyEverywhere({ type: 'leave', opts: toTarget(opts), rooms })
  }

  override disconnectSockets(opts: BroadcastOptions, close: boolean): void {
    this.#applyEverywhere({ type: 'disconnect', opts: toTarget(opts), close })
  }

  /** A socket joins its own room as it connects. So the adapter knows it before any listener of the program runs. */
  override addAll(id: string, rooms: Set<Room>): void {
    const socket = this.nsp.sockets.get(id)
    if (socket && !this.#locals.has(id) && rooms.has(id)) this.#connect(socket)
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
    if (local) this.#disconnect(local)
    this.#restored.delete(id)
    super.delAll(id)
  }

  /** Both arguments come from a client that nobody has checked. The events follow when its socket is connected. */
  override async restoreSession(pid: string, offset: string): Promise<Session> {
    const isWellFormed = /^[\w-]{1,64}$/.test(pid) && /^[a-z\d]{1,12}\.\d{1,9}$/.test(offset)
    this.#claiming++
    const replay = isWellFormed ? await this.#claim(pid, offset) : undefined
    this.#claiming--
    // Socket.IO cannot tell two sockets with one id apart. It takes null, although its types lack that.
    if (!replay || this.#restored.has(replay.session.sid)) return null as never
    const { sid, data } = replay.session
    this.#restored.set(sid, replay)
    return { sid, pid, rooms: [...replay.rooms], data: decode(JSON.parse(encode({ data }))).data, missedPackets: [] }
  }

  /** Resolves when the sessions are stored, and the last events are sent. */
  override async close(): Promise<void> {
    this.#isClosed = true
    await this.#shared.closed(this)
  }

  /** Returns the text of the entry. Throws if it cannot be written as JSON. */
  #append(fields: Fields, returned?: Returned): string {
    this.#storeChanged()
    return this.#shared.log.append(this.nsp.name, fields, returned)
  }

  #reply(to: string, values: unknown[]): void {
    this.#append({ type: 'reply', to, values })
  }

  /** Own sockets are changed immediately, so that the next event finds them in their new rooms. */
  #applyEverywhere(call: Fields & { type: 'join' | 'leave' | 'disconnect' }): void {
    if (!call.opts.flags.local) this.#append(call)
    this.#applyToSockets(call)
  }

  #applyToSockets(call: Fields & { type: 'join' | 'leave' | 'disconnect' }): void {
    // The last rooms of a closed socket may be wrong from here on, so its client gets the rest only by a replay.
    for (const [{ owed }, rooms] of this.#leaving) if (isTarget(call.opts, rooms)) owed.clear()
    const opts = { rooms: new Set(call.opts.rooms), except: new Set(call.opts.except) }
    if (call.type === 'disconnect') super.disconnectSockets(opts, call.close)
    else if (call.type === 'join') super.addSockets(opts, call.rooms)
    else super.delSockets(opts, call.rooms)
  }

  /** Appends an event, and calls `deliver` when it has returned, with the receivers that are still waiting for it. */
  #emit(
    packet: Packet,
    opts: BroadcastTarget,
    request: string | undefined,
    deliver: (receivers: ReadonlySet<Local>, event: AdapterEntry<'event'>, offset: string) => void,
  ): void {
    const receivers = this.#findReceivers(opts)
    const owed: Owed = (socket) => this.#write([{ socket }], decode(JSON.parse(text)), noOffset)
    const packed = { ...packet, data: this.#shared.writer.pack(packet.data) }
    const text = this.#append({ type: 'event', packet: packed, opts, request }, (entry, offset = noOffset) => {
      this.#emits.delete(owed)
      for (const local of receivers) if (!local.owed.delete(owed)) receivers.delete(local)
      if (entry?.type === 'event') deliver(receivers, entry, offset)
    })
    this.#emits.set(owed, { target: opts, receivers })
    for (const local of receivers) local.owed.add(owed)
  }

  #receiveEvent(event: AdapterEntry<'event'>, offset: string): void {
    const { opts, request } = event
    const receivers = this.#findReceivers(opts)
    if (request === undefined) {
      // A client that is owed a later event must get this one first, or its offset would skip it.
      for (const [local, rooms] of this.#leaving) if (local.owed.size > 0 && isTarget(opts, rooms)) receivers.add(local)
      this.#write(receivers, event, offset)
      return
    }
    const onAck = (response: unknown): void =>
      void this.#append({ type: 'reply', to: request, ack: this.#shared.writer.pack(['ack', response]) })
    this.#write(receivers, event, offset, onAck)
    this.#reply(request, [receivers.size])
  }

  #findReceivers({ rooms, except }: BroadcastTarget): Set<Local> {
    const receivers = new Set<Local>()
    for (const ids of rooms.length === 0 ? [this.#locals.keys()] : rooms.map((room) => this.rooms.get(room) ?? []))
      for (const id of ids) {
        const local = this.#locals.get(id)
        if (local && !except.some((room) => this.rooms.get(room)?.has(id))) receivers.add(local)
      }
    return receivers
  }

  /** Sends an event. With `onAck`, it returns the id under which the sockets wait for their acknowledgements. */
  #write(
    receivers: Iterable<Pick<Local, 'socket'>>,
    event: AdapterEntry<'event'>,
    offset: string,
    onAck?: (response: unknown) => void,
  ): number | undefined {
    const id = onAck ? this.nsp._ids++ : event.packet.id
    let packet: Packet | undefined
    let send: Owed | undefined
    for (const { socket } of receivers) {
      packet ??= { ...this.#toPacket(event, offset), id }
      send ??= this.#shared.writer.prepare(this.nsp.name, packet, event.opts.flags)
      if (onAck && id !== undefined) socket.acks.set(id, onAck)
      socket.notifyOutgoingListeners(packet)
      send(socket)
    }
    return id
  }

  /** A client takes the last argument of any event for its offset if that is a text. So such a volatile event needs one, too. */
  #toPacket({ packet, opts, request }: AdapterEntry<'event'>, offset: string): Packet {
    const data = this.#shared.writer.unpack(packet.data)
    const isPlain = this.#shared.history && packet.id === undefined && request === undefined
    const hasOffset = isPlain && (!opts.flags.volatile || typeof data.at(-1) === 'string')
    return { type: packet.type, data: hasOffset ? [...data, offset] : data }
  }

  /** Sends an event of a replay. Without an event, it sends only the offset. */
  #sendOffset(socket: Socket, offset: string, event?: AdapterEntry<'event'>): void {
    const packet = event ? this.#toPacket(event, offset) : { type: packetTypes.event, data: [offsetEvent, offset] }
    this.#shared.writer.prepare(this.nsp.name, packet)(socket)
  }

  /**
   * Asks the servers that may have the session to close its socket and to write its latest data. When they have
   * replied or are dead, this server has read all that the client has, and all that is known about its session.
   */
  async #claim(pid: string, offset: string): Promise<Replay | undefined> {
    const { log, peers, history, sessions } = this.#shared
    const key = sessionKey({ nsp: this.nsp.name, pid })
    const { id, expect, outcome } = peers.open(timeouts.claimMs)
    let isStored = false
    this.#append({ type: 'claim', pid, request: id }, (entry) => {
      isStored = entry !== undefined
      expect(history?.findTrail(key)?.holders ?? [])
      if (entry) this.receive(entry, offset)
      sessions?.handOver(key)
    })
    const { error } = await outcome
    if (error || !isStored) return undefined
    await log.drain()
    // A client that has given up and tried again meanwhile belongs to its later attempt.
    return history?.findTrail(key)?.claim === id ? history.replay(key, offset) : undefined
  }

  /** With `cleanupEmptyChildNamespaces`, Socket.IO would close this namespace although a client is on its way in. */
  #deferCleanup(): void {
    const { nsp } = this
    const removeAndCleanUp = nsp._remove
    nsp._remove = (socket) => {
      Object.getPrototypeOf(nsp)._remove.call(nsp, socket)
      if (this.#claiming + nsp._preConnectSockets.size === 0) removeAndCleanUp.call(nsp, socket)
    }
  }

  #connect(socket: Socket): void {
    const { id: sid, pid } = socket
    const replay = this.#restored.get(sid)
    const epoch = Math.max(Date.now(), (replay?.session.epoch ?? 0) + 1)
    const local: Local = { socket, held: { nsp: this.nsp.name, sid, pid, epoch, source: socket }, owed: new Set() }
    this.#restored.delete(sid)
    if (this.#isClosed || (replay && !this.#catchUp(local, replay))) {
      // The client is not told that it has connected. It tries again, and then finds a live namespace and its new state.
      socket.packet = () => {}
      process.nextTick(() => socket.conn.close())
      return
    }
    socket.packet = (packet, flags) => {
      if (packet.type !== packetTypes.connect) return this.#sendInOrder(local, packet, flags)
      this.#shared.writer.prepare(this.nsp.name, packet)(socket)
      for (const { offset, event } of replay?.missed.splice(0) ?? []) this.#sendOffset(socket, offset, event)
    }
    this.#shared.writer.watch(socket.conn)
    this.#shared.sessions?.hold(local.held)
    this.#locals.set(sid, local)
    this.#byPid.set(pid, local)
  }

  /** Adds the events that came while middlewares ran. Returns false if the session has changed meanwhile. */
  #catchUp(local: Local, replay: Replay): boolean {
    const stateOf = ({ claims, rooms }: Replay): string => JSON.stringify([claims, ...rooms])
    const before = stateOf(replay)
    replay.advance()
    if (replay.hasEnded || stateOf(replay) !== before) return false
    for (const [owed, { target, receivers }] of this.#emits) {
      if (!isTarget(target, replay.rooms)) continue
      receivers.add(local)
      local.owed.add(owed)
    }
    return true
  }

  /** An acknowledgement also waits until a join is stored. Otherwise the client could recover without that room. */
  #sendInOrder(local: Local, packet: Packet, flags?: BroadcastFlags): void {
    const { log, writer } = this.#shared
    if (packet.type === packetTypes.disconnect) sendOwed(local)
    else this.#storeChanged()
    const send = writer.prepare(this.nsp.name, packet, flags)
    if (local.owed.size === 0) return void send(local.socket)
    local.owed.add(send)
    log.afterPending(() => local.owed.delete(send) && send(local.socket))
  }

  /** The changes of one moment share an entry. */
  #change(local: Local | undefined): void {
    if (!local || !this.#shared.sessions) return
    if (this.#changed.size === 0) queueMicrotask(() => this.#storeChanged())
    this.#changed.add(local)
  }

  /** Writes the changed sessions, and gives each client the offset of its entry. */
  #storeChanged(): void {
    for (const local of this.#changed) {
      const { socket, held, owed } = local
      const mark: Owed = () => {}
      this.#changed.delete(local)
      owed.add(mark)
      clearTimeout(local.timer)
      local.timer = setTimeout(() => this.#change(local), historyLimits.refreshMs).unref()
      this.#shared.sessions?.write(held, 'open', [...socket.rooms], (_, offset = noOffset) => {
        if (owed.delete(mark)) this.#sendOffset(socket, offset)
      })
    }
  }

  /** Closes the connection, and drops what its client is owed. The client connects again, if it is still there. */
  #release(local: Local, offset?: string): void {
    if (offset !== undefined && this.#shared.history) this.#sendOffset(local.socket, offset)
    local.owed.clear()
    // A dead connection would close only after its time limit.
    local.socket._onclose('transport close')
    local.socket.conn.close()
  }

  #disconnect(local: Local): void {
    const { socket, held, mayReturn } = local
    this.#storeChanged()
    clearTimeout(local.timer)
    this.#locals.delete(socket.id)
    this.#byPid.delete(socket.pid)
    // Events that leave early have no offset, which would keep a client from recovering.
    if (mayReturn) this.#leaving.set(local, new Set(socket.rooms))
    else sendOwed(local)
    this.#shared.sessions?.write(held, mayReturn ? 'closed' : 'ended', undefined, () => this.#leaving.delete(local))
  }
}

const toTarget = ({ rooms, except = new Set(), flags = {} }: BroadcastOptions): BroadcastTarget => ({
  rooms: [...rooms],
  except: [...except],
  flags,
})

/** Returns what `fetchSockets` tells other servers about a socket. The store of express-session has circular references. */
const describe = ({ socket: { id, handshake, rooms, data } }: Local): object => ({
  id,
  handshake: { ...handshake, sessionStore: undefined },
  rooms: [...rooms],
  data,
})

const sendOwed = ({ socket, owed }: Local): void => {
  for (const send of owed) send(socket)
  owed.clear()
}

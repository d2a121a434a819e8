// The Socket.IO adapter of one namespace. Socket.IO calls it for each broadcast, join and disconnect. The adapter
// writes these calls as entries into the log that all servers share, and sends packets to its own clients when it reads
// the entries back. All clients therefore receive broadcasts in the same order, whichever server they are connected to,
// and a client that reconnects to another server can be sent exactly the events that it missed.
import { Adapter, type BroadcastFlags, type BroadcastOptions, type Room, type Session } from 'socket.io-adapter'
import {
  type AdapterEntry,
  type BroadcastTarget,
  decode,
  type EntryContent,
  encode,
  isTarget,
  offsetEvent,
  type Packet,
  sessionKey,
} from './entry.js'
import { historyLimits, type RecoveryHistory, type Replay } from './history.js'
import { type Log, noOffset, type ReadBackCallback } from './log.js'
import type { Peers } from './peers.js'
import type { OwnedSession, Sessions } from './sessions.js'
import { type Namespace, type PacketWriter, packetTypes, type Socket } from './writer.js'

/** The objects that all namespaces of one Socket.IO server share. */
export interface SharedState {
  readonly log: Log
  readonly peers: Peers
  readonly writer: PacketWriter
  /** `history` and `sessions` are undefined unless the server has the option `connectionStateRecovery`. */
  readonly history: RecoveryHistory | undefined
  readonly sessions: Sessions | undefined
  onAdapterClosed(adapter: CarillonAdapter): Promise<void>
}

/**
 * A packet that waits to be sent to a client until its event has come back from the log that all servers share. Calling
 * the function sends the packet immediately.
 */
type QueuedPacket = (socket: Socket) => void

/** The adapter's record of a socket that is connected to this server. */
interface LocalSocket {
  readonly socket: Socket
  readonly session: OwnedSession
  /** The packets that the application has emitted to this client and that have not been sent yet, in order. */
  readonly queued: Set<QueuedPacket>
  timer?: NodeJS.Timeout
  /** True if the socket disconnected for a reason after which Socket.IO lets its client recover the session. */
  mayRecover?: true
}

/**
 * How long this server waits for the replies of other servers. `requestMs` applies to ordinary requests, and is
 * Socket.IO's default. `claimMs` applies to taking over a session, and is longer because the session's former server
 * may first have to be declared dead.
 */
export const timeouts = { requestMs: 5000, claimMs: 30_000 }

/**
 * The adapter of one namespace. It follows three rules:
 * 1. An event is sent to clients only when it is read back from the shared log, so all servers send events in the same
 *    order.
 * 2. On the emitting server, an event goes to the sockets that matched when the application called `emit`. Later
 *    packets for those sockets are queued behind the event. A disconnect is not queued: it first flushes the queued
 *    events.
 * 3. A change of a socket's rooms is logged before any later entry of this server, so a recovery knows which rooms the
 *    socket was in at each event.
 */
export class CarillonAdapter extends Adapter {
  declare readonly nsp: Namespace
  readonly #shared: SharedState
  readonly #locals = new Map<string, LocalSocket>()
  readonly #byPid = new Map<string, LocalSocket>()
  readonly #changed = new Set<LocalSocket>()
  /**
   * Disconnected sockets that still have events to receive, with the rooms that they were in. `io.close()` keeps their
   * connections open until those events are sent.
   */
  readonly #leaving = new Map<LocalSocket, ReadonlySet<Room>>()
  /** The events that this server has written to the log and has not read back yet. */
  readonly #emits = new Map<QueuedPacket, { readonly target: BroadcastTarget; readonly receivers: Set<LocalSocket> }>()
  /** Recovered sessions whose sockets are still going through the application's middlewares, by socket id. */
  readonly #restored = new Map<string, Replay>()
  /** The number of reconnecting clients that wait for other servers to hand over their sessions. */
  #claiming = 0
  #isClosed = false

  constructor(nsp: Namespace, shared: SharedState) {
    super(nsp)
    this.#shared = shared
    // Use a microtask to wrap Socket.IO's function that removes an empty child namespace. That function does not exist
    // yet, because Socket.IO installs it only after creating the adapter.
    queueMicrotask(() => this.#deferCleanup())
  }

  /**
   * Applies a log entry to the sockets of this namespace. It is called for the entries of other servers, and for the
   * `claim` entries with which this server takes over a session.
   */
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
        this.#reply(entry.request, [...this.#findReceivers(entry.opts)].map(describeSocket))
        break
      case 'serverEvent': {
        const { args, request } = entry
        if (request) {
          const ack = (value: unknown): void => this.#reply(request, [value])
          this.nsp._onServerSideEmit([...args, ack])
        } else this.nsp._onServerSideEmit(args)
        break
      }
      case 'claim': {
        const local = this.#byPid.get(entry.pid)
        if (local) this.#closeConnection(local)
        break
      }
      case 'session': {
        const local = this.#byPid.get(entry.pid)
        if (local && entry.state === 'ended') this.#closeConnection(local, noOffset)
        break
      }
      default:
    }
  }

  /** Closes the connections of all clients, and tells them that they have missed events. */
  closeAllConnections(): void {
    for (const local of this.#locals.values()) this.#closeConnection(local, noOffset)
    for (const replay of this.#restored.values()) replay.hasEnded = true
  }

  /** Sends each client a current offset, from which it can recover. */
  refreshOffsets(): void {
    for (const local of this.#locals.values()) this.#markChanged(local)
  }

  /** Writes an event to the shared log. Each server sends the event to its matching sockets when it reads the entry. */
  override broadcast(packet: Packet, opts: BroadcastOptions): void {
    // If the event expects an acknowledgement, send it only to this server's clients, because its acknowledgement id
    // has no meaning on other servers.
    const expectsAck = packet.id !== undefined
    const target = toTarget(expectsAck ? { ...opts, flags: { ...opts.flags, local: true } } : opts)
    this.#emit(packet, target, undefined, (receivers, event, offset) => this.#sendEvent(receivers, event, offset))
  }

  /**
   * Broadcasts an event that every receiving client acknowledges. `onAck` is called with each client's response.
   * `onCount` is called once for each server, and the counts add up to the number of receiving clients.
   */
  override broadcastWithAck(
    packet: Packet,
    opts: BroadcastOptions,
    onCount: (clients: number) => void,
    onAck: (response: unknown) => void,
  ): void {
    const { peers, writer } = this.#shared
    const target = toTarget(opts)
    const otherServerCount = peers.count
    const request = peers.open(target.flags.timeout ?? 0, (packed) => {
      // `#receiveEvent` packs an acknowledgement like an event, whose first element is a name.
      const [, response] = writer.unpack(packed)
      onAck(response)
    })

    this.#emit(packet, target, request.id, (receivers, event, offset) => {
      // Put the acknowledgement id on the packet, because Socket.IO uses that id to remove the sockets' acknowledgement
      // callbacks after a timeout.
      packet.id = this.#sendEvent(receivers, event, offset, onAck)
      request.expect(target.flags.local ? [] : undefined)
      void request.outcome.then(({ values, error }) => {
        // Socket.IO expects one `onCount` call (a server's number of recipients) for each server that existed when the
        // broadcast began. Servers may have come or gone since, so make exactly that many calls: report the total in
        // the last call, and zero in the others.
        for (let i = 0; i < otherServerCount; i++) onCount(0)
        if (error) return
        const remoteCount = values.reduce((sum: number, count) => sum + Number(count), 0)
        onCount(receivers.size + remoteCount)
      })
    })
  }

  override serverCount(): Promise<number> {
    return Promise.resolve(1 + this.#shared.peers.count)
  }

  /**
   * Returns the matching sockets of this server and, unless the `local` flag is set, those of all other servers.
   * Rejects if a server does not reply in time.
   */
  override async fetchSockets(opts: BroadcastOptions): Promise<unknown[]> {
    const localSockets = super.fetchSockets(opts)
    if (opts.flags?.local) return await localSockets
    const { id, expect, outcome } = this.#shared.peers.open(opts.flags?.timeout ?? timeouts.requestMs)
    this.#append({ type: 'fetch', opts: toTarget(opts), request: id }, () => expect())
    const { values, error } = await outcome
    if (error) throw error
    return [...(await localSockets), ...values]
  }

  /**
   * Emits an event on the other servers. If the last argument is a function, it is called with their responses, and
   * with an error if a server does not reply in time.
   */
  override serverSideEmit(args: unknown[]): void {
    const ack = args.at(-1)
    if (typeof ack !== 'function') {
      this.#append({ type: 'serverEvent', args })
      return
    }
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

  /**
   * Adds a socket to rooms. Socket.IO first calls this method while a socket connects, with the room that is named
   * after the socket. That is how the adapter learns of a new socket before the application's `connection` listeners
   * run.
   */
  override addAll(id: string, rooms: Set<Room>): void {
    const socket = this.nsp.sockets.get(id)
    const isConnecting = !this.#locals.has(id) && rooms.has(id)
    if (socket && isConnecting) this.#connect(socket)
    this.#markChanged(this.#locals.get(id))
    super.addAll(id, rooms)
  }

  override del(id: string, room: Room): void {
    this.#markChanged(this.#locals.get(id))
    super.del(id, room)
  }

  /** Notes that a disconnecting client may recover its session. Socket.IO calls this just before `delAll`. */
  override persistSession({ sid }: Pick<Session, 'sid'>): void {
    const local = this.#locals.get(sid)
    if (local) local.mayRecover = true
  }

  /** Removes a socket from all rooms. Socket.IO calls this method when the socket disconnects. */
  override delAll(id: string): void {
    const local = this.#locals.get(id)
    if (local) this.#disconnect(local)
    this.#restored.delete(id)
    super.delAll(id)
  }

  /**
   * Returns the session of a reconnecting client, or null if the client cannot recover. Both arguments come from an
   * unauthenticated client, and are validated here. The missed events are sent later, once the client's socket is
   * connected.
   */
  override async restoreSession(pid: string, offset: string): Promise<Session> {
    const isWellFormed = /^[\w-]{1,64}$/.test(pid) && /^[a-z\d]{1,12}\.\d{1,9}$/.test(offset)
    this.#claiming++
    const replay = isWellFormed ? await this.#claim(pid, offset) : undefined
    this.#claiming--
    // Return null if the session cannot be recovered, or if it is already being recovered here: Socket.IO cannot tell
    // two sockets with the same id apart. Socket.IO accepts null, although its types do not say so.
    if (!replay || this.#restored.has(replay.session.sid)) return null as never

    const { sid, data } = replay.session
    this.#restored.set(sid, replay)
    // Give the socket a deep copy of the data, so that the application's changes do not alter the retained log entry.
    const copy = decode(JSON.parse(encode({ data })))
    return { sid, pid, rooms: [...replay.rooms], data: copy.data, missedPackets: [] }
  }

  /**
   * Closes the adapter. For the server's last namespace, this resolves only when the sessions are saved and the last
   * events are sent.
   */
  override async close(): Promise<void> {
    this.#isClosed = true
    await this.#shared.onAdapterClosed(this)
  }

  /**
   * Writes an entry to the log, and returns the entry's JSON. Pending changes of sockets' rooms are written first.
   * Throws if the entry cannot be encoded.
   */
  #append(fields: EntryContent, onReadBack?: ReadBackCallback): string {
    this.#storeChanged()
    return this.#shared.log.append(this.nsp.name, fields, onReadBack)
  }

  #reply(to: string, values: unknown[]): void {
    this.#append({ type: 'reply', to, values })
  }

  /**
   * Applies a join, leave or disconnect on all servers. This server's sockets are changed immediately, so that the
   * application's next `emit` finds them in their new rooms.
   */
  #applyEverywhere(call: EntryContent & { type: 'join' | 'leave' | 'disconnect' }): void {
    if (!call.opts.flags.local) this.#append(call)
    this.#applyToSockets(call)
  }

  /** Applies a join, leave or disconnect to those sockets of this server that `call.opts` selects. */
  #applyToSockets(call: EntryContent & { type: 'join' | 'leave' | 'disconnect' }): void {
    // If this join, leave or disconnect targets sockets that have already disconnected, discard the events still queued
    // for them, because the rooms recorded for those sockets are now out of date. Their clients receive the discarded
    // events when they recover.
    for (const [{ queued }, rooms] of this.#leaving) {
      if (isTarget(call.opts, rooms)) queued.clear()
    }

    const opts = { rooms: new Set(call.opts.rooms), except: new Set(call.opts.except) }
    if (call.type === 'disconnect') super.disconnectSockets(opts, call.close)
    else if (call.type === 'join') super.addSockets(opts, call.rooms)
    else super.delSockets(opts, call.rooms)
  }

  /**
   * Writes an event to the shared log. When the event is read back from the log, `deliver` is called with the local
   * sockets that have not been sent the event yet.
   */
  #emit(
    packet: Packet,
    opts: BroadcastTarget,
    request: string | undefined,
    deliver: (receivers: ReadonlySet<LocalSocket>, event: AdapterEntry<'event'>, offset: string) => void,
  ): void {
    const receivers = this.#findReceivers(opts)
    // This function sends the event early and without an offset, if a socket disconnects before the event is read back.
    const sendEarly: QueuedPacket = (socket) => this.#sendEvent([{ socket }], decode(JSON.parse(text)), noOffset)
    const packed = { ...packet, data: this.#shared.writer.pack(packet.data) }
    const text = this.#append({ type: 'event', packet: packed, opts, request }, (entry, offset = noOffset) => {
      this.#emits.delete(sendEarly)
      for (const local of receivers) {
        const wasStillQueued = local.queued.delete(sendEarly)
        if (!wasStillQueued) receivers.delete(local)
      }
      if (entry?.type === 'event') deliver(receivers, entry, offset)
    })
    this.#emits.set(sendEarly, { target: opts, receivers })
    for (const local of receivers) local.queued.add(sendEarly)
  }

  /** Sends another server's event to the matching sockets. For a broadcast with acknowledgements, also replies. */
  #receiveEvent(event: AdapterEntry<'event'>, offset: string): void {
    const { opts, request } = event
    const receivers = this.#findReceivers(opts)
    if (request === undefined) {
      // Also send this event to disconnecting clients that still have later events waiting to be sent. If they skipped
      // it, the later events would advance their recovery offset past this event, and a recovery would never replay it.
      for (const [local, rooms] of this.#leaving) {
        if (local.queued.size > 0 && isTarget(opts, rooms)) receivers.add(local)
      }
      this.#sendEvent(receivers, event, offset)
      return
    }

    const onAck = (response: unknown): void => {
      const ack = this.#shared.writer.pack(['ack', response])
      this.#append({ type: 'reply', to: request, ack })
    }
    this.#sendEvent(receivers, event, offset, onAck)
    this.#reply(request, [receivers.size])
  }

  /** Returns this server's sockets that a broadcast selects. An empty list of rooms selects all sockets. */
  #findReceivers({ rooms, except }: BroadcastTarget): Set<LocalSocket> {
    const receivers = new Set<LocalSocket>()
    const idsByRoom = rooms.length === 0 ? [this.#locals.keys()] : rooms.map((room) => this.rooms.get(room) ?? [])
    for (const ids of idsByRoom) {
      for (const id of ids) {
        const local = this.#locals.get(id)
        if (!local) continue
        const isExcluded = except.some((room) => this.rooms.get(room)?.has(id))
        if (!isExcluded) receivers.add(local)
      }
    }
    return receivers
  }

  /**
   * Sends an event to sockets. If `onAck` is given, it is registered on each socket to receive the client's
   * acknowledgement, and the acknowledgement id is returned.
   */
  #sendEvent(
    receivers: Iterable<Pick<LocalSocket, 'socket'>>,
    event: AdapterEntry<'event'>,
    offset: string,
    onAck?: (response: unknown) => void,
  ): number | undefined {
    let { id } = event.packet
    if (onAck) id = this.nsp._ids++

    // The packet is built and encoded only once, and only if there is a receiver.
    let packet: Packet | undefined
    let send: QueuedPacket | undefined
    for (const { socket } of receivers) {
      packet ??= { ...this.#toPacket(event, offset), id }
      send ??= this.#shared.writer.prepare(this.nsp.name, packet, event.opts.flags)
      if (onAck && id !== undefined) socket.acks.set(id, onAck)
      socket.notifyOutgoingListeners(packet)
      send(socket)
    }
    return id
  }

  /**
   * Builds the packet of an event. If the event can be replayed, its recovery offset is appended as the last argument.
   * A volatile event is never replayed, but also gets an offset if its last argument is a string, because the Socket.IO
   * client would mistake that string for an offset.
   */
  #toPacket({ packet, opts, request }: AdapterEntry<'event'>, offset: string): Packet {
    const data = this.#shared.writer.unpack(packet.data)
    const expectsAck = packet.id !== undefined || request !== undefined
    const isRecoverable = this.#shared.history !== undefined && !expectsAck
    const hasOffset = isRecoverable && (!opts.flags.volatile || typeof data.at(-1) === 'string')
    return { type: packet.type, data: hasOffset ? [...data, offset] : data }
  }

  /**
   * Sends a replayed event with its recovery offset. If `event` is undefined, sends a packet that only updates the
   * client's offset.
   */
  #sendOffset(socket: Socket, offset: string, event?: AdapterEntry<'event'>): void {
    const packet = event ? this.#toPacket(event, offset) : { type: packetTypes.event, data: [offsetEvent, offset] }
    this.#shared.writer.prepare(this.nsp.name, packet)(socket)
  }

  /**
   * Takes over the session of a reconnecting client. Returns the events that the client has missed, or undefined if the
   * client cannot recover. First, each server that may own the session is asked to close the old socket and to log the
   * session's latest data. Once all have replied or been declared dead, this server's copy of the log has every event
   * that they may have sent to the client.
   */
  async #claim(pid: string, offset: string): Promise<Replay | undefined> {
    const { log, peers, history, sessions } = this.#shared
    const key = sessionKey({ nsp: this.nsp.name, pid })
    // Wait until a newly started server has read the log's history. Otherwise the replay would skip events.
    if (!(await log.awaitHistory(timeouts.claimMs))) return undefined

    const { id, expect, outcome } = peers.open(timeouts.claimMs)
    let isStored = false
    this.#append({ type: 'claim', pid, request: id }, (entry) => {
      isStored = entry !== undefined
      expect(history?.findSessionIndex(key)?.owners ?? [])
      if (entry) this.receive(entry, offset)
      sessions?.handOver(key)
    })
    const { error } = await outcome
    if (error || !isStored) return undefined
    await log.flush()
    // Return the missed events only if this is still the client's latest recovery attempt. Otherwise the newer attempt
    // gets the session.
    const isLatestClaim = history?.findSessionIndex(key)?.claim === id
    return isLatestClaim ? history?.replay(key, offset) : undefined
  }

  /** Keeps `cleanupEmptyChildNamespaces` from closing this namespace while a client is still connecting to it. */
  #deferCleanup(): void {
    const { nsp } = this
    const removeAndCleanUp = nsp._remove
    nsp._remove = (socket) => {
      Object.getPrototypeOf(nsp)._remove.call(nsp, socket)
      const isClientConnecting = this.#claiming > 0 || nsp._preConnectSockets.size > 0
      if (!isClientConnecting) removeAndCleanUp.call(nsp, socket)
    }
  }

  /**
   * Registers a connecting socket, and replaces its `packet` method, so that direct packets keep their order with
   * broadcasts. A recovering socket is also sent its missed events, or is rejected if its session is out of date.
   */
  #connect(socket: Socket): void {
    const { id: sid, pid } = socket
    const replay = this.#restored.get(sid)
    const epoch = Math.max(Date.now(), (replay?.session.epoch ?? 0) + 1)
    const local: LocalSocket = {
      socket,
      session: { nsp: this.nsp.name, sid, pid, epoch, source: socket },
      queued: new Set(),
    }
    this.#restored.delete(sid)

    const isAccepted = !this.#isClosed && (!replay || this.#catchUp(local, replay))
    if (!isAccepted) {
      // Reject this connection, because the namespace is closed or the recovered session is out of date. Suppress all
      // packets, so that the client never sees the connection as accepted. It then reconnects and starts over.
      socket.packet = () => {}
      process.nextTick(() => socket.conn.close())
      return
    }

    socket.packet = (packet, flags) => {
      if (packet.type !== packetTypes.connect) return this.#sendInOrder(local, packet, flags)
      this.#shared.writer.prepare(this.nsp.name, packet)(socket)
      // The missed events directly follow the packet that confirms the connection.
      const missed = replay?.missed.splice(0) ?? []
      for (const { offset, event } of missed) this.#sendOffset(socket, offset, event)
    }
    this.#shared.writer.watch(socket.conn)
    this.#shared.sessions?.add(local.session)
    this.#locals.set(sid, local)
    this.#byPid.set(pid, local)
  }

  /**
   * Extends a recovering client's list of missed events with those that arrived while the application's middlewares
   * ran. Returns false if the session has meanwhile ended, changed its rooms or been taken over by another server.
   */
  #catchUp(local: LocalSocket, replay: Replay): boolean {
    const formatState = ({ claims, rooms }: Replay): string => JSON.stringify([claims, ...rooms])
    const before = formatState(replay)
    replay.advance()
    if (replay.hasEnded || formatState(replay) !== before) return false

    // The socket must also receive the events that this server has emitted and not yet read back from the log.
    for (const [sendEarly, { target, receivers }] of this.#emits) {
      if (!isTarget(target, replay.rooms)) continue
      receivers.add(local)
      local.queued.add(sendEarly)
    }
    return true
  }

  /**
   * Sends a packet to one socket, after the events that are already queued for that socket. The packet also waits until
   * the socket's latest room changes are stored in the log. Otherwise a client could see a join acknowledged, and then
   * recover without that room.
   */
  #sendInOrder(local: LocalSocket, packet: Packet, flags?: BroadcastFlags): void {
    const { log, writer } = this.#shared
    if (packet.type === packetTypes.disconnect) flushQueued(local)
    else this.#storeChanged()
    const send = writer.prepare(this.nsp.name, packet, flags)
    if (local.queued.size === 0) {
      send(local.socket)
      return
    }

    local.queued.add(send)
    log.afterPending(() => {
      const wasStillQueued = local.queued.delete(send)
      if (wasStillQueued) send(local.socket)
    })
  }

  /** Marks a socket's session as changed. All changes made in the same tick are written to the log as one entry. */
  #markChanged(local: LocalSocket | undefined): void {
    if (!local || !this.#shared.sessions) return
    if (this.#changed.size === 0) queueMicrotask(() => this.#storeChanged())
    this.#changed.add(local)
  }

  /**
   * Writes each changed session to the log. When the entry is read back, its position is sent to the session's client
   * as the new recovery offset.
   */
  #storeChanged(): void {
    for (const local of this.#changed) {
      const { socket, session, queued } = local
      this.#changed.delete(local)
      // This placeholder sends nothing, but makes later packets for the socket wait until the session is stored.
      const placeholder: QueuedPacket = () => {}
      queued.add(placeholder)
      clearTimeout(local.timer)
      local.timer = setTimeout(() => this.#markChanged(local), historyLimits.refreshMs).unref()
      this.#shared.sessions?.write(session, 'open', [...socket.rooms], (_, offset = noOffset) => {
        const wasStillQueued = queued.delete(placeholder)
        if (wasStillQueued) this.#sendOffset(socket, offset)
      })
    }
  }

  /**
   * Closes a socket's connection and discards its unsent packets. If the client is still alive, it reconnects. If
   * `offset` is given, it is sent first as the client's recovery offset; `noOffset` makes the recovery fail.
   */
  #closeConnection(local: LocalSocket, offset?: string): void {
    if (offset !== undefined && this.#shared.history) this.#sendOffset(local.socket, offset)
    local.queued.clear()
    // Close the Socket.IO socket directly. If only the underlying connection were closed and that connection is dead,
    // the socket would not notice until the ping timeout.
    local.socket._onclose('transport close')
    local.socket.conn.close()
  }

  /**
   * Forgets a disconnected socket, and writes its session to the log: as `closed` if the client may recover the
   * session, and otherwise as `ended`.
   */
  #disconnect(local: LocalSocket): void {
    const { socket, session, mayRecover } = local
    this.#storeChanged()
    clearTimeout(local.timer)
    this.#locals.delete(socket.id)
    this.#byPid.delete(socket.pid)
    // If the disconnecting client may recover its session, keep its pending events queued until they come back from the
    // shared log. Only then do they get the offsets that a recovery needs. If the client cannot recover, send the
    // events now.
    if (mayRecover) this.#leaving.set(local, new Set(socket.rooms))
    else flushQueued(local)
    this.#shared.sessions?.write(session, mayRecover ? 'closed' : 'ended', undefined, () => this.#leaving.delete(local))
  }
}

/** Converts Socket.IO's broadcast options to a form that can be written to the log as JSON. */
const toTarget = ({ rooms, except = new Set(), flags = {} }: BroadcastOptions): BroadcastTarget => ({
  rooms: [...rooms],
  except: [...except],
  flags,
})

/**
 * Returns the details of a socket that `fetchSockets` sends to other servers. express-session's `sessionStore` is left
 * out, because it has circular references.
 */
const describeSocket = ({ socket: { id, handshake, rooms, data } }: LocalSocket): object => ({
  id,
  handshake: { ...handshake, sessionStore: undefined },
  rooms: [...rooms],
  data,
})

/** Immediately sends all packets that are queued for a socket, in order. */
const flushQueued = ({ socket, queued }: LocalSocket): void => {
  for (const send of queued) send(socket)
  queued.clear()
}

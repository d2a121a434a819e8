// Servers and clients of Socket.IO on which `fuzz.test.ts` runs a program. A world notes everything that its clients
// and its handlers see, in a form that does not depend on ids or on the number of servers.
import { EventEmitter, once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo, Socket as Connection } from 'node:net'
import { inspect } from 'node:util'
import { deserialize, serialize } from 'node:v8'
import { type RemoteSocket, Server, type Socket } from 'socket.io'
import { Adapter } from 'socket.io-adapter'
import { type Socket as ClientSocket, io } from 'socket.io-client'
import type { Bus } from '../../../../src/index.js'
import { createAdapter } from '../../../../src/sdk/socket-io/index.js'
import { until } from '../../../support/until.js'

export interface Setup {
  readonly hasRecovery: boolean
  readonly hasCleanup: boolean
  readonly hasParser: boolean
  readonly hasMiddleware: boolean
  readonly listensTo: 'connect' | 'connection'
  /** The namespace of each client. */
  readonly namespaces: readonly string[]
}

/** A parser that carries values which JSON lacks, such as maps and dates. */
export const richParser = {
  Encoder: class {
    encode = ({ type, nsp, id, data }: Record<string, unknown>): Buffer[] => [serialize({ type, nsp, id, data })]
  },
  Decoder: class extends EventEmitter {
    add = (chunk: Buffer): boolean => this.emit('decoded', deserialize(chunk))
    destroy(): void {}
  },
}

export interface User {
  readonly name: string
  readonly client: ClientSocket
  /** Its latest socket at a server. */
  socket: Socket
  marks: number
}

type AnySocket = Pick<RemoteSocket<never, unknown>, 'id' | 'rooms' | 'data' | 'handshake'>

export const describe = ({ id, rooms, data, handshake }: AnySocket): unknown[] => [
  handshake.auth['name'],
  [...rooms].map((room) => (room === id ? 'own' : room)).sort(),
  deserialize(serialize(data)),
]

export const describeAll = (sockets: readonly AnySocket[]): unknown[] => sockets.map(describe).sort()

export class World {
  /** What each client and each handler has seen, in order. */
  readonly seen: Record<string, unknown[]> = { errors: [] }
  readonly servers: Server[] = []
  readonly users: User[]
  readonly #connections: Connection[] = []
  readonly #handlers: Promise<unknown>[] = []
  #closing: Promise<unknown> | undefined

  /** Without buses, this is the reference: one server with the built-in adapter. */
  constructor(
    readonly setup: Setup,
    readonly buses: readonly Bus[] = [],
  ) {
    this.users = setup.namespaces.map((namespace, i) => this.#createUser(`user ${i}`, namespace))
  }

  get isReference(): boolean {
    return this.buses.length === 0
  }

  async start(channel: string, batchMs: number): Promise<void> {
    const { hasRecovery, hasCleanup, hasParser, hasMiddleware, listensTo } = this.setup
    for (const bus of this.isReference ? [undefined] : this.buses) {
      const http = createServer().on('connection', (connection) => this.#connections.push(connection))
      const server = new Server(http, {
        serveClient: false,
        // Ours replaces this adapter below, after the listeners. The default one would leave its timer behind.
        ...(bus && { adapter: Adapter }),
        // The built-in adapter forgets the sessions of a namespace that is cleaned up, and ours does not.
        cleanupEmptyChildNamespaces: hasCleanup && !(hasRecovery && this.isReference),
        ...(hasRecovery && { connectionStateRecovery: { skipMiddlewares: !hasMiddleware } }),
        ...(hasParser && { parser: richParser }),
      })
      for (const namespace of [server.sockets, server.of(/^\/team-\d$/)]) {
        if (hasMiddleware) namespace.use((_socket, next) => setImmediate(next))
        namespace.on(listensTo, (socket) => this.#connected(socket))
      }
      server.on('count', (answer) => answer(1))
      if (bus) server.adapter(createAdapter(bus, { channel, batchMs, onError: (error) => this.note('errors', error) }))
      await once(http.listen(0, '127.0.0.1'), 'listening')
      this.servers.push(server)
    }
    await this.settle()
  }

  serverAt(index: number): Server {
    return this.servers[index % this.servers.length] as Server
  }

  note(who: string, what: unknown): void {
    this.seen[who] = [...(this.seen[who] ?? []), what]
  }

  async connect({ client }: User, index: number): Promise<void> {
    const { port } = this.serverAt(index).httpServer.address() as AddressInfo
    Object.assign(client.io, { uri: `http://127.0.0.1:${port}` })
    client.connect()
    await until('a connection', () => client.connected)
  }

  /** Resolves when all servers and clients have processed everything so far. */
  async settle(): Promise<void> {
    await Promise.all(this.#handlers.splice(0))
    await Promise.all(this.servers.map((server) => server.fetchSockets()))
    await Promise.all(this.#handlers.splice(0))
    const mark = async (user: User): Promise<void> => {
      const { client, socket, marks } = user
      if (socket.connected) socket.emit('mark')
      await until(`a mark for ${user.name}`, () => user.marks > marks || client.disconnected)
    }
    await Promise.all(this.users.filter(({ client }) => client.connected).map(mark))
  }

  /** Closes the servers as a program does, beginning with the one at `first`. */
  close(first = 0): Promise<unknown> {
    const closeAll = async (): Promise<void> => {
      const closed = this.servers.map((_, i) => this.serverAt(first + i))
      for (const [i, server] of closed.entries()) {
        const done = server.close()
        const isOwn = ({ socket }: User): boolean => socket?.nsp.server === server
        await until('a disconnect', () => this.users.filter(isOwn).every(({ client }) => client.disconnected))
        // A connection that was cut silently would hold the HTTP server open.
        for (const each of this.#connections) if (Object(each).server === server.httpServer) each.destroy()
        await done
        // The built-in adapter never stops its timer, which would keep this whole world in memory.
        if (this.isReference)
          for (const { adapter } of server._nsps.values())
            Object.assign(adapter, { nsp: {}, sessions: new Map(), packets: [] })
        await closed[i + 1]?.fetchSockets()
      }
    }
    this.#closing ??= closeAll()
    return this.#closing
  }

  #createUser(name: string, namespace: string): User {
    const parser = this.setup.hasParser && { parser: richParser }
    const options = { autoConnect: false, reconnection: false, forceNew: true, transports: ['websocket'], ...parser }
    const client = io(`http://127.0.0.1${namespace}`, { ...options, auth: { name } })
    const user = { name, client, marks: 0 } as User
    // The built-in adapter sends missed events before `connect`, so connects are noted apart from events.
    client.on('connect', () => this.note(`${name} connects`, client.recovered))
    client.on('disconnect', (reason) => this.note(`${name} disconnects`, reason))
    client.on('e', (value, ...rest) => this.note(name, [value, rest.length]))
    client.on('ask', (value, answer) => answer([name, value]))
    client.on('mark', () => user.marks++)
    return user
  }

  /** Does what handlers often do: greet the client, tell the others, and list who is there. */
  #connected(socket: Socket): void {
    const { name } = socket.handshake.auth
    const list = (when: string): void => {
      const listed = socket.nsp.fetchSockets().then((all) => this.note(`${name} ${when}`, describeAll(all)))
      this.#handlers.push(listed.catch((error) => this.note('errors', error)))
    }
    Object.assign(this.users.find((user) => user.name === name) ?? {}, { socket })
    // The built-in adapter keeps a session that was restored, and restores it again after a deliberate disconnect.
    if (this.isReference) Object(socket.nsp.adapter).sessions?.delete(Object(socket).pid)
    this.note(`${name} at a server`, [socket.recovered, describe(socket)])
    // Our adapter shows these listeners a copy of the arguments, and later than the call. So their order is not noted.
    const show = (value: unknown): string => (this.setup.hasParser ? inspect(value) : JSON.stringify(value))
    socket.onAnyOutgoing((event, value) => event === 'e' && this.note(`${show(value)} is sent to ${name}`, true))
    socket.on('echo', (value, answer) => {
      socket.nsp.emit('e', 0)
      answer(value)
    })
    socket.on('disconnect', (reason) => reason === 'client namespace disconnect' && list('has left'))
    socket.emit('e', 'welcome')
    socket.broadcast.emit('e', `${name} is here`)
    list('finds')
  }
}

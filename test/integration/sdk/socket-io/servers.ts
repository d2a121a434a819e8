// Servers and clients of Socket.IO for tests of the adapter.
import { Server, type ServerOptions, type Socket } from 'socket.io'
import { type Socket as ClientSocket, io } from 'socket.io-client'
import type { Test } from 'tap'
import type { Bus } from '../../../../src/index.js'
import { createAdapter } from '../../../../src/sdk/socket-io/index.js'
import { serve } from '../../../support/serve.js'
import { until } from '../../../support/until.js'

export interface Served {
  readonly io: Server
  readonly url: string
  readonly errors: unknown[]
}

/** Starts a server of Socket.IO in this process. By default its clients can recover. */
export const startServer = async (t: Test, bus: Bus, options: Partial<ServerOptions> = {}): Promise<Served> => {
  const { server, host } = await serve(t)
  const errors: unknown[] = []
  const adapter = createAdapter(bus, { onError: (error) => errors.push(error) })
  const io = new Server(server, { adapter, connectionStateRecovery: {}, ...options })
  t.teardown(() => io.close())
  return { io, url: `http://${host}`, errors }
}

/** Starts one server on each bus, and waits until they know each other. */
export const startServers = async (t: Test, buses: readonly Bus[], options?: Partial<ServerOptions>) => {
  const all = await Promise.all(buses.map((bus) => startServer(t, bus, options)))
  for (const { io } of all)
    await until('all servers', async () => (await io.sockets.adapter.serverCount()) === all.length)
  return all as [Served, Served, Served]
}

/** Resolves when a client has asked this server to recover its session. */
export const reconnectionAt = ({ io }: Served): Promise<void> =>
  new Promise((resolve) => {
    const { adapter } = io.sockets
    const restore = adapter.restoreSession.bind(adapter)
    adapter.restoreSession = (pid, offset) => {
      resolve()
      return restore(pid, offset)
    }
  })

/** The fields in which the client of Socket.IO keeps its session. */
interface Session {
  _pid: string
  _lastOffset: string | undefined
}

/** An unchanged client of Socket.IO, which connects when and where a test says. */
export class Visitor {
  /** The first argument of each event `e`. */
  readonly got: unknown[] = []
  readonly client: ClientSocket
  #socket: Socket | undefined

  constructor(
    t: Test,
    private readonly namespace = '/',
  ) {
    const options = { autoConnect: false, reconnection: false, forceNew: true, transports: ['websocket'] }
    this.client = io(`http://127.0.0.1${namespace}`, options).on('e', (value) => this.got.push(value))
    t.teardown(() => this.client.disconnect())
  }

  /** Its socket at the server. */
  get socket(): Socket {
    return this.#socket as Socket
  }

  get session(): Session {
    return this.client as unknown as Session
  }

  /** Resolves when it is connected and, with recovery, has a new offset. */
  async visit({ io, url }: Served): Promise<this> {
    const { client, session } = this
    const before = session._lastOffset
    this.aim(url).connect()
    await until('a connection', () => client.connected)
    this.#socket = io.of(this.namespace).sockets.get(client.id ?? '')
    if (session._pid) await until('an offset', () => session._lastOffset !== before)
    return this
  }

  aim(url: string): ClientSocket {
    Object.assign(this.client.io, { uri: url })
    return this.client
  }

  /** Loses the connection. With `isSilent`, the server does not notice. */
  async cut(isSilent = false): Promise<void> {
    const { engine } = this.client.io
    const transport = engine.transport as unknown as { doClose(): void }
    if (isSilent) transport.doClose = () => {}
    engine.close()
    await until('a disconnect', () => this.client.disconnected && (isSilent || this.socket.disconnected))
  }

  /** Returns the events up to this one, and forgets them. */
  async upTo(last: unknown): Promise<unknown[]> {
    await until(`the event ${last}`, () => this.got.includes(last))
    return this.got.splice(0)
  }
}

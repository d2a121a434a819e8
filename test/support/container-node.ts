// A node with tokens in a simulated container, and the kinds of connections that take its memory.
import { readFileSync } from 'node:fs'
import * as http from 'node:http'
import * as https from 'node:https'
import { connect, type Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { connect as connectTls, createSecureContext, type SecureContext } from 'node:tls'
import type { Test } from 'tap'
import { sign } from '../../src/server/auth/jwt.js'
import type { LimitOverrides } from '../../src/server/config/limits.js'
import type { NodeStatus } from '../../src/server/node/node.js'
import { heapOption } from '../../src/server/runtime/supervised-process.js'
import { Authority } from './certificates.js'
import { host } from './free-port.js'
import { limitsEnv } from './limits.js'
import { startProcess, type TestProcess } from './node-processes.js'
import { frame } from './raw-socket.js'
import { cgroupFolder, RealCgroup } from './real-cgroup.js'
import type { Reply } from './request.js'
import { scratchFolder } from './scratch-folder.js'
import { until } from './until.js'

/** As in a real container, half of the memory may be heap. */
const heapOptions = (mib: number, more = ''): string =>
  `--max-old-space-size=${Math.floor(mib / 2)} ${heapOption} ${more}`

/** Returns the environment of a node in a simulated container of this size. */
export const containerEnv = (mib: number, nodeOptions = ''): NodeJS.ProcessEnv => {
  const preload = new URL('./container-limit.js', import.meta.url)
  return {
    CARILLON_TEST_CONTAINER_MIB: `${mib}`,
    NODE_OPTIONS: `--import=${preload} ${heapOptions(mib, nodeOptions)}`,
  }
}

/** Returns the most resident memory that a process has had, as the kernel has recorded it, in MiB. */
export const peakMibOf = ({ pid }: TestProcess): number =>
  Math.ceil(Number(/VmHWM:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1]) / 1024)

interface Setup {
  readonly mib: number
  readonly hasTls: boolean
  readonly flags?: readonly string[]
  readonly limits?: LimitOverrides
  readonly nodeOptions?: string
}

const secret = 'a secret for tokens that only the tests know'
const issued = Math.floor(Date.now() / 1000)

export const apiKey = 'an-api-key-that-only-the-tests-know'
const tokenOf = (sub: string): string =>
  sign({ sub, subscribe: '*', publish: '*', iat: issued, exp: issued + 86_400 }, Buffer.from(secret), {})

/** Resolves when the socket has emitted this event, or has closed. */
const settled = (socket: Socket, event: string): Promise<Socket> =>
  new Promise((resolve) => {
    socket.once(event, () => resolve(socket))
    socket.once('close', () => resolve(socket))
  })

/** Calls `work` with each number below `count`, up to `width` at a time. */
export const inLanes = async (count: number, width: number, work: (n: number) => Promise<unknown>): Promise<void> => {
  let next = 0
  const lane = async (): Promise<void> => {
    while (next < count) await work(next++)
  }
  await Promise.all(Array.from({ length: width }, lane))
}

export class ContainerNode {
  readonly #sockets = new Set<Socket>()
  readonly #agent: http.Agent
  #opened = 0

  private constructor(
    readonly process: TestProcess,
    private readonly secureContext: SecureContext | undefined,
    private readonly cgroup: RealCgroup | undefined,
  ) {
    this.#agent = secureContext
      ? new https.Agent({ secureContext, keepAlive: true })
      : new http.Agent({ keepAlive: true })
  }

  static async start(t: Test, { mib, hasTls, flags = [], limits, nodeOptions }: Setup): Promise<ContainerNode> {
    const authority = hasTls ? new Authority(scratchFolder(), 'ca') : undefined
    const files = authority?.issue('node')
    const tlsFlags = files ? ['--tls-cert', files.cert, '--tls-key', files.key] : []
    const cgroup = cgroupFolder === undefined ? undefined : new RealCgroup(mib)
    const env = {
      ...(cgroup ? { NODE_OPTIONS: heapOptions(mib, nodeOptions) } : containerEnv(mib, nodeOptions)),
      ...limitsEnv(limits),
      CARILLON_JWT_SECRET: secret,
      CARILLON_API_KEY: apiKey,
    }
    const spawn = () => startProcess(t, ['--auth', 'jwt', ...tlsFlags, ...flags], env)
    const started = await (cgroup?.spawnInside(spawn) ?? spawn())
    await until('the node is ready', () => started.joined(1))

    const node = new ContainerNode(started, authority && createSecureContext({ ca: authority.pem }), cgroup)
    t.teardown(() => {
      node.#agent.destroy()
      for (const socket of node.#sockets) socket.destroy()
    })
    return node
  }

  status(): Promise<NodeStatus> {
    return until('the node reports its status', () => this.process.status())
  }

  get peakMib(): number {
    return peakMibOf(this.process)
  }

  /** The container's memory now, with its socket buffers, in MiB. */
  get usedMib(): number {
    if (this.cgroup) return this.cgroup.usedMib
    const residentKib = /VmRSS:\s*(\d+)/.exec(readFileSync(`/proc/${this.process.pid}/status`, 'utf8'))?.[1]
    return Number(residentKib) / 1024 + this.socketMib
  }

  /** The data in the kernel's buffers of the node's client sockets, including closed ones, in MiB. */
  get socketMib(): number {
    const port = `:${this.process.port.toString(16).toUpperCase().padStart(4, '0')}`
    const rows = readFileSync('/proc/net/tcp', 'latin1').trim().split('\n').slice(1)
    const own = rows.map((row) => row.trim().split(/\s+/)).filter(([, local]) => local?.endsWith(port))
    const queues = own.flatMap((fields) => fields[4]?.split(':') ?? [])
    return queues.reduce((sum, hex) => sum + Number.parseInt(hex, 16), 0) / 2 ** 20
  }

  /** Sends a request with a token of this user, or with the API key if `user` is `apiKey`. */
  post(user: string, action: 'publish' | 'poll', body: object): Promise<Reply> {
    const credential = user === apiKey ? apiKey : tokenOf(user)
    const headers = { 'Content-Type': 'application/json', Authorization: `Bearer ${credential}` }
    const options = { host, port: this.process.port, agent: this.#agent, method: 'POST', path: `/main/bus/${action}` }
    return new Promise((resolve, reject) => {
      const request = (this.secureContext ? https : http).request({ ...options, headers }, async (response) => {
        resolve({ status: response.statusCode ?? 0, text: (await response.toArray()).join('') })
      })
      request.on('error', reject).end(JSON.stringify(body))
    })
  }

  /** Opens a TCP connection that sends nothing. Each comes from another address, so that none is throttled. */
  openSilent(): Promise<Socket> {
    this.#opened++
    const localAddress = `127.2.${Math.floor(this.#opened / 250) % 250}.${1 + (this.#opened % 250)}`
    return settled(this.#track(connect({ host, port: this.process.port, localAddress })), 'connect')
  }

  /** Opens a connection, with TLS if the node has it, and sends this text. */
  async send(text: string): Promise<Socket> {
    const { secureContext } = this
    let socket = await this.openSilent()
    if (secureContext && !socket.destroyed)
      socket = await settled(this.#track(connectTls({ socket, host, secureContext })), 'secureConnect')
    socket.setEncoding('latin1').write(text)
    return socket
  }

  /** Opens a keep-alive connection without a token, which is idle after one response. */
  async openIdle(): Promise<Socket> {
    const socket = await this.send(`GET /livez HTTP/1.1\r\nHost: ${host}\r\n\r\n`)
    return socket.destroyed ? socket : await settled(socket, 'data')
  }

  /** Opens a connection whose request stops after this many bytes of its head. */
  openStalledHead(bytes = 15_000): Promise<Socket> {
    return this.send('GET /livez HTTP/1.1\r\nCookie: '.padEnd(bytes, 'x'))
  }

  /** Opens a connection without a token, which requests a file many times, and reads nothing. */
  async openUnread(requests: number, { closes = false } = {}): Promise<Socket> {
    const request = `GET /openapi.yaml HTTP/1.1\r\nHost: ${host}\r\n`
    const last = `${request}${closes ? 'Connection: close\r\n' : ''}\r\n`
    return (await this.send(`${request}\r\n`.repeat(requests - 1) + last)).pause()
  }

  /** Opens a user's SSE connection, which requests the whole history of a channel, and reads nothing. */
  async openUnreadHistory(user: string, channel: string): Promise<Socket> {
    const target = `/main/bus/events?channel=${channel}&from=earliest`
    const head = `GET ${target} HTTP/1.1\r\nHost: ${host}\r\nAuthorization: Bearer ${tokenOf(user)}\r\n\r\n`
    return (await this.send(head)).pause()
  }

  /** Begins a TLS handshake, and does not react to the node's reply. */
  async openStalledHandshake(): Promise<Socket> {
    const socket = await this.openSilent()
    const oneWay = new Duplex({ read() {}, write: (bytes, _encoding, done) => void socket.write(bytes, done) })
    const client = connectTls({ socket: oneWay, secureContext: this.secureContext }).on('error', () => {})
    if (!socket.destroyed) await settled(socket, 'data')
    client.destroy()
    return socket
  }

  /** Subscribes over a new WebSocket. Resolves with the socket, or with undefined if the node refuses. */
  async subscribe(
    user: string,
    channels: readonly string[],
    { from = 'now', subscription = 0 } = {},
  ): Promise<Socket | undefined> {
    const head = [
      'GET /main/bus/socket HTTP/1.1',
      `Host: ${host}`,
      'Connection: Upgrade',
      'Upgrade: websocket',
      'Sec-WebSocket-Version: 13',
      `Sec-WebSocket-Key: ${'A'.repeat(22)}==`,
      `Authorization: Bearer ${tokenOf(user)}`,
    ]
    const socket = await this.send(`${head.join('\r\n')}\r\n\r\n`)
    if (socket.destroyed) return undefined
    return await new Promise((resolve) => {
      const request = JSON.stringify({ type: 'subscribe', subscription, channels, from })
      socket.once('close', () => resolve(undefined))
      socket.on('data', (text: string) => {
        if (text.includes('"error"')) socket.destroy()
        else if (text.startsWith('HTTP/1.1 101')) socket.write(frame(1, request))
        else if (text.includes('"subscribed"')) resolve(socket)
        // The payload of a ping is empty, or a number.
        for (const [, payload = ''] of text.matchAll(/\x89.(\d*)/gs)) socket.write(frame(10, payload))
      })
    })
  }

  #track(socket: Socket): Socket {
    this.#sockets.add(socket)
    socket.once('close', () => this.#sockets.delete(socket))
    return socket.on('error', () => {}).resume()
  }
}

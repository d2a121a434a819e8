// Starts three nodes of Carillon or of Centrifugo, and connects to them with each product's own client library. Both
// check tokens. Both retain private messages for recovery, and neither retains the messages of rooms. Of a
// device's positions, both keep the newest for the maps that open later.

import { randomBytes, randomUUID } from 'node:crypto'
import { existsSync, writeFileSync } from 'node:fs'
import { Agent, request } from 'node:http'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'
import { Centrifuge } from 'centrifuge'
import { Centrifuge as ProtobufCentrifuge } from 'centrifuge/build/protobuf'
import { createSigner } from 'fast-jwt'
import { WebSocket } from 'ws'
import { connect } from '../../src/sdk/client/index.js'
import type { Options } from '../../src/server/config/options.js'
import { freePort } from '../../src/server/runtime/listening.js'
import { host, startCluster } from '../../src/tools/cli/local-nodes.js'
import { createToken } from '../subscriber.js'
import { findThreePorts, spawnAll, waitForResponse } from './processes.js'

export interface TimedMessage {
  /** When the message was due to be sent, on the clock of `performance.now`. */
  readonly dueMs: number
  readonly text: string
}

export interface User {
  /** Publishes to the user's room, or the position of a device. */
  send(message: TimedMessage): void
  close(): unknown
}

/** A client that follows all devices of one region. */
export interface RegionMap {
  /** Connects a device of the region over a WebSocket, on which it also subscribes to a private channel. */
  addDevice(node: number, id: number): Promise<User>
  close(): unknown
}

export interface Cluster {
  /** All server processes, including a broker. */
  readonly pids: readonly number[]
  /** Connects a new user over a WebSocket, and subscribes to a channel that begins with `user:` or `room:`. */
  join(node: number, channel: string, receive: (message: TimedMessage) => void): Promise<User>
  openMap(node: number, region: number, receive: (message: TimedMessage) => void): Promise<RegionMap>
  /** Publishes as a backend does: in batches, and so that a retry would be stored only once. */
  publish(node: number, channel: string, message: TimedMessage): Promise<unknown>
  stop(): Promise<unknown>
}

const secret = randomBytes(32).toString('hex')
const apiKey = randomBytes(32).toString('hex')

/** A message that a server refuses is not delivered, which the measurements notice. */
const ignore = (): void => {}

const positionBytes = 13
const positionSeconds = 30

const encodePosition = ({ dueMs }: TimedMessage): Uint8Array => {
  const bytes = Buffer.alloc(positionBytes)
  bytes.writeDoubleBE(dueMs)
  return bytes
}

const decodePosition = ({ buffer, byteOffset }: Uint8Array): TimedMessage => ({
  dueMs: new DataView(buffer, byteOffset).getFloat64(0),
  text: '',
})

export const startCarillon = async (_folder: string, options: Partial<Options> = {}): Promise<Cluster> => {
  Object.assign(process.env, { CARILLON_JWT_SECRET: secret, CARILLON_TOKEN: apiKey })
  const cluster = await startCluster({ nodes: 3 }, { auth: 'jwt', quorum: 2, ...options })
  const connectTo = (node: number, token: string) =>
    connect({ servers: [cluster.urls[node] ?? ''], token, discover: false })
  const backends = cluster.urls.map((_, node) => connectTo(node, apiKey))
  return {
    pids: cluster.pids,
    async join(node, channel, receive) {
      const bus = connectTo(node, createToken({ subscribe: [channel], publish: [channel], sender: true }, secret))
      await bus.subscribe<TimedMessage>(channel, ({ message }) => message && receive(message)).ready
      const send = (message: TimedMessage) => void bus.publish(channel, message, { ephemeral: true, onError: ignore })
      return { send, close: () => bus.close() }
    },
    async openMap(mapNode, region, receive) {
      const patterns = [`pos:${region}:*`]
      const map = connectTo(mapNode, createToken({ subscribe: patterns, patterns: true }, secret))
      await map.subscribe<Uint8Array>({ patterns }, ({ message }) => message && receive(decodePosition(message))).ready
      const options = { ephemeral: true, ttlMs: positionSeconds * 1000, onError: ignore }
      const addDevice = async (node: number, id: number): Promise<User> => {
        const channel = `pos:${region}:${id}`
        const bus = connectTo(node, createToken({ subscribe: [`user:${id}`], publish: [channel] }, secret))
        await bus.subscribe(`user:${id}`, ignore).ready
        return {
          send: (message) => void bus.publish(channel, encodePosition(message), options),
          close: () => bus.close(),
        }
      }
      return { addDevice, close: () => map.close() }
    },
    publish: async (node, channel, message) => backends[node]?.publish(channel, message),
    async stop() {
      await Promise.all(backends.map((bus) => bus.close()))
      await cluster.stop()
    },
  }
}

/** Returns the path of a pinned release that the suite `releases` also uses. */
const findInstalled = (path: string): string => {
  const program = fileURLToPath(new URL(`../../../test/releases/centrifugo/installed/${path}`, import.meta.url))
  if (!existsSync(program)) throw new Error(`${program} is missing: run test/releases/centrifugo/install.sh`)
  return program
}

const createConfig = (port: number, redisPort: number): object => ({
  http_server: { address: host, port },
  engine: { type: 'redis', redis: { address: `${host}:${redisPort}` } },
  http_api: { key: apiKey },
  client: { token: { hmac_secret_key: secret }, channel_limit: 100_000 },
  channel: {
    namespaces: [
      // The same as Carillon's default retention.
      { name: 'user', history_size: 1000, history_ttl: '300s', force_recovery: true },
      { name: 'room', allow_publish_for_subscriber: true },
      { name: 'pos', history_size: 1, history_ttl: `${positionSeconds}s`, allow_publish_for_client: true },
    ],
  },
  health: { enabled: true },
  usage_stats: { disabled: true },
})

/** Starts three nodes of Centrifugo with one Redis, which has no replica. */
export const startCentrifugo = async (folder: string, config: object = {}): Promise<Cluster> => {
  const redisPort = await freePort(0)
  const redisArgs = ['--bind', host, '--port', `${redisPort}`, '--save', '', '--dir', folder]
  const hasRedis = () => waitForResponse(redisPort, 'PING\r\n', /PONG/)
  const redis = await spawnAll(findInstalled('conda/bin/redis-server'), [redisArgs], redisPort, hasRedis)

  const ports = await findThreePorts()
  const args = ports.map((port) => {
    const file = join(folder, `${port}.json`)
    writeFileSync(file, JSON.stringify({ ...createConfig(port, redisPort), ...config }))
    return ['--config', file]
  })
  const nodes = await spawnAll(findInstalled('centrifugo/centrifugo'), args, ports[0], async () => {
    for (const port of ports) await waitForResponse(port, 'GET /health HTTP/1.0\r\n\r\n', /^HTTP\S+ 200/)
  })

  const sign = createSigner({ key: secret, expiresIn: '1h' })
  const backends = ports.map((port) => new CentrifugoPublisher(port))
  const connectUser = (node: number, encoding: 'json' | 'protobuf' = 'json') => {
    const Client = (encoding === 'json' ? Centrifuge : ProtobufCentrifuge) as typeof Centrifuge
    const sub = randomUUID()
    const url = `ws://${host}:${ports[node]}/connection/websocket`
    const client = new Client(url, { websocket: WebSocket, token: sign({ sub }) })
    client.connect()
    const subscribe = <Data>(channel: string, receive: (data: Data) => void): Promise<void> => {
      const subscription = client.newSubscription(channel, { token: sign({ sub, channel }) })
      subscription.on('publication', ({ data }) => receive(data))
      subscription.subscribe()
      return subscription.ready()
    }
    const publish = (channel: string, data: unknown): void => void client.publish(channel, data).catch(ignore)
    return { subscribe, publish, close: () => client.disconnect() }
  }
  return {
    pids: [...redis.pids, ...nodes.pids],
    async join(node, channel, receive) {
      const { subscribe, publish, close } = connectUser(node)
      await subscribe(channel, receive)
      return { send: (message) => publish(channel, message), close }
    },
    openMap(mapNode, region, receive) {
      const map = connectUser(mapNode, 'protobuf')
      const addDevice = async (node: number, id: number): Promise<User> => {
        const channel = `pos:${region}:${id}`
        const { subscribe, publish, close } = connectUser(node, 'protobuf')
        await subscribe(`user:${id}`, ignore)
        // Centrifugo has no patterns, so the map subscribes to each device.
        await map.subscribe(channel, (bytes: Uint8Array) => receive(decodePosition(bytes)))
        return { send: (message) => publish(channel, encodePosition(message)), close }
      }
      return Promise.resolve({ addDevice, close: map.close })
    },
    publish: async (node, channel, message) => backends[node]?.publish(channel, message),
    async stop() {
      await nodes.stop()
      await redis.stop()
    },
  }
}

/**
 * Centrifugo has no publisher for Node.js. This class batches as Carillon's client does: it sends one request at a
 * time, with all messages that have been queued meanwhile. Centrifugo runs the commands of a batch in parallel, which
 * is its fastest mode.
 */
class CentrifugoPublisher {
  readonly #agent = new Agent({ keepAlive: true })
  #queued: object[] = []
  /** The request that carries the queued commands, or else the last request. */
  #batch: Promise<void> = Promise.resolve()

  constructor(private readonly port: number) {}

  publish(channel: string, data: TimedMessage): Promise<void> {
    if (this.#queued.length === 0) this.#batch = this.#batch.then(() => this.#send())
    this.#queued.push({ publish: { channel, data, idempotency_key: randomUUID() } })
    return this.#batch
  }

  async #send(): Promise<void> {
    const body = JSON.stringify({ commands: this.#queued.splice(0), parallel: true })
    const headers = { 'X-API-Key': apiKey }
    const options = { host, port: this.port, path: '/api/batch', method: 'POST', agent: this.#agent, headers }
    const reply = await new Promise((resolve, reject) => {
      request(options, (response) => resolve(json(response)))
        .on('error', reject)
        .end(body)
    })
    const refusal = (reply as { replies: { error?: object }[] }).replies.find(({ error }) => error)
    if (refusal) throw new Error(`Centrifugo has refused a message: ${JSON.stringify(refusal)}`)
  }
}

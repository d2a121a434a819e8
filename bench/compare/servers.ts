// Measures the CPU time per message of Carillon and of other servers. Requires Linux and the Debian packages
// libnginx-mod-nchan, nats-server and redis-server. The clients are plain sockets, so that all servers get equal load.
// centrifugo.ts has the comparison with Centrifugo, which uses the client libraries.

import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { fileURLToPath } from 'node:url'
import { Argument, Command } from 'commander'
import { freePort } from '../../src/server/runtime/listening.js'
import type { ByteString } from '../../src/shared/byte-string.js'
import { missing } from '../../src/shared/missing.js'
import { numberParser, secondsParser } from '../../src/tools/cli/flags.js'
import { host, startCluster } from '../../src/tools/cli/local-nodes.js'
import { formatTable } from '../../src/tools/cli/terminal.js'
import { median } from '../histogram.js'
import type { Settings } from '../plan.js'
import { describeMachine } from '../report.js'
import { readMachine } from '../result.js'
import { createToken } from '../subscriber.js'
import { compareWithCentrifugo, scenarios } from './centrifugo.js'
import { compareOutboxes } from './outbox.js'
import {
  type Figures,
  findThreePorts,
  type RunningServer,
  readCpuMs,
  type Seconds,
  spawnAll,
  waitForResponse,
} from './processes.js'

type ComparedTransport = 'poll' | 'sse' | 'ws'

interface ComparedServer {
  readonly name: string
  start(folder: string): Promise<RunningServer>
  /** What each publisher sends after it has connected, if the server's protocol needs a handshake. */
  readonly greeting?: string
  publish(channel: string, message: string): string
  /** Matches a complete acknowledgement of a publish. If the server refuses a publish, the run ends with an error. */
  readonly acknowledgement: RegExp
  /** Returns the request that a subscriber sends. A long poll resumes after `last`, the previous response. */
  subscribe?(channel: string, transport: ComparedTransport, last: string, token: string): string
}

interface ComparedLoad extends Pick<Settings, 'publishers' | 'channels' | 'subscribers' | 'size'> {
  readonly name: string
  readonly transport: ComparedTransport
  /**
   * True to measure the cost of connecting: each subscriber disconnects after one message, and a new user connects in
   * its place.
   */
  readonly reconnects?: true
}

/** The text at the end of every message. Subscribers search for this text to count complete messages. */
const ending = '"last":true'

const get = (path: string, headers = ''): string => `GET ${path} HTTP/1.1\r\nHost: ${host}\r\n${headers}\r\n`

const post = (path: string, body: string, headers = ''): string =>
  `POST ${path} HTTP/1.1\r\nHost: ${host}\r\n${headers}Content-Type: application/json\r\nContent-Length: ${body.length}\r\n\r\n${body}`

const pushHeaders = {
  sse: 'Accept: text/event-stream\r\n',
  ws: `Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: ${'A'.repeat(22)}==\r\n`,
}

const secret = randomBytes(32).toString('hex')
const apiKey = randomBytes(32).toString('hex')
const bearer = (token: string, auth: string): string => (auth === 'jwt' ? `Authorization: Bearer ${token}\r\n` : '')

/** Describes Carillon as a server to compare: a local cluster with these numbers of nodes and of workers per node. */
const carillon = (name: string, nodes: number, workers = 0, auth = 'none'): ComparedServer => ({
  name,
  async start() {
    const credentials = { CARILLON_JWT_SECRET: secret, CARILLON_TOKEN: apiKey }
    for (const [name, value] of Object.entries(credentials)) process.env[name] = auth === 'jwt' ? value : ''
    const cluster = await startCluster({ nodes }, { workers, auth })
    return { port: Number(new URL(cluster.urls[0] ?? '').port), pids: cluster.pids, stop: () => cluster.stop() }
  },
  publish: (channel, message) =>
    post('/main/bus/publish', `{"channel":"${channel}","message":${message}}`, bearer(apiKey, auth)),
  acknowledgement: /^HTTP\/1\.1 200.*\}$/s,
  subscribe(channel, transport, last, token) {
    const id = /"message_id":"([^"]+)"/.exec(last)?.[1]
    const user = bearer(token, auth)
    const query = `?channel=${channel}&from=${id ?? 'last'}`
    if (transport === 'sse') return get(`/main/bus/events${query}`, user + pushHeaders.sse)
    if (transport === 'ws')
      return get(`/main/bus/socket${query}`, `${user}${pushHeaders.ws}Sec-WebSocket-Protocol: carillon.v1\r\n`)
    return post('/main/bus', `{"channels":["${channel}"],"last_message":${JSON.stringify(id ?? null)}}`, user)
  },
})

const withTokens = carillon('Carillon with tokens', 1, 0, 'jwt')

const ws: ComparedServer = {
  ...withTokens,
  name: 'ws with tokens',
  async start() {
    const port = await freePort(0)
    const args = [fileURLToPath(new URL('ws-server.js', import.meta.url)), `${port}`, secret, apiKey]
    return spawnAll(process.execPath, [args], port, () => waitForResponse(port, get('/'), /^HTTP/))
  },
}

const nchan: ComparedServer = {
  name: 'nchan',
  async start(folder) {
    const port = await freePort(0)
    const config = `load_module /usr/lib/nginx/modules/ngx_nchan_module.so;
      daemon off; pid nginx.pid; events { worker_connections 4096; }
      http {
        access_log off; keepalive_requests 1000000000; client_body_buffer_size 64k; nchan_shared_memory_size 2048M;
        server {
          listen ${host}:${port} backlog=4096; nchan_channel_id $arg_channel; nchan_message_buffer_length 1000;
          location = /publish { nchan_publisher; }
          location = /subscribe { nchan_subscriber; }
        }
      }`
    writeFileSync(join(folder, 'nginx.conf'), config)
    const args = ['-p', folder, '-c', 'nginx.conf', '-e', 'stderr']
    return spawnAll('nginx', [args], port, () => waitForResponse(port, get('/'), /^HTTP/))
  },
  publish: (channel, message) => post(`/publish?channel=${channel}`, message),
  acknowledgement: /^HTTP\/1\.1 20.*last message id: \S+$/s,
  subscribe(channel, transport, last) {
    const [, time, tag] = /Last-Modified: (.*?)\r\n.*Etag: (.*?)\r\n/is.exec(last) ?? []
    const position = tag ? `If-Modified-Since: ${time}\r\nIf-None-Match: ${tag}\r\n` : ''
    return get(`/subscribe?channel=${channel}`, transport === 'poll' ? position : pushHeaders[transport])
  },
}

const natsGreeting = 'CONNECT {"verbose":false}\r\nSUB ack 1\r\n'
const natsRequest = (subject: string, body: string): string => `PUB ${subject} ack ${body.length}\r\n${body}\r\n`

/**
 * A JetStream stream with three in-memory replicas. A message is acknowledged once two replicas have stored it.
 */
const nats: ComparedServer = {
  name: 'NATS JetStream',
  async start(folder) {
    const ports = await findThreePorts()
    const peerPorts = await findThreePorts()
    const routes = peerPorts.map((port) => `nats://${host}:${port}`)
    const args = ports.map((port, i) => {
      const cluster = `--cluster_name bench --cluster ${routes[i]} --routes ${routes}`
      return `-a ${host} -p ${port} -n s${i} ${cluster} -js -sd`.split(' ').concat(join(folder, `${i}`))
    })
    const stream = { name: 'b', subjects: ['b.*'], storage: 'memory', num_replicas: 3, max_msgs_per_subject: 1000 }
    const create = natsGreeting + natsRequest('$JS.API.STREAM.CREATE.b', JSON.stringify(stream))
    return spawnAll('nats-server', args, ports[0], () => waitForResponse(ports[0], create, /"created"/))
  },
  greeting: natsGreeting,
  publish: (channel, message) => natsRequest(`b.${channel}`, message),
  acknowledgement: /"seq": ?[1-9]\d*\}\r\n/,
}

const redisCommand = (...words: readonly string[]): string =>
  `*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join('')}`

/** A Redis stream on a primary with two replicas. `WAIT` returns once both replicas have stored the message. */
const redis: ComparedServer = {
  name: 'Redis, WAIT 2',
  async start(folder) {
    const ports = await findThreePorts()
    const args = ports.map((port, i) => {
      const own = ['--bind', host, '--port', `${port}`, '--save', '', '--dir', folder, '--dbfilename', `${port}.rdb`]
      return i === 0 ? own : [...own, '--replicaof', host, `${ports[0]}`]
    })
    const hasReplicas = () => waitForResponse(ports[0], 'INFO replication\r\n', /state=online.*state=online/s)
    return spawnAll('redis-server', args, ports[0], hasReplicas)
  },
  publish: (channel, message) =>
    redisCommand('XADD', channel, 'MAXLEN', '~', '1000', '*', 'm', message) + redisCommand('WAIT', '2', '0'),
  acknowledgement: /^\$.*\r\n:2\r\n$/s,
}

/**
 * Generates closed-loop load: a publisher sends its next message once the previous message has been acknowledged and
 * has reached all subscribers.
 */
const generate = (server: ComparedServer, port: number, load: ComparedLoad) => {
  const { publishers, channels, subscribers, transport, size } = load
  const envelopeBytes = `{"text":"",${ending}}`.length
  const message = `{"text":"${'x'.repeat(size - envelopeBytes)}",${ending}}`
  const sockets = new Set<Socket>()
  const counts = { published: 0, delivered: 0 }

  const open = (
    first: string,
    isComplete: (text: ByteString) => boolean,
    onResponse: (text: ByteString) => string,
  ): Socket => {
    const socket = connect({ port, host, noDelay: true }).setEncoding('latin1')
    let received: ByteString = ''
    socket.on('data', (text: ByteString) => {
      received += text
      if (!isComplete(received)) return
      const next = onResponse(received)
      received = ''
      if (next !== '') socket.write(next)
    })
    socket.write(first)
    socket.on('close', () => sockets.delete(socket))
    sockets.add(socket)
    return socket
  }

  /**
   * One callback per publisher, to be called for each acknowledgement or delivery of that publisher's current message.
   * Once all of these have arrived, the callback publishes the next message.
   */
  const responded = Array.from({ length: publishers }, (_, id) => {
    let channel = id
    let missing = 1
    const next = (): string => {
      missing--
      if (missing > 0) return ''
      channel = channel + publishers < channels ? channel + publishers : id
      missing = 1 + subscribers / channels
      counts.published++
      return server.publish(`c${channel}`, message)
    }
    const socket = open((server.greeting ?? '') + next(), (text) => server.acknowledgement.test(text), next)
    return (): void => {
      const request = next()
      if (request !== '') socket.write(request)
    }
  })

  let isRunning = true
  const subscribe = (channel: number, before = ''): void => {
    let last = before
    const token = createToken({ subscribe: [`c${channel}`] }, secret)
    const request = (): string => server.subscribe?.(`c${channel}`, transport, last, token) ?? ''
    const isComplete = (text: string): boolean => text.includes(ending) && (transport !== 'poll' || text.endsWith('}'))
    const socket = open(request(), isComplete, (text) => {
      last = text
      counts.delivered++
      if (load.reconnects) {
        socket.resetAndDestroy()
        subscribe(channel)
      } else responded[channel % publishers]?.()
      return transport === 'poll' ? request() : ''
    })
    // Subscribe again if the server closes the connection. A Carillon worker does that when it has too many clients.
    socket.on('end', () => {
      if (isRunning) subscribe(channel, last)
    })
  }
  for (let i = 0; i < subscribers; i++) subscribe(i % channels)

  const end = (): void => {
    isRunning = false
    for (const socket of sockets) socket.destroy()
  }
  return { count: () => (subscribers > 0 ? counts.delivered : counts.published), end }
}

/**
 * Returns the CPU time of all server processes in microseconds per delivery, or per publish if there are no
 * subscribers. If there are no publishers, returns the CPU time that the server needed to start.
 */
const measure = async (server: ComparedServer, load: ComparedLoad, { warmup, duration }: Seconds): Promise<number> => {
  const folder = mkdtempSync(join(tmpdir(), 'compare-'))
  const { port, pids, stop } = await server.start(folder)
  const { count, end } = generate(server, port, load)
  try {
    const cpuMs = (): number => readCpuMs(pids)
    if (load.publishers === 0) return cpuMs() * 1000
    await sleep(warmup * 1000)
    const before = { cpuMs: cpuMs(), count: count() }
    await sleep(duration * 1000)
    if (count() === before.count) throw new Error(`${server.name} delivered no messages: ${load.name}`)
    return ((cpuMs() - before.cpuMs) * 1000) / (count() - before.count)
  } finally {
    end()
    await stop()
    rmSync(folder, { recursive: true, force: true })
  }
}

const fanOut = { publishers: 1, channels: 1, subscribers: 1000, transport: 'poll', size: 200 } as const
const publish = { ...fanOut, name: 'publish, 200 bytes, 32 connections', publishers: 32, channels: 100, subscribers: 0 }
const events = { ...fanOut, name: 'SSE, 1,000 clients', transport: 'sse' } as const
const toOne = {
  ...fanOut,
  name: '1,000 channels with one client each, with the publish',
  publishers: 32,
  channels: 1000,
}
const sockets = { ...fanOut, name: 'WebSocket, 1,000 clients', transport: 'ws' } as const
const toAll = { ...fanOut, name: 'long polls, 1,000 clients on one channel, 200 bytes' }

const comparisons = {
  nchan: {
    servers: [nchan, carillon('Carillon', 1)],
    loads: [
      toAll,
      { ...fanOut, name: 'the same with 16 KiB', size: 16_384 },
      toOne,
      publish,
      { ...publish, name: 'publish, 16 KiB, 64 connections', publishers: 64, size: 16_384 },
      events,
      sockets,
    ],
  },
  tokens: { servers: [carillon('Carillon', 1), withTokens], loads: [toAll, toOne] },
  ws: {
    servers: [ws, withTokens],
    loads: [
      { ...sockets, name: 'a user connects and gets the last message', subscribers: 32, reconnects: true } as const,
      { ...toOne, transport: 'ws' as const },
      sockets,
      { ...sockets, name: 'server startup', publishers: 0, subscribers: 0 },
    ],
  },
  replicas: { servers: [nats, carillon('Carillon', 3), redis], loads: [publish] },
  workers: {
    servers: [carillon('one process', 1), carillon('four workers', 1, 4)],
    loads: [{ ...events, name: 'SSE, 4,000 clients', subscribers: 4000 }],
  },
}

/** Measures every load of the named comparison on each of its servers. */
const measureLoads = async (name: keyof typeof comparisons, seconds: Seconds): Promise<Figures> => {
  const { servers, loads } = comparisons[name]
  const rows = new Map<string, number[]>()
  for (const load of loads) {
    const row: number[] = []
    for (const server of servers) row.push(await measure(server, load, seconds))
    rows.set(load.name, row)
  }
  return { head: ['CPU µs per message', ...servers.map((server) => server.name)], rows }
}

type Name = keyof typeof comparisons | keyof typeof scenarios | 'outbox'

const measureOnce = (name: Name, seconds: Seconds): Promise<Figures> => {
  if (name === 'outbox') return compareOutboxes(seconds)
  return name === 'centrifugo' || name === 'fleet' ? compareWithCentrifugo(name, seconds) : measureLoads(name, seconds)
}

/** Runs the named comparison `repeat` times, and prints a table with the median of each figure. */
const compare = async (name: Name, options: Seconds & { repeat: number }) => {
  const runs: Figures[] = []
  for (let i = 0; i < options.repeat; i++) runs.push(await measureOnce(name, options))

  const { head, rows } = runs[0] ?? missing()
  const formatMedian = (label: string, column: number): string =>
    median(runs.map((run) => run.rows.get(label)?.[column] ?? Number.NaN)).toFixed(1)
  const lines = Array.from(rows, ([label, row]) => [label, ...row.map((_, column) => formatMedian(label, column))])
  console.log([describeMachine(readMachine()), '', ...formatTable(head, lines)].join('\n'))
}

await new Command('compare')
  .addArgument(new Argument('<comparison>').choices([...Object.keys({ ...comparisons, ...scenarios }), 'outbox']))
  .option('--duration <seconds>', 'length of each run', secondsParser(0.5, 3600), 10)
  .option('--warmup <seconds>', 'unmeasured load before each run', secondsParser(0, 3600), 10)
  .option('--repeat <count>', 'number of runs, whose medians are printed', numberParser(1, 100, true), 1)
  .action(compare)
  .parseAsync()

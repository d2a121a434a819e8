// Attacks on a node without authentication: floods, slow clients, bad input and costly requests.
import { connect, type Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { frames, greetings, http, peerHttp } from '../integration/server/node/bad-input.js'
import { get, post, refusalOf, statusOf, talk, upgrade } from '../integration/server/node/raw-requests.js'
import { frame } from '../support/raw-socket.js'

export interface Target {
  readonly port: number
  readonly peerPort: number
}

/** Counters of the attackers. */
export type Counts = Map<string, number>

/** An attack that runs until it is stopped. */
export interface Assault {
  stop(): void
}

const count = (counts: Counts, name: string, more = 1): void => {
  counts.set(name, (counts.get(name) ?? 0) + more)
}

/** Sockets from one address. Each is replaced when it closes, until the attack ends. */
export class Crowd implements Assault {
  readonly #sockets = new Set<Socket>()
  #isOver = false

  constructor(
    readonly port: number,
    readonly address: string,
    size: number,
    readonly begin: (socket: Socket) => void,
  ) {
    for (let i = 0; i < size; i++) this.#open()
  }

  get size(): number {
    return this.#sockets.size
  }

  stop(): void {
    this.#isOver = true
    for (const socket of this.#sockets) socket.destroy()
  }

  #open(): void {
    const socket = connect({ port: this.port, host: '127.0.0.1', localAddress: this.address })
    this.#sockets.add(socket)
    socket.on('error', () => {})
    socket.on('connect', () => this.begin(socket))
    socket.on('close', () => {
      this.#sockets.delete(socket)
      if (!this.#isOver) setTimeout(() => !this.#isOver && this.#open(), 50)
    })
  }
}

/** Writes the same bytes as fast as the node reads them, and lets the other attackers run between writes. */
const pour = (socket: Socket, bytes: Buffer): void => {
  const write = (): void => {
    if (socket.writable) socket.write(bytes, () => setImmediate(write))
  }
  write()
}

const countStatuses = (socket: Socket, counts: Counts): void => {
  socket.setEncoding('latin1').on('data', (text: string) => {
    for (const [, status] of text.matchAll(/HTTP\/1\.1 (\d{3}) /g)) count(counts, `flood ${status}`)
  })
}

/** The same request on a connection that stays open. */
const kept = (request: Buffer): string => request.toString('latin1').replace('Connection: close\r\n', '')

const small = `{"channel":"flood","message":{"text":"${'x'.repeat(150)}"}}`
const request = Buffer.from(
  `POST /main/bus/publish HTTP/1.1\r\nHost: h\r\nContent-Type: application/json\r\nContent-Length: ${small.length}\r\n\r\n${small}`,
)

const oddRequest = Buffer.from(request.toString('latin1').replace('Host: h', 'Host: h\r\nX-Odd: 1'))

/** Pipelines publishes without a pause, from several addresses and in two notations. */
const flood = ({ port }: Target, counts: Counts): readonly Assault[] =>
  [2, 3, 4, 5].map(
    (number) =>
      new Crowd(port, `127.0.0.${number}`, 4, (socket) => {
        countStatuses(socket, counts)
        pour(socket, Buffer.concat(new Array<Buffer>(50).fill(number === 5 ? oddRequest : request)))
      }),
  )

export const socketUpgrade = (query: string): string =>
  upgrade(['Sec-WebSocket-Version: 13', 'Sec-WebSocket-Protocol: carillon.v1'], `GET /main/bus/socket${query} HTTP/1.1`)

const socketFlood = ({ port }: Target, counts: Counts): Assault =>
  new Crowd(port, '127.0.0.6', 4, (socket) => {
    socket.setEncoding('latin1').on('data', (text: string) => {
      count(counts, 'socket flood 429', text.split('too_many_requests').length - 1)
    })
    socket.write(socketUpgrade(''))
    const text = `{"type":"publish","id":1,"channel":"flood","message":{"text":"${'x'.repeat(150)}"}}`
    pour(socket, Buffer.concat(new Array<Buffer>(50).fill(frame(1, text))))
  })

/** Sends one byte of a head or body now and then. */
const slowloris = ({ port }: Target, counts: Counts): readonly Assault[] =>
  ['POST /main/bus/publish HTTP/1.1\r\nHost: h\r\nX: ', post('/main/bus/publish', '', 'Content-Length: 1000')].map(
    (start) =>
      new Crowd(port, '127.0.0.7', 100, (socket) => {
        socket.write(start)
        const timer = setInterval(() => socket.write('x'), 200)
        socket.setEncoding('latin1').on('data', (text: string) => count(counts, `slowloris ${text.split(' ')[1]}`))
        socket.on('close', () => clearInterval(timer))
      }),
  )

/**
 * Requests much data and never reads it. Each transport has its own address, because the unread polls of one address
 * would pause its push connections before their sockets are full.
 */
const slowSubscribers = ({ port }: Target): readonly Assault[] => {
  const wanted = post('/main/bus/poll', '{"channels":["large"],"cursor":"earliest","limit":100}')
  const begin = [
    kept(wanted).repeat(100),
    get('/main/bus/events?channel=large&from=earliest'),
    socketUpgrade('?channel=large&from=earliest'),
  ]
  return begin.map(
    (bytes, i) =>
      new Crowd(port, `127.0.3.${i + 1}`, 20, (socket) => {
        socket.write(bytes)
        socket.pause()
      }),
  )
}

/** Polls a thousand channels at a time. Each message on the shared one wakes all of these polls. */
const greedySubscribers = ({ port }: Target, counts: Counts): Assault =>
  new Crowd(port, '127.0.0.10', 5, (socket) => {
    let polls = 0
    const poll = (): void => {
      const channels = ['shared', ...Array.from({ length: 999 }, (_, i) => `${socket.localPort} ${polls} ${i}`)]
      polls++
      socket.write(kept(post('/main/bus/poll', JSON.stringify({ channels }))))
    }
    socket.setEncoding('latin1').on('data', (text: string) => {
      const responses = text.split('HTTP/1.1 ').length - 1
      count(counts, 'polls of many channels', responses)
      for (let i = 0; i < responses; i++) poll()
    })
    for (let i = 0; i < 5; i++) poll()
  })

/** Sends requests behind the one for an SSE connection, so they can get no response. */
const requestsBehindStreams = ({ port }: Target, counts: Counts): Assault =>
  new Crowd(port, '127.0.0.11', 4, (socket) => {
    socket.resume().once('data', () => count(counts, 'streams with requests behind them'))
    socket.write(get('/main/bus/events?channel=flood'))
    pour(socket, Buffer.from(get('/livez').repeat(100)))
  })

/** Keeps many polls waiting that end in the same moment. */
const commonDeadlines = ({ port }: Target, counts: Counts): Assault =>
  new Crowd(port, '127.0.0.12', 30, (socket) => {
    const timeout = (2000 - (Date.now() % 1000)) / 1000
    socket.write(kept(post('/main/bus/poll', JSON.stringify({ channels: ['silent'], timeout }))).repeat(30))
    socket.once('data', () => {
      count(counts, 'common deadlines')
      socket.end()
    })
  })

/** Publishes to new channels, beyond the quota of its tenant. */
const greedyTenant = ({ port }: Target): Assault =>
  new Crowd(port, '127.0.0.13', 1, (socket) => {
    const messages = Array.from({ length: 200 }, (_, i) => ({ channel: `${socket.localPort} ${i}`, message: {} }))
    socket.resume().write(post('/greedy/bus/publish', JSON.stringify({ messages })))
  })

/** Publishes this often what other attackers wait for. */
const feeder = ({ port }: Target, channel: string, text: string, everyMs: number): Assault => {
  const connection = connect({ port, host: '127.0.0.1', localAddress: '127.0.0.9' })
  connection.on('error', () => {}).resume()
  const bytes = kept(post('/main/bus/publish', JSON.stringify({ channel, message: { text } })))
  const timer = setInterval(() => connection.write(bytes), everyMs)
  return {
    stop: () => {
      clearInterval(timer)
      connection.destroy()
    },
  }
}

/**
 * Source addresses of abandoned polls. With thousands of sockets at one address, the system takes long to find a free
 * port for each. That would take most of the attack's time.
 */
const crowdAddresses = Array.from({ length: 20 }, (_, i) => `127.0.2.${i + 1}`)

/** This many polls wait at the same time. A second later their clients disconnect, half of them by a reset. */
export const abandon = async ({ port }: Target, total: number, counts: Counts): Promise<void> => {
  const last = post('/main/bus/poll', '{"channels":["nobody publishes here"]}')
  const sockets: Socket[] = []
  while (sockets.length < total) {
    for (let i = 0; i < 10; i++) {
      const localAddress = crowdAddresses[sockets.length % crowdAddresses.length]
      const socket = connect({ port, host: '127.0.0.1', localAddress })
      sockets.push(socket.on('error', () => {}))
      socket.write(i === 0 ? last : kept(last))
    }
    await sleep(5)
  }
  await sleep(1000)
  count(counts, 'polls abandoned', sockets.length)
  for (const [i, socket] of sockets.entries()) {
    if (i % 2 === 0) socket.resetAndDestroy()
    else socket.destroy()
    if (i % 100 === 0) await sleep(10)
  }
}

/** Sends every bad input to both ports, again and again. */
const badInput = ({ port, peerPort }: Target, counts: Counts): Assault => {
  let isOver = false
  const check = async (what: string, got: Promise<number | string>, expected: number): Promise<void> => {
    const status = await got
    if (isOver) return
    count(counts, 'bad inputs')
    // On a busy machine, the short time limits of the soak can end a request first.
    if (status === 408) count(counts, 'bad inputs timed out')
    // The attackers overload the node on purpose, so it may shed a request before it reads the bad part.
    else if (status === 503) count(counts, 'bad inputs shed')
    else if (status !== expected) count(counts, `wrong response: ${what}: ${status}, not ${expected}`)
  }
  const tasks = [
    ...http.map(
      ([name, bytes, status]) =>
        () =>
          check(name, statusOf(port, bytes), status),
    ),
    ...peerHttp.map(
      ([name, bytes, status]) =>
        () =>
          check(name, statusOf(peerPort, bytes), status),
    ),
    ...greetings.map(
      ([name, bytes, code]) =>
        () =>
          check(name, refusalOf({ address: `127.0.0.1:${peerPort}` }, bytes), code),
    ),
    ...frames.map(([, hex]) => async () => {
      const bytes = Buffer.from(hex.replaceAll(' ', ''), 'hex')
      await talk(port, Buffer.concat([Buffer.from(socketUpgrade('')), bytes]))
      count(counts, 'bad frames')
    }),
  ]
  const work = async (): Promise<void> => {
    for (let i = 0; !isOver; i++) await tasks[i % tasks.length]?.().catch(() => count(counts, 'bad inputs cut off'))
  }
  for (let i = 0; i < 4; i++) void work()
  return {
    stop: () => {
      isOver = true
    },
  }
}

/** Few requests that each take much time or memory. */
const costlyRequests = (target: Target, counts: Counts): readonly Assault[] => [
  greedySubscribers(target, counts),
  feeder(target, 'shared', '', 500),
  requestsBehindStreams(target, counts),
  commonDeadlines(target, counts),
  greedyTenant(target),
]

/** Runs all attacks together. */
export const assail = (target: Target, counts: Counts, isFloodOnly: boolean): Assault => {
  const assaults = [
    ...flood(target, counts),
    socketFlood(target, counts),
    ...slowloris(target, counts),
    ...slowSubscribers(target),
    feeder(target, 'large', 'x'.repeat(16_384), 10),
    ...(isFloodOnly ? [] : costlyRequests(target, counts)),
    badInput(target, counts),
  ]
  return {
    stop: () => {
      for (const assault of assaults) assault.stop()
    },
  }
}

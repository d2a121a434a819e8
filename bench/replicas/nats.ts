import { connect } from 'node:net'
import { natsVersion, startNats } from '../../test/interop/jetstream/nats.js'
import { host } from '../../test/support/free-port.js'
import { until } from '../../test/support/until.js'
import { check, type System } from './system.js'

const formMs = 30_000
const greeting = 'CONNECT {"verbose":false,"pedantic":false}\r\nSUB ack 1\r\n'
const request = (subject: string, body: string): string => `PUB ${subject} ack ${body.length}\r\n${body}\r\n`

const stream = {
  name: 'bench',
  subjects: ['bench.*'],
  storage: 'memory',
  num_replicas: 3,
  retention: 'limits',
  max_msgs_per_subject: 1000,
  discard: 'old',
}

/** Returns true if the stream exists. Until the servers have found each other, they refuse. */
const createStream = (port: number): Promise<boolean> =>
  new Promise((resolve) => {
    const socket = connect(port, host)
    let text = ''
    socket.on('connect', () => socket.write(greeting + request('$JS.API.STREAM.CREATE.bench', JSON.stringify(stream))))
    socket.on('error', () => {})
    socket.on('data', (chunk) => {
      text += chunk
      if (text.includes('MSG ') && text.endsWith('}\r\n')) socket.destroy()
    })
    socket.setTimeout(5000, () => socket.destroy())
    socket.on('close', () => resolve(text.includes('MSG ') && !text.includes('"error"')))
  })

/** A stream of JetStream with three replicas in memory. It is acknowledged when most of them hold a message. */
export const nats: System = {
  name: 'NATS JetStream',
  copies: 2,
  async start() {
    if (!natsVersion) throw new Error('nats-server is not installed')
    let stop = (): Promise<void> => Promise.resolve()
    const teardown = (end: () => Promise<void>): void => {
      stop = end
    }
    const servers = await startNats({ teardown }, 3)
    const port = servers[0]?.port ?? 0
    try {
      await until('the NATS servers form a cluster', () => createStream(port), formMs)
    } catch (error) {
      await stop()
      throw error
    }
    return { port, pids: servers.map(({ pid }) => pid), stop }
  },
  greeting,
  publish: (channel, message) => request(`bench.${channel}`, message),
  isAcknowledged(text) {
    check(text, /"error"|-ERR/)
    return text.includes('MSG ack') && text.endsWith('}\r\n')
  },
}

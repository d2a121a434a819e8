// Starts real Centrifugo nodes, with Redis or another broker.
import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { freePort, host } from '../../support/free-port.js'
import { KillOnExit } from '../../support/kill-on-exit.js'
import { ask, expectStatus } from '../../support/request.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import type { Teardown } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { type Cluster, nodeCount, type Position, signJwt, type TokenContent, tokenSecret } from './cluster.js'
import { requireInstalled } from './driver.js'

interface ApiReply {
  readonly result: Partial<Position>
  readonly error?: { readonly code: number }
}

export class CentrifugoCluster implements Cluster {
  readonly path = '/connection/websocket'
  readonly ports: number[] = []
  readonly #processes: ChildProcess[] = []

  static async startWithRedis(t: Teardown, retentionSeconds: number): Promise<CentrifugoCluster> {
    const port = await freePort()
    await startServer(t, port, 'conda/bin/redis-server', ['--bind', host, '--port', `${port}`, '--save', ''])
    return await CentrifugoCluster.start(t, {
      engine: { type: 'redis', redis: { address: `${host}:${port}`, connect_timeout: '60s', io_timeout: '60s' } },
      channel: { namespaces: createNamespaces(retentionSeconds) },
    })
  }

  /** `settings` are the sections of the config file that name the broker and the namespaces. */
  static async start(t: Teardown, settings: object): Promise<CentrifugoCluster> {
    const cluster = new CentrifugoCluster()
    for (let i = 0; i < nodeCount; i++) {
      const port = await freePort()
      const file = join(scratchFolder(), 'config.json')
      const config = {
        http_server: { address: host, port },
        http_api: { insecure: true },
        client: { token: { hmac_secret_key: tokenSecret } },
        usage_stats: { disabled: true },
        ...settings,
      }
      writeFileSync(file, JSON.stringify(config))
      cluster.ports.push(port)
      cluster.#processes.push(await startServer(t, port, 'centrifugo/centrifugo', ['--config', file]))
    }
    return cluster
  }

  createToken({ user, lifetimeSeconds, channel, info }: TokenContent): string {
    return signJwt({ sub: user, info, ...(channel && { channel }) }, lifetimeSeconds)
  }

  async publish(channel: string, data: object, idempotencyKey?: string): Promise<Position | number> {
    const { result, error } = await this.#call('publish', { channel, data, idempotency_key: idempotencyKey })
    return error?.code ?? toPosition(result)
  }

  async readPosition(channel: string): Promise<Position> {
    return toPosition((await this.#call('history', { channel, limit: 0 })).result)
  }

  async disconnect(user: string): Promise<void> {
    await this.#call('disconnect', { user })
  }

  async kill(node: number): Promise<void> {
    const child = this.#processes[node]
    if (child?.kill('SIGKILL')) await once(child, 'exit')
  }

  async #call(method: string, body: object): Promise<ApiReply> {
    const { text } = await expectStatus(ask(`http://${host}:${this.ports.at(-1)}`, 'POST', `/api/${method}`, body))
    return JSON.parse(text)
  }
}

const toPosition = ({ offset = 0, epoch = '' }: Partial<Position>): Position => ({ offset, epoch })

const createNamespaces = (retentionSeconds: number): readonly object[] => {
  const recovery = { history_size: 1000, history_ttl: `${retentionSeconds}s`, force_recovery: true }
  const presence = { presence: true, join_leave: true, allow_presence_for_client: true }
  const open = { allow_subscribe_for_client: true, allow_publish_for_client: true, allow_history_for_client: true }
  return [
    { name: 'chat', ...recovery, ...presence, ...open, allow_user_limited_channels: true },
    { name: 'presence', ...presence, ...open },
    { name: 'short', ...recovery, ...open, history_size: 2 },
    { name: 'long', ...recovery, ...open, history_ttl: '1h' },
    { name: 'private', ...recovery, allow_publish_for_subscriber: true },
  ]
}

/** Starts an installed program, and waits until it listens. Throws with its output if it ends before that. */
const startServer = async (t: Teardown, port: number, path: string, args: readonly string[]): Promise<ChildProcess> => {
  const folder = scratchFolder()
  const child = spawn(requireInstalled(path), args, { cwd: folder })
  const killOnExit = new KillOnExit(folder)
  killOnExit.hold(child.pid ?? 0)
  child.once('exit', () => killOnExit.drop())
  t.teardown(() => child.kill('SIGKILL'))

  const output: Buffer[] = []
  for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk) => output.push(chunk))
  await until(`${path} listens`, () => {
    if (child.exitCode !== null) throw new Error(`${path} has ended: ${output.join('')}`)
    return isListening(port)
  })
  return child
}

const isListening = async (port: number): Promise<boolean> => {
  const socket = connect(port, host)
  const isConnected = await once(socket, 'connect').then(Boolean, () => false)
  socket.destroy()
  return isConnected
}

// Starts real NATS servers, and connects to them as an administrator.
import { type ChildProcess, spawn, spawnSync } from 'node:child_process'
import { cpSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { connect as connectTcp } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { jetstreamManager } from '@nats-io/jetstream'
import { connect } from '@nats-io/transport-node'
import { freePort, host } from '../../support/free-port.js'
import { KillOnExit } from '../../support/kill-on-exit.js'
import { fromRoot } from '../../support/paths.js'
import type { Teardown } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { requireFile } from '../debian.js'

/** Returns the server that install.sh has unpacked, unless `CARILLON_NATS_SERVER` names another release. */
export const natsProgram = (): string =>
  process.env['CARILLON_NATS_SERVER'] ?? requireFile(fromRoot('test/interop/nats/usr/sbin/nats-server'), 'nats-server')

const listens = (port: number): Promise<boolean> =>
  new Promise((resolve) => {
    const socket = connectTcp(port, host)
    socket.once('connect', () => {
      socket.destroy()
      resolve(true)
    })
    socket.once('error', () => resolve(false))
  })

interface Place {
  readonly name: string
  readonly port: number
  readonly clusterPort: number
}

const configOf = (place: Place, places: readonly Place[], folder: string, more: string): string => {
  const routes = places.filter((other) => other !== place).map(({ clusterPort }) => `nats://${host}:${clusterPort}`)
  const cluster =
    places.length > 1
      ? `cluster { name: test, listen: "${host}:${place.clusterPort}", routes: [${routes.map((route) => `"${route}"`)}] }`
      : ''
  return `server_name: ${place.name}
listen: "${host}:${place.port}"
jetstream { store_dir: "${folder}", max_mem: 256MB, max_file: 1TB }
lame_duck_grace_period: 2s
lame_duck_duration: 30s
${cluster}
${more}
`
}

/** One nats-server. It can be killed, paused and restarted with its stored messages. */
export class NatsServer {
  #process: ChildProcess | undefined
  readonly #folder: string
  readonly #config: string
  readonly #killOnExit: KillOnExit

  constructor(
    readonly place: Place,
    places: readonly Place[],
    more = '',
  ) {
    this.#folder = mkdtempSync(join(tmpdir(), 'carillon-nats-'))
    this.#config = join(this.#folder, 'nats.conf')
    this.#killOnExit = new KillOnExit(this.#folder)
    writeFileSync(this.#config, configOf(place, places, join(this.#folder, 'store'), more))
  }

  get port(): number {
    return this.place.port
  }

  get url(): string {
    return `nats://${host}:${this.port}`
  }

  get pid(): number {
    return this.#process?.pid ?? 0
  }

  async start(): Promise<void> {
    this.#process = spawn(natsProgram(), ['-c', this.#config], {
      stdio: 'ignore',
    })
    this.#killOnExit.hold(this.#process.pid ?? 0)
    await until(`${this.place.name} listens`, () => listens(this.port))
  }

  /** Replaces a text in the configuration, for the next start. */
  configure(old: string, text: string): void {
    writeFileSync(this.#config, readFileSync(this.#config, 'utf8').replace(old, text))
  }

  /** Copies the stored messages, and returns a function that puts the copy back. The server must not be running. */
  backUp(): () => void {
    const [store, copy] = [join(this.#folder, 'store'), join(this.#folder, 'copy')]
    cpSync(store, copy, { recursive: true })
    return () => {
      rmSync(store, { recursive: true })
      cpSync(copy, store, { recursive: true })
    }
  }

  /** True if a message block of any stream has this text. The logs of Raft are not searched. */
  hasOnDisk(text: string): boolean {
    const store = join(this.#folder, 'store', 'jetstream', '$G')
    return spawnSync('grep', ['-rqF', '--include=*.blk', text, store]).status === 0
  }

  /** Resolves when all threads have stopped. Until then the server may still respond. */
  async pause(): Promise<void> {
    this.signal('SIGSTOP')
    const threads = `/proc/${this.#process?.pid}/task`
    const isStopped = (id: string): boolean => readFileSync(join(threads, id, 'stat'), 'utf8').includes(') T ')
    await until('the server is paused', () => readdirSync(threads).every(isStopped))
  }

  signal(signal: 'SIGKILL' | 'SIGSTOP' | 'SIGCONT' | 'SIGTERM'): void {
    this.#process?.kill(signal)
  }

  /** SIGUSR2 stops the server in lame duck mode. */
  async end(signal: 'SIGKILL' | 'SIGTERM' | 'SIGUSR2' = 'SIGKILL'): Promise<void> {
    const process = this.#process
    this.#process = undefined
    if (!process || process.exitCode !== null) return
    const ended = new Promise((resolve) => process.once('exit', resolve))
    process.kill('SIGCONT')
    process.kill(signal)
    await ended
  }

  async remove(): Promise<void> {
    await this.end()
    this.#killOnExit.drop()
    rmSync(this.#folder, { recursive: true, force: true })
  }
}

/** Starts a cluster of this many servers. The test removes it at its end. */
export const startNats = async (t: Teardown, count = 1, more = ''): Promise<readonly NatsServer[]> => {
  const places: Place[] = []
  for (let i = 1; i <= count; i++)
    places.push({ name: `nats-${i}`, port: await freePort(), clusterPort: await freePort() })
  const servers = places.map((place) => new NatsServer(place, places, more))
  t.teardown(async () => {
    await Promise.all(servers.map((server) => server.remove()))
  })
  await Promise.all(servers.map((server) => server.start()))
  return servers
}

export const urlsOf = (servers: readonly NatsServer[]): string => servers.map(({ url }) => url).join(',')

/** Opens the test's own connection, for the actions of an administrator. */
export const manage = async (t: Teardown, servers: readonly NatsServer[]) => {
  const connection = await connect({
    servers: servers.map(({ url }) => url),
    maxReconnectAttempts: -1,
    reconnectTimeWait: 100,
  })
  t.teardown(() => connection.close())
  return jetstreamManager(connection, { checkAPI: false })
}

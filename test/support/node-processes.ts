// Starts nodes as processes. `test-nodes.ts` starts them in the test's own process. Both use `limits.ts`.
import type { Test } from 'tap'
import type { Status } from '../../src/core/status.js'
import { missing } from '../../src/shared/missing.js'
import { Cli, type Ended } from './cli.js'
import { freePort, host } from './free-port.js'
import { ask, askAnew, type Reply } from './request.js'
import type { Teardown } from './test-nodes.js'
import { until } from './until.js'

interface ProcessOptions {
  readonly name: string
  /** The flags of `carillon start`. They must name the ports below. */
  readonly args: readonly string[]
  readonly port: number
  readonly peerPort?: number | undefined
  /** The port that serves the status of the node, if the client port does not. */
  readonly adminPort?: number | undefined
  /** Use `limitsEnv` for other fixed limits. */
  readonly env?: NodeJS.ProcessEnv | undefined
  /** Another program than this build's command line. */
  readonly program?: string | undefined
  /** By default, a node logs only warnings, and ends with the test's process even if that is killed. */
  readonly isStandalone?: boolean
}

/** A paused node never responds, so a request for its status gives up after this time. Callers repeat it. */
const statusMs = 4000

/** One node as a separate process. It can be killed, paused and restarted on the same ports. */
export class TestProcess {
  readonly name: string
  readonly port: number
  readonly peerPort: number
  readonly adminPort: number
  readonly env: NodeJS.ProcessEnv
  program: string | undefined
  paused = false
  #cli: Cli | undefined

  constructor(private readonly options: ProcessOptions) {
    this.name = options.name
    this.port = options.port
    this.peerPort = options.peerPort ?? 0
    this.adminPort = options.adminPort ?? options.port
    this.env = options.env ?? {}
    this.program = options.program
  }

  /** The running process. Throws if there is none. */
  get cli(): Cli {
    return this.#cli ?? missing()
  }

  get url(): string {
    return `http://${host}:${this.port}`
  }

  get pid(): number {
    return this.#cli?.pid ?? 0
  }

  get up(): boolean {
    return this.#cli !== undefined && !this.paused
  }

  /** `env` adds to the usual variables. */
  start(env: NodeJS.ProcessEnv = {}): void {
    const { args, isStandalone } = this.options
    const flags = isStandalone ? args : ['--tethered', '--log-level', 'warn', ...args]
    this.#cli = new Cli(
      ['start', ...flags],
      { ...this.env, ...env },
      isStandalone ? undefined : 'tethered',
      this.program,
    )
  }

  /** Its output on standard error. */
  get said(): string {
    return this.#cli?.stderr ?? ''
  }

  async kill(): Promise<void> {
    const cli = this.#cli
    this.#cli = undefined
    this.paused = false
    await cli?.kill()
  }

  /** Stops the node with SIGTERM. */
  async stop(): Promise<Ended | undefined> {
    const cli = this.#cli
    this.#cli = undefined
    cli?.process.kill('SIGTERM')
    return await cli?.ended
  }

  pause(): void {
    this.#cli?.process.kill('SIGSTOP')
    this.paused = true
  }

  resume(): void {
    this.#cli?.process.kill('SIGCONT')
    this.paused = false
  }

  async status(): Promise<Status | undefined> {
    const reply = await ask(`http://${host}:${this.adminPort}`, 'GET', '/cluster', undefined, statusMs).catch(
      () => undefined,
    )
    return reply?.status === 200 ? JSON.parse(reply.text) : undefined
  }

  /** Waits until the node is ready, in a view of this many. */
  async joined(size: number): Promise<boolean> {
    const status = await this.status()
    return status?.ready === true && status.view.members.length === size
  }

  /** Waits until the client port gives this status. */
  answers(path: string, status: number): Promise<Reply> {
    const ask = async (): Promise<Reply | false> => {
      const reply = await askAnew(this.port, path)
      return reply.status === status && reply
    }
    return until(`${path} answers ${status}`, ask)
  }

  /** Waits until this many workers are ready, without an old one. Returns their process ids. */
  workers(count: number, old = 0): Promise<readonly number[]> {
    const ask = async (): Promise<readonly number[] | false> => {
      const pids = (await this.status())?.workers?.flatMap(({ ready, pid }) => (ready && pid !== old ? pid : [])) ?? []
      return pids.length === count && pids
    }
    return until(`${count} workers are ready`, ask)
  }

  /** Sends a publish, and returns the response whatever its status. */
  tryPublish(token?: string): Promise<Reply> {
    return askAnew(this.port, '/main/bus/publish', { channel: 'a', message: {} }, token)
  }

  /** Sends SIGHUP, and returns the line that the main process logs. */
  reload(): Promise<string> {
    const from = this.cli.stderr.length
    this.cli.process.kill('SIGHUP')
    const lines = (): readonly string[] => this.cli.stderr.slice(from).match(/^.*"msg":"reload(ed|_failed)".*$/gm) ?? []
    return until('the reload has ended', () => lines().find((line) => !/ worker \d+"/.test(line)))
  }
}

/** Runs `carillon start` as a user does, with all three ports and a JSON log. It is killed when the test ends. */
export const startProcess = async (
  t: Teardown,
  flags: readonly string[],
  env?: NodeJS.ProcessEnv,
): Promise<TestProcess> => {
  const [port, peerPort, adminPort] = [await freePort(), await freePort(), await freePort()]
  const ports = Object.entries({ '--listen': port, '--peer-listen': peerPort, '--admin-listen': adminPort })
  const args = ['--log-format', 'json', ...ports.flatMap(([flag, each]) => [flag, `${host}:${each}`]), ...flags]
  const node = new TestProcess({ name: 'node', args, port, peerPort, adminPort, env, isStandalone: true })
  node.start()
  t.teardown(() => node.pid && node.cli.process.kill('SIGKILL'))
  return node
}

/** The members of one cluster, each as a process. */
export class ProcessCluster {
  private constructor(readonly nodes: readonly TestProcess[]) {}

  /** `programs` are builds to run, one for each node, instead of this source. */
  static async launch(
    count: number,
    flags: readonly string[] = [],
    programs: readonly string[] = [],
    variables: NodeJS.ProcessEnv = {},
    flagsOf = (_name: string): readonly string[] => [],
  ): Promise<ProcessCluster> {
    const ports = await Promise.all(Array.from({ length: 3 * count }, freePort))
    const peers = ports.slice(count, 2 * count).map((port) => `${host}:${port}`)
    const env = { CARILLON_SECRET: 'a secret that only the tests know', ...variables }
    const nodes = peers.map((peer, i) => {
      const name = `node-${i + 1}`
      const join = peers.filter((other) => other !== peer).join(',')
      const [port = 0, peerPort = 0, adminPort = 0] = [ports[i], ports[count + i], ports[2 * count + i]]
      const own = [
        '--listen',
        `${host}:${port}`,
        '--peer-listen',
        peer,
        '--join',
        join,
        '--name',
        name,
        ...flagsOf(name),
      ]
      // With access control, the client port shows the status only to administrators.
      if (!flags.includes('--auth'))
        return new TestProcess({ name, port, peerPort, args: [...own, ...flags], env, program: programs[i] })
      const all = [...own, ...flags, '--admin-listen', `${host}:${adminPort}`]
      return new TestProcess({ name, port, peerPort, args: all, env, program: programs[i], adminPort })
    })
    const cluster = new ProcessCluster(nodes)
    for (const node of nodes) node.start()
    try {
      await cluster.joined()
      return cluster
    } catch (error) {
      await cluster.stop()
      throw error
    }
  }

  get urls(): readonly string[] {
    return this.nodes.map(({ url }) => url)
  }

  /** Waits until all nodes are ready and in one view. */
  async joined(): Promise<void> {
    const all = (): Promise<boolean[]> => Promise.all(this.nodes.map((node) => node.joined(this.nodes.length)))
    try {
      await until('one view of all nodes', async () => (await all()).every(Boolean))
    } catch (error) {
      throw new Error(this.nodes.map(({ name, said }) => `${name}: ${said}`).join('\n'), { cause: error })
    }
  }

  async stop(): Promise<void> {
    for (const node of this.nodes) if (node.paused) node.resume()
    await Promise.all(this.nodes.map((node) => node.kill()))
  }
}

/** `carillon cluster` as a process, with its output. */
export class ClusterCommand {
  readonly urls: readonly string[]

  private constructor(readonly cli: Cli) {
    this.urls = [...cli.stdout.matchAll(/^node-\d+ {2}(http:\S+)$/gm)].map((match) => match[1] ?? '')
  }

  static async start(t: Test, size: number, program?: string, more: readonly string[] = []): Promise<ClusterCommand> {
    // The log tells the ids of the processes.
    const args = ['cluster', '--nodes', `${size}`, '--port', '0', '--peer-port', '0', '--log-level', 'info', ...more]
    const cli = new Cli(args, {}, 'detached', program)
    t.teardown(() => {
      cli.process.kill('SIGTERM')
      return cli.ended
    })
    await cli.shows(/carillon publish hello .*\n/)
    return new ClusterCommand(cli)
  }

  /** The current process of this node. */
  pid(name: string): number {
    const incarnations = [...this.cli.stderr.matchAll(new RegExp(`^${name} \\| .* started .*pid=(\\d+)`, 'gm'))]
    return Number(incarnations.at(-1)?.[1])
  }

  /** The last process that holds the output closes it. So this resolves when all have ended. */
  async ended(): Promise<{ readonly code: number | null; readonly ms: number }> {
    const start = performance.now()
    const { code } = await this.cli.ended
    for (const url of this.urls) {
      const up = await ask(url, 'GET', '/livez').then(
        () => true,
        () => false,
      )
      if (up) throw new Error(`${url} is still up`)
    }
    return { code, ms: performance.now() - start }
  }
}

import type { Status } from '../../src/core/status.js'
import { Cli, type Ended } from './cli.js'
import { freePort, host } from './free-port.js'
import { ask } from './request.js'
import { until } from './until.js'

/** One node as a separate process. It can be killed, paused and restarted on the same ports. */
export class TestProcess {
  #cli: Cli | undefined
  paused = false

  constructor(
    readonly name: string,
    readonly port: number,
    readonly peerPort: number,
    readonly args: readonly string[],
    readonly env: NodeJS.ProcessEnv,
    /** The program to run: this source, or a build. */
    public program?: string,
    /** Serves the status of the node. */
    readonly adminPort = port,
  ) {}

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
    this.#cli = new Cli(
      ['start', '--tethered', '--log-level', 'warn', ...this.args],
      { ...this.env, ...env },
      'tethered',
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
    const reply = await ask(`http://${host}:${this.adminPort}`, 'GET', '/cluster').catch(() => undefined)
    return reply?.status === 200 ? JSON.parse(reply.text) : undefined
  }

  /** Waits until the node is ready, in a view of this many. */
  async joined(size: number): Promise<boolean> {
    const status = await this.status()
    return status?.ready === true && status.view.members.length === size
  }
}

export class TestProcesses {
  private constructor(readonly nodes: readonly TestProcess[]) {}

  /** `programs` are builds to run, one for each node, instead of this source. */
  static async launch(
    count: number,
    flags: readonly string[] = [],
    programs: readonly string[] = [],
    variables: NodeJS.ProcessEnv = {},
    flagsOf = (_name: string): readonly string[] => [],
  ): Promise<TestProcesses> {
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
      if (!flags.includes('--auth')) return new TestProcess(name, port, peerPort, [...own, ...flags], env, programs[i])
      const all = [...own, ...flags, '--admin-listen', `${host}:${adminPort}`]
      return new TestProcess(name, port, peerPort, all, env, programs[i], adminPort)
    })
    const cluster = new TestProcesses(nodes)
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
      await until('one view of all nodes', async () => (await all()).every(Boolean), 120_000)
    } catch (error) {
      throw new Error(this.nodes.map(({ name, said }) => `${name}: ${said}`).join('\n'), { cause: error })
    }
  }

  async stop(): Promise<void> {
    for (const node of this.nodes) if (node.paused) node.resume()
    await Promise.all(this.nodes.map((node) => node.kill()))
  }
}

import type { Test } from 'tap'
import { Cli } from './cli.js'
import { ask } from './request.js'

/** `carillon cluster` as a process, with its output. */
export class TestCluster {
  readonly urls: readonly string[]

  private constructor(readonly cli: Cli) {
    this.urls = [...cli.stdout.matchAll(/^node-\d+ {2}(http:\S+)$/gm)].map((match) => match[1] ?? '')
  }

  static async start(t: Test, size: number, program?: string, more: readonly string[] = []): Promise<TestCluster> {
    // The log tells the ids of the processes.
    const args = ['cluster', '--nodes', `${size}`, '--port', '0', '--peer-port', '0', '--log-level', 'info', ...more]
    const cli = new Cli(args, {}, 'detached', program)
    t.teardown(() => {
      cli.process.kill('SIGTERM')
      return cli.ended
    })
    await cli.shows(/carillon publish hello .*\n/)
    return new TestCluster(cli)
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

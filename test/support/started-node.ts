import { request } from 'node:http'
import type { Status } from '../../src/core/status.js'
import { Cli } from './cli.js'
import { freePort, host } from './free-port.js'
import type { Reply } from './request.js'
import { until } from './until.js'

/** For processes that start on a busy machine. */
export const waitLimitMs = 60_000

/** One request on a new connection, so that any worker may get it. The status is 0 if there is no response. */
export const askAnew = (port: number, path: string, body?: object, token?: string): Promise<Reply> =>
  new Promise((resolve) => {
    const headers = { 'content-type': 'application/json', ...(token && { authorization: `Bearer ${token}` }) }
    const options = { host, port, path, method: body ? 'POST' : 'GET', headers, agent: false }
    const asked = request({ ...options, signal: AbortSignal.timeout(20_000) }, async (response) => {
      const chunks = await response.toArray().catch(() => [])
      resolve({ status: response.statusCode ?? 0, text: chunks.join('') })
    })
    asked.on('error', ({ message }) => resolve({ status: 0, text: message })).end(JSON.stringify(body))
  })

/** `carillon start` as a user runs it, with all three ports. */
export class StartedNode {
  private constructor(
    readonly cli: Cli,
    readonly port: number,
    readonly peerPort: number,
    readonly adminPort: number,
  ) {}

  static async start(t: { teardown(end: () => unknown): void }, flags: readonly string[]): Promise<StartedNode> {
    const ports = [await freePort(), await freePort(), await freePort()] as const
    const own = ['--listen', '--peer-listen', '--admin-listen'].flatMap((flag, i) => [flag, `${host}:${ports[i]}`])
    const cli = new Cli(['start', '--log-format', 'json', ...own, ...flags])
    t.teardown(() => cli.process.kill('SIGKILL'))
    return new StartedNode(cli, ...ports)
  }

  async status(): Promise<Status | undefined> {
    const { status, text } = await askAnew(this.adminPort, '/cluster')
    return status === 200 ? JSON.parse(text) : undefined
  }

  /** Waits until the client port gives this status. */
  answers(path: string, status: number): Promise<Reply> {
    const ask = async (): Promise<Reply | false> => {
      const reply = await askAnew(this.port, path)
      return reply.status === status && reply
    }
    return until(`${path} answers ${status}`, ask, waitLimitMs)
  }

  /** Waits until this many workers are ready, without an old one. Returns their process ids. */
  workers(count: number, old = 0): Promise<readonly number[]> {
    const ask = async (): Promise<readonly number[] | false> => {
      const pids = (await this.status())?.workers?.flatMap(({ ready, pid }) => (ready && pid !== old ? pid : [])) ?? []
      return pids.length === count && pids
    }
    return until(`${count} workers are ready`, ask, waitLimitMs)
  }

  publish(token?: string): Promise<Reply> {
    return askAnew(this.port, '/main/bus/publish', { channel: 'a', message: {} }, token)
  }

  /** Sends SIGHUP, and returns the line that the main process logs. */
  reload(): Promise<string> {
    const from = this.cli.stderr.length
    this.cli.process.kill('SIGHUP')
    const lines = (): readonly string[] => this.cli.stderr.slice(from).match(/^.*"msg":"reload(ed|_failed)".*$/gm) ?? []
    return until('the reload has ended', () => lines().find((line) => !/ worker \d+"/.test(line)), waitLimitMs)
  }
}

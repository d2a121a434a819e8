// A real desktop client, with a network that the test can take down.
import type { Test } from 'tap'
import { PythonScript } from '../../interop/tryton/python-script.js'
import { database, password, type Site } from '../../interop/tryton/site.js'
import { host } from '../../support/free-port.js'
import { TcpProxy } from '../../support/tcp-proxy.js'
import { until } from '../../support/until.js'
import { script } from './stage.js'

export class Desktop {
  #seen = 1

  private constructor(
    private readonly python: PythonScript,
    private readonly network: TcpProxy,
    private readonly port: number,
    /** The ID in its channel `client:ID`. */
    readonly id: string,
    readonly user: number,
  ) {}

  static async login(t: Test, site: Site, url: string, login = 'admin'): Promise<Desktop> {
    const network = await TcpProxy.open(t)
    const port = Number(new URL(url).port)
    network.lay(port)
    const env = { HOME: site.folder, XDG_CONFIG_HOME: site.folder, PYTHONPATH: site.release.desktop }
    const python = new PythonScript(script('desktop.py'), [`${host}:${network.port}`, database, login, password], env)
    t.teardown(() => python.kill())
    const [[id, user]] = (await python.says(1)) as [[string, number]]
    return new Desktop(python, network, port, id, user)
  }

  /** Waits until the client has shown all these texts. Returns all events since the last call, as lines. */
  async shows(...texts: readonly string[]): Promise<readonly string[]> {
    const events = (): string[] => (this.python.lines.slice(this.#seen) as unknown[][]).map((each) => each.join('|'))
    const isShown = (text: string): boolean => events().some((event) => event.split('|').includes(text))
    await until(`the client shows ${texts.at(-1)}`, () => texts.every(isShown))
    const shown = events()
    this.#seen += shown.length
    return shown
  }

  async openChat(record: string): Promise<void> {
    this.python.tell(record)
    await until('the client polls for the chat', () => this.python.stderr.includes(`chat:${record}`))
  }

  /** Returns the client's log lines for its polls with this chat. Each ends with the poll's message id, or `None`. */
  polls(record: string): readonly string[] {
    return this.python.stderr.split('\n').filter((line) => line.includes(`chat:${record}`))
  }

  disconnect(): void {
    this.network.lay(undefined)
    this.network.cut()
  }

  reconnect(): void {
    this.network.lay(this.port)
  }
}

// An Android phone for the tests: Hermes runs the bundle of app.js, and this file plays the native modules that
// runtime.js calls.
import { execFile, spawn } from 'node:child_process'
import { cpSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { promisify } from 'node:util'
import { WebSocket } from 'ws'
import { fromRoot } from '../../support/paths.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import type { Teardown } from '../../support/test-nodes.js'
import { requireFile } from '../debian.js'

type Json = ReturnType<typeof JSON.parse>

const here = fromRoot('test/interop/react-native/app')
const hermes = requireFile(join(here, 'node_modules/hermes-engine-cli/linux64-bin/hermes'), 'Hermes')

/** Installs the package in a new project, and returns Metro's bundle of the app. Metro needs a current Node.js. */
export const bundleApp = async (): Promise<string> => {
  const folder = scratchFolder()
  for (const file of ['package.json', 'app.js', 'runtime.js']) cpSync(join(here, file), join(folder, file))
  for (const path of ['package.json', 'dist/client/carillon.js', 'dist/src/sdk', 'dist/src/shared'])
    cpSync(fromRoot(path), join(folder, 'node_modules/carillon', path), { recursive: true })
  await promisify(execFile)(process.execPath, [join(here, 'bundle.cjs'), folder], { cwd: here })
  return readFileSync(join(folder, 'bundle.js'), 'utf8')
}

export class Device {
  /** What the app has logged, and the errors that it has not caught. */
  readonly logs: string[] = []
  readonly sockets = new Map<number, WebSocket>()
  /** The app learns that a socket has opened only when this has resolved. */
  mayOpen: Promise<unknown> = Promise.resolve()
  readonly #opened = new Set<number>()
  readonly #requests = new Map<number, AbortController>()
  readonly #process = spawn(hermes, ['-w', '-Xmicrotask-queue', '--prompt=', '--prompt2='])
  #finish = (_outcome: { result?: Json; failure?: string }): void => {}

  constructor(t: Teardown, bundle: string, hasOldSignals: boolean) {
    const { stdin, stdout, stderr } = this.#process
    t.teardown(() => {
      this.#process.kill()
      for (const socket of this.sockets.values()) socket.terminate()
    })
    stdin.on('error', () => {})
    createInterface(stderr).on('line', (line) => this.logs.push(line))
    createInterface(stdout).on('line', (line) => this.#onLine(line))
    stdin.write(`var hasOldSignals = ${hasOldSignals}; void (0, eval)(${JSON.stringify(bundle)})\n`)
  }

  /** Runs a step of app.js. One step runs at a time. */
  run(name: string, input?: object): Promise<Json> {
    return new Promise((resolve, reject) => {
      this.#finish = ({ result, failure }) => (failure ? reject(new Error(failure)) : resolve(result))
      this.#emit('run', name, input)
    })
  }

  #emit(...args: unknown[]): void {
    // JSON has no Infinity, which the client's options use.
    const json = JSON.stringify(args, (_key, value) => (value === Number.POSITIVE_INFINITY ? Number.MAX_VALUE : value))
    this.#process.stdin.write(`receive(...${json})\n`)
  }

  #onLine(line: string): void {
    if (line === 'undefined') return
    if (!line.startsWith('host ')) {
      this.logs.push(line)
      this.#finish({ failure: `Hermes has printed: ${line}` })
      return
    }
    const [name, ...args] = JSON.parse(line.slice('host '.length))
    this.#modules[name]?.(...args)
  }

  readonly #modules: Record<string, (...args: Json[]) => unknown> = {
    log: (text) => this.logs.push(text),
    finish: (outcome) => this.#finish(outcome),
    setTimer: (id, ms) => setTimeout(() => this.#emit('timer', id), ms).unref(),
    connect: (url, protocols, _options, id) => this.#connect(url, protocols, id),
    send: (text, id) => this.sockets.get(id)?.send(text),
    // Like Android's WebSocketModule, which knows a socket only once it has opened.
    close: (code, reason, id) => this.#opened.has(id) && this.sockets.get(id)?.close(code, reason),
    sendRequest: (method, url, id, headers, body) => this.#request(id, url, { method, headers, body: body.string }),
    abortRequest: (id) => this.#requests.get(id)?.abort(),
  }

  #connect(url: string, protocols: string[], id: number): void {
    const socket = new WebSocket(url, protocols)
    this.sockets.set(id, socket)
    socket.on('open', async () => {
      await this.mayOpen
      this.#opened.add(id)
      this.#emit('websocketOpen', { id, protocol: socket.protocol })
    })
    socket.on('message', (data) => this.#emit('websocketMessage', { id, type: 'text', data: String(data) }))
    socket.on('error', ({ message }) => this.#emit('websocketFailed', { id, message }))
    socket.on('close', (code, reason) => this.#emit('websocketClosed', { id, code, reason: String(reason) }))
  }

  async #request(id: number, url: string, request: RequestInit): Promise<void> {
    const controller = new AbortController()
    this.#requests.set(id, controller)
    try {
      const response = await fetch(url, { ...request, signal: controller.signal })
      this.#emit('didReceiveNetworkResponse', [id, response.status, Object.fromEntries(response.headers), url])
      this.#emit('didReceiveNetworkData', [id, Buffer.from(await response.arrayBuffer()).toString('base64')])
      this.#emit('didCompleteNetworkResponse', [id, ''])
    } catch (error) {
      this.#emit('didCompleteNetworkResponse', [id, String(error)])
    }
  }
}

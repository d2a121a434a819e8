// Starts the driver of an SDK: a small program in drivers/ that uses the SDK as an app would. It reads commands from
// its standard input and writes events to its standard output, as one JSON object on each line. One driver runs many
// apps, and the field `app` of each line names one.
//
// Every app unsubscribes in its publication handler if the payload has the field `isLast`. In Go and Java, the payloads
// of the channel `bytes` are binary, and commands and events have them as `base64`.
import { spawn } from 'node:child_process'
import { existsSync } from 'node:fs'
import { createInterface } from 'node:readline'
import type { Writable } from 'node:stream'
import { requireConda } from '../../interop/debian.js'
import { fromRoot } from '../../support/paths.js'
import type { Teardown } from '../../support/test-nodes.js'

export type Sdk = 'go' | 'java' | 'javascript' | 'python'

export interface SubscribeOptions {
  readonly joinLeave?: true
  /** The subscription fetches its tokens from the backend. */
  readonly getToken?: true
  /** The subscription fetches its position from the backend. */
  readonly getState?: true
}

/** `publish`, `history`, `presence` and `presenceStats` are answered with the event `reply`. */
export interface Command extends SubscribeOptions {
  readonly type:
    | 'connect'
    | 'disconnect'
    | 'subscribe'
    | 'unsubscribe'
    | 'publish'
    | 'history'
    | 'presence'
    | 'presenceStats'
  /** The server's endpoint, in the first command of an app. */
  readonly url?: string
  /** The URL below which the app fetches `token` and `state`. An empty token means that the user is signed out. */
  readonly backend?: string
  /** In the first command of an app: makes centrifuge-go offer compression, as the other SDKs do by default. */
  readonly compression?: true
  readonly channel?: string
  readonly data?: object
  readonly base64?: string
  /** In the first command of an app: makes centrifuge-go use Protobuf, as centrifuge-java always does. */
  readonly protobuf?: true
  readonly limit?: number
  readonly reverse?: boolean
}

/** An event of the SDK, such as `subscribed`, with the fields that centrifuge-js gives it. */
export interface AppEvent {
  readonly type: string
  /** Empty for an event of the connection. */
  readonly channel: string
  /** The text of an error that has no code from the server. */
  readonly failure?: string
  readonly offset?: number
  readonly [field: string]: unknown
}

/** Returns the path of something that install.sh has installed. */
export const requireInstalled = (path: string): string => {
  const file = fromRoot('test/releases/centrifugo/installed', path)
  if (!existsSync(file)) throw new Error(`${file} is missing: run test/releases/centrifugo/install.sh`)
  return file
}

const commandLines: Record<Sdk, () => readonly [string, ...string[]]> = {
  go: () => [requireInstalled('go/driver')],
  java: () => {
    const folder = requireInstalled('java')
    return ['java', '-cp', `${folder}:${folder}/*`, 'Driver']
  },
  javascript: () => [process.execPath, `${import.meta.dirname}/drivers/javascript.js`],
  python: () => [
    'env',
    `PYTHONPATH=${requireInstalled('python')}`,
    requireConda('python'),
    fromRoot('test/releases/centrifugo/drivers/python/driver.py'),
  ],
}

/** The process of one driver. It ends when its standard input closes. */
export class Driver {
  readonly #input: Writable
  readonly #listeners: ((event: AppEvent) => void)[] = []

  constructor(t: Teardown, sdk: Sdk) {
    const [program, ...args] = commandLines[sdk]()
    const child = spawn(program, args, { stdio: ['pipe', 'pipe', 'inherit'] })
    t.teardown(() => child.kill('SIGKILL'))
    this.#input = child.stdin
    createInterface({ input: child.stdout }).on('line', (line) => {
      const { app, ...event } = JSON.parse(line)
      this.#listeners[Number(app)]?.(event)
    })
  }

  /** Adds an app, and returns the function that sends it a command. */
  addApp(onEvent: (event: AppEvent) => void): (command: Command) => void {
    const app = `${this.#listeners.length}`
    this.#listeners.push(onEvent)
    return (command) => this.#input.write(`${JSON.stringify({ app, ...command })}\n`)
  }
}

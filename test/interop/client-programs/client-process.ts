import { type ChildProcess, spawn } from 'node:child_process'
import { fromRoot } from '../../support/paths.js'
import type { Action, Program } from './programs.js'

const folder = fromRoot('test/interop/client-programs/programs')

/** No program lives longer than this, even if the test is killed. */
const lifetimeSeconds = 300

interface Line {
  readonly message?: { readonly n: number }
  readonly messages?: readonly { readonly message: { readonly n: number } }[]
  readonly gap?: boolean
}

const numbersIn = (line: string): readonly (number | string)[] => {
  if (line === '') return ['an empty message']
  const { message, messages = message ? [{ message }] : [], gap }: Line = JSON.parse(line)
  return [...(gap ? ['a gap'] : []), ...messages.map((each) => each.message.n)]
}

/**
 * One program doing one thing: `PROGRAM publish|poll|events|socket BUS CHANNEL`. A publisher takes a body on each line
 * of its input, and prints a line when it is published. Others print what they get: an answer, an event or a frame.
 */
export class ClientProcess {
  /** Numbers of the messages that it has read. A publisher counts its messages. */
  readonly seen: (number | string)[] = []
  errors = ''
  readonly #process: ChildProcess
  readonly #ended: Promise<unknown>
  #rest = ''

  constructor(
    readonly program: Program,
    readonly action: Action,
    bus: string,
    readonly channel: string,
    build: string,
  ) {
    const command = program.command.map((word) => word.replace('BUILD', build))
    this.#process = spawn('timeout', [String(lifetimeSeconds), ...command, action, bus, channel], { cwd: folder })
    this.#ended = new Promise((resolve) => this.#process.once('exit', resolve))
    this.#process.stdout?.setEncoding('utf8').on('data', (text: string) => this.#read(text))
    this.#process.stderr?.setEncoding('utf8').on('data', (text: string) => {
      this.errors = (this.errors + text).slice(-2000)
    })
    this.#process.stdin?.on('error', () => {})
  }

  publish(n: number): void {
    const { channel } = this
    this.#process.stdin?.write(`${JSON.stringify({ channel, key: `${channel}-${n}`, message: { n } })}\n`)
  }

  /** `timeout` passes the signal on to the program and its children. */
  async end(): Promise<void> {
    this.#process.kill('SIGTERM')
    await this.#ended
  }

  #read(text: string): void {
    const lines = (this.#rest + text).split('\n')
    this.#rest = lines.pop() ?? ''
    for (const line of lines) this.seen.push(...(this.action === 'publish' ? [this.seen.length + 1] : numbersIn(line)))
  }
}

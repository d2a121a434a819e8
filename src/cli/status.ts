import { setTimeout as sleep } from 'node:timers/promises'
import { stripVTControlCharacters } from 'node:util'
import type { CarillonError, Client } from '../client/index.js'
import type { NodeStatus } from '../index.js'
import { clientFor, outcomeOf } from './client.js'
import { Failure } from './failure.js'
import type { ServerFlags } from './flags.js'
import { statusLines } from './status-text.js'
import { onInterrupt, print, say } from './terminal.js'

export interface StatusFlags extends ServerFlags {
  readonly json: boolean
  /** Seconds between two requests; true for one second. */
  readonly watch?: number | true
}

/** The answer of one node to `/cluster`. */
interface Answer {
  readonly server: string
  readonly text: string
  readonly status: NodeStatus
}

const attemptMs = 2000

const isStatus = (json: unknown): boolean => Array.isArray((json as NodeStatus | undefined | null)?.members)

const adminAdvice = 'set CARILLON_TOKEN to an API key, or give the address of --admin-listen'

const adviceFor = ({ code }: CarillonError): string | undefined => (code === 'unauthorized' ? adminAdvice : undefined)

const ask = async (client: Client): Promise<Answer> => {
  const request = { method: 'GET', path: '/cluster', isAnswer: isStatus } as const
  const asked = client.request(request, { attemptMs, timeoutMs: 0 })
  const { server, text, json } = await outcomeOf(asked, adviceFor)
  // Clients without admin rights see only where the nodes are.
  if ((json as Partial<NodeStatus>).counters === undefined)
    throw new Failure(
      1,
      `${server} shows its state to admins only: ${adminAdvice}. Without --auth, ask on the machine of the node`,
    )
  return { server, text, status: json as NodeStatus }
}

/** Cuts a line to the width of the terminal: a wrapped line would push the first lines off the screen. */
const fitted = (line: string, columns: number): string =>
  stripVTControlCharacters(line).length <= columns ? line : `${stripVTControlCharacters(line).slice(0, columns - 1)}…`

/** Writes over the previous text line by line, because a cleared screen flickers. */
export const redrawn = (lines: readonly string[], rows: number, columns: number): string =>
  `\u001b[H${lines
    .slice(0, rows - 1)
    .map((line) => `${fitted(line, columns)}\u001b[K\n`)
    .join('')}\u001b[J`

/** On a terminal the new text replaces the previous one; elsewhere it follows. */
const show = async (lines: readonly string[]): Promise<void> => {
  const { isTTY, rows = 24, columns = 80 } = process.stdout
  await print(isTTY ? redrawn(lines, rows, columns) : [...lines, ''].join('\n'))
}

const watch = async (client: Client, flags: StatusFlags, everyMs: number): Promise<never> => {
  let lines: readonly string[] = []
  for (;;) {
    try {
      const now = await ask(client)
      lines = statusLines(now.status, now.server)
      if (flags.json) await print(now.text.trim())
      else await show(lines)
    } catch (error) {
      // Watching continues while the cluster is down.
      if (!(error instanceof Failure)) throw error
      if (process.stdout.isTTY && !flags.json) await show([`carillon: ${error.message}`, '', ...lines])
      else say(`carillon: ${error.message}`)
    }
    await sleep(everyMs)
  }
}

export const status = async (flags: StatusFlags): Promise<void> => {
  const release = onInterrupt(() => {})
  const client = clientFor({ servers: flags.server })
  try {
    if (flags.watch !== undefined) await watch(client, flags, (flags.watch === true ? 1 : flags.watch) * 1000)
    const now = await ask(client)
    await print(flags.json ? now.text.trim() : statusLines(now.status, now.server).join('\n').trimEnd())
    if (!now.status.ready) throw new Failure(3, `${now.status.name} is not ready (${now.status.state})`)
  } finally {
    release()
    await client.close()
  }
}

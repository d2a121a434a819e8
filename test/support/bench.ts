// Runs `carillon bench` as a process, and provides proxies that lose or delay messages.
import { connect, createServer } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Test } from 'tap'
import type { BenchReport } from '../../bench/result.js'
import { type Ended, run } from './cli.js'

/** Flags for a light load and a short step. Latency is not limited, because the machine may be busy. */
export const brief = ['--duration', '0.5', '--warmup', '0', '--subscribers', '6', '--max-p99', '60000']

/** Undoes the wrapping of lines. */
export const unwrap = (text: string): string => text.replace(/\s+/g, ' ')

/** Runs a benchmark with `--json`. Throws unless it has printed a report. */
export const runBench = async (args: readonly string[], env?: NodeJS.ProcessEnv): Promise<Ended & BenchReport> => {
  const ended = await run(['bench', ...args, '--json'], '', env)
  if (ended.stdout === '') throw new Error(`there is no report: ${ended.stderr}`)
  return { ...ended, ...JSON.parse(ended.stdout) }
}

/**
 * Returns the URL of a proxy that makes a node acknowledge and drop the messages that `isDropped` selects by their
 * number, from 1. It renames their channel, so the node stores them where nobody reads.
 */
export const startDropper = (t: Test, url: string, isDropped: (n: number) => boolean): Promise<string> => {
  let count = 0
  const rename = (field: string): string => (isDropped(++count) ? field.replace('bench', 'waste') : field)
  return startProxy(t, url, (text) => text.replace(/"channel":"bench/g, rename))
}

/** Returns the URL of a proxy that delays the publishes of each run of a benchmark by the next value of `delaysMs`. */
export const startDelayer = (t: Test, url: string, delaysMs: number[]): Promise<string> => {
  const byRun = new Map<string, number>()
  return startProxy(t, url, (text) => {
    const run = /"channel":"bench-\w+/.exec(text)?.[0]
    if (run && !byRun.has(run)) byRun.set(run, delaysMs.shift() ?? 0)
    return run ? sleep(byRun.get(run), text) : text
  })
}

/**
 * Returns the URL of a proxy that responds to the first `count` publishes and WebSocket handshakes as a node does that
 * sheds load, and passes everything else on.
 */
export const startShedder = (t: Test, url: string, count: number): Promise<string> => {
  const error = { code: 'overloaded', message: 'the node is overloaded', limit: 'queue_delay' }
  const [body, frame] = [{}, { type: 'error' }].map((type) => JSON.stringify({ ...type, error, retry_after: 1 }))
  const responses = {
    publish: `HTTP/1.1 503 Unavailable\r\nretry-after: 1\r\ncontent-length: ${body?.length}\r\n\r\n${body}`,
    socket: `HTTP/1.1 101 Switching\r\n\r\n\x81\x7e\0${String.fromCharCode(frame?.length ?? 0)}${frame}\x88\x02\x03\xf5`,
  }
  let shed = 0
  return startProxy(t, url, (text, respond) => {
    const route = /^\w+ \S+\/bus\/(publish|socket)/.exec(text)?.[1] as keyof typeof responses | undefined
    if (!route || shed++ >= count) return text
    respond(responses[route])
    return ''
  })
}

/**
 * Returns the URL of a proxy that passes what clients send through `edit`, in order. It marks requests as forwarded, so
 * that clients learn no address by which they could bypass it.
 */
export const startProxy = async (
  t: Test,
  url: string,
  edit: (text: string, respond: (bytes: string) => void) => string | Promise<string>,
): Promise<string> => {
  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ port: Number(new URL(url).port), host: '127.0.0.1', noDelay: true })
    let sent: Promise<unknown> = Promise.resolve()
    near.on('data', (chunk) => {
      const text = chunk.toString('latin1').replace(' HTTP/1.1\r\n', '$&x-forwarded-for: 127.0.0.1\r\n')
      const edited = edit(text, (bytes) => near.write(bytes, 'latin1'))
      sent = sent.then(async () => far.write(await edited, 'latin1'))
    })
    near.on('error', () => {}).on('close', () => far.destroy())
    far.on('error', () => {}).on('close', () => near.destroy())
    far.pipe(near)
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  t.teardown(() => void server.close())
  return `http://127.0.0.1:${(server.address() as { port: number }).port}`
}

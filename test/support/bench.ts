// Runs `carillon bench` as a process, and provides a server that loses messages.
import { connect, createServer } from 'node:net'
import type { Test } from 'tap'
import type { BenchReport } from '../../bench/result.js'
import { type Ended, run } from './cli.js'

/** Flags for a light load and a short step. Latency is not limited, because the machine may be busy. */
export const brief = ['--duration', '0.5', '--warmup', '0', '--subscribers', '6', '--max-p99', '60000']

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
export const startDropper = async (t: Test, url: string, isDropped: (n: number) => boolean): Promise<string> => {
  let count = 0
  const rename = (field: string): string => (isDropped(++count) ? field.replace('bench', 'waste') : field)
  const server = createServer({ noDelay: true }, (near) => {
    const far = connect({ port: Number(new URL(url).port), host: '127.0.0.1', noDelay: true })
    near.on('data', (chunk) => far.write(chunk.toString('latin1').replace(/"channel":"bench/g, rename), 'latin1'))
    near.on('error', () => {}).on('close', () => far.destroy())
    far.on('error', () => {}).on('close', () => near.destroy())
    far.pipe(near)
  })
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  t.teardown(() => void server.close())
  return `http://127.0.0.1:${(server.address() as { port: number }).port}`
}

import { type Command, Option } from 'commander'
import { wordsFor } from '../client/node-errors.js'
import { commandOf, localServers, parseServers, secondsFrom } from './flags.js'
import { Failure } from './terminal.js'

interface HealthFlags {
  readonly server: readonly string[]
  /** Time limit in seconds. */
  readonly timeout: number
}

const problemOf = async (url: string, timeoutMs: number): Promise<string | undefined> => {
  try {
    const { ok, status } = await fetch(`${url}/readyz`, { signal: AbortSignal.timeout(timeoutMs) })
    return ok ? undefined : `${url} is not ready (${status})`
  } catch (error) {
    return `${url} does not answer: ${wordsFor(url, error)}`
  }
}

/** Fails with status 1 unless all nodes are ready, because health checks only know 0 and 1. */
const health = async ({ server, timeout }: HealthFlags): Promise<void> => {
  const problems = await Promise.all(server.map((url) => problemOf(url, timeout * 1000)))
  const words = problems.filter((problem) => problem !== undefined).join('; ')
  if (words !== '') throw new Failure(1, words)
}

export const command = (): Command =>
  commandOf('health', ['carillon health', 'carillon health --server http://10.0.0.1:7400 --timeout 1'])
    .description('Exit with status 0 if the node is ready, else with 1. For health checks of containers.')
    .addOption(
      new Option('--server <url,…>', 'URLs of nodes; all must be ready')
        .env('CARILLON_SERVER')
        .default([localServers[0] ?? ''], localServers[0])
        .argParser(parseServers),
    )
    .option('--timeout <seconds>', 'time limit', secondsFrom(0.1, 3600), 3)
    .action(health)

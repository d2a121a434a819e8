// `carillon health`: checks `/readyz`, for use as the health check of a container or a service.
import { readFileSync } from 'node:fs'
import { get as getPlain } from 'node:http'
import { get as getSecure } from 'node:https'
import { Command, Option } from 'commander'
import { wordsFor } from '../client/node-errors.js'
import { defaults } from '../config/options.js'
import { givenOptions } from '../config/sources.js'
import { formatAddress, parseAddress } from '../runtime/address.js'
import { addNodeFlags, configOption, createCommand, parseServers, secondsFrom } from './flags.js'
import { CommandError } from './terminal.js'

interface HealthFlags {
  readonly server?: readonly string[]
  /** How long to wait for a node's answer, in seconds. */
  readonly timeout: number
}

/** Returns the flags with which the container's node was started, read from the command line of process 1. */
const flagsOfContainer = (): readonly string[] => {
  try {
    const words = readFileSync('/proc/1/cmdline', 'utf8').split('\0').slice(0, -1)
    const at = words.findIndex((word, i) => word === 'start' && words[i - 1]?.includes('carillon'))
    return at < 0 ? [] : words.slice(at + 1)
  } catch {
    return []
  }
}

/**
 * Returns the URL of the node on this machine, derived from the same flags, variables and file that configure that
 * node.
 */
const ownUrl = (): string => {
  const start = addNodeFlags(new Command().addOption(configOption)).allowUnknownOption().allowExcessArguments()
  const flags = start.parse(flagsOfContainer(), { from: 'user' }).opts()
  const { listen, tlsCert } = { ...defaults, ...givenOptions(flags, process.env) }
  const { host = '', port = 0 } = parseAddress(listen) ?? {}
  const reachable = { '0.0.0.0': '127.0.0.1', '::': '::1' }[host] ?? host
  return `${tlsCert === '' ? 'http' : 'https'}://${formatAddress({ host: reachable, port })}`
}

/**
 * Asks `/readyz`, and returns why the node is not ready, or undefined if it is ready. For the local node (`isOwn`), the
 * TLS certificate is not verified: it is issued for a public host name, and the request carries no secret.
 */
const findProblem = (url: string, timeoutMs: number, isOwn: boolean): Promise<string | undefined> =>
  new Promise((resolve) => {
    const options = {
      signal: AbortSignal.timeout(timeoutMs),
      agent: false,
      ...(isOwn && { rejectUnauthorized: false }),
    }
    const get = url.startsWith('https:') ? getSecure : getPlain
    get(`${url}/readyz`, options, (response) => {
      const { statusCode } = response.resume()
      resolve(statusCode === 200 ? undefined : `${url} is not ready (${statusCode})`)
    }).on('error', (error) => resolve(`${url} does not answer: ${wordsFor(url, error)}`))
  })

/**
 * Exits with status 1 unless all nodes are ready. Docker's health checks accept only 0 and 1, so no other status is
 * used.
 */
const health = async ({ server, timeout }: HealthFlags): Promise<void> => {
  const problems = await Promise.all((server ?? [ownUrl()]).map((url) => findProblem(url, timeout * 1000, !server)))
  const words = problems.filter((problem) => problem !== undefined).join('; ')
  if (words !== '') throw new CommandError(1, words)
}

export const command = (): Command =>
  createCommand('health', ['carillon health', 'carillon health --server http://10.0.0.1:7400 --timeout 1'])
    .description('Exit with status 0 if the node is ready, else with 1. For health checks of containers.')
    .addOption(
      new Option('--server <url,…>', 'URLs of nodes; all must be ready. Default: the node here, found by its options')
        .env('CARILLON_SERVER')
        .argParser(parseServers),
    )
    .option('--timeout <seconds>', 'time limit', secondsFrom(0.1, 3600), 3)
    .action(health)

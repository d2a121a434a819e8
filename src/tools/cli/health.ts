// `carillon health`: checks `/readyz` or `/livez`, for use as the health check of a container or a service.
import { readFileSync } from 'node:fs'
import { get as getPlain } from 'node:http'
import { get as getSecure } from 'node:https'
import { Command } from 'commander'
import { describeConnectionError } from '../../sdk/client/node-errors.js'
import { defaults } from '../../server/config/options.js'
import { readOptions } from '../../server/config/sources.js'
import { formatAddress, isLoopback, parseAddress } from '../../server/runtime/address.js'
import { addNodeFlags, configOption, createCommand, createServerOption, secondsParser } from './flags.js'
import { CommandError } from './terminal.js'

interface HealthFlags {
  readonly server?: readonly string[]
  /** How long to wait for a node's response, in seconds. */
  readonly timeout: number
  readonly live?: true
}

/** Returns the flags with which the container's node was started, read from the command line of process 1. */
const readContainerFlags = (): readonly string[] => {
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
 * node. The health and admin ports are preferred, because a flood of clients cannot fill their accept queues.
 */
const findOwnUrl = (): string => {
  const start = addNodeFlags(new Command().addOption(configOption)).allowUnknownOption().allowExcessArguments()
  const flags = start.parse(readContainerFlags(), { from: 'user' }).opts()
  const { listen, adminListen, healthListen, tlsCert } = { ...defaults, ...readOptions(flags, process.env) }
  const { host = '', port = 0 } = parseAddress(healthListen || adminListen || listen) ?? {}
  const reachable = { '0.0.0.0': '127.0.0.1', '::': '::1' }[host] ?? host
  const isLocalAdminPort = adminListen !== '' && isLoopback(host)
  const isPlain = tlsCert === '' || healthListen !== '' || isLocalAdminPort
  return `${isPlain ? 'http' : 'https'}://${formatAddress({ host: reachable, port })}`
}

/**
 * Requests `/readyz` or `/livez`, and returns why the node is not ready, or undefined if it is ready. For the local
 * node, the TLS certificate is not verified: it is issued for a public host name, and the request carries no secret.
 */
const findProblem = (url: string, { server, timeout, live }: HealthFlags): Promise<string | undefined> =>
  new Promise((resolve) => {
    const options = {
      signal: AbortSignal.timeout(timeout * 1000),
      agent: false,
      ...(!server && { rejectUnauthorized: false }),
    }
    const get = url.startsWith('https:') ? getSecure : getPlain
    get(`${url}/${live ? 'livez' : 'readyz'}`, options, (response) => {
      const { statusCode } = response.resume()
      const wanted = live ? 'live' : 'ready'
      resolve(statusCode === 200 ? undefined : `${url} is not ${wanted} (${statusCode})`)
    }).on('error', (error) => resolve(`${url} is unreachable: ${describeConnectionError(url, error)}`))
  })

/**
 * Exits with status 1 unless all nodes are ready. Docker's health checks accept only 0 and 1, so no other status is
 * used.
 */
const health = async (flags: HealthFlags): Promise<void> => {
  const urls = flags.server ?? [findOwnUrl()]
  const problems = await Promise.all(urls.map((url) => findProblem(url, flags)))
  const words = problems.filter((problem) => problem !== undefined).join('; ')
  if (words !== '') throw new CommandError(1, words)
}

export const command = (): Command =>
  createCommand('health', ['carillon health', 'carillon health --server http://10.0.0.1:7400 --timeout 1'])
    .description('Check that a node is ready. For container health checks: exits with 0 if ready, and 1 if not.')
    .addOption(createServerOption('URLs of nodes that must all be ready (default: the local node)'))
    .option('--live', 'check liveness instead of readiness')
    .option('--timeout <seconds>', 'give up after this time', secondsParser(0.1, 3600), 3)
    .action(health)

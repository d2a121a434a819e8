// Starts one node of each kind, and connects clients to them on each transport.
import type { Test } from 'tap'
import { signToken, type TokenClaims } from '../../src/index.js'
import { type Client, connect, type TransportName } from '../../src/sdk/client/index.js'
import { startProcess } from './node-processes.js'
import { ask } from './request.js'
import { joinList, secret, startNode } from './test-nodes.js'
import { unhurried } from './unhurried.js'
import { until } from './until.js'

export const jwtSecret = 'k'.repeat(32)
export const apiKey = 'a'.repeat(32)

/** The secrets of a node that is a process. */
export const secrets = { CARILLON_SECRET: secret, CARILLON_JWT_SECRET: jwtSecret, CARILLON_API_KEY: apiKey }

/** One way to reach the cluster. */
export interface Way {
  readonly name: string
  readonly url: string
  readonly transport: TransportName
  readonly tenant?: string
}

/** Returns a client with a token of these claims. It stays at its node, and closes when the test ends. */
export const clientAt = (t: Test, { url, transport, tenant }: Way, claims: TokenClaims): Client => {
  const token = () => signToken(claims, jwtSecret)
  const bus = connect({ ...unhurried, servers: [url], transport, tenant, token, discover: false, onError: () => {} })
  t.teardown(() => bus.close())
  return bus
}

/**
 * Starts a cluster that needs tokens: a member, an observer, and a member with workers. Returns each of them with each
 * transport. `flags` are the same as `options`, for the node that is a process.
 */
export const startWays = async (
  t: Pick<Test, 'teardown'>,
  options: Parameters<typeof startNode>[1],
  flags: readonly string[],
): Promise<readonly Way[]> => {
  const shared = { ...options, auth: 'jwt', jwtSecret, apiKey, secret } as const
  const member = await startNode(t, shared)
  const observer = await startNode(t, { ...shared, observe: [member.address] })
  const own = ['--join', ...joinList(member), '--workers', '2', '--auth', 'jwt']
  const workers = await startProcess(t, [...own, ...flags], secrets)
  const urls = { 'a member': member.url, 'an observer': observer.url, workers: workers.url }
  const isReady = async (url: string) => (await ask(url, 'GET', '/readyz').catch(() => undefined))?.status === 200
  for (const url of Object.values(urls)) await until(`${url} is ready`, () => isReady(url))
  return Object.entries(urls).flatMap(([kind, url]) =>
    (['ws', 'sse', 'poll'] as const).map((transport) => ({ name: `${transport} at ${kind}`, url, transport })),
  )
}

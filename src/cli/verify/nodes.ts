import { ProxyNetwork } from '../../verify/fault-network.js'
import type { VerifyOptions } from '../../verify/run.js'
import { placesFor, plansFor } from '../local-nodes.js'

/** Limits so high that nothing is evicted during the run. Every missing message is then a violation. */
const nodeOptions = {
  logLevel: 'warn',
  retentionCount: 1_000_000,
  retentionSeconds: 86_400,
  retentionBytes: 2 ** 32,
} as const

/** Arguments with which Node.js starts a node. Tests pass nodes with planted faults. */
export type Program = readonly string[]

interface NodeCounts {
  readonly members: number
  readonly observers: number
  /** True if links between members are to fail. */
  readonly areCut: boolean
}

/** Plans nodes on free ports. If links are to fail, the members connect through proxies. */
export const ownNodes = async (
  { members, observers, areCut }: NodeCounts,
  program?: Program,
): Promise<VerifyOptions['nodes']> => {
  const places = await placesFor({ nodes: members, observers })
  // The user's variables are meant for other nodes.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('CARILLON_')))
  if (!areCut) return { plans: plansFor(places, nodeOptions, { env, program }) }
  const network = new ProxyNetwork(places.slice(0, members).map(({ name }) => name))
  await network.open()
  for (const { name, peerPort } of places) network.setTarget(name, peerPort)
  return {
    plans: plansFor(places, nodeOptions, { env, program, proxyPortOf: (name) => network.portOf(name) }),
    network,
  }
}

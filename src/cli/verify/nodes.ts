import { randomBytes } from 'node:crypto'
import { nodePlanFor, observerPlansFor, type Place, placesFor, urlOf } from '../../node/node-plans.js'
import { ProxyNetwork } from '../../verify/fault-network.js'
import type { NodePlan } from '../../verify/local-cluster.js'

export interface OwnNodes {
  readonly plans: readonly NodePlan[]
  readonly cables?: ProxyNetwork
}

/** Limits so high that nothing is evicted during the run. Every missing message is then a violation. */
const options = {
  logLevel: 'warn',
  retentionCount: 1_000_000,
  retentionSeconds: 86_400,
  retentionBytes: 2 ** 32,
} as const

/** Arguments with which Node.js starts a node. Tests pass nodes with planted faults. */
export type Program = readonly string[]

/** Ignores the user's CARILLON variables, which are meant for other nodes. */
const environment = (): NodeJS.ProcessEnv => ({
  ...Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('CARILLON_'))),
  CARILLON_SECRET: randomBytes(32).toString('base64url'),
})

interface NodeCounts {
  readonly members: number
  readonly observers: number
  /** True if links between members are to fail. */
  readonly areCut: boolean
}

/** Plans nodes on free ports. If links are to fail, the members connect through proxies. */
export const ownNodes = async (counts: NodeCounts, program?: Program): Promise<OwnNodes> => {
  const nodes = counts.members + counts.observers
  const all = await placesFor({ nodes, port: 0, peerPort: 0 })
  const [places, others] = [all.slice(0, counts.members), all.slice(counts.members)]
  const env = environment()
  const cables = counts.areCut ? await layCables(places) : undefined
  const seen = cables ? places.map((place) => ({ ...place, peerPort: cables.portOf(place.name) })) : places
  const plans = places.map((place) => {
    const advertise = cables ? { advertise: `127.0.0.1:${cables.portOf(place.name)}` } : {}
    return { ...nodePlanFor(place, seen, { ...options, ...advertise }, env, program), url: urlOf(place) }
  })
  const observers = observerPlansFor(others, places, options, env, program).map((plan) => ({ ...plan, observes: true }))
  return { plans: [...plans, ...observers], ...(cables && { cables }) }
}

const layCables = async (places: readonly Place[]): Promise<ProxyNetwork> => {
  const cables = new ProxyNetwork(places.map(({ name }) => name))
  await cables.open()
  for (const { name, peerPort } of places) cables.setTarget(name, peerPort)
  return cables
}

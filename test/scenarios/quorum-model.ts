// Plays random view changes on a model of the protocol, with the real rules for quorums and admission. A step takes
// microseconds, so this reaches sequences of failed view changes, restarts and resizes that the simulator seldom does.
import { admit, assessQuorum, computeMajority, type Voter } from '../../src/core/cluster/quorum.js'
import { createNodeId, type NodeId } from '../../src/core/log/node-id.js'
import { compareViews, type Roster, sameView, type ViewId } from '../../src/core/peer-messages.js'
import { Prng } from '../../src/tools/verify/prng.js'
import { scenario } from './support/scenario.js'

const names = [...'abcdefg']
const runs = 1500
const steps = 60

interface ModelNode extends Voter {
  state: 'running' | 'left' | 'crashed'
  minimum: number
  view: ViewId
  members: readonly ModelNode[]
  promised: ViewId
  roster: Roster
  /** How many of the confirmed messages this node holds, or has reported as lost. */
  held: number
}

class Model {
  readonly #nodes = new Map<string, ModelNode>()
  readonly #byId = new Map<NodeId, ModelNode>()
  #confirmed = 0
  #isFounded = false

  constructor(readonly prng: Prng) {
    for (const name of names.slice(0, prng.integer(2, 5))) this.#start(name)
  }

  get #running(): ModelNode[] {
    return [...this.#nodes.values()].filter(({ state }) => state === 'running')
  }

  /** Takes one random step, and returns what went wrong. */
  step(): string | undefined {
    const { prng } = this
    const node = this.#running.length > 0 ? prng.pick(this.#running) : undefined
    if (!node || prng.chance(0.12)) this.#start(prng.pick(names))
    else if (prng.chance(0.04)) node.state = 'left'
    else if (prng.chance(0.1)) node.minimum = prng.integer(2, 4)
    else this.#changeView(node)
    return this.#running.map((each) => this.#publish(each)).find((failure) => failure)
  }

  #start(name: string): void {
    const former = this.#nodes.get(name)
    if (former?.state === 'running') former.state = 'crashed'
    const id = createNodeId(1000 * (this.#byId.size + 1), () => 0)
    const view = { ballot: 0, proposer: id }
    const roster = { history: id, view, nodes: [], hasLoss: false }
    const minimum = Math.max(2, computeMajority(this.prng.integer(2, 6)))
    const node: ModelNode = { id, name, state: 'running', minimum, view, members: [], promised: view, roster, held: 0 }
    this.#nodes.set(name, node)
    this.#byId.set(id, node)
  }

  /** Proposes a view of random nodes. Any of them may miss its later messages, or the leaving of other nodes. */
  #changeView(proposer: ModelNode): void {
    const { prng } = this
    const reached = this.#running.filter((node) => node !== proposer && prng.chance(0.6))
    const knowsOfLeaves = prng.chance(0.8)
    const hasDeparted = (id: NodeId): boolean => knowsOfLeaves && this.#byId.get(id)?.state === 'left'
    const { admitted } = admit([proposer, ...reached], hasDeparted)
    const others = reached.filter((node) => admitted.includes(node))
    const members = [proposer, ...others]
    if (!admitted.includes(proposer) || members.length < proposer.minimum) return

    // A second cluster is another matter: the nodes report a gap when they meet.
    const isFounding = members.every(({ roster }) => roster.nodes.length === 0)
    if (isFounding && this.#isFounded) return
    const staysInView = (node: ModelNode): boolean =>
      hasDeparted(node.id)
        ? sameView(node.promised, proposer.view)
        : members.includes(node) && sameView(node.roster.view, proposer.view)
    const isHandedOver = proposer.view.ballot > 0 && proposer.members.every(staysInView)
    const quorum = assessQuorum([proposer, ...others], { isHandedOver, hasDeparted, hasLeft: hasDeparted })
    if (quorum.awaited.length > 0) return
    this.#isFounded = true

    const view = { ballot: 1 + Math.max(...members.map(({ promised }) => promised.ballot)), proposer: proposer.id }
    const held = quorum.hasLoss ? this.#confirmed : Math.max(...members.map((node) => node.held))
    const roster = { history: proposer.roster.history, view, nodes: quorum.nodes, hasLoss: quorum.hasLoss }
    for (const node of members) node.promised = view
    const synced = prng.chance(0.6) ? members : members.filter(() => prng.chance(0.7))
    for (const node of synced) Object.assign(node, { roster, held })
    if (synced.length < members.length) return

    const installed = {
      ...roster,
      nodes: roster.nodes.filter(({ isGone }) => !isGone).map((node) => ({ ...node, isNew: false })),
      hasLoss: false,
    }
    const informed = prng.chance(0.7) ? members : members.filter(() => prng.chance(0.5))
    for (const node of informed) Object.assign(node, { view, members, roster: installed })
  }

  /** Confirms a message if every member of this node's view is still in that view. */
  #publish({ view, members, held }: ModelNode): string | undefined {
    const isActive = (node: ModelNode): boolean =>
      node.state === 'running' && sameView(node.view, view) && compareViews(node.promised, view) === 0
    if (members.length === 0 || !members.every(isActive)) return undefined
    if (held < this.#confirmed) return `the view of ${members.map(({ name }) => name)} lacks a confirmed message`
    this.#confirmed++
    for (const node of members) node.held = this.#confirmed
    return undefined
  }
}

export const viewsKeepConfirmedMessages = scenario(
  'every view that commits has all confirmed messages or has reported a gap, through random changes of membership',
  () => {
    for (let run = 1; run <= runs; run++) {
      const model = new Model(new Prng(`quorum model ${run}`))
      for (let step = 1; step <= steps; step++) {
        const failure = model.step()
        if (failure) return `run ${run}, step ${step}: ${failure}`
      }
    }
    return undefined
  },
)

// Compares what a connection is charged in each state with the memory that it really takes.
import { type Test, test } from 'tap'
import { costs } from '../../src/core/memory/usage.js'
import { connectionCosts } from '../../src/server/http/connections/memory.js'
import { compare } from '../support/compare.js'
import { ContainerNode, inLanes } from '../support/container-node.js'
import { Inspector, inspectOption } from '../support/inspector.js'
import { expectStatus } from '../support/request.js'
import { until } from '../support/until.js'

const { plain, tls, anonymousTls, parser } = connectionCosts
const subscriber = costs.subscriber + costs.channel
const stalledHead = parser + 2 * 15_000

type Open = (node: ContainerNode, n: number) => Promise<unknown>

const subscribe: Open = (node, n) => node.subscribe(`${n}`, [`user:${n}`])

const largeText = 'x'.repeat(200_000)

const receiveLargeMessage: Open = async (node, n) => {
  const socket = await node.subscribe(`${n}`, ['large'], { from: 'earliest' })
  await until('the message has arrived', () => Number(socket?.bytesRead) > largeText.length)
}

const states: readonly (readonly [name: string, hasTls: boolean, charge: number, open: Open])[] = [
  ['an idle connection', false, plain, (node) => node.openIdle()],
  ['a stalled head', false, plain + stalledHead, (node) => node.openStalledHead()],
  ['a subscriber', false, plain + subscriber, subscribe],
  ['a stalled handshake', true, anonymousTls, (node) => node.openStalledHandshake()],
  ['a stalled head', true, anonymousTls + stalledHead, (node) => node.openStalledHead()],
  ['a subscriber', true, tls + subscriber, subscribe],
  ['a subscriber that has received a large message', true, tls + subscriber, receiveLargeMessage],
]

/** Returns the resident bytes that each further connection takes, after some have warmed the node up. */
const measure = async (t: Test, hasTls: boolean, open: Open): Promise<number> => {
  const node = await ContainerNode.start(t, {
    mib: 4096,
    hasTls,
    flags: ['--retention-seconds', '600', '--keep-alive-timeout', '600'],
    limits: { http: { headerTimeoutMs: 600_000 } },
    // A growing young generation would take more memory than the connections.
    nodeOptions: `${inspectOption} --max-semi-space-size=1`,
  })
  await expectStatus(node.post('backend', 'publish', { channel: 'large', message: { largeText } }))
  const inspector = await Inspector.attach(t, node.process)
  const count = hasTls ? 600 : 3000
  const addConnections = async (first: number): Promise<number> => {
    await inLanes(count, 8, (n) => open(node, first + n))
    // The node accepts connections in order, so it has read all others when it responds on this one.
    await node.openIdle()
    return (await inspector.memory()).rss
  }
  const before = await addConnections(0)
  return Math.round(((await addConnections(count)) - before) / count)
}

for (const [name, hasTls, charge, open] of states)
  test(`${name} ${hasTls ? 'with' : 'without'} TLS takes no more than it is charged`, async (t) => {
    const bytes = await measure(t, hasTls, open)
    t.comment(`${bytes} of ${charge} bytes`)
    compare(t, bytes, '<=', charge)
  })

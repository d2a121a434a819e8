// How many members a node needs, how a reload changes that, and what a waiting node says.
import { type Test, test } from 'tap'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { examineCluster } from '../../../../src/tools/cli/doctor.js'
import { formatStatus } from '../../../../src/tools/cli/status.js'
import { freePort, host } from '../../../support/free-port.js'
import { ask } from '../../../support/request.js'
import {
  agreed,
  graceful,
  poll,
  publish,
  reload,
  secret,
  startNode,
  startNodes,
  type TestOptions,
} from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const limits = { core: { bootstrapMs: 100 }, monitor: { checkMs: 20, waitingMs: 0 } }

const start = (t: Test, name: string, options: TestOptions = {}) => startNode(t, { name, secret, limits, ...options })

const freeAddress = async (): Promise<string> => `${host}:${await freePort()}`

const explain = async ({ url }: NodeRuntime): Promise<string> => (await ask(url, 'GET', '/readyz')).text

const says = (node: NodeRuntime, text: string) => until(text, async () => (await explain(node)).includes(text))

const countMessages = async (node: NodeRuntime): Promise<number> =>
  (await poll(node, { channels: ['a'], cursor: 'earliest', timeout: 0 })).messages.length

test('a node with only --join needs a majority of that list, and says whom it waits for', async (t) => {
  const [own, second, third] = [await freeAddress(), await freeAddress(), await freeAddress()]
  // Only an attempt to connect shows that the host name is the node's own.
  const join = [own.replace(host, 'localhost'), second, third]
  const a = await start(t, 'a', { peerListen: own, join })
  const reports = t.capture(a, 'report')
  await says(a, '1 of the 2 members')
  await publish(a, 'a', {}, 503)

  const isLogged = () => reports.calls.findLast(({ args }) => args[0]?.event === 'waiting_for_peers')
  const findings = await examineCluster({ server: [a.url], tenant: 'main', timeout: 60 })
  const texts = {
    log: JSON.stringify((await until('it logs', isLogged)).args),
    readyz: await explain(a),
    status: formatStatus(a.status(), a.url).join('\n'),
    doctor: JSON.stringify(findings),
  }
  for (const [where, text] of Object.entries(texts))
    for (const address of [second, third]) t.match(text, `${address}: the connection was refused`, where)

  const b = await start(t, 'b', { peerListen: second, join })
  await agreed([a, b])
  t.equal(a.status().unreached, undefined)
  t.match(formatStatus(a.status(), a.url).join('\n'), 'With a third, the cluster would survive a failure')
  await b.close()
  await says(a, '1 of the 2 members')
})

test('a waiting node no longer asks for a node to be started once it has been removed', async (t) => {
  const join = [await freeAddress(), await freeAddress()] as const
  const options = { join: [...join], drainTimeout: 0 }
  const crash = (node: NodeRuntime): Promise<void> => {
    // Without the input `leave`, the other node is not told.
    const step = node.step.bind(node)
    node.step = (input) => (input.type === 'leave' ? undefined : step(input))
    return node.close()
  }
  const a = await start(t, 'a', { ...options, peerListen: join[0] })
  const b = await start(t, 'b', { ...options, peerListen: join[1] })
  await agreed([a, b])
  await crash(b)
  await says(a, 'carillon remove b')
  await says(a, 'start that node')

  t.equal((await ask(a.url, 'DELETE', '/cluster/members?name=b')).status, 200)
  await until('it no longer waits for b', async () => !(await explain(a)).includes('carillon remove'))
  t.match(await explain(a), `${join[1]}: its node is no longer a member`)
  t.notMatch(await explain(a), 'start that node')

  const replacement = await start(t, 'c', { ...options, peerListen: join[1] })
  await agreed([a, replacement])
  await crash(replacement)
  await t.resolves(says(a, 'start that node'))
})

test('a waiting node names an address that it cannot dial, and forgets it at a reload', async (t) => {
  const [linkLocal, other] = ['[fe80::1%lo]:7500', await freeAddress()]
  const a = await start(t, 'a', { join: [linkLocal] })
  await says(a, 'without an IPv6 zone')
  await reload(a, { name: 'a', secret, join: [other] })
  await says(a, other)
  await reload(a, { name: 'a', secret, join: [], quorum: 2 })
  t.notMatch(await explain(a), /no link/)
})

test('a cluster of one tells a new member what to set, and grows by a reload', async (t) => {
  const a = await start(t, 'a')
  await publish(a, 'a', {})
  const observer = await start(t, 'observer', { observe: [a.address] })
  const b = await start(t, 'b', { join: [a.address] })
  await says(b, 'it is a cluster of one: list the peer addresses of all nodes in its --join')
  await until('the observer is ready', () => observer.ready)
  t.match(await publish(a, 'a', {}), { text: /"replicas":1/ }, 'it goes on serving')

  await reload(a, { name: 'a', secret, join: [a.address, b.address] })
  await agreed([a, b])
  t.equal(await countMessages(b), 2)
})

test('nodes with --quorum 1 and --join refuse to serve separately', async (t) => {
  const join = [await freeAddress(), await freeAddress()]
  const nodes = await Promise.all(
    join.map((peerListen, i) => start(t, `${i}`, { peerListen, join: join.toSpliced(i, 1), quorum: 1 })),
  )
  for (const node of nodes) await t.resolves(says(node, 'remove --quorum 1'))
})

test('a node does not start with a --quorum that is too low for its --join', async (t) => {
  const join = [1, 2, 3, 4, 5].map((port) => `127.0.0.1:${port}`)
  await t.rejects(start(t, 'a', { join, quorum: 2 }), /quorum is too low for the 5 addresses/)
  await t.rejects(start(t, 'a', { join: join.slice(3), quorum: 1 }), /quorum is too low for the 2 addresses/)
})

test('a fifth node waits until every member has a higher minimum', async (t) => {
  const members = await startNodes(t, 4, { quorum: 2 })
  const join = members.map(({ address }) => address)
  const fifth = await start(t, 'fifth', { join })
  await says(fifth, 'list all 5 in --join or set --quorum 3')
  for (const member of members) await reload(member, { name: member.name, secret, quorum: 3 })
  await t.resolves(agreed([...members, fifth]))
})

test('a reload lowers the minimum only when the cluster has shrunk', async (t) => {
  const nodes = await startNodes(t, 5, graceful)
  const [a] = nodes as [NodeRuntime]
  const options = { name: a.name, secret, ...graceful }
  const three = { ...options, quorum: 0, join: nodes.slice(0, 3).map(({ address }) => address) }
  for (const lower of [three, { ...options, quorum: 2 }]) await t.rejects(reload(a, lower), /a cluster of at most 4/)
  await nodes[4]?.close()
  await agreed(nodes.slice(0, 4))
  await until('it has left', () => a.status().members.some(({ state }) => state === 'left'))
  await t.resolves(reload(a, three))
})

test('a node that waits for room does not prevent other reloads', async (t) => {
  const members = await startNodes(t, 4, { quorum: 2 })
  const [a] = members as [NodeRuntime]
  await start(t, 'fifth', { join: [a.address] })
  await until('it is known', () => a.status().members.length === 5)
  await t.resolves(reload(a, { name: a.name, secret }))
})

test('a member becomes a cluster of one only when the others have gone', async (t) => {
  const [a, b] = (await startNodes(t, 2, graceful)) as [NodeRuntime, NodeRuntime]
  await publish(a, 'a', {})
  const { cursor } = await poll(a, { channels: ['a'], timeout: 0 })
  const alone = { name: a.name, secret, ...graceful, quorum: 1 }
  await t.rejects(reload(a, alone), /a cluster of one, but this node has node-2: stop or remove/)
  await b.close()
  await says(a, '1 of the 2 members')
  await reload(a, alone)
  await agreed([a])
  await publish(a, 'a', {})
  t.equal(await countMessages(a), 2)
  t.equal((await poll(a, { channels: ['a'], cursor, timeout: 0 })).gap, undefined)
})

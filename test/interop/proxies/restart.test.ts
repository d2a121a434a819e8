import { type Test, test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { ProcessCluster, type TestProcess } from '../../support/node-processes.js'
import { hangUp } from '../../support/request.js'
import { until } from '../../support/until.js'
import { Site } from '../tryton/site.js'
import { cursorClient, eventSource, type PlainClient, trytonClient } from './plain-clients.js'
import { hasTrytonFile, type ProxyName, proxies, startProxy, startTrytonProxy } from './proxy.js'

type Groups = ReadonlyMap<string, readonly PlainClient[]>

const many = (count: number, make: (i: number) => PlainClient): readonly PlainClient[] =>
  Array.from({ length: count }, (_, i) => make(i))

/** All kinds of plain clients, behind the proxy as it is documented for them. */
const groupsBehind = async (t: Test, proxy: ProxyName, { urls }: ProcessCluster, channel: string): Promise<Groups> => {
  const url = await startProxy(Site.bare(t), proxy, urls)
  const tryton = hasTrytonFile(proxy) ? await startTrytonProxy(Site.bare(t), proxy, urls) : url
  const groups = new Map([
    ['EventSource', many(40, () => eventSource(url, channel))],
    ['cursor', many(40, () => cursorClient(url, channel))],
    ['Tryton', many(100, (i) => trytonClient(tryton, channel, i % 2 === 0))],
  ])
  t.teardown(() => {
    for (const client of [...groups.values()].flat()) client.close()
  })
  return groups
}

interface Trial {
  readonly cluster: ProcessCluster
  readonly groups: Groups
  readonly channel: string
  readonly fault: (cluster: ProcessCluster) => Promise<void>
  readonly isExcused: (error: string) => boolean
}

/** Publishes to the nodes themselves, with keys, while `fault` runs. Returns what was published. */
const publishDuring = async ({ cluster, groups, channel, fault, isExcused }: Trial): Promise<readonly string[]> => {
  const bus = connect({ servers: cluster.urls })
  const all = [...groups.values()].flat()
  const published: string[] = []
  const publish = async (n: string): Promise<void> => {
    await bus.publish(channel, { n })
    published.push(n)
  }
  await until('all clients wait', async () => {
    await bus.publish(channel, { n: 'hello' })
    return all.every(({ seen }) => seen.length > 0)
  })
  await publish('first')
  let isOver = false
  const running = fault(cluster).finally(() => {
    isOver = true
  })
  while (!isOver) {
    await publish(`message ${published.length}`)
    await new Promise((resolve) => setTimeout(resolve, 50))
  }
  await running
  await publish('last')
  const isDone = ({ seen, errors }: PlainClient): boolean =>
    seen.includes('last') || errors.some((error) => !isExcused(error))
  await until('each client has the last message, or an error', () => all.every(isDone)).catch(() => {})
  await bus.close()
  return published
}

const restart = async (node: TestProcess): Promise<void> => {
  await node.stop()
  node.start()
}

/** No node serves during this fault, so requests fail. Clients must still get each message once. */
const lostMajority = 'a second node stops while the first one starts'

const faults: { readonly [name: string]: (cluster: ProcessCluster) => Promise<void> } = {
  'a rolling restart': async (cluster) => {
    for (const node of cluster.nodes) {
      await restart(node)
      await cluster.joined()
    }
  },
  [lostMajority]: async (cluster) => {
    for (const node of cluster.nodes.slice(0, 2)) await restart(node)
    await cluster.joined()
  },
  'a node crashes and stays down': async ({ nodes }) => {
    await nodes[0]?.kill()
    await until('the others continue without it', () => nodes[1]?.joined(2))
    await new Promise((resolve) => setTimeout(resolve, 5000))
  },
}

for (const proxy of proxies) {
  test(`plain clients behind ${proxy} receive each message once, and no error`, async (t) => {
    const cluster = await ProcessCluster.launch(3, ['--retention-count', '100000'])
    t.teardown(async () => {
      hangUp()
      await cluster.stop()
    })
    // Caddy passes on the 503 of a node that stops or starts, as docs/operations/load-balancing.md says. The client
    // then polls again.
    const isPassedOn = (error: string): boolean => proxy === 'caddy' && /^Error: 503 \{"error"/.test(error)
    for (const [channel, fault] of Object.entries(faults)) {
      const isExcused = channel === lostMajority ? (error: string) => /^Error: 50[23] /.test(error) : isPassedOn
      await t.test(channel, async (t) => {
        const groups = await groupsBehind(t, proxy, cluster, channel)
        const published = await publishDuring({ cluster, groups, channel, fault, isExcused })
        for (const [kind, clients] of groups) {
          const errors = clients.flatMap((client) => client.errors).filter((error) => !isExcused(error))
          t.equal(errors.length, 0, `${kind}: no error`)
          t.strictSame(errors.slice(0, 3), [], `${kind}: no error`)
          const wrong = clients.filter(({ seen }) => seen.slice(seen.indexOf('first')).join() !== published.join())
          t.equal(wrong.length, 0, `${kind}: each of ${published.length} messages once, in order`)
        }
      })
    }
  })
}

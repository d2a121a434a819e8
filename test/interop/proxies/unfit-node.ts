// Two nodes serve users with tokens, and a third node joins that would refuse them or their backends.
import { setTimeout as sleep } from 'node:timers/promises'
import { EventSource } from 'eventsource'
import type { Test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { secret as jwtSecret, mint } from '../../support/auth-server.js'
import { freePort, host } from '../../support/free-port.js'
import { agreed, secret, startNode, startNodes } from '../../support/test-nodes.js'
import { until, waitLimitMs } from '../../support/until.js'
import { clients, startScript } from '../python/python.js'
import { Site } from '../tryton/site.js'
import { type ProxyName, startProxy } from './proxy.js'

const apiKey = 'the-key-of-the-backend'
const shared = { auth: 'jwt', jwtSecret, apiKey } as const

export const faults = {
  'is full': { maxStreamingConnections: 2 },
  'has another secret': { jwtSecret: 'an old secret that signs no token any more' },
  'lacks an API key': { apiKey: '' },
}

interface Trial {
  readonly proxy: ProxyName | undefined
  readonly fault: (typeof faults)[keyof typeof faults]
  readonly users: number
  /** In each round, every publisher sends one message. A round takes at least 100 ms. */
  readonly rounds: number
}

export const serveBesideUnfitNode = async (t: Test, { proxy, fault, users, rounds }: Trial): Promise<void> => {
  const nodes = await startNodes(t, 2, shared)
  const listen = `${host}:${await freePort()}`
  const urls = [...nodes.map(({ url }) => url), `http://${listen}`]
  // No node fails here, so a health check must not time out while this process serves the clients.
  const waitForChecks = (text: string): string =>
    text.replace('    mode http\n', `$&    timeout check ${waitLimitMs}ms\n`)
  const servers = proxy ? [await startProxy(Site.bare(t), proxy, urls, waitForChecks)] : urls
  const tokenOf = (sub: string): Promise<string> => mint({ sub, subscribe: ['news'], publish: ['news'] })
  const failures: unknown[] = []
  const open = (options: Partial<Parameters<typeof connect>[0]>) => {
    const bus = connect({ ...options, servers })
    t.teardown(() => bus.close())
    return bus
  }
  const subscribe = async (i: number): Promise<readonly unknown[]> => {
    const token = await tokenOf(`user-${i}`)
    const seen: unknown[] = [0]
    const transport = (['auto', 'ws', 'sse', 'poll'] as const)[i % 5]
    if (transport) {
      const news = open({ token, transport }).subscribe('news', ({ message }) => seen.push(message?.['n'] ?? 'gap'))
      news.done.catch((error) => failures.push(error))
      await news.ready
      return seen
    }
    const source = new EventSource(`${servers[proxy ? 0 : i % 2]}/main/bus/events?channel=news`, {
      fetch: (url, init) => fetch(url, { ...init, headers: { ...init.headers, authorization: `Bearer ${token}` } }),
    })
    t.teardown(() => source.close())
    source.onmessage = ({ data }) => seen.push(JSON.parse(data).message.n)
    source.onerror = ({ message }) => source.readyState === source.CLOSED && failures.push(message)
    await new Promise((resolve) => source.addEventListener('position', resolve))
    return seen
  }
  const env = { SERVERS: servers.join(), API_KEY: apiKey, TOKEN: await tokenOf('python') }
  const scripts = clients.map((CLIENT) => startScript(t, 'beside_unfit_node.py', [], { ...env, CLIENT }))
  const readers = await Promise.all([
    ...scripts.map((script) => script.says(1)),
    ...Array.from({ length: users }, (_, i) => subscribe(i)),
  ])

  const third = await startNode(t, {
    ...shared,
    ...fault,
    name: 'node-3',
    listen,
    secret,
    join: [`${nodes[0]?.address}`],
  })
  await agreed([...nodes, third])
  const userToken = await tokenOf('author')
  const publishers = [apiKey, apiKey, apiKey, userToken, userToken, userToken].map((token) => open({ token }))
  let count = 1
  for (let round = 0; round < rounds; round++) {
    // Whatever the balancer decides, every client reconnects once, and so may meet the third node.
    if (round === rounds / 2) for (const { http } of nodes) http.server.move({ pushConnections: users, polls: users })
    for (const script of scripts) script.tell(count++)
    await Promise.all([sleep(100), ...publishers.map((bus) => bus.publish('news', { n: count++ }))])
  }

  const errors = (): readonly unknown[] => [...failures, ...scripts.flatMap(({ stderr }) => stderr || [])]
  const isOver = (): boolean => errors().length > 0 || readers.every(({ length }) => length >= count)
  await until('every client has every message', isOver)
  t.strictSame(errors(), [], 'no subscription has ended, and no publish has failed')
  t.equal(new Set(readers.map(String)).size, 1, 'all clients have the same messages')
  const sorted = readers[0]?.toSorted((a, b) => Number(a) - Number(b))
  t.strictSame(sorted, [...Array(count).keys()], 'each message has arrived once')
  await t.resolves(Promise.all(Array.from({ length: 10 }, (_, i) => subscribe(i))), 'new clients are served')
}

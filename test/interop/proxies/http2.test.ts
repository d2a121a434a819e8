import tap, { test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { mint, secret } from '../../support/auth-server.js'
import { suspectFlags } from '../../support/limits.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { hangUp } from '../../support/request.js'
import { until } from '../../support/until.js'
import { launch } from '../browser/view.js'
import { Site } from '../tryton/site.js'
import { http2Proxies, httpsFor, openHttp2Page, startProxy } from './proxy.js'

// The tests mostly wait for the pauses between attempts.
tap.jobs = 2

/** More than the 6 connections that a browser opens with HTTP/1.1. */
const eventSources = 10

const transports = ['ws', 'sse', 'poll']

interface Subscriber {
  readonly seen: readonly number[]
  readonly connections: number
  readonly failures: number
  /** Of the library's first connection. */
  readonly transport?: string
}

/** A script for the page. It fills `subscribers`: first the EventSources, then the library with each transport. */
const script = (token: string): string => `(async () => {
  const { connect } = await import('/carillon.js')
  document.cookie = 'carillon=${token}'
  globalThis.subscribers = []
  const add = () => subscribers[subscribers.push({ seen: [], connections: 0, failures: 0 }) - 1]
  for (let i = 0; i < ${eventSources}; i++) {
    const subscriber = add()
    const source = new EventSource('/main/bus/events?channel=a')
    source.addEventListener('position', () => subscriber.connections++)
    source.onmessage = ({ data }) => subscriber.seen.push(JSON.parse(data).message.n)
    source.onerror = () => subscriber.failures++
  }
  for (const transport of ${JSON.stringify(transports)}) {
    const subscriber = add()
    const onStatus = (status) => {
      subscriber[status.type === 'connected' ? 'connections' : 'failures']++
      subscriber.transport ??= status.transport
    }
    const bus = connect({ servers: [location.origin], transport, token: '${token}', discover: false })
    bus.subscribe('a', (event) => event.message && subscriber.seen.push(event.message.n), { onStatus })
  }
})()`

const browser = await launch(tap)

for (const proxy of http2Proxies) {
  test(`a browser behind ${proxy} with HTTP/2 resumes after all nodes were down`, async (t) => {
    const site = Site.bare(t)
    const cluster = await ProcessCluster.launch(1, [
      '--auth',
      'jwt',
      '--jwt-secret-file',
      site.write('secret', secret),
      ...suspectFlags,
    ])
    const token = await mint({ subscribe: ['a'], publish: ['a'] })
    const bus = connect({ servers: cluster.urls, token })
    t.teardown(async () => {
      await bus.close()
      hangUp()
      await cluster.stop()
    })
    const [node] = cluster.nodes
    const url = await startProxy(site, proxy, [...cluster.urls, ...cluster.urls, ...cluster.urls], httpsFor(site))
    const page = await openHttp2Page(t, browser, url.replace('http:', 'https:'))
    const subscribers = (): Promise<readonly Subscriber[]> => page.evaluate('subscribers')
    const all = (what: string, holds: (subscriber: Subscriber) => boolean): Promise<boolean> =>
      until(what, async () => (await subscribers()).every(holds))

    await page.evaluate(script(token))
    await all('all are connected', ({ connections }) => connections > 0)
    t.strictSame(
      (await subscribers()).flatMap(({ transport }) => transport ?? []),
      transports,
    )
    await bus.publish('a', { n: 1 })
    await all('all have the first message', ({ seen }) => seen.includes(1))
    await node?.stop()
    await all('the proxy has refused all', ({ failures }) => failures >= 3)
    node?.start()
    await all('all are connected again', ({ connections }) => connections > 1)
    await bus.publish('a', { n: 2 })
    await all('all have the second message', ({ seen }) => seen.includes(2))
    for (const { seen } of await subscribers()) t.strictSame(seen, [1, 2])
  })
}

import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { connect } from '../../../src/sdk/client/index.js'
import { host } from '../../support/free-port.js'
import { suspectFlags } from '../../support/limits.js'
import { askAnew } from '../../support/request.js'
import { openService, startPartitionable } from '../../support/service.js'
import { until } from '../../support/until.js'
import { clients, startScript } from '../python/python.js'

/** The longest time for which the chart's readiness probe leaves an unready pod in the Service. */
const probeDelayMs = 6000

test('behind a Service, all clients leave a partitioned node and lose no message', async (t) => {
  const { nodes, isolate } = await startPartitionable(t, suspectFlags)
  // The worst case: every connection leads to the node that will be partitioned.
  let endpoints = nodes.slice(0, 1)
  const url = `http://${host}:${await openService(t, () => endpoints.map(({ port }) => ({ host, port })))}`
  const inJavaScript = (['ws', 'sse', 'poll'] as const).map(async (name) => {
    const bus = connect({ servers: [url], transport: name, discover: false })
    t.teardown(() => bus.close())
    const received: unknown[] = []
    await bus.subscribe(name, (event) => received.push(event.type === 'gap' ? event : event.message.n)).ready
    await bus.publish(name, { n: 0 })
    return { name, received, publish: (n: number) => bus.publish(name, { n }) }
  })
  const inPython = clients.map(async (name) => {
    const script = startScript(t, 'behind_service.py', [], { SERVERS: url, CLIENT: name })
    return { name, received: await script.says(1), publish: (n: number) => script.tell(n) }
  })
  const users = await Promise.all([...inJavaScript, ...inPython])

  endpoints = nodes
  isolate()
  const startMs = performance.now()
  const probe = async (): Promise<void> => {
    await until('the node is not ready', async () => (await askAnew(nodes[0].port, '/readyz')).status === 503)
    await sleep(probeDelayMs)
    endpoints = nodes.slice(1)
  }
  const numbers = Array.from({ length: 20 }, (_, n) => n)
  const exchanges = users.map(async ({ name, received, publish }) => {
    for (const n of numbers.slice(1)) await publish(n)
    await until(`${name} has all messages`, () => received.length >= numbers.length)
    t.comment(`${name} has recovered after ${Math.round(performance.now() - startMs)} ms`)
    t.strictSame(received, numbers, name)
  })
  await Promise.all([probe(), ...exchanges])
})

import { test } from 'tap'
import { balancerLimits } from '../../../src/core/balancer.js'
import { Arena } from '../../../src/core/log/arena.js'
import { run } from '../../support/cli.js'
import { Crowd, crowdKinds } from '../../support/crowd.js'
import { production, suspectFlags } from '../../support/limits.js'
import { startProcess } from '../../support/node-processes.js'
import { poll, publish, startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { startNats, urlsOf } from './nats.js'

test('on JetStream, nodes even out their load, compare their settings, leave and are removed', async (t) => {
  const jetstream = urlsOf(await startNats(t))
  const start = (name: string) => startNode(t, { jetstream, name, suspectTimeout: production.suspectTimeout })
  const [a, b] = [await start('a'), await start('b')]
  const members = () => a.status().members
  await until('both are ready', () => members().filter(({ ready }) => ready).length === 2)
  const crowd = new Crowd(t, [a.url])
  await crowd.open(a.url, 40, [crowdKinds.ws, crowdKinds.sse, crowdKinds.poll])
  const seen = () => [a, b].flatMap((node) => node.status().members)
  await until('the nodes report their long polls to each other', () =>
    seen().some(({ self, polls = 0 }) => !self && polls > 0),
  )
  // 27 clients and the crowd's watcher use streaming connections. The 13 long polls need not even out: with so few, a
  // round of balancing can fail by chance, and the balancer then backs off.
  const minStreams = 28 / 2 - balancerLimits.slack
  await until('the 28 streaming connections are even', () =>
    members().every(({ subscribers = 0, polls = 0 }) => subscribers - polls >= minStreams),
  )
  await crowd.publish()
  await until('everybody has the message once', () => crowd.wronged.length === 0)
  t.strictSame(crowd.left, [])

  const different = ['--retention-count', '5', '--jetstream-retention-seconds', '900']
  const c = await startProcess(t, ['--jetstream', jetstream, '--name', 'c', ...different, ...suspectFlags])
  await until('a warns', () => String(a.status().warnings).includes('those of c in --retention-count'))
  t.match(String(a.status().warnings), '--jetstream-retention-seconds')
  await c.cli.kill()
  await until('c is suspected', () => [a, b].every((node) => node.status().members[2]?.state === 'suspect'))
  t.equal((await run(['remove', 'c', '--server', b.url])).code, 0)
  await until('a forgets c', () => members().length === 2)
  await b.close()
  await until('b has left', () => members()[1]?.state === 'left')
})

test('on JetStream, a message that throws when it is read back causes a gap, also after a restart', async (t) => {
  const jetstream = urlsOf(await startNats(t))
  const node = await startNode(t, { jetstream, name: 'a' })
  await until('it is ready', () => node.ready)
  const { store } = Arena.prototype
  t.capture(Arena.prototype, 'store', function (this: Arena, ...args: Parameters<typeof store>) {
    if (String(args[1]).includes('poison')) throw new Error('planted')
    store.apply(this, args)
  })
  const { message_id: cursor } = JSON.parse((await publish(node, 'a', { n: 1 })).text)
  await publish(node, 'a', { poison: 1 }, 500)
  await publish(node, 'a', { n: 2 })
  const later = await startNode(t, { jetstream, name: 'b' })
  await until('the later node is ready', () => later.ready)
  for (const each of [node, later]) {
    const { gap, messages } = await poll(each, { channels: ['a'], cursor })
    t.ok(gap || messages.some(({ message }) => message['poison']), 'the stream may still have the message')
  }
})

import { once } from 'node:events'
import { test } from 'tap'
import { resolveOptions } from '../../src/config/options.js'
import { startNode } from '../../src/node/create-node.js'
import type { Node } from '../../src/node/node.js'
import { warmUp } from '../../src/node/warm-up.js'
import { Cli } from '../support/cli.js'
import { host } from '../support/free-port.js'
import { until } from '../support/until.js'

const ports = { listen: `${host}:0`, peerListen: `${host}:0` }

test('the warm-up sends messages through nodes of its own, and closes them', async (t) => {
  const nodes: Node[] = []
  const secret = 'a secret that only the real node knows'
  const report = await warmUp(resolveOptions({ warmUp: 600, secret }), async (options) => {
    t.not(options.secret, secret)
    // One round is enough here. The first node of the next one starts, and the second one fails.
    if (nodes.length === 3) throw new Error('no port is free')
    const node = await startNode(options)
    nodes.push(node)
    return node
  })
  t.same(report, { event: 'warm_up_failed', detail: { why: 'no port is free' } })
  t.ok(Number(nodes[1]?.status().counters['shown']) >= 8000)
  t.ok(nodes.every((node) => node.draining))
})

test('the time limit ends the warm-up, and the node starts without its messages', async (t) => {
  const options = { ...ports, warmUp: 0.05, logLevel: 'silent' } as const
  t.match(await warmUp(resolveOptions(options), startNode), { event: 'warmed_up', detail: { complete: false } })
  const node = await startNode({ ...options, warmUp: 1 })
  t.teardown(() => node.close())
  t.equal(node.status().counters['shown'], 0)
})

test('during the warm-up, SIGHUP does no harm and SIGTERM ends the process', async (t) => {
  const args = ['start', '--listen', ports.listen, '--peer-listen', ports.peerListen, '--warm-up', '600']
  const cli = new Cli(args, {}, 'tethered')
  await until('it warms up', () => cli.stderr.includes('warming_up'), 120_000)
  cli.process.kill('SIGHUP')
  cli.process.kill('SIGTERM')
  t.same(await once(cli.process, 'close'), [0, null])
  t.notMatch(cli.stderr, 'started')
})

// Host names in `--join` that resolve to several nodes, or to different nodes over time.
import { test } from 'tap'
import { idOf } from '../../../../unit/server/cluster/mesh/support.js'
import { startPeer } from './test-peer.js'

const soon = { minDialMs: 5, maxDialMs: 10, resolveMs: 10 }

test('with one name for all nodes, each links with all others, also with later ones', async (t) => {
  const ips = ['127.0.0.1']
  const resolve = async (): Promise<readonly string[]> => [...ips]
  const first = await startPeer(t, { id: idOf(1), host: '127.0.0.1', options: soon, resolve })
  const { port } = first
  const name = `nodes.test:${port}`
  first.links.setSeeds([name])
  const second = await startPeer(t, { id: idOf(2), host: '127.0.0.2', port, options: soon, resolve })
  const third = await startPeer(t, { id: idOf(3), host: '127.0.0.3', port, options: soon, resolve })
  ips.push('127.0.0.2', '127.0.0.3')
  second.links.setSeeds([name])
  const all = [first, second, third]
  await Promise.all([first.linkedTo(second), first.linkedTo(third), second.linkedTo(third)])
  for (const node of all) t.strictSame(node.eventsOf('refusal'), [])
})

test('a name that resolves to this node may resolve to another node later', async (t) => {
  let ip = '127.0.0.1'
  const first = await startPeer(t, { id: idOf(1), options: soon, resolve: async () => [ip] })
  const second = await startPeer(t, { id: idOf(2), host: '127.0.0.2', port: first.port, options: soon })
  first.links.setSeeds([`nodes.test:${first.port}`])
  await first.waitFor('dialled', undefined, 2)
  ip = '127.0.0.2'
  await first.linkedTo(second)
  t.pass('linked')
})

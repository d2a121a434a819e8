import { test } from 'tap'
import { peerDefaults } from '../../../../src/backend/mesh/limits.js'
import { Mesh } from '../../../../src/backend/mesh/mesh.js'
import { idOf, open } from '../../../unit/backend/mesh/support.js'

const soon = { dialMinMs: 5, dialMaxMs: 10, resolveMs: 10 }

test('with one name for all nodes, each links with all others, also with later ones', async (t) => {
  const ips = ['127.0.0.1']
  const resolve = async (): Promise<readonly string[]> => [...ips]
  const first = await open(t, { id: idOf(1), host: '127.0.0.1', options: soon, resolve })
  const { port } = first
  const name = `nodes.test:${port}`
  first.links.seeds([name])
  const second = await open(t, { id: idOf(2), host: '127.0.0.2', port, options: soon, resolve })
  const third = await open(t, { id: idOf(3), host: '127.0.0.3', port, options: soon, resolve })
  ips.push('127.0.0.2', '127.0.0.3')
  second.links.seeds([name])
  const all = [first, second, third]
  await Promise.all([first.linkedTo(second), first.linkedTo(third), second.linkedTo(third)])
  for (const side of all) t.strictSame(side.all('refusal'), [])
})

test('a name that leads to this node may lead to another one later', async (t) => {
  let ip = '127.0.0.1'
  const first = await open(t, { id: idOf(1), options: soon, resolve: async () => [ip] })
  const second = await open(t, { id: idOf(2), host: '127.0.0.2', port: first.port, options: soon })
  first.links.seeds([`nodes.test:${first.port}`])
  await first.had('dialled', undefined, 2)
  ip = '127.0.0.2'
  await first.linkedTo(second)
  t.pass('linked')
})

test('a node looks for others at its own name, but not at its own IP address', (t) => {
  const founds = (address: string): boolean => {
    const listen = { host: '127.0.0.1', port: 7500 }
    const options = { cluster: 'test', join: [address], observe: [], listen, limits: peerDefaults }
    const self = { id: idOf(1), name: 'a', address }
    return new Mesh(options, { self, secrets: [], tls: undefined, step: () => {}, report: () => {} }).founds
  }
  t.equal(founds('nodes.test:7500'), false)
  t.equal(founds('127.0.0.1:7500'), true)
  t.end()
})

// Whether a node whose `--join` is its own address founds a cluster.
import { test } from 'tap'
import { peerDefaults } from '../../../../../src/server/cluster/mesh/limits.js'
import { Mesh } from '../../../../../src/server/cluster/mesh/mesh.js'
import { idOf } from './support.js'

test('a cluster of one looks for others at its own name, but not at its own IP address', (t) => {
  const founds = (address: string): boolean => {
    const listen = { host: '127.0.0.1', port: 7500 }
    const options = { cluster: 'test', join: [address], quorum: 1, observe: [], listen, limits: peerDefaults }
    const self = { id: idOf(1), name: 'a', address }
    return new Mesh(options, { self, secrets: [], tls: undefined, step: () => {}, report: () => {} }).isFounder
  }
  t.equal(founds('nodes.test:7500'), false)
  t.equal(founds('127.0.0.1:7500'), true)
  t.end()
})

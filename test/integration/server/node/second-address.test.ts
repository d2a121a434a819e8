// A client port that listens at several addresses treats them all alike.
import { readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { test } from 'tap'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { ClientPort } from '../../../../src/server/node/client-port.js'
import { FakeNode } from '../../../support/fake-node.js'
import { until } from '../../../support/until.js'

test('connections at a second address get keep-alive probes', async (t) => {
  const port = new ClientPort({ node: new FakeNode(), options: httpDefaults })
  t.teardown(() => port.close(0))
  const { port: number } = await port.listen(['127.0.0.1', '127.0.0.2'], 0)
  const socket = connect(number, '127.0.0.2').on('error', () => {})
  t.teardown(() => socket.destroy())
  await until('it is accepted', () => port.server.connections.size === 1)
  // Linux lists an established connection with the state 01, and its keep-alive timer as 02.
  const hex = number.toString(16).toUpperCase().padStart(4, '0')
  t.match(readFileSync('/proc/net/tcp', 'utf8'), new RegExp(`: 0200007F:${hex} \\S+ 01 \\S+ 02:`))
})

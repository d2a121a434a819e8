// What may change when a WebSocket presents a new token.

import { test } from 'tap'
import { signToken } from '../../../../src/server/auth/sign-token.js'
import { secret } from '../../../support/auth-server.js'
import { NodeClient } from '../../../support/node-client.js'
import { startNode } from '../../../support/test-nodes.js'

test("a socket's new token must keep its user, the channels of its URL, and a member's info", async (t) => {
  const node = new NodeClient(t, await startNode(t, { auth: 'jwt', jwtSecret: secret }))
  const sign = (more = {}) => signToken({ sub: 'ann', subscribe: '*', publish: '*', ...more }, secret)
  const [reader, member] = ['?channel=a', '?channel=presence:room&member=ann']
  const cases = [
    [reader, { sub: 'bo' }, 'error'],
    [reader, { subscribe: 'b' }, 'error'],
    [reader, { info: {} }, 'authenticated'],
    [member, { info: {} }, 'error'],
    [member, {}, 'authenticated'],
  ] as const
  for (const [query, claims, type] of cases) {
    const socket = node.socket(query, { headers: { authorization: `Bearer ${await sign()}` } })
    await socket.send({ type: 'authenticate', id: 1, token: await sign(claims) })
    t.equal((await socket.frames.find(({ id }) => id === 1)).type, type)
  }
})

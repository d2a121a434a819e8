import { type Test, test } from 'tap'
import type { NodeRuntime } from '../../../src/node/node.js'
import { mint, secret } from '../../support/auth-server.js'
import { NodeClient } from '../../support/node-client.js'
import { startNode, startNodes } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { startNats, urlsOf } from './nats.js'

const options = { auth: 'jwt', jwtSecret: secret } as const

/** Two clients use the same key, at both nodes. */
const checkKeys = async (t: Test, [first, second]: readonly NodeRuntime[]): Promise<void> => {
  const tokenOf = (sub: string): Promise<string> => mint({ publish: ['*'], sub })
  const [ann, ben] = [await tokenOf('ann'), await tokenOf('ben')]
  const publish = async (node: NodeRuntime | undefined, token: string, message: object): Promise<object> => {
    const headers = { 'Content-Type': 'application/json', Authorization: `Bearer ${token}` }
    const body = JSON.stringify({ channel: 'orders', message, key: 'order-17' })
    const reply = await fetch(`${node?.url}/main/bus/publish`, { method: 'POST', headers, body })
    return { status: reply.status, ...((await reply.json()) as object) }
  }
  t.match(await publish(first, await tokenOf('api-key:shop'), {}), { status: 401 }, 'a token is no API key')
  const blocked = await publish(first, ben, { by: 'ben' })
  const order = (await publish(first, ann, { by: 'ann' })) as { message_id?: string }
  t.match([blocked, order], [{ status: 200 }, { status: 200 }], 'nobody can block the key of another client')
  t.match(await publish(second, ann, { by: 'ann' }), { message_id: order.message_id, duplicate: true })
  t.match(await publish(second, ann, { by: 'her' }), { status: 409 })
}

test('idempotency keys belong to the user that published, on every node', async (t) => {
  await checkKeys(t, await startNodes(t, 2, options))
})

test('the same on WebSockets', async (t) => {
  const server = new NodeClient(t, await startNode(t, options))
  const publish = async (sub: string, message: object): Promise<string> => {
    const socket = server.socket('', { headers: { Authorization: `Bearer ${await mint({ publish: ['*'], sub })}` } })
    await socket.send({ type: 'publish', id: 1, channel: 'orders', message, key: 'order-17' })
    return (await socket.frames.nth(0)).type
  }
  t.equal(await publish('ben', { n: 1 }), 'published')
  t.equal(await publish('ann', { n: 2 }), 'published')
  t.equal(await publish('ann', { n: 3 }), 'error')
})

test('the same on JetStream', async (t) => {
  const jetstream = urlsOf(await startNats(t))
  const nodes = [await startNode(t, { ...options, jetstream }), await startNode(t, { ...options, jetstream })]
  await until('both are ready', () => nodes.every(({ ready }) => ready))
  await checkKeys(t, nodes)
})

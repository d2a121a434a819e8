import { test } from 'tap'
import { signToken } from '../../../src/index.js'
import { connect } from '../../../src/sdk/client/index.js'
import type { ClientList, HistoryPage, Top } from '../../../src/shared/inspection.js'
import { askAnew, expectStatus } from '../../support/request.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { startNats, urlsOf } from './nats.js'

test('on JetStream, a node reports the clients and tenants of the other nodes', async (t) => {
  const jwtSecret = 'k'.repeat(32)
  const options = { jetstream: urlsOf(await startNats(t)), auth: 'jwt', jwtSecret, retentionCount: 1 }
  const [busy, idle] = [
    await startNode(t, { ...options, name: 'busy' }),
    await startNode(t, { ...options, name: 'idle' }),
  ]
  await until('both are ready', () => busy.ready && idle.ready && idle.status().members.length === 2)
  const token = await signToken({ sub: 'ann', admin: true, subscribe: '*', publish: '*' }, jwtSecret)
  const get = async <T>(path: string): Promise<T> =>
    JSON.parse((await expectStatus(askAnew(idle.http.port, path, undefined, token))).text)
  const bus = connect({ servers: [busy.url], discover: false, token })
  t.teardown(() => bus.close())
  for (const n of [1, 2, 3]) await bus.publish('a', { n })
  await bus.subscribe('a', () => {}).ready
  const { clients, answered } = await get<ClientList>('/clients?user=ann')
  t.strictSame(answered, ['busy', 'idle'])
  t.equal(clients[0]?.node, 'busy')
  const [row] = (await get<Top>('/top')).channels
  t.equal(row?.messages, 1)
  t.equal(row?.subscribers, 1)
  const found: string[] = []
  for (let from: string | undefined = 'earliest'; from;) {
    const page: HistoryPage = await get(`/history?channel=a&from=${from}`)
    found.push(...page.messages.map(({ sender, text }) => `${sender} ${JSON.parse(text).n}`))
    from = page.next
  }
  t.strictSame(found, ['ann 1', 'ann 2', 'ann 3'])
})

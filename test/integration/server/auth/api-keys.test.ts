// The settings of an API key limit its permissions.
import { test } from 'tap'
import { bearer, startAuthServer } from '../../../support/auth-server.js'

const key = 'a-key-of-a-server'

test('settings after an API key limit its permissions', async (t) => {
  const requests = {
    publish: ['/shop/bus/publish', '{"channel":"orders:1","message":{}}'],
    'publish elsewhere': ['/shop/bus/publish', '{"channel":"other","message":{}}'],
    'another tenant': ['/main/bus/publish', '{"channel":"orders:1","message":{}}'],
    read: ['/shop/bus/poll', '{"channels":["orders:1"],"timeout":0}'],
  } as const
  const cases = [
    ['name=shop publish=* subscribe=* admin', [200, 200, 200, 200], 200],
    ['tenants=shop,archive publish=* subscribe=*', [200, 200, 403, 200], 403],
    ['publish=orders:*,news', [200, 403, 200, 403], 403],
    ['subscribe=orders:* tenants=shop', [403, 403, 403, 200], 403],
    ['admin', [403, 403, 403, 403], 200],
  ] as const
  const tokens = cases.map(([settings], i) => `${key}-${i} ${settings}`)
  const { server } = await startAuthServer(t, { tokens })
  for (const [i, [settings, statuses, admin]] of cases.entries()) {
    const headers = [bearer(`${key}-${i}`), 'X-Forwarded-For: 10.0.0.1']
    const replies = Object.values(requests).map(([path, body]) => server.post(path, body, headers))
    t.strictSame(
      (await Promise.all(replies)).map(({ status }) => status),
      statuses,
      `"${settings}"`,
    )
    t.equal((await server.ask('GET', '/metrics', undefined, headers)).status, admin)
  }
})

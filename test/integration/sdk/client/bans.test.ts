// What each call of the client library tells a banned user.
import tap, { test } from 'tap'
import { signToken } from '../../../../src/index.js'
import { type Client, type ConnectOptions, connect } from '../../../../src/sdk/client/index.js'
import { startNodes } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

tap.jobs = 6

const jwtSecret = 'k'.repeat(32)
const permissions = { publish: '*', subscribe: '*', patterns: true, occupancy: true, revoke: true }
const options = { auth: 'jwt', jwtSecret, trackUsers: true, trackChannels: ['*'] } as const
const banned = { name: 'RefusedError', code: 'unauthorized', status: 401, banned: true, message: /the user is banned/ }
const ignore = (): void => {}

const readAll = async (events: AsyncIterable<unknown>): Promise<void> => {
  for await (const _ of events);
}

/** The calls that last until they are closed. */
const lasting: { [name: string]: (bus: Client) => { ready: Promise<void>; done: Promise<void> } } = {
  subscribe: (bus) => bus.subscribe('news', ignore),
  'subscribe to a pattern': (bus) => bus.subscribe({ patterns: 'news:*' }, ignore),
  'subscribe to last values': (bus) => bus.subscribe('news', ignore, { from: 'last' }),
  'for await': (bus) => {
    const subscription = bus.subscribe('news')
    const done = readAll(subscription)
    done.catch(ignore)
    return { ready: subscription.ready, done }
  },
  'watch a room': (bus) => bus.presence('room'),
  'join a room': (bus) => bus.presence('room', { member: 'eve' }),
  watchChannels: (bus) => bus.watchChannels('*', ignore),
  watchUsers: (bus) => bus.watchUsers(ignore),
}

const single: { [name: string]: (bus: Client) => Promise<unknown> } = {
  publish: (bus) => bus.publish('news', {}),
  publishText: (bus) => bus.publishText('news', '{}'),
  history: (bus) => bus.history('news', { connectTimeoutMs: Number.POSITIVE_INFINITY }),
  'update a member': (bus) => bus.presence('room', { member: 'eve' }).update({}),
  occupancy: (bus) => bus.occupancy({ users: ['ann'] }),
  revoke: (bus) => bus.revoke('ann'),
  liftBan: (bus) => bus.liftBan('eve'),
}

for (const transport of ['ws', 'sse', 'poll'] as const)
  for (const kind of ['fixed token', 'token function'])
    test(`${transport}, ${kind}: every call tells a banned user so, and works after the ban is lifted`, async (t) => {
      const servers = (await startNodes(t, 2, options)).map(({ url }) => url)
      const open = (token: ConnectOptions['token']): Client => {
        const bus = connect({ ...unhurried, servers, transport, token, onError: ignore })
        t.teardown(() => bus.close())
        return bus
      }
      const sign = () => signToken({ sub: 'eve', ...permissions }, jwtSecret)
      const admin = open(await signToken({ sub: 'admin', ...permissions }, jwtSecret))
      const bus = open(kind === 'fixed token' ? await sign() : sign)
      const running = Object.entries(lasting).map(([name, start]) => ({ name, call: start(bus) }))
      const interrupted = bus.subscribe('orders', ignore)
      await Promise.all([interrupted.ready, ...running.map(({ call }) => call.ready)])

      await admin.revoke('eve', { ban: 'forever' })
      for (const { name, call } of running) await t.rejects(call.done, banned, `${name}, already running`)
      for (const [name, start] of Object.entries(lasting)) await t.rejects(start(bus).ready, banned, name)
      for (const [name, call] of Object.entries(single)) await t.rejects(call(bus), banned, name)

      await admin.publish('orders', { n: 1 })
      await admin.liftBan('eve')
      // The ban has revoked the fixed token for good, and covers the tokens of the next second too.
      const later = await signToken({ sub: 'eve', ...permissions, iat: Math.ceil(Date.now() / 1000) + 2 }, jwtSecret)
      const returned = kind === 'fixed token' ? open(later) : bus
      const events: unknown[] = []
      returned.subscribe('orders', (event) => events.push(event), { from: interrupted.cursor })
      t.match(await until('the missed message', () => events[0]), { message: { n: 1 } })
    })

for (const transport of ['ws', 'sse', 'poll'] as const)
  test(`${transport}: a ban is reported without a new token, and the next call gets one`, async (t) => {
    const servers = (await startNodes(t, 1, options)).map(({ url }) => url)
    const sign = (sub: string) => signToken({ sub, ...permissions }, jwtSecret)
    // After the ban, the application issues a visitor's token.
    const tokens = [await sign('eve')]
    const token = () => tokens.shift() ?? signToken(permissions, jwtSecret)
    const bus = connect({ ...unhurried, servers, transport, token, onError: ignore })
    const admin = connect({ ...unhurried, servers, token: await sign('admin') })
    t.teardown(() => Promise.all([bus.close(), admin.close()]))
    const subscription = bus.subscribe('news', ignore)
    await subscription.ready
    await admin.revoke('eve', { ban: 'forever' })
    await t.rejects(subscription.done, banned)
    await t.resolves(bus.publish('news', {}))
  })

for (const transport of ['ws', 'sse', 'poll'] as const)
  test(`${transport}: a ban is reported although the token has expired, and the application issues no other`, async (t) => {
    const servers = (await startNodes(t, 1, { ...options, jwtLeeway: 0 })).map(({ url }) => url)
    const claims = { sub: 'eve', ...permissions }
    let issued = ''
    let isRefusing = false
    const token = async () => {
      if (isRefusing) throw new Error('status 401')
      issued = await signToken(claims, jwtSecret, { expiresIn: 2 })
      return issued
    }
    const bus = connect({ ...unhurried, servers, transport, token, discover: false, onError: ignore })
    const admin = connect({ ...unhurried, servers, token: await signToken(permissions, jwtSecret) })
    t.teardown(() => Promise.all([bus.close(), admin.close()]))
    const ofOtherTenant = await signToken({ ...claims, tenants: ['other'] }, jwtSecret, { expiresIn: 1 })
    const ask = async (token: string) => {
      const headers = { authorization: `Bearer ${token}` }
      return (await fetch(`${servers[0]}/main/bus/publish`, { method: 'POST', headers })).text()
    }

    await bus.publish('news', {})
    isRefusing = true
    const expiredMs = performance.now() + 2000
    await until('the token has expired', async () => performance.now() > expiredMs && /expired/.test(await ask(issued)))
    await admin.revoke('eve')
    t.match(await ask(issued), 'expired', 'a revocation is not a ban')
    await admin.revoke('eve', { ban: 'forever' })
    await t.rejects(bus.subscribe('news', ignore).done, banned)
    t.match(await ask(ofOtherTenant), 'expired', 'a ban is not revealed to another tenant')
  })

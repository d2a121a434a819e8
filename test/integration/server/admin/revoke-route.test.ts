// The revoke route: who may call it, and what holds once it has responded. test/process/tools/cli/revoke.test.ts covers
// the command, bans and restarts.
import { type Test, test } from 'tap'
import { revocationLimits } from '../../../../src/core/channels/revocations.js'
import { signToken } from '../../../../src/index.js'
import { connect } from '../../../../src/sdk/client/index.js'
import { confirmationLimits } from '../../../../src/server/admin/confirmation.js'
import { surveyLimits } from '../../../../src/server/admin/inspect/surveys.js'
import type { NodeRuntime } from '../../../../src/server/node/node.js'
import { mint } from '../../../support/auth-server.js'
import { expectStatus } from '../../../support/request.js'
import { startNode, startNodes } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

const jwtSecret = 'k'.repeat(32)
const access = { auth: 'jwt', jwtSecret } as const
const sign = (claims: object): Promise<string> => mint({ ...claims }, { key: Buffer.from(jwtSecret) })
const admin = await sign({ admin: true, publish: '*' })
const nowSeconds = (): number => Math.floor(Date.now() / 1000)

const post = async ({ url }: NodeRuntime, path: string, token: string, body: object) => {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
  const response = await fetch(url + path, { method: 'POST', headers, body: JSON.stringify(body) })
  return { status: response.status, text: await response.text(), retryAfter: response.headers.get('retry-after') }
}
const publish = (node: NodeRuntime, token: string) =>
  post(node, '/main/bus/publish', token, { channel: 'a', message: { text: 'later' } })
const clientOf = (t: Test, { url }: NodeRuntime, token: string) => {
  const bus = connect({ ...unhurried, servers: [url], token, discover: false })
  t.teardown(() => bus.close())
  return bus
}

test('a token that no revocation could cover is refused', async (t) => {
  const node = await startNode(t, access)
  const ask = async (claims: object) => publish(node, await sign({ sub: 'eve', publish: '*', ...claims }))
  for (const iat of [Date.now(), nowSeconds() + 3600])
    t.match(await ask({ iat }), { status: 401, text: /iat is in the future: it must be in seconds/ })
  for (const sub of ['', 'a\nb', 'é'.repeat(129)]) t.match(await ask({ sub }), { status: 401, text: /claim sub must/ })
  t.match(await ask({ sub: 'é'.repeat(128), iat: nowSeconds() + 9 }), { status: 200 })
})

test('the token of an issuer whose clock is up to a second ahead is revoked at every node', async (t) => {
  const [first, second] = (await startNodes(t, 2, access)) as [NodeRuntime, NodeRuntime]
  const ahead = await sign({ sub: 7, publish: '*', iat: Date.now() / 1000 + 1 })
  t.equal((await publish(second, ahead)).status, 200)
  await clientOf(t, first, admin).revoke(7)
  for (const node of [first, second]) {
    t.match(await publish(node, ahead), { status: 401, text: /revoked/ })
    t.equal((await publish(node, await sign({ sub: 7, publish: '*', iat: Date.now() / 1000 + 1.01 }))).status, 200)
  }
  t.equal((await post(first, '/main/bus/revoke', admin, { user: 7.5 })).status, 400)
})

test('the permission revoke allows this call within its tenants, and nothing else', async (t) => {
  const key = 'r'.repeat(32)
  const apiKeyFile = `${t.testdir({ keys: `${key} tenants=main,shop-* revoke` })}/keys`
  const node = await startNode(t, { ...access, apiKeyFile })
  const revokeIn = async (tenant: string, token: string, body: object = { user: 'eve' }): Promise<number> =>
    (await post(node, `/${tenant}/bus/revoke`, token, body)).status
  const check = async (token: string): Promise<void> => {
    const statuses = await Promise.all(['shop-1', 'other', '*'].map((tenant) => revokeIn(tenant, token)))
    t.strictSame(statuses, [200, 403, 403])
    t.equal((await publish(node, token)).status, 403)
    t.equal((await post(node, '/main/bus/poll', token, { channels: ['a'], timeout: 0 })).status, 403)
    for (const path of ['/revocations', '/clients', '/metrics'])
      t.equal((await fetch(node.url + path, { headers: { authorization: `Bearer ${token}` } })).status, 403, path)
  }
  const everywhere = await signToken({ sub: 'mod', revoke: true, tenants: '*' }, jwtSecret)
  const scoped = await signToken({ revoke: true, tenants: ['main', 'shop-*'] }, jwtSecret)
  await Promise.all([check(key), check(scoped), t.resolveMatch(revokeIn('*', everywhere), 200)])
  t.equal(await revokeIn('shop-1', admin, { user: 'mod', ban: 'forever' }), 200)
  t.equal(await revokeIn('*', everywhere, { user: 'mod', ban: 'lift' }), 401, 'nobody lifts their own ban')
})

test("one tenant's backend cannot lock an admin out, nor undo an admin's revocation", async (t) => {
  const node = await startNode(t, access)
  const backend = await sign({ revoke: true, tenants: 'main' })
  const tokens = await Promise.all(['root', 'ex'].map((sub) => sign({ sub, admin: true, publish: '*' })))
  const moderator = await sign({ sub: 'mod', revoke: true, tenants: '*' })
  const ban = (user: string, token: string) =>
    expectStatus(post(node, '/main/bus/revoke', token, { user, ban: 'forever' }))
  await Promise.all([ban('root', backend), ban('mod', backend), ban('ex', admin).then(() => ban('ex', backend))])
  const ask = (token: string) => fetch(`${node.url}/revocations`, { headers: { authorization: `Bearer ${token}` } })
  t.match(await Promise.all(tokens.map(ask)), [{ status: 200 }, { status: 401 }])
  t.equal((await publish(node, tokens[0] ?? '')).status, 401, 'the ban holds within the tenant')
  t.equal((await post(node, '/*/bus/revoke', moderator, { user: 'mod', ban: 'lift' })).status, 401)
  t.equal((await post(node, '/other/bus/revoke', moderator, { user: 'eve' })).status, 200)
})

test('a backend with many tenants cannot use up the revocations of others', async (t) => {
  const node = await startNode(t, { ...access, limits: { core: { maxMemory: 30 / revocationLimits.perByte } } })
  const [greedy, other] = await Promise.all(['acme-*', 'bank'].map((tenants) => sign({ revoke: true, tenants })))
  const revokeIn = async (tenant: string, token = '') =>
    (await post(node, `/${tenant}/bus/revoke`, token, { user: 'eve' })).status
  const statuses = await Promise.all(Array.from({ length: 40 }, (_, i) => revokeIn(`acme-${i}`, greedy)))
  t.ok(statuses.includes(429))
  t.strictSame(await Promise.all([revokeIn('bank', other), revokeIn('*', admin)]), [200, 200])
})

test("the retry of a lift in all tenants leaves a tenant's later ban", async (t) => {
  const node = await startNode(t, access)
  const lift = () => expectStatus(post(node, '/*/bus/revoke', admin, { user: 'eve', ban: 'lift', key: 'once' }))
  await expectStatus(post(node, '/*/bus/revoke', admin, { user: 'eve', ban: 'forever' }))
  await lift()
  await expectStatus(post(node, '/main/bus/revoke', admin, { user: 'eve', ban: 'forever' }))
  t.equal((await lift()).status, 200)
  t.match(await publish(node, await sign({ sub: 'eve', publish: '*', iat: nowSeconds() })), { text: /banned/ })
})

test('a full quota of revocations is a final refusal that names its limit', async (t) => {
  const node = await startNode(t, { ...access, limits: { core: { maxMemory: 1 / revocationLimits.perByte } } })
  const bus = clientOf(t, node, admin)
  await bus.revoke('ann')
  await t.rejects(bus.revoke('eve'), { name: 'RefusedError', code: 'quota_exceeded', status: 429 })
  const refusal = await post(node, '/main/bus/revoke', admin, { user: 'eve' })
  t.match(refusal, { status: 429, text: /"limit":"revocations"/, retryAfter: null })
})

test('once revoke has returned, no connection of the user receives a message, however slowly they close', async (t) => {
  const [first, second] = (await startNodes(t, 2, access)) as [NodeRuntime, NodeRuntime]
  const headers = { authorization: `Bearer ${await sign({ sub: 'eve', subscribe: '*' })}` }
  const open = (): Promise<Response> => expectStatus(fetch(`${second.url}/main/bus/events?channel=a`, { headers }))
  const readers = await Promise.all(Array.from({ length: 100 }, open))
  const read = async ({ body }: Response): Promise<string> => {
    let text = ''
    const write = (chunk: Uint8Array): void => {
      text += Buffer.from(chunk)
    }
    // The node cuts the push connection off after its last event, which `fetch` reports as an error.
    await body?.pipeTo(new WritableStream({ write })).catch(() => {})
    return text
  }
  const texts = Promise.all(readers.map(read))
  // Closing these few connections takes longer than a second, as with many thousands.
  const { authenticator = {} } = second.http.server.context
  const { confirm } = Object.getPrototypeOf(authenticator)
  Object.assign(authenticator, {
    confirm(...given: unknown[]) {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 15)
      return confirm.apply(this, given)
    },
  })
  await clientOf(t, first, admin).revoke('eve')
  await expectStatus(publish(first, admin))
  t.strictSame(
    (await texts).filter((text) => text.includes('later') || !text.includes('revoked')),
    [],
  )
})

test('all revocations succeed, even if there are more than the limit of concurrent surveys', async (t) => {
  const [node] = (await startNodes(t, 2, access)) as [NodeRuntime, NodeRuntime]
  const authorization = `Bearer ${admin}`
  const headers = { authorization, 'content-type': 'application/json' }
  const revoke = async (_: unknown, i: number): Promise<number> => {
    const response = await fetch(`${node.url}/main/bus/revoke`, { method: 'POST', headers, body: `{"user":"${i}"}` })
    await response.text()
    return response.status
  }
  const revokeAll = () => Promise.all(Array.from({ length: 5 * surveyLimits.maxOpen }, revoke))
  // The first round opens the connections, so that the requests of the second arrive together.
  for (const _ of [1, 2]) t.strictSame(new Set(await revokeAll()), new Set([200]))
})

test("one caller's backlog of revocations does not delay those of another", async (t) => {
  const node = await startNode(t, access)
  const [eve, ann] = [await sign({ sub: 'eve', revoke: true }), await sign({ sub: 'ann', revoke: true })]
  const held: (() => void)[] = []
  let isHolding = true
  t.capture(node.http.server, 'whenConfirmed', async () => {
    if (isHolding) await new Promise<void>((resolve) => held.push(resolve))
  })
  const revoke = (token: string, user: string) => expectStatus(post(node, '/main/bus/revoke', token, { user }))
  const backlog = Array.from({ length: 2 * confirmationLimits.maxRunning.revocation }, (_, i) =>
    revoke(eve, `user${i}`),
  )
  await until('all are stored', () => node.revocations?.count === backlog.length)
  isHolding = false
  await t.resolves(revoke(ann, 'other'))
  t.equal(held.length, confirmationLimits.maxRunning.revocation / 2)
  for (const release of held) release()
  await Promise.all(backlog)
})

test('a retry with the same key does not undo a later call', async (t) => {
  const [first, second] = (await startNodes(t, 2, access)) as [NodeRuntime, NodeRuntime]
  const revoke = (node: NodeRuntime, ban: string, key: string) =>
    post(node, '/main/bus/revoke', admin, { user: 'eve', ban, key })
  const isAdmitted = async () =>
    (await publish(first, await sign({ sub: 'eve', publish: '*', iat: nowSeconds() + 3 }))).status
  await expectStatus(revoke(first, 'forever', 'one'))
  await expectStatus(revoke(first, 'lift', 'two'))
  t.match(await revoke(second, 'forever', 'one'), { status: 200, text: /"missing":\[\]/ })
  t.equal(await isAdmitted(), 200, 'the ban stays lifted')
  await expectStatus(revoke(first, 'forever', 'three'))
  t.match(await revoke(second, 'lift', 'two'), { status: 200, text: /"missing":\[\]/ })
  t.not(await isAdmitted(), 200, 'the new ban stays')
  t.match(await revoke(first, 'lift', ''), { status: 400, text: /bad_key/ })
})

// Locking a user out: by the command and the library, at every kind of node, and through restarts.
import { type Test, test } from 'tap'
import { signToken } from '../../../../src/index.js'
import { connect } from '../../../../src/sdk/client/index.js'
import { missing } from '../../../../src/shared/missing.js'
import { run } from '../../../support/cli.js'
import { host } from '../../../support/free-port.js'
import { production } from '../../../support/limits.js'
import { startProcess } from '../../../support/node-processes.js'
import { askAnew } from '../../../support/request.js'
import { agreed, embed, secret, startNode, startNodes } from '../../../support/test-nodes.js'
import { until } from '../../../support/until.js'

const jwtSecret = 'k'.repeat(32)
const access = { auth: 'jwt', jwtSecret, secret } as const
const permissions = { subscribe: '*', publish: '*', tenants: '*' }
const admin = await signToken({ sub: 'ops', admin: true }, jwtSecret)
const tokenOf = (sub: string, more = {}): Promise<string> => signToken({ sub, ...permissions, ...more }, jwtSecret)

type Server = { readonly url: string }
const portOf = ({ url }: Server): number => Number(new URL(url).port)
const revoke = ({ url }: Server, ...args: string[]) =>
  run(['revoke', ...args, '--server', url], '', { CARILLON_TOKEN: admin })
/** Reuses its connection, on which a node does not verify the same token again. */
const statusOf = async ({ url }: Server, token: string, tenant = 'main'): Promise<number> => {
  const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
  const response = await fetch(`${url}/${tenant}/bus/publish`, {
    method: 'POST',
    headers,
    body: '{"channel":"b","message":{}}',
  })
  await response.text()
  return response.status
}
const clientOf = (t: Test, { url }: Server, token: string, more = {}) => {
  const bus = connect({ servers: [url], token, discover: false, onError: () => {}, ...more })
  t.teardown(() => bus.close())
  return bus
}
const startThird = async (t: Test, ...flags: string[]) => {
  const folder = t.testdir({ secret, jwtSecret })
  const files = ['--secret-file', `${folder}/secret`, '--auth', 'jwt', '--jwt-secret-file', `${folder}/jwtSecret`]
  const node = await startProcess(t, [...files, '--name', 'third', ...flags])
  await node.answers('/readyz', 200)
  return node
}

test('a user is gone from members, an observer and a worker, and stays out after a rolling restart', async (t) => {
  const options = { ...access, retentionSeconds: 1, maxObserverLag: 5 }
  const members = [...(await startNodes(t, 2, options))]
  const addresses = members.map(({ address }) => address)
  const third = await startThird(t, '--join', addresses.join(), '--workers', '1')
  const observer = await startNode(t, { ...access, name: 'observer', observe: addresses })
  const [eve, bob] = [await tokenOf('eve'), await tokenOf('bob')]
  const subscriptions = [...members, third, observer].flatMap((node) =>
    ['ws', 'sse', 'poll'].map((transport) => clientOf(t, node, eve, { transport }).subscribe('a', () => {})),
  )
  await Promise.all([...subscriptions, clientOf(t, third, bob).subscribe('a', () => {})].map(({ ready }) => ready))
  const countClients = async (): Promise<number> =>
    JSON.parse((await askAnew(third.port, '/clients', undefined, admin)).text).total
  await until('all are connected', async () => (await countClients()) === 13)
  const startMs = performance.now()
  const revoked = clientOf(t, observer, admin).revoke('eve')
  await until('only bob is left', async () => (await countClients()) === 1)
  t.comment(`gone after ${Math.round(performance.now() - startMs)} ms`)
  const answered = ['node-1', 'node-2', 'observer', 'third', 'third worker 1']
  t.strictSame(await revoked, { answered, missing: [], saved: ['third'], unsaved: ['node-1', 'node-2'] })
  for (const { done } of subscriptions) await t.rejects(done, { message: /the token was revoked/ })

  third.cli.process.kill()
  await Promise.all([third.cli.ended, observer.close()])
  for (const name of ['node-1', 'node-2']) {
    await members.shift()?.close()
    members.push(await startNode(t, { ...options, name, join: members.map(({ address }) => address) }))
    await agreed(members)
  }
  for (const node of members) {
    t.equal(await statusOf(node, eve), 401)
    t.equal(await statusOf(node, eve, 'other'), 200, 'the library revokes in its own tenant')
    t.equal(await statusOf(node, await tokenOf('eve')), 200)
  }
})

for (const [title, option, result] of [
  ['a member that was cut off is waited out', '--join', { stdout: /"missing":\[\]/ }],
  ['an observer that was cut off is named', '--observe', { code: 1, stderr: /not confirmed by third/ }],
] as const)
  test(`${title}, and ends the connection when it returns`, async (t) => {
    const { suspectTimeout } = production
    const [node = missing()] = await startNodes(t, 2, { ...access, suspectTimeout })
    const away = await startThird(t, option, node.address, '--suspect-timeout', `${suspectTimeout}`)
    const subscription = clientOf(t, away, await tokenOf('eve')).subscribe('a', () => {})
    await subscription.ready
    away.cli.process.kill('SIGSTOP')
    t.match(await revoke(node, 'eve', '--json'), result)
    away.cli.process.kill('SIGCONT')
    await t.rejects(subscription.done, { message: /the token was revoked/ })
  })

test('a ban refuses new tokens until it is lifted, or ends', async (t) => {
  const node = await startNode(t, { ...access, stateFile: `${t.testdir({})}/state` })
  const bus = clientOf(t, node, admin)
  const laterTokenOf = (user: string) => tokenOf(user, { iat: Date.now() / 1000 + 1.1 })
  const old = await tokenOf('eve')
  const { ticket } = JSON.parse((await askAnew(portOf(node), '/main/bus/ticket', {}, old)).text)
  for (let i = 0; i < 4; i++) t.equal(await statusOf(node, old), 200)
  await bus.revoke('eve')
  t.equal(await statusOf(node, old), 401)
  t.equal(await statusOf(node, await laterTokenOf('eve')), 200, 'a token that is dated over a second later')
  t.match((await askAnew(portOf(node), `/main/bus/events?channel=a&ticket=${ticket}`)).text, /revoked/)
  t.match((await revoke(node, 'eve', '--ban', 'forever')).stdout, /^eve is banned until you lift the ban, in all/)
  await bus.revoke('eve', { ban: 'forever' })
  await bus.revoke('eve')
  t.equal(await statusOf(node, await tokenOf('eve'), 'other'), 401)
  t.match((await revoke(node, '--list')).stdout, /\neve +main +all tokens \(banned\) +never\n.*has 4 revocations/s)
  await t.rejects(bus.liftBan('eve'), { message: /banned from all tenants/ })
  t.equal((await revoke(node, 'eve', '--lift')).code, 0)
  // The node has seen a token from the future, so the latest revocation reaches that much further.
  t.equal(await statusOf(node, await tokenOf('eve', { iat: Date.now() / 1000 + 2.2 })), 200)
  t.equal(await statusOf(node, old), 401)
  await revoke(node, 'bob', '--ban', '24h', '--tenant', 'shop')
  t.equal(await statusOf(node, await tokenOf('bob'), 'shop'), 401)
  t.equal(JSON.parse((await revoke(node, 'bob', '--list', '--json')).stdout).total, 2)
  t.equal((await askAnew(portOf(node), '/clients', undefined, await tokenOf('bob', { admin: true }))).status, 401)
  t.equal(
    node.revocations?.find('bob', () => true, { issuedMs: Date.now() + 5000 }, Date.now() + 86_400_000),
    undefined,
    'a day later',
  )
})

test('the command removes several users from channels, and lists the removals', async (t) => {
  const node = await startNode(t, { ...access, stateFile: `${t.testdir({})}/state` })
  const [eve, bob] = [await tokenOf('eve'), await tokenOf('bob')]
  const { stdout } = await revoke(node, 'eve', 'bob', '--channel', 'x', '--channel', 'y', '--pattern', 'team:*')
  t.match(stdout, /^eve, bob are removed from "x" and "y" and "team:\*", in all tenants/)
  t.equal(await statusOf(node, eve), 200)
  t.equal((await revoke(node, '--channel', 'b', 'eve')).code, 0)
  t.strictSame([await statusOf(node, eve), await statusOf(node, bob)], [403, 200])
  t.match((await revoke(node, '--list')).stdout, /\nbob +\* +team:\*, for tokens up to .*has 7 revocations/s)
  const { revocations } = JSON.parse((await revoke(node, '--list', '--channel', 'b', '--json')).stdout)
  t.match(revocations, { length: 1, 0: { user: 'eve', channel: 'b' } })
  for (const flags of [['--list'], ['--lift']]) t.equal((await revoke(node, 'eve', 'bob', ...flags)).code, 2)
})

test('revoking needs a permission, and a bad request changes nothing', async (t) => {
  const node = await startNode(t, access)
  const ask = async (body: object, token = admin, at: Server = node) =>
    (await askAnew(portOf(at), '/main/bus/revoke', body, token)).status
  t.equal(await ask({ user: 'bob' }, await tokenOf('eve')), 403)
  t.equal(await ask({ user: 'bob' }, admin, await startNode(t)), 400)
  for (const user of [undefined, '', 'a\0b', 'api-key:shop']) t.equal(await ask({ user }), 400)
  for (const ban of [true, '', 'lift', '2020-01-01T00:00:00Z', '2099-01-01T00:00'])
    t.equal(await ask({ user: 'bob', ban }), 400)
  t.equal(node.revocations?.count, 0)
  await t.rejects(clientOf(t, { url: 'http://127.0.0.1:2' }, admin).revoke('bob', { timeoutMs: 1000 }), {
    name: /Unreachable|UnknownOutcome/,
  })
})

test('a program revokes the sessions of its embedded node', async (t) => {
  const node = await embed(t, { listen: `${host}:0`, authenticate: () => ({ sub: 'eve', ...permissions }) })
  const { body } = await fetch(`${node.url}/main/bus/events?channel=a`)
  const chunks: Uint8Array[] = []
  // The node breaks the push connection off after its last event, which `fetch` reports as an error.
  const ended = body?.pipeTo(new WritableStream({ write: (chunk) => void chunks.push(chunk) })).catch(() => {})
  await node.revoke('eve')
  await ended
  t.match(Buffer.concat(chunks).toString(), /revoked/)
  t.equal(await statusOf(node, 'session'), 200)
  await node.revoke('eve', { ban: new Date(Date.now() + 3_600_000) })
  t.equal(await statusOf(node, 'session'), 401)
})

// The purge route and command: who may call them, and what they respond. The rules are in the scenarios of the core.
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { purgeLimits } from '../../../../src/core/channels/purges.js'
import { signToken, type TokenClaims } from '../../../../src/index.js'
import { connect } from '../../../../src/sdk/client/index.js'
import { ApiKey } from '../../../../src/server/auth/api-keys.js'
import { run } from '../../../support/cli.js'
import { scratchFolder } from '../../../support/scratch-folder.js'
import { TcpProxy } from '../../../support/tcp-proxy.js'
import { embed, secret, startNode, startNodes } from '../../../support/test-nodes.js'
import { unhurried } from '../../../support/unhurried.js'
import { until } from '../../../support/until.js'

const jwtSecret = 'k'.repeat(32)

const clientOf = async (t: Test, { url }: { readonly url: string }, claims?: TokenClaims) => {
  const token = claims && (await signToken(claims, jwtSecret))
  const bus = connect({ ...unhurried, servers: [url], token, discover: false })
  t.teardown(() => bus.close())
  return bus
}

test('a purge needs its own permission, and that to publish to each channel and the whole of each pattern', async (t) => {
  const node = await startNode(t, { auth: 'jwt', jwtSecret })
  const forbidden = { code: 'forbidden' }
  const admin = await clientOf(t, node, { admin: true, publish: '*', subscribe: '*' })
  await admin.publish('u:1', {})
  await t.rejects(admin.purge({ channels: 'u:1' }), forbidden)
  const bus = await clientOf(t, node, { purge: true, publish: ['u:1', 'r:1:*'] })
  for (const selection of [{ channels: ['u:1', 'u:2'] }, { patterns: 'u:1*' }, { patterns: 'r:*' }])
    await t.rejects(bus.purge(selection), forbidden)
  await t.rejects(
    (await clientOf(t, node, { purge: true, publish: '*', tenants: 'x' })).purge({ channels: 'u:1' }),
    forbidden,
  )
  t.equal((await admin.history('u:1')).messages.length, 1, 'a refused purge removes nothing')
  t.strictSame(await bus.purge({ channels: 'u:1', patterns: 'r:1:a*' }), { answered: [node.name], missing: [] })
  t.match(await admin.history('u:1'), { messages: { length: 0 }, gap: { reason: 'purged' } })
})

test('an API key may purge only if its line says so, and that permission grants nothing else', (t) => {
  const keys = ['admin', 'publish=*', 'purge'].map((settings) => new ApiKey(`key ${settings}`))
  t.strictSame(
    keys.map(({ mayPurge }) => mayPurge),
    [false, false, true],
  )
  t.match(keys.at(-1), { isAdmin: false, mayRevoke: false, publish: { isEmpty: true }, subscribe: { isEmpty: true } })
  t.end()
})

test('bad input gets an error that says what to do', async (t) => {
  const bus = await clientOf(t, await startNode(t))
  const many = Array.from({ length: purgeLimits.names + 1 }, (_, n) => `u:${n}`)
  for (const channels of [[], many]) await t.rejects(bus.purge({ channels }), /needs 1 to 100 channels or patterns/)
  for (const patterns of ['u', '*:u', 'u:*:*']) await t.rejects(bus.purge({ patterns }), /must end in its only \*/)
  for (const channels of ['u:*', 'u:*:inbox']) await t.rejects(bus.purge({ channels }), /pass it as a pattern/)
  await t.rejects(bus.purge({ channels: 'presence:a' }), /revoke the user/)
  await t.rejects(bus.purge({ channels: '\u0007a' }), { code: 'bad_channel' })
  await t.resolves(bus.purge({ channels: many.slice(1) }))
})

test('an embedded node purges, logs it, and saves the marker before it responds', async (t) => {
  const stateFile = join(t.testdir(), 'state')
  const lines: unknown[] = []
  const log = (...parts: unknown[]) => void lines.push(parts)
  const logger = { debug: log, info: log, warn: log, error: log }
  const node = await embed(t, { stateFile, logger, logLevel: 'info', channelRetention: ['v:*=newest:1d'] })
  await node.publish('v:1', { n: 1 })
  const { saved, unsaved } = await node.purge({ patterns: 'v:*' })
  t.strictSame([...(saved ?? []), ...(unsaved ?? [])], [node.name])
  t.ok(unsaved?.length || readFileSync(stateFile).includes('"purge"'))
  t.strictSame((await node.history('v:1', { from: 'last' })).messages, [])
  t.match(JSON.stringify(lines), /"names":"v:\*"/)
})

test("the command purges at all nodes, and an operator's tools show neither messages nor markers", async (t) => {
  const [a, b] = await startNodes(t, 2)
  if (!a || !b) return
  const bus = await clientOf(t, b)
  for (const channel of ['u:1', 'r:1:x', 'kept']) await bus.publish(channel, { text: 'secret' })
  const { code, stdout } = await run(['purge', '--channel', 'u:1', '--pattern', 'r:1:*', '--server', a.url])
  t.strictSame([code, stdout], [0, `Purged u:1, r:1:* in tenant main.\nConfirmed by ${a.name}, ${b.name}.\n`])
  t.notMatch(await (await fetch(`${b.url}/history?channel=u:1`)).text(), /secret/)
  const top = await (await fetch(`${b.url}/top`)).text()
  t.match(top, /kept/)
  t.notMatch(top, /u:1|r:1/)
  t.match(await run(['purge', '--server', a.url]), { code: 2, stderr: /specify --channel or --pattern/ })
  const everywhere = await run(['purge', '--tenant', '*', '--channel', 'kept', '--server', a.url])
  t.match(everywhere, { code: 1, stdout: /^$/, stderr: /repeat it for each tenant/ })
})

test('a purge and a revocation name an observer that has lost its link, but not one that has stopped', async (t) => {
  const access = { auth: 'jwt', jwtSecret, secret } as const
  const [a, b] = await startNodes(t, 2, access)
  if (!a || !b) return
  const proxy = await TcpProxy.open(t)
  proxy.lay(Number(b.address.split(':')[1]))
  const observe = (name: string, address: string) =>
    startNode(t, { ...access, name, observe: [address], maxObserverLag: 3600 })
  const lost = await observe('lost', `127.0.0.1:${proxy.port}`)
  const stopped = await observe('stopped', b.address)
  const observersAt = (node: typeof a) => node.status().observers ?? []
  const isKnown = ({ ready, settings }: ReturnType<typeof observersAt>[number]) =>
    ready && settings?.maxObserverLag === 3600
  await until('the limits of both are known', () => observersAt(a).filter(isKnown).length === 2)
  const bus = await clientOf(t, a, { purge: true, revoke: true, publish: '*' })

  await stopped.close()
  proxy.lay(undefined)
  proxy.cut()
  await until('no observer is linked', () => [a, b].flatMap(observersAt).length === 0)
  const result = { answered: [a.name, b.name], missing: ['lost'] }
  t.strictSame(await bus.purge({ channels: 'u:1' }), result)
  t.strictSame(await bus.revoke('eve'), { ...result, saved: [], unsaved: result.answered })
  t.ok(lost.ready, 'it still serves')
  t.notMatch(`${lost.status().warnings}`, /max-observer-lag/, 'its limit may differ from that of the members')
})

test('a node that stops just after a purge leaves no purged value in its state file', async (t) => {
  const stateFile = join(scratchFolder(), 'state')
  const node = await startNode(t, { stateFile, channelRetention: ['*=newest:1d'] })
  const bus = await clientOf(t, node)
  await bus.publish('a', { text: 'purged value' })
  await bus.publish('b', { text: 'other value' })
  await until('the values are saved', () => node.stateFile?.flush())
  await bus.purge({ channels: 'a' })
  await node.close()
  t.strictSame(readFileSync(stateFile, 'latin1').match(/\w+ value/g), ['other value'])
})

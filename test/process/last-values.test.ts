// Last values as an application meets them: with tokens and the client library, at each kind of node.
import { setTimeout as sleep } from 'node:timers/promises'
import { test } from 'tap'
import { signToken } from '../../src/index.js'
import { connect } from '../../src/sdk/client/index.js'
import { examineCluster } from '../../src/tools/cli/doctor.js'
import { clientAt, startWays, type Way } from '../support/kinds-of-nodes.js'
import { rollProcesses } from '../support/last-value-processes.js'
import { SocketReader } from '../support/push-clients.js'
import { embed, secret, startNode } from '../support/test-nodes.js'
import { unhurried } from '../support/unhurried.js'
import { until } from '../support/until.js'

const rule = 'sensor:*=newest:30d'
const options = { channelRetention: [rule], retentionSeconds: 1 }
const permissions = { publish: ['*'], subscribe: ['*'], patterns: true }
const sensors = { patterns: ['sensor:*'] }

test('a dashboard opens with its values long after the retention time', async (t) => {
  const ways = await startWays(t, options, ['--channel-retention', rule, '--retention-seconds', '1'])
  const embedded = await embed(t, options)
  const numbers = Array.from({ length: 1200 }, (_, n) => n)
  for (const bus of [clientAt(t, ways[3] as Way, { sub: 'backend', ...permissions }), embedded]) {
    await bus.publish('sensor:gone', { n: -1 })
    await Promise.all(numbers.map((n) => bus.publish(`sensor:${n}`, { n })))
    await bus.publish('sensor:gone', {}, { ttlMs: 1 })
    await bus.publish('chat', {})
  }
  // After 4 × --retention-seconds, the eviction of the chat has become a mark for all channels.
  await sleep(5000)
  for (const bus of [...ways.map((way) => clientAt(t, way, { sub: 'ann', ...permissions })), embedded]) {
    const all = await bus.history(sensors, { from: 'last' })
    const rest = await bus.history(sensors, { from: all.messages[99]?.id ?? '' })
    t.equal(all.gap, undefined)
    t.equal(rest.gap, undefined)
    t.strictSame(
      all.messages.map(({ message }) => message['n']),
      numbers,
    )
    t.strictSame(
      rest.messages.map(({ message }) => message['n']),
      numbers.slice(100),
    )
  }
})

test('a token that fills its quota harms nobody else', async (t) => {
  const jwtSecret = 'k'.repeat(32)
  const shared = { channelRetention: [rule], retentionBytes: 2 ** 20, auth: 'jwt', jwtSecret, secret } as const
  const member = await startNode(t, shared)
  const observer = await startNode(t, { ...shared, observe: [member.address] })
  const reader = clientAt(t, { name: '', url: observer.url, transport: 'poll' }, { sub: 'ann', ...permissions })
  await reader.publish('sensor:first', { n: 1 })
  const publish = async (sub: string, body: object, tenant = 'main'): Promise<string> => {
    const token = await signToken({ sub, tenants: [tenant], ...permissions }, jwtSecret)
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
    const request = { method: 'POST', headers, body: JSON.stringify({ message: {}, ...body }) }
    const response = await fetch(`${observer.url}/${tenant}/bus/publish`, request)
    return `${response.status} ${await response.text()}`
  }
  const sized = (channel: string, length: number) => ({ channel, message: { text: 'x'.repeat(length) } })
  let count = 0
  for (const length of [10_000, 1])
    while (count < 1000 && (await publish('eve', sized(`sensor:${count}`, length))).startsWith('200')) count++
  t.match(await publish('eve', { channel: 'sensor:new' }), /^429 .*last values is full.*"limit":"last_values"/)
  t.match(await publish('eve', sized('sensor:0', 100_000)), /^429/, 'a value cannot grow much')
  t.match(await publish('eve', sized('sensor:0', 11_000)), /^200/, 'a value can be replaced')
  t.match(await publish('ann', { channel: 'sensor:ann' }), /^200/, 'another user has capacity')
  t.match(await publish('eve', { channel: 'sensor:1' }, 'other'), /^200/, 'another tenant has capacity')
  t.match(await publish('eve', { channel: 'sensor:0', ttl: 0.001 }), /^200/, 'a value can be deleted')
  t.match(await publish('eve', { channel: 'sensor:new' }), /^200/, 'which frees its content')
  t.match(await publish('ann', { channels: ['chat', 'sensor:2'] }), /^400 .*has one channel/)
  for (let i = 0; i < 20; i++) t.match(await publish('ann', sized('chat', 100_000)), /^200/)
  t.equal((await reader.history('chat')).gap?.reason, 'evicted')
  t.equal((await reader.history(sensors, { from: 'last' })).messages.length, count + 2, 'other traffic evicts no value')
})

test('a full quota refuses only the values that do not fit, and the doctor warns before', async (t) => {
  const shared = { channelRetention: [rule], maxChannels: 2000, retentionCount: 5000, secret }
  const member = await startNode(t, shared)
  const observer = await startNode(t, { ...shared, observe: [member.address] })
  const bus = connect({ ...unhurried, servers: [observer.url], discover: false })
  t.teardown(() => bus.close())
  const examine = async (): Promise<string> =>
    JSON.stringify(await examineCluster({ server: [member.url], tenant: 'main', timeout: 30 }))
  const publishAll = (channels: readonly string[]): Promise<readonly string[]> =>
    Promise.all(
      channels.map((channel, n) =>
        bus.publish(channel, { n }).then(
          () => 'ok',
          ({ name, code }) => `${name} ${code}`,
        ),
      ),
    )
  const sensorsFrom = (first: number, length: number) => Array.from({ length }, (_, i) => `sensor:${first + i}`)
  t.notMatch(await examine(), /quota/)
  t.strictSame(new Set(await publishAll(sensorsFrom(0, 320))), new Set(['ok']))
  t.match(await examine(), /"warning"[^}]*uses 8\d% of its quota for last values/)
  t.match(
    await (await fetch(`${member.url}/metrics`)).text(),
    /^carillon_quota_usage_ratio\{quota="last_values"\} 0\.8/m,
  )
  await publishAll(sensorsFrom(320, 100))

  // There are enough messages for two batches in flight. The first message is sent alone.
  const isValue = (n: number): boolean => [0, 5, 6, 1500, 2199].includes(n)
  const numbers = Array.from({ length: 2200 }, (_, n) => n)
  const received: unknown[] = []
  await bus.subscribe('chat', ({ message }) => void received.push(message?.['n'])).ready
  t.strictSame(
    await publishAll(numbers.map((n) => (isValue(n) ? `sensor:new:${n}` : 'chat'))),
    numbers.map((n) => (isValue(n) ? 'RefusedError quota_exceeded' : 'ok')),
  )
  await until('the last message', () => received.includes(2198))
  t.strictSame(
    received,
    numbers.filter((n) => !isValue(n)),
  )

  const socket = new SocketReader(Number(new URL(observer.url).port), '/main/bus/socket')
  t.teardown(() => socket.close())
  for (const channel of ['sensor:new', 'chat'])
    await socket.send({ type: 'publish', id: channel, channel, message: {} })
  t.match(await socket.frames.find(({ id }) => id === 'sensor:new'), { error: { code: 'quota_exceeded' } })
  t.match(await socket.frames.find(({ id }) => id === 'chat'), { type: 'published' })
})

test('values survive the replacement of every node', (t) => rollProcesses(t, 2000, 1))

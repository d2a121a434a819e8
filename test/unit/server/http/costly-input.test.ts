// Input that is expensive to process takes bounded time and memory.
import { test } from 'tap'
import { readCookies } from '../../../../src/server/auth/bearer.js'
import { anonymous } from '../../../../src/server/http/access/authenticator.js'
import { InboundQuota } from '../../../../src/server/http/connections/body.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { PushConnection } from '../../../../src/server/http/push/connection.js'
import { PushRegistry } from '../../../../src/server/http/push/registry.js'
import { JsonReader } from '../../../../src/server/json/reader.js'
import { WorkQueue } from '../../../../src/server/runtime/work-queue.js'
import { compare } from '../../../support/compare.js'
import { until } from '../../../support/until.js'

test('escaped keys are compared without decoding them', (t) => {
  t.capture(JsonReader.prototype, 'key', () => t.fail('decoded'))
  const keyIs = (key: string): boolean => {
    const reader = new JsonReader(Buffer.from(`{"${key}":1}`), httpDefaults)
    reader.open()
    return reader.nextMember() && reader.keyIs('on')
  }
  t.strictSame(['\\u006fn', '\\u006F\\u006e', 'o\\n', '\\u006f', '\\u006fnn', '\\u016fn'].filter(keyIs).length, 2)
  t.end()
})

test('only the first cookies of one name are tried', (t) => {
  const cookie = Array.from({ length: 1000 }, (_, i) => `a=${i}`).join('; ')
  t.strictSame(readCookies({ cookie }, 'a'), [...'01234567'])
  t.end()
})

test('a tenant and a user leave inbound bytes to others, but the largest request fits', (t) => {
  const options = { ...httpDefaults, maxInboundBytes: 1000, maxBatchBytes: 100, maxHeaderBytes: 0 }
  const inbound = new InboundQuota(options)
  const sender = (tenant: string, user: string) => ({
    tenant,
    identity: { ...anonymous, user },
    principal: `${tenant} ${user}`,
  })
  const take = (tenant: string, user: string): number => {
    const hold = inbound.openAccount(sender(tenant, user), () => hold(0))
    let bytes = 0
    t.throws(
      () => {
        for (; ; bytes++) hold(bytes + 1)
      },
      { code: 'overloaded' },
    )
    return bytes
  }
  t.equal(take('one', 'alice'), 810, 'the larger body is evicted first')
  t.equal(take('one', 'bob'), 810, 'the larger body is evicted first')
  compare(t, take('two', 'alice'), '>', 0)
  t.doesNotThrow(() =>
    new InboundQuota({ ...options, maxBatchBytes: 1000 }).openAccount(sender('one', 'alice'), () => {})(1000),
  )
  t.end()
})

test('push connections whose tokens expire together end in several turns', async (t) => {
  const parts = {
    options: httpDefaults,
    connections: {},
    workQueue: new WorkQueue({ ...httpDefaults, turnMs: 0 }, () => 0),
  }
  const pushRegistry = new PushRegistry({ ...parts, node: { ready: true, serves: true } } as never)
  const counts = pushRegistry.getOrCreateCounts('ws')
  for (let i = 0; i < 100; i++) {
    const identity = { ...anonymous, untilMs: 0 }
    const socket = { writableLength: 0, cork() {}, uncork() {} }
    const request = { tenant: 'main', identity, connection: { socket }, reportAccess() {}, occupy() {} }
    const end = (): void => pushRegistry.remove(Object.assign(connection, { isClosed: true }))
    const connection: PushConnection = new PushConnection(pushRegistry, request as never, { counts, end })
    pushRegistry.add(connection)
  }
  pushRegistry.check(performance.now())
  await new Promise(setImmediate)
  t.equal(counts.open, 68)
  await until('all have ended', () => counts.open === 0)
})

import type { IncomingHttpHeaders } from 'node:http'
import { test } from 'tap'
import { detachBlock } from '../../../../../src/core/log/block.js'
import type { NewMessage } from '../../../../../src/core/log/record.js'
import type { PublishCommand } from '../../../../../src/server/http/base-request.js'
import { httpDefaults } from '../../../../../src/server/http/limits.js'
import type { Route } from '../../../../../src/server/http/request.js'
import { publish } from '../../../../../src/server/protocols/native/publish.js'
import { readNewMessage } from '../../../../../src/server/protocols/tryton/database-bridge.js'
import { notify } from '../../../../../src/server/protocols/tryton/routes.js'
import { NodeError } from '../../../../../src/shared/errors.js'
import { fc } from '../../../../support/seed.js'
import { messageText } from '../../../../support/single-node.js'
import { commandOf } from './actions.js'

const headersOf = (key?: string): IncomingHttpHeaders =>
  key === undefined ? {} : { 'idempotency-key': Buffer.from(key).toString('latin1') }

const read = (body: string, key?: string): PublishCommand => commandOf(publish, body, headersOf(key))

const parsed = (body: string, key?: string): NewMessage => {
  const [first, ...rest] = read(body, key).messages
  if (!first || rest.length > 0) throw new Error('not one draft')
  return first
}

const filled = (accepted: NewMessage, id: string): string =>
  Buffer.from(messageText({ ...detachBlock(accepted), id }), 'latin1').toString()

const refused = (action: Route['handle'], body: string, headers?: IncomingHttpHeaders): string => {
  try {
    commandOf(action, body, headers)
    return 'accepted'
  } catch (error) {
    if (error instanceof NodeError) return error.code
    throw error
  }
}

/** Only a notification of Tryton may have a `message_id` of its own. */
const notified = (body: string): NewMessage => readNewMessage(Buffer.from(body), 'tryton', httpDefaults)

const one = (message: string, more = ''): string => `{"channel":"a","message":${message}${more}}`

test('a message keeps its bytes when its id is inserted', (t) => {
  const cases: readonly (readonly [message: string, shown: string])[] = [
    ['{}', '{"message_id":"ID"}'],
    ['{ }', '{"message_id":"ID" }'],
    ['{"n":1.0}', '{"message_id":"ID","n":1.0}'],
    ['{ "big" : 12345678901234567890 }', '{"message_id":"ID", "big" : 12345678901234567890 }'],
    ['{"a":1,"a":2,"__proto__":{"x":1e400}}', '{"message_id":"ID","a":1,"a":2,"__proto__":{"x":1e400}}'],
    ['{"a":{"message_id":"inner"}}', '{"message_id":"ID","a":{"message_id":"inner"}}'],
  ]
  const ofTryton: typeof cases = [
    ['{"message_id":"m"}', '{"message_id":"ID"}'],
    ['{"a":1 , "message_id" : "m" , "b":2}', '{"a":1 , "message_id":"ID" , "b":2}'],
    ['{"\\u006dessage_id":"m","b":"\\ud800"}', '{"message_id":"ID","b":"\\ud800"}'],
  ]
  for (const [message, shown] of cases) t.equal(filled(parsed(one(message)), 'ID'), shown)
  for (const [message, shown] of ofTryton) t.equal(filled(notified(one(message)), 'ID'), shown)
  t.end()
})

test('only the id is added to a message, whatever object it is', async (t) => {
  const objects = fc.dictionary(fc.string({ unit: 'binary' }), fc.jsonValue({ stringUnit: 'binary' }))
  const ids = fc.option(fc.string({ unit: 'grapheme-ascii', minLength: 1, maxLength: 40 }), { nil: undefined })
  await fc.assert(
    fc.property(objects, ids, fc.nat(2), (object, ownId, indent) => {
      const { message_id: _, ...plain } = object
      const sent = JSON.stringify(ownId === undefined ? plain : { ...plain, message_id: ownId }, null, indent)
      const accepted = ownId === undefined ? parsed(one(sent)) : notified(one(sent))
      const shown = filled(accepted, 'the id')
      t.ok(accepted.head === '' || accepted.head.endsWith('"message_id":'))
      t.strictSame(JSON.parse(shown), { ...JSON.parse(sent), message_id: 'the id' })
      t.equal(accepted.dedupKey !== undefined, ownId !== undefined)
    }),
    { numRuns: 200 },
  )
})

test('the idempotency key comes from the header or the field key', (t) => {
  t.equal(parsed(one('{}')).dedupKey?.key, undefined)
  t.equal(parsed(one('{}')).dedupKey?.digest, undefined)
  t.equal(parsed(one('{}'), 'h').dedupKey?.key, 'h')
  t.equal(parsed(one('{}', ',"key":"k"')).dedupKey?.key, 'k')
  t.equal(parsed(one('{}', ',"key":"k"'), 'k').dedupKey?.key, 'k')
  t.equal(
    parsed(one('{}'), 'clé').dedupKey?.key,
    parsed(one('{}', ',"key":"clé"')).dedupKey?.key,
    'a header is UTF-8 as a body is',
  )
  t.equal(parsed(one('{}'), '__proto__').dedupKey?.key, '__proto__')
  t.end()
})

test("a message's own message_id is refused, also if it is the idempotency key", (t) => {
  const advice = { code: 'bad_request', message: /message_id is reserved.*rename/ }
  for (const id of ['"m"', '""', '7', 'null', '{}'])
    for (const more of ['', ',"key":"k"', ',"key":"m"']) {
      const item = one(`{"n":1,"message_id":${id}}`, more)
      t.throws(() => read(item), advice)
      t.throws(() => read(`{"messages":[${one('{}')},${item}]}`), { errors: [{ index: 1, ...advice }] })
    }
  t.throws(() => read(one('{"\\u006dessage_id":"m"}')), advice)
  t.end()
})

test('the digest depends only on the body and the channel', (t) => {
  const digest = parsed(one('{"a":1}'), 'k').dedupKey?.digest
  t.type(digest, 'number')
  t.equal(parsed(one('{"a":1}'), 'other').dedupKey?.digest, digest)
  t.equal(parsed('{ "message":{"a":1}, "channel":"\\u0061" }', 'k').dedupKey?.digest, digest)
  t.not(parsed(one('{"a":2}'), 'k').dedupKey?.digest, digest)
  t.not(parsed('{"channel":"b","message":{"a":1}}', 'k').dedupKey?.digest, digest)
  t.end()
})

test('min_replicas is parsed, and ack has no effect, for a single message and for a batch', (t) => {
  const plain = read(one('{}'))
  t.match(plain, { minReplicas: 1 })
  t.match(read(one('{}', ',"ack":"local","min_replicas":1')), { minReplicas: 1 })
  t.match(read(one('{}', ',"min_replicas":2')), { minReplicas: 2 })
  t.match(read(one('{}', ',"ack":"local","min_replicas":2')), { minReplicas: 2 })
  const many = read(`{"messages":[${one('{"n":1}', ',"key":"k1"')},${one('{"n":2}')}],"min_replicas":2}`)
  t.match(many, { minReplicas: 2 })
  t.strictSame(
    many.messages.map((each) => each.dedupKey?.key),
    ['k1', undefined],
  )
  t.strictSame(
    many.messages.map((each) => filled(each, 'i')),
    ['{"message_id":"i","n":1}', '{"message_id":"i","n":2}'],
  )
  const outcome = { ok: true, ids: ['a'], replicas: 1, duplicates: [false] } as const
  t.equal(read(`{"messages":[${one('{}')}]}`).format(outcome), '{"message_ids":["a"],"replicas":1}')
  t.end()
})

test('invalid publishes are refused', (t) => {
  const batch = (count: number): string => `{"messages":[${Array.from({ length: count }, () => one('{}')).join(',')}]}`
  // biome-ignore format: a table
  const cases: readonly (readonly [body: string, code: string])[] = [
    ['', 'bad_json'], ['{', 'bad_json'], [`${one('{}')} x`, 'bad_json'], ['\ufeff{}', 'bad_json'],
    ['[]', 'bad_request'], ['"text"', 'bad_request'], ['null', 'bad_request'], ['{}', 'bad_request'],
    ['{"channel":"a"}', 'bad_request'], ['{"message":{}}', 'bad_request'],
    [one('[]'), 'bad_request'], [one('null'), 'bad_request'], [one('"{}"'), 'bad_request'],
    ['{"channel":1,"message":{}}', 'bad_request'], ['{"channel":null,"message":{}}', 'bad_request'],
    ['{"channel":"","message":{}}', 'bad_channel'], ['{"channel":"\\u0000","message":{}}', 'bad_channel'],
    ['{"channel":"a\\nb","message":{}}', 'bad_channel'], ['{"channel":"\\u0085","message":{}}', 'bad_channel'],
    ['{"channel":"\\ud800","message":{}}', 'bad_channel'],
    [`{"channel":"${'x'.repeat(257)}","message":{}}`, 'bad_channel'],
    [`{"channel":"${'é'.repeat(129)}","message":{}}`, 'bad_channel'],
    ['{"channel":"a","channel":"a","message":{}}', 'bad_request'],
    ['{"channel":"a","chann\\u0065l":"b","message":{}}', 'bad_request'],
    [one('{"message_id":"a","message_id":"b"}'), 'bad_request'],
    [one('{}', ',"key":""'), 'bad_key'], [one('{}', ',"key":"\\udfff"'), 'bad_key'], [one('{}', ',"key":1'), 'bad_request'],
    [one('{}', `,"key":"${'k'.repeat(257)}"`), 'bad_key'],
    [one('{}', ',"ack":"none"'), 'bad_request'], [one('{}', ',"ack":true'), 'bad_request'],
    [one('{}', ',"min_replicas":0'), 'bad_request'], [one('{}', ',"min_replicas":1.5'), 'bad_request'],
    [one('{}', ',"min_replicas":"2"'), 'bad_request'], [one('{}', ',"min_replicas":1e400'), 'bad_request'],
    [one('{}', ',"min_replicas":9007199254740993'), 'bad_request'],
    ['{"messages":[]}', 'bad_request'], ['{"messages":{}}', 'bad_request'], ['{"messages":[1]}', 'bad_request'],
    ['{"messages":[{"channel":"a"}]}', 'bad_request'], [`{"messages":[${one('{}')}],"channel":"a"}`, 'bad_request'],
    [batch(1001), 'bad_request'], [batch(1000), 'accepted'],
    [one(`{"d":${'['.repeat(63)}${']'.repeat(63)}}`), 'bad_json'], [one(`{"d":${'['.repeat(62)}${']'.repeat(62)}}`), 'accepted'],
    [one(`{"d":"${'x'.repeat(2 ** 20 - 8)}"}`), 'accepted'], [one(`{"d":"${'x'.repeat(2 ** 20 - 7)}"}`), 'too_large'],
    [`{"channel":"${'é'.repeat(128)}","message":{}}`, 'accepted'], ['{"channel":"a/../b %00","message":{}}', 'accepted'],
    ['{"channel":"__proto__","message":{}}', 'accepted'], ['{"channel":"constructor","message":{}}', 'accepted'],
    ['{"channel":"a","message":{},"toString":1,"__proto__":{"message":1}}', 'bad_request'],
  ]
  for (const [body, code] of cases) t.equal(refused(publish, body), code, body.slice(0, 80))
  t.equal(refused(publish, one('{}', ',"key":"k"'), headersOf('other')), 'bad_key')
  t.equal(refused(publish, batch(2), headersOf('k')), 'bad_key', 'one key for many')
  t.equal(refused(publish, one('{}'), headersOf('k'.repeat(257))), 'bad_key')
  t.equal(refused(publish, one('{}', ',"key":"é"'), headersOf('é')), 'accepted')
  t.equal(refused(publish, one('{}'), { 'idempotency-key': '\xe9' }), 'bad_key', 'a header that is not UTF-8')
  t.end()
})

test('notify builds a Tryton notification, and refuses invalid fields', (t) => {
  const toNewMessage = (body: string, key?: string): NewMessage => {
    const [first] = commandOf<PublishCommand>(notify, body, headersOf(key)).messages
    if (!first) throw new Error('no draft')
    return first
  }
  const full = toNewMessage('{"title":"T \\u00e9\\ud800","body":"B","priority":3,"user":7,"client":"c-1"}', 'k')
  t.equal(full.channel, 'client:c-1', 'client wins over user')
  t.equal(
    filled(full, 'i'),
    '{"message_id":"i","type":"notification","title":"T \\u00e9\\ud800","body":"B","priority":3}',
  )
  t.equal(full.dedupKey?.key, 'k')
  const least = toNewMessage('{"title":"","user":"7","client":null,"body":null,"priority":null}')
  t.equal(least.channel, 'user:7')
  t.equal(filled(least, 'i'), '{"message_id":"i","type":"notification","title":"","body":null,"priority":1}')
  // biome-ignore format: a list
  const cases = [
    '{"user":1}', '{"title":"t"}', '{"title":"t","user":null}', '{"title":1,"user":1}', '{"title":null,"user":1}',
    '{"title":"t","user":1,"body":2}', '{"title":"t","user":1,"priority":4}', '{"title":"t","user":1,"priority":-1}',
    '{"title":"t","user":1,"priority":1.5}', '{"title":"t","user":1,"priority":"1"}', '{"title":"t","user":true}',
    '{"title":"t","user":-1}', '{"title":"t","user":{}}', '{"title":"t","client":[]}',
  ]
  for (const body of cases) t.equal(refused(notify, body), 'bad_request', body)
  t.equal(refused(notify, '{"title":"t","client":"\\u0007"}'), 'bad_channel')
  t.end()
})

test('an unknown field is refused, and so is min_replicas inside a batch', (t) => {
  t.equal(refused(publish, one('{}', ',"colour":"red"')), 'bad_request')
  t.equal(refused(publish, `{"messages":[${one('{}', ',"colour":"red"')}]}`), 'bad_request')
  t.throws(() => read(`{"messages":[${one('{}', ',"min_replicas":2')}]}`), /min_replicas applies to the whole request/)
  t.end()
})

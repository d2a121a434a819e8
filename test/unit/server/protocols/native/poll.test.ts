import { test } from 'tap'
import type { Route } from '../../../../../src/server/http/request.js'
import { poll } from '../../../../../src/server/protocols/native/poll.js'
import { pollForTryton } from '../../../../../src/server/protocols/tryton/routes.js'
import { NodeError } from '../../../../../src/shared/errors.js'
import { commandOf, type PollCommand } from './actions.js'

const read = (action: Route['handle'], body: string, prefer?: string): PollCommand =>
  commandOf(action, body, prefer === undefined ? {} : { prefer })

const refused = (action: Route['handle'], body: string): string => {
  try {
    read(action, body)
    return 'accepted'
  } catch (error) {
    if (error instanceof NodeError) return error.code
    throw error
  }
}

const names = (count: number): string => JSON.stringify(Array.from({ length: count }, (_, i) => `c${i}`))

test('a native poll is parsed with all its fields, and missing ones get their defaults', (t) => {
  t.hasStrict(read(poll, '{"channels":["a","b","a"],"cursor":"1.x","limit":7,"timeout":2.5}'), {
    tenant: 'main',
    channels: ['a', 'b'],
    from: { cursor: '1.x' },
    limit: 7,
    waitMs: 2500,
    lenientMs: undefined,
  })
  t.match(read(poll, '{"channels":["a"]}'), { from: 'now', limit: 100, waitMs: 30_000 })
  t.equal(read(poll, '{"channels":["a"],"cursor":null}').from, 'now')
  t.equal(read(poll, '{"channels":["a"],"cursor":"earliest"}').from, 'earliest')
  t.equal(read(poll, '{"channels":["a"],"timeout":1e9}').waitMs, 300_000, 'a long timeout is cut')
  t.ok(Object.is(read(poll, '{"channels":["a"],"timeout":-0}').waitMs, 0))
  t.equal(read(poll, `{"channels":${names(1000)}}`).channels.length, 1000)
  t.end()
})

test('Prefer: wait applies if the body has no timeout', (t) => {
  const wait = (prefer: string, more = ''): number => read(poll, `{"channels":["a"]${more}}`, prefer).waitMs
  t.equal(wait('wait=7'), 7000)
  t.equal(wait('respond-async, WAIT = "7"'), 7000)
  t.equal(wait('wait=7; x=1'), 7000)
  t.equal(wait('wait=999999999'), 300_000)
  t.equal(wait('wait=7', ',"timeout":1'), 1000)
  for (const other of ['wait=-1', 'wait=0.5', 'wait=soon', 'await=7', 'wait=7x', 'wait', ''])
    t.equal(wait(other), 30_000, other)
  t.end()
})

test('a Tryton poll treats an invalid id as none', (t) => {
  const recent = { recentMs: 300_000 }
  t.hasStrict(read(pollForTryton, '{"channels":["client:1"],"last_message":"x"}'), {
    tenant: 'main',
    channels: ['client:1'],
    from: { cursor: 'x' },
    limit: 1,
    waitMs: 300_000,
    lenientMs: 300_000,
  })
  for (const id of ['null', '7', '{}', '[""]', 'true', '1e400']) {
    t.strictSame(read(pollForTryton, `{"channels":["a"],"last_message":${id}}`).from, recent, id)
  }
  t.strictSame(read(pollForTryton, '{"channels":["a"]}').from, recent)
  t.strictSame(read(pollForTryton, '{"channels":["a"],"last_message":""}').from, { cursor: '' })
  t.strictSame(read(pollForTryton, '{"channels":"a"}').channels, ['a'])
  t.end()
})

test('invalid polls are refused', (t) => {
  // biome-ignore format: a table
  const both: readonly (readonly [body: string, code: string])[] = [
    ['', 'bad_json'], ['{"channels":["a"]', 'bad_json'], ['{"channels":["a"]}{}', 'bad_json'], ['[]', 'bad_request'],
    ['{}', 'bad_request'], ['{"channels":[]}', 'bad_request'], ['{"channels":null}', 'bad_request'],
    ['{"channels":{}}', 'bad_request'], ['{"channels":[1]}', 'bad_request'], ['{"channels":[null]}', 'bad_request'],
    ['{"channels":[["a"]]}', 'bad_request'], ['{"channels":[""]}', 'bad_channel'], ['{"channels":["\\u0000"]}', 'bad_channel'],
    ['{"channels":["a\\ud800"]}', 'bad_channel'], [`{"channels":["${'x'.repeat(257)}"]}`, 'bad_channel'],
    ['{"channels":["a"],"channels":["b"]}', 'bad_request'], [`{"channels":${names(1001)}}`, 'bad_request'],
    ['{"channels":[bad]}', 'bad_json'], ['{"channels":["__proto__","constructor","..","a/b","é","e\u0301"]}', 'accepted'],
  ]
  for (const [body, code] of both) {
    t.equal(refused(poll, body), code, body.slice(0, 60))
    t.equal(refused(pollForTryton, body), code, body.slice(0, 60))
  }
  const deep = `{"channels":["a"],"info":{"x":${'['.repeat(63)}${']'.repeat(63)}}}`
  for (const route of [poll, pollForTryton]) t.equal(refused(route, deep), 'bad_json')
  // biome-ignore format: a table
  const native: readonly (readonly [member: string, code: string])[] = [
    ['"limit":0', 'bad_request'], ['"limit":1001', 'bad_request'], ['"limit":-1', 'bad_request'], ['"limit":1.5', 'bad_request'],
    ['"limit":"5"', 'bad_request'], ['"limit":null', 'bad_request'], ['"limit":[5]', 'bad_request'], ['"limit":1e400', 'bad_request'],
    ['"limit":NaN', 'bad_json'], ['"limit":1,"limit":2', 'bad_request'], ['"limit":1000', 'accepted'], ['"limit":1.0', 'accepted'],
    ['"timeout":-1', 'bad_request'], ['"timeout":"5"', 'bad_request'], ['"timeout":1e400', 'bad_request'], ['"timeout":null', 'bad_request'],
    ['"cursor":1', 'bad_cursor'], ['"cursor":{}', 'bad_cursor'], ['"cursor":[]', 'bad_cursor'], ['"cursor":false', 'bad_cursor'],
  ]
  for (const [member, code] of native) t.equal(refused(poll, `{"channels":["a"],${member}}`), code, member)
  t.equal(refused(poll, '{"channels":"a"}'), 'bad_request', 'a string for a list, from anybody but Tryton')
  t.end()
})

// The OpenAPI document is valid, and describes the fields and errors that the code has.
import { test } from 'tap'
import { pollFields } from '../../../../../src/server/protocols/native/poll.js'
import {
  nativeItemFields,
  publishFields,
  publishFrameFields,
} from '../../../../../src/server/protocols/native/publish.js'
import {
  subscribeFrameFields,
  subscribeRequestFields,
} from '../../../../../src/server/protocols/native/subscriptions.js'
import { tokenFields, unsubscribeFields } from '../../../../../src/server/protocols/native/websocket.js'
import { notifyFields, trytonFields } from '../../../../../src/server/protocols/tryton/routes.js'
import { errorTable } from '../../../../../src/shared/errors.js'
import { ajv, at, keysAt, text } from './openapi.js'

test('every reference is valid, and every schema compiles', (t) => {
  const refs = new Set(Array.from(text.matchAll(/\$ref: '#\/(.*?)'/g), ([, ref = '']) => ref))
  t.strictSame(
    [...refs].filter((ref) => !at(...ref.split('/'))),
    [],
  )
  for (const name of keysAt('components', 'schemas')) t.ok(ajv.getSchema(`openapi#/components/schemas/${name}`), name)
  t.end()
})

test('every operation has its own operationId', (t) => {
  const ids = keysAt('paths').flatMap((path) =>
    keysAt('paths', path).map((method) => at('paths', path, method, 'operationId')),
  )
  t.notOk(ids.includes(undefined))
  t.equal(new Set(ids).size, ids.length)
  t.end()
})

test('every error code is listed with its status', (t) => {
  for (const [code, { status }] of Object.entries(errorTable))
    if (status !== 500) t.match(text, new RegExp(`- ${status}: .*\\b${code}\\b`), code)
  t.end()
})

test('every field of a request is described, and nothing else', (t) => {
  const cases: readonly (readonly [schemas: readonly string[], fields: readonly string[]])[] = [
    [['OutgoingMessage'], nativeItemFields.names],
    [['Publish'], publishFields.names],
    [['Poll'], pollFields.names],
    [['TrytonPoll'], trytonFields.names],
    [['Notify'], notifyFields.names],
    [['Subscription'], subscribeRequestFields.names],
    [['SubscribeFrame'], subscribeFrameFields.names],
    [['UnsubscribeFrame'], unsubscribeFields.names],
    [['AuthenticateFrame'], tokenFields.names],
    [['PublishFrame'], publishFrameFields.names],
  ]
  for (const [schemas, fields] of cases) {
    const described = schemas.flatMap((name) => keysAt('components', 'schemas', name, 'properties'))
    t.strictSame(described.sort(), [...fields].sort(), schemas.join())
  }
  t.end()
})

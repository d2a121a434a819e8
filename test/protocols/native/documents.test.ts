import { Ajv2020 } from 'ajv/dist/2020.js'
import { test } from 'tap'
import { asyncapi, eventData, replyFrames, requestFrames } from '../../../src/api/asyncapi.js'
import { notifyFields } from '../../../src/api/notify.js'
import { openapi } from '../../../src/api/openapi.js'
import { pollFields, trytonFields } from '../../../src/api/poll.js'
import { itemFields, publishFields } from '../../../src/api/publish.js'
import { routeOf, routes, unknownPath } from '../../../src/api/routes.js'
import type { Schema } from '../../../src/api/schemas.js'
import { statuses } from '../../../src/http/errors.js'
import { httpDefaults } from '../../../src/http/limits.js'
import { channelFields, requestFields } from '../../../src/http/streaming/websocket-requests.js'

const at = (document: unknown, ...path: readonly string[]): Schema =>
  path.reduce((value, name) => (value as Schema)[name] as Schema, document as Schema)

const api = openapi(httpDefaults)

test('every route is described, and nothing else', (t) => {
  t.same(Object.keys(at(api, 'paths')).sort(), routes.map(({ path }) => path).sort())
  for (const { path, methods } of routes) {
    t.same(
      Object.keys(at(api, 'paths', path)),
      methods.map((method) => method.toLowerCase()),
      path,
    )
    t.ok(routeOf(path.replace('{database}', 'main'), httpDefaults), `${path} is there`)
  }
  t.end()
})

test('every status of a refusal stands somewhere, with its codes', (t) => {
  const documented = new Map<string, string>()
  for (const { path, methods } of routes)
    for (const method of methods)
      for (const [status, { description }] of Object.entries(
        at(api, 'paths', path, method.toLowerCase(), 'responses'),
      ) as [string, Schema][])
        documented.set(status, String(description))
  for (const [code, status] of Object.entries(statuses))
    if (status < 500 || status === 503) t.match(documented.get(`${status}`), code, `${status} ${code}`)
  t.end()
})

const propertiesOf = (name: string): string[] => Object.keys(at(api, 'components', 'schemas', name, 'properties'))

test('every field of a request is described, and nothing else', (t) => {
  const item: readonly string[] = itemFields.names
  const all = publishFields.names
  const cases: readonly (readonly [name: string, fields: readonly string[]])[] = [
    ['PublishOne', all.filter((field) => field !== 'messages')],
    ['PublishMany', all.filter((field) => !item.includes(field))],
    ['Poll', pollFields.names],
    ['Bus', trytonFields.names],
    ['Notify', notifyFields.names],
  ]
  for (const [name, fields] of cases) {
    t.not(fields.length, 0)
    t.same(propertiesOf(name).sort(), [...fields].sort(), name)
  }
  t.same([...requestFields.names].sort(), ['id', 'type'])
  t.same([...channelFields.names].sort(), ['channels', 'from'])
  t.end()
})

test('all schemas can be used, and all that they refer to is there', (t) => {
  const { components } = asyncapi(httpDefaults)
  const ajv = new Ajv2020({ strict: true, strictRequired: false, allowUnionTypes: true })
  ajv.addVocabulary(['components'])
  const all = [...Object.values({ ...eventData(), ...replyFrames(), ...requestFrames() })]
  for (const schema of all) t.ok(ajv.compile({ ...schema, components }))
  t.end()
})

test('an unknown path that ends like a known one names it', (t) => {
  for (const [target, words] of [
    ['/bus/publish', /^there is nothing at this path; use \/main\/bus\/publish,/],
    ['/events?channel=a', /use \/main\/bus\/events,/],
    ['/nowhere', /^there is nothing at this path$/],
    ['/', /^there is nothing at this path$/],
  ] as const)
    t.match(unknownPath(target), words, target)
  t.end()
})

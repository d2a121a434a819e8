import { poll, pollForTryton } from '../src/api/poll.js'
import { publish } from '../src/api/publish.js'
import type { Action, ApiRequest } from '../src/api/request.js'
import { anonymous } from '../src/http/access/authenticator.js'
import { maxTextLength } from '../src/http/fast-path/connection.js'
import { KnownHeads } from '../src/http/fast-path/known-heads.js'
import { httpDefaults as options } from '../src/http/limits.js'
import { JsonReader } from '../src/json/reader.js'
import { shared } from '../src/json/string-end.js'
import { type Case, callCase, type Part, payload } from './part.js'

const cursor = '1.R7kT4V--.R7kT4V--A1b2c33abc.R7kT4V--D1e2f33abc.R7kT4V--G1h2i33abc.s0me'

const request: ApiRequest = {
  context: { options },
  database: 'main',
  headers: {},
  identity: anonymous,
  publish: () => {},
  poll: () => {},
}

const reading = (what: string, action: Action, body: string): Case =>
  callCase(what, () => {
    // Requests arrive in the shared read buffer. Short ones are also available as a string.
    const end = shared.write(body)
    const text = end > maxTextLength ? '' : body
    return () => action(request, new JsonReader(shared, options, 0, end, text))
  })

const one = (bytes: number): string => `{"channel":"news","message":{${payload(bytes)}}`
const many = (count: number, bytes: number): string =>
  `{"messages":[${Array.from({ length: count }, () => one(bytes)).join(',')}]}`

/** Parses bodies into inputs of the core. */
export const json: Part = {
  name: 'json',
  cases: [
    reading('publish, 200 B', publish, one(200)),
    reading('publish, 16 KiB', publish, one(16_384)),
    reading('publish, 100 of 200 B', publish, many(100, 200)),
    reading('poll', poll, `{"channels":["news"],"cursor":"${cursor}","timeout":20,"limit":1000}`),
    reading("Tryton's poll", pollForTryton, `{"channels":["client:1","user:1"],"last_message":"${cursor}"}`),
  ],
}

const head = (more = ''): string =>
  `${[
    'POST /main/bus/publish HTTP/1.1',
    'Host: 127.0.0.1:7400',
    'Content-Type: application/json',
    'Content-Length: 238',
    'User-Agent: python-requests/2.32',
    'Accept: */*',
  ].join('\r\n')}${more}\r\n\r\n`

/** Fails if the request does not take the measured path. */
const recognised = (shapes: KnownHeads, text: string, isOne = true): KnownHeads => {
  if ((shapes.of(text) !== undefined) !== isOne) throw new Error('this head is not read as it was')
  return shapes
}

/** Recognises request heads. */
export const shape: Part = {
  name: 'shape',
  cases: [
    callCase('a head seen before', () => {
      const shapes = recognised(new KnownHeads(options), head())
      const bytes = Buffer.from(head())
      // A new string each time, as on arrival. Its hash is not computed yet.
      return () => shapes.of(bytes.toString('latin1'))
    }),
    callCase('a head with a key of its own', () => {
      const shapes = recognised(new KnownHeads(options), head('\r\nIdempotency-Key: order'))
      return (i) => shapes.of(head(`\r\nIdempotency-Key: order-${i}`))
    }),
    callCase('a head for node:http', () => {
      const shapes = recognised(new KnownHeads(options), head('\r\nTransfer-Encoding: chunked'), false)
      return (i) => shapes.of(head(`\r\nTransfer-Encoding: chunked, ${i}`))
    }),
  ],
}

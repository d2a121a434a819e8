// The paths at which Tryton's clients reach the bus.
import { test } from 'tap'
import { compare, pair, post } from '../../http/compare-paths.js'

const body = '{"channels":["a"],"last_message":null}'

/** trytond serves these directly, or redirects them with 308 to the usual path. */
const accepted = [
  '/main/bus',
  '/main//bus',
  '//main/bus',
  '//main//bus',
  '/main//bus?a=1',
  '/main///bus',
  '///main/bus',
  '/main/%62us',
  '/m%61in//b%75%73',
  'http://h/main//bus',
]

const refused = ['/main/bus/', '/main//bus/', '/main/./bus', '/main/BUS', '/main/bus;a', '/main//bus/poll']

test('a node accepts every path that trytond accepts for the bus', async (t) => {
  const servers = await pair(t)
  for (const target of accepted) {
    for (const headers of [[], ['X-Odd: 1'], ['Connection: close']]) {
      const { responses, inputs } = await compare(servers, Buffer.from(post(target, body, ...headers)), [])
      t.match(responses, /^HTTP\/1.1 200 OK\r\n/, target)
      t.match(JSON.parse(inputs), [{ tenant: 'main', channels: ['a'] }])
    }
  }
  for (const target of refused) {
    const { responses, inputs } = await compare(servers, Buffer.from(post(target, body)), [])
    t.match(responses, /^HTTP\/1.1 404 /, target)
    t.equal(inputs, '[]')
  }
  const other = `GET /main//bus HTTP/1.1\r\nHost: h\r\n\r\n`
  t.match((await compare(servers, Buffer.from(other), [])).responses, /^HTTP\/1.1 405 .*Allow: POST, OPTIONS/s)
})

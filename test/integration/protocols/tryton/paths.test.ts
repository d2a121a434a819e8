import { test } from 'tap'
import { compare, pair, post } from '../../http/compare-paths.js'

const body = '{"channels":["a"],"last_message":null}'

/** trytond answers these at once, or redirects them with 308 to the usual path. */
const taken = [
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
  const stages = await pair(t)
  for (const target of taken) {
    for (const headers of [[], ['X-Odd: 1'], ['Connection: close']]) {
      const { answers, inputs } = await compare(stages, Buffer.from(post(target, body, ...headers)), [])
      t.match(answers, /^HTTP\/1.1 200 OK\r\n/, target)
      t.match(JSON.parse(inputs), [{ tenant: 'main', channels: ['a'] }])
    }
  }
  for (const target of refused) {
    const { answers, inputs } = await compare(stages, Buffer.from(post(target, body)), [])
    t.match(answers, /^HTTP\/1.1 404 /, target)
    t.equal(inputs, '[]')
  }
  const other = `GET /main//bus HTTP/1.1\r\nHost: h\r\n\r\n`
  t.match((await compare(stages, Buffer.from(other), [])).answers, /^HTTP\/1.1 405 .*Allow: POST, OPTIONS/s)
})

// The routes with which the example page stops a node of a trial cluster, or requests a response.
import { test } from 'tap'
import { TestServer } from '../../../support/test-server.js'

const cases = {
  '/example/stop?node=node-2': { action: 'stop', name: 'node-2' },
  '/example/respond?id=1': { action: 'respond', name: '1' },
}

for (const [target, expected] of Object.entries(cases))
  test(`only pages of the node itself can request ${target}, and only in a trial cluster`, async (t) => {
    const server = await TestServer.set(t, { corsOrigins: ['*'] })
    const ask = async (...headers: readonly string[]): Promise<number> => {
      const connection = await server.open()
      connection.write([`POST ${target} HTTP/1.1`, ...headers, 'Content-Length: 0', '\r\n'].join('\r\n'))
      return (await connection.reply()).status
    }
    const own = [`Host: 127.0.0.1:${server.port}`, `Origin: http://127.0.0.1:${server.port}`]
    const hasButton = async (...headers: readonly string[]): Promise<boolean> =>
      (await server.ask('GET', '/example', undefined, headers)).body.includes('class="trial"')

    t.equal(await ask(...own), 404, 'a usual node has no such path')
    t.equal(await hasButton(), false)

    const requests: object[] = []
    server.server.admin.sendTrialRequest = (request) => requests.push(request)
    t.equal(await hasButton(), true)
    t.equal(await hasButton('X-Forwarded-For: 10.0.0.1'), false, 'the buttons would not work through a proxy')
    const refused = {
      'no page': [own[0] ?? ''],
      'a page of another port': [own[0] ?? '', 'Origin: http://127.0.0.1:1'],
      'a local file': [own[0] ?? '', 'Origin: null'],
      'a site whose name leads here': ['Host: evil.example:7400', 'Origin: http://evil.example:7400'],
      'a page that came through a proxy': [...own, 'X-Forwarded-For: 10.0.0.1'],
    }
    for (const [name, headers] of Object.entries(refused)) t.equal(await ask(...headers), 403, name)
    t.equal((await server.ask('GET', target, undefined)).status, 405, 'a link or an image')
    t.strictSame(requests, [])
    t.equal(await ask(...own), 200)
    t.strictSame(requests, [expected])
  })

// The connection from a node to trytond.
import { readFileSync } from 'node:fs'
import { createServer } from 'node:https'
import type { AddressInfo } from 'node:net'
import { test } from 'tap'
import { Trytond } from '../../../../../src/server/protocols/tryton/trytond-client.js'
import { Authority } from '../../../../support/certificates.js'
import { waitLimitMs } from '../../../../support/until.js'

test('over TLS trytond is known by the name in its URL, not by the host that the client requested', async (t) => {
  const { cert, key } = new Authority(t.testdir(), 'ca').issue('trytond')
  const names: string[] = []
  const server = createServer({
    cert: readFileSync(cert),
    key: readFileSync(key),
    SNICallback: (name, done) => {
      names.push(name)
      done(null)
    },
  })
  await new Promise<void>((resolve) => server.listen(0, 'localhost', resolve))
  t.teardown(() => server.close())
  const trytond = new Trytond(`https://localhost:${(server.address() as AddressInfo).port}`)
  t.teardown(() => trytond.close())
  // The certificate is not trusted, but the client sends the name before it checks that.
  await t.rejects(trytond.listDatabases('tryton.example.org', '', AbortSignal.timeout(waitLimitMs)))
  t.strictSame(names, ['localhost'])
})

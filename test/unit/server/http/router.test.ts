// Which route and tenant the target of a request names.
import { test } from 'tap'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { Router } from '../../../../src/server/http/router.js'

const [root, bus] = [{ path: '/' }, { path: '/{tenant}/bus' }]
const router = new Router(httpDefaults)
router.add([root, bus])

test('a target may be a whole URL, even without a path', (t) => {
  t.strictSame(router.find('http://node'), { route: root, tenant: '', query: '' })
  t.strictSame(router.find('http://node?a'), { route: root, tenant: '', query: 'a' })
  t.strictSame(router.find('http://node/caf%C3%A9/bus?a'), { route: bus, tenant: 'café', query: 'a' })
  t.equal(router.find('main/bus'), undefined)
  t.end()
})

test('a tenant needs a name that survives in a URL', (t) => {
  for (const name of ['', '.', '..', '%00', '%C3', 'é'])
    t.throws(() => router.find(`/${name}/bus`), { code: 'bad_request' }, name)
  t.end()
})

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'tap'
import { readSecrets } from '../../../src/config/secrets.js'
import { resolveOptions } from '../../../src/config/validate.js'
import { bearer, secret, startAuthServer } from '../../support/auth-server.js'

const key = 'a-key-of-a-server'

test('settings after an API key limit its rights', async (t) => {
  const asked = {
    publish: ['/shop/bus/publish', '{"channel":"orders:1","message":{}}'],
    'publish elsewhere': ['/shop/bus/publish', '{"channel":"other","message":{}}'],
    'another tenant': ['/main/bus/publish', '{"channel":"orders:1","message":{}}'],
    read: ['/shop/bus/poll', '{"channels":["orders:1"],"timeout":0}'],
  } as const
  const cases = [
    ['', [200, 200, 200, 200], 200],
    ['name=shop', [200, 200, 200, 200], 200],
    ['tenants=shop,archive', [200, 200, 403, 200], 403],
    ['publish=orders:*,news', [200, 403, 200, 403], 403],
    ['subscribe=orders:* tenants=shop', [403, 403, 403, 200], 403],
    ['admin', [403, 403, 403, 403], 200],
  ] as const
  const tokens = cases.map(([settings], i) => `${key}-${i} ${settings}`)
  const { server } = await startAuthServer(t, { tokens })
  for (const [i, [settings, statuses, admin]] of cases.entries()) {
    const headers = [bearer(`${key}-${i}`), 'X-Forwarded-For: 10.0.0.1']
    const replies = Object.values(asked).map(([path, body]) => server.post(path, body, headers))
    t.strictSame(
      (await Promise.all(replies)).map(({ status }) => status),
      statuses,
      `"${settings}"`,
    )
    t.equal((await server.ask('GET', '/metrics', undefined, headers)).status, admin)
  }
})

test('a line of the file that can not be understood is named by its number', async (t) => {
  const file = join(t.testdir({}), 'keys')
  const options = resolveOptions({ auth: 'jwt', jwtSecret: secret, apiKeyFile: file })
  const wrong = ['tenant=shop', 'publish=', 'publish', 'publish=a publish=b', 'admin=yes', 'name=a name=b']
  for (const settings of wrong) {
    writeFileSync(file, `${key}\n\n${key}-2 ${settings}\n`)
    await t.rejects(readSecrets(options), { code: 'bad_option', message: new RegExp(`^line 3 of ${file} (may|names)`) })
  }
  writeFileSync(file, 'short publish=everything-there-is\n')
  await t.rejects(readSecrets(options), {
    message: /^line 1 of .*: the key must be text, from 16 to 4096 characters long$/,
  })
})

test('a line that would leave a key more rights than it seems to say is refused', async (t) => {
  const file = join(t.testdir({}), 'keys')
  const options = resolveOptions({ auth: 'jwt', jwtSecret: secret, apiKeyFile: file })
  const cases = [
    [`${key} name=shop,publish=orders`, /^line 1 .* separate settings by spaces/],
    [`${key} tenants=shop;subscribe=news`, /^line 1 .* separate settings by spaces/],
    [`${key} name=prometheus,admin`, /^line 1 .* separate settings by spaces/],
    [`${key}\n\n${key} subscribe=news`, /^line 3 .* repeats the key of line 1/],
    [`${key} # removed`, /has a comment/],
  ] as const
  for (const [text, message] of cases) {
    writeFileSync(file, text)
    await t.rejects(readSecrets(options), { code: 'bad_option', message }, text)
  }
  writeFileSync(file, `${secret} # old`)
  await t.rejects(readSecrets(resolveOptions({ secretFile: file })), { message: /has a comment/ })
})

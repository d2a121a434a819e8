// Errors in the file of API keys.
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'tap'
import { readSecrets } from '../../../../src/server/config/secrets.js'
import { resolveOptions } from '../../../../src/server/config/validate.js'
import { secret } from '../../../support/auth-server.js'

const key = 'a-key-of-a-server'

test('an invalid line of the file is reported with its number', async (t) => {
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

test('a line that would give a key more permissions than it appears to is refused', async (t) => {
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

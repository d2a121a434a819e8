// The file of API keys, and the key in CARILLON_API_KEY.
import { test } from 'tap'
import { ApiKey } from '../../../../src/server/auth/api-keys.js'
import { parseApiKeyFile, parseApiKeyVariable } from '../../../../src/server/config/api-key-file.js'

const key = 'a-key-of-a-server'

const listPermissions = (line: string) => {
  const { publish, subscribe, readsPatterns, seesOccupancy, mayRevoke, mayPurge, isAdmin } = new ApiKey(line)
  const all = { readsPatterns, seesOccupancy, mayRevoke, mayPurge, isAdmin }
  return [...publish.all, ...subscribe.all, ...Object.entries(all).flatMap(([name, has]) => (has ? name : []))]
}

test('a key has only the permissions that its line names', (t) => {
  t.strictSame(listPermissions(`${key} name=shop tenants=shop publish=orders`), ['orders'])
  t.strictSame(listPermissions(`${key} purge`), ['mayPurge'])
  t.end()
})

test('the key in the variable has every permission but admin, unless it has settings', (t) => {
  const all = ['*', '*', 'readsPatterns', 'seesOccupancy', 'mayRevoke', 'mayPurge']
  t.strictSame(listPermissions(parseApiKeyVariable(`${key}\n`)), all)
  t.strictSame(listPermissions(parseApiKeyVariable(`${key} publish=a`)), ['a'])
  t.throws(() => parseApiKeyVariable(`${key} name=shop`), /CARILLON_API_KEY\) gives its key no permission/)
  t.end()
})

test('comments are ignored, and a # inside a key or name is none', (t) => {
  const text = `# The shop\r\n${key} publish=#news # since May\r\n\r\n  #${key}-2 admin\r${key}#3 revoke`
  t.strictSame(parseApiKeyFile(text, 'keys'), [`${key} publish=#news`, `${key}#3 revoke`])
  t.end()
})

test('an invalid line is reported with its number and its cause', (t) => {
  const malformed = ['tenant=shop', 'publish=', 'publish', 'admin=yes']
  const hidden = ['name=shop,publish=orders', 'tenants=shop;subscribe=news', 'name=prometheus,admin']
  const cases = [
    ...malformed.map((settings) => [`${key}-2 ${settings}`, 'may have only']),
    ...hidden.map((settings) => [`${key}-2 ${settings}`, 'separate settings by spaces']),
    ...['', 'name=shop', 'tenants=shop patterns', '# admin'].map((settings) => [
      `${key}-2 ${settings}`,
      'no permission',
    ]),
    [`${key}-2 publish=a publish=b`, 'names publish twice'],
    [`${key}-2 publish="orders:*"`, 'has quotes in publish'],
    [`${key}-2 publish=orders:*,`, 'has an empty item in publish'],
    ['subscribe=response:*,cancel:* occupancy', 'begins with a setting'],
    [`${key} subscribe=news`, 'repeats the key of line 1'],
    ['short publish=everything-there-is', 'from 16 to 4096 characters'],
  ]
  for (const [line, cause] of cases) {
    const message = new RegExp(`^line 3 of keys .*${cause}`)
    t.throws(() => parseApiKeyFile(`${key} admin\n\n${line}\n`, 'keys'), { code: 'bad_option', message }, `${line}`)
  }
  t.end()
})

test('a file without keys is refused, with a command whose key is limited', (t) => {
  t.throws(() => parseApiKeyFile('# none\n', 'keys'), /^keys has no key: .* publish=\*" >> keys$/)
  t.end()
})

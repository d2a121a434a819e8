// The errors with which a node refuses to start, before it opens a port.

import { join } from 'node:path'
import { test } from 'tap'
import { createNode } from '../../../../src/index.js'
import { startNode } from '../../../support/test-nodes.js'

test('a missing, empty or short secret file is an error', async (t) => {
  await t.rejects(createNode({ secretFile: '/nowhere/secret' }), {
    code: 'bad_option',
    message: /nowhere.secret of --secret-file/,
  })
  const folder = t.testdir({ empty: ' \n\n', short: 'short\n' })
  const [empty, short] = [join(folder, 'empty'), join(folder, 'short')]
  await t.rejects(createNode({ secretFile: empty }), { code: 'bad_option', message: /^the secret in \S+ is missing: / })
  await t.rejects(createNode({ secretFile: short }), {
    code: 'bad_option',
    message: `line 1 of ${short} must be text, from 32 to 4096 characters long: make one with "openssl rand -base64 32 > ${short}"`,
  })
})

test('a node refuses to start on Bun', async (t) => {
  process.versions['bun'] = '1.5.0'
  const starting = startNode(t)
  delete process.versions['bun']
  await t.rejects(starting, { code: 'bad_option', message: /cannot run on Bun: start it with Node\.js/ })
})

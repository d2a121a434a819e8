// Runs the tests in docs/examples/testing, which docs/guides/testing.md explains, with Vitest and pytest.
// Each suite must also fail for an application that has the bugs which the guide promises to find.
import { writeFileSync } from 'node:fs'
import { basename, delimiter, dirname, join } from 'node:path'
import { test } from 'tap'
import { run } from '../../support/cli.js'
import { carillon } from '../../support/paths.js'
import { waitLimitMs } from '../../support/until.js'
import { requirePackage } from '../debian.js'
import { source } from '../python/python.js'
import { examplePrograms, read, readExample } from './markdown.js'
import { reactProjectWith } from './project.js'

const guide = 'docs/guides/testing.md'
const paths = examplePrograms.filter((path) => path.startsWith('docs/examples/testing/'))
const examples = Object.fromEntries(paths.map((path) => [basename(path), read(path)]))

/** The time limits of Vitest and the Testing Library are too short for a busy machine. */
const patience = {
  'vitest.config.js': `export default { test: {
    testTimeout: ${waitLimitMs},
    expect: { poll: { timeout: ${waitLimitMs} } },
    setupFiles: ['./patience.js'],
    maxWorkers: 1,
  } }`,
  'patience.js': `import { configure } from '@testing-library/dom'\nconfigure({ asyncUtilTimeout: ${waitLimitMs} })`,
}

/** Checks the options that the guide recommends. */
const optionsTest = `import { expect, test } from 'vitest'
  import { startNode } from './start-node.js'
  test('a user is offline', async () => {
    const node = await startNode({ ${/`(trackUsers.*?)`/.exec(read(guide))?.[1]}, auth: 'jwt', jwtSecret: 'k'.repeat(32) })
    await expect.poll(async () => (await node.occupancy({ users: ['42'] })).users).toEqual({ 42: 'offline' })
  })`

test('the tests for Vitest pass, and find bugs', async (t) => {
  const application = readExample('testing/orders.ts')
  const folder = reactProjectWith(t, { ...patience, ...examples, 'options.test.ts': optionsTest })
  // Vitest needs a newer Node.js than Carillon does.
  const vitest = (...args: string[]) => {
    const command = [join(folder, 'node_modules/vitest/vitest.mjs'), 'run', '--root', folder, ...args]
    return run(command, '', { NO_COLOR: '1' }, process.execPath)
  }

  const { code, stdout, stderr } = await vitest()
  t.match({ code, stdout, stderr }, { code: 0, stdout: /Tests {2}7 passed \(7\)/, stderr: /^$/ })

  const faulty = application.replace(/subscribe: \[.*?\]/, "subscribe: ['user:*']").replace('return false', 'throw 0')
  writeFileSync(join(folder, 'orders.ts'), faulty)
  t.match(await vitest('permissions.test', 'failures.test'), { code: 1, stdout: /Tests {2}2 failed \| 1 passed/ })
})

test('the tests for pytest pass, and find bugs', async (t) => {
  requirePackage('python3-pytest')
  const application = readExample('testing/orders.py').replace('timeout=2', 'timeout=10')
  const folder = t.testdir({ ...examples, 'orders.py': application })
  writeFileSync(join(folder, 'carillon'), `#!/bin/sh\nexec node "${carillon}" "$@"\n`, { mode: 0o755 })
  const env = { PATH: [folder, dirname(process.execPath)].join(delimiter), PYTHONPATH: source }
  const pytest = (...args: string[]) =>
    run(['-B', '-m', 'pytest', '-p', 'no:cacheprovider', folder, ...args], '', env, requirePackage('python3'))

  t.match(await pytest(), { code: 0, stdout: / 3 passed in / })

  writeFileSync(join(folder, 'orders.py'), application.replace("[f'user:{user_id}']", "['user:*']"))
  t.match(await pytest('-k', 'not outage'), { code: 1, stdout: / 1 failed, 1 passed/ })
})

import { spawn, spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { createInterface } from 'node:readline'
import { test } from 'tap'
import { fromRoot } from '../support/paths.js'
import { until } from '../support/until.js'
import { whyNot } from './debian.js'

const real = (name: string): string => fromRoot('test/interop', name)

/** With a PATH without any program. */
const install = (folder: string): ReturnType<typeof spawnSync> =>
  spawnSync('/bin/bash', [real('install.sh'), folder], { env: { PATH: '/nowhere' }, encoding: 'utf8' })

test('without apt-get, the script names the missing packages and succeeds', (t) => {
  const folder = t.testdir({ packages: 'here /bin/sh\nno-such-package /no/such/file\n' })
  const why = 'end to end: skipped: there is no apt-get here to install no-such-package\n'
  t.match(install(folder), { status: 0, stderr: why })
  t.end()
})

test('where all is installed, nothing is done', (t) => {
  const folder = t.testdir({ packages: 'here /bin/sh\n' })
  t.match(install(folder), { status: 0, stderr: 'end to end: all of the packages are installed\n' })
  t.end()
})

test('the end-to-end tests name the missing packages', (t) => {
  t.equal(
    whyNot(() => true),
    false,
  )
  t.equal(
    whyNot((path) => !/nginx|chromium/.test(path)),
    'not installed: nginx-light chromium',
  )
  t.end()
})

test('processes of a test end even if the test is killed', async (t) => {
  const killed = spawn(process.execPath, [fromRoot('dist/test/support/kill-on-exit-child.js')], {
    stdio: ['ignore', 'pipe', 'inherit'],
  })
  t.teardown(() => killed.kill('SIGKILL'))
  const [line] = await new Promise<[string]>((resolve) => {
    createInterface({ input: killed.stdout }).once('line', (...args) => resolve(args as [string]))
  })
  const { pid, folder }: { pid: number; folder: string } = JSON.parse(line)
  t.ok(process.kill(pid, 0))
  killed.kill('SIGKILL')
  await until('its process is gone', () => {
    try {
      return !process.kill(pid, 0)
    } catch {
      return true
    }
  })
  await until('its folder is gone', () => !existsSync(folder))
})

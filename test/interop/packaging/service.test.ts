import { spawnSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'tap'
import { peerDefaults } from '../../../src/server/cluster/mesh/limits.js'
import { defaults } from '../../../src/server/config/options.js'
import { httpDefaults } from '../../../src/server/http/limits.js'
import { heapOption } from '../../../src/server/runtime/supervised-process.js'
import { formatDefaultConfig } from '../../../src/tools/cli/config.js'
import { compare } from '../../support/compare.js'
import { requirePackage } from '../debian.js'
import { optionsOf, textOf } from './repository.js'

const unit = textOf('docs/deploy/carillon.service')

const settings = (name: string): readonly string[] =>
  [...unit.matchAll(new RegExp(`^${name}=(.*)$`, 'gm'))].map(([, value = '']) => value)

const setting = (name: string): string => {
  const [value, more] = settings(name)
  if (value === undefined || more !== undefined) throw new Error(`${name} must be there once`)
  return value
}

test('the systemd unit runs a valid command with the documented configuration', (t) => {
  const folder = t.testdir({ 'carillon.toml': formatDefaultConfig() })
  const [program, ...args] = setting('ExecStart').replace('/etc/carillon', folder).split(' ')
  t.equal(program, 'carillon')
  t.match(args.join(' '), folder)
  t.strictSame(optionsOf(args), { ...defaults, stateFile: `/var/lib/${setting('StateDirectory')}/state` })
  t.end()
})

test('the unit reloads by SIGHUP, and allows enough time to drain and enough open files', (t) => {
  t.equal(setting('ExecReload'), 'kill -HUP $MAINPID')
  t.strictSame([setting('Type'), setting('NotifyAccess')], ['notify', 'all'], 'a child of the node reports its start')
  t.equal(setting('Environment'), `NODE_OPTIONS=${heapOption}`)
  t.equal(setting('Restart'), 'on-failure')
  t.equal(setting('RestartForceExitStatus'), 'SIGHUP', 'a reload before Node.js has started')
  t.equal(setting('RestartPreventExitStatus'), '2', 'wrong usage')
  compare(t, Number(setting('TimeoutStopSec')), '>', defaults.drainTimeout)
  compare(t, Number(setting('LimitNOFILE')), '>', httpDefaults.maxConnections + peerDefaults.maxLinks)
  t.end()
})

test('systemd accepts the unit, and rates its exposure as low', (t) => {
  const file = join(t.testdir(), 'carillon.service')
  // The program exists only where the package is installed.
  writeFileSync(file, unit.replace(/^ExecStart=carillon/m, `ExecStart=${process.execPath}`))
  const analyze = (...args: string[]) => spawnSync(requirePackage('systemd'), [...args, file], { encoding: 'utf8' })
  const verified = analyze('verify')
  t.match({ status: verified.status, stderr: verified.stderr }, { status: 0, stderr: '' })
  const secure = analyze('security', '--offline=true', '--threshold=15', '--no-pager')
  t.equal(secure.status, 0, secure.stdout.split('\n').at(-2) ?? secure.stderr)
  t.end()
})

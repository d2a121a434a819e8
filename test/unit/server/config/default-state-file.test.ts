// Which nodes get a default state file, and that no two share one.
import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'tap'
import { chooseDefaultStateFile, imageStateVariable } from '../../../../src/server/config/default-state-file.js'
import { defaults } from '../../../../src/server/config/options.js'

const none = { path: '', similar: [] }

const choose = (
  options = {},
  config = '',
  environment: NodeJS.ProcessEnv = { XDG_STATE_HOME: '/state' },
  platform: NodeJS.Platform = 'linux',
) => chooseDefaultStateFile({ ...defaults, auth: 'jwt', ...options }, config, environment, platform) ?? none

test('only a member with --auth at a stable address gets one', (t) => {
  t.match(choose().path, /^\/state\/carillon\/[0-9a-f]{16}-127\.0\.0\.1_7400\.state$/)
  const others = { auth: 'none', stateFile: 'off', observe: ['a:1'], jetstream: 'nats://a', listen: '127.0.0.1:0' }
  for (const [name, value] of Object.entries(others)) t.equal(choose({ [name]: value }), none, name)
  t.end()
})

test('each project and node has its own, which a new secret does not change', (t) => {
  const all = [
    choose(),
    choose({ listen: '127.0.0.1:7401' }),
    choose({ listen: '127.0.0.2:7400' }),
    choose({ cluster: 'other' }),
    choose({ jwtSecretFile: '/a/secret' }),
    choose({ jwtKeyFile: '/a/key' }),
    choose({ jwtSecretFile: '/a/secret' }, '/a/carillon.toml'),
    choose({ jwtSecretFile: '/a/secret' }, '/b/carillon.toml'),
  ]
  t.equal(new Set(all.map(({ path }) => path)).size, all.length)
  t.strictSame(choose({ jwtSecret: 'new' }), choose({ jwtSecret: 'old' }))
  t.end()
})

test('without a config file, the working folder counts by the name under which it was entered', (t) => {
  const link = join(t.testdir({}), 'current')
  symlinkSync(process.cwd(), link)
  const pathIn = (PWD: string, config = '') =>
    choose({ jwtSecretFile: '/secret' }, config, { XDG_STATE_HOME: '/s', PWD }).path
  t.not(pathIn(link), pathIn(process.cwd()))
  t.equal(pathIn('/'), pathIn(process.cwd()), 'a variable that names another folder is outdated')
  t.equal(pathIn(link, '/c.toml'), pathIn(process.cwd(), '/c.toml'))
  t.end()
})

test('it lies where the platform keeps state', (t) => {
  const folderOn = (platform: NodeJS.Platform, environment: NodeJS.ProcessEnv) =>
    dirname(choose({}, '', environment, platform).path)
  t.equal(folderOn('linux', { XDG_STATE_HOME: 'relative' }), join(homedir(), '.local/state/carillon'))
  t.equal(folderOn('darwin', {}), join(homedir(), 'Library/Application Support/carillon'))
  t.equal(folderOn('win32', { LOCALAPPDATA: '/local' }), join('/local/carillon'))
  t.equal(choose({}, '', {}, 'win32'), none, 'without a home')
  t.end()
})

test('the image has one only on a mounted volume', (t) => {
  t.equal(choose({}, '', { [imageStateVariable]: t.testdir({}) }), none)
  t.equal(choose({}, '', { [imageStateVariable]: '/dev' }).path, '/dev/state')
  t.equal(choose({ listen: '127.0.0.1:7401' }, '', { [imageStateVariable]: '/dev' }).path, '/dev/state-7401')
  t.end()
})

test('a new file names those that the node may have used before', (t) => {
  const environment = { XDG_STATE_HOME: t.testdir({}) }
  const { path } = choose({}, '', environment)
  t.equal(choose({ stateFile: `${path}.new` }, '', environment), none, 'nothing is saved yet')
  mkdirSync(`${path}.lock`, { recursive: true })
  writeFileSync(path, '')
  const similarTo = (options: object, config = '') => choose(options, config, environment).similar
  const withFile = (stateFile: string) => choose({ stateFile }, '', environment)
  t.throws(() => withFile(`${path}.new`), /is new, but this node has saved its state in .*: move or delete that/)
  t.strictSame([withFile(path), withFile('off')], [none, none])
  const listen = '0.0.0.0:7400'
  t.strictSame([similarTo({}, '/moved.toml'), similarTo({ listen })], [[path], [path]])
  t.strictSame(similarTo({}), [])
  const member = { listen, join: ['a:1'] }
  t.strictSame([similarTo({ listen }, '/moved.toml'), similarTo(member)], [[path], [path]])
  writeFileSync(join(`${path}.lock`, 'socket'), '')
  t.strictSame(similarTo(member), [], 'the file of a running peer')
  t.strictSame([similarTo({ listen }), similarTo(member, '/moved.toml')], [[path], [path]])
  t.end()
})

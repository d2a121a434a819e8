import { spawn, spawnSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { test } from 'tap'
import { parse } from 'yaml'
import { peerDefaults } from '../../../src/server/cluster/mesh/limits.js'
import { defaults, type Options } from '../../../src/server/config/options.js'
import { httpDefaults } from '../../../src/server/http/limits.js'
import type { NodeRuntime } from '../../../src/server/node/node.js'
import { heapOption } from '../../../src/server/runtime/supervised-process.js'
import { mint } from '../../support/auth-server.js'
import { Authority } from '../../support/certificates.js'
import { run } from '../../support/cli.js'
import { compare } from '../../support/compare.js'
import { freePort, host } from '../../support/free-port.js'
import { testDefaults } from '../../support/limits.js'
import { carillon } from '../../support/paths.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { requirePackage } from '../debian.js'
import { blockWith } from '../docs/markdown.js'
import { type Instruction, stagesOf } from './dockerfile.js'
import { manifest, optionsOf, root, textOf } from './repository.js'

const [build = [], final = []] = stagesOf(textOf('Dockerfile'))
const all = (server: readonly Instruction[], word: string): readonly Instruction[] =>
  server.filter((each) => each.word === word)
const one = (word: string): readonly string[] => {
  const [found, more] = all(final, word)
  if (!found || more) throw new Error(`${word} must be there once`)
  return found.words
}

const composeFiles = ['compose.yaml', 'docs/deploy/compose.jetstream.yaml']
const variables = all(final, 'ENV').flatMap(({ words }) => words)

test('Dockerfile: all copied files exist, and nothing else gets into the build', (t) => {
  const copied = [...build, ...final].filter(({ word, flags }) => word === 'COPY' && flags.length === 0)
  const paths = copied.flatMap(({ words }) => words.slice(0, -1))
  for (const path of paths) t.ok(existsSync(join(root, path)), path)
  const [first, ...allowed] = textOf('.dockerignore')
    .split('\n')
    .filter((line) => line !== '' && !line.startsWith('#'))
  t.equal(first, '*')
  t.strictSame(allowed.sort(), [...new Set(paths)].map((path) => `!${path}`).sort())
  t.strictSame(
    all(final, 'COPY')
      .filter(({ flags }) => flags[0] === '--from=build')
      .map(({ words }) => words),
    [
      ['/usr/bin/tini', '/usr/local/bin/tini'],
      ['/build/node_modules', 'node_modules'],
      ['/build/dist', 'dist'],
    ],
  )
  t.end()
})

test('Dockerfile: runs without root and stops by SIGTERM, without a shell', (t) => {
  for (const server of [build, final]) t.match(server[0]?.words[0], /^node:26-/, 'a release with long-term support')
  t.match(manifest.engines.node, />=26/)
  t.strictSame(one('USER'), ['1000:1000'])
  t.strictSame(one('STOPSIGNAL'), ['SIGTERM'])
  t.strictSame(variables.slice(0, 2), ['NODE_ENV=production', `NODE_OPTIONS=${heapOption}`])
  t.strictSame(
    one('EXPOSE'),
    [defaults.listen, defaults.peerListen].map((address) => address.split(':')[1]),
  )
  const [folder = ''] = one('WORKDIR')
  const link = all(final, 'RUN').map(({ words }) => words.join(' '))
  t.strictSame(link, [
    `ln -s ${join(folder, manifest.bin.carillon)} /usr/local/bin/carillon`,
    'install -d -o 1000 -g 1000 -m 700 /var/lib/carillon',
  ])
  for (const word of ['HEALTHCHECK', 'ENTRYPOINT', 'CMD']) t.ok(all(final, word)[0]?.isExec, `${word} is a list`)
  t.strictSame(one('ENTRYPOINT'), ['tini', '-s', '--', 'carillon'])
  t.end()
})

test('Dockerfile: the node listens for a published port, but never without authentication unless it is asked to', (t) => {
  const env = Object.fromEntries(variables.map((variable) => variable.split('=')))
  t.throws(() => optionsOf(one('CMD'), env), /0\.0\.0\.0:7400 is open to other machines.*--auth jwt/)
  t.equal(optionsOf(['start', '--insecure'], env).listen, '0.0.0.0:7400')
  const file = join(t.testdir({ 'own.toml': 'listen = "127.0.0.1:8400"' }), 'own.toml')
  t.equal(optionsOf(['start', '--config', file], env).listen, '127.0.0.1:8400', 'a config file overrides the image')
  t.end()
})

test('HEALTHCHECK: 0 while the node is ready; 1 when it is not ready or unreachable', async (t) => {
  const [program, ...args] = one('HEALTHCHECK')
  t.equal(program, 'carillon')
  const node = await startNode(t)
  await until('ready', () => node.ready)
  const unready = createServer((_request, response) => response.writeHead(503).end())
  await new Promise<void>((resolve) => unready.listen(0, host, resolve))
  t.teardown(() => unready.close())
  const address = unready.address()
  const health = (port: number | string) => run(args, '', { CARILLON_SERVER: `http://${host}:${port}` })
  const [ready, joining, dead] = await Promise.all([
    health(new URL(node.url).port),
    health(typeof address === 'object' && address ? address.port : 0),
    health(await freePort()),
  ])
  t.match(ready, { code: 0, stdout: '', stderr: '' })
  t.match(joining, { code: 1, stderr: /is not ready \(503\)/ })
  t.match(dead, { code: 1, stderr: /is unreachable/ })
})

// test/soak/packaging/probes.test.ts measures what this costs.
test('HEALTHCHECK: runs once a minute, and Compose adds no check of its own', (t) => {
  t.ok(all(final, 'HEALTHCHECK')[0]?.flags.includes('--interval=60s'))
  for (const file of composeFiles) t.notMatch(textOf(file), 'healthcheck')
  t.end()
})

test('in each Compose file, one service builds the image, and none pulls it', (t) => {
  for (const file of composeFiles) {
    const { a, b, c } = parse(textOf(file), { merge: true }).services
    t.equal([a, b, c].filter(({ build }) => build).length, 1, file)
    for (const service of [a, b, c]) t.equal(service.pull_policy, 'never', file)
  }
  t.end()
})

test('HEALTHCHECK: follows the flags and variables of the node, also to TLS', async (t) => {
  const folder = t.testdir()
  const { cert, key } = new Authority(folder, 'ca').issue('node')
  const flags = ['--listen', `${host}:${await freePort()}`, '--peer-listen', `${host}:0`, '--tls-key', key]
  const env = { PATH: process.env['PATH'], CARILLON_TLS_CERT: cert }
  // As in a container, the node is the first process of its namespace.
  const namespace = ['--pid', '--fork', '--kill-child', '--mount-proc']
  const container = spawn('unshare', [...namespace, process.execPath, carillon, 'start', ...flags], {
    env,
    stdio: 'ignore',
  })
  t.teardown(() => container.kill('SIGKILL'))
  const enter = [`--pid=/proc/${container.pid}/ns/pid_for_children`, `--mount=/proc/${container.pid}/ns/mnt`]
  const isHealthy = (): boolean =>
    spawnSync('nsenter', [...enter, process.execPath, carillon, 'health'], { env }).status === 0
  t.ok(await until('it is healthy', isHealthy))
})

test('Dockerfile: the image has the packages for JetStream and Tryton, and none for development', (t) => {
  const cwd = t.testdir({ 'package.json': textOf('package.json'), 'package-lock.json': textOf('package-lock.json') })
  const prune = all(build, 'RUN').at(-1)?.words.join(' ')
  // With an empty cache, npm fails if the image would get a package that the lock file does not pin.
  const { status, stderr } = spawnSync('sh', ['-c', `${prune} --package-lock-only --offline --cache empty`], {
    cwd,
    encoding: 'utf8',
  })
  t.equal(status, 0, stderr)
  const { packages } = JSON.parse(readFileSync(join(cwd, 'package-lock.json'), 'utf8'))
  const names = [
    'pg',
    '@nats-io/jetstream',
    '@nats-io/transport-node',
    'ws',
    'tap',
    'typescript',
    '@typescript/native',
    'ai',
    'socket.io',
    'socket.io-adapter',
    '@types/node',
  ]
  t.strictSame(
    names.filter((name) => `node_modules/${name}` in packages),
    names.slice(0, 4),
  )
  t.end()
})

interface Service {
  readonly command: readonly string[]
  readonly environment: { readonly [name: string]: string }
  readonly ports: readonly string[]
  readonly secrets: readonly string[]
  readonly volumes: readonly string[]
  readonly stop_grace_period: string
  readonly ulimits: { readonly nofile: number }
}

const compose: {
  readonly services: { readonly [name: string]: Service }
  readonly secrets: { readonly [name: string]: { readonly file: string } }
} = parse(textOf('compose.yaml').replace(/\$\{\w+:-(.*)\}/g, '$1'), { merge: true })
const services = Object.entries(compose.services)

/** Files as Compose would mount them. */
const withSecrets = (folder: string, options: Options): Options => {
  const own = (path: string): string => path.replace('/run/secrets', folder)
  return {
    ...options,
    secretFile: own(options.secretFile),
    jwtSecretFile: own(options.jwtSecretFile),
    apiKeyFile: own(options.apiKeyFile),
    stateFile: join(scratchFolder(), 'state'),
  }
}

test('compose.yaml: three nodes with valid options that find each other and need a secret', (t) => {
  t.equal(services.length, 3)
  for (const [name, { command, environment, ports, secrets, volumes, stop_grace_period, ulimits }] of services) {
    const options = optionsOf(command, environment)
    t.match(options, { name, advertise: `${name}:7500`, auth: 'jwt', insecure: false })
    t.strictSame(
      options.join,
      services.map(([other]) => `${other}:7500`),
    )
    const url = new URL(options.url)
    t.strictSame(
      ports,
      [`127.0.0.1:${url.port}:${options.listen.split(':')[1]}`],
      'reached at loopback only, where it says',
    )
    t.strictSame([volumes, options.stateFile], [[`state-${name}:/var/lib/carillon`], '/var/lib/carillon/state'])
    t.strictSame(secrets, Object.keys(compose.secrets))
    t.strictSame(
      [options.secretFile, options.jwtSecretFile, options.apiKeyFile],
      secrets.map((each) => `/run/secrets/${each}`),
    )
    compare(t, Number.parseInt(stop_grace_period, 10), '>', options.drainTimeout)
    compare(t, ulimits.nofile, '>', httpDefaults.maxConnections + peerDefaults.maxLinks)
    const { CARILLON_AUTH: _, CARILLON_JWT_SECRET_FILE: __, CARILLON_API_KEY_FILE: ___, ...open } = environment
    t.throws(() => optionsOf(command, open), /open to other machines/, 'without auth it refuses to start')
  }
  const ignored = textOf('.gitignore').split('\n')
  for (const { file } of Object.values(compose.secrets)) {
    t.ok(ignored.includes(file.replace('./', '')), `${file} is not committed by accident`)
  }
  t.end()
})

test('compose.yaml: its nodes as they stand, on loopback, become one cluster that asks for tokens', async (t) => {
  const folder = t.testdir({ 'peer-secret': `${'p'.repeat(44)}\n`, 'jwt-secret': `${'j'.repeat(64)}\n` })
  const keyLines = blockWith('docs/operations/deployment.md', 'test -e api-keys').match(/echo .* api-keys$/gm) ?? []
  spawnSync('sh', ['-c', keyLines.join('\n')], { cwd: folder })
  const places = new Map<string, string>()
  for (const [name] of services) places.set(`${name}:7500`, `${host}:${await freePort()}`)
  const port = await freePort()
  const here = (address: string): string => places.get(address) ?? ''
  const nodes: NodeRuntime[] = await Promise.all(
    services.map(([, { command, environment }], i) => {
      const listen = `${host}:${i === 0 ? port : 0}`
      const options = withSecrets(folder, optionsOf(command, environment))
      const [advertise, join] = [here(options.advertise), options.join.map(here)]
      const own = { listen, peerListen: advertise, advertise, join, suspectTimeout: testDefaults.suspectTimeout }
      return startNode(t, { ...options, ...own, logLevel: 'silent' })
    }),
  )
  await until('one view', () =>
    nodes.every((node) => node.ready && node.status().members.filter((each) => each.in_view).length === 3),
  )
  t.strictSame(
    nodes.map(({ url }) => url),
    services.map(([, { ports }]) => `http://${ports[0]?.replace(/:\d+$/, '')}`),
  )
  const publish = async (headers: { readonly [name: string]: string }): Promise<unknown> => {
    const given = { method: 'POST', headers: { 'Content-Type': 'application/json', ...headers } }
    const reply = await fetch(`http://${host}:${port}/main/bus/publish`, {
      ...given,
      body: '{"channel":"a","message":{}}',
    })
    return [reply.status, (JSON.parse(await reply.text()) as { readonly replicas?: number }).replicas]
  }
  t.strictSame(await publish({}), [401, undefined])
  const token = await mint({ publish: ['*'] }, { key: Buffer.from('j'.repeat(64)) })
  t.strictSame(await publish({ Authorization: `Bearer ${token}` }), [200, 3])
  const [key] = readFileSync(join(folder, 'api-keys'), 'utf8').split(' ')
  t.strictSame(await publish({ Authorization: `Bearer ${key}` }), [200, 3], 'a backend has its API key')
  for (const origin of ['http://localhost:5173', 'http://[::1]:8000']) {
    const { headers } = await fetch(`http://${host}:${port}/main/bus/poll`, { method: 'OPTIONS', headers: { origin } })
    t.equal(headers.get('access-control-allow-origin'), origin)
  }
})

test('docker compose reads it', (t) => {
  const folder = t.testdir({
    'peer-secret': '',
    'jwt-secret': '',
    'api-keys': '',
    'compose.yaml': textOf('compose.yaml'),
  })
  const { status, stderr } = spawnSync(requirePackage('docker-compose'), ['config', '--quiet'], {
    cwd: folder,
    encoding: 'utf8',
  })
  t.match({ status, stderr }, { status: 0, stderr: '' })
  t.end()
})

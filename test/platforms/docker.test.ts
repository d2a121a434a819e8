// Builds the image, and follows the deployment guide and both Compose files on a real Docker engine.
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { connect } from '../../src/sdk/client/index.js'
import { toVariableName } from '../../src/server/config/variables.js'
import { blockWith } from '../interop/docs/markdown.js'
import { createCheckout } from './checkout.js'
import { type Cluster, listTargets, retainAll, underLoad } from './load.js'
import { findPlatform, poll, Terminal } from './platforms.js'

const guide = (text: string): string => blockWith('docs/operations/deployment.md', text)
const terminal = new Terminal(createCheckout())
const jetStreamFile = 'docs/deploy/compose.jetstream.yaml'
const nodes = ['a', 'b', 'c']
const urls = [7400, 7401, 7402].map((port) => `http://127.0.0.1:${port}`)

// With the commit of the guide's `docker build`, Compose reuses that build.
terminal.env['SOURCE_COMMIT'] = await terminal.run('git rev-parse HEAD')

const readBackendKey = (folder = '.'): Promise<string> =>
  terminal.run(`sudo head -n 1 ${folder}/api-keys | cut -d ' ' -f 1`)

const inspect = (container: string, field: string): Promise<string> =>
  terminal.run(`docker inspect --format '{{.${field}}}' ${container}`)

/** Starts a container that is removed after the test, and returns its id. */
const startContainer = async (t: Test, args: string): Promise<string> => {
  const id = await terminal.run(`docker run --detach ${args}`)
  t.teardown(() => terminal.run(`docker rm --force ${id}`))
  return id
}

/** Adds options to the nodes of a Compose file, and lowers its limit of open files to what this machine allows. */
const adaptCompose = async (file: string, options: object): Promise<void> => {
  const [line = '', indent] = /^( +)CARILLON_AUTH: jwt$/m.exec(readFileSync(join(terminal.folder, file), 'utf8')) ?? []
  const added = Object.entries(options).map(
    ([name, value]) => `\n${indent}${toVariableName(name).replaceAll('-', '_')}: '${value}'`,
  )
  terminal.edit(file, line, line + added.join(''))
  const hardLimit = Number(await terminal.run('ulimit -Hn'))
  if (hardLimit < 65_536) terminal.edit(file, 'nofile: 65536', `nofile: ${hardLimit}`)
}

test('the image builds, and knows its commit', async (t) => {
  await terminal.run(guide('test -e api-keys'))
  await terminal.run(guide('docker build'))
  t.match(await terminal.run('docker run --rm carillon --version'), `+${terminal.env['SOURCE_COMMIT']?.slice(0, 7)}`)
})

test('without options, the container says what is missing', async (t) => {
  const id = await startContainer(t, '--publish 127.0.0.1:7400:7400 carillon')
  const log = await poll('its first line', async () => (await terminal.run(`docker logs ${id} 2>&1`)) || false)
  if (!t.match(log, /everyone may publish and read: require tokens with --auth jwt/)) return
  t.equal(await terminal.run(`docker wait ${id}`), '2')
})

test('with --insecure, the container serves on any published port', async (t) => {
  const id = await startContainer(t, '--publish 127.0.0.1:7409:7400 carillon start --insecure')
  await terminal.retry(`docker exec ${id} carillon health`)
  await terminal.run('curl --fail --silent --show-error http://127.0.0.1:7409/readyz')
  const bus = connect({ servers: ['http://127.0.0.1:7409'] })
  t.teardown(() => bus.close())
  await bus.publish('orders', { order: 17 })
  t.match(await bus.history('orders'), { messages: [{ message: { order: 17 } }] })
})

test('a config file overrides the address of the image, and the health check follows it', async (t) => {
  await terminal.run(`echo 'listen = "127.0.0.1:8400"' > own.toml`)
  const id = await startContainer(t, '--volume "$PWD/own.toml:/own.toml:ro" carillon start --config /own.toml')
  await poll('it is healthy', async () => (await inspect(id, 'State.Health.Status')) === 'healthy')
  t.match(await terminal.run(`docker logs ${id} 2>&1`), 'http://127.0.0.1:8400')
})

test('a stop during start-up ends the node', async (t) => {
  // With so little CPU time, Node.js is still loading when the signal arrives.
  const id = await startContainer(t, '--cpus 0.02 carillon start --insecure')
  await terminal.retry(`docker top ${id} -o pid,comm | grep -E ' (node|MainThread)'`)
  await terminal.run(`docker stop --time 60 ${id}`)
  t.not(await inspect(id, 'State.ExitCode'), '137', 'it is not killed after its grace period')
})

test('one node', async (t) => {
  t.teardown(() => terminal.run('docker rm --force carillon; docker volume rm carillon-state'))
  await terminal.run(guide('docker run'))
  t.match(await terminal.run(guide('docker exec')), /"replicas":1.*"order":17/s)
  t.match(await terminal.attempt('carillon publish orders {}'), { code: 1 }, 'it needs a token')

  const token = await readBackendKey()
  await underLoad(t, { targets: listTargets(urls.slice(0, 1)), token }, () => Promise.resolve())

  await terminal.run(`CARILLON_TOKEN=${token} carillon revoke eve --ban forever`)
  await terminal.run('docker stop carillon')
  t.equal(await inspect('carillon', 'State.ExitCode'), '0', 'it stops gracefully')
  await terminal.run('docker start carillon')
  const listBans = `CARILLON_TOKEN=$(sudo tail -n 1 api-keys | cut -d ' ' -f 1) carillon revoke --list`
  t.match(await terminal.retry(`carillon health && ${listBans}`), 'eve', 'a ban survives a restart')
})

test('three nodes with Compose', async (t) => {
  t.teardown(() => terminal.run('docker compose down --volumes'))
  await adaptCompose('compose.yaml', retainAll)
  await terminal.run(guide('docker compose up --build'))
  t.match(await terminal.retry(guide('carillon status')), /is ready: 3 nodes/)

  const cluster: Cluster = { targets: listTargets(urls), token: await readBackendKey() }
  const listContainers = () => Promise.all(nodes.map((node) => terminal.run(`docker compose ps --all --quiet ${node}`)))
  const replaceNodes = guide('docker compose build')
  const waitForAll = () => terminal.retry(`carillon health --server ${urls.join()}`)

  await t.test('a change of a setting reaches all nodes, and loses nothing', async (t) => {
    terminal.edit('.env', 'app.example.org', 'new.example.org')
    await underLoad(t, cluster, () => terminal.run(replaceNodes))
    for (const node of nodes)
      t.match(await terminal.run(`docker compose exec ${node} printenv CARILLON_CORS_ORIGIN`), 'new.example.org', node)
  })

  await t.test('an invalid setting stops only the first node', async (t) => {
    const [, ...others] = await listContainers()
    await underLoad(t, cluster, async () => {
      terminal.edit('compose.yaml', "PUBLISH_RATE: '50'", "PUBLISH_RATE: 'fifty'")
      await terminal.attempt(replaceNodes)
      t.strictSame((await listContainers()).slice(1), others)
      t.match(await terminal.run('docker compose logs'), /CARILLON_PUBLISH_RATE must be/)
      terminal.edit('compose.yaml', "PUBLISH_RATE: 'fifty'", "PUBLISH_RATE: '50'")
      await terminal.run(replaceNodes)
    })
  })

  await t.test('a crashed node is restarted', (t) =>
    underLoad(t, cluster, async () => {
      const [, id = ''] = await listContainers()
      const killNode = `for pid in $(cat /proc/1/task/1/children); do kill -KILL $pid; done`
      await terminal.attempt(`docker exec ${id} sh -c '${killNode}'`)
      await poll('the restart', async () => (await inspect(id, 'RestartCount')) === '1')
      await waitForAll()
    }),
  )

  await t.test('a leaked cluster secret is replaced without a loss', async (t) => {
    const token = `CARILLON_TOKEN=$(sudo tail -n 1 api-keys | cut -d ' ' -f 1)`
    const readFingerprint = async (url: string): Promise<string> =>
      JSON.parse(await terminal.retry(`${token} carillon status --json --server ${url}`)).secret_fingerprint
    const leaked = await readFingerprint(urls.join())
    await underLoad(t, cluster, async () => {
      await terminal.run(guide('sudo tee peer-secret'))
      for (const url of urls) await poll(`${url} has reloaded`, async () => (await readFingerprint(url)) !== leaked)
      await terminal.retry(`${token} carillon doctor`)
    })
  })
})

/** After a refused placement, this many failed checks, one each second, show that NATS will not recover by itself. */
const maxFailedChecks = 30

/**
 * Waits until the first node is ready. Some new clusters of NATS 2.10.27, which the lab has, can never place a stream
 * with three replicas. Those are restarted, as docs/integrations/jetstream.md advises.
 */
const waitForPlacement = async (t: Test, compose: string): Promise<void> => {
  let failedChecks = 0
  await poll('NATS places a replicated stream', async () => {
    const readiness = await terminal.attempt(`curl --silent --fail ${urls[0]}/readyz`)
    if (readiness.code === 0) return true

    const log = await terminal.attempt(`${compose} logs a`)
    if (log.output.includes('no suitable peers')) failedChecks++
    if (failedChecks === maxFailedChecks) {
      failedChecks = 0
      t.comment('restarting NATS, which finds no suitable peers')
      await terminal.run(`${compose} restart nats-1 nats-2 nats-3`)
    }
    return false
  })
}

test('three nodes on JetStream with Compose', async (t) => {
  const compose = `docker compose --file ${jetStreamFile}`
  t.teardown(() => terminal.run(`${compose} down --volumes`))
  await adaptCompose(jetStreamFile, { 'jetstream-retention-seconds': 3600 })
  const opening = readFileSync(join(terminal.folder, jetStreamFile), 'utf8').match(/(?<=^# {3}).*/gm) ?? []
  await Promise.all([terminal.run(`cd docs/deploy\n${opening.join('\n')}`), waitForPlacement(t, compose)])

  const token = await readBackendKey('docs/deploy')
  await terminal.retry(`CARILLON_TOKEN=${token} carillon publish orders {}`)
  // On JetStream, the messages outlive all nodes.
  await underLoad(t, { targets: listTargets(urls), token }, () =>
    terminal.run(`${compose} up --detach --wait --force-recreate ${nodes.join(' ')}`),
  )
})

test('both Compose files build with both image stores', async (t) => {
  for (const store of ['classic', 'containerd']) {
    const docker = `DOCKER_HOST=unix://${findPlatform(`${store}-store.sock`)} docker`
    const driver = await terminal.run(`${docker} info --format '{{.DriverStatus}}'`)
    t.equal(driver.includes('io.containerd.snapshotter'), store === 'containerd', `the engine has the ${store} store`)
    // Builds that race for one tag do not fail every time.
    for (const file of ['compose.yaml', jetStreamFile, 'compose.yaml', jetStreamFile]) {
      await terminal.run(`${docker} image rm --force carillon`)
      await t.resolves(terminal.run(`${docker} compose --file ${file} build`), `${file} with the ${store} store`)
    }
  }
})

// Runs the commands of docs/deploy/compose.jetstream.yaml as plain processes, with addresses on loopback.
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'tap'
import { parse } from 'yaml'
import { freePort, host } from '../../support/free-port.js'
import { KillOnExit } from '../../support/kill-on-exit.js'
import { TestProcess } from '../../support/node-processes.js'
import { fromRoot, readText } from '../../support/paths.js'
import { askAnew } from '../../support/request.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { until } from '../../support/until.js'
import { requirePackage } from '../debian.js'
import { natsProgram } from './nats.js'

const text = readText('docs/deploy/compose.jetstream.yaml')

test('three nodes on three NATS servers replicate a message, and ask for a token', async (t) => {
  const folder = scratchFolder()
  spawnSync('sh', ['-c', (text.match(/(?<=^# {3})(openssl|echo) .*/gm) ?? []).join('\n')], { cwd: folder })
  const check = spawnSync(requirePackage('docker-compose'), ['--file', '-', 'config', '--quiet'], {
    cwd: folder,
    input: text,
  })
  t.equal(check.status, 0, `${check.stderr}`)

  let local = text.replace(/\$\{\w+:-(.*)\}/g, '$1').replaceAll('/run/secrets', folder)
  const ports = new Map<string, number>()
  for (const address of new Set(text.match(/nats-\d:\d222/g))) ports.set(address, await freePort())
  for (const [address, port] of ports) local = local.replaceAll(address, `${host}:${port}`)
  const { services } = parse(local, { merge: true })
  const monitoringPort = await freePort()
  const startServer = (name: string) => {
    const command: string = services[name].command
      .replaceAll('0.0.0.0', host)
      .replace(/\b[46]222\b/g, (port: string) => ports.get(`${name}:${port}`))
      .replace('/data', join(folder, name))
      .replace('/nats.conf', fromRoot('docs/deploy/nats.conf'))
    const monitoring = name === 'nats-1' ? ['--http_port', `${monitoringPort}`] : []
    const server = spawn(natsProgram(), [...command.split(' '), ...monitoring], { stdio: 'ignore' })
    const [killOnExit, ended] = [new KillOnExit(join(folder, name)), once(server, 'exit')]
    killOnExit.hold(server.pid ?? 0)
    return async (): Promise<void> => {
      server.kill('SIGKILL')
      await ended
      killOnExit.drop()
    }
  }
  const startServers = () => ['nats-1', 'nats-2', 'nats-3'].map(startServer)
  let stops = startServers()
  const stopServers = () => Promise.all(stops.map((stop) => stop()))
  t.teardown(stopServers)
  const nodes: TestProcess[] = []
  for (const name of ['a', 'b', 'c']) {
    const [{ command, environment }, port] = [services[name], await freePort()]
    const env = { ...environment, CARILLON_LISTEN: `${host}:${port}` }
    const node = new TestProcess({ name, port, args: command.slice(1), env })
    t.teardown(() => node.kill())
    node.start()
    nodes.push(node)
  }
  const [key] = readFileSync(join(folder, 'api-keys'), 'utf8').split(' ')
  let refusals = 0
  for (const { name, port } of nodes) {
    const publish = (token?: string) => askAnew(port, '/main/bus/publish', { channel: 'a', message: {} }, token)
    const reply = await until(`${name} accepts a message`, async () => {
      const reply = await publish(key)
      // See `startNatsCluster` for why a new cluster may need a restart.
      if (/no suitable peers/.test(reply.text) && ++refusals % 300 === 0) stops = await stopServers().then(startServers)
      return reply.status === 200 && reply
    })
    t.match(reply.text, '"replicas":2')
    t.match(await publish(), { status: 401 })
  }
  const { text: settings } = await askAnew(monitoringPort, '/varz')
  t.match(settings, /"sync_always": true/, 'a power failure of their machine loses no confirmed message')
})

import { connect, createServer } from 'node:net'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { test } from 'tap'
import { run } from '../support/cli.js'
import { freePort, host } from '../support/free-port.js'
import { carillon, fromRoot } from '../support/paths.js'
import { agreed, startNode } from '../support/test-nodes.js'

const twoProcesses = `
import cluster from 'node:cluster'
import { createNode } from '${pathToFileURL(fromRoot('dist/src/index.js'))}'
if (cluster.isPrimary) {
  const results = await Promise.all([1, 2].map(() => new Promise((resolve) => cluster.fork().on('message', resolve))))
  console.log(results.sort().join())
  process.exit()
}
const options = { listen: '${host}:0', peerListen: '${host}:0', [process.argv[2]]: process.argv[3], logLevel: 'silent' }
process.send(await createNode(options).then(() => 'started', ({ code }) => code))
`

const likePm2 = `
import cluster from 'node:cluster'
cluster.setupPrimary({ exec: ${JSON.stringify(carillon)}, args: ['start', '--workers', '1', '--listen', '${host}:0'] })
cluster.fork().on('exit', (code) => process.exit(code))
`

test('node:cluster shares no port between two nodes', async (t) => {
  const folder = t.testdir({ 'two.mjs': twoProcesses, 'pm2.mjs': likePm2 })
  const script = (name: string, ...args: string[]) => run([join(folder, name), ...args], '', {}, process.execPath)
  for (const option of ['listen', 'peerListen', 'adminListen', 'healthListen'])
    t.match(await script('two.mjs', option, `${host}:${await freePort()}`), { stdout: 'EADDRINUSE,started' }, option)
  t.match(await script('pm2.mjs'), { code: 2, stderr: /use fork mode/ })
})

test('nodes behind one virtual address become one cluster, wherever their first attempts lead', async (t) => {
  const [port, ...peerPorts] = await Promise.all(Array.from({ length: 5 }, freePort))
  /** The nodes that the next connections lead to. The last one stays. */
  let route: number[] = []
  const balancer = createServer((near) => {
    const far = connect(peerPorts[(route.length > 1 ? route.shift() : route[0]) ?? 0] ?? 0, host)
    near
      .on('error', () => far.destroy())
      .pipe(far.on('error', () => near.destroy()))
      .pipe(near)
  }).listen(port, host)
  t.teardown(() => balancer.close())
  const start = (i: number, resolveMs: number, join = [`${host}:${port}`]) =>
    startNode(t, {
      name: `node-${i}`,
      peerListen: `${host}:${peerPorts[i]}`,
      join,
      quorum: 2,
      limits: { peer: { resolveMs } },
    })
  const first = await start(0, 600_000, [])
  route = [1, 1, 0]
  const second = await start(1, 600_000)
  t.ok(await agreed([first, second]), 'the first attempts have reached the node itself')
  route = [2]
  const [third, fourth] = [await start(2, 100, []), await start(3, 100)]
  await agreed([third, fourth])
  route = [0]
  t.ok(await agreed([first, second, third, fourth]), 'two pairs had found each other')
})

// The tools report a lost quorum through each proxy, although no node is in rotation.
import { test } from 'tap'
import { secret as jwtSecret, mint } from '../../support/auth-server.js'
import { patientStatus, run } from '../../support/cli.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { until } from '../../support/until.js'
import { launch, View } from '../browser/view.js'
import { Site } from '../tryton/site.js'
import { proxies, startProxy } from './proxy.js'

test('the doctor, status and the status page report a lost quorum behind each proxy', async (t) => {
  const token = await mint({ admin: true, subscribe: ['*'] })
  const flags = ['--auth', 'jwt', '--quorum', '2']
  const cluster = await ProcessCluster.launch(3, flags, [], { CARILLON_JWT_SECRET: jwtSecret })
  t.teardown(() => cluster.stop())
  const urls = await Promise.all(proxies.map((proxy) => startProxy(Site.bare(t), proxy, cluster.urls)))
  const browser = await launch(t)
  for (const node of cluster.nodes.slice(0, 2)) await node.kill()

  for (const [i, proxy] of proxies.entries()) {
    const url = urls[i] ?? ''
    // nginx has no health checks. The others respond themselves once they have taken the last node out of rotation.
    const isOutOfRotation = async (): Promise<boolean> => {
      const response = await fetch(`${url}/main/bus/publish`, { method: 'POST' })
      const isFromNode = (await response.text()).includes('"code"')
      return response.status === 503 && !isFromNode
    }
    await until('the quorum is lost', async () => (await fetch(`${cluster.urls[2]}/readyz`)).status === 503)
    if (proxy !== 'nginx') await until(`${proxy} has no node in rotation`, isOutOfRotation)
    const runTool = (...args: string[]) => run([...args, '--server', url], '', { CARILLON_TOKEN: token })
    const doctor = await runTool('doctor')
    t.match(doctor, { code: 1, stdout: /^error +No quorum: node-3 has 1 of the 2 nodes/ }, proxy)
    t.notMatch(doctor.stdout, /buffers SSE|A request/, proxy)
    t.match(
      await runTool(...patientStatus),
      { code: 3, stdout: /^node-3 .* is not ready: .*1 of the 2 members/ },
      proxy,
    )
    const view = await View.open(browser, url, { extraHTTPHeaders: { authorization: `Bearer ${token}` } })
    await view.shows('#sentence', /not ready: .*1 of the 2 members/)
    view.close()
  }
})

import { type Test, test } from 'tap'
import { mint, secret } from '../../support/auth-server.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { hangUp } from '../../support/request.js'
import { check, roll } from '../../support/rolling-restart.js'
import { Site } from '../tryton/site.js'
import { proxies, startProxy } from './proxy.js'

const launch = async (t: Test, site: Site): Promise<ProcessCluster> => {
  const auth = ['--auth', 'jwt', '--jwt-secret-file', site.write('jwt-secret', secret)]
  const cluster = await ProcessCluster.launch(3, ['--retention-count', '100000', ...auth])
  t.teardown(async () => {
    hangUp()
    await cluster.stop()
  })
  return cluster
}

for (const proxy of proxies) {
  test(`behind ${proxy}: a restart of all nodes loses nothing, on any transport, and shows no error`, async (t) => {
    const site = Site.bare(t)
    const cluster = await launch(t, site)
    const servers = [await startProxy(site, proxy, cluster.urls)]
    const options = { discover: false, token: await mint({ subscribe: ['*'], publish: ['*'] }) }
    check(t, await roll({ cluster, servers, transports: ['poll', 'sse', 'ws'], subscribers: 10, options }))
  })
}

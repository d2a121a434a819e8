// The bus class in trytond-cron, which ends right after its job. From 7.6, the job runs in a child process.
import type { Test } from 'tap'
import { PythonScript } from '../../interop/tryton/python-script.js'
import { classPath, database } from '../../interop/tryton/site.js'
import { run } from '../../support/cli.js'
import { host } from '../../support/free-port.js'
import { TcpProxy } from '../../support/tcp-proxy.js'
import { apiKey, type Stage, script } from './stage.js'

export const checkCron = async (t: Test, { site, cluster }: Stage): Promise<void> => {
  const network = await TcpProxy.open(t)
  const file = site.configuration('cron', 0, {
    class: 'carillon_bus.CarillonBus',
    carillon_servers: `http://${host}:${network.port}`,
    carillon_token_file: site.write('cron-token', apiKey),
  })
  const args = [`${site.release.bin}/trytond-cron`, '-c', file, '-d', database, '--once']
  const env = { PYTHONPATH: classPath, PYTHONWARNINGS: 'always::DeprecationWarning:carillon_bus' }
  const cron = new PythonScript(script('cron.py'), args, env, site.release.python)
  t.teardown(() => cron.kill())

  // The nodes are unreachable until the job has committed.
  await cron.says(1)
  network.lay(cluster.nodes[0]?.port)
  t.equal(await cron.end(), 0)
  t.notMatch(cron.stderr, /carillon_bus/)
  const client = { CARILLON_SERVER: cluster.urls.join(','), CARILLON_TOKEN: apiKey }
  t.match((await run(['history', 'client:cron', '--tenant', database], '', client)).stdout, 'from cron')
}

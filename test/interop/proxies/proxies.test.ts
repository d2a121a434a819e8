import tap, { type Test, test } from 'tap'
import { TestProcesses } from '../../support/node-processes.js'
import { readText } from '../../support/paths.js'
import { hangUp } from '../../support/request.js'
import { check, roll } from '../../support/rolling-restart.js'
import { Site } from '../tryton/site.js'

// Several processes from source, on a machine that may be busy.
tap.setTimeout(600_000)

const files = { nginx: 'nginx.conf', haproxy: 'haproxy.cfg' } as const

const launch = async (t: Test): Promise<TestProcesses> => {
  const cluster = await TestProcesses.launch(3, ['--retention-count', '100000'])
  t.teardown(async () => {
    hangUp()
    await cluster.stop()
  })
  return cluster
}

for (const proxy of ['nginx', 'haproxy'] as const) {
  const name = `behind ${proxy}, round-robin: a restart of all nodes loses nothing, on any transport, and shows no error`
  test(name, async (t) => {
    const cluster = await launch(t)
    const text = readText('test/interop/proxies', files[proxy])
    const url = await Site.bare(t)[proxy](cluster.urls, cluster.urls[0] ?? '', text)
    const options = { discover: false }
    check(t, await roll({ cluster, servers: [url], transports: ['poll', 'sse', 'ws'], subscribers: 10, options }))
  })
}

// Runs docs/examples/live-map with the guide's claims: the map in a browser, and the vehicles in this process.
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { build } from 'esbuild'
import { test } from 'tap'
import { signToken } from '../../../src/index.js'
import { clientAt, jwtSecret, secrets } from '../../support/kinds-of-nodes.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { serve } from '../../support/serve.js'
import { until } from '../../support/until.js'
import { launch, openPage } from '../browser/view.js'
import { blockWith, readExample } from './markdown.js'
import { reactProjectWith, toJavaScript } from './project.js'

const printed = (text: string): string => blockWith('docs/guides/live-map.md', text)

const main = `
  import { connect } from 'carillon/client'
  import { CarillonProvider } from 'carillon/react'
  import { createRoot } from 'react-dom/client'
  import { FleetMap } from './map.tsx'
  const map = <CarillonProvider bus={connect({ servers, token })} user="ann"><FleetMap region="north" /></CarillonProvider>
  createRoot(document.querySelector('main')).render(map)`

/** More than one page of a subscription holds. */
const parkedCount = 1500

test('the map shows the vehicles of its region', async (t) => {
  const folder = reactProjectWith(t, {
    'vehicle.js': toJavaScript(readExample('live-map/vehicle.ts')),
    'map.tsx': readExample('live-map/map.tsx'),
    'main.jsx': main,
  })
  const { reportPositions } = await import(pathToFileURL(join(folder, 'vehicle.js')).href)
  const cluster = await ProcessCluster.launch(3, ['--auth', 'jwt', '--cors-origin', '*'], [], secrets)
  t.teardown(() => cluster.stop())
  const node = { name: '', url: cluster.urls[0] ?? '', transport: 'ws' } as const

  const bundling = { bundle: true, write: false, jsx: 'automatic' } as const
  const script = (await build({ ...bundling, entryPoints: [join(folder, 'main.jsx')] })).outputFiles[0]?.text
  const token = await signToken(JSON.parse(printed('"patterns":true')), jwtSecret)
  const { host } = await serve(t, ({ url }, response) => {
    if (url === '/main.js') return response.end(script)
    return response.setHeader('Content-Type', 'text/html').end(`<meta charset="utf-8"><main></main>
      <script>servers = ['${cluster.urls[1]}']; token = '${token}'</script><script src="/main.js"></script>`)
  })
  const page = await openPage(t, await launch(t))
  const errors: string[] = []
  page.on('pageerror', (error) => errors.push(error.message))
  const readBus = (): Promise<string> =>
    page.evaluate(`['cx', 'cy'].map((name) => document.getElementById('pos:north:bus-7')?.getAttribute(name)).join()`)
  const countVehicles = (): Promise<number> => page.locator('circle').count()

  // These report once, before the map opens.
  const backend = clientAt(t, node, { publish: ['pos:*'], subscribe: ['pos:*'], patterns: true })
  const options = { ephemeral: true, ttlMs: 600_000 }
  for (let id = 0; id < parkedCount; id++) await backend.publish(`pos:north:${id}`, new Uint8Array(8), options)
  await backend.publish('pos:south:1', new Uint8Array(8), options)
  await backend.publish('pos:north:broken', new Uint8Array(3), options)
  await page.goto(`http://${host}/`)
  await until('the parked vehicles are shown', async () => (await countVehicles()) === parkedCount)

  const position = { longitude: 13.5, latitude: 52.25 }
  const stop = reportPositions(
    clientAt(t, node, JSON.parse(printed('"sub":"bus-7"'))),
    'north',
    'bus-7',
    () => position,
  )
  t.teardown(stop)
  await until('the bus is shown', async () => (await readBus()) === '13.5,-52.25')
  position.longitude = -70
  await until('the bus has moved', async () => (await readBus()) === '-70,-52.25')

  stop()
  await until('the silent bus is gone', async () => (await readBus()) === ',')
  t.equal(await countVehicles(), parkedCount)
  t.strictSame(errors, [])
})

// Real WebSocket clients must decode the frames that subscribers share. The suite `releases` has WebKitGTK, and
// Centrifugo's SDKs for Go and Java.
import { spawn } from 'node:child_process'
import { pathToFileURL } from 'node:url'
import { type Test, test } from 'tap'
import { fromRoot } from '../../support/paths.js'
import { launch, openPage, showInFirefox } from '../browser/view.js'
import { requirePackage } from '../debian.js'
import { Mix } from './mix.js'

const start = (t: Test, program: string, args: readonly string[]): void => {
  const child = spawn(program, args, { cwd: fromRoot('.'), stdio: ['ignore', 'ignore', 'inherit'] })
  t.teardown(() => child.kill('SIGKILL'))
}

/** Runs `receiver.js` in a process of its own. `socketClass` is an expression. */
const startInNode = (t: Test, socketClass: string, targets: string): void => {
  const receiver = pathToFileURL(fromRoot('test/interop/compression/receiver.js'))
  const script = `import { receiveAll } from '${receiver}'\nreceiveAll(${socketClass}, ${targets})`
  start(t, process.execPath, ['--input-type=module', '--eval', script])
}

test('browsers and libraries decode a random mix exactly, also behind proxies', async (t) => {
  const mix = await Mix.start(t)
  showInFirefox(t, await mix.addPage('Firefox'))
  const page = await openPage(t, await launch(t))
  await page.goto(await mix.addPage('Chromium'))
  startInNode(t, 'WebSocket', mix.addProgram('Node.js'))
  startInNode(t, "(await import('ws')).WebSocket", mix.addProgram('ws'))
  requirePackage('python3-websockets')
  start(t, requirePackage('python3'), [fromRoot('test/interop/compression/receiver.py'), mix.addProgram('websockets')])
  await mix.run()
})

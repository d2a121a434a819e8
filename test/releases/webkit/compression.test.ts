// WebKitGTK must decode the compressed frames that subscribers share.
import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type Test, test } from 'tap'
import { Mix } from '../../interop/compression/mix.js'

/** Shows a page until the test ends. Throws if install.sh has not run. */
const showInWebKit = (t: Test, url: string): void => {
  const files = execFileSync('dpkg', ['--listfiles', 'libwebkit2gtk-4.1-0'], { encoding: 'utf8' }).split('\n')
  const browser = files.find((file) => file.endsWith('/MiniBrowser')) ?? 'MiniBrowser'
  const folder = mkdtempSync(join(tmpdir(), 'carillon-browser-'))
  const env = { PATH: process.env['PATH'], HOME: folder, TMPDIR: folder, WEBKIT_DISABLE_COMPOSITING_MODE: '1' }
  // The display, the browser and its helpers form one process group.
  const child = spawn('xvfb-run', ['--auto-servernum', browser, url], { stdio: 'ignore', env, detached: true })
  const exited = once(child, 'exit')
  t.teardown(async () => {
    if (child.pid && child.exitCode === null) process.kill(-child.pid, 'SIGTERM')
    await exited
    await rm(folder, { recursive: true, force: true, maxRetries: 3 }).catch(() => {})
  })
}

test('WebKitGTK decodes a random mix exactly, also behind proxies', async (t) => {
  const mix = await Mix.start(t)
  showInWebKit(t, await mix.addPage('WebKitGTK'))
  await mix.run()
})

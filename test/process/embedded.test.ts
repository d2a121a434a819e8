import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { test } from 'tap'
import { run } from '../support/cli.js'
import { fromRoot } from '../support/paths.js'

const program = `
import { createServer } from 'node:http'
import { createNode } from '${pathToFileURL(fromRoot('dist/src/index.js'))}'
const before = process.eventNames()
const node = await createNode({ insecure: true })
node.attach(createServer())
await node.subscribe('a', () => {}).ready
await node.publish('a', {})
const ports = process.getActiveResourcesInfo().filter((name) => /TCP/.test(name))
console.log(JSON.stringify({ ports, listeners: process.eventNames().filter((name) => !before.includes(name)) }))
await node.close()
`

test('a lone node opens no port, handles no signal, logs nothing, and lets the process end', async (t) => {
  const file = join(t.testdir({ 'main.mjs': program }), 'main.mjs')
  const { code, stdout, stderr } = await run([file], '', {}, process.execPath)
  t.equal(code, 0)
  t.strictSame(JSON.parse(stdout), { ports: [], listeners: [] })
  t.equal(stderr, '')
})

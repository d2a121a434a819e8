// Runs the options and the route of docs/guides/message-webhooks.md.
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { test } from 'tap'
import { signToken } from '../../../src/index.js'
import { connect } from '../../../src/sdk/client/index.js'
import { startProcess } from '../../support/node-processes.js'
import { jwtSecret } from '../../support/occupancy.js'
import { serve } from '../../support/serve.js'
import { until } from '../../support/until.js'
import { makeSecret } from '../../support/webhooks.js'
import { blockWith, readExample } from './markdown.js'
import { projectWith } from './project.js'

const printed = (text: string): string => blockWith('docs/guides/message-webhooks.md', text)

test('the backend publishes valid messages on, once, under the name of their sender', async (t) => {
  const route = Promise.withResolvers<(request: Request) => Promise<Response>>()
  let requests = 0
  const { host } = await serve(t, async (request, response) => {
    const init = { method: 'POST', headers: request.headers as Record<string, string>, body: await text(request) }
    const { status } = await (await route.promise)(new Request(`http://${host}`, init))
    requests++
    // The first response is lost, so that its messages are repeated.
    response.writeHead(requests === 1 ? 502 : status).end()
  })
  const secrets = { WEBHOOK_SECRET: makeSecret('a'), CARILLON_API_KEY: 'k'.repeat(32), CARILLON_JWT_SECRET: jwtSecret }
  const folder = projectWith(t, {
    'carillon.toml': printed('webhook-url').replace('https://app.example.org', `http://${host}`),
    'webhook-secret': secrets.WEBHOOK_SECRET,
  })
  const flags = ['--config', join(folder, 'carillon.toml'), '--auth', 'jwt', '--state-file', 'off']
  const node = await startProcess(t, flags, secrets)
  await until('the node is ready', () => node.joined(1))

  const file = join(folder, 'route.js')
  const code = readExample('message-webhooks/route.js').replace('http://127.0.0.1:7400', node.url)
  writeFileSync(file, `${code}export { bus }`)
  Object.assign(process.env, secrets)
  const { POST, bus: backend } = await import(file)
  t.teardown(() => backend.close())
  route.resolve(POST)

  const token = await signToken({ sub: '42', publish: 'inbox:lobby', subscribe: 'room:lobby' }, jwtSecret)
  const bus = connect({ servers: [node.url], token })
  t.teardown(() => bus.close())
  const received: string[] = []
  await bus.subscribe('room:lobby', ({ message }) => void received.push(`${message?.['from']} ${message?.['text']}`))
    .ready
  await bus.publish('inbox:lobby', { text: 'Hi', from: 'admin' })
  await until('the request is repeated', () => requests > 1)
  for (const message of [{ text: 'x'.repeat(501) }, {}, new Uint8Array(1), { text: 'Bye' }])
    await bus.publish('inbox:lobby', message)
  await until('the last message arrives', () => received.includes('42 Bye'))
  t.strictSame(received, ['42 Hi', '42 Bye'])
})

import { spawn } from 'node:child_process'
import { test } from 'tap'
import { connect, type SubscriptionStatus } from '../../../src/sdk/client/index.js'
import { freePort } from '../../support/free-port.js'
import { limitsEnv } from '../../support/limits.js'
import { Inbox } from '../../support/push-clients.js'
import { expectStatus } from '../../support/request.js'
import { until } from '../../support/until.js'
import { blockWith } from './markdown.js'
import { projectWith } from './project.js'

for (const framework of ['express', 'fastify'])
  test(`a node serves all transports beside the routes of ${framework}`, async (t) => {
    const port = await freePort()
    const code = blockWith('docs/integrations/embedding.md', `from '${framework}'`).replace('3000', String(port))
    const cwd = projectWith(t, { 'main.js': code })
    const program = spawn(process.execPath, ['main.js'], {
      cwd,
      env: { ...process.env, ...limitsEnv() },
      stdio: 'inherit',
    })
    t.teardown(() => program.kill())
    const url = `http://127.0.0.1:${port}`
    await until('the program listens', () => fetch(url).catch(() => undefined))
    const got = new Inbox<unknown>()
    for (const transport of ['ws', 'sse', 'poll'] as const) {
      const bus = connect({ servers: [`${url}/push`], transport })
      t.teardown(() => bus.close())
      const statuses: SubscriptionStatus[] = []
      const onStatus = (status: SubscriptionStatus) => statuses.push(status)
      await bus.subscribe('news', ({ message }) => got.put(message?.['text']), { onStatus }).ready
      t.match(statuses.at(-1), { type: 'connected', transport })
      await t.rejects(bus.publish('news', {}), { code: 'forbidden' })
    }
    const headers = { 'content-type': 'application/json' }
    const response = await expectStatus(fetch(`${url}/news`, { method: 'POST', headers, body: '{"text":"hello"}' }))
    t.match(await response.json(), { replicas: 1 })
    t.strictSame(await got.first(3), ['hello', 'hello', 'hello'])
  })

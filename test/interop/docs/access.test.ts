// Runs the node and the API key of the guide to Next.js, with the printed code that erases and bans a user.
import { execFileSync, spawnSync } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { Centrifuge, type Options, UnauthorizedError } from 'centrifuge'
import { test } from 'tap'
import { WebSocket } from 'ws'
import { signToken } from '../../../src/index.js'
import { connect } from '../../../src/sdk/client/index.js'
import { cancelStream, writeStream } from '../../../src/sdk/streams/write.js'
import { endpointOf } from '../../support/centrifugo.js'
import { startProcess } from '../../support/node-processes.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'
import { requirePackage } from '../debian.js'
import { argumentsOf, blockWith, readExample } from './markdown.js'

const guide = 'docs/guides/serverless.md'

/** Runs a printed block with these variables in place of its imports. */
const run = (code: string, scope: object): Promise<void> =>
  new Function(...Object.keys(scope), `return (async () => {${code.replace(/^import .*/gm, '')}})()`)(
    ...Object.values(scope),
  )

test('the commands that create the secrets keep existing ones', (t) => {
  const existing = { 'jwt-secret': 'a secret', 'api-keys': 'a key' }
  const cwd = t.testdir(existing)
  execFileSync('bash', ['-ec', blockWith(guide, 'openssl')], { cwd })
  for (const [name, text] of Object.entries(existing)) t.equal(readFileSync(join(cwd, name), 'utf8'), text)
  t.end()
})

test('the webhook receiver in Python does not start with an empty secret', (t) => {
  const code = readExample('online-status/webhooks.py')
  const start = (secret: string) =>
    spawnSync(requirePackage('python3'), ['-c', code], { env: { WEBHOOK_SECRET: secret }, encoding: 'utf8' })
  for (const secret of ['', 'whsec_', '\n']) t.match(start(secret), { status: 1, stderr: /WEBHOOK_SECRET is empty/ })
  t.equal(start('whsec_c2VjcmV0').status, 0)
  t.end()
})

test('the printed node and API key serve the whole application', async (t) => {
  const cwd = t.testdir({})
  execFileSync('bash', ['-ec', blockWith(guide, 'openssl')], { cwd })
  const files = { '--jwt-secret-file': join(cwd, 'jwt-secret'), '--api-key-file': join(cwd, 'api-keys') }
  const [secret = '', key] = Object.values(files).map((path) => readFileSync(path, 'utf8').split(/\s/)[0])
  const [, ...flags] = argumentsOf(guide, 'carillon start', files).map((word) => word.replaceAll("'", ''))
  const node = await startProcess(t, flags)
  await node.answers('/readyz', 200)
  const bus = connect({ ...unhurried, servers: [node.url], token: key, discover: false })
  t.teardown(() => bus.close())
  await t.resolves(bus.occupancy({ users: ['17'] }))
  await t.rejects(bus.publish('other', {}), { message: /the token or API key has no permission/ })

  await t.test('erasing a user stops a running response, and purges its last message', async (t) => {
    const stream = writeStream(bus, 'response:42:chat:1')
    const writer = stream.getWriter()
    writer.closed.catch(() => {})
    await writer.write('Hello')
    const read = async () => (await bus.history('response:42:chat:1')).messages
    await until('it has begun', async () => (await read()).length > 0)
    const wait = t.captureFn(() => until('it has ended', async () => /aborted/.test(JSON.stringify(await read()))))
    await run(blockWith('docs/guides/deleting-data.md', 'bus.purge'), { bus, cancelStream, setTimeout: wait })
    t.strictSame([wait.calls.length, stream.signal.aborted, await read()], [1, true, []])
  })

  await t.test("Centrifugo's client refetches after an outage, and a ban stops it", async (t) => {
    const [lines, errors]: [unknown[], unknown[]] = [[], []]
    let isBanned = false
    const sign = () => signToken({ sub: '17', subscribe: 'user:17' }, secret)
    await run(blockWith('docs/guides/mobile.md', 'new Centrifuge('), {
      Centrifuge: class extends Centrifuge {
        constructor(_: string, options: Partial<Options>) {
          super(endpointOf(node.url), { ...options, websocket: WebSocket })
          this.on('error', ({ error }) => errors.push(error))
          t.teardown(() => this.disconnect())
        }
      },
      UnauthorizedError,
      fetch: async () => (isBanned ? new Response(null, { status: 401 }) : Response.json({ token: await sign() })),
      console: { log: (first: { text?: string }) => lines.push(first.text ?? first) },
    })
    await until('it has subscribed', () => lines.length > 0)
    await node.kill()
    node.start()
    await until('it has refetched', () => lines.filter((line) => line === 'Refetch your data').length > 1)
    await bus.publish('user:17', { text: 'hello' })
    await until('the message has arrived', () => lines.includes('hello'))
    isBanned = true
    await run(blockWith('docs/guides/channels-and-permissions.md', "'forever'").replace('42', '17'), { bus })
    await until('it has stopped', () => lines.includes('Stopped:'))
    const refusal = errors.find((error) => Object(error).code === 109)
    t.match(refusal, { message: /the user is banned/ })
  })
})

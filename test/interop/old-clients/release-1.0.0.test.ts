// Nodes refuse unknown fields, and must still accept all that the client libraries of release 1.0.0 send. The libraries
// come from the history in Git, so a shallow clone cannot run this test.
import { execFileSync } from 'node:child_process'
import { symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { pathToFileURL } from 'node:url'
import { build } from 'esbuild'
import tap, { test } from 'tap'
import type * as ClientLibrary from '../../../src/sdk/client/index.js'
import { signToken } from '../../../src/sdk/token/index.js'
import { jwtSecret } from '../../support/kinds-of-nodes.js'
import { portOf } from '../../support/node-client.js'
import { fromRoot } from '../../support/paths.js'
import { askAnew } from '../../support/request.js'
import { scratchFolder } from '../../support/scratch-folder.js'
import { startNode } from '../../support/test-nodes.js'
import { unhurried } from '../../support/unhurried.js'
import { scriptLimitMs, until } from '../../support/until.js'
import { pythons, run } from '../python/python.js'

const revision = 'ead6aa01'

const folder = scratchFolder()
const archive = join(folder, 'source.tar')
execFileSync('git', ['archive', '--output', archive, revision, 'src/sdk', 'src/shared', 'src/core'], {
  cwd: fromRoot(),
})
execFileSync('tar', ['-xf', archive], { cwd: folder })
symlinkSync(fromRoot('node_modules'), join(folder, 'node_modules'))

const outfile = join(folder, 'client.mjs')
const entryPoints = [join(folder, 'src/sdk/client/index.ts')]
await build({ entryPoints, outfile, bundle: true, format: 'esm', platform: 'node', packages: 'external' })
const { connect }: typeof ClientLibrary = await import(pathToFileURL(outfile).href)

const node = await startNode(tap, { auth: 'jwt', jwtSecret, trackUsers: true, trackChannels: ['*'] })
const permissions = { publish: '*', subscribe: '*', patterns: true, occupancy: true, purge: true, revoke: true }
const sign = (sub: string): Promise<string> => signToken({ sub, ...permissions, info: { name: sub } }, jwtSecret)
const traceparent = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01'

tap.jobs = 5

for (const transport of ['ws', 'sse', 'poll'] as const)
  test(`the JavaScript library works over ${transport}`, async (t) => {
    const errors: unknown[] = []
    const onError = (error: unknown): number => errors.push(error)
    const bus = connect({ ...unhurried, servers: [node.url], transport, token: () => sign(transport), onError })
    t.teardown(() => bus.close())
    const channel = `${transport}:a`

    const seen = new Set<unknown>()
    const onEvent = (event: ClientLibrary.BusEvent): unknown => seen.add(event.type === 'gap' || event.message['n'])
    const subscription = bus.subscribe({ channels: channel, patterns: `${transport}:p*` }, onEvent, {
      from: 'earliest',
    })
    await subscription.ready
    await bus.publish(channel, { n: 1 }, { key: 'k', ttlMs: 60_000, minReplicas: 1, ack: 'local', traceparent })
    await Promise.all([bus.publish([channel, `${transport}:b`], { n: 2 }), bus.publish(`${transport}:p`, { n: 3 })])
    await until('all messages have arrived', async () => {
      await bus.publish(channel, { n: 4 }, { ephemeral: true })
      return [1, 2, 3, 4].every((n) => seen.has(n))
    })
    await subscription.close()
    t.match(await bus.history(channel, { from: 'last' }), { messages: [{ message: { n: 2 } }] })

    const body = { channel, base64: 'AP8=' }
    const sent = await askAnew(portOf(node), '/main/bus/publish', body, await sign('new'))
    const message = { message_id: JSON.parse(sent.text).message_id, base64: 'AP8=' }
    t.match(await bus.history(channel, { from: 'last' }), { messages: [{ message }] }, 'it gets bytes as base64')

    const room = bus.presence(transport, { member: transport })
    await room.ready
    await room.update({ isBusy: true })
    await until('the state is listed', () => JSON.stringify(room.members).includes('isBusy'))
    await room.close()

    const watchers = [bus.watchUsers(() => {}), bus.watchChannels(`${transport}:*`, () => {})]
    await Promise.all(watchers.map(({ ready }) => ready))
    t.match(await bus.occupancy({ channels: [channel], users: ['nobody'] }), { channels: Object, users: Object })

    const confirmed = { missing: { length: 0 } }
    t.match(await bus.purge({ channels: channel, patterns: `${transport}:p*` }), confirmed)
    t.match(await bus.revoke([`${transport}-eve`], { channels: 'a', patterns: 'b*' }), confirmed)
    t.match(await bus.revoke(`${transport}-eve`, { ban: 'forever' }), confirmed)
    t.match(await bus.liftBan(`${transport}-eve`), confirmed)
    t.strictSame(errors, [])
  })

for (const client of ['blocking', 'asyncio'])
  test(`the ${client} client for Python works`, async (t) => {
    const env = { PYTHONPATH: join(folder, 'src/sdk/python'), SERVER: node.url, TOKEN: await sign(client) }
    const script = fromRoot('test/interop/old-clients/calls.py')
    const { stdout } = await run(pythons.current(), ['-B', script, client], { env, timeout: scriptLimitMs })
    t.match(stdout, folder, 'it is the old library')
  })

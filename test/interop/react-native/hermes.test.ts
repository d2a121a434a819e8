// The client, the hooks and the streams on Hermes, bundled by Metro, with the networking classes of React Native. The
// app has no polyfill for `crypto` or `Symbol.asyncIterator`.
import { isDeepStrictEqual } from 'node:util'
import tap from 'tap'
import { WebSocket } from 'ws'
import { signToken } from '../../../src/index.js'
import { connect } from '../../../src/sdk/client/index.js'
import { apiKey, jwtSecret, secrets } from '../../support/kinds-of-nodes.js'
import { suspectFlags } from '../../support/limits.js'
import { ProcessCluster } from '../../support/node-processes.js'
import { serve } from '../../support/serve.js'
import { unhurried } from '../../support/unhurried.js'
import { until } from '../../support/until.js'
import { bundleApp, Device } from './device.js'

const flags = ['--auth', 'jwt', '--jwt-leeway', '0', ...suspectFlags]
const [bundle, cluster] = await Promise.all([bundleApp(), ProcessCluster.launch(3, flags, [], secrets)])
const servers = cluster.urls
const backend = connect({ ...unhurried, servers, token: apiKey })
tap.teardown(async () => {
  await backend.close()
  await cluster.stop()
})

tap.test('Metro takes the build for browsers', (t) => {
  t.notMatch(bundle, /perMessageDeflate/)
  t.end()
})

for (const hasOldSignals of [false, true]) {
  const version = hasOldSignals ? 'the AbortController of React Native 0.86' : 'React Native 0.89'
  const options = { ...unhurried, servers, token: apiKey }

  tap.test(`${version}: the client and the streams work, also with signals`, async (t) => {
    const device = new Device(t, bundle, hasOldSignals)
    t.strictSame(await device.run('useClient', { ...options, channel: `numbers:${hasOldSignals}` }), {
      history: 1,
      first: 1,
      aborted: ['AbortError', 'AbortError', 'AbortError'],
    })
    t.strictSame(await device.run('useStreams', { ...options, channel: `response:${hasOldSignals}` }), {
      text: 'Hello, Hermes',
      cancelled: ['stream_cancelled', 'stream_cancelled', 'stream_cancelled'],
    })
    t.strictSame(device.logs, [])
  })

  tap.test(
    `${version}: the hooks lose nothing while tokens expire, a channel is added and a node is killed`,
    async (t) => {
      const api = { tokens: 0, inbox: 'empty' }
      const { host } = await serve(t, async (request, response) => {
        if (request.url !== '/token') return response.end(JSON.stringify(api.inbox))
        api.tokens++
        return response.end(
          await signToken({ sub: 'ann', publish: ['*'], subscribe: ['*'] }, jwtSecret, { expiresIn: 3 }),
        )
      })
      const device = new Device(t, bundle, hasOldSignals)
      const render = (rooms: string[]) => device.run('render', { servers, site: `http://${host}`, rooms })
      const shows = (expected: object) =>
        until(`the app shows ${JSON.stringify(expected)}`, async () => {
          const shown = await device.run('look')
          return isDeepStrictEqual({ ...shown, ...expected }, shown) && shown
        })
      const numbers: number[] = []
      const post = () => backend.publish('a', { number: numbers.push(numbers.length + 1) })

      await render(['a'])
      const { server } = await shows({ isLoading: false, data: 'empty', members: ['ann'] })
      const node = cluster.nodes[servers.indexOf(server)]
      await Promise.all([post(), render(['a', 'b']), post(), node?.kill(), post()])
      const tokens = api.tokens + 1
      await until('the token is renewed', async () => (await post()) && api.tokens >= tokens)
      api.inbox = 'news'
      await backend.publish('inbox', {})
      const { gap } = await shows({ numbers, data: 'news', members: ['ann'] })
      t.strictSame([gap, device.logs], [undefined, []])
      node?.start()
      await cluster.joined()
    },
  )
}

tap.test('a client that is closed while it connects leaves no socket open', async (t) => {
  const device = new Device(t, bundle, false)
  let open = (): void => {}
  device.mayOpen = new Promise<void>((resolve) => {
    open = resolve
  })
  await device.run('subscribe', { ...unhurried, servers, token: apiKey })
  const socket = await until('the app connects', () => [...device.sockets.values()][0])
  await device.run('close')
  open()
  await until('the socket is closed', () => socket.readyState === WebSocket.CLOSED)
  t.strictSame(device.logs, [])
})

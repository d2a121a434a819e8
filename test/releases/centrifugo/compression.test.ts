// The SDKs for Go and Java must decode the compressed frames that subscribers share.
import { test } from 'tap'
import { signToken } from '../../../src/index.js'
import { channels, Mix, type Payload } from '../../interop/compression/mix.js'
import { serve } from '../../support/serve.js'
import { until } from '../../support/until.js'
import { Driver } from './driver.js'

test('centrifuge-go and centrifuge-java decode a random mix exactly, also behind proxies', async (t) => {
  const mix = await Mix.start(t)
  // The nodes check no tokens, but an app without one counts as signed out.
  const token = await signToken({ sub: 'ann' }, 'k'.repeat(32))
  const { host } = await serve(t, (_request, response) => response.end(token))

  for (const sdk of ['go', 'java'] as const) {
    const driver = new Driver(t, sdk)
    for (const [way, url] of Object.entries(mix.urls)) {
      const received: Payload[] = []
      const send = driver.addApp(({ type, data }) => {
        if (type !== 'publication') return
        const { message_id: _, ...payload } = data as Payload & { message_id?: string }
        received.push(payload)
        if (payload.join) send({ type: 'subscribe', channel: 'late' })
      })
      send({ type: 'connect', url: `${url}/main/connection/websocket`, backend: `http://${host}`, compression: true })
      for (const channel of ['a', 'b']) send({ type: 'subscribe', channel })

      const name = `centrifuge-${sdk} ${way}`
      const hasEnded = (): boolean => received.filter(({ end }) => end).length === channels.length
      mix.add({ name, receive: () => until(`${name} has all messages`, () => hasEnded() && received) })
    }
  }
  await mix.run()
})

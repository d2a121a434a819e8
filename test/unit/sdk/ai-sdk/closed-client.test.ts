import { test } from 'tap'
import { RouteClient } from '../../../../src/sdk/ai-sdk/tab/route-client.js'
import { SavedCopy } from '../../../../src/sdk/ai-sdk/tab/saved-copy.js'
import { ClosedError, connect } from '../../../../src/sdk/client/index.js'

test('a tab whose client is closed shows the chat and an error, instead of loading it again and again', async (t) => {
  const bus = connect({ servers: ['http://127.0.0.1:2'] })
  await bus.close()
  const state = { channel: 'response:ann:support', version: 1, kept: 0, messages: [], digests: [] }
  const route = new RouteClient('/api/chat', () => Promise.resolve(Response.json(state)), 'support')
  const events: unknown[] = []
  const copy = new SavedCopy(bus, route, {
    onLoaded: () => events.push('loaded'),
    onFailing: () => {},
    onNotSaved: () => {},
    onRefused: (error) => events.push(error instanceof ClosedError ? 'closed' : error),
  })
  t.teardown(() => copy.setActive(false))

  copy.setActive(true)
  await t.resolves(copy.reload(), 'the load has not failed, so it is not repeated')
  t.strictSame(new Set(events), new Set(['closed', 'loaded']))
})

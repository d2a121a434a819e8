import sdk from 'ai/package.json' with { type: 'json' }
import { test } from 'tap'
import { CarillonChatTransport, createChatRoute } from '../../../../src/sdk/ai-sdk/index.js'

test('the route and the transport refuse another major version of the AI SDK', (t) => {
  const { version } = sdk
  try {
    for (const other of ['6.0.1', '8.0.0', '70.0.0']) {
      sdk.version = other
      const advice = new RegExp(`supports version 7 of the package ai, and not ${other}: install ai@7`)
      t.throws(() => createChatRoute({} as never), advice)
      t.throws(() => new CarillonChatTransport({} as never), advice)
    }
  } finally {
    sdk.version = version
  }
  t.end()
})

// The tests' own HTTP proxy. An exception in it would fail whichever test happens to use it.
import { once } from 'node:events'
import { createServer } from 'node:http'
import { test } from 'tap'
import { forward } from '../support/forward.js'
import { serve } from '../support/serve.js'

test('a reply for a client that has left is discarded', async (t) => {
  const backend = await serve(t, createServer())
  const proxy = await serve(t, (incoming, response) => forward(incoming, response, `http://${backend.host}`))
  const leave = new AbortController()
  const requests = Promise.all([once(proxy.server, 'request'), once(backend.server, 'request')])
  const fetched = fetch(`http://${proxy.host}`, { signal: leave.signal })
  const [[, toClient], [, toProxy]] = await requests

  leave.abort()
  await Promise.all([once(toClient, 'close'), t.rejects(fetched, { name: 'AbortError' })])
  toProxy.write('too late')
  await once(toProxy, 'close')
  t.notOk(toClient.headersSent)
})

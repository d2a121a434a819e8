// The fallback if Node.js lacks the undocumented functions for reading sockets.
import { createServer } from 'node:net'
import { test } from 'tap'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { acceptBufferedSockets } from '../../../../src/server/runtime/socket-internals.js'

test('a server without the undocumented handle is left as it is', (t) => {
  t.notOk(acceptBufferedSockets(createServer(), httpDefaults.keepAliveTimeoutMs))
  t.end()
})

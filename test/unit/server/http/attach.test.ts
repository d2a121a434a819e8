// The connections of a program's own HTTP server, when a node serves a path of it.
import { createServer } from 'node:http'
import { type Test, test } from 'tap'
import { attach } from '../../../../src/server/http/attach.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { empty } from '../../../support/fake-node.js'
import { get, MemorySocket, openPort, post, rest } from './in-memory.js'

const health = get('/push/livez')
const poll = post('/push/main/bus/poll', { channels: ['a'] })

const openProgram = (t: Test) => {
  const port = openPort(t)
  const program = createServer({ keepAliveTimeout: 0 }, (_request, response) => response.writeHead(418).end())
  attach(port.server, program, '/push')
  const connect = (more = {}): MemorySocket => {
    const socket = Object.assign(new MemorySocket(), more)
    program.emit('connection', socket)
    t.teardown(() => socket.destroy())
    return socket
  }
  return { ...port, program, connect }
}

test('a connection counts once however many requests it carries, and its end cancels its poll', async (t) => {
  const { node, server, connect } = openProgram(t)
  const socket = await connect().send(health)
  const listeners = socket.listenerCount('close')
  await socket.send(health.replace('GET', 'OPTIONS'), get('/push/readyz?cluster=1'), health)
  t.strictSame(socket.statuses, [200, 204, 503, 200])
  t.equal(socket.listenerCount('close'), listeners)
  await socket.send(poll)
  t.equal(server.connections.size, 1)
  socket.destroy()
  await rest()
  t.equal(node.waiting.size, 0)
  t.equal(server.connections.size, 0)
})

test('a large response counts as unsent until its client has read it', async (t) => {
  const { node, server, connect } = openProgram(t)
  const socket = await connect().stopReading().send(poll)
  node.answer({ ...empty, cursor: 'c'.repeat(2 ** 17) })
  await rest()
  t.not(server.connections.socketBuffers.usage.total.queuedBytes, 0)
  await socket.send(health)
  await socket.readAgain()
  t.equal(server.connections.socketBuffers.usage.total.queuedBytes, 0)
  t.strictSame(socket.statuses, [200, 200])
})

test("the node's limits apply to heads, but its idle timeout closes no connection of the program", async (t) => {
  const { server, connect, pass } = openProgram(t)
  const socket = await connect().send(get('/push/livez', 'Host: second'), health)
  t.strictSame(socket.statuses, [400, 200])
  await pass(httpDefaults.keepAliveTimeoutMs)
  t.equal(server.connections.size, 0)
  t.equal(socket.state, 'open')
})

test('an upgrade that nobody takes is served as a plain request', async (t) => {
  const { program, connect } = openProgram(t)
  const upgrade = (path: string) => connect().send(get(path, 'Connection: upgrade', 'Upgrade: h2c'))
  t.strictSame((await upgrade('/own')).statuses, [418])
  program.on('upgrade', (_request, socket) => socket.write('HTTP/1.1 101'))
  t.strictSame((await upgrade('/own')).statuses, [101])
  t.strictSame((await upgrade('/push/livez')).statuses, [200])
})

test('a client that expects 100 Continue gets it, although the program handles that header itself', async (t) => {
  const { program, connect } = openProgram(t)
  program.on('checkContinue', () => {})
  t.strictSame((await connect().send(get('/push/livez', 'Expect: 100-continue'))).statuses, [100, 200])
})

test('the node learns whether the program speaks TLS', async (t) => {
  const { server, connect } = openProgram(t)
  server.context.router.add([
    {
      path: '/scheme',
      methods: ['GET'],
      handle: (request) => request.respond(200, [], `${request.headers['x-forwarded-proto']}`),
    },
  ])
  t.match((await connect({ encrypted: true }).send(get('/push/scheme'))).text, /https$/)
  t.match((await connect().send(get('/push/scheme'))).text, /undefined$/)
})

test("closing the program's server ends waiting polls and later ones, but no finished response", async (t) => {
  const { program, connect } = openProgram(t)
  const [waiting, served] = [await connect().send(poll), await connect().send(health)]
  program.close()
  t.equal(waiting.state, 'closed')
  t.equal(served.state, 'open')
  t.equal((await served.send(poll)).state, 'closed')
})

test('closing the node ends its unanswered requests', async (t) => {
  const { server, connect } = openProgram(t)
  const waiting = await connect().send(poll)
  await server.close(0)
  t.equal(waiting.state, 'closed')
})

// Each test sends more than the heap holds, within the default limits. The node would crash with that on its heap.
import { once } from 'node:events'
import { test } from 'tap'
import { WebSocket } from 'ws'
import { host } from '../support/free-port.js'
import { ProcessCluster, type TestProcess } from '../support/node-processes.js'
import { ask, expectStatus } from '../support/request.js'

const heapMib = 64
const sentBytes = 1.25 * heapMib * 2 ** 20
const cluster = await ProcessCluster.launch(1, [], [], { NODE_OPTIONS: `--max-old-space-size=${heapMib}` })
const [{ cli, port, url }] = cluster.nodes as [TestProcess]

const send = async (action: string, body: object): Promise<string> =>
  (await expectStatus(ask(url, 'POST', `/main/bus/${action}`, body))).text

const traceparent = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01'
const text = (length: number): string => 'x'.repeat(length)
const contents = {
  'large messages': { count: 1, item: { message: { text: text(500_000) } } },
  'traces between other members': { count: 1000, item: { message: {}, traceparent, other: text(2000) } },
}

for (const [name, { count, item }] of Object.entries(contents))
  test(`${name} do not fill the heap`, async (t) => {
    const rounds = sentBytes / (count * JSON.stringify(item).length)
    for (let i = Math.ceil(rounds); i >= 0; i--) {
      await send('publish', { messages: Array(count).fill({ channel: `${name} ${i % 50}`, ...item }) })
    }
    const page = JSON.parse(await send('poll', { channels: [`${name} 0`], cursor: 'earliest', limit: 1, timeout: 0 }))
    const { message_id: id, ...rest } = page.messages[0].message
    t.type(id, 'string')
    t.equal(JSON.stringify(rest), JSON.stringify(item.message), 'it is unchanged')
  })

test('names in the requests of push connections that are behind do not fill the heap', async (t) => {
  const names = Array.from({ length: 950 }, (_, i) => `${' '.repeat(2050)}"channel number ${i}"`)
  const backlog = Array.from({ length: 50 }, (_, i) => `"large messages ${i}"`)
  const request = `{"type":"subscribe","subscription":1,"from":"earliest","channels":[${[...backlog, ...names]}]}`
  for (let sent = 0; sent < sentBytes; sent += request.length) {
    const socket = new WebSocket(`ws://${host}:${port}/main/bus/socket`, { perMessageDeflate: false }).on(
      'error',
      () => {},
    )
    t.teardown(() => socket.terminate())
    await once(socket, 'open')
    socket.send(request)
    await Promise.race([once(socket, 'message'), once(socket, 'close')])
    socket.pause()
  }
  t.ok(await send('publish', { channel: 'others', message: {} }))
})

test('the node has not crashed', async (t) => {
  t.equal(cli.process.exitCode, null)
  await cli.kill()
})

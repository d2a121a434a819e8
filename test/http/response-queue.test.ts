import { test } from 'tap'
import type { Answer } from '../../src/core/protocol.js'
import { ResponseQueue } from '../../src/http/response.js'
import { TestServer } from '../support/test-server.js'

const tail = `,"x":"${'x'.repeat(2 ** 20)}"}`
const large: Answer = { messages: [{ channel: 'a', head: '{"message_id":', tail, id: 'i', late: false }], cursor: 'i' }
const poll = '{"channels":["a"],"timeout":1}'

test('after much at a stretch, one at a time', async (t) => {
  const pace = new ResponseQueue({ unsentBytes: 0, outboundTotalBytes: 10 })
  pace.built(2 ** 16)
  t.notOk(pace.isBusy)
  pace.built(2 ** 16)
  t.ok(pace.isBusy)
  const order: string[] = []
  for (let n = 1; n <= 3; n++) {
    const start = (): void => {
      order.push(`poll ${n}`)
      pace.built(2 ** 18)
    }
    pace.wait({ start, fail: (error) => t.fail(String(error)) })
  }
  for (let turn = 1; turn <= 3; turn++) {
    await new Promise(setImmediate)
    order.push(`others ${turn}`)
  }
  t.same(order, ['poll 1', 'others 1', 'poll 2', 'others 2', 'poll 3', 'others 3'])
  await new Promise(setImmediate)
  t.notOk(pace.isBusy)
})

test('no answer is added for a client that does not read', async (t) => {
  const pace = new ResponseQueue({ unsentBytes: 11, outboundTotalBytes: 10 })
  const error = await new Promise((fail) => pace.wait({ start: () => t.fail('it is not its turn'), fail }))
  t.match(error, { code: 'overloaded', limit: 'outbound_total_bytes' })
})

for (const fastPath of [true, false]) {
  test(`large answers take turns, ${fastPath ? 'recognised' : 'by node:http'}`, async (t) => {
    const stage = await TestServer.set(t, { fastPath })
    stage.bus.onStep = (input) => {
      if (input.type === 'poll') stage.bus.answer(large)
    }
    const wires = await Promise.all(Array.from({ length: 8 }, () => stage.open()))
    for (const wire of wires) wire.send('POST', '/main/bus/poll', poll)
    for (const wire of wires) t.ok((await wire.reply()).body.endsWith(`${tail}}],"cursor":"i"}`))
  })
}

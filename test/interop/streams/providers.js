// The guide's examples for the SDKs of OpenAI and Anthropic, against a server that can end its response early.
// `providers.test.ts` puts the guide's code beside this file, and runs it.
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { after, test } from 'node:test'
import { cancelStream, readStream } from 'carillon/streams'
import { bus } from './bus.js'
import { bus as down } from './down.js'

const message = { id: 'm', role: 'assistant', content: [], usage: {} }

/** The events of each provider up to the middle of an answer, and those that complete it. */
const events = {
  openai: {
    start: [{ choices: [{ delta: { content: 'half' }, finish_reason: null }] }],
    rest: [{ choices: [{ delta: { content: ' and half' }, finish_reason: 'stop' }] }, { choices: [] }],
  },
  anthropic: {
    start: [
      { type: 'message_start', message },
      { type: 'content_block_start', index: 0, content_block: { type: 'text', text: '' } },
      { type: 'content_block_delta', index: 0, delta: { type: 'text_delta', text: 'half' } },
    ],
    rest: [
      { type: 'content_block_delta', index: 0, delta: { type: 'text_delta', text: ' and half' } },
      { type: 'content_block_stop', index: 0 },
      { type: 'message_delta', delta: { stop_reason: 'end_turn' }, usage: {} },
      { type: 'message_stop' },
    ],
  },
}

const format = (event) => `${event.type ? `event: ${event.type}\n` : ''}data: ${JSON.stringify(event)}\n\n`

const atTokenLimit = (text) => text.replace('"stop"', '"length"').replace('end_turn', 'max_tokens')

let ending = 'complete'
const server = createServer((request, response) => {
  const { start, rest } = request.url.includes('completions') ? events.openai : events.anthropic
  response.writeHead(200, { 'Content-Type': 'text/event-stream' })
  response.write(start.map(format).join(''))
  if (ending === 'complete') response.end(rest.map(format).join(''))
  if (ending === 'early') response.end()
  if (ending === 'limited') response.end(atTokenLimit(rest.map(format).join('')))
})
await once(server.listen(0, '127.0.0.1'), 'listening')
const url = `http://127.0.0.1:${server.address().port}`
Object.assign(process.env, {
  OPENAI_BASE_URL: url,
  OPENAI_API_KEY: 'k',
  ANTHROPIC_BASE_URL: url,
  ANTHROPIC_API_KEY: 'k',
})

after(() => {
  server.close()
  server.closeAllConnections()
  return Promise.all([bus.close(), down.close()])
})

const expected = {
  complete: ['half and half', 'done'],
  early: ['half', 'stream_aborted'],
  limited: ['half and half', 'stream_aborted'],
  cancelled: ['half', 'stream_cancelled'],
}

for (const provider of Object.keys(events)) {
  for (const [name, result] of Object.entries(expected)) {
    test(`${provider}: the answer is ${name}`, async (t) => {
      t.mock.method(console, 'error', () => {})
      ending = name
      const channel = `response:${provider}:${name}`
      const writing = import(`./${provider}-${name}.js`)

      let text = ''
      let outcome = 'done'
      try {
        for await (const chunk of readStream(bus, channel)) {
          text += chunk
          if (name === 'cancelled') await cancelStream(bus, channel)
        }
      } catch (error) {
        outcome = error.code
      }
      await writing
      assert.deepEqual([text, outcome], result)
    })
  }
}

for (const provider of Object.keys(events)) {
  test(`${provider}: while all nodes are down, the model call is aborted, and the error is logged`, async (t) => {
    const error = t.mock.method(console, 'error', () => {}).mock
    // The server never ends this response.
    ending = 'outage'
    await import(`./${provider}-outage.js`)
    assert.equal(error.calls.at(-1).arguments[0].code, 'unreachable')
  })
}

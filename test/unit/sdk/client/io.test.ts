// How the client uses `fetch` and WebSockets. The tests replace both.
import { setImmediate as nextTurn } from 'node:timers/promises'
import { type Test, test } from 'tap'
import type { NetworkInput } from '../../../../src/sdk/client/core/network.js'
import { requestAnyNode, requestNode } from '../../../../src/sdk/client/direct-request.js'
import { createNetworkIo, type WebSocketLike } from '../../../../src/sdk/client/io.js'
import { describeNetworkError } from '../../../../src/sdk/client/node-errors.js'
import { Inbox } from '../../../support/push-clients.js'
import { errorReply } from './world.js'

const openSocket = (more: Partial<WebSocketLike> = {}) => {
  const seen: unknown[] = []
  const listeners = { onopen: null, onmessage: null, onclose: null, onerror: null }
  const socket: WebSocketLike = { ...listeners, send: () => {}, close: () => seen.push('close'), ...more }
  const open = createNetworkIo({
    openSocket: () => socket,
    describeFailure: (_url, reason) => ({ reason: String(reason) }),
  })
  const io = open({ type: 'connect', io: 1, url: 'ws://a', token: '' }, (input) => seen.push(input))
  return { socket, seen, io }
}

/** Makes `fetch` return these responses, and returns the arguments of its calls. */
const replaceFetch = (t: Test, ...responses: Response[]) => {
  const calls: ({ url: unknown } & RequestInit)[] = []
  t.capture(globalThis, 'fetch', (url: unknown, request?: RequestInit) =>
    Promise.resolve(responses[calls.push({ url, ...request }) - 1]),
  )
  return calls
}

const request = async (url: string, isStream = false) => {
  const inputs = new Inbox<NetworkInput>()
  const open = createNetworkIo({ openSocket: () => Promise.reject(), describeFailure: describeNetworkError })
  const io = open({ type: 'fetch', io: 1, url, method: 'POST', headers: {}, body: '{}', isStream }, (input) =>
    inputs.put(input),
  )
  await inputs.find(({ type }) => type === 'response' || type === 'failed')
  io.abort()
  return inputs.items.map(({ type }) => type)
}

test('frames that arrive together are passed on together, and before the end of their socket', async (t) => {
  for (const [closeReason, reason] of [
    ['stopping', 'stopping'],
    ['', 'closed with 1001'],
  ]) {
    const { socket, seen } = openSocket()
    await nextTurn()
    for (const data of ['1', '2']) socket.onmessage?.({ data } as never)
    socket.onclose?.({ code: 1001, reason: closeReason } as never)
    await nextTurn()
    t.strictSame(seen, [
      { type: 'frames', io: 1, texts: ['1', '2'] },
      { type: 'failed', io: 1, failure: { reason } },
    ])
  }
})

test('a socket that is aborted before it exists is ended, without a handshake if possible', async (t) => {
  const ofBrowser = openSocket()
  const ofNode: typeof ofBrowser = openSocket({ terminate: () => ofNode.seen.push('terminate') })
  for (const { io } of [ofBrowser, ofNode]) io.abort()
  await nextTurn()
  t.strictSame(ofBrowser.seen, ['close'])
  t.strictSame(ofNode.seen, ['terminate'])
})

for (const [from, url, status, requests] of [
  ['http://a/poll', 'https://a/poll', 405, 2],
  ['http://a/poll', 'https://a/poll', 200, 1],
  ['http://a/poll', 'https://other/poll', 405, 1],
  ['http://a/poll', 'https://a/login', 405, 1],
  ['http://a/poll', 'http://a:81/poll', 405, 1],
  ['https://a/poll', 'https://a:444/poll', 405, 1],
] as const)
  test(`a request from ${from} is ${requests > 1 ? '' : 'not '}repeated after ${status} at ${url}`, async (t) => {
    const moved = Object.defineProperties(new Response('', { status }), {
      redirected: { value: true },
      url: { value: url },
    })
    const calls = replaceFetch(t, moved, new Response())
    await request(from)
    t.strictSame(
      calls.map(({ url }) => url),
      [from, url].slice(0, requests),
    )
  })

for (const [isStream, status, type, inputs] of [
  [true, 200, 'text/event-stream', ['frames', 'frames', 'failed']],
  [true, 200, 'text/html', ['progress', 'response']],
  [true, 502, 'text/event-stream', ['response']],
  [false, 200, 'text/event-stream', ['progress', 'response']],
] as const)
  test(`${status} ${type} in two parts, for ${isStream ? 'SSE' : 'a poll'}, gives ${inputs}`, async (t) => {
    const body = new ReadableStream({
      start: (controller) => {
        for (const part of ['data: {', '}\n\n']) controller.enqueue(Buffer.from(part))
        controller.close()
      },
    })
    const calls = replaceFetch(t, new Response(body, { status, headers: { 'content-type': type } }))
    t.strictSame(await request('http://a', isStream), inputs)
    t.equal(calls[0]?.signal?.aborted, inputs[0] === 'frames', 'only an unfinished request is aborted')
  })

test('a query goes to the next node after an unexpected response, but not after a refusal', async (t) => {
  const refusal = new Response(errorReply(403, 'forbidden').text, { status: 403 })
  const calls = replaceFetch(t, new Response('{}'), new Response('[]', { status: 502 }), new Response('[]'), refusal)
  const request = { path: '/cluster', timeoutMs: 600_000, isValidResponse: Array.isArray }
  t.strictSame(await requestAnyNode(['a', 'b', 'c/'], request), { server: 'c', text: '[]' })
  await t.rejects(requestAnyNode(['a', 'b'], { ...request, body: '{}', token: 'key' }), { name: 'RefusedError' })
  t.strictSame(
    calls.map(({ method }) => method),
    ['GET', 'GET', 'GET', 'POST'],
  )
  t.strictSame(calls[0]?.headers, {})
  t.strictSame(calls[3]?.headers, { authorization: 'Bearer key', 'content-type': 'application/json' })
})

test('a query that fails says why', async (t) => {
  const request = { path: '/cluster', timeoutMs: 600_000, signal: AbortSignal.abort(new Error('enough')) }
  await t.rejects(requestNode('http://127.0.0.1:2', request), {
    code: 'unreachable',
    reason: 'http://127.0.0.1:2: enough',
  })
  await t.rejects(requestAnyNode(['http://127.0.0.1:2'], request), {
    code: 'unreachable',
    reason: 'http://127.0.0.1:2: enough',
  })
})

test('a port that fetch blocks is explained, and the request counts as never sent', async (t) => {
  const url = 'http://127.0.0.1:10080'
  const failure = describeNetworkError(url, await fetch(url).catch((error) => error))
  t.match(failure, { reason: /never connect to this port; start the node on another one/, inDoubt: false })
})

test('a connection that is closed unread suggests https, unless it used https', (t) => {
  const unread = Object.assign(new Error('closed'), { socket: { bytesRead: 0 } })
  for (const error of [new Error('socket hang up'), new Error('fetch failed', { cause: unread })]) {
    t.match(describeNetworkError('http://a', error).reason, /perhaps this port speaks https/)
    t.notMatch(describeNetworkError('https://a', error).reason, /perhaps/)
  }
  t.strictSame(describeNetworkError('http://a', new Error('reset')), { reason: 'reset', inDoubt: true })
  t.strictSame(describeNetworkError('ws://a', 'closed'), { reason: 'closed', inDoubt: true })
  t.end()
})

test('a refused connection on Deno, whose errors have no code, has sent nothing', (t) => {
  const cause = new Error('client error (Connect): tcp connect error: Connection refused (os error 111)')
  const failure = describeNetworkError('http://a', new TypeError('fetch failed', { cause }))
  t.strictSame(failure, { reason: 'connection refused', inDoubt: false })
  t.end()
})

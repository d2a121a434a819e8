// No part of a request is ignored: an unknown field gets 400, with the name that was probably meant.
import { once } from 'node:events'
import { test } from 'tap'
import { signToken } from '../../../../../src/sdk/token/index.js'
import { maxCacheBusters } from '../../../../../src/server/http/query-parameters.js'
import { maxFieldLength } from '../../../../../src/server/json/meant-field.js'
import { jwtSecret } from '../../../../support/kinds-of-nodes.js'
import { NodeClient } from '../../../../support/node-client.js'
import { askAnew } from '../../../../support/request.js'
import { startNode } from '../../../../support/test-nodes.js'

const claims = { sub: 'ann', admin: true, publish: '*', subscribe: '*', purge: true, revoke: true, occupancy: true }
const token = await signToken(claims, jwtSecret)
const authorization = `Bearer ${token}`
const json = { authorization, 'content-type': 'application/json' }
const one = { channel: 'a', message: {} }

test('on a node with tokens', async (t) => {
  const server = new NodeClient(t, await startNode(t, { auth: 'jwt', jwtSecret, trackUsers: true }))

  /** Returns the status, followed by the error's text if there is one. An SSE response is not read. */
  const send = async (path: string, init: RequestInit = {}): Promise<string> => {
    const response = await fetch(server.url + path, { headers: { authorization }, ...init })
    if (!response.ok) return `${response.status} ${((await response.json()) as { error: Error }).error.message}`
    await response.body?.cancel()
    return `${response.status}`
  }
  const postText = (route: string, body: string | Uint8Array<ArrayBuffer>): Promise<string> =>
    send(`/main/bus${route}`, { method: 'POST', headers: json, body })
  const post = (route: string, body: object): Promise<string> => postText(route, JSON.stringify(body))
  const openSocket = (query = '') => server.socket(query, { headers: { authorization } })
  const upgrade = (query: string): Promise<number> => {
    const { opened, refused } = openSocket(query)
    return Promise.race([opened.then(() => 101), refused])
  }

  await t.test('an unknown field of a body gets 400, with the name that was probably meant', async (t) => {
    const subscriptions = [{ subscription: 1, channels: ['a'], cursor: 'earliest' }]
    const cases: readonly (readonly [route: string, body: object, advice: string])[] = [
      ['/publish', { ...one, idempotency_key: 'k' }, '"idempotency_key"; did you mean key?'],
      ['/publish', { ...one, minReplicas: 2 }, 'did you mean min_replicas?'],
      ['/publish', { ...one, ttl_ms: 5 }, 'did you mean ttl, in seconds?'],
      ['/publish', { ...one, ttlMs: 5 }, 'did you mean ttl, in seconds?'],
      ['/publish', { ...one, ephemral: true }, 'did you mean ephemeral?'],
      ['/publish', { channel: 'a', data: {} }, 'did you mean message?'],
      ['/publish', { ...one, id: 1 }, '"id"; its fields are channel, message, key'],
      ['/publish', { messages: [one, { ...one, dedupKey: 'k' }] }, 'did you mean key?'],
      ['/publish', { channel: 'presence:a', member: 'ann', state: {}, stateVersion: 1 }, 'did you mean state_version?'],
      ['/poll', { channels: ['a'], from: 'earliest' }, 'did you mean cursor?'],
      ['/poll', { channels: ['a'], wait: 0 }, 'did you mean timeout, in seconds?'],
      ['/poll', { topic: 'a' }, 'did you mean channels?'],
      ['/poll', { subscriptions }, 'did you mean from?'],
      ['/events', { subscriptions }, 'did you mean from?'],
      ['/events', { subscriptions: [{ subscription: 1, channels: ['a'] }], from: 'last' }, 'are subscriptions'],
      ['/occupancy', { user: 'ann' }, 'did you mean users?'],
      ['/occupancy/watch', { kind: 'users', from: '' }, 'did you mean cursor?'],
      ['/revoke', { user: 'bo', channel: 'a' }, 'did you mean channels?'],
      ['/purge', { channels: ['a'], pattern: 'b*' }, 'did you mean patterns?'],
      ['/notify', { title: 'x', user: 1, client_id: 'c' }, 'did you mean client?'],
      ['/purge', { [`key_${'x'.repeat(1000)}`]: 1 }, `"${'key_'.padEnd(maxFieldLength, 'x')}"; its fields are`],
    ]
    for (const [route, body, advice] of cases) {
      const reply = await post(route, body)
      t.match(reply, /^400 .* has the unknown field/, `${route} ${advice}`)
      t.match(reply, advice)
    }
    t.equal(server.node.revocations?.count, 0, 'nobody is revoked')
  })

  await t.test('a known field is refused where it would have no effect', async (t) => {
    const subscriptions = [{ subscription: 1, channels: ['a'] }]
    for (const field of [{ member: 'ann' }, { presence_session: 's' }]) {
      t.match(await post('/publish', { ...one, ...field }), /^400 .*need state or leave/)
    }
    for (const field of [{ member: 'ann' }, { presence_session: 's' }, { state_version: 1 }]) {
      t.match(await post('/publish', { messages: [one], ...field }), /^400 .*set it on each item/)
    }
    for (const field of [{ member: 'ann' }, { presence_session: 's' }, { info: {} }]) {
      t.match(await post('/poll', { subscriptions, timeout: 0, ...field }), /^400 .*into an item of subscriptions/)
    }
    t.match(await send('/clients?user=ann&user=bo'), '400 user is given twice')
    for (const query of ['?from=earliest', '?lastEventId=earliest', '?info={}', '?presence_session=s']) {
      t.equal(await upgrade(query), 400, query)
    }
  })

  await t.test('a ticket takes no fields', async (t) => {
    const request = (init: RequestInit): Promise<string> => send('/main/bus/ticket', { method: 'POST', ...init })
    const inChunks = (text: string) => ({ body: new Blob([text]).stream(), duplex: 'half' }) as const
    for (const init of [{}, { headers: json }, { headers: json, body: '{}' }, inChunks(' ')]) {
      t.equal(await request(init), '200')
    }
    for (const init of [{ body: '{"a":1}' }, inChunks('{"a":1}')]) {
      t.match(await request({ headers: json, ...init }), /^400 .*takes no fields/)
    }
  })

  await t.test('a URL may have a cache buster, but no other unknown parameter', async (t) => {
    const events = '/main/bus/events?channel=a&'
    const accepted = [
      ...['_=1', 't=5', 'nocache', '1700000000', 'x=1700000000000', 'z=0.8237461928', 'v=1.2.3', 'evs_preamble=2056'],
      ...['&resumes=1', 'last_event_id=', '_=1&'.repeat(maxCacheBusters)],
    ]
    for (const query of accepted) t.equal(await send(events + query), '200', query)

    const published = await askAnew(server.port, '/main/bus/publish', one, token)
    const { message_id: cursor } = JSON.parse(published.text)
    for (const query of ['cursor=now', 'since=1700000000', 'form=now', `t=${cursor}`, 'r=earliest', 'v=last%3A5']) {
      t.match(await send(events + query), /^400 the URL .*did you mean from\?/, query)
    }
    t.match(await send(`${events}channels=b`), /^400 .*did you mean channel\?/)
    t.match(await send(`${events}limit=10`), /^400 .*its fields are channel, pattern, from/)
    t.match(await send(events + '_=1&'.repeat(maxCacheBusters + 1)), /^400 .*cache busters/)
    t.equal(await upgrade('?channel=a&cursor=earliest'), 400)
    t.equal(await upgrade('?channel=a&from=earliest&compact=1&_=1'), 101)

    const subscriptions = [{ subscription: 1, channels: ['a'] }]
    t.equal(await post('/events?compact=1&_=1', { subscriptions }), '200')
    t.equal(await post('/publish?_=1', one), '200')
    for (const query of ['from=now', 'lastEventId=now', 't=earliest']) {
      t.match(await post(`/events?${query}`, { subscriptions }), /^400 the URL .*its fields are/, query)
    }
    t.match(await post('/publish?key=k', one), /^400 the URL .*it takes none/)
    t.match(await post('/publish?idempotency_key=1700000000000', one), /^400 the URL/)
    t.match(await send(`${events}tenant=shop-2024`), /^400 the URL/)
    const headers = { ...json, 'Last-Event-ID': 'earliest' }
    for (const [route, body] of Object.entries({ poll: { channels: ['a'], timeout: 0 }, events: { subscriptions } })) {
      const reply = await send(`/main/bus/${route}`, { method: 'POST', headers, body: JSON.stringify(body) })
      t.match(reply, /^400 the header Last-Event-ID has no effect/, route)
    }
    t.match(await post('/poll?cursor=earliest', { channels: ['a'], timeout: 0 }), /^400 the URL/)
  })

  await t.test('admin routes refuse an unknown parameter, and pages take any', async (t) => {
    t.match(await send('/clients?users=ann'), /^400 .*did you mean user\?/)
    t.match(await send('/history?channel=a&cursor=now'), /^400 .*did you mean from\?/)
    t.match(await send('/readyz?balanced'), /^400 .*did you mean balance\?/)
    t.match(await send('/cluster/members?nmae=a', { method: 'DELETE' }), /^400 .*name/)
    for (const path of ['/metrics', '/cluster', '/cluster/nodes']) t.match(await send(`${path}?node=a`), /^400/)
    for (const path of [
      '/top?_=1',
      '/readyz?balance',
      '/livez?verbose',
      '/?utm_source=a',
      '/carillon.js?x',
      '/openapi.yaml?x',
    ]) {
      t.equal(await send(path), '200', path)
    }
  })

  await t.test('an unknown field of a frame gets an error frame', async (t) => {
    const cases: readonly (readonly [frame: object, reply: object, meant: string])[] = [
      [{ type: 'subscribe', subscription: 1, channels: ['a'], cursor: 'earliest' }, { subscription: 1 }, 'from'],
      [{ type: 'publish', id: 1, ...one, idempotency_key: 'k' }, { id: 1 }, 'key'],
      [{ type: 'publish', id: 2, ...one, ephemeral: true, topic: 'b' }, { id: 2 }, 'channel'],
      [{ type: 'authenticate', id: 3, token, tokens: [] }, { id: 3 }, 'token'],
      [{ type: 'unsubscribe', id: 4, subscription: 1, subscriptions: [2] }, { id: 4 }, 'subscription'],
    ]
    const socket = openSocket()
    for (const [i, [frame, reply, meant]] of cases.entries()) {
      await socket.send(frame)
      const error = { code: 'bad_request', message: `did you mean ${meant}?` }
      t.match(await socket.frames.nth(i), { type: 'error', ...reply, error })
    }
  })

  await t.test('the protocols of Tryton and Centrifugo stay lenient', async (t) => {
    t.equal(await post('?colour=red', { channels: ['a'], colour: 'red' }), '200')

    const socket = new WebSocket(`${server.url.replace('http', 'ws')}/main/connection/websocket?format=json`)
    t.teardown(() => socket.close())
    await once(socket, 'open')
    socket.send(JSON.stringify({ id: 1, colour: 'red', connect: { token, name: 'js' } }))
    const [{ data }] = await once(socket, 'message')
    t.match(JSON.parse(data), { id: 1, connect: { client: String } })
  })

  await t.test('a JSON body or frame may begin with a byte order mark', async (t) => {
    const bodies = {
      '/publish': one,
      '/poll': { channels: ['a'], timeout: 0 },
      '/events': { subscriptions: [{ subscription: 1, channels: ['a'] }] },
      '/occupancy': { users: ['ann'] },
      '/purge': { channels: ['b'] },
      '/revoke': { user: 'bo' },
      '/notify': { title: 'x', user: 1 },
      '': { channels: ['a'] },
    }
    for (const [route, body] of Object.entries(bodies)) {
      t.equal(await postText(route, `\ufeff\r\n${JSON.stringify(body)}\r\n`), '200', route)
    }
    t.match(await postText('/publish', `\ufeff\ufeff${JSON.stringify(one)}`), /^400 .*at byte 3/)
    t.match(await postText('/publish', `\ufefe${JSON.stringify(one)}`), /^400 .*at byte 0/)
    const utf16 = Buffer.from(`\ufeff${JSON.stringify(one)}`, 'utf16le')
    t.equal(await postText('/publish', new Uint8Array(utf16)), '400 the body must be UTF-8, not UTF-16')
    t.equal(await postText('/publish', new Uint8Array(utf16.swap16())), '400 the body must be UTF-8, not UTF-16')

    const socket = openSocket()
    await socket.send(`\ufeff${JSON.stringify({ type: 'publish', id: 1, ...one })}`)
    t.match(await socket.frames.nth(0), { type: 'published' })
  })
})

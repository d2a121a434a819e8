// When a publish goes on a WebSocket, and what becomes of it when the socket fails.
import { test } from 'tap'
import { maxFrameSize } from '../../../../src/sdk/client/core/network.js'
import type { ConnectOptions } from '../../../../src/sdk/client/core/options.js'
import { publishSocketLimits } from '../../../../src/sdk/client/core/publish-socket.js'
import { a, b, type Call, errorFrame, messageFrame, notSent, Script } from './script.js'

const { minRequests, idleMs, pause } = publishSocketLimits
const allowsFrames = (): boolean => true

const listPublishes = ({ sent }: Call): Call['sent'] => sent.filter(({ type }) => type === 'publish')
const lastId = (socket: Call): number | undefined => listPublishes(socket).at(-1)?.id
const confirmation = (socket: Call): object => ({
  type: 'published',
  id: lastId(socket),
  message_ids: ['framed'],
  replicas: 1,
})
const refusal = (socket: Call, status: number | undefined, code: string): object => ({
  type: 'error',
  id: lastId(socket),
  status,
  error: { code, message: code },
})

/** Publishes and confirms messages that must go over HTTP. */
const publishByHttp = (script: Script, count = 1): void => {
  for (let i = 0; i < count; i++) {
    const publish = script.publish()
    script.lastTo('publish').confirm()
    if (!publish.value) throw new Error('the message was not sent over HTTP')
  }
}

/** The two ways in which a client gets a socket. */
const openers = {
  own: (options: Partial<ConnectOptions> = {}): [Script, Call] => {
    const script = new Script(options, allowsFrames)
    publishByHttp(script, minRequests)
    return [script, script.lastTo('socket').open()]
  },
  shared: (options: Partial<ConnectOptions> = {}): [Script, Call] => {
    const script = new Script(options, allowsFrames)
    script.subscribe()
    return [script, script.last.accept()]
  },
}

const sized = (size: number): { payload: string } => ({ payload: JSON.stringify({ text: 'x'.repeat(size) }) })

test('a client opens a socket only if it keeps publishing, and no publish waits for it', (t) => {
  const script = new Script({}, allowsFrames)
  publishByHttp(script, minRequests - 1)
  script.run(idleMs + 1)
  publishByHttp(script, minRequests - 1)
  t.equal(script.callsTo('socket').length, 0)

  publishByHttp(script, 3)
  t.match(script.callsTo('socket'), [{ effect: { url: 'ws://a/main/bus/socket?publisher=1', isBackground: true } }])
  const socket = script.lastTo('socket').open()
  script.publish()
  t.match(socket.sent, [{ type: 'publish', sequence: minRequests + 2 }], 'the producer goes on')
  t.equal(script.callsTo('socket').length, 1)
  t.end()
})

test('no socket is used if the transport or the platform rules it out', (t) => {
  for (const script of [new Script({ transport: 'sse' }, allowsFrames), new Script({}, () => false)]) {
    publishByHttp(script, minRequests + 1)
    t.equal(script.callsTo('socket').length, 0)
  }
  t.end()
})

test('an idle socket is closed, and does not count as work', (t) => {
  const [script, socket] = openers.own()
  script.publish()
  t.notOk(script.machine.isIdle)
  socket.send(confirmation(socket))
  t.ok(script.machine.isIdle)
  t.equal(script.awaitEnd(socket), idleMs)
  t.equal(script.machine.wakeAt, Number.POSITIVE_INFINITY)
  t.end()
})

test('a publish without timeouts keeps the timer running', (t) => {
  const never = Number.POSITIVE_INFINITY
  const [script, socket] = openers.own({ attemptTimeoutMs: never, publishTimeoutMs: never })
  const publish = script.publish()
  script.run(2 * idleMs)
  t.ok(Number.isFinite(script.machine.wakeAt))
  socket.send(confirmation(socket))
  t.match([publish.value, socket.isOpen], [{ id: 'framed' }, false])
  t.end()
})

test('a socket that may have died unnoticed is not used', (t) => {
  const events: Record<string, (script: Script) => void> = {
    'a frozen process': (script) => void Object.assign(script, { skewMs: idleMs + 1 }),
    'a change of network': (script) => script.step({ type: 'check' }),
    'a frozen page': (script) => script.step({ type: 'page', state: 'frozen' }),
  }
  for (const [name, happen] of Object.entries(events)) {
    const [script, socket] = openers.own()
    happen(script)
    publishByHttp(script)
    t.notOk(socket.isOpen, name)
  }
  t.end()
})

test('a blocked socket is tried ever more rarely, until one has worked', (t) => {
  const script = new Script({}, allowsFrames)
  const measurePause = (): number => {
    const failed = script.lastTo('socket').fail(notSent)
    publishByHttp(script, minRequests)
    let ms = 0
    for (; script.lastTo('socket') === failed; ms += pause.firstMs) {
      script.run(pause.firstMs)
      publishByHttp(script)
    }
    return ms
  }
  publishByHttp(script, minRequests)
  const pauses = Array.from({ length: 11 }, measurePause)
  t.strictSame([pauses[0], pauses[1], pauses[10]], [pause.firstMs, 2 * pause.firstMs, pause.maxMs])

  const socket = script.lastTo('socket').open()
  script.publish()
  socket.send(confirmation(socket))
  t.equal(measurePause(), pause.firstMs)
  t.end()
})

test('a node that refuses frames causes a pause too', (t) => {
  const [script, socket] = openers.own({ servers: [a] })
  script.publish()
  socket.send(refusal(socket, 503, 'draining'))
  t.notOk(socket.isOpen)
  script.awaitRetry()
  script.last.confirm()
  publishByHttp(script, minRequests)
  t.equal(script.callsTo('socket').length, 1)
  t.end()
})

test('a new token gets a new socket, and HTTP serves meanwhile', (t) => {
  const script = new Script({ token: () => '' }, allowsFrames)
  script.publish()
  script.giveToken('old')
  script.last.confirm()
  publishByHttp(script, minRequests - 1)
  const socket = script.lastTo('socket').open()
  script.revoke()
  script.last.reply({ status: 401, text: '{"error":{"code":"unauthorized"}}' })
  script.giveToken('new')
  publishByHttp(script, minRequests)
  t.strictSame([socket.isOpen, script.lastTo('socket').token], [false, 'new'])
  t.end()
})

for (const [kind, open] of Object.entries(openers)) {
  test(`${kind} socket: a publish is a frame, unless it is large`, (t) => {
    const [script, socket] = open()
    const small = script.publish('news', {}, sized(maxFrameSize - 200))
    socket.send(confirmation(socket), messageFrame(0, 'c1'))
    t.strictSame(small.value, { id: 'framed', replicas: 1 })
    script.publish('news', {}, sized(maxFrameSize))
    t.strictSame([script.last.route, script.last.isOpen, listPublishes(socket).length], ['publish', true, 1])
    t.end()
  })

  test(`${kind} socket: if it closes, its publish is sent again at once over HTTP, with the same number`, (t) => {
    const [script, socket] = open()
    const publish = script.publish()
    socket.fail()
    const retry = script.lastTo('publish')
    t.match(retry, { isOpen: true, body: { sequence: listPublishes(socket)[0]?.sequence } })
    retry.reply({ status: 400, text: '{"error":{"code":"bad_channel"}}' })
    t.equal(publish.error?.code, 'outcome_unknown', 'the frame may have been stored')
    t.end()
  })

  test(`${kind} socket: after a timeout, it is not used again, and a late response is ignored`, (t) => {
    const [script, socket] = open({ servers: [a] })
    script.publish()
    script.runUntil(() => script.openCalls.some(({ route }) => route === 'publish'))
    script.lastTo('publish').confirm()
    socket.send(refusal(socket, 403, 'forbidden'))
    publishByHttp(script)
    t.equal(socket.isOpen, kind === 'shared')
    t.end()
  })

  test(`${kind} socket: a refusal is the same error as over HTTP, and the socket stays in use`, (t) => {
    const [script, socket] = open()
    const publish = script.publish()
    socket.send(refusal(socket, 409, 'bad_key'))
    t.match(publish.error, { name: 'RefusedError', code: 'bad_key', status: 409, server: a })
    script.publish()
    t.equal(listPublishes(socket).length, 2)
    t.end()
  })

  test(`${kind} socket: a rate limit delays the retry, which goes over HTTP`, (t) => {
    const [script, socket] = open()
    script.publish()
    socket.send(refusal(socket, 429, 'too_many_requests'))
    t.ok(script.runUntil(() => script.openCalls.some(({ route }) => route === 'publish')) >= 1000)
    t.equal(script.last.server, a)
    t.end()
  })

  test(`${kind} socket: behind a load balancer, an unfit node gets no further frames`, (t) => {
    for (const [status, code] of [
      [503, 'draining'],
      [401, 'unauthorized'],
      [undefined, 'draining'],
    ] as const) {
      const [script, socket] = open({ servers: [a] })
      script.publish()
      socket.send(refusal(socket, status, code))
      script.runUntil(() => script.openCalls.some(({ route }) => route === 'publish'))
      script.lastTo('publish').confirm()
      publishByHttp(script)
      t.equal(listPublishes(socket).length, 1, `${status}`)
    }
    t.end()
  })

  test(`${kind} socket: after a failover, the old node gets no frames`, (t) => {
    const [script, socket] = open()
    script.publish('news', {}, sized(maxFrameSize))
    script.lastTo('publish').fail()
    script.awaitRetry()
    script.last.confirm()
    publishByHttp(script)
    t.strictSame([script.last.server, listPublishes(socket).length], [b, 0])
    t.end()
  })

  test(`${kind} socket: when the node ends it, it stays open for the response`, (t) => {
    const [script, socket] = open()
    const publish = script.publish()
    socket.send(errorFrame('draining'))
    t.ok(socket.isOpen)
    socket.send(confirmation(socket))
    t.match([publish.value, socket.isOpen], [{ id: 'framed' }, false])
    t.end()
  })

  test(`${kind} socket: a page that is left closes it, even with a publish in flight`, (t) => {
    const [script, socket] = open()
    script.publish()
    script.step({ type: 'page', state: 'left' })
    t.match(script.openCalls, [{ route: 'publish' }])
    t.notOk(socket.isOpen)
    t.end()
  })
}

test('a publish does not wait behind a replay', (t) => {
  const script = new Script({}, allowsFrames)
  const { backlog } = script.subscribe()
  const socket = script.last.accept()
  script.subscribe('more')
  publishByHttp(script)
  socket.send({ type: 'subscribed', subscription: 1, cursor: 'c0' })
  const publish = script.publish()
  script.publish()
  socket.send(messageFrame(0, 'c1'), confirmation(socket))
  t.equal(listPublishes(socket).length, 2)
  t.match([publish.value, backlog.end], [{ id: 'framed' }, 'c1'], 'one read may bring a message and a response')
  t.end()
})

test('a failed check of the connection sends its publish again', (t) => {
  const [script, socket] = openers.shared()
  script.publish()
  script.step({ type: 'check' })
  script.runUntil(() => script.callsTo('socket').length > 1)
  t.strictSame([socket.isOpen, script.callsTo('publish').length], [false, 1])
  t.end()
})

test('a proxy with a limit on frames ends no subscription, and gets smaller frames', (t) => {
  const script = new Script({ servers: [a] }, allowsFrames)
  const { types } = script.subscribe()
  const socket = script.last.accept()
  script.publish('news', {}, sized(maxFrameSize / 2))
  socket.fail({ reason: 'too large', code: 'too_large', status: 413, isFromNode: true, isRefusal: true })
  script.lastTo('publish').confirm()
  script.runUntil(() => script.last.route === 'socket')
  script.last.accept()
  t.strictSame(types(), ['connected', 'waiting', 'connected'])
  script.publish('news', {}, sized(maxFrameSize / 2))
  t.equal(script.last.route, 'publish')
  t.end()
})

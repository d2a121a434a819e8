// Who is charged for input, and what happens to a client that wastes CPU time or memory. The clock is stopped, except
// that checking a token takes 5 ms.

import { createServer } from 'node:http'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { type Test, test } from 'tap'
import { tokenNeeded } from '../../../../src/server/auth/bearer.js'
import { type AuthRequest, anonymous, type Identity } from '../../../../src/server/http/access/authenticator.js'
import { attach } from '../../../../src/server/http/attach.js'
import {
  anonymousAccount,
  companionConnections,
  maxReadMs,
  unmeasuredMs,
} from '../../../../src/server/http/connections/charges.js'
import type { HttpOptions } from '../../../../src/server/http/limits.js'
import { httpDefaults } from '../../../../src/server/http/limits.js'
import { sheddingDefaults, throttledWeight } from '../../../../src/server/runtime/work-queue.js'
import { holdTimeouts } from '../../../support/clock.js'
import { frame } from '../../../support/raw-socket.js'
import { get, MemorySocket, openPort, poll, post, publish, rest } from './in-memory.js'

const { throttleMs, halfLifeMs, maxDelayMs } = sheddingDefaults
const [hostile, other, proxy] = ['10.0.0.66', '10.0.0.7', '10.9.9.9']
const checkMs = 5
const cookie = `Cookie: ${'x'.repeat(4000)}`

const as = (user: string): string => `Authorization: Bearer ${user}`
const from = (address: string): string => `X-Forwarded-For: ${address}`
const upgrade = (path: string, ...headers: readonly string[]): string =>
  get(
    path,
    ...['Connection: Upgrade', 'Upgrade: websocket', 'Sec-WebSocket-Version: 13'],
    'Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==',
    ...headers,
  )
const centrifugo = (...headers: readonly string[]): string => upgrade('/main/connection/websocket', ...headers)

const setUp = (t: Test, options: Partial<HttpOptions> = {}) => {
  /** Who has had a token checked, in order: the user, or else the address. */
  const checked: string[] = []
  const auth = { isAsync: false, ms: checkMs, answer: Promise.resolve() }
  const admit = ({ headers, clientAddress, known }: AuthRequest): Identity | Promise<Identity> => {
    if (known) return known
    const user = headers.authorization?.split(' ')[1]
    port.clock.ms += auth.ms
    checked.push(user ?? clientAddress)
    const decide = (): Identity => {
      if (!user) throw tokenNeeded()
      return { ...anonymous, user, principal: user }
    }
    return auth.isAsync ? auth.answer.then(decide) : decide()
  }
  const port = openPort(t, { trustProxy: [proxy], ...options }, { admit, validMs: Number.POSITIVE_INFINITY })
  const { workQueue } = port.server.context
  /** Sends input, and returns as soon as the port has read it. */
  const deliver = (socket: MemorySocket, input: string | Buffer): MemorySocket => {
    socket.emit('data', Buffer.from(input))
    return socket
  }
  const settle = async (): Promise<void> => {
    do await rest()
    while (workQueue.isBusy)
  }
  const isThrottled = (address: string): boolean => workQueue.ledger.isThrottled(anonymousAccount(address))
  const throttle = (account = anonymousAccount(hostile)): void => workQueue.charge(account, 100 * throttleMs)
  /** Returns a connection that the proxy has used before. Its next head is parsed before its client is known. */
  const reuse = async (): Promise<MemorySocket> =>
    Object.assign(await port.connect(proxy).send(get('/livez')), { text: '' })
  return { ...port, reuse, workQueue, auth, checked, deliver, settle, isThrottled, throttle }
}

const times = <Item>(count: number, create: (i: number) => Item): Item[] =>
  Array.from({ length: count }, (_, i) => create(i))

/** Enough refused requests to be throttled, although the balance is halved once. */
const many = (3 * throttleMs) / checkMs

test('an address whose requests end without a valid token is throttled, and recovers when it stops', async (t) => {
  const { connect, deliver, settle, isThrottled, clock } = setUp(t)
  const sockets = times(many, () => deliver(connect(hostile), publish()))
  t.strictSame([isThrottled(hostile), isThrottled(other)], [true, false])
  t.strictSame(sockets.at(-1)?.statuses, [], 'its input waits')
  t.strictSame(deliver(connect(other), publish()).statuses, [401], 'that of others does not')
  await settle()
  t.ok(sockets.every(({ statuses }) => String(statuses) === '401'))
  clock.ms += 2 * halfLifeMs
  t.notOk(isThrottled(hostile))
})

test('an IPv6 network is throttled as one address', (t) => {
  const { connect, deliver, isThrottled } = setUp(t)
  times(many, (i) => deliver(connect(`2001:db8:1:2::${i + 1}`), publish()))
  t.ok(isThrottled('2001:db8:1:2'))
  t.end()
})

test('connections that never show a token are charged for being opened', async (t) => {
  const { connect, isThrottled, settle } = setUp(t)
  for (const socket of times(throttleMs / unmeasuredMs.connection + 1, () => connect(hostile))) socket.destroy()
  await settle()
  t.ok(isThrottled(hostile))
})

test('a pause of the process throttles nobody', (t) => {
  const { connect, deliver, isThrottled, auth } = setUp(t)
  auth.ms = 100 * maxReadMs
  deliver(connect(other), publish())
  t.notOk(isThrottled(other))
  t.end()
})

test('many users with valid tokens behind one address are never throttled', async (t) => {
  const { connect, deliver, settle, isThrottled, auth, workQueue } = setUp(t)
  for (const isAsync of [false, true]) {
    auth.isAsync = isAsync
    for (let i = 0; i < many; i++) {
      const socket = await connect(other).send(i % 2 ? poll(as(`user-${i}`)) : centrifugo())
      if (i % 2 === 0) deliver(socket, frame(1, `{"id":1,"connect":{"token":"user-${i}"}}`))
      await rest()
      socket.destroy()
    }
    await settle()
    t.notOk(isThrottled(other))
  }
  for (let i = 0; i < many; i++) await connect(other).send(publish(as('ann')))
  t.ok(workQueue.ledger.isThrottled('ann'), 'the time before the token was known has moved to the user')
})

test('what the node refuses through its own fault is not charged', async (t) => {
  const { connect, deliver, settle, isThrottled, node, clock } = setUp(t)
  const count = (2 * throttleMs) / unmeasuredMs.connection
  const sockets = times(count, () => deliver(connect(other), poll('Connection: close')))
  await nextTurn()
  for (const socket of sockets.slice(count / 2)) socket.emit('end')
  clock.ms += sheddingDefaults.maxConnectDelayMs
  await settle()
  t.notOk(isThrottled(other), 'shed subscribers')
  node.ready = false
  times(count, () => deliver(connect(other), publish()))
  await settle()
  t.notOk(isThrottled(other), 'a node that is not ready')
})

test('throttled addresses take turns, and together get a fraction of the time of one user', async (t) => {
  const { connect, deliver, settle, throttle, checked, workQueue, clock } = setUp(t)
  for (const address of [hostile, other]) {
    throttle(anonymousAccount(address))
    times(20, () => deliver(connect(address), publish()))
  }
  const work = (): void => {
    clock.ms += checkMs
    checked.push('ann')
  }
  times(4 * throttledWeight, () => workQueue.defer(work, 'ann'))
  await settle()
  const meanwhile = checked.slice(0, checked.lastIndexOf('ann')).filter((name) => name !== 'ann')
  t.strictSame(meanwhile, [hostile, other, hostile, other])
})

test('a new subscriber does not wait behind those of a throttled address, also through a proxy', async (t) => {
  for (const [first, second] of [
    [hostile, other],
    [proxy, proxy],
  ]) {
    const { connect, deliver, settle, checked } = setUp(t)
    times(300, () => deliver(connect(first), poll(from(hostile))))
    deliver(connect(second), poll(from(other), as('ann')))
    await settle()
    t.ok(checked.indexOf('ann') < many, `only ${checked.indexOf('ann')} went first`)
  }
})

test('a connected user is not throttled with its address', async (t) => {
  const { connect, deliver, throttle, node } = setUp(t)
  const socket = await connect(hostile).send(publish(as('ann')))
  throttle()
  deliver(socket, publish(as('ann')))
  t.equal(node.publishes.length, 2)
})

test('behind a proxy, only the forwarded address is throttled, for every kind of head', async (t) => {
  const { connect, deliver, settle, isThrottled, checked } = setUp(t)
  const shared = connect(proxy)
  for (let i = 0; i < many; i++) await shared.send(publish(from(hostile)))
  t.strictSame([isThrottled(hostile), isThrottled(proxy)], [true, false])
  const requests = [
    publish(from(hostile), as('bob')),
    publish(from(hostile), as('bob'), cookie),
    publish(from(hostile), as('bob')).replace(/Content-Length: \d+(.*\r\n\r\n).*/s, 'Content-Length: 0$1'),
    upgrade('/main/bus/socket', from(hostile), as('bob')),
  ]
  const sockets = await Promise.all(requests.map(() => connect(proxy).send(get('/livez'))))
  for (const [i, socket] of sockets.entries()) deliver(socket, requests[i] ?? '')
  deliver(shared, publish(from(other), as('ann')))
  t.strictSame(checked.slice(many), ['ann'])
  await settle()
  t.strictSame(
    sockets.map(({ statuses }) => statuses[1]),
    [200, 200, 400, 101],
  )
})

test("the rest of a throttled client's body does not delay the next client on a proxy's connection", async (t) => {
  const { connect, deliver, throttle, node } = setUp(t)
  throttle()
  const socket = await connect(proxy).send(publish(from(hostile)).slice(0, -1))
  deliver(socket, `}${publish(from(other), as('ann'))}`)
  t.equal(node.publishes.length, 1)
})

test("nor does a body whose request is refused asynchronously cost the proxy's next client its connection", async (t) => {
  const { connect, deliver, settle, throttle, auth, clock } = setUp(t)
  throttle()
  auth.isAsync = true
  const socket = deliver(connect(proxy), publish(from(hostile)).slice(0, -1))
  let answer = (): void => {}
  auth.answer = new Promise((resolve) => {
    answer = resolve
  })
  await settle()
  clock.ms++
  deliver(socket, '}')
  answer()
  // Let the refusal be written, but give the work queue no turn.
  for (let i = 0; i < 10; i++) await Promise.resolve()
  t.strictSame(socket.statuses, [401])
  deliver(socket, publish(from(other), as('ann')))
  clock.ms += maxDelayMs
  await settle()
  t.strictSame([socket.state, socket.statuses], ['open', [401, 200]])
})

test("a token that turns out valid after its response does not take over a proxy's connection", async (t) => {
  const { connect, settle, auth, server } = setUp(t)
  let answer = (): void => {}
  auth.isAsync = true
  auth.answer = new Promise((resolve) => {
    answer = resolve
  })
  const socket = await connect(proxy).send(publish(from(hostile), as('bob')).replace('application/json', 'text/plain'))
  auth.isAsync = false
  await socket.send(upgrade('/main/bus/socket', from(other), as('ann')))
  answer()
  await settle()
  const [connection] = server.connections
  t.strictSame([socket.statuses, connection?.charges.principal], [[415, 101], 'ann'])
})

test('a node that is embedded in a program throttles, too', async (t) => {
  const { server, deliver, settle, checked } = setUp(t)
  const program = createServer()
  attach(server, program, '/push')
  const send = (remoteAddress: string, ...headers: string[]): MemorySocket => {
    const socket = Object.assign(new MemorySocket(), { remoteAddress })
    program.emit('connection', socket)
    t.teardown(() => socket.destroy())
    return deliver(socket, publish(...headers).replace('/main', '/push/main'))
  }
  const sockets = [...times(many, () => send(hostile)), send(hostile, as('bob')), send(other, as('ann'))]
  await settle()
  t.ok(checked.indexOf('ann') < many)
  t.strictSame(
    sockets.slice(-3).flatMap(({ statuses }) => statuses),
    [401, 200, 200],
  )
})

test('throttled requests that wait too long or are too many are shed; a proxy gets a response', async (t) => {
  const shedding = { ...sheddingDefaults, maxThrottled: 3 }
  const { connect, reuse, deliver, settle, throttle, clock, checked, counters } = setUp(t, { shedding })
  const sockets = [connect(hostile), await reuse(), await reuse(), connect(hostile)]
  throttle()
  for (const socket of sockets) deliver(socket, publish(from(hostile)))
  t.equal(sockets[3]?.state, 'closed')
  sockets[2]?.emit('end')
  clock.ms += maxDelayMs
  await settle()
  t.strictSame(
    sockets.map(({ state, statuses }) => `${state} ${statuses}`),
    ['closed ', 'open 503', 'closed ', 'closed '],
  )
  t.strictSame([checked, [...counters.limits]], [[], [['throttled', 4]]])
})

test('shedding a throttled client does not make the node count as overloaded', async (t) => {
  const { connect, deliver, settle, workQueue, clock, counters, isThrottled } = setUp(t)
  workQueue.charge(anonymousAccount(hostile), 2 * throttleMs)
  const socket = deliver(connect(hostile), publish())
  clock.ms += maxDelayMs
  await settle()
  t.strictSame([socket.state, isThrottled(hostile)], ['closed', false])
  t.strictSame([counters.limits.has('queue_delay'), workQueue.delayMs], [false, 0])
  workQueue.defer(() => {}, 'ann')
  clock.ms += sheddingDefaults.targetMs
  t.notOk(workQueue.shouldReject('ann'), "a user's short burst is still served")
})

test('of the backlog of a throttled address, the newest connection goes first', async (t) => {
  const { connect, deliver, settle, throttle, clock, checked } = setUp(t)
  throttle()
  for (const user of ['ann', 'bob']) deliver(connect(hostile), publish(as(user)))
  clock.ms += sheddingDefaults.targetMs
  await settle()
  t.strictSame(checked, ['bob', 'ann'])
})

test('a throttled connection is not read byte by byte while it waits', (t) => {
  const { connect, deliver, throttle } = setUp(t)
  throttle()
  t.ok(deliver(deliver(connect(hostile), 'G'), 'E').isPaused())
  t.end()
})

test('a user is throttled for frames that request nothing, but not for large bodies, and stays connected', async (t) => {
  const { connect, deliver, settle, workQueue, clock, node } = setUp(t)
  const count = (2 * throttleMs) / unmeasuredMs.read
  // A TLS socket passes on one record at a time.
  const body = Buffer.alloc(16 * 1024, ' ')
  const upload = await connect(other).send(publish(as('ann')).replace(/Content-Length: \d+/, 'Content-Length: 8000000'))
  workQueue.charge('ann', throttleMs - 1)
  times(200, () => deliver(upload, body))
  t.notOk(workQueue.ledger.isThrottled('ann'))
  const socket = await connect(other).send(upgrade('/main/bus/socket', as('bob')))
  for (let i = 0; i < count && !workQueue.ledger.isThrottled('bob'); i++) deliver(socket, frame(10))
  deliver(socket, frame(1, '{"type":"publish","id":1,"channel":"a","message":{}}'))
  t.equal(node.publishes.length, 0)
  clock.ms += maxDelayMs
  await settle()
  t.strictSame([node.publishes.length, socket.state], [1, 'open'])
})

test('a user is not throttled for requests whose bodies arrive after their heads', async (t) => {
  const { connect, workQueue, node } = setUp(t)
  const socket = connect(other)
  const [head = '', body = ''] = publish(as('ann')).split(/(?<=\r\n\r\n)/)
  for (let i = 0; i < many; i++) await socket.send(head, body)
  t.strictSame([node.publishes.length, workQueue.ledger.isThrottled('ann')], [many, false])
})

test('a crowd of addresses that are each too light to be throttled does not starve the queue', async (t) => {
  const { connect, deliver, workQueue, clock } = setUp(t)
  const sockets = times(20, (i) => connect(`10.1.0.${i}`))
  await rest()
  let doneMs = 0
  const work = (): void => {
    clock.ms++
    doneMs++
  }
  times(1000, () => workQueue.defer(work, 'ann'))
  for (const socket of sockets) deliver(socket, publish())
  await nextTurn()
  t.equal(doneMs, sockets.length * checkMs)
})

test('fragments without a token take only the memory of their forwarded address', async (t) => {
  const { connect, deliver, settle, counters } = setUp(t, { maxRequestMemoryBytes: 100_000 })
  const fragments = Buffer.concat([frame(1, '', { fin: false }), ...times(7, () => frame(0, '', { fin: false }))])
  while (!counters.limits.has('request_memory')) {
    deliver(await connect(proxy).send(centrifugo(from(hostile))), fragments)
    await settle()
  }
  for (let i = 0; i < 20; i++) await connect(proxy).send(poll(from(other), as(`user-${i}`), cookie.slice(0, 2500)))
  t.equal(counters.limits.get('request_memory'), 1)
})

test('the memory of a head moves to its user, and the heaviest client is evicted for a lighter one', async (t) => {
  const { connect, server, node } = setUp(t, { maxRequestMemoryBytes: 50_000 })
  const { requestMemory } = server.connections
  const heavy = []
  for (let i = 0; i < 30; i++) heavy.push(await connect(hostile).send(poll(as('bob'), cookie)))
  t.equal(requestMemory.usedBy(anonymousAccount(hostile)), 0)
  await connect(other).send(poll(as('ann'), cookie))
  t.equal(node.polls.at(-1)?.subscriber.principal, 'ann')
  t.strictSame([heavy[0]?.state, heavy.at(-1)?.state], ['closed', 'open'])
  server.connections.destroy()
  await rest()
  t.strictSame(
    [requestMemory.used, requestMemory.usageByPrincipal.principals, server.connections.forwarded.used],
    [0, [], 0],
  )
})

test('input that waits without a token counts as memory, also a head behind a proxy', async (t) => {
  const { connect, reuse, deliver, throttle, counters } = setUp(t, { maxRequestMemoryBytes: 10_000 })
  const shared = [await reuse(), await reuse()]
  throttle()
  const large = post('/main/bus/publish', { text: 'x'.repeat(9000) })
  t.strictSame(
    times(2, () => deliver(connect(hostile), large).state),
    ['open', 'closed'],
  )
  const head = get('/livez', from(hostile), cookie)
  const [, refused] = shared.map((socket) => deliver(socket, head))
  await rest()
  t.match(refused?.text, 'request_memory')
  t.equal(counters.limits.get('request_memory'), 3)
})

test('behind a proxy, the limit of connections per address applies until a token is valid', async (t) => {
  const { connect } = setUp(t, { maxConnectionsPerAddress: 2 })
  const statusOf = async (request: string) => (await connect(proxy).send(request)).statuses[0]
  const statuses = []
  for (let i = 0; i < 3; i++) statuses.push(await statusOf(upgrade('/main/bus/socket', from(hostile), as(`user-${i}`))))
  for (let i = 0; i < 3; i++) statuses.push(await statusOf(centrifugo(from(hostile))))
  t.strictSame([...statuses, await statusOf(centrifugo(from(other)))], [101, 101, 101, 101, 101, 503, 101])
})

test("the probes and preflights of a NAT's users do not throttle it, but a flood beside them does", async (t) => {
  const { connect, settle, isThrottled, auth } = setUp(t)
  auth.ms = 0
  for (const [address, companions] of [
    [other, companionConnections],
    [hostile, 3 * companionConnections],
  ] as const)
    for (let user = 0; user < 70; user++) {
      for (const socket of times(companions, () => connect(address))) socket.destroy()
      await connect(address).send(publish(as(`user-${user}`)))
    }
  await settle()
  t.strictSame([isThrottled(other), isThrottled(hostile)], [false, true])
})

test("the time for checking a valid token counts towards its user's share", async (t) => {
  const { connect, deliver, settle, workQueue, clock, node } = setUp(t)
  const sockets = times(10, () => connect(hostile))
  await rest()
  let doneMs = 0
  const work = (): void => {
    clock.ms++
    doneMs++
  }
  const doneAt: number[] = []
  node.onStep = () => doneAt.push(doneMs)
  times(100, () => workQueue.defer(work, 'ann'))
  for (const socket of sockets) deliver(socket, publish(as('bob')))
  await nextTurn()
  t.equal(doneMs, sockets.length * checkMs, 'the queue gets as much time as reading has taken')
  await settle()
  t.ok(Number(doneAt[1]) >= (sockets.length - 2) * checkMs, `bob is served after ${doneAt} ms for ann`)
})

test("a throttled user's refusals are held back, also on a new connection", async (t) => {
  const { connect, throttle } = setUp(t)
  const release = holdTimeouts(t, (ms) => ms === sheddingDefaults.refusalDelayMs)
  throttle('bob')
  const send = (user: string) => connect(proxy).send(publish(from(other), as(user)).replace('json', 'xml'))
  const [bob, ann] = [await send('bob'), await send('ann')]
  t.strictSame([bob.statuses, ann.statuses], [[], [415]])
  release()
  t.strictSame(bob.statuses, [415])
})

test('behind a proxy, a head that exceeds a limit is charged to the forwarded address', async (t) => {
  const { connect, workQueue, isThrottled } = setUp(t, { maxUrlBytes: 10 })
  workQueue.charge(anonymousAccount(hostile), throttleMs)
  t.strictSame((await connect(proxy).send(get(`/${'x'.repeat(20)}`, from(hostile)))).statuses, [431])
  t.ok(isThrottled(hostile))
})

test('so is a head that node:http refuses, but only if the head is complete and its lines are unambiguous', async (t) => {
  const { connect, workQueue } = setUp(t, { maxHeaders: 10, maxHeaderBytes: 2000 })
  const charges = t.capture(workQueue, 'charge')
  /** Returns the statuses of the responses, and which of the two forwarded addresses were charged for the last input. */
  const send = async (...inputs: readonly string[]) => {
    const socket = connect(proxy)
    for (const input of inputs) {
      charges()
      await socket.send(input)
    }
    const accounts = charges().map(({ args }) => args[0])
    return [socket.statuses, [other, hostile].filter((address) => accounts.includes(anonymousAccount(address)))]
  }
  const tooLong = `X: ${'x'.repeat(3000)}`
  const requestWith = (...lines: readonly string[]): string => get('/livez', from(other), ...lines, from(hostile))

  t.strictSame(await send(get('/livez', from(hostile), ...times(20, () => 'X: 1'))), [[431], [hostile]])
  t.strictSame(await send(requestWith(tooLong)), [[431], [hostile]])
  t.strictSame(await send(requestWith('no colon')), [[400], [hostile]])
  for (const lineEnd of ['\r', '\n', '\r\n '])
    t.strictSame(await send(requestWith(`X: 1${lineEnd}Y: 2`)), [[400], []], JSON.stringify(lineEnd))
  const incomplete = requestWith(tooLong).slice(0, 2500)
  t.strictSame(await send(incomplete), [[431], []])
  t.strictSame(await send(get('/livez', from(other)), incomplete), [[200, 431], []])
})

test('a waiting subscriber is not charged yet, but large anonymous input and a throttled address always are', async (t) => {
  const { connect, deliver, settle, throttle, workQueue, node } = setUp(t)
  throttle()
  const charges = t.capture(workQueue, 'charge')
  deliver(connect(other), poll(as('ann')))
  t.equal(charges().length, 0)
  deliver(connect(other), post('/main/bus/publish', { text: 'x'.repeat(50_000) }))
  t.equal(charges().length, 1)
  await settle()
  node.ready = false
  deliver(connect(hostile), publish())
  charges()
  await settle()
  t.not(charges().length, 0)
})

test('only the first user of a connection pays for other connections of its address', async (t) => {
  const { connect, workQueue } = setUp(t)
  const charges = t.capture(workQueue.ledger, 'charge')
  await connect(other).send(publish(as('ann')), publish(as('ann')))
  t.equal(charges().filter(({ args }) => Number(args[1]) < 0).length, 1)
})

test('a connection that has closed is assigned to nobody', async (t) => {
  const { connect, server } = setUp(t)
  const socket = await connect(proxy).send(centrifugo(from(hostile)))
  const [connection] = server.connections
  socket.destroy()
  await rest()
  connection?.charges.assign('ann', true)
  t.equal(server.connections.forwarded.used, 0)
})

test('a throttled client takes no place among new subscribers', async (t) => {
  const { connect, deliver, settle, throttle, workQueue } = setUp(t)
  throttle()
  const subscribers = t.capture(workQueue, 'deferConnection')
  const socket = deliver(connect(hostile), poll())
  await settle()
  t.strictSame([socket.statuses, subscribers().length], [[401], 0])
})

test('behind a proxy, a request that is shed or over the limit does not wait for a turn as well', async (t) => {
  const { connect, reuse, deliver, settle, throttle, workQueue, clock } = setUp(t, { maxConnectionsPerAddress: 1 })
  const shared = await reuse()
  throttle()
  const waiting = t.capture(workQueue, 'deferThrottled')
  const late = deliver(connect(proxy), poll(from(hostile)))
  setImmediate(() => Object.assign(clock, { ms: clock.ms + sheddingDefaults.maxConnectDelayMs }))
  await settle()
  const excess = deliver(shared, publish(from(hostile)))
  await settle()
  t.strictSame([late.statuses, excess.statuses, waiting().length], [[503], [503], 0])
})

test("a proxy's new connection for a throttled client waits before its head is parsed", async (t) => {
  const { connect, deliver, throttle, settle, server } = setUp(t, { maxUrlBytes: 5 })
  throttle()
  const parsed: string[] = []
  t.capture(server.context.counters, 'recordRefusal', (_, { address }) => parsed.push(address))
  for (const request of [poll, publish, poll]) deliver(connect(proxy), request(from(other), from(hostile)))
  deliver(connect(proxy), poll(from(other)))
  await settle()
  t.strictSame(parsed, [other, hostile, hostile, hostile])
})

test('after a refused connect, the further commands of a Centrifugo client are not run', async (t) => {
  const { connect, deliver, settle, node } = setUp(t)
  const endDelay = holdTimeouts(t, (ms) => ms === httpDefaults.refusedTokenMs)
  const socket = await connect(hostile).send(centrifugo())
  // The stub takes the word after `Bearer` as the user, so a token that begins with a space is invalid.
  const subscribe = '{"id":2,"subscribe":{"channel":"a"}}'
  for (const text of [`{"id":1,"connect":{"token":" x"}}\n${subscribe}`, subscribe]) deliver(socket, frame(1, text))
  await settle()
  t.notMatch(socket.text, '"id":1', 'the error is delayed')
  endDelay()
  await settle()
  t.match(socket.text, '"id":1,"error"')
  t.notMatch(socket.text, '"id":2')
  t.strictSame(node.polls, [])
})

test("a throttled user's valid request is not charged as waste", async (t) => {
  const { connect, deliver, settle, throttle, workQueue, node } = setUp(t)
  const socket = await connect(other).send(publish(as('ann')))
  throttle('ann')
  const charges = t.capture(workQueue, 'charge')
  deliver(socket, publish(as('ann')))
  charges()
  await settle()
  t.strictSame([node.publishes.length, charges().length], [2, 0])
})

// When a client asks for the list of nodes, and what it concludes from the answer or from its absence.
import { test } from 'tap'
import { a, b, type Call, c, Script } from './script.js'

const startPolling = (servers: readonly string[] = [a, b]): Script => {
  const script = new Script({ servers, discover: true, transport: 'poll' })
  script.subscribe()
  script.lastTo('poll').accept()
  return script
}

test('a publisher asks for the list when it has a token, unless a push connection brings the list', (t) => {
  const script = new Script({ discover: true, token: () => '' })
  script.publish()
  t.strictSame(script.calls, [])
  script.giveToken('good')
  t.strictSame(script.last.effect, {
    bytes: undefined,
    type: 'fetch',
    io: 2,
    url: `${a}/cluster?server=${encodeURIComponent(a)}`,
    method: 'GET',
    headers: { authorization: 'Bearer good' },
    body: undefined,
    isStream: false,
  })
  t.equal(script.awaitEnd(), 3000)
  script.subscribe()
  script.last.accept()
  script.run(20_000)
  t.equal(script.callsTo('cluster').length, 1)
  t.end()
})

test('the request for the list does not keep an idle or closed client busy', (t) => {
  for (const isClosed of [false, true]) {
    const script = new Script({ discover: true })
    script.publish()
    script.lastTo('publish').confirm()
    if (isClosed) script.step({ type: 'close' })
    t.equal(script.awaitEnd(), isClosed ? 0 : 200)
  }
  t.end()
})

test('a failed check ends a waiting poll if the node is at fault and there is another node', (t) => {
  const cases: readonly (readonly [readonly string[], (check: Call) => unknown, boolean])[] = [
    [[a, b], (check) => check.fail(), false],
    [[a, b], (check) => check.reply({ status: 502, text: '' }), false],
    [[a, b], (check) => check.reply({ status: 404, text: '' }), true],
    [[a, b], (check) => check.answer({}), true],
    [[a], (check) => check.fail(), true],
  ]
  for (const [servers, end, staysOpen] of cases) {
    const script = startPolling(servers)
    const poll = script.last
    end(script.lastTo('cluster'))
    t.equal(poll.isOpen, staysOpen)
    script.awaitRetry()
    script.last.accept()
    script.run(10_000)
    t.equal(script.callsTo('cluster')[1]?.server, staysOpen ? a : b)
  }
  t.end()
})

test('a check that times out behind a large answer does not end that answer', (t) => {
  for (const isArriving of [true, false]) {
    const script = startPolling()
    const poll = script.last
    script.run(2500)
    if (isArriving) poll.progress()
    script.run(500)
    t.equal(poll.isOpen, isArriving)
  }
  t.end()
})

test('the failed check of a node that the client has left does not disturb the next', (t) => {
  const script = startPolling()
  script.last.fail()
  script.awaitRetry()
  script.lastTo('cluster').fail()
  t.equal(script.last.isOpen, true)
  t.end()
})

test('a new node is probed once, and used when it has answered', (t) => {
  const script = new Script({ servers: [a], discover: true })
  script.subscribe()
  const list = { type: 'nodes', members: [{ url: a }, { url: b }] }
  script.last.accept().send(list).send(list)
  t.strictSame(
    script.callsTo('readyz').map(({ effect }) => effect.url),
    [`${b}/readyz`],
  )
  script.last.answer({})
  t.strictSame(script.machine.servers, [a, b])
  t.end()
})

for (const transport of ['ws', 'poll'] as const)
  test(`${transport}: a subscriber moves from a member to an observer, without being told to wait`, (t) => {
    const script = new Script({ servers: [a, c], discover: true, transport })
    const news = script.subscribe()
    const list = { type: 'nodes', members: [{ url: a }], observers: [{ url: c }] }
    // A stream stays until its subscriptions have a cursor.
    if (transport === 'ws') script.last.open().send(list).accept().send({ type: 'ping' })
    else {
      script.lastTo('poll').accept()
      script.lastTo('cluster').answer(list)
    }
    script.awaitRetry()
    script.last.accept()
    t.strictSame(
      news.statuses,
      [a, c].map((server) => ({ type: 'connected', server, transport })),
    )
    t.end()
  })

test('a client whose push connections never open asks for the list', (t) => {
  const script = new Script({ servers: [a], discover: true, transport: 'ws' })
  script.subscribe()
  script.last.fail()
  t.equal(script.last.route, 'cluster')
  t.end()
})

test('a client with one server keeps asking while that node is joining, or lists itself', (t) => {
  for (const list of [{ ready: false }, { members: [{ url: a }] }]) {
    const script = startPolling([a])
    script.lastTo('cluster').answer(list)
    script.run(10_000)
    t.equal(script.callsTo('cluster').length, 2)
  }
  t.end()
})

// What the client does if a transport opens, but something between it and the node does not let everything through.
import { test } from 'tap'
import { Backlog } from '../../../../src/sdk/client/core/backlog.js'
import { maxStalls, upgradeDelay } from '../../../../src/sdk/client/core/transport-choice.js'
import { a, type Call, messageFrame, Script } from './script.js'

const nameOf = ({ route, effect }: Call): string => (effect.url.includes('compress=0') ? 'plain socket' : route)

/** Returns a client with two subscriptions that resume from a cursor. */
const resume = (): Script => {
  const script = new Script({ servers: [a], idleTimeoutMs: Number.POSITIVE_INFINITY })
  script.together(() => ['news', 'other'].map((name) => script.subscribe(name, { backlog: new Backlog('c0', 1000) })))
  return script
}

const caughtUp = (subscription: number): object => ({ type: 'caught_up', subscription, cursor: 'c0' })

/** Accepts the next connection, sends these frames, and cuts it. Returns the name of its transport. */
const cut = (script: Script, ...frames: readonly object[]): string => {
  script.awaitRetry()
  const call = script.last.accept()
  call.send(...frames)
  return nameOf(call.fail())
}

test('connections on which one subscription stalls lead to no compression, and then to the next transports', (t) => {
  const script = resume()
  const tried = Array.from({ length: 3 * maxStalls }, () => cut(script, caughtUp(0)))
  t.strictSame(
    tried,
    ['socket', 'plain socket', 'events'].flatMap((name) => Array(maxStalls).fill(name)),
  )
  script.awaitRetry()
  t.equal(script.last.route, 'poll')
  t.match(script.reports, [
    { code: 'transport_failed', message: /on ws \(the connection was reset\): trying without compression/ },
    { message: /on ws .*: trying sse/ },
    { message: /on sse .*: trying poll/ },
  ])
  t.end()
})

test('a connection with progress ends a series of stalls', (t) => {
  const script = resume()
  for (const id of ['c1', 'c2', 'c3']) {
    for (let i = 1; i < maxStalls; i++) cut(script)
    cut(script, messageFrame(0, id), caughtUp(1))
  }
  t.strictSame([new Set(script.calls.map(nameOf)), script.reports], [new Set(['socket']), []])
  t.end()
})

test('the client returns to compression, and later each time that it stalls again', (t) => {
  const script = resume()
  for (const delayMs of [upgradeDelay.firstMs, 2 * upgradeDelay.firstMs]) {
    for (let i = 0; i < maxStalls; i++) t.equal(cut(script), 'socket')
    script.awaitRetry()
    t.equal(script.awaitEnd(script.last.accept()), delayMs)
  }
  t.end()
})

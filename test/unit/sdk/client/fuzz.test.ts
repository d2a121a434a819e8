import { type Test, test } from 'tap'
import type { UnknownOutcomeError } from '../../../../src/sdk/client/core/errors.js'
import { outboxLimits } from '../../../../src/sdk/client/core/outbox.js'
import { publishSocketLimits } from '../../../../src/sdk/client/core/publish-socket.js'
import type { Prng } from '../../../../src/tools/verify/prng.js'
import { fuzz, must } from '../../../support/fuzz.js'
import { logUniform } from '../../../support/log-uniform.js'
import { type Consumer, errorReply, type Health, type Sent, servers, World } from './world.js'

// Seeded runs of the client's core with faults of nodes, proxies and tokens. Each run is stopped at some moment, and a
// new client continues from the cursors. The subscribers must have each message once, or receive a gap.

const { batchCount } = outboxLimits
const { minRequests } = publishSocketLimits
/** `play` changes limits of the library, and other files share this process. */
const restoreLimits = (t: Test): void =>
  t.teardown(() => {
    Object.assign(outboxLimits, { batchCount })
    Object.assign(publishSocketLimits, { minRequests })
  })

const channels = ['a', 'b', 'c', 'd']
const faultyMs = 40_000

const illnesses: readonly Health[] = [
  'dead',
  'dead',
  'paused',
  'mute',
  { status: 502, text: '<html>' },
  { status: 200, text: '<html>Log in</html>' },
  errorReply(503, 'draining'),
  errorReply(503, 'outcome_unknown', { outcome: 'unknown' }),
  errorReply(429, 'too_many_requests', { retry_after: 1 }),
]

/** A subscription of the application, through the restart of its client. */
interface Chain {
  readonly start: number
  readonly parts: Consumer[]
  isGivenUp: boolean
}

/** Plans the whole run in advance, so that it is the same up to whichever step it is stopped at. */
const plan = (world: World, prng: Prng, chains: Chain[], sent: Sent[], isOn: () => boolean): void => {
  let n = 0
  const often = (most: number, act: (prng: Prng) => void): void => {
    for (let count = prng.integer(0, most); count > 0; count--) {
      const own = prng.fork(`${prng.next()}`)
      world.after(prng.integer(0, faultyMs), () => isOn() && act(own))
    }
  }
  const subscribe = (own: Prng): void => {
    const start = own.integer(0, world.log.length)
    const terms = { from: `c${start}`, eventMs: own.pick([0, 0, 30, 900]), backlog: own.pick([1, 4, 1000]) }
    chains.push({ start, parts: [world.subscribe(own.sample(channels, 1, 3), terms)], isGivenUp: false })
  }
  subscribe(prng)
  often(6, subscribe)
  often(2, (own) => {
    const chain = own.pick(chains)
    chain.isGivenUp = true
    chain.parts[0]?.close()
  })
  often(25, (own) => world.append(...own.sample(channels, 1, 4).map((channel) => ({ channel, n: n++ }))))
  often(12, (own) => {
    for (const channel of own.sample([...channels, 'secret'], 1, 5)) {
      const key = own.chance(0.15) ? `key-${n}` : undefined
      sent.push(world.publish(channel, n++, { key, timeoutMs: own.pick([30, 500, 8000, 30_000]) }))
    }
  })
  often(6, (own) => {
    const server = own.pick(servers)
    world.set(server, own.pick(illnesses))
    world.after(logUniform(own, 10, 15_000), () => world.set(server, 'up'))
  })
  often(4, (own) => {
    world.tokenFunction = own.pick(['fails', 'hangs', 'slow', 'forges'])
    world.after(logUniform(own, 100, 8000), () => Object.assign(world, { tokenFunction: 'works' }))
  })
  often(1, (own) => world.blocked.set(own.pick(['ws', 'sse']), own.pick(['hangs', 'fails'])))
  often(1, (own) => Object.assign(world, { floor: own.integer(world.floor, world.log.length) }))
}

const checkChain = (world: World, { start, parts, isGivenUp }: Chain): void => {
  const [first] = parts
  const expected = world.log
    .slice(start)
    .filter(({ channel }) => first?.channels.includes(channel))
    .map(({ n }) => n)
  const got = parts.flatMap(({ numbers }) => numbers)
  let at = 0
  got.forEach((n, i) => {
    if (n === 'gap') return
    const index = got[i - 1] === 'gap' ? expected.indexOf(Number(n), at) : at
    must(expected[index] === n, 'lost without a gap, repeated, or out of order', got, expected)
    at = index + 1
  })
  must(isGivenUp || at === expected.length || got.at(-1) === 'gap', 'it has not got all', got, expected)
  must(world.floor > start || !got.includes('gap'), 'a gap without a loss', got)
  must(!parts.some(({ statuses }) => statuses.some(({ type }) => type === 'ended')), 'it has ended', first?.statuses)
}

const checkPublishes = (world: World, sent: readonly Sent[]): void => {
  const indexOf = ({ payload }: Sent): number => world.log.findIndex(({ n }) => n === JSON.parse(String(payload)).n)
  must(new Set(world.log.map(({ n }) => n)).size === world.log.length, 'stored twice', world.log)
  for (const publish of sent) {
    const { atMs, endMs = Number.POSITIVE_INFINITY, options, published, error, channel } = publish
    must(endMs - atMs <= (options.timeoutMs ?? 0), 'its time limit does not hold', publish)
    if (published) must(published.id === `c${indexOf(publish) + 1}`, 'a wrong id', publish)
    else
      must(
        error?.code === 'outcome_unknown' || indexOf(publish) < 0,
        'stored, and said not to be',
        publish,
        error?.code,
      )
    must(error?.code !== 'key_conflict', 'a settled number is repeated', publish)
    const { key } = (error ?? {}) as UnknownOutcomeError
    must(error?.code !== 'outcome_unknown' || key !== undefined, 'the error has no key for a retry', publish)
    must(key === undefined || (world.log[indexOf(publish)]?.key ?? key) === key, 'the error has another key', publish)
    must(error?.code !== 'forbidden' || channel === 'secret', 'refused for another message', publish)
  }
  const order = sent.filter(({ published }) => published).map(indexOf)
  must(
    order.every((index, i) => index > (order[i - 1] ?? -1)),
    'out of order',
    order,
  )
}

/** Returns the number of steps before the stop. */
const play = (prng: Prng, stopStep: number): number => {
  // With small requests, one is often sent while another is in progress.
  outboxLimits.batchCount = prng.pick([1, 2, 1000])
  const transport = prng.pick(['auto', 'auto', 'ws', 'sse', 'poll'] as const)
  const lingerMs = prng.pick([0, 0, 20, 500])
  const world = new World({ transport, lingerMs, token: () => '', discover: prng.chance(0.5) }, `${prng.next()}`)
  Object.assign(world, {
    tokenSeconds: prng.pick([3, 3, 20, 3600]),
    skewMs: prng.pick([0, 0, -1e7, 1e7]),
    forbidden: ['secret'],
  })
  if (prng.chance(0.5)) world.loads = new Map(servers.map((server) => [server, prng.integer(0, 100)]))
  world.publishesFrames = prng.chance(0.7)
  publishSocketLimits.minRequests = prng.pick([1, 3])
  const chains: Chain[] = []
  const sent: Sent[] = []
  let steps = 0
  let isOn = true
  const stop = (): void => {
    if (!isOn) return
    isOn = false
    for (const { parts } of chains) parts[0]?.close()
    world.step({ type: 'close' })
    world.step({ type: 'tick' })
    must(world.open.size === 0 && world.machine.wakeAt === Number.POSITIVE_INFINITY, 'a closed client is not at rest')
  }
  world.onStep = () => {
    const feeding = [...world.open.values()].filter(
      ({ kind, query }) => kind !== 'publish' && kind !== 'other' && !query.has('publisher'),
    )
    // An earlier socket may stay open for the responses to its publishes.
    must(
      feeding.slice(0, -1).every(({ hasPublished }) => hasPublished),
      'more than one connection',
      feeding,
    )
    if (isOn && ++steps === stopStep) world.after(0, stop)
  }
  plan(world, prng, chains, sent, () => isOn)
  world.run(faultyMs + 15_000)
  // A client that was not stopped must recover by itself.
  if (stopStep > 0) {
    stop()
    world.restart()
    for (const { parts, isGivenUp } of chains) {
      const [first] = parts
      if (first && !isGivenUp) parts.push(world.subscribe(first.channels, { from: first.backlog.cursor }))
    }
  }
  const before = steps
  world.run(120_000)
  for (const chain of chains) checkChain(world, chain)
  checkPublishes(world, sent)
  must(
    world.wires.length < 3000 && world.tokenCalls.length < 1000,
    'it does not back off',
    world.wires.length,
    world.tokenCalls.length,
  )
  return before
}

test('a client lives through any faults', (t) => {
  restoreLimits(t)
  return fuzz(t, { short: 150, long: 800 }, (prng) => void play(prng, 0))
})

test('a client may be stopped after any step', (t) => {
  restoreLimits(t)
  return fuzz(t, { short: 1, long: 5 }, (prng) => {
    const steps = play(prng.fork('run'), 0)
    for (let stopStep = 1; stopStep <= steps; stopStep++) play(prng.fork('run'), stopStep)
  })
})

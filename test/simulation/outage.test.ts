// Checks that a brief network outage of one node is harmless. It scripts a `World` by hand, because it needs the
// simulator's model of TCP retransmissions and redialling.
import { test } from 'tap'
import { message } from '../support/single-node.js'
import { drawSettings } from './settings.js'
import { Trace } from './world/trace.js'
import { World } from './world/world.js'

const publishEveryMs = 50
/** After the outage, messages must flow again within this time. */
const resumeMs = 600

/** One of three nodes has no network for a while. Returns what went wrong. */
const outage = (seed: number, away: number, forMs: number): string | undefined => {
  const conditions = { baseMs: 0.5, jitterMs: 0.5, pingTimeoutMs: 6000, drop: 0, duplicate: 0, reorder: 0 }
  const settings = { ...drawSettings(seed, 'calm'), hosts: 3, core: { quorum: 2 }, conditions }
  const world = new World(settings, new Trace(false))
  const { schedule, hosts, network } = world
  const waiting = new Set<object>()
  let refusals = 0
  const ignore = (): void => undefined
  world.listener = {
    onStep: ignore,
    onStart: ignore,
    onExit: ignore,
    onChange: ignore,
    onEffect: (_, effect) => {
      if (effect.type !== 'published') return
      waiting.delete(effect.publisher)
      if (!effect.outcome.ok || effect.outcome.replicas !== hosts.length) refusals++
    },
  }
  const pass = (ms: number): void => {
    for (const end = schedule.nowMs + ms; schedule.nowMs < end; schedule.run(schedule.nowMs + publishEveryMs))
      for (const incarnation of world.incarnations) {
        const publisher = {}
        waiting.add(publisher)
        const messages = [message('a', schedule.nowMs)]
        world.input(incarnation, { type: 'publish', publisher, messages, minReplicas: 1 })
      }
  }
  const views = (): string =>
    world.incarnations.map((incarnation) => incarnation.engine.status(incarnation.now(schedule.nowMs)).view.id).join()
  const cut = (by: 1 | -1): void => {
    for (const host of hosts.filter(({ index }) => index !== away)) {
      const node = hosts[away] ?? host
      network.cut(node, host, by)
      network.cut(host, node, by)
    }
  }
  for (const host of hosts) world.start(host)
  schedule.run(10_000)
  pass(1000)
  refusals = 0
  const before = views()
  cut(1)
  pass(forMs)
  cut(-1)
  const sent = [...waiting]
  pass(resumeMs)
  const late = sent.filter((publisher) => waiting.has(publisher)).length
  if (late > 0) return `${late} of ${sent.length} publishes still wait`
  pass(5000)
  if (views() !== before) return `views changed from ${before} to ${views()}`
  return refusals > 0 ? `${refusals} publishes were refused or had too few replicas` : undefined
}

for (const forMs of [1200, 1600])
  test(`an outage of ${forMs} ms changes no view, and messages flow again soon`, (t) => {
    for (let seed = 1; seed <= 3; seed++)
      for (const away of [0, 1, 2]) t.equal(outage(seed, away, forMs), undefined, `seed ${seed}, node ${away}`)
    t.end()
  })

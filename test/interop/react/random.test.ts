// Widgets mount, unmount, hide, suspend and change their arguments at random, while messages flow and connections
// break. Each must get every message of a channel that stays in its target once and in order, or a gap.
import { setTimeout as sleep } from 'node:timers/promises'
import tap from 'tap'
import { fc, seed } from '../../support/seed.js'
import { launch } from '../browser/view.js'
import { bundleScript } from './site.js'
import { openWidgets, type Records, type Widget } from './widgets.js'

const browser = await launch(tap)
const channels = ['a', 'b', 'c', 'd']
const stepCount = 120

const target = fc.shuffledSubarray(channels, { minLength: 1, maxLength: 3 })
const step = fc.record({
  action: fc.constantFrom(
    ...(['mount', 'mount', 'unmount', 'retarget', 'retarget', 'add', 'add', 'drop', 'option'] as const),
    ...(['hide', 'suspend', 'reveal', 'cut', 'replaceClient', 'purge'] as const),
  ),
  pick: fc.nat(),
  target,
  kind: fc.constantFrom('list' as const, 'handler' as const),
  from: fc.constantFrom('now', 'now', 'earliest', 'last:3'),
  wait: fc.constantFrom(undefined, undefined, 2),
  isTransition: fc.boolean(),
  postsBefore: fc.array(fc.constantFrom(...channels), { maxLength: 3 }),
  postsAfter: fc.array(fc.constantFrom(...channels), { maxLength: 3 }),
  pauseMs: fc.constantFrom(0, 0, 2, 10, 60),
})

type Step = typeof step extends fc.Arbitrary<infer Value> ? Value : never

/** Changes the widgets as a step says. */
const change = (widgets: Widget[], { action, pick, target, kind, from, wait }: Step, id: string): void => {
  const widget = widgets[pick % widgets.length]
  if (action === 'mount' || !widget) {
    // Half of the widgets take another's target, and so can share its subscription.
    const shared = pick % 2 === 0 ? widget?.target : undefined
    widgets.push({ id, kind, target: shared ?? target, options: { from }, wait })
  } else if (action === 'unmount') widgets.splice(widgets.indexOf(widget), 1)
  else if (action === 'add') widget.target = [...new Set([...widget.target, ...target])]
  else if (action === 'option') widget.options = { ...widget.options, limit: 5000 + (pick % 1000) }
  else if (action === 'hide') widget.isHidden = true
  else if (action === 'suspend') widget.isSuspended = true
  else if (action === 'reveal') revealAll(widgets)
  // A hidden hook does not notice that a channel leaves and returns, whereas its record would begin a new stay.
  else if (widget.isHidden) return
  else if (action === 'retarget') widget.target = target
  else if (action === 'drop' && widget.target.length > 1) widget.target = widget.target.slice(1)
}

const revealAll = (widgets: readonly Widget[]): void => {
  for (const widget of widgets) Object.assign(widget, { isHidden: false, isSuspended: false })
}

/** Finds violations in the records. It remembers the first number that each stay must have received. */
class Checker {
  readonly problems = new Set<string>()
  readonly #owed = new Map<number, number>()

  /** `counts` must have been read after the records. */
  check(records: Records, widgets: readonly Widget[], counts: Readonly<Record<string, number>>): void {
    for (const { id, options, isHidden } of widgets) {
      const { stays = {}, order = [], isLoading = true, hasGap = false, error } = records[id] ?? {}
      const report = (problem: string) => this.problems.add(`${id} (${options?.from}): ${problem}`)
      if (error) report(error)
      // The replay of an added channel comes after newer messages of the others.
      const isOrdered = order.every((place, i) => place > (order[i - 1] ?? 0))
      if (options?.from === 'now' && !isOrdered) report(`the channels are out of order: ${order}`)

      for (const [channel, { id: stay, events }] of Object.entries(stays)) {
        if (options?.from === 'earliest' && !counts['purges']) this.#owed.set(stay, 1)
        else if (!isLoading && !isHidden && !this.#owed.has(stay)) this.#owed.set(stay, (counts[channel] ?? 0) + 1)
        const problem = findProblem(events, this.#owed.get(stay), hasGap)
        if (problem) report(`${problem} on ${channel}`)
      }
    }
  }
}

/** A list does not say where its gap is. */
const findProblem = (events: readonly (number | 'gap')[], owed: number | undefined, hasGap: boolean) => {
  let previous: number | undefined
  let maySkip = hasGap
  for (const event of events) {
    if (event === 'gap') {
      maySkip = true
      continue
    }
    const next = previous === undefined ? (owed ?? event) : previous + 1
    if (previous !== undefined && event <= previous) return `${event} follows ${previous}`
    if (event > next && !maySkip) return `${next} is skipped`
    previous = event
    maySkip = hasGap
  }
  return undefined
}

const rounds = [
  { version: 19, transport: 'auto', hasPurges: false },
  { version: 19, transport: 'sse', hasPurges: true },
  { version: 18, transport: 'poll', hasPurges: false },
] as const

for (const [round, { version, transport, hasPurges }] of rounds.entries())
  tap.test(`React ${version}, transport ${transport}: no hook skips or repeats a message`, async (t) => {
    const site = await openWidgets(t, { browser, script: await bundleScript(version, 'widgets.jsx') })
    const { counts, post } = site
    const widgets: Widget[] = []
    const checker = new Checker()
    const pending: Promise<unknown>[] = []
    let firstMs = 10

    const steps = await fc.sample(fc.noBias(step), { numRuns: stepCount, seed: seed + round })
    for (const [i, each] of steps.entries()) {
      pending.push(...each.postsBefore.map((channel) => post(channel)))
      change(widgets, each, `widget-${i}`)
      if (each.action === 'cut') site.cut()
      if (each.action === 'replaceClient') firstMs++
      if (each.action === 'purge' && hasPurges) {
        counts['purges'] = 1
        pending.push(site.bus.purge({ channels: each.target }))
      }
      await site.show({ widgets, transport, backoff: { firstMs, maxMs: 100 }, isTransition: each.isTransition })
      pending.push(...each.postsAfter.map((channel) => post(channel)))
      await sleep(each.pauseMs)
      checker.check(await site.read(), widgets, counts)
    }

    revealAll(widgets)
    await site.show({ widgets })
    await Promise.all(pending)
    const loaded = await site.untilAll(
      widgets,
      ({ isLoading, stays }, { target }) => !isLoading && `${Object.keys(stays)}` === `${target}`,
    )
    checker.check(loaded, widgets, counts)
    await Promise.all(channels.map((channel) => post(channel)))
    const final = await site.untilAll(widgets, ({ stays }) =>
      Object.entries(stays).every(([channel, { events }]) => events.includes(counts[channel] ?? 0)),
    )
    checker.check(final, widgets, counts)
    t.strictSame([...checker.problems, ...(await site.listProblems())], [])
  })

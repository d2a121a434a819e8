import { Histogram } from '../../src/core/results.js'
import type { Status } from '../../src/core/status.js'
import type { Delivery, Effect, Input, Outcome, Publish, Subscribe, Subscriber } from '../../src/core/step.js'
import type { NodeHandle, ResultHandler } from '../../src/server/http/node-handle.js'
import { detachInput } from '../../src/server/node/step-loop.js'
import type { Refusal } from '../../src/shared/errors.js'
import type { Report } from '../../src/shared/report.js'

const status: Status = {
  id: 'n1' as Status['id'],
  name: 'one',
  ready: true,
  state: 'ready',
  view: { id: '1', members: ['one'] },
  members: [],
  counters: { published: 7 },
  gauges: { subscribers: 0 },
  log: { kind: 'mesh' },
  times: { publish: new Histogram().data(), delivery: new Histogram().data() },
}

export const empty: Delivery = { messages: [], cursor: '1.a' }

const settle = (patron: object, effect: Effect): void => (patron as ResultHandler).settle(effect)

/** Stands in for the core: records its inputs, accepts every publish, and lets polls wait until the test answers. */
export class FakeNode implements NodeHandle {
  ready = true
  draining = false
  readonly inputs: Input[] = []
  readonly reports: Report[] = []
  /** The text of each search for channels. */
  members: Status['members'] = []
  readonly waiting = new Set<Subscriber>()

  get serves(): boolean {
    return this.ready
  }

  /** Decides the result of a publish; undefined leaves it waiting. */
  outcome: (publish: Publish) => Outcome | undefined = ({ messages }) => ({
    ok: true,
    ids: messages.map((_, i) => `id-${i}`),
    replicas: 3,
    duplicates: messages.map(() => false),
  })
  onStep: (input: Input) => void = () => {}

  step(given: Input): void {
    const input = detachInput(given)
    this.inputs.push(input)
    if (input.type === 'subscribe') {
      this.waiting.add(input.subscriber)
      if (input.waitMs === 0) this.answer(empty)
    } else if (input.type === 'cancel') this.waiting.delete(input.subscriber)
    else if (input.type === 'publish') this.#publish(input)
    this.onStep(input)
  }

  /** Answers all waiting polls. */
  answer(delivery: Delivery): void {
    const subscribers = [...this.waiting]
    this.waiting.clear()
    for (const subscriber of subscribers) settle(subscriber, { type: 'page', subscribers, delivery })
  }

  refuse(code: Refusal['code']): void {
    for (const subscriber of this.waiting) settle(subscriber, { type: 'refuse', subscriber, code, reason: 'refused' })
    this.waiting.clear()
  }

  get polls(): readonly Subscribe[] {
    return this.inputs.filter((input) => input.type === 'subscribe')
  }

  get publishes(): readonly Publish[] {
    return this.inputs.filter((input) => input.type === 'publish')
  }

  status(): Status {
    return { ...status, members: this.members }
  }

  countJoins(): number {
    return 0
  }

  report(report: Report): void {
    this.reports.push(report)
  }

  #publish(publish: Publish): void {
    const outcome = this.outcome(publish)
    if (outcome) settle(publish.publisher, { type: 'published', publisher: publish.publisher, outcome })
  }
}

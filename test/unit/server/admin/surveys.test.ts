import { type Test, test } from 'tap'
import type { Status } from '../../../../src/core/status.js'
import { Surveys, surveyLimits } from '../../../../src/server/admin/inspect/surveys.js'
import { nodeId } from '../../../support/single-node.js'
import { waitLimitMs } from '../../../support/until.js'

/** Nodes in a circle, each of which knows only its two neighbours. Returns the function with which each asks. */
const createCircle = (t: Test, count: number, answer: (index: number) => unknown, isCheap = false) => {
  t.intercept(surveyLimits, 'waitMs', { value: waitLimitMs })
  const selves = Array.from({ length: count }, (_, i) => ({ id: nodeId(i), name: `n${i}`, state: 'alive', i }))
  const nodes: Surveys[] = selves.map((self) => {
    const members = selves.filter(({ i }) => [1, count - 1].includes(Math.abs(i - self.i)))
    return new Surveys({
      self,
      status: () => ({ members }) as unknown as Status,
      send: (survey, to) => {
        for (const { id, i } of members) if (id === (to ?? id)) setImmediate(() => nodes[i]?.receive(self.id, survey))
      },
      onFailure: () => {},
    })
  })
  return nodes.map((node, i) => node.define('test', (_: null) => answer(i), isCheap))
}

test('each node answers a survey once, even without a direct link to the node that asks', async (t) => {
  const asked: number[] = []
  const [ask] = createCircle(t, 6, (i) => asked.push(i) && i)
  t.strictSame((await ask?.(null))?.values, [0, 1, 2, 3, 4, 5])
  t.equal(asked.length, 6)
})

test('a node whose answer fails, or is too large, is missing', async (t) => {
  const [ask] = createCircle(t, 3, (i) =>
    i === 1 ? Promise.reject(new Error()) : 'x'.repeat(i * surveyLimits.maxBytes),
  )
  t.hasStrict(await ask?.(null), { answered: ['n0'], missing: ['n1', 'n2'], values: [''] })
})

test('a node starts and answers a limited number of concurrent surveys', async (t) => {
  let release = (_: number): void => {}
  const held = new Promise((resolve) => {
    release = resolve
  })
  const [first, second] = createCircle(t, 2, (i) => (i === 0 ? held : 1))
  const open = Array.from({ length: surveyLimits.maxOpen }, () => first?.(null))
  await t.rejects(async () => first?.(null), { code: 'too_many_requests' })
  t.strictSame((await second?.(null))?.missing, ['n0'])
  release(0)
  await Promise.all(open)
  t.strictSame((await first?.(null))?.missing, [])
})

test('a node answers any number of concurrent surveys if they are cheap', async (t) => {
  let [started, release] = [0, (_: number): void => {}]
  const held = new Promise((resolve) => {
    release = resolve
  })
  const answer = (): Promise<unknown> => {
    if (++started === 3 * 3 * surveyLimits.maxOpen) release(0)
    return held
  }
  const asks = createCircle(t, 3, answer, true)
  const results = await Promise.all(
    asks.flatMap((ask) => Array.from({ length: surveyLimits.maxOpen }, () => ask(null))),
  )
  t.strictSame(
    results.flatMap(({ missing }) => missing),
    [],
  )
})

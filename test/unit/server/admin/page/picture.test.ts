// What the status page draws for a given report: the links between nodes, their places, and their names.
import { test } from 'tap'
import { describeCluster, describePhase, short } from '../../../../../src/server/admin/page/format.js'
import { computeLineEnds, layout } from '../../../../../src/server/admin/page/layout.js'
import { createModel, type Model, shortenLabels } from '../../../../../src/server/admin/page/model.js'
import type { Poller } from '../../../../../src/server/admin/page/poller.js'

/** Models members named a, b, c and so on, of which those in `publishing` have answered the page and are busy. */
const modelFor = (changes: readonly object[], publishing = 'ab', sources: readonly object[] = []): Model => {
  const members = changes.map((change, i) => {
    const name = String.fromCharCode(97 + i)
    return {
      id: name,
      name,
      url: name,
      state: 'alive',
      ready: true,
      in_view: true,
      unheard: [],
      subscribers: 5,
      ...change,
    }
  })
  const getOwnReport = (name: string) =>
    publishing.includes(name) ? { status: {}, point: { published: 1 } } : undefined
  return createModel({
    primarySource: { report: { status: { members, log: { kind: 'mesh' } } } },
    getOwnReport,
    sources,
  } as unknown as Poller)
}

const linksOf = ({ links }: Model): string =>
  links.map(({ state, forth, back }) => `${back ? '<' : ''}${state}${forth ? '>' : ''}`).join()

test('a link shows a fault at either of its ends, and messages flow only over a healthy one', (t) => {
  t.equal(linksOf(modelFor([{}, {}], 'a')), 'up>')
  t.equal(linksOf(modelFor([{}, {}], 'b')), '<up')
  const cases = [
    [{ state: 'suspect' }, 'doubtful'],
    [{ unheard: ['a', 'b'] }, 'broken'],
    [{ in_view: false }, 'up'],
    [{ state: 'down' }, ''],
    [{ state: 'left' }, ''],
  ] as const
  for (const [change, link] of cases) {
    t.equal(linksOf(modelFor([change, {}])), link)
    t.equal(linksOf(modelFor([{}, change])), link)
  }
  t.equal(linksOf(modelFor([{ unheard: ['b'] }, ...Array(12).fill({})])), 'broken', 'a large cluster shows only faults')
  t.end()
})

test('a dead node has no subscribers, and a node is hidden once it has failed to answer the page', (t) => {
  t.strictSame(
    modelFor([{}, { state: 'down' }]).nodes.map(({ subscribers }) => subscribers),
    [5, undefined],
  )
  const sources = [{ url: 'a', silence: 'no' }, { url: 'b', silence: 'no' }, { url: 'c' }]
  t.strictSame(
    modelFor([{}, {}, {}], 'a', sources).nodes.map(({ isHidden }) => isHidden),
    [false, true, false],
  )
  t.end()
})

test('nodes are drawn smaller as their number grows, and keep room for their names', (t) => {
  t.strictSame(
    [8, 16, 17].map((count) => layout(count, 1000, 300).radius),
    [22, 13, 7],
  )
  t.equal(layout(8, 360, 300).radius, 17)
  t.strictSame(
    [360, 500, 1000].map((width) => layout(2, width, 300).spots[0]?.x),
    [52, 90, 130],
  )
  const spot = { x: 1, y: 2 }
  t.strictSame(computeLineEnds(spot, spot, 5), [spot, spot])
  t.end()
})

test('the node in the worst state determines the tone of the summary', (t) => {
  const nodes = [
    { name: 'a', phase: 'joining' },
    { name: 'b', phase: 'down' },
  ] as const
  t.strictSame(describeCluster(nodes), { text: '0 of 2 nodes ready: a is joining; b is down.', tone: 'bad' })
  t.equal(describeCluster([]).text, 'The node is reachable.')
  t.equal(describePhase({ state: 'alive', ready: false }, 'ready'), 'joining')
  t.end()
})

test('names stay whole if shortening would lose them', (t) => {
  const name = 'production-europe-node'
  for (const names of [[name], [name, name], [`${name}-`, `${name}.`]]) t.strictSame(shortenLabels(names), names)
  t.strictSame([undefined, 9999, 12_345].map(short), ['–', '9,999', '12.3K'])
  t.end()
})

// `carillon verify` finds each bug that is planted in real nodes, and reports nothing for correct nodes.
import { type Test, test } from 'tap'
import type { Options } from '../../../../src/server/config/options.js'
import { formatVerdict } from '../../../../src/tools/cli/verify.js'
import type { Verdict } from '../../../../src/tools/verify/checker/verdict.js'
import type { ViolationKind } from '../../../../src/tools/verify/checker/violation.js'
import { verify } from '../../../../src/tools/verify/run.js'
import { type Planted, plantedNode } from '../../../process/tools/verify/faulty-node.js'
import { compare } from '../../../support/compare.js'
import { testDefaults } from '../../../support/limits.js'
import { agreed, secret } from '../../../support/test-nodes.js'
import { foundIn } from '../../../unit/tools/verify/story.js'

/** Two nodes with the same fault. Other options mean another cluster. */
const run = async (t: Test, name: Planted | 'nothing', options: Partial<Options> = {}): Promise<Verdict> => {
  const quiet = {
    listen: '127.0.0.1:0',
    peerListen: '127.0.0.1:0',
    logLevel: 'silent',
    drainTimeout: 0.2,
    suspectTimeout: testDefaults.suspectTimeout,
    secret,
    quorum: 2,
  } as const
  const founder = await plantedNode(name as Planted, { ...quiet, ...options, name: 'node-1' })
  t.teardown(() => founder.close())
  const other = await plantedNode(name as Planted, { ...quiet, ...options, name: 'node-2', join: [founder.address] })
  t.teardown(() => other.close())
  await agreed([founder, other])
  const areOwn = Object.keys(options).length === 0
  return verify({
    ...{
      tenant: 'main',
      seed: name,
      durationMs: 60_000,
      messages: 150,
      rate: 300,
      channels: 2,
      subscribers: 3,
      publishers: 6,
    },
    nodes: { targets: [founder, other], ...(areOwn ? { areOwn } : {}) },
    faults: [],
    signal: new AbortController().signal,
  })
}

test('no violation is reported for correct nodes', async (t) => {
  const verdict = await run(t, 'nothing')
  t.strictSame(foundIn(verdict), {})
  compare(t, verdict.counts['deliveries'] ?? 0, '>', 300, 'many deliveries were checked')
  const { numbered = 0, messages = 0 } = verdict.counts
  t.ok(numbered > 0 && numbered < messages, `${numbered} of ${messages} messages have a sequence number`)
})

test('evictions with a reported gap are not a violation', async (t) => {
  const verdict = await run(t, 'nothing', { retentionCount: 2 })
  t.strictSame(foundIn(verdict), {}, formatVerdict(verdict).join('\n'))
  t.ok((verdict.counts['gaps'] ?? 0) > 0, `${verdict.counts['gaps']} gaps reported`)
})

const planted: readonly (readonly [Planted, ViolationKind])[] = [
  ['swallowing', 'lost'],
  ['skipping', 'unreported gap'],
  ['doubling', 'duplicated'],
  ['swapping', 'out of order'],
  ['denying', 'phantom'],
  ['altering', 'altered'],
  ['forgetting', 'wrong outcome'],
]

for (const [name, kind] of planted)
  test(`a planted bug is reported as the violation "${kind}"`, async (t) => {
    const { ok, rows } = await run(t, name)
    t.notOk(ok)
    const row = rows.find((each) => each.kind === kind)
    t.ok(row && row.found > 0, `${row?.found} found`)
    const [example] = row?.examples ?? []
    t.match(example?.what, /p\d-\d+/)
    t.match(example?.evidence.join('\n'), /p\d publishes p\d-\d+ to verify-/)
    t.comment([`${row?.found} × ${kind}`, example?.what, ...(example?.evidence ?? [])].join('\n'))
  })

import type { Verdict } from '../../verify/checker/verdict.js'
import type { Kind } from '../../verify/checker/violation.js'
import type { Progress } from '../../verify/run.js'
import { bar } from '../progress.js'
import { tableOf, whole } from '../table.js'

const listed = (counts: { readonly [name: string]: number }): string =>
  Object.entries(counts)
    .map(([name, count]) => `${whole(count)} ${name}`)
    .join(', ')

/** Formats the progress line. */
export const progressText = ({ phase, share, published, delivered, faults }: Progress): string =>
  `${phase} [${bar(share)}] ${whole(published)} published, ${whole(delivered)} delivered, ${faults} faults`

const aboutLoad = ({ counts }: Verdict): readonly string[] => {
  const count = (name: string): string => whole(counts[name] ?? 0)
  return [
    `published: ${count('messages')} messages in ${count('tries')} tries; ${count('acknowledged')} acknowledged, ${count('refused')} refused; ` +
      `${count('unknown')} tries with unknown outcome, ${count('duplicates')} recognised by their key`,
    `delivered: ${count('deliveries')} to ${count('subscribers')} subscribers, which changed nodes ${count('hops')} times; ` +
      `${count('late')} late, ${count('gaps')} gaps reported`,
  ]
}

const meanings: { readonly [kind in Kind]: string } = {
  lost: 'acknowledged but never delivered, and no gap reported',
  'unsignalled gap': 'delivered to others but missing here, and no gap reported',
  doubled: 'delivered more than once',
  'out of order': 'orders differ between subscribers or from the publisher',
  phantom: 'delivered although refused or never published',
  altered: 'content differs from the published message',
  'another id': 'ids differ between subscribers',
  'wrong outcome': 'a repeated key was not recognised, or there were too few copies',
  'node failed': 'a node crashed',
  stuck: 'the cluster did not recover, or a subscriber did not reach the end',
}

const checks = ({ rows }: Verdict): readonly string[] =>
  tableOf(
    ['check', 'found', ''],
    rows.map(({ kind, found }) => [kind, whole(found), meanings[kind]]),
  )

const evidence = ({ rows }: Verdict): readonly string[] =>
  rows.flatMap(({ kind, found, examples }) => {
    if (found === 0) return []
    const head = `${kind}: ${whole(found)}${found > examples.length ? `, of which the first ${examples.length}` : ''}`
    const told = examples.flatMap(({ what, evidence }) => [`- ${what}`, ...evidence.map((line) => `    ${line}`)])
    return ['', head, ...told]
  })

const waits = (verdict: Verdict): readonly string[] =>
  tableOf(
    ['until all had a message, ms', 'times', 'median', 'longest'],
    verdict.waits.map(({ during, count, median, most }) => [during, whole(count), whole(median), whole(most)]),
  )

/** Formats the result with the events that prove it. */
export const verdictLines = (verdict: Verdict): readonly string[] => {
  const { seed, seconds, faults, excused, complete } = verdict
  const done = Object.keys(faults).length > 0 ? listed(faults) : 'none'
  return [
    `seed ${seed}, ${seconds.toFixed(1)} s, faults: ${done}${complete ? '' : '; interrupted, so only events until then were checked'}`,
    ...aboutLoad(verdict),
    ...(Object.keys(excused).length > 0 ? [`not promised, and so not counted: ${listed(excused)}`] : []),
    '',
    ...checks(verdict),
    '',
    ...waits(verdict),
    ...evidence(verdict),
  ]
}

/** Lists the violations in a few words. */
export const summary = ({ rows }: Verdict): string =>
  rows
    .filter(({ found }) => found > 0)
    .map(({ kind, found }) => `${found} × ${kind}`)
    .join(', ')

// What becomes of the rows of one transaction, for each response of the node.
import { test } from 'tap'
import { RetentionRules } from '../../../../src/core/channels/retention-rules.js'
import { coreDefaults } from '../../../../src/core/options.js'
import { Batch } from '../../../../src/server/outbox/batch.js'
import type { Request, Response } from '../../../../src/server/outbox/requests.js'
import type { Row } from '../../../../src/server/outbox/table.js'

const maxMessageBytes = 100
const rules = new RetentionRules({ ...coreDefaults, channelRetention: ['pos:*=ephemeral:5s'] })

const rowOf = (channel: string, fields: object = {}): Row =>
  ({ action: 'publish', tenant: 'main', channel, key: channel, message: '{}', bytes: 2, ...fields }) as Row

/** Responds by the names of the request's channels. */
const respond = ({ body }: Request): Response => {
  const code = ['bad_request', 'not_ready'].find((each) => body.includes(each))
  if (code) return { status: 400, text: JSON.stringify({ error: { code, message: code } }) }
  return { status: 200, text: JSON.stringify({ missing: body.includes('unconfirmed') ? ['b'] : [] }) }
}

const apply = async (...rows: Row[]) => {
  const paths: string[] = []
  const send = (requests: readonly Request[]): Promise<Response[]> => {
    paths.push(...requests.map(({ path }) => path))
    return Promise.resolve(requests.map(respond))
  }
  const batch = new Batch({ maxMessageBytes, rules, send })
  await batch.apply(rows)
  const applied = batch.applied.map(({ channel }) => channel)
  const refused = batch.refused.map(({ row }) => row.channel)
  return { paths, result: { applied, refused, blocked: batch.blocked?.row.channel } }
}

test('only consecutive publishes of one tenant share a request', async (t) => {
  const purges = ['d', 'e'].map((channel) => rowOf(channel, { action: 'purge' }))
  const { paths } = await apply(rowOf('a'), rowOf('b'), rowOf('c', { tenant: 'shop' }), rowOf('c'), ...purges)
  const expected = ['main/bus/publish', 'shop/bus/publish', 'main/bus/publish', 'main/bus/purge', 'main/bus/purge']
  t.strictSame(
    paths,
    expected.map((path) => `/${path}`),
  )
})

test('a refused publish is singled out, and the later rows go on', async (t) => {
  const large = rowOf('large', { bytes: maxMessageBytes + 1 })
  const { result } = await apply(rowOf('a'), rowOf('bad_request'), rowOf('pos:1'), large, rowOf('b'))
  t.strictSame(result, { applied: ['a', 'b'], refused: ['bad_request', 'pos:1', 'large'], blocked: undefined })
})

test('no row passes a removal that is refused or unconfirmed, or a row that must be retried', async (t) => {
  const removals = ['bad_request', 'unconfirmed'].map((channel) => rowOf(channel, { action: 'revoke', user: 'ann' }))
  for (const blocker of [...removals, rowOf('not_ready', { tenant: 'shop' })]) {
    const { result } = await apply(rowOf('a'), blocker, rowOf('b'))
    t.strictSame(result, { applied: ['a'], refused: [], blocked: blocker.channel })
  }
})

// Checks that a batch with conflicting idempotency keys is answered truthfully, for every kind of node.
import type { Test } from 'tap'
import { type Bus, signToken } from '../../src/index.js'
import { connect } from '../../src/sdk/client/index.js'
import { until } from './until.js'

export const conflictSecret = 'k'.repeat(32)

const readIds = async (bus: Bus, channel: string): Promise<Map<string, string>> => {
  // Once this publish is confirmed, the node has committed whatever the earlier requests have stored.
  await bus.publish('end', {})
  const { messages } = await bus.history(channel)
  return new Map(messages.map(({ id, message }) => [id, message['text']]))
}

/** Publishes one batch of `[text, key]`, and returns what the library reports for each message. */
const publishAll = (bus: Bus, channel: string, items: readonly (readonly [string, string?])[]): Promise<string[]> =>
  Promise.all(
    items.map(([text, key]) =>
      bus.publish(channel, { text }, key ? { key: `${channel} ${key}` } : {}).then(
        ({ id, duplicate }) => (duplicate ? 'duplicate' : id),
        ({ name, code }) => `${name} ${code}`,
      ),
    ),
  )

const refused = 'RefusedError key_conflict'

/** Checks the library's result for each message. The two clients or embedded nodes must share their keys. */
export const checkLibraryConflicts = async (t: Test, a: Bus, b: Bus): Promise<void> => {
  const reports = await publishAll(a, 'twice', [
    ['0', 'i'],
    ['1', 'j'],
    ['2', 'j'],
    ['3', 'k'],
  ])
  const stored = await readIds(a, 'twice')
  t.strictSame(
    reports.map((each) => stored.get(each) ?? each),
    ['0', '1', refused, '3'],
    'one key twice in a tick',
  )
  for (let round = 0; round < 5; round++) {
    const channel = `library:${round}`
    await publishAll(a, channel, [['old', 'old']])
    const race = (bus: Bus, own: string) =>
      publishAll(bus, channel, [['keyed', own], [own, 'shared'], ['plain'], ['old', 'old']])
    const both = await Promise.all([race(a, 'a'), race(b, 'b')])
    const texts = await readIds(a, channel)
    const expect = (own: string) => ['keyed', [...texts.values()].includes(own) ? own : refused, 'plain', 'duplicate']
    t.strictSame(
      both.flat().map((each) => texts.get(each) ?? each),
      ['a', 'b'].flatMap(expect),
      'a race for a key',
    )
    t.equal(texts.size, 6, 'each message but the loser is stored once')
  }
}

/** Checks the responses of two nodes of one cluster, whose tokens are signed with `conflictSecret`. */
export const checkKeyConflicts = async (t: Test, [first = '', second = '']: readonly string[]): Promise<void> => {
  const token = await signToken({ sub: 'ann', publish: '*', subscribe: '*' }, conflictSecret)
  const open = (url: string) => connect({ servers: [url], token, discover: false })
  const [a, b] = [open(first), open(second)]
  t.teardown(() => Promise.all([a.close(), b.close()]))
  const post = async (url: string, channel: string, keys: readonly (string | undefined)[], more = {}) => {
    const messages = keys.map((key, i) => ({ channel, key, message: { text: `${url} ${i}` } }))
    const headers = { authorization: `Bearer ${token}`, 'content-type': 'application/json' }
    const response = await fetch(`${url}/main/bus/publish`, {
      method: 'POST',
      headers,
      body: JSON.stringify({ messages, ...more }),
    })
    const { error, outcome, message_ids: ids } = JSON.parse(await response.text())
    const errors = error?.errors?.map(({ index }: { index: number }) => index)
    return { url, ids, verdict: { status: response.status, outcome, errors } }
  }

  const producer = 'p'.repeat(16)
  const reserved = `carillon:${producer}:1`
  for (const [title, keys, more] of [
    ['one key twice', ['j', 'j'], {}],
    ['with a local acknowledgement', ['j', 'j'], { ack: 'local' }],
    ['one reserved key twice', [reserved, reserved], {}],
    ['a number and its reserved key', [undefined, reserved], { producer, sequence: 0 }],
  ] as const) {
    const { verdict } = await post(first, 'refused', [undefined, ...keys, undefined], more)
    t.strictSame(verdict, { status: 409, outcome: undefined, errors: [2] }, title)
  }
  t.equal((await readIds(a, 'refused')).size, 0, 'the refused batches have stored nothing')

  let round = 0
  const race = async () => {
    const channel = `race:${round++}`
    const replies = await Promise.all([first, second].map((url) => post(url, channel, [undefined, channel, undefined])))
    const partial = replies.find(({ verdict }) => verdict.outcome)
    const texts = await readIds(a, channel)
    if (texts.size !== (partial ? 5 : 3)) t.fail(`${texts.size} messages are stored`, { replies })
    return partial && { ...partial, texts }
  }
  const { url, ids, verdict, texts } = await until('a conflict is found at the commit', race)
  t.strictSame(verdict, { status: 409, outcome: 'partial', errors: [1] })
  t.strictSame(texts.get(ids[0]), `${url} 0`, 'the stored messages have their ids')
  t.strictSame(texts.get(ids[2]), `${url} 2`, 'the stored messages have their ids')
  await checkLibraryConflicts(t, a, b)
}

import { test } from 'tap'
import { cancelStream } from '../../../src/streams/write.js'
import { clientAt, jwtSecret } from '../../support/kinds-of-nodes.js'
import { startNode } from '../../support/test-nodes.js'
import { blockWith } from './markdown.js'

test("the guide's example deletes the messages of one user, and of no other", async (t) => {
  const { name, url } = await startNode(t, { auth: 'jwt', jwtSecret })
  const claims = { publish: '*', subscribe: '*', patterns: true, revoke: true, purge: true }
  const bus = clientAt(t, { name, url, transport: 'ws' }, claims)
  const channelsOf = (user: number): string[] => [`user:${user}`, `response:${user}:a`, `cancel:response:${user}:a`]
  for (const channel of [42, 421].flatMap(channelsOf)) await bus.publish(channel, {})
  const example = blockWith('docs/guides/deleting-data.md', 'bus.purge').replace(/^import .*/gm, '')
  const erase = new Function('bus', 'cancelStream', 'setTimeout', `return (async () => {${example}})()`)
  await erase(bus, cancelStream, () => {})
  const { messages } = await bus.history({ patterns: '*' })
  t.strictSame(
    messages.map(({ channel }) => channel),
    channelsOf(421),
  )

  for (const method of ['revoke', 'purge'] as const) {
    for (const list of ['missing', 'unsaved']) {
      const { restore } = t.capture(bus, method, async () => ({ answered: [], missing: [], [list]: ['b'] }))
      await t.rejects(
        erase(bus, cancelStream, () => {}),
        /by b$/,
        `it throws if ${method} lists a node in ${list}`,
      )
      restore()
    }
  }
})

// Polls of Tryton clients without a message id, on JetStream.
import tap, { test } from 'tap'
import { checkFirstPoll, firstPollOptions } from '../../integration/server/protocols/tryton/first-poll.js'
import { startNode } from '../../support/test-nodes.js'
import { until } from '../../support/until.js'
import { startNats, urlsOf } from './nats.js'

const servers = await startNats(tap)

// Without a cache, a node evicts each message as soon as it is committed, so every read goes to the stream.
for (const [name, core] of Object.entries({ cached: {}, uncached: { retentionBytes: 1 } })) {
  test(`a client without an id gets recent messages, and a chat repeats no popup: ${name}`, async (t) => {
    const options = { jetstream: urlsOf(servers), jetstreamPrefix: name, limits: { ...firstPollOptions.limits, core } }
    const writer = await startNode(t, { ...options, name: 'writer' })
    await until('the writer is ready', () => writer.ready)
    await checkFirstPoll(t, writer, () => startNode(t, { ...options, name: 'reader' }))
  })
}

// Checks what the comparison says about Centrifugo's wildcard subscriptions: with NATS, without history.
import { test } from 'tap'
import { startNats } from '../../interop/jetstream/nats.js'
import { readText } from '../../support/paths.js'
import { until } from '../../support/until.js'
import { CentrifugoCluster } from './centrifugo-cluster.js'
import { Driver } from './driver.js'
import { Stage } from './stage.js'

test('with NATS, Centrifugo has wildcard subscriptions but no history', async (t) => {
  const [nats] = await startNats(t)
  const history = { history_size: 10, history_ttl: '300s', allow_history_for_client: true }
  const cluster = await CentrifugoCluster.start(t, {
    broker: { enabled: true, type: 'nats', nats: { url: nats?.url, allow_wildcards: true } },
    channel: { without_namespace: { allow_subscribe_for_client: true, ...history } },
  })
  const stage = new Stage(t, new Driver(t, 'javascript'), cluster)
  const ann = await stage.connect('ann')
  await ann.subscribe('news.*')

  // NATS does not confirm a subscription, so the first messages may come too early.
  await until('a message arrives', async () => {
    await stage.publish('news.a', { n: 1 })
    return ann.events.some(({ type }) => type === 'publication')
  })
  await stage.publish('news.b', { n: 2 })
  await ann.waitFor('news.* publication data={n=2}')
  await ann.call({ type: 'history', channel: 'news.a', limit: 1, reverse: true })
  t.equal(stage.transcript.at(-1), 'ann news.a reply code=108', 'history is not available')

  const cells = '| Wildcard subscriptions | yes | with NATS, without history |'
  t.ok(readText('docs/getting-started/comparison.md').includes(cells))
})
